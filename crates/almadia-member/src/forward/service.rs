//! Serves the followers' proposals and reads on the leader.
//!
//! A follower resends its pending proposals after reconnecting. To deduplicate them, the leader tracks each follower's
//! highest accepted ticket and its rejected tickets for the current term. It never waits for outcomes.
//!
//! A restarted leader needs a new term, so the process that leads a term has seen every copy of that term's proposals.
//! Only its rejections are final.

use super::wire::{
    self, ForwardReply, ForwardRequest, NumberedMessage, Propose, ReadIndex, RejectedTickets, ToFollower,
    ToLeader,
};
use crate::admission::Admission;
use crate::gate::BatchSize;
use crate::leader::{LeaderRequest, LeaderRequestKind, LeaderResponse, LeaderResponseKind, LeaderService};
use crate::maintenance::send_records;
use crate::member::Inner;
use crate::overview;
use crate::request_error::RequestError;
use almadia_command::{COMMANDS_VERSION, MemberId, Proposal, Term, Ticket};
use almadia_consensus::{Consensus, Pipe, RejectionSink};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use tokio::sync::{Notify, mpsc};

/// Maximum number of rejected tickets retained per follower and term. The oldest are dropped first, and a proposal that
/// is resent after that times out.
const REJECTED_MAX: usize = 64 * 1024;

/// The proposals that the leader accepted from each follower in its term.
///
/// Tickets are tracked per follower incarnation, because they may be lower after a restart, and a delayed frame from
/// the old incarnation must not affect the new one.
#[derive(Debug, Default)]
pub struct AcceptedTickets {
    state: Mutex<TermTickets>,
    /// The outboxes of the open pipes that have carried proposals.
    outboxes: Mutex<Vec<(MemberId, Weak<RejectionOutbox>)>>,
}

#[derive(Debug, Default)]
struct TermTickets {
    term: Term,
    followers: BTreeMap<(MemberId, u32), FollowerTickets>,
}

#[derive(Debug, Default)]
struct FollowerTickets {
    highest: Option<Ticket>,
    refused: BTreeMap<Ticket, RequestError>,
}

/// A batch of proposals, split into those to append and those to reject.
#[derive(Debug, Default, PartialEq, Eq)]
struct ClassifiedProposals {
    append: Vec<Proposal>,
    reject: Vec<(Ticket, RequestError)>,
}

impl AcceptedTickets {
    /// Classifies received proposals. Those for an earlier term are rejected, because they can no longer be appended.
    fn classify(&self, from: MemberId, term: Term, proposals: Vec<Proposal>) -> ClassifiedProposals {
        let mut state = lock(&self.state);
        let mut classified = ClassifiedProposals::default();
        if term < state.term {
            classified.reject = proposals
                .iter()
                .map(|proposal| (proposal.ticket(), RequestError::NoLeader))
                .collect();
            return classified;
        }
        if term > state.term {
            *state = TermTickets {
                term,
                followers: BTreeMap::new(),
            };
        }
        for proposal in proposals {
            let ticket = proposal.ticket();
            let accepted = state.followers.entry((from, ticket.life())).or_default();
            if accepted.highest.is_none_or(|highest| ticket > highest) {
                accepted.highest = Some(ticket);
                classified.append.push(proposal);
            } else if let Some(rejection) = accepted.refused.get(&ticket) {
                classified.reject.push((ticket, rejection.clone()));
            }
        }
        classified
    }

    /// Returns whether the tickets of `term` are still tracked. If so, they have been tracked without a gap.
    fn tracks(&self, term: Term) -> bool {
        lock(&self.state).term == term
    }

    /// Sends the future rejections of a follower's proposals to `outbox`, for as long as it exists.
    fn subscribe(&self, from: MemberId, outbox: &Arc<RejectionOutbox>) {
        let mut outboxes = lock(&self.outboxes);
        outboxes.retain(|(_, outbox)| outbox.strong_count() > 0);
        outboxes.push((from, Arc::downgrade(outbox)));
    }

    /// Records a rejection and reports it on all pipes of the follower. The pipe that carried the proposal may have
    /// broken since, and the copy on the next pipe was then dropped as a duplicate.
    fn record_rejection(&self, from: MemberId, term: Term, ticket: Ticket, rejection: RequestError) {
        let mut state = lock(&self.state);
        if state.term == term {
            let accepted = state.followers.entry((from, ticket.life())).or_default();
            accepted.refused.insert(ticket, rejection.clone());
            if accepted.refused.len() > REJECTED_MAX {
                accepted.refused.pop_first();
            }
        }
        drop(state);
        let outboxes = lock(&self.outboxes);
        let of_follower = outboxes.iter().filter(|(follower, _)| *follower == from);
        for outbox in of_follower.filter_map(|(_, outbox)| outbox.upgrade()) {
            outbox.push(term, ticket, rejection.clone());
        }
    }
}

