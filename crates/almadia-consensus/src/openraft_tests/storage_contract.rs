//! Tests the two places where the log storage comes close to breaking openraft's contract.

use super::takeover::VotingPeer;
use super::*;
use crate::raft::to_position;
use crate::wire::append::{decode_batch, encode_response};
use futures_util::StreamExt;
use openraft::raft::StreamAppendError;
use tokio::sync::mpsc;

/// The WAL does not save a vote again only because it has become committed.
#[tokio::test(start_paused = true)]
async fn reader_sees_that_the_vote_is_committed() {
    let (mut log, committed) = (log_storage(None), vote(1, 3, true));
    let mut reader = log.get_log_reader().await;
    log.save_vote(&committed).await.unwrap();
    assert_eq!(reader.read_vote().await.unwrap(), Some(committed));
    let entries = reader
        .leader_bounded_stream(committed.leader_id, 0..LAST_INDEX)
        .await;
    let entries: Vec<_> = entries.collect().await;
    assert!(entries.len() as u64 == LAST_INDEX && entries.iter().all(Result::is_ok));
}

/// A full WAL is purged without openraft, which may then ask for entries that are gone. Its contract forbids an empty
/// result, but an error would stop the member.
#[tokio::test(start_paused = true)]
async fn leader_survives_a_purge_that_it_does_not_know_of() {
    let (wal, (tx, mut rx)) = (wal(), mpsc::unbounded_channel());
    let (raft, _) = start_on(wal.clone(), PeersWithoutLog(tx)).await;
    wal.purge_to(wal.log_id_at(LogIndex(LAST_INDEX - 1)).unwrap());
    raft.trigger().elect(false).await.unwrap();
    sleep(30 * STEP).await;

    let metrics = raft.metrics().borrow_watched().clone();
    assert!(
        metrics.running_state.is_ok() && metrics.state.is_leader(),
        "{metrics}"
    );
    let batches = Vec::from_iter(std::iter::from_fn(|| rx.try_recv().ok()));
    let from_start = Vec::from_iter(batches.iter().filter(|(previous, _)| previous.0 == 0));
    assert!((2..200).contains(&from_start.len()), "{batches:?}");
    assert!(from_start.iter().all(|(_, count)| *count == 0), "{batches:?}");
}

/// Grants votes, and reports the previous index and the number of entries of each batch.
struct PeersWithoutLog(mpsc::UnboundedSender<(LogIndex, usize)>);

impl PeerNetwork for PeersWithoutLog {
    fn dial(&self, to: PeerAddress, lane: Lane) -> DialFuture {
        if lane != Lane::Append {
            return VotingPeer.dial(to, lane);
        }
        let (batches, (pipe, mut peer)) = (self.0.clone(), Pipe::pair());
        tokio::spawn(async move {
            while let Some(frame) = peer.receive.recv().await {
                let batch = decode_batch(frame).unwrap();
                let _ = batches.send((to_position(batch.prev_log_id.as_ref()).0, batch.entries.len()));
                let response = batch
                    .prev_log_id
                    .map_or(Ok(None), |at| Err(StreamAppendError::Conflict(at)));
                let _ = peer.send.send(encode_response(&response)).await;
            }
        });
        Box::pin(async { Ok(pipe) })
    }
}
