//! Makes one of two voters the sole voter: fence, claim, append, elect.
//!
//! To openraft, the witness is a leader that wins one term and appends one membership entry. `openraft_tests.rs` tests
//! this use of it.

use super::detector::{FailureDetector, TakeoverCause};
use super::local::LocalState;
use super::register::VersionedRecord;
use super::{TICK, Witness};
use crate::error::to_text;
use crate::raft::{RaftEntry, RaftMembership, RaftVote, WITNESS_CANDIDATE, from_position, to_position};
use crate::state_machine::Raft;
use almadia_command::{LogIndex, Term};
use almadia_pacing::Backoff;
use almadia_witness::{ClaimStep, Ineligible, PairRole};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum delay between two attempts.
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Maximum number of writes under one fence.
const CLAIM_WRITES_MAX: usize = 3;

impl Witness {
    pub(super) async fn take_over_when_needed(&self) {
        let (mut detector, mut ticks) = (FailureDetector::default(), self.parts.ticker.ticks(TICK));
        let (mut backoff, mut retry_at) = (Backoff::new(TICK / 2, RETRY_MAX), Instant::now());
        loop {
            ticks.tick().await;
            if self.cause(&mut detector, &self.local()).is_none() {
                backoff.reset();
            } else if retry_at <= Instant::now()
                && let Err(reason) = Box::pin(self.take_over(&mut detector)).await
            {
                // The status explains a lasting obstacle.
                tracing::debug!(reason, "did not take over");
                retry_at = Instant::now() + backoff.advance();
            }
        }
    }

    fn cause(&self, detector: &mut FailureDetector, local: &LocalState) -> Option<TakeoverCause> {
        let cause = detector.check(&self.parts.handle, local);
        cause.filter(|_| self.impediment().is_none() && !self.register.has_failed_test())
    }

    async fn take_over(&self, detector: &mut FailureDetector) -> Result<(), String> {
        let raft = &self.parts.handle.raft;
        let id = self
            .local()
            .claimant
            .role
            .witness()
            .ok_or("no witness is attached")?;
        let stored = self.register.read(id).await.map_err(to_text)?;
        // Neither a member that cannot win nor a slow witness may disturb the peer with a new term.
        let local = self.load_paired(id).await?;
        local.claimant.check_eligible(&stored.record).map_err(describe)?;
        let cause = self.cause(detector, &local).ok_or("the peer has returned")?;
        self.parts.vote_delay.wait().await;
        let vote = fence(raft, &local).await?;
        let fenced = self.claim(id, vote, stored).await?;
        become_sole_voter(raft, &fenced).await?;
        self.takeovers.fetch_add(1, Ordering::Relaxed);
        if cause != TakeoverCause::Requested {
            self.promotion.record_failure();
        }
        let (term, peer) = (vote.leader_id.term, fenced.name_of(fenced.peer()));
        tracing::warn!(term, peer, %cause, "claimed the witness and took over as the sole voter");
        Ok(())
    }

    /// Writes the claim, and returns the state of the fenced log. A failed write may have taken effect, even one that
    /// reports a conflict, because clients retry internally. The next read tells.
    async fn claim(
        &self,
        id: u64,
        vote: RaftVote,
        mut stored: VersionedRecord,
    ) -> Result<LocalState, String> {
        for _ in 0..CLAIM_WRITES_MAX {
            let fenced = self.load_paired(id).await?;
            if fenced.vote != vote || self.impediment().is_some() {
                return Err("the term or this member's health has changed".to_owned());
            }
            let step = fenced
                .claimant
                .next_claim_step(Term(vote.leader_id.term), &stored.record);
            let is_won = match step.map_err(describe)? {
                ClaimStep::Write(record) => self.register.write(id, record, stored.version).await,
                step => step == ClaimStep::Won,
            };
            if is_won {
                return Ok(fenced);
            }
            stored = self.register.read(id).await.map_err(to_text)?;
        }
        Err("the witness has not accepted the claim".to_owned())
    }

    async fn load_paired(&self, id: u64) -> Result<LocalState, String> {
        let handle = &self.parts.handle;
        let local = LocalState::load(&handle.raft, handle.own, &handle.view())
            .await
            .map_err(to_text)?;
        handle.liveness.rollbacks.check_candidate(local.last)?;
        match local.claimant.role == PairRole::Paired(id) {
            true => Ok(local),
            false => Err("the membership has changed".to_owned()),
        }
    }
}

fn describe(reason: Ineligible) -> String {
    format!("not eligible: {reason:?}")
}

/// Persists a vote for the witness in the next term. The log is then frozen, and the peer can neither commit nor win
/// that term. openraft refuses while a follower's promise to its leader lasts.
pub(crate) async fn fence(raft: &Raft, local: &LocalState) -> Result<RaftVote, String> {
    let term = local.vote.leader_id.term + 1;
    let vote = RaftVote::new(term, WITNESS_CANDIDATE);
    // An entry of the new term is ahead of anything that is appended meanwhile.
    let mut request = VoteRequest::new(vote, from_position(LogIndex(1), Term(term)));
    request.leadership_transfer_from = local.is_leader().then_some(local.vote);
    let response = raft.vote(request).await.map_err(to_text)?;
    match response.vote_granted {
        true => Ok(vote),
        false => Err("the member still follows a leader, or its term has changed".to_owned()),
    }
}

/// Appends the membership with one voter in the term of the fence, and campaigns. openraft refuses if that term is over.
pub(crate) async fn become_sole_voter(raft: &Raft, fenced: &LocalState) -> Result<(), String> {
    let (term, index) = (
        fenced.vote.leader_id.term,
        to_position(fenced.last.as_ref()).0.next(),
    );
    let entry = RaftEntry {
        log_id: from_position(index, Term(term)).expect("the index is not 0"),
        payload: EntryPayload::Membership(without_peer_vote(fenced)),
    };
    let request = AppendEntriesRequest {
        vote: RaftVote::new_committed(term, WITNESS_CANDIDATE),
        prev_log_id: fenced.last,
        entries: vec![entry],
        leader_commit: None,
    };
    raft.append_entries(request)
        .await
        .map_err(to_text)?
        .map_err(to_text)?;
    raft.trigger().elect(false).await.map_err(to_text)
}

/// The peer becomes a pending voter, which a leader promotes once it has caught up.
fn without_peer_vote(local: &LocalState) -> RaftMembership {
    let mut nodes: BTreeMap<_, _> = local
        .membership
        .nodes()
        .map(|(id, node)| (*id, node.clone()))
        .collect();
    let peer = std::sync::Arc::make_mut(&mut nodes.get_mut(&local.peer()).expect("a voter is a member").info);
    (peer.voter_to_be, peer.is_unattended) = (true, false);
    // An empty data directory could claim the ID of a pending voter that has no instance.
    if peer.instance == 0 {
        peer.instance = local.peer();
    }
    let voters = vec![BTreeSet::from([local.claimant.member.0])];
    RaftMembership::new(voters, nodes).expect("a voter is a member")
}
