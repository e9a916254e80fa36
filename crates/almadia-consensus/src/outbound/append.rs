//! Sends entries to one peer in pipelined batches; batches and answers both keep their order.
//!
//! At most [`BATCHES_IN_FLIGHT_MAX`] batches are unanswered. The pipe is kept for the next stream only when every
//! batch was answered; in any other case it is dropped, so that no late answer is taken for another's.
//!
//! **No answer counts for a batch that was taken long after the one that it answers.** openraft counts the answer that confirms a
//! position for every batch that ends there, and takes the time of the last of them for a time at which this peer still followed. A batch
//! without entries ends where the one before it did: so an answer that was long on its way would prove that the peer followed a moment ago,
//! and a leader that was replaced long ago would trust its lease. Beyond [`postdating_max`](crate::leader_lease::postdating_max), such an
//! answer confirms only the entries before its batch, even when the later batch was never sent ([`CommitDelay`]). No batch is taken from
//! openraft between an answer and its count, since both happen in one task. Reads do not rely on that time.

use super::commit_delay::CommitDelay;
use super::{AppendStream, PeerClient, RpcError, broken};
use crate::leader_lease::Said;
use crate::metrics::PeerMetrics;
use crate::network::{Lane, Pipe};
use crate::raft::{RaftLogId, Types, to_position};
use crate::wire::append::{decode_answer, encode_batch};
use almadia_command::MemberId;
use almadia_command::planted::{Bug, planted};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Unanswered batches at most; then openraft is not asked for more.
const BATCHES_IN_FLIGHT_MAX: usize = 64;

/// A peer's disk may stall for half a second without harm; a peer that is silent for this long is given up.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

struct Session<'s, S> {
    home: &'s mut Option<Pipe>,
    pipe: Pipe,
    /// The stream of openraft's requests; none when it has ended.
    input: Option<S>,
    /// A batch that waits for room in the pipe.
    outgoing: Option<Bytes>,
    commit_delay: CommitDelay,
    /// A batch without entries, and when it is sent unless a later batch replaces it.
    delayed: Option<(AppendEntriesRequest<Types>, Instant)>,
    /// The last position that openraft knows the peer to have, or that the stream began at.
    confirmed: Option<RaftLogId>,
    /// In order.
    unanswered: VecDeque<Unanswered>,
    /// The deadline for the answer to the oldest of them.
    deadline: Instant,
    postdating_max: Duration,
    said: Said,
    counted: Arc<PeerMetrics>,
}

struct Unanswered {
    /// The position before the batch; none for a batch without entries.
    before_entries: Option<RaftLogId>,
    end: Option<RaftLogId>,
    sent: Instant,
    /// A batch that was taken much later ends where this one does.
    shares_end: bool,
}

/// Opens the pipe if need be and starts the stream.
///
/// The first batch is taken before dialling: openraft waits out its back-off when it is asked for a batch, so a peer
/// that is down must not be dialled without asking (that would be a loop without a pause).
pub async fn stream<S>(client: &mut PeerClient, mut input: S) -> Result<AppendStream<'_>, RpcError>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
{
    let Some(first) = input.next().await else {
        return Ok(futures_util::stream::empty().boxed());
    };
    let kept = client.append.take().filter(|pipe| !pipe.send.is_closed());
    let pipe = match kept {
        Some(pipe) => pipe,
        None => client.dial(Lane::Append).await?,
    };
    let counters = (client.said.clone(), client.counted.clone());
    let peer = (MemberId(client.target), pipe);
    let session = Session::begin(
        &mut client.append,
        peer,
        (first, input),
        counters,
        client.postdating_max,
    );
    Ok(futures_util::stream::unfold(Some(session), next).boxed())
}

