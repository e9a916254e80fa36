//! Delivers proposal outcomes to the waiting callers.
//!
//! A proposal is valid for one term. Once this member applies an entry of a later term, pending proposals of earlier
//! terms can never be applied: the new leader's log lacks them, and no other member may append them. Every proposal is
//! therefore resolved locally, as either *applied* or *lost* (safe to retry). The exception is a snapshot, which skips
//! entries and makes the outcome *unknown*. This module sends no messages.

use crate::metrics::RequestMetrics;
use crate::request_error::RequestError;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, Proposal, Term, Ticket};
use almadia_consensus::{AppliedBatch, OwnOutcome};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// Number of low ticket bits used as a counter. The high bits identify the incarnation (one run of the member).
const INCARNATION_SHIFT: u32 = 40;

/// The result of a proposal.
#[derive(Debug)]
pub enum ProposalResult {
    /// The proposal was applied with the given outcome.
    Applied(OwnOutcome),
    /// The proposal was not appended or will never be committed, so it is safe to retry.
    Lost,
    /// This member or the leader has rejected the proposal.
    Rejected(RequestError),
    /// The outcome is unknown, because a snapshot covered the entry or the member is stopping.
    Unknown,
}

/// The pending proposals and their callers, keyed by ticket.
#[derive(Debug)]
pub struct ProposalWaiters {
    /// The first ticket of this incarnation.
    first: Ticket,
    state: Mutex<WaitersState>,
    /// Wakes the proposer when a proposal is resolved.
    progress: Notify,
    /// Metrics of proposals and reads.
    pub metrics: RequestMetrics,
}

#[derive(Debug)]
struct WaitersState {
    next: u64,
    applied_term: Term,
    last_applied_at: Instant,
    waiting: BTreeMap<Ticket, PendingProposal>,
}

#[derive(Debug)]
struct PendingProposal {
    term: Term,
    proposal: Proposal,
    tx: oneshot::Sender<ProposalResult>,
    /// The number of connections on which the proposal was sent to a leader.
    sends: u32,
    entered: Instant,
}

impl ProposalWaiters {
    /// Creates an empty registry. Tickets are prefixed with 24 random bits of `incarnation`, which distinguishes them
    /// from tickets issued before a restart.
    pub fn new(incarnation: u32) -> Self {
        let incarnation = if Mutant::TicketsRepeat.is_planted() {
            1
        } else {
            incarnation
        };
        let next = u64::from(incarnation & 0x00ff_ffff) << INCARNATION_SHIFT;
        let state = WaitersState {
            next,
            applied_term: Term(0),
            last_applied_at: Instant::now(),
            waiting: BTreeMap::new(),
        };
        Self {
            first: Ticket(next),
            state: Mutex::new(state),
            progress: Notify::new(),
            metrics: RequestMetrics::default(),
        }
    }

    /// Returns true if the ticket was issued since startup. Older tickets have no waiter. Costs one comparison.
    pub fn is_of_this_incarnation(&self, ticket: Ticket) -> bool {
        ticket.0 >> INCARNATION_SHIFT == self.first.0 >> INCARNATION_SHIFT
    }