/// Receives the rejections by consensus for one follower and term.
struct FollowerRejections {
    from: MemberId,
    term: Term,
    accepted: Arc<AcceptedTickets>,
}

impl RejectionSink for FollowerRejections {
    fn refused(&self, ticket: Ticket) {
        self.accepted
            .record_rejection(self.from, self.term, ticket, RequestError::NoLeader);
    }
}

/// Batches the rejections for one pipe. Beyond [`REJECTED_MAX`], the pipe is stalled and gets no more.
#[derive(Debug, Default)]
struct RejectionOutbox {
    refused: Mutex<Vec<(Term, Ticket, RequestError)>>,
    filled: Notify,
}

impl RejectionOutbox {
    fn push(&self, term: Term, ticket: Ticket, rejection: RequestError) {
        let mut refused = lock(&self.refused);
        if refused.len() < REJECTED_MAX {
            refused.push((term, ticket, rejection));
        }
        self.filled.notify_one();
    }

    fn take(&self) -> BTreeMap<(Term, RequestError), Vec<u64>> {
        let mut grouped = BTreeMap::<_, Vec<_>>::new();
        for (term, ticket, rejection) in std::mem::take(&mut *lock(&self.refused)) {
            grouped.entry((term, rejection)).or_default().push(ticket.0);
        }
        grouped
    }
}

/// The dependencies needed to serve a follower. Cheap to clone.
#[derive(Clone)]
pub struct ForwardContext {
    /// Appends proposals and confirms reads.
    pub consensus: Consensus,
    /// The proposals accepted so far.
    pub accepted: Arc<AcceptedTickets>,
    /// Rejects proposals while disk, memory or quota is exhausted, or a prefix exceeds its rate limit.
    pub(crate) admission: Arc<Admission>,
    /// Handles the other leader requests.
    pub leader_service: LeaderService,
    /// The local member, for status requests.
    pub(crate) member: Weak<Inner>,
}

/// Serves one follower's pipe until it closes.
pub async fn serve(context: ForwardContext, from: MemberId, pipe: Pipe) {
    let Pipe { send, mut receive } = pipe;
    let outbox = Arc::new(RejectionOutbox::default());
    let mut session = ForwardSession {
        consensus: context.consensus,
        accepted: context.accepted,
        admission: context.admission,
        leader_service: context.leader_service,
        member: context.member,
        from,
        send,
        outbox: outbox.clone(),
        rejections: None,
    };
    loop {
        tokio::select! {
            frame = receive.recv() => {
                let Some(frame) = frame else { return };
                if session.handle_frame(frame).await.is_none() {
                    return;
                }
            }
            () = outbox.filled.notified() => {
                if session.send_rejections().await.is_none() {
                    return;
                }
            }
        }
    }
}

struct ForwardSession {
    consensus: Consensus,
    accepted: Arc<AcceptedTickets>,
    admission: Arc<Admission>,
    leader_service: LeaderService,
    member: Weak<Inner>,
    from: MemberId,
    send: mpsc::Sender<Bytes>,
    outbox: Arc<RejectionOutbox>,
    rejections: Option<(Term, Arc<dyn RejectionSink>)>,
}

