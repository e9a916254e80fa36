//! Sends entries to one peer in pipelined batches, whose responses arrive in order.
//!
//! At most [`BATCHES_IN_FLIGHT_MAX`] batches and about [`BYTES_IN_FLIGHT_MAX`] bytes are in flight. The pipe is kept for the next
//! stream only when every batch has its response; otherwise it is dropped, so that a late response is never matched to another batch.

use super::client::PeerClient;
use super::commit_delay::CommitDelay;
use super::delivered::DeliveredSnapshots;
use super::encoder::BatchEncoder;
use super::error::{RpcError, network_error};
use crate::follower_commit::Announcement;
use crate::leader_lease::SentLeaderState;
use crate::liveness::Liveness;
use crate::metrics::PeerMetrics;
use crate::network::{Lane, Pipe};
use crate::purge_guard::{PURGE_DELAY_MAX, PurgeGuards};
use crate::raft::{RaftVote, TypeConfig, to_position};
use crate::wire::append::{SyncNotice, decode_response, encode_notice};
use almadia_command::{LogIndex, MemberId, Term};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The maximum number of batches in flight; at this bound no more are taken from openraft.
const BATCHES_IN_FLIGHT_MAX: usize = 64;

/// Maximum bytes in flight, which bounds the memory of a follower with a slow disk. A small memory budget lowers it to half
/// of the limit on unsynced writes, on the assumption that the members have similar budgets.
const BYTES_IN_FLIGHT_MAX: usize = 8 * 1024 * 1024;

/// Response timeout for a stream. It is suspended while the peer reports pending disk syncs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type AppendStream<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

const OVERTAKEN: &str = "the peer has fallen behind the retained log";

/// State that a session shares with the rest of the member.
struct SharedState {
    announced: SentLeaderState,
    encoder: BatchEncoder,
    peer_metrics: Arc<PeerMetrics>,
    liveness: Arc<Liveness>,
    purge_guards: PurgeGuards,
    delivered: DeliveredSnapshots,
}

struct AppendSession<'s, S> {
    idle_pipe: &'s mut Option<Pipe>,
    pipe: Pipe,
    /// The stream of openraft's requests; `None` if it has ended.
    input: Option<S>,
    /// A frame that waits for capacity in the pipe.
    outgoing: Option<Bytes>,
    commit_delay: CommitDelay,
    /// A delayed empty batch and its send deadline. A later batch replaces it.
    delayed: Option<(AppendEntriesRequest<TypeConfig>, Instant)>,
    /// The size and previous log index of each in-flight batch, in send order.
    in_flight: VecDeque<(usize, LogIndex)>,
    in_flight_bytes: usize,
    in_flight_bytes_max: usize,
    started_at: Instant,
    /// Response deadline for the oldest batch in flight.
    deadline: Instant,
    peer: MemberId,
    vote: RaftVote,
    announcements: watch::Receiver<Option<Announcement>>,
    shared: SharedState,
}

/// Connects if necessary and starts the stream.
///
/// The first batch is fetched before dialing, because openraft applies its backoff there. Dialing first would retry a
/// down peer in a busy loop.
pub(super) async fn stream<S>(client: &mut PeerClient, mut input: S) -> Result<AppendStream<'_>, RpcError>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    let Some(first) = input.next().await else {
        return Ok(futures_util::stream::empty().boxed());
    };
    let reusable = client.append.take().filter(|pipe| !pipe.send.is_closed());
    let pipe = match reusable {
        Some(pipe) => pipe,
        None => {
            // A paused peer accepts the connection and never completes the handshake.
            let (last, dial) = (
                to_position(first.prev_log_id.as_ref()).0,
                client.dial(Lane::Append),
            );
            let dialed = client.state.purge_guards.unless_overtaken(last, dial).await;
            dialed.ok_or_else(|| network_error(OVERTAKEN))??
        }
    };
    let requests = &client.requests;
    let shared = SharedState {
        announced: client.announced.clone(),
        encoder: client.encoder.clone(),
        peer_metrics: requests.peer_metrics.clone(),
        liveness: requests.liveness.clone(),
        purge_guards: client.state.purge_guards.clone(),
        delivered: client.state.delivered.clone(),
    };
    let peer = (MemberId(requests.target), pipe);
    let session = AppendSession::begin(&mut client.append, peer, (first, input), shared);
    Ok(futures_util::stream::unfold(Some(session), next).boxed())
}