    fn state(&self) -> MutexGuard<'_, WaitersState> {
        self.state
            .lock()
            .expect("no task panics while holding the waiters")
    }

    /// Assigns a ticket to each caller and registers it for `term`, skipping cancelled callers. If an entry of a later
    /// term has already been applied, all the proposals are reported as lost.
    pub fn register<C>(
        &self,
        term: Term,
        callers: impl IntoIterator<Item = (C, oneshot::Sender<ProposalResult>)>,
        wrap: impl Fn(Ticket, &C) -> Proposal,
    ) -> Vec<Proposal> {
        let entered = Instant::now();
        let mut state = self.state();
        let mut proposals = Vec::new();
        for (command, tx) in callers {
            if tx.is_closed() {
                continue;
            }
            if term < state.applied_term {
                let _ = tx.send(ProposalResult::Lost);
                continue;
            }
            let ticket = Ticket(state.next);
            state.next += 1;
            let proposal = wrap(ticket, &command);
            state.waiting.insert(
                ticket,
                PendingProposal {
                    term,
                    proposal: proposal.clone(),
                    tx,
                    sends: 0,
                    entered,
                },
            );
            proposals.push(proposal);
        }
        proposals
    }

    /// Resolves pending proposals from an applied batch. Its `skipped` flag means that a snapshot replaced entries.
    pub fn applied(&self, batch: AppliedBatch) {
        let mut state = self.state();
        state.last_applied_at = Instant::now();
        let mut entered: Option<(LogIndex, Instant)> = None;
        let mut completed = Vec::with_capacity(batch.outcomes.len());
        for outcome in batch.outcomes {
            let Some(waiting) = state.waiting.remove(&outcome.ticket) else {
                continue;
            };
            if waiting.proposal.checksum() != outcome.checksum {
                // An entry from an earlier start of this member, with the same ticket by chance.
                state.waiting.insert(outcome.ticket, waiting);
                continue;
            }
            // The batch's oldest proposal, at the time of its last: mostly they have entered together.
            let since = entered.map_or(waiting.entered, |(_, since)| since.min(waiting.entered));
            entered = Some((outcome.index, since));
            if Mutant::AppliedProposalsKept.is_planted() {
                // As one that was sent twice, it does not hold the send window, so clients notice nothing.
                let kept = PendingProposal {
                    tx: oneshot::channel().0,
                    sends: 2,
                    ..waiting
                };
                state.waiting.insert(outcome.ticket, kept);
            }
            completed.push((waiting.tx, outcome));
        }
        // Counted before the callers get their outcomes, because they may read the counter at once.
        if let Some((last, since)) = entered {
            self.metrics.entered.note(last, since);
        }
        for (tx, outcome) in completed {
            let _ = tx.send(ProposalResult::Applied(outcome));
        }
        if batch.skipped {
            for (_, waiting) in std::mem::take(&mut state.waiting) {
                let _ = waiting.tx.send(ProposalResult::Unknown);
            }
        }
        if batch.term > state.applied_term {
            state.applied_term = batch.term;
            let lost = state
                .waiting
                .extract_if(.., |_, waiting| waiting.term < batch.term);
            for (_, waiting) in lost {
                let _ = waiting.tx.send(ProposalResult::Lost);
            }
        }
        drop(state);
        self.progress.notify_one();
    }

    /// Returns the time just before the latest outcomes were delivered.
    pub(crate) fn last_applied_at(&self) -> Instant {
        self.state().last_applied_at
    }

    /// Returns the number of pending proposals.
    pub fn undecided(&self) -> usize {
        self.state().waiting.len()
    }

    /// Returns true if any of these tickets is pending and was not resent. A resent proposal that a leader of an older
    /// release rejects stays pending until the caller times out, and must not delay other commands.
    pub fn holds_window(&self, tickets: &RangeInclusive<Ticket>) -> bool {
        let state = self.state();
        let mut pending = state.waiting.range(tickets.clone());
        pending.any(|(_, waiting)| waiting.sends <= 1)
    }

    fn is_pending(&self, tickets: &RangeInclusive<Ticket>) -> bool {
        self.state().waiting.range(tickets.clone()).next().is_some()
    }

    /// Waits until these tickets are resolved, ignoring older ones. Supports only one waiter at a time.
    pub async fn settled(&self, tickets: RangeInclusive<Ticket>) {
        while self.is_pending(&tickets) {
            self.progressed().await;
        }
    }

    /// Waits until a proposal may have been resolved since the last call. Supports only one waiter at a time.
    pub async fn progressed(&self) {
        self.progress.notified().await;
    }

    /// Records that these tickets were sent on another connection.
    pub fn sent(&self, tickets: impl IntoIterator<Item = Ticket>) {
        let mut state = self.state();
        for ticket in tickets {
            if let Some(waiting) = state.waiting.get_mut(&ticket) {
                waiting.sends += 1;
            }
        }
    }

    /// Handles the rejection of one copy, which is final only if the proposal was sent once. A leader that appended an
    /// earlier copy, crashed and restarted before an election may reject the resent copy. A resent proposal therefore
    /// stays pending until it, or an entry of a later term, is applied.
    pub fn refused(&self, ticket: Ticket, rejection: RequestError) {
        let state = self.state();
        if state
            .waiting
            .get(&ticket)
            .is_some_and(|waiting| waiting.sends <= 1)
        {
            self.reject(state, ticket, rejection);
        }
    }

    /// Handles a rejection that covers every copy of the proposal.
    pub fn never_appended(&self, ticket: Ticket, rejection: RequestError) {
        self.reject(self.state(), ticket, rejection);
    }

    fn reject(&self, mut state: MutexGuard<'_, WaitersState>, ticket: Ticket, rejection: RequestError) {
        if let Some(waiting) = state.waiting.remove(&ticket) {
            let settled = match rejection {
                RequestError::NoLeader => ProposalResult::Lost,
                rejection => ProposalResult::Rejected(rejection),
            };
            let _ = waiting.tx.send(settled);
            self.progress.notify_one();
        }
    }

    /// Returns the pending proposals of `term` in ticket order, for resending. Also removes cancelled callers.
    pub fn unsettled(&self, term: Term) -> Vec<Proposal> {
        self.sweep();
        let state = self.state();
        let of_term = state.waiting.values().filter(|waiting| waiting.term == term);
        of_term.map(|waiting| waiting.proposal.clone()).collect()
    }

    /// Removes cancelled callers.
    pub fn sweep(&self) {
        self.state()
            .waiting
            .retain(|_, waiting| !waiting.tx.is_closed() || Mutant::AppliedProposalsKept.is_planted());
        self.progress.notify_one();
    }
}

