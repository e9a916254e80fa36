//! Forwards proposals or reads from a follower to the leader over one pipe.
//!
//! A member has one client for proposals and one for all other requests. Each runs on the runtime of its callers, which
//! saves a hand-over between threads.
//!
//! The pipe is dialed on demand. If it breaks while the leader is unchanged, the pending proposals of that term are
//! resent, and the leader deduplicates them. Reads fail immediately, because they are cheap to retry. This module does
//! not determine the leader.

use super::wire::{
    self, ForwardReply, ForwardRequest, NumberedMessage, Propose, ToFollower, ToLeader, WireProposal,
};
use crate::request_error::RequestError;
use crate::waiters::ProposalWaiters;
use almadia_command::{LogIndex, MemberId, Proposal, Term, Ticket};
use almadia_consensus::{Consensus, Lane, LeaderState, PeerAddress, PeerNetwork, Pipe};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

/// Maximum number of messages that are queued for the pipe; further senders wait.
const OUTGOING_MAX: usize = 64;

/// Maximum bytes of proposals per frame. A larger proposal is sent in a frame of its own.
const FRAME_BYTES: usize = 1024 * 1024;

/// Delay before redialing an unreachable leader.
const REDIAL_DELAY: Duration = Duration::from_millis(50);

/// A message for the leader.
#[derive(Debug)]
pub enum ForwardMessage {
    /// Append the proposals in the given term.
    Propose(Term, Vec<Proposal>),
    /// Confirm a read. Dropping the sender means "retry".
    ReadIndex(oneshot::Sender<LogIndex>),
    /// Send a unary request. If the sender is dropped without a response, the leader may still have received it.
    Ask(Bytes, oneshot::Sender<Bytes>),
}

/// The result of waiting for the first message to a leader.
enum FirstMessage {
    Received(ForwardMessage),
    /// No message: pending proposals must be resent, the leader has changed, or the message was for another term.
    Absent,
    /// The member is stopping.
    Stopped,
}

/// Spawns the forwarding task and returns the sender of its queue. It resends the pending proposals of `waiters`.
pub fn start(
    runtime: &Handle,
    own: MemberId,
    consensus: Consensus,
    network: Arc<dyn PeerNetwork>,
    waiters: Arc<ProposalWaiters>,
) -> mpsc::Sender<ForwardMessage> {
    let (send, receive) = mpsc::channel(OUTGOING_MAX);
    let standing = consensus.standing();
    let client = ForwardClient {
        own,
        consensus,
        network,
        waiters,
        standing,
        next_number: 0,
        reads: BTreeMap::new(),
        requests: BTreeMap::new(),
        sent: None,
    };
    runtime.spawn(client.run(receive));
    send
}

/// Like [`start`], on the current runtime and for everything but proposals.
pub fn start_for_requests(
    own: MemberId,
    consensus: Consensus,
    network: Arc<dyn PeerNetwork>,
) -> mpsc::Sender<ForwardMessage> {
    let no_proposals = Arc::new(ProposalWaiters::new(0));
    start(&Handle::current(), own, consensus, network, no_proposals)
}

struct ForwardClient {
    own: MemberId,
    consensus: Consensus,
    network: Arc<dyn PeerNetwork>,
    waiters: Arc<ProposalWaiters>,
    standing: watch::Receiver<LeaderState>,
    next_number: u64,
    reads: BTreeMap<u64, oneshot::Sender<LogIndex>>,
    requests: BTreeMap<u64, oneshot::Sender<Bytes>>,
    /// The highest ticket sent so far. Only the log determines the outcome of proposals up to this ticket.
    sent: Option<Ticket>,
}

impl ForwardClient {
    async fn run(mut self, mut outgoing: mpsc::Receiver<ForwardMessage>) {
        loop {
            let standing = *self.standing.borrow_and_update();
            let leader = standing.leader.filter(|leader| *leader != self.own);
            let is_running = match leader {
                Some(leader) => self.follow(leader, standing.term, &mut outgoing).await,
                None => self.idle(&mut outgoing).await,
            };
            self.cancel_requests();
            if is_running.is_none() {
                return;
            }
        }
    }

    /// Rejects messages while there is no remote leader. Such messages were routed using a stale leader state.
    async fn idle(&mut self, outgoing: &mut mpsc::Receiver<ForwardMessage>) -> Option<()> {
        loop {
            tokio::select! {
                changed = self.standing.changed() => return changed.ok(),
                message = outgoing.recv() => self.reject(message?),
            }
        }
    }

