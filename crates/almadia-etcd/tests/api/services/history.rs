//! Tests the History service: order, pages, positions, compaction and the end of a stream.

use super::*;
use almadia_command::{Compact, DeleteRange, Entry, Kind, LeaseGrant, LeaseRevoke, Put};
use almadia_etcd::proto::almadia_v1::{self as pb, history_client::HistoryClient};
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_etcd::{ApiError, Backend, Config, ReadError};
use almadia_proto::message;
use almadia_test_server::{BackendFaults, CLUSTER};
use bytes::Bytes;
use prost::Message;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Code, Status, Streaming};

type Stream = Streaming<pb::ChangesResponse>;

impl TestServer {
    async fn with_history() -> Self {
        let server = Self::new().await;
        server.backend.begin_history(1000);
        server
    }

    fn apply(&self, kind: Kind) {
        let entry = Entry::from(almadia_command::Command::from(kind));
        self.backend.apply(entry).outcome.result.unwrap();
    }

    fn write(&self, key: &str, value: &str, lease: i64) {
        self.apply(Kind::Put(Put {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease,
            ..Put::default()
        }));
    }

    fn grant(&self, id: i64) {
        self.apply(Kind::LeaseGrant(LeaseGrant { id, ttl: 60 }));
    }

    fn compact_at(&self, revision: i64) {
        self.apply(Kind::Compact(Compact {
            revision,
            physical: false,
        }));
    }

    async fn open(&self, request: pb::ChangesRequest) -> Result<Stream, Status> {
        let mut client = HistoryClient::new(self.channel().await);
        Ok(client.changes(request).await?.into_inner())
    }

    async fn changes(&self, request: pb::ChangesRequest) -> Result<Vec<pb::ChangesResponse>, Status> {
        let (mut stream, mut responses) = (self.open(request).await?, Vec::new());
        while let Some(response) = stream.message().await? {
            responses.push(response);
        }
        Ok(responses)
    }

    /// Opens a stream in follow mode and waits for its first response.
    async fn follow(&self) -> Stream {
        let request = message!(pb::ChangesRequest {
            follow: true,
            previous: true
        });
        let mut stream = self.open(request).await.unwrap();
        stream.message().await.unwrap().unwrap();
        stream
    }
}

fn revisions(responses: &[pb::ChangesResponse]) -> Vec<pb::RevisionChanges> {
    (responses.iter().flat_map(|response| response.revisions.clone())).collect()
}

fn numbers(responses: &[pb::ChangesResponse]) -> Vec<i64> {
    revisions(responses).iter().map(|part| part.revision).collect()
}

async fn first(stream: &mut Stream, is_wanted: impl Fn(&pb::ChangesResponse) -> bool) -> pb::ChangesResponse {
    loop {
        let response = stream.message().await.unwrap().unwrap();
        if is_wanted(&response) {
            return response;
        }
    }
}

async fn error_of(mut stream: Stream) -> Status {
    loop {
        match stream.message().await {
            Ok(response) => assert!(response.is_some(), "the stream ended without an error"),
            Err(status) => return status,
        }
    }
}

#[tokio::test]
async fn only_new_changes_have_time_and_author() {
    let mut server = TestServer::new().await;
    let put = |value: &'static str| PutRequest {
        key: "k".into(),
        value: value.into(),
        ..PutRequest::default()
    };
    server.kv.put(put("old")).await.unwrap();
    server.backend.begin_history(1000);
    server.kv.put(put("newer")).await.unwrap();
    for values in [true, false] {
        let request = message!(pb::ChangesRequest {
            values,
            previous: true
        });
        let responses = server.changes(request).await.unwrap();
        let [old, new] = revisions(&responses).try_into().unwrap();
        assert_eq!((old.revision, old.time_ms, old.author), (2, 0, None));
        assert_eq!((new.revision, new.time_ms), (3, 1000));
        assert!(new.author.unwrap().address.starts_with("127.0.0.1:"));
        let [change] = new.changes.try_into().unwrap();
        let found = [change.previous.unwrap().value, change.kv.unwrap().value];
        assert_eq!(found, if values { ["old", "newer"] } else { ["", ""] });
        assert_eq!(change.value_size, 5);
        let last = responses.last().unwrap();
        assert_eq!((last.cluster_id, last.cluster_version), (CLUSTER.get(), 3));
        let position = last.position.unwrap();
        assert_eq!((position.revision, position.time_ms), (3, 999));
    }
}

