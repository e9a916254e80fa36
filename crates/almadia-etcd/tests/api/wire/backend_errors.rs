//! Tests the errors that clients get from an overloaded or unavailable member.

use super::*;
use crate::wire::connections::metric;
use almadia_etcd::{Config, ProposeError, ReadError};
use almadia_test_server::BackendFaults;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Only "request timed out" means an unknown outcome. Every other error means that the write was not applied.
#[tokio::test]
async fn proposal_errors_map_to_grpc_statuses() {
    let mut server = TestServer::new().await;
    for (error, code, text) in [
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
async fn read_barrier_errors_fail_only_linearizable_reads() {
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

/// A server-side timeout is "request timed out". "context deadline exceeded" comes from the client library.
#[tokio::test]
async fn stuck_requests_time_out() {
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

/// The client never sees "request canceled" from the server. The connection must remain usable.
#[tokio::test]
async fn cancelled_call_is_counted_as_cancelled() {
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
async fn validation_errors_precede_backend_errors() {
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
fn error_messages_are_unique() {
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

/// The rejection is immediate for every method, even one that the member could serve locally.
#[tokio::test]
async fn require_leader_metadata_fails_calls_without_leader() {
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
    // A client that does not require a leader gets a response.
    assert!(server.kv.range(serializable()).await.is_ok());
    assert!(server.maintenance.status(pb::StatusRequest {}).await.is_ok());
}
