//! Tests the errors that clients get from a member in trouble.

use super::*;
use crate::wire::connections::metric;
use almadia_etcd::{Config, ProposeError, ReadError};
use almadia_test_server::BackendFaults;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// B9.7, B10.3, B10.8, B1.19: an unknown outcome has one text, "request timed out"; all others say that nothing was done.
#[tokio::test]
async fn b9_7_b10_3_b10_8_refused_and_undecided_writes() {
    let mut server = TestServer::new().await;
    for (error, code, text) in [
        // B1.19.
        (
            ProposeError::Busy,
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (
            ProposeError::TimedOut,
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            ProposeError::Stopped,
            Code::Unavailable,
            "etcdserver: server stopped",
        ),
        (
            ProposeError::NoSpace,
            Code::ResourceExhausted,
            "etcdserver: mvcc: database space exceeded",
        ),
    ] {
        server.backend.set_faults(BackendFaults {
            propose: Some(error),
            ..BackendFaults::default()
        });
        let expected = (code, text.to_owned());
        assert_eq!(refusal(server.kv.put(put_request("k", "v")).await), expected);
        assert_eq!(
            refusal(server.kv.delete_range(delete_request("k", "")).await),
            expected
        );
        assert_eq!(
            refusal(server.kv.txn(txn_request(vec![put_op("k", "v")], vec![])).await),
            expected
        );
        let compaction = pb::CompactionRequest {
            revision: 1,
            physical: false,
        };
        assert_eq!(refusal(server.kv.compact(compaction).await), expected);
        assert!(server.kv.range(get_request("k")).await.is_ok(), "reads go on");
    }
}

#[tokio::test]
async fn b10_8_unconfirmed_reads() {
    let mut server = TestServer::new().await;
    for (error, code, text) in [
        (
            ReadError::Busy,
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (ReadError::NoLeader, Code::Unavailable, "etcdserver: no leader"),
        (
            ReadError::TimedOut,
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            ReadError::Stopped,
            Code::Unavailable,
            "etcdserver: server stopped",
        ),
    ] {
        server.backend.set_faults(BackendFaults {
            read: Some(error),
            ..BackendFaults::default()
        });
        let expected = (code, text.to_owned());
        assert_eq!(refusal(server.kv.range(get_request("k")).await), expected);
        assert_eq!(
            refusal(server.kv.txn(txn_request(vec![get_op("k")], vec![])).await),
            expected
        );
        let list = pb::MemberListRequest { linearizable: true };
        assert_eq!(refusal(server.cluster.member_list(list).await), expected);
        let local = pb::RangeRequest {
            serializable: true,
            ..get_request("k")
        };
        assert!(
            server.kv.range(local).await.is_ok(),
            "a serializable read needs no other member"
        );
        assert!(
            server
                .cluster
                .member_list(pb::MemberListRequest { linearizable: false })
                .await
                .is_ok()
        );
    }
}

/// B10.10: etcd's "context deadline exceeded" is the client's own text; a timeout on the server is "request timed out".
#[tokio::test]
async fn b10_8_b10_10_what_is_not_decided_in_time_times_out() {
    let config = Config {
        request_timeout: Duration::from_millis(30),
        ..Config::default()
    };
    let mut server = TestServer::with(config).await;
    server.backend.set_faults(BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    });
    let expected = (Code::Unavailable, "etcdserver: request timed out".to_owned());
    assert_eq!(refusal(server.kv.put(put_request("k", "v")).await), expected);
    assert_eq!(refusal(server.kv.range(get_request("k")).await), expected);
}

/// B10.9: after a client has cancelled a call, no client would receive "request canceled". The call ends, counts as cancelled, and its
/// connection serves the next.
#[tokio::test]
async fn b10_9_a_call_that_is_given_up() {
    let server = TestServer::new().await;
    server.backend.set_faults(BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    });
    let mut kv = server.kv.clone();
    let put = tokio::spawn({
        let mut kv = kv.clone();
        async move { kv.put(put_request("k", "v")).await }
    });
    while server.backend.proposals.load(Ordering::Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    put.abort();
    let cancelled = "grpc_server_handled_total{grpc_code=\"Canceled\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",\
                     grpc_type=\"unary\"}";
    while metric(&server, cancelled).await < 1.0 {}
    server.backend.set_faults(BackendFaults::default());
    assert!(kv.put(put_request("k", "v")).await.is_ok());
    assert_eq!(metric(&server, cancelled).await, 1.0, "one, and once");
}

#[tokio::test]
async fn b10_1_a_malformed_request_is_refused_even_in_trouble() {
    let mut server = TestServer::new().await;
    let faults = BackendFaults {
        propose: Some(ProposeError::Busy),
        read: Some(ReadError::NoLeader),
        ..BackendFaults::default()
    };
    server.backend.set_faults(faults);
    assert_eq!(
        refusal(server.kv.put(put_request("", "v")).await),
        of(ApiError::EmptyKey)
    );
    assert_eq!(
        refusal(server.kv.range(get_request("")).await),
        of(ApiError::EmptyKey)
    );
}

#[test]
fn b10_the_table_has_no_text_twice() {
    let mut all: Vec<_> = ApiError::ALL.iter().map(|fault| fault.code_and_text()).collect();
    // Errors without a code in etcd keep their text; errors at a limit that etcd does not have name the limit.
    let has_prefix = |(code, text): &(Code, &str)| {
        *code == Code::Unknown || text.starts_with("etcdserver: ") || text.starts_with("almadia: ")
    };
    assert!(all.iter().all(has_prefix));
    all.sort_unstable_by_key(|(_, text)| *text);
    all.dedup_by_key(|(_, text)| *text);
    assert_eq!(all.len(), ApiError::ALL.len());
}

/// B0.13: a member without a leader rejects a call that requires one at once, whatever the call, even if the member could answer it alone.
#[tokio::test]
async fn b0_13_calls_that_want_a_leader() {
    fn wants_leader<M>(message: M) -> tonic::Request<M> {
        let mut request = tonic::Request::new(message);
        let yes = "true".parse().expect("it is metadata");
        request.metadata_mut().insert("hasleader", yes);
        request
    }
    let mut server = TestServer::new().await;
    let serializable = || pb::RangeRequest {
        serializable: true,
        ..get_request("k")
    };
    assert!(server.kv.range(wants_leader(serializable())).await.is_ok());
    server.backend.set_faults(BackendFaults {
        no_leader: true,
        ..BackendFaults::default()
    });
    let read = server.kv.range(wants_leader(serializable())).await;
    assert_eq!(refusal(read), of(ApiError::NoLeader));
    let written = server.kv.put(wants_leader(put_request("k", "v"))).await;
    assert_eq!(refusal(written), of(ApiError::NoLeader));
    let status = server
        .maintenance
        .status(wants_leader(pb::StatusRequest {}))
        .await;
    assert_eq!(refusal(status), of(ApiError::NoLeader));
    let backup = server
        .maintenance
        .snapshot(wants_leader(pb::SnapshotRequest {}))
        .await;
    assert_eq!(
        backup.err().map(|status| status.message().to_owned()),
        Some("etcdserver: no leader".to_owned())
    );
    // A client that does not require a leader gets an answer.
    assert!(server.kv.range(serializable()).await.is_ok());
    assert!(server.maintenance.status(pb::StatusRequest {}).await.is_ok());
}