#[tokio::test]
async fn revisions_are_selected_by_key_and_number() {
    let server = TestServer::with_history().await;
    for key in ["a/1", "b", "a/x/1", "a/2", "a/3"] {
        server.write(key, "v", 0);
    }
    let check = async |start_revision, end_revision| {
        let request = message!(pb::ChangesRequest {
            key: "a/".into(),
            range_end: "a0".into(),
            exclude_prefixes: vec!["a/x/".into()],
            start_revision,
            end_revision,
        });
        let found = server.changes(request).await;
        found
            .map(|responses| numbers(&responses))
            .map_err(|status| status.code())
    };
    assert_eq!(check(0, 0).await, Ok(vec![2, 5, 6]));
    assert_eq!(check(3, 5).await, Ok(vec![5]));
    assert_eq!(check(6, 99).await, Ok(vec![6]));
    assert_eq!(check(7, 0).await, Ok(vec![]));
    assert_eq!(check(8, 0).await, Err(Code::OutOfRange));
    assert_eq!(check(-1, 0).await, Err(Code::InvalidArgument));
    server.compact_at(5);
    assert_eq!(check(0, 0).await, Ok(vec![6]));
    assert_eq!(check(5, 0).await, Ok(vec![5, 6]));
    assert_eq!(check(4, 0).await, Err(Code::OutOfRange));
    let with_previous = message!(pb::ChangesRequest {
        start_revision: 5,
        previous: true
    });
    let status = server.changes(with_previous).await.unwrap_err();
    assert_eq!(status.message(), ApiError::Compacted.code_and_text().1);
}

/// The client has gRPC's default limit of 4 MiB.
#[tokio::test]
async fn large_revision_is_split() {
    let server = TestServer::with_history().await;
    let large = "v".repeat(1 << 20);
    for number in 0..5 {
        server.write(&format!("a{number}"), &large, 0);
    }
    server.apply(Kind::DeleteRange(DeleteRange {
        key: "a".into(),
        range_end: "b".into(),
        ..DeleteRange::default()
    }));
    let request = message!(pb::ChangesRequest {
        start_revision: 7,
        values: true,
        previous: true
    });
    let responses = server.changes(request).await.unwrap();
    let parts = revisions(&responses);
    let shape = |part: &pb::RevisionChanges| (part.changes[0].sub, part.is_partial, part.time_ms);
    let expected: Vec<_> = (0..5).map(|sub| (sub, sub < 4, 1000)).collect();
    assert_eq!(parts.iter().map(shape).collect::<Vec<_>>(), expected);
    assert_eq!(responses[3].position.unwrap().revision, 6);
    assert_eq!(responses[4].position.unwrap().revision, 7);
}

#[tokio::test]
async fn events_and_revisions_keep_their_order_across_responses() {
    let server = TestServer::with_history().await;
    let value = "v".repeat(700);
    for id in 1..=900_i64 {
        server.backend.set_time(1000 + id.unsigned_abs() / 7);
        server.grant(id);
        server.write("k", if id < 450 { &value } else { "" }, id);
        server.apply(Kind::LeaseRevoke(LeaseRevoke {
            id,
            ..LeaseRevoke::default()
        }));
    }
    let request = message!(pb::ChangesRequest {
        events: true,
        values: true
    });
    let responses = server.changes(request).await.unwrap();
    assert!(responses.len() > 3);
    assert_eq!(numbers(&responses), (2..=1801).collect::<Vec<_>>());
    let mut before = pb::HistoryPosition::default();
    for response in &responses {
        assert!(response.encoded_len() <= 256 * 1024);
        let position = response.position.unwrap();
        let sequences: Vec<u64> = response.events.iter().map(|event| event.sequence).collect();
        assert_eq!(
            sequences,
            (before.sequence + 1..=position.sequence).collect::<Vec<_>>()
        );
        for event in &response.events {
            // After the event that raises the version, grants and revocations alternate.
            let is_revocation = event.sequence % 2 == 1;
            assert!(event.revision >= before.revision + i64::from(is_revocation));
            assert!(event.revision <= position.revision && event.time_ms > before.time_ms);
            assert_eq!(event.payload, Bytes::new());
        }
        assert!(
            response
                .revisions
                .iter()
                .all(|part| part.time_ms > before.time_ms)
        );
        before = position;
    }
    assert_eq!(before.sequence, 1801);
}