    /// Rejects requests that were definitely not sent. Registered proposals are sent when a connection opens, so a
    /// queued message may contain proposals that were already sent.
    fn reject(&self, message: ForwardMessage) {
        if let ForwardMessage::Propose(_, proposals) = message {
            for ticket in proposals.iter().map(Proposal::ticket) {
                if self.sent.is_none_or(|sent| ticket > sent) {
                    self.waiters.refused(ticket, RequestError::NoLeader);
                }
            }
        }
    }

    /// Forwards messages to one leader until the leader state changes, reconnecting if the pipe breaks.
    async fn follow(
        &mut self,
        leader: MemberId,
        term: Term,
        outgoing: &mut mpsc::Receiver<ForwardMessage>,
    ) -> Option<()> {
        let mut first = match self.first_message(term, outgoing).await {
            FirstMessage::Received(message) => Some(message),
            FirstMessage::Absent => None,
            FirstMessage::Stopped => return None,
        };
        loop {
            if self.standing.has_changed().ok()? {
                // Proposals that were not sent yet stay registered. The new leader's first entry settles them, or they are rejected here
                // when they were meant for an earlier term.
                if let Some(message) = first {
                    self.reject(message);
                }
                return Some(());
            }
            // When the leader's machine is gone, a dial hangs for seconds; the next leader may be known long before.
            let dialled = tokio::select! {
                biased;
                pipe = dial(&self.consensus, self.network.as_ref(), leader) => pipe,
                changed = self.standing.changed() => {
                    self.standing.mark_changed();
                    changed.ok()?;
                    continue;
                }
            };
            let Some(pipe) = dialled else {
                self.cancel_requests();
                if let Some(ForwardMessage::ReadIndex(_) | ForwardMessage::Ask(..)) = &first {
                    first = None;
                }
                tokio::select! {
                    () = tokio::time::sleep(REDIAL_DELAY) => continue,
                    changed = self.standing.changed() => {
                        self.standing.mark_changed();
                        changed.ok()?;
                        continue;
                    }
                }
            };
            // A new pipe starts with everything unsettled of this term, the first message included.
            match first.take() {
                Some(ForwardMessage::ReadIndex(read)) => self.send_read_index(&pipe, read).await,
                Some(ForwardMessage::Ask(request, tx)) => self.send_request(&pipe, request, tx).await,
                Some(ForwardMessage::Propose(..)) | None => {}
            }
            self.run_connection(term, pipe, outgoing).await?;
            // A leader that accepts and closes at once must not be dialed in a loop.
            tokio::select! {
                () = tokio::time::sleep(REDIAL_DELAY) => {}
                changed = self.standing.changed() => {
                    self.standing.mark_changed();
                    changed.ok()?;
                }
            }
        }
    }

    async fn first_message(
        &mut self,
        term: Term,
        outgoing: &mut mpsc::Receiver<ForwardMessage>,
    ) -> FirstMessage {
        if !self.waiters.unsettled(term).is_empty() {
            return FirstMessage::Absent;
        }
        tokio::select! {
            changed = self.standing.changed() => {
                self.standing.mark_changed();
                changed.map_or(FirstMessage::Stopped, |()| FirstMessage::Absent)
            }
            message = outgoing.recv() => match message {
                Some(ForwardMessage::Propose(at, proposals)) if at != term => {
                    self.reject(ForwardMessage::Propose(at, proposals));
                    FirstMessage::Absent
                }
                Some(message) => FirstMessage::Received(message),
                None => FirstMessage::Stopped,
            },
        }
    }

    /// Drives one pipe. Returns `Some` if it breaks or the leader state changes, and `None` if the member stops.
    async fn run_connection(
        &mut self,
        term: Term,
        mut pipe: Pipe,
        outgoing: &mut mpsc::Receiver<ForwardMessage>,
    ) -> Option<()> {
        let unsettled = self.waiters.unsettled(term);
        let mut highest_sent = self.propose(&pipe, term, unsettled, None).await;
        loop {
            tokio::select! {
                changed = self.standing.changed() => {
                    self.standing.mark_changed();
                    return changed.ok();
                }
                message = outgoing.recv() => match message? {
                    ForwardMessage::Propose(at, proposals) if at == term => {
                        highest_sent = self.propose(&pipe, term, proposals, highest_sent).await;
                    }
                    ForwardMessage::ReadIndex(read) => self.send_read_index(&pipe, read).await,
                    ForwardMessage::Ask(request, tx) => self.send_request(&pipe, request, tx).await,
                    other => self.reject(other),
                },
                frame = pipe.receive.recv() => {
                    let message = frame.and_then(|frame| wire::decode::<ToFollower>(frame).ok());
                    let Some(reply) = message.and_then(|message| message.reply) else {
                        self.cancel_requests();
                        return Some(());
                    };
                    self.handle_reply(reply);
                }
            }
        }
    }

