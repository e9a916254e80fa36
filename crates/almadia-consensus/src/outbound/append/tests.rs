//! Tests which batches reach the peer and when a stream is abandoned.

use super::*;
use crate::liveness::{HeartbeatResponse, PeerHealth};
use crate::outbound::commit_delay::COMMIT_DELAY_MAX;
use crate::raft::{Payload, RaftEntry, RaftLogId, from_position, from_vote};
use crate::settings::Settings;
use crate::wire::append::{decode_batch, encode_response};
use almadia_command::{LogIndex, Proposal, Term, Ticket};
use futures_util::stream;
use openraft::EntryPayload;
use openraft::raft::StreamAppendError;
use tokio::time::timeout;

const A_WHILE: Duration = Duration::from_secs(1);
const LEADER: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);

fn at(index: u64) -> RaftLogId {
    from_position(LogIndex(index), Term(3)).expect("a position")
}

/// Builds a batch whose preceding entries are all committed.
fn batch(after: u64, count: u64) -> AppendEntriesRequest<TypeConfig> {
    batch_from(LEADER, after, count)
}

fn batch_from(origin: MemberId, after: u64, count: u64) -> AppendEntriesRequest<TypeConfig> {
    let entry = |index| RaftEntry {
        log_id: at(index),
        payload: EntryPayload::Normal(Payload(Proposal::new(origin, Ticket(index), &Bytes::new()))),
    };
    AppendEntriesRequest {
        vote: from_vote(&almadia_wal::Vote {
            term: Term(3),
            member: LEADER,
            committed: true,
        }),
        prev_log_id: Some(at(after)),
        leader_commit: Some(at(after)),
        entries: (after + 1..=after + count).map(entry).collect(),
    }
}

fn shared() -> SharedState {
    SharedState {
        announced: SentLeaderState::default(),
        encoder: BatchEncoder::default(),
        peer_metrics: Arc::default(),
        liveness: Arc::new(Liveness::new(Settings::default())),
        purge_guards: PurgeGuards::default(),
        delivered: DeliveredSnapshots::default(),
    }
}

#[tokio::test(start_paused = true)]
async fn entries_of_a_delivered_snapshot_are_left_out_until_a_conflict() {
    let delivered = DeliveredSnapshots::default();
    delivered.record(PEER, LogIndex(12));
    for expected in [[(10, 0), (12, 0), (12, 2)], [(8, 2), (10, 2), (12, 2)]] {
        let (mut idle_pipe, (pipe, mut peer)) = (None, Pipe::pair());
        let shared = SharedState {
            delivered: delivered.clone(),
            ..shared()
        };
        let input = (batch(8, 2), stream::iter([batch(10, 2), batch(12, 2)]));
        let session = AppendSession::begin(&mut idle_pipe, (PEER, pipe), input, shared);
        let mut responses = std::pin::pin!(stream::unfold(Some(session), next));
        assert!(timeout(A_WHILE, responses.next()).await.is_err());
        for (previous, count) in expected {
            let sent = decode_batch(peer.receive.try_recv().unwrap()).unwrap();
            assert_eq!(
                (sent.prev_log_id, sent.entries.len()),
                (Some(at(previous)), count)
            );
        }
        let conflict = StreamAppendError::Conflict(at(expected[0].0));
        peer.send.send(encode_response(&Err(conflict))).await.unwrap();
        assert!(matches!(responses.next().await, Some(Ok(Err(_)))));
    }
}

#[tokio::test(start_paused = true)]
async fn in_flight_batches_are_bounded_in_bytes() {
    let large = |after| {
        let mut batch = batch(after, 1);
        let proposal = Proposal::new(LEADER, Ticket(after), &vec![0; BYTES_IN_FLIGHT_MAX / 4]);
        batch.entries[0].payload = EntryPayload::Normal(Payload(proposal));
        batch
    };
    for (unsynced_bytes_max, batches) in [(usize::MAX, 4), (BYTES_IN_FLIGHT_MAX, 2)] {
        let (mut idle_pipe, (pipe, mut peer), shared) = (None, Pipe::pair(), shared());
        shared.liveness.syncs.set_bytes_max(unsynced_bytes_max);
        let input = (large(8), stream::iter(9..40).map(large));
        let session = AppendSession::begin(&mut idle_pipe, (PEER, pipe), input, shared);
        let mut responses = std::pin::pin!(stream::unfold(Some(session), next));
        assert!(timeout(A_WHILE, responses.next()).await.is_err());
        let received = std::iter::from_fn(|| peer.receive.try_recv().ok());
        assert_eq!(received.count(), batches);
    }
}