impl<'s, S> Session<'s, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    fn begin(
        home: &'s mut Option<Pipe>,
        (peer, pipe): (MemberId, Pipe),
        (first, input): (AppendEntriesRequest<Types>, S),
        (said, counted): (Said, Arc<PeerMetrics>),
        postdating_max: Duration,
    ) -> Self {
        let mut session = Self {
            home,
            pipe,
            input: Some(input),
            outgoing: None,
            commit_delay: CommitDelay::new(peer),
            delayed: None,
            confirmed: first.prev_log_id,
            unanswered: VecDeque::new(),
            deadline: Instant::now(),
            postdating_max,
            said,
            counted,
        };
        session.take(first);
        session
    }

    /// Sends or delays openraft's next batch. Its commit index is no lower than that of a delayed one, which it replaces.
    fn take(&mut self, batch: AppendEntriesRequest<Types>) {
        let now = Instant::now();
        if batch.entries.is_empty() {
            let latest = self.unanswered.iter_mut().rev();
            for earlier in latest.take_while(|earlier| earlier.end == batch.prev_log_id) {
                earlier.shares_end |= now >= earlier.sent + self.postdating_max;
            }
        }
        self.delayed = None;
        match self.commit_delay.until(&batch, now) {
            Some(until) => self.delayed = Some((batch, until)),
            None => self.send(&batch),
        }
    }

    fn send(&mut self, batch: &AppendEntriesRequest<Types>) {
        self.said.committed(to_position(batch.leader_commit.as_ref()).0);
        let sent = Instant::now();
        if self.unanswered.is_empty() {
            self.deadline = sent + ANSWER_LIMIT;
        }
        self.unanswered.push_back(Unanswered {
            before_entries: batch.prev_log_id.filter(|_| !batch.entries.is_empty()),
            end: batch
                .entries
                .last()
                .map(|entry| entry.log_id)
                .or(batch.prev_log_id),
            sent,
            shares_end: false,
        });
        self.outgoing = Some(encode_batch(batch));
    }

    /// Sends batches until there is an answer that openraft may see; none when all is sent and answered.
    async fn answer(&mut self) -> Option<Result<StreamAppendResult<Types>, RpcError>> {
        loop {
            let may_take = self.outgoing.is_none() && self.unanswered.len() < BATCHES_IN_FLIGHT_MAX;
            if self.input.is_none() && self.unanswered.is_empty() && self.delayed.is_none() {
                return None;
            }
            let due = self.delayed.as_ref().map(|(_, until)| *until);
            tokio::select! {
                biased;
                frame = self.pipe.receive.recv(), if !self.unanswered.is_empty() => {
                    let Some(frame) = frame else {
                        return Some(Err(broken("the peer closed the append stream")));
                    };
                    match decode_answer(frame).map(|answer| self.count(answer)) {
                        Ok(None) => {}
                        Ok(Some(answer)) => return Some(Ok(answer)),
                        Err(error) => return Some(Err(broken(&error.to_string()))),
                    }
                }
                sent = put(&self.pipe.send, &mut self.outgoing), if self.outgoing.is_some() => {
                    if !sent {
                        return Some(Err(broken("the peer closed the append stream")));
                    }
                }
                batch = following(&mut self.input), if may_take => match batch {
                    Some(batch) => self.take(batch),
                    None => self.input = None,
                },
                () = tokio::time::sleep_until(due.unwrap_or(self.deadline)), if due.is_some() => {
                    let (batch, _) = self.delayed.take().expect("it is due");
                    self.send(&batch);
                }
                () = tokio::time::sleep_until(self.deadline), if !self.unanswered.is_empty() => {
                    return Some(Err(broken("the peer left a batch unanswered for too long")));
                }
            }
        }
    }

    /// Notes the answer to the oldest batch, and returns as much of it as openraft may count.
    fn count(&mut self, answer: StreamAppendResult<Types>) -> Option<StreamAppendResult<Types>> {
        let batch = self.unanswered.pop_front().expect("it was sent");
        self.deadline = Instant::now() + ANSWER_LIMIT;
        let Ok(mut matching) = answer else {
            return Some(answer);
        };
        if planted(Bug::OldAnswerCounted) {
            self.said.answered();
        } else if batch.shares_end {
            // A peer that answers after each commit would otherwise show no progress as long as clients write.
            matching = batch.before_entries;
            if matching <= self.confirmed {
                return None;
            }
        }
        self.confirmed = matching;
        Some(Ok(matching))
    }
}

/// Sends a frame as soon as there is room; false when there never will be.
async fn put(send: &mpsc::Sender<Bytes>, outgoing: &mut Option<Bytes>) -> bool {
    let Ok(room) = send.reserve().await else {
        return false;
    };
    if let Some(frame) = outgoing.take() {
        room.send(frame);
    }
    true
}

async fn following<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => std::future::pending().await,
    }
}

type Step<'s, S> = Option<(
    Result<StreamAppendResult<Types>, RpcError>,
    Option<Session<'s, S>>,
)>;

async fn next<S>(session: Option<Session<'_, S>>) -> Step<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    let mut session = session?;
    let Some(answer) = session.answer().await else {
        // All were answered: the next stream may use the same connection.
        *session.home = Some(session.pipe);
        return None;
    };
    if answer.is_err() {
        session.counted.failures.inc();
    }
    let goes_on = matches!(answer, Ok(Ok(_)));
    Some((answer, goes_on.then_some(session)))
}

#[cfg(test)]
mod tests;