impl ForwardSession {
    /// Handles one frame. Returns `None` to close the connection.
    async fn handle_frame(&mut self, frame: Bytes) -> Option<()> {
        match wire::decode::<ToLeader>(frame) {
            Ok(ToLeader {
                request: Some(ForwardRequest::Propose(propose)),
                ..
            }) => self.propose(propose).await,
            Ok(ToLeader {
                request: Some(ForwardRequest::ReadIndex(number)),
                term,
            }) => {
                let (consensus, send, from) = (self.consensus.clone(), self.send.clone(), self.from);
                // Confirming may take a round trip to a majority; later proposals must not wait.
                tokio::spawn(async move {
                    let reply = match consensus.read_index_for(from, Term(term)).await {
                        Ok(index) => ForwardReply::ReadIndex(ReadIndex {
                            number,
                            index: index.0,
                        }),
                        Err(_) => ForwardReply::ReadRefused(number),
                    };
                    send_reply(&send, reply).await
                });
                Some(())
            }
            Ok(ToLeader {
                request: Some(ForwardRequest::Ask(NumberedMessage { number, bytes })),
                ..
            }) => {
                if self.consensus.is_removed(self.from) {
                    tracing::info!(peer = %self.from, "rejected request from removed member; closing the connection");
                    return None;
                }
                let (leader_service, member, send) = (
                    self.leader_service.clone(),
                    self.member.clone(),
                    self.send.clone(),
                );
                tokio::spawn(async move {
                    let answer = handle_request(&member, &leader_service, bytes).await;
                    // Empty when there is no response: the request may come from a newer release.
                    let bytes = answer.map_or_else(Bytes::new, |answer| answer.encode_to_vec().into());
                    send_reply(
                        &send,
                        ForwardReply::LeaderResponse(NumberedMessage { number, bytes }),
                    )
                    .await
                });
                Some(())
            }
            Ok(ToLeader { request: None, .. }) | Err(_) => {
                tracing::warn!(peer = %self.from, "failed to decode a request forwarded by a peer; closing the connection");
                None
            }
        }
    }

    async fn propose(&mut self, propose: Propose) -> Option<()> {
        let term = Term(propose.term);
        let mut proposals = Vec::with_capacity(propose.proposals.len());
        for wire in propose.proposals {
            // A copy, because a proposal lives long in the log and must not keep the frame's buffer alive.
            match Proposal::from_parts(Bytes::copy_from_slice(&wire.bytes), wire.checksum) {
                Ok(proposal) => proposals.push(proposal),
                Err(error) => {
                    tracing::warn!(peer = %self.from, %error, "received a corrupt proposal from a peer; closing the connection");
                    return None;
                }
            }
        }
        let rejections = self.rejections(term);
        let classified = self.accepted.classify(self.from, term, proposals);
        for (ticket, rejection) in classified.reject {
            self.outbox.push(term, ticket, rejection);
        }
        let (mut append, view) = (classified.append, self.consensus.view());
        let state = self.admission.gate().state();
        append.retain(|proposal| {
            let Err(rejection) = self.admission.admit_forwarded(&state, proposal, &view) else {
                return true;
            };
            self.accepted
                .record_rejection(self.from, term, proposal.ticket(), rejection);
            false
        });
        drop(view);
        // The proposals enter the log before the rejections are sent: when the connection breaks in between, the log has what was accepted.
        let batch = BatchSize {
            log_bytes: append.iter().map(|it| it.bytes().len() as u64).sum(),
            // The follower has charged the batch to its own backlog.
            backlog_bytes: 0,
        };
        self.consensus.submit(append, term, &rejections).await.ok()?;
        self.send_rejections().await?;
        if let Some(until) = self.admission.gate().pace(batch, &self.consensus) {
            tokio::time::sleep_until(until).await;
        }
        Some(())
    }

    async fn send_rejections(&self) -> Option<()> {
        for ((term, rejection), tickets) in self.outbox.take() {
            let standing = *self.consensus.standing().borrow();
            let is_final = standing.leading && standing.term == term && self.accepted.tracks(term);
            let rejected = RejectedTickets::new(tickets, rejection, is_final);
            send_reply(&self.send, ForwardReply::Refused(rejected)).await?;
        }
        Some(())
    }