/// A proposal with a ticket may have been sent, so its caller must get "unknown" rather than "never proposed".
impl Drop for ProposalWaiters {
    fn drop(&mut self) {
        for (_, waiting) in std::mem::take(&mut self.state().waiting) {
            let _ = waiting.tx.send(ProposalResult::Unknown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{LogIndex, MemberId, Revision};
    use almadia_store::{CommandResponse, Outcome};
    use std::time::Duration;

    const OWN: MemberId = MemberId(7);

    fn register(
        waiters: &ProposalWaiters,
        term: u64,
    ) -> (Option<Proposal>, oneshot::Receiver<ProposalResult>) {
        let (tx, rx) = oneshot::channel();
        let wrap = |ticket, command: &&[u8]| Proposal::new(OWN, ticket, command);
        let mut proposals = waiters.register(Term(term), [(b"command".as_slice(), tx)], wrap);
        (proposals.pop(), rx)
    }

    fn batch(term: u64, own: &[&Proposal]) -> AppliedBatch {
        let outcome = |proposal: &&Proposal| OwnOutcome {
            ticket: proposal.ticket(),
            checksum: proposal.checksum(),
            index: LogIndex(1),
            term: Term(term),
            outcome: Outcome {
                revision: Revision(2),
                result: Ok(CommandResponse::Compact),
            },
        };
        let outcomes = own.iter().map(outcome).collect();
        AppliedBatch {
            index: LogIndex(1),
            term: Term(term),
            outcomes,
            skipped: false,
        }
    }

    #[test]
    fn only_the_applied_proposal_is_resolved() {
        let waiters = ProposalWaiters::new(1);
        let (first, mut result_rx) = register(&waiters, 3);
        let (_, mut pending_rx) = register(&waiters, 3);
        waiters.applied(batch(3, &[&first.unwrap()]));
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Applied(_))));
        assert!(pending_rx.try_recv().is_err());
        assert_eq!(waiters.unsettled(Term(3)).len(), 1);
    }

    /// etcd returns "request timed out, possibly due to previous leader failure" here, but the result is known.
    #[test]
    fn entry_of_later_term_marks_pending_proposals_lost() {
        let waiters = ProposalWaiters::new(1);
        let (_, mut old) = register(&waiters, 3);
        let (_, mut new) = register(&waiters, 4);
        waiters.applied(batch(4, &[]));
        assert!(matches!(old.try_recv(), Ok(ProposalResult::Lost)));
        assert!(new.try_recv().is_err());
    }

