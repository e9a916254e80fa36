//! Tests failover against servers that perform only the handshake. The calls are scripted.

use std::cell::Cell;

use futures_util::FutureExt;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::*;
use crate::tls::TlsArguments;

const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

/// Starts one server for each greeting, which it sends on every connection.
async fn cluster(greetings: &[&'static [u8]]) -> Cluster {
    let mut endpoints = Vec::new();
    for &greeting in greetings {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        endpoints.push(listener.local_addr().unwrap().to_string());
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.write_all(greeting).await;
                open.push(stream);
            }
        });
    }
    Cluster::new(&GlobalOptions::of(
        endpoints,
        Duration::from_secs(600),
        TlsArguments::default(),
    ))
    .unwrap()
}

#[tokio::test]
async fn write_goes_only_to_member_that_completes_handshake() {
    let cluster = cluster(&[b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", SETTINGS]).await;
    let written = cluster.call(RetryPolicy::OnlyIfNotCarriedOut, |_| async {
        Ok(Response::new(()))
    });
    written.await.unwrap();
    assert_eq!(cluster.last.lock().unwrap().0, 2);
}

#[tokio::test]
async fn only_reads_leave_member_that_may_have_executed_them() {
    for status in [
        Status::data_loss("etcdserver: corrupt cluster"),
        Status::unavailable("etcdserver: request timed out"),
    ] {
        for (repeat, is_retried) in [
            (RetryPolicy::Freely, true),
            (RetryPolicy::OnlyIfNotCarriedOut, false),
        ] {
            let (cluster, mut first) = (cluster(&[SETTINGS; 2]).await, Some(status.clone()));
            let call = |_| std::future::ready(first.take().map_or(Ok(Response::new(())), Err));
            assert_eq!(
                cluster.call(repeat, call).await.is_ok(),
                is_retried,
                "{repeat:?} {status}"
            );
        }
    }
}

/// After a power cut, the only running member responds after more than half of the timeout.
#[tokio::test]
async fn response_counts_after_next_member_was_tried() {
    let (cluster, is_first, failed_over) = (cluster(&[SETTINGS; 2]).await, Cell::new(true), Notify::new());
    let call = |_| async {
        if is_first.replace(false) {
            tokio::time::pause();
            tokio::time::advance(cluster.timeout / 2).now_or_never();
            tokio::time::resume();
            failed_over.notified().await;
            return Ok(Response::new(()));
        }
        assert!(
            failed_over.notified().now_or_never().is_none(),
            "the first call was dropped"
        );
        failed_over.notify_one();
        Err(Status::unavailable("etcdserver: no leader"))
    };
    cluster.call(RetryPolicy::Freely, call).await.unwrap();
}

#[test]
fn timeout_of_last_attempt_does_not_hide_the_cause() {
    let unreachable: fn(RequestFailure) -> AttemptFailure =
        |reason| AttemptFailure::Dial(DialError::Unreachable(reason));
    for (failure, timeout) in [
        (unreachable, FailureCause::ConnectTimeout),
        (AttemptFailure::Next, FailureCause::Timeout),
    ] {
        let mut failures = CallFailures::default();
        let timeout = RequestFailure::new(timeout, "late");
        for reason in [timeout.clone(), RequestFailure::other("the cause"), timeout] {
            failures.record("a", failure(reason)).unwrap();
        }
        assert!(
            failures
                .into_error("a".to_owned())
                .to_string()
                .contains("a: the cause")
        );
    }
}

#[tokio::test]
async fn failed_connection_has_its_cause() {
    let cluster = cluster(&[b"", b"HTTP/1.1 400 Bad Request\r\n\r\n"]).await;
    let tls = TlsArguments {
        insecure_skip_tls_verify: Some(true),
        ..TlsArguments::default()
    };
    let short = Duration::from_millis(50);
    for (member, limit, cause) in [
        (0, short, FailureCause::ConnectTimeout),
        (1, cluster.timeout, FailureCause::Tls),
    ] {
        let url = format!("https://{}", cluster.addresses[member].authority);
        let addresses = GlobalOptions::of(vec![url], limit, tls.clone())
            .addresses()
            .unwrap();
        let failure = PendingConnection::open(&addresses[0], limit).await.err().unwrap();
        assert_eq!(failure.cause, cause, "{failure}");
    }
}