    /// Sends the proposals with tickets above `highest_sent`, and returns the highest ticket sent on this pipe. Lower
    /// tickets are skipped, because all registered proposals were sent when the connection opened.
    async fn propose(
        &mut self,
        pipe: &Pipe,
        term: Term,
        mut proposals: Vec<Proposal>,
        highest_sent: Option<Ticket>,
    ) -> Option<Ticket> {
        proposals.retain(|proposal| highest_sent.is_none_or(|highest| proposal.ticket() > highest));
        let highest = proposals.iter().map(Proposal::ticket).max();
        self.sent = self.sent.max(highest);
        self.waiters.sent(proposals.iter().map(Proposal::ticket));
        let mut frame = Propose {
            term: term.0,
            proposals: Vec::new(),
        };
        let mut frame_bytes = 0;
        for proposal in proposals {
            let bytes = proposal.bytes().clone();
            if frame_bytes > 0 && frame_bytes + bytes.len() > FRAME_BYTES {
                self.send(pipe, ForwardRequest::Propose(std::mem::take(&mut frame)))
                    .await;
                frame.term = term.0;
                frame_bytes = 0;
            }
            frame_bytes += bytes.len();
            frame.proposals.push(WireProposal {
                checksum: proposal.checksum(),
                bytes,
            });
        }
        if !frame.proposals.is_empty() {
            self.send(pipe, ForwardRequest::Propose(frame)).await;
        }
        highest_sent.max(highest)
    }

    /// Sends a request, or gives up if the leader state changes, so that a full pipe to a former leader cannot block.
    /// The receive loop closes the connection after a send failure or a state change.
    async fn send(&self, pipe: &Pipe, request: ForwardRequest) {
        let term = match request {
            ForwardRequest::ReadIndex(_) => self.consensus.saved_term().0,
            ForwardRequest::Propose(_) | ForwardRequest::Ask(_) => 0,
        };
        let frame: Bytes = wire::encode(&ToLeader {
            request: Some(request),
            term,
        });
        let mut standing = self.standing.clone();
        tokio::select! {
            biased;
            _ = pipe.send.send(frame) => {}
            _ = standing.changed() => {}
        }
    }

    /// Drops the pending requests, so that their callers fail immediately.
    fn cancel_requests(&mut self) {
        self.reads.clear();
        self.requests.clear();
    }

    async fn send_request(&mut self, pipe: &Pipe, bytes: Bytes, tx: oneshot::Sender<Bytes>) {
        self.next_number += 1;
        let number = self.next_number;
        self.requests.insert(number, tx);
        self.send(pipe, ForwardRequest::Ask(NumberedMessage { number, bytes }))
            .await;
    }

    async fn send_read_index(&mut self, pipe: &Pipe, read: oneshot::Sender<LogIndex>) {
        self.next_number += 1;
        self.reads.insert(self.next_number, read);
        self.send(pipe, ForwardRequest::ReadIndex(self.next_number)).await;
    }

    fn handle_reply(&mut self, reply: ForwardReply) {
        match reply {
            ForwardReply::Refused(refused) => {
                for ticket in &refused.tickets {
                    match refused.is_final {
                        true => self.waiters.never_appended(Ticket(*ticket), refused.rejection()),
                        false => self.waiters.refused(Ticket(*ticket), refused.rejection()),
                    }
                }
            }
            ForwardReply::ReadIndex(confirmed) => {
                if let Some(read) = self.reads.remove(&confirmed.number) {
                    let _ = read.send(LogIndex(confirmed.index));
                }
            }
            ForwardReply::ReadRefused(number) => drop(self.reads.remove(&number)),
            ForwardReply::LeaderResponse(NumberedMessage { number, bytes }) => {
                if let Some(tx) = self.requests.remove(&number) {
                    let _ = tx.send(bytes);
                }
            }
        }
    }
}

async fn dial(consensus: &Consensus, network: &dyn PeerNetwork, leader: MemberId) -> Option<Pipe> {
    let members = consensus.members();
    let member = members.into_iter().find(|member| member.id == leader)?;
    let address = PeerAddress {
        member: leader,
        name: member.info.name,
        urls: member.info.peer_urls,
    };
    match network.dial(address, Lane::Forward).await {
        Ok(pipe) => Some(pipe),
        Err(error) => {
            tracing::debug!(%error, "failed to connect to the leader");
            None
        }
    }
}