    fn rejections(&mut self, term: Term) -> Arc<dyn RejectionSink> {
        match &self.rejections {
            Some((at, rejections)) if *at == term => return rejections.clone(),
            Some(_) => {}
            None => self.accepted.subscribe(self.from, &self.outbox),
        }
        let rejections: Arc<dyn RejectionSink> = Arc::new(FollowerRejections {
            from: self.from,
            term,
            accepted: self.accepted.clone(),
        });
        self.rejections = Some((term, rejections.clone()));
        rejections
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no task panics while holding tickets")
}

/// Handles the requests that any member can, and passes the others to the leader's service.
async fn handle_request(
    member: &Weak<Inner>,
    leader: &LeaderService,
    request: Bytes,
) -> Option<LeaderResponse> {
    match LeaderRequest::decode(request).ok()?.kind? {
        LeaderRequestKind::StatusQuery(options) => overview::answer(member, options),
        LeaderRequestKind::Inspect(query) => overview::handle_query(member, query).await,
        LeaderRequestKind::ReadRecords(wanted) => send_records(member, &wanted),
        LeaderRequestKind::ReadHistory(request) => crate::retained_history::send_chunk(member, request).await,
        LeaderRequestKind::HistoryGap(_) => crate::retained_history::send_gap(member),
        LeaderRequestKind::CommandsVersion(_) => Some(LeaderResponse {
            kind: Some(LeaderResponseKind::CommandsVersion(COMMANDS_VERSION)),
        }),
        kind => leader.answer(kind.into()).await,
    }
}

async fn send_reply(send: &mpsc::Sender<Bytes>, reply: ForwardReply) -> Option<()> {
    send.send(wire::encode(&ToFollower { reply: Some(reply) }))
        .await
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposals(tickets: &[u64]) -> Vec<Proposal> {
        tickets
            .iter()
            .map(|ticket| Proposal::new(MemberId(2), Ticket(*ticket), b"c"))
            .collect()
    }

    #[test]
    fn resent_proposal_is_appended_once() {
        let accepted = AcceptedTickets::default();
        let first = accepted.classify(MemberId(2), Term(1), proposals(&[5, 6]));
        assert_eq!(first.append.len(), 2);
        let again = accepted.classify(MemberId(2), Term(1), proposals(&[5, 6, 7]));
        assert_eq!(again.append, proposals(&[7]));
    }

    #[test]
    fn rejection_is_repeated_for_resent_proposal() {
        let accepted = AcceptedTickets::default();
        accepted.classify(MemberId(2), Term(1), proposals(&[5, 6]));
        accepted.record_rejection(MemberId(2), Term(1), Ticket(5), RequestError::Busy);
        let again = accepted.classify(MemberId(2), Term(1), proposals(&[5, 6]));
        assert_eq!(again.reject, vec![(Ticket(5), RequestError::Busy)]);
        assert!(again.append.is_empty());
    }

    #[test]
    fn late_rejection_reaches_the_next_pipe_of_its_follower() {
        let accepted = AcceptedTickets::default();
        let [broken, next, other] = [2, 2, 3].map(|follower| {
            let outbox = Arc::default();
            accepted.subscribe(MemberId(follower), &outbox);
            accepted.classify(MemberId(follower), Term(1), proposals(&[5]));
            outbox
        });
        drop(broken);
        accepted.record_rejection(MemberId(2), Term(1), Ticket(5), RequestError::NoLeader);
        assert_eq!(
            next.take(),
            BTreeMap::from([((Term(1), RequestError::NoLeader), vec![5])])
        );
        assert!(other.take().is_empty());
    }

    #[test]
    fn tickets_are_tracked_per_follower_and_term() {
        let accepted = AcceptedTickets::default();
        accepted.classify(MemberId(2), Term(1), proposals(&[9]));
        assert_eq!(
            accepted
                .classify(MemberId(3), Term(1), proposals(&[5]))
                .append
                .len(),
            1
        );
        assert_eq!(
            accepted
                .classify(MemberId(2), Term(2), proposals(&[5]))
                .append
                .len(),
            1
        );
    }

    /// A follower that restarts within a term may use lower tickets than before. They are not treated as duplicates.
    #[test]
    fn restarted_follower_may_use_lower_tickets() {
        let (old, new) = (0xc0_u64 << 40, 0x30_u64 << 40);
        let accepted = AcceptedTickets::default();
        assert_eq!(
            accepted
                .classify(MemberId(2), Term(1), proposals(&[old, old + 1]))
                .append
                .len(),
            2
        );
        assert_eq!(
            accepted
                .classify(MemberId(2), Term(1), proposals(&[new]))
                .append
                .len(),
            1
        );
        // A late frame from the previous incarnation is still recognized.
        assert!(
            accepted
                .classify(MemberId(2), Term(1), proposals(&[old + 1]))
                .append
                .is_empty()
        );
        assert!(
            accepted
                .classify(MemberId(2), Term(1), proposals(&[new]))
                .append
                .is_empty()
        );
    }

    /// A late frame from an earlier term is not appended, and does not reset the accepted tickets.
    #[test]
    fn stale_term_is_rejected_without_side_effects() {
        let accepted = AcceptedTickets::default();
        accepted.classify(MemberId(2), Term(4), proposals(&[7]));
        let late = accepted.classify(MemberId(2), Term(3), proposals(&[6]));
        assert!(!accepted.tracks(Term(3)), "its rejection is not final");
        assert_eq!(
            late,
            ClassifiedProposals {
                append: vec![],
                reject: vec![(Ticket(6), RequestError::NoLeader)]
            }
        );
        assert!(
            accepted
                .classify(MemberId(2), Term(4), proposals(&[7]))
                .append
                .is_empty()
        );
    }
}