#[tokio::test]
async fn requested_event_is_never_skipped() {
    let server = TestServer::with_history().await;
    let mut id = 0;
    while server.backend.view().journal().complete_from() == 1 {
        id += 1;
        server.grant(id);
    }
    let last = server.backend.view().journal().last_sequence();
    let from = async |start_sequence| {
        let request = message!(pb::ChangesRequest {
            events: true,
            event_payloads: true,
            start_sequence
        });
        let responses = server.changes(request).await.map_err(|status| status.code())?;
        Ok::<Vec<_>, Code>(
            responses
                .into_iter()
                .flat_map(|response| response.events)
                .collect(),
        )
    };
    assert_eq!(from(1).await, Err(Code::OutOfRange));
    let request = message!(pb::ChangesRequest {
        events: true,
        start_sequence: 1
    });
    let dropped = server.changes(request).await.unwrap_err();
    assert_eq!(
        dropped.metadata().get("almadia-cause").unwrap(),
        "FAILURE_CAUSE_EVENTS_DROPPED"
    );
    assert_eq!(from(last + 2).await, Err(Code::OutOfRange));
    assert_eq!(from(last + 1).await, Ok(vec![]));
    assert!(!from(last).await.unwrap()[0].payload.is_empty());
    assert_eq!(from(0).await.unwrap()[0].kind(), pb::EventKind::Version);
}

/// The test and the server share one thread, so the stream cannot run between the put and the compaction.
#[tokio::test]
async fn compaction_does_not_interrupt_follow_stream() {
    let server = TestServer::with_history().await;
    let mut stream = server.follow().await;
    for value in ["a", "b", "c"] {
        server.write("k", value, 0);
    }
    server.compact_at(4);
    let response = first(&mut stream, |response| !response.revisions.is_empty()).await;
    assert_eq!(response.compact_revision, 4);
    let previous = response.revisions[2].changes[0].previous.as_ref();
    assert_eq!(previous.unwrap().mod_revision, 3);
    assert_eq!(numbers(&[response]), [2, 3, 4]);
}

#[tokio::test]
async fn idle_stream_time_advances_only_through_log() {
    let server = TestServer::with_history().await;
    let mut stream = server.follow().await;
    server.backend.set_time(5000);
    first(&mut stream, |response| response.position.unwrap().time_ms == 4999).await;
    // A write that was stamped earlier and delayed does not get a time that the stream has declared complete.
    server.backend.set_time(2000);
    server.write("late", "v", 0);
    let response = first(&mut stream, |response| !response.revisions.is_empty()).await;
    assert_eq!(response.revisions[0].time_ms, 5000);
}

#[tokio::test]
async fn follow_stream_ends_when_member_is_unavailable() {
    let check = async |change: fn(&mut BackendFaults), expected: ApiError| {
        let config = Config {
            leaderless_max: Duration::from_millis(50),
            ..Config::default()
        };
        let server = TestServer::with(config).await;
        let stream = server.follow().await;
        let mut faults = BackendFaults::default();
        change(&mut faults);
        server.backend.set_faults(faults);
        let status = error_of(stream).await;
        assert_eq!((status.code(), status.message()), expected.code_and_text());
        assert_eq!(server.backend.proposals.load(Ordering::Relaxed), 0);
    };
    let stopping = async {
        let server = TestServer::new().await;
        let stream = server.follow().await;
        let (status, ()) = tokio::join!(error_of(stream), server.stop());
        assert_eq!(status.message(), ApiError::Stopped.code_and_text().1);
    };
    tokio::join!(
        check(|faults| faults.fenced = true, ApiError::Unhealthy),
        check(|faults| faults.no_leader = true, ApiError::NoLeader),
        check(|faults| faults.stuck = true, ApiError::TimedOut),
        check(
            |faults| faults.read = Some(ReadError::TimedOut),
            ApiError::TimedOut
        ),
        stopping,
    );
}

#[tokio::test]
async fn time_is_resolved_to_revision() {
    let server = TestServer::with_history().await;
    for time_ms in [2000, 3000, 3000, 4000] {
        server.backend.set_time(time_ms);
        server.write("k", "v", 0);
    }
    server.backend.set_time(5000);
    let mut client = HistoryClient::new(server.channel().await);
    let mut at = async |time_ms, age_ms| {
        let request = message!(pb::RevisionAtRequest { time_ms, age_ms });
        let found = client.revision_at(request).await.unwrap().into_inner();
        (found.revision, found.time_ms, found.oldest_time_ms)
    };
    assert_eq!(at(3000, 0).await, (4, 3000, 1000));
    assert_eq!(at(0, 2001).await, (2, 2999, 1000));
    assert_eq!(at(0, 0).await, (5, 5000, 1000));
    assert_eq!(at(0, u64::MAX).await, (0, 0, 1000));
    server.compact_at(4);
    assert_eq!(at(2999, 0).await, (0, 2999, 3000));
}