    #[test]
    fn outcome_in_batch_with_later_term_is_delivered() {
        let waiters = ProposalWaiters::new(1);
        let (first, mut result_rx) = register(&waiters, 3);
        waiters.applied(batch(4, &[&first.unwrap()]));
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Applied(_))));
    }

    #[test]
    fn registration_for_past_term_is_lost_immediately() {
        let waiters = ProposalWaiters::new(1);
        waiters.applied(batch(4, &[]));
        let (proposal, mut result_rx) = register(&waiters, 3);
        assert!(proposal.is_none());
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Lost)));
    }

    /// A snapshot may contain the effect of the proposal: proposing it again could apply it twice.
    #[test]
    fn snapshot_makes_pending_outcomes_unknown() {
        let waiters = ProposalWaiters::new(1);
        let (_, mut result_rx) = register(&waiters, 3);
        waiters.applied(AppliedBatch {
            skipped: true,
            ..batch(5, &[])
        });
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Unknown)));
    }

    #[test]
    fn ticket_from_earlier_incarnation_is_ignored() {
        let waiters = ProposalWaiters::new(1);
        let (first, mut result_rx) = register(&waiters, 3);
        let stranger = Proposal::new(OWN, first.unwrap().ticket(), b"another command");
        waiters.applied(batch(3, &[&stranger]));
        assert!(result_rx.try_recv().is_err());
    }

    #[test]
    fn resent_proposal_does_not_hold_the_send_window() {
        let waiters = ProposalWaiters::new(1);
        let (proposal, _result_rx) = register(&waiters, 3);
        let ticket = proposal.unwrap().ticket();
        waiters.sent([ticket]);
        assert!(waiters.holds_window(&(ticket..=ticket)));
        waiters.sent([ticket]);
        waiters.refused(ticket, RequestError::Busy);
        assert!(waiters.is_pending(&(ticket..=ticket)) && !waiters.holds_window(&(ticket..=ticket)));
    }

    /// Regression test for a soak test failure: the leader replicated a command to a majority, crashed, restarted and
    /// rejected the resent copy. The command was then proposed again and applied twice.
    #[test]
    fn rejection_of_resent_proposal_is_ignored() {
        let waiters = ProposalWaiters::new(1);
        let (first, mut result_rx) = register(&waiters, 3);
        let first = first.unwrap();
        waiters.sent([first.ticket()]);
        waiters.sent([first.ticket()]);
        waiters.refused(first.ticket(), RequestError::NoLeader);
        waiters.refused(first.ticket(), RequestError::Busy);
        assert!(result_rx.try_recv().is_err(), "nobody knows yet");
        waiters.applied(batch(3, &[&first]));
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Applied(_))));
        let (second, mut result_rx) = register(&waiters, 3);
        waiters.sent([second.as_ref().unwrap().ticket()]);
        waiters.sent([second.as_ref().unwrap().ticket()]);
        waiters.refused(second.unwrap().ticket(), RequestError::NoLeader);
        waiters.applied(batch(4, &[]));
        assert!(
            matches!(result_rx.try_recv(), Ok(ProposalResult::Lost)),
            "the later term decides"
        );
    }

    /// Every proposal with a ticket gets a result, so a missing result means that the command was never proposed.
    #[test]
    fn drop_resolves_pending_proposals_as_unknown() {
        let waiters = ProposalWaiters::new(1);
        let (_, mut result_rx) = register(&waiters, 3);
        drop(waiters);
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Unknown)));
    }

    #[test]
    fn rejected_proposals_are_not_resent() {
        let waiters = ProposalWaiters::new(1);
        let (first, mut result_rx) = register(&waiters, 3);
        let (second, _waits) = register(&waiters, 3);
        let (_, gone) = register(&waiters, 3);
        drop(gone);
        waiters.refused(first.unwrap().ticket(), RequestError::NoLeader);
        assert!(matches!(result_rx.try_recv(), Ok(ProposalResult::Lost)));
        assert_eq!(waiters.unsettled(Term(3)), vec![second.unwrap()]);
        assert!(waiters.unsettled(Term(4)).is_empty());
    }

    /// One stuck proposal blocks only its own batch.
    #[tokio::test(start_paused = true)]
    async fn batch_waits_only_for_its_own_proposals() {
        let waiters = ProposalWaiters::new(1);
        let (stuck, _held) = register(&waiters, 3);
        let (next, _other) = register(&waiters, 3);
        let (stuck, next) = (stuck.unwrap().ticket(), next.unwrap());
        waiters.applied(batch(3, &[&next]));
        let settled = |ticket| tokio::time::timeout(Duration::from_secs(1), waiters.settled(ticket..=ticket));
        assert!(settled(next.ticket()).await.is_ok());
        assert!(settled(stuck).await.is_err());
    }
}