#[tokio::test(start_paused = true)]
async fn stream_stays_open_while_peer_reports_pending_syncs() {
    let (mut idle_pipe, (pipe, _peer), shared) = (None, Pipe::pair(), shared());
    let liveness = shared.liveness.clone();
    let session = AppendSession::begin(
        &mut idle_pipe,
        (PEER, pipe),
        (batch(8, 2), stream::pending()),
        shared,
    );
    let mut responses = std::pin::pin!(stream::unfold(Some(session), next));
    let health = PeerHealth {
        is_syncing: true,
        ..PeerHealth::default()
    };
    for _ in 0..200 {
        let response = HeartbeatResponse {
            term: Term(3),
            sent_at: Instant::now(),
            received_at: Instant::now(),
            grants_lease: true,
            health: Some(health),
            clock_skew_ms: None,
            wall_clock_ms: None,
            version_max: None,
        };
        liveness.contacts.record_heartbeat(PEER.0, response);
        assert!(timeout(A_WHILE / 10, responses.next()).await.is_err());
    }
    let ended = timeout(2 * RESPONSE_TIMEOUT, responses.next()).await;
    assert!(matches!(ended, Ok(Some(Err(_)))), "the reports have stopped");
}

/// Sends each batch after its pause. Returns the commit index and delay of each frame without entries.
async fn lone_commits(batches: Vec<(Duration, AppendEntriesRequest<TypeConfig>)>) -> Vec<(u64, Duration)> {
    let (mut idle_pipe, (pipe, mut peer)) = (None, Pipe::pair());
    let given = Arc::new(std::sync::Mutex::new(Instant::now()));
    let noted = given.clone();
    let input = stream::iter(batches).then(move |(pause, batch)| {
        let noted = noted.clone();
        async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            *noted.lock().unwrap() = Instant::now();
            batch
        }
    });
    let first = (batch(8, 1), input.boxed());
    let session = AppendSession::begin(&mut idle_pipe, (PEER, pipe), first, shared());
    let mut commits = Vec::new();
    let responding = async {
        while let Some(frame) = peer.receive.recv().await {
            let batch = decode_batch(frame).unwrap();
            let last = batch.entries.last().map(|entry| entry.log_id);
            if last.is_none() {
                let index = to_position(batch.leader_commit.as_ref()).0.0;
                commits.push((index, given.lock().unwrap().elapsed()));
            }
            let response = encode_response(&Ok(last.or(batch.prev_log_id)));
            peer.send.send(response).await.unwrap();
        }
    };
    tokio::select! {
        _ = stream::unfold(Some(session), next).count() => {}
        () = responding => {}
    }
    commits
}

#[tokio::test(start_paused = true)]
async fn commit_is_delayed_only_under_load_and_if_not_awaited() {
    let now = Duration::ZERO;
    let rounds = |pause, origin| {
        let rounds = (9..12).flat_map(move |at| [(now, batch(at, 0)), (pause, batch_from(origin, at, 1))]);
        rounds.chain([(now, batch(12, 0))]).collect::<Vec<_>>()
    };
    let each_at_once = [(9, now), (10, now), (11, now), (12, now)];
    assert_eq!(
        lone_commits(rounds(now, LEADER)).await,
        [(9, now), (12, COMMIT_DELAY_MAX)]
    );
    assert_eq!(lone_commits(rounds(A_WHILE, LEADER)).await, each_at_once);
    assert_eq!(lone_commits(rounds(now, PEER)).await, each_at_once);
}

#[tokio::test(start_paused = true)]
async fn stream_to_unresponsive_peer_times_out() {
    let (mut idle_pipe, (pipe, _peer)) = (None, Pipe::pair());
    let session = AppendSession::begin(
        &mut idle_pipe,
        (PEER, pipe),
        (batch(8, 2), stream::pending()),
        shared(),
    );
    let mut responses = std::pin::pin!(stream::unfold(Some(session), next));
    assert!(timeout(RESPONSE_TIMEOUT / 2, responses.next()).await.is_err());
    let response = responses.next().await.expect("a result");
    assert!(response.is_err());
    assert!(responses.next().await.is_none(), "and the stream ends");
}

#[tokio::test(start_paused = true)]
async fn stream_that_delays_purge_ends_even_without_entries() {
    for (count, purged, ends) in [(2, 9, true), (0, 9, true), (2, 8, false)] {
        let (mut idle_pipe, (pipe, _peer), shared) = (None, Pipe::pair(), shared());
        shared.purge_guards.request_purge(LogIndex(purged), LogIndex(0));
        let session = AppendSession::begin(
            &mut idle_pipe,
            (PEER, pipe),
            (batch(8, count), stream::empty()),
            shared,
        );
        assert_eq!(
            timeout(A_WHILE, next(Some(session))).await.is_ok(),
            ends,
            "{count} entries, purged to {purged}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn idle_connection_is_reused() {
    let (mut idle_pipe, (pipe, mut peer)) = (None, Pipe::pair());
    let session = AppendSession::begin(
        &mut idle_pipe,
        (PEER, pipe),
        (batch(8, 2), stream::empty()),
        shared(),
    );
    {
        let mut responses = std::pin::pin!(stream::unfold(Some(session), next));
        let responding = async {
            peer.receive.recv().await.expect("it was sent");
            let response = encode_response(&Ok(Some(at(10))));
            peer.send.send(response).await.expect("the stream lives");
        };
        let (response, ()) = tokio::join!(responses.next(), responding);
        assert!(response.expect("a result").is_ok());
        assert!(responses.next().await.is_none());
    }
    assert!(idle_pipe.is_some());
}