impl<'s, S> AppendSession<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn begin(
        idle_pipe: &'s mut Option<Pipe>,
        (peer, pipe): (MemberId, Pipe),
        (first, input): (AppendEntriesRequest<TypeConfig>, S),
        shared: SharedState,
    ) -> Self {
        let mut session = Self {
            idle_pipe,
            pipe,
            input: Some(input),
            outgoing: None,
            commit_delay: CommitDelay::new(peer),
            delayed: None,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            in_flight_bytes_max: BYTES_IN_FLIGHT_MAX.min(shared.liveness.syncs.bytes_max() / 2),
            started_at: Instant::now(),
            deadline: Instant::now(),
            peer,
            vote: first.vote,
            announcements: shared.announced.announcements(),
            shared,
        };
        session.on_batch(first);
        session
    }

    /// Sends or delays the next batch. It supersedes any delayed batch, whose commit index cannot be higher.
    fn on_batch(&mut self, batch: AppendEntriesRequest<TypeConfig>) {
        self.delayed = None;
        match self.commit_delay.until(&batch, Instant::now()) {
            Some(until) => self.delayed = Some((batch, until)),
            None => self.send(&batch),
        }
    }

    fn send(&mut self, batch: &AppendEntriesRequest<TypeConfig>) {
        self.shared
            .announced
            .record_commit(to_position(batch.leader_commit.as_ref()).0);
        if self.in_flight.is_empty() {
            self.deadline = Instant::now() + RESPONSE_TIMEOUT;
        }
        let replacement = self.shared.delivered.replacement(self.peer, batch);
        let frame = self.shared.encoder.encode(replacement.as_ref().unwrap_or(batch));
        let previous = to_position(batch.prev_log_id.as_ref()).0;
        self.in_flight.push_back((frame.len(), previous));
        self.in_flight_bytes += frame.len();
        self.outgoing = Some(frame);
    }

    /// Passes the leader's announcement on, which matters only while the peer's acknowledgement is outstanding.
    fn on_announcement(&mut self) {
        let (last, vote) = (self.announcements.borrow_and_update(), self.vote);
        self.outgoing = last
            .as_ref()
            .filter(|last| last.term().0 == vote.leader_id.term && last.is_for(self.peer))
            .map(|&Announcement { synced, .. }| encode_notice(SyncNotice { vote, synced }));
    }

    /// Sends batches until a response arrives; `None` if every batch is sent and acknowledged.
    async fn next_response(&mut self) -> Option<Result<AppendResult<TypeConfig>, RpcError>> {
        loop {
            let can_send = self.outgoing.is_none()
                && self.in_flight.len() < BATCHES_IN_FLIGHT_MAX
                && self.in_flight_bytes < self.in_flight_bytes_max;
            if self.input.is_none() && self.in_flight.is_empty() && self.delayed.is_none() {
                return None;
            }
            if self.delays_purge() {
                return Some(Err(network_error(OVERTAKEN)));
            }
            let due = self.delayed.as_ref().map(|(_, until)| *until);
            tokio::select! {
                biased;
                frame = self.pipe.receive.recv(), if !self.in_flight.is_empty() => {
                    let Some(frame) = frame else {
                        return Some(Err(network_error("the peer closed the append stream")));
                    };
                    self.in_flight_bytes -= self.in_flight.pop_front().expect("it was sent").0;
                    self.deadline = Instant::now() + RESPONSE_TIMEOUT;
                    let response = decode_response(frame).map(|response| response.map_err(Into::into));
                    return Some(response.map_err(|error| network_error(&error.to_string())));
                }
                sent = send_frame(&self.pipe.send, &mut self.outgoing), if self.outgoing.is_some() => {
                    if !sent {
                        return Some(Err(network_error("the peer closed the append stream")));
                    }
                }
                Ok(()) = self.announcements.changed(), if self.outgoing.is_none() && !self.in_flight.is_empty() => {
                    self.on_announcement();
                }
                batch = next_batch(&mut self.input), if can_send => match batch {
                    Some(batch) => self.on_batch(batch),
                    None => self.input = None,
                },
                () = tokio::time::sleep_until(due.unwrap_or(self.deadline)), if due.is_some() => {
                    let (batch, _) = self.delayed.take().expect("it is due");
                    self.send(&batch);
                }
                () = tokio::time::sleep(PURGE_DELAY_MAX), if !self.in_flight.is_empty() => {
                    if Instant::now() < self.deadline {
                        continue;
                    }
                    if !self.is_peer_syncing() {
                        return Some(Err(network_error("timed out waiting for the peer to acknowledge log entries")));
                    }
                    self.deadline = Instant::now() + RESPONSE_TIMEOUT;
                }
            }
        }
    }

    /// Returns whether this stream blocks a purge. openraft also opens short commit-only streams, possibly at a purged
    /// index. Those block a purge only if they hang, because the next stream waits for them.
    fn delays_purge(&self) -> bool {
        let is_overtaken = |(_, last): &(usize, LogIndex)| self.shared.purge_guards.is_overtaken(*last);
        self.in_flight.front().is_some_and(is_overtaken) && self.started_at.elapsed() >= PURGE_DELAY_MAX
    }

    /// Whether the peer responds to heartbeats and has unsynced writes. A new stream would only wait for the same disk.
    fn is_peer_syncing(&self) -> bool {
        let liveness = &self.shared.liveness;
        let last = liveness.contacts.heartbeat(self.peer.0, liveness.lease);
        last.and_then(|response| response.health)
            .is_some_and(|health| health.is_syncing)
    }
}

/// Sends a frame as soon as the pipe has capacity; false when the pipe is closed.
async fn send_frame(send: &mpsc::Sender<Bytes>, outgoing: &mut Option<Bytes>) -> bool {
    let Ok(permit) = send.reserve().await else {
        return false;
    };
    if let Some(frame) = outgoing.take() {
        permit.send(frame);
    }
    true
}

async fn next_batch<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => std::future::pending().await,
    }
}

type Step<'s, S> = Option<(
    Result<AppendResult<TypeConfig>, RpcError>,
    Option<AppendSession<'s, S>>,
)>;

async fn next<S>(session: Option<AppendSession<'_, S>>) -> Step<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let mut session = session?;
    let Some(response) = session.next_response().await else {
        // Nothing is in flight: the next stream may use the same connection.
        *session.idle_pipe = Some(session.pipe);
        return None;
    };
    let (rollbacks, term) = (
        &session.shared.liveness.rollbacks,
        Term(session.vote.leader_id.term),
    );
    match &response {
        Ok(Ok(last)) => {
            rollbacks.record_acknowledged(session.peer, term, *last);
        }
        Ok(Err(AppendError::Conflict { log_id: at, .. })) => {
            session.shared.delivered.forget(session.peer);
            rollbacks.record_conflict(session.peer, term, *at)
        }
        Ok(Err(AppendError::HigherVote(_))) => {}
        Err(_) => session.shared.peer_metrics.failures.inc(),
    }
    let continues = matches!(response, Ok(Ok(_)));
    Some((response, continues.then_some(session)))
}

#[cfg(test)]
mod tests;
