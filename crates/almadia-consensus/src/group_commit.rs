//! Combines the batches of all members into one append on the leader.
//!
//! A replication round costs every member a sync and about a dozen wake-ups, regardless of its size. The leader
//! therefore delays a batch until the other busy members have sent theirs. These members then receive their outcomes
//! and send their next batches at the same time, so the delay is usually short. A member is busy if its batch size is
//! stable, as with closed-loop clients. There is no delay if no member is busy.

use crate::batch_delay::BatchDelay;
use crate::error::{ConsensusStopped, ended};
use crate::raft::{CommittedLeader, Payload, RejectionResponder, RejectionSink};
use crate::raft_handle::RaftHandle;
use crate::state_machine::Raft;
use almadia_command::{MemberId, Proposal, Term};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Maximum number of batches that wait to join a group; further callers wait.
const QUEUED_BATCHES_MAX: usize = 8;

/// A group of this size is appended immediately, because the per-round overhead is then negligible.
const FULL_BYTES: usize = 256 * 1024;

/// Minimum cost of a proposal, expressed in bytes.
const PROPOSAL_BYTES_MIN: usize = 1024;

/// Idle time after which no member is considered busy.
const BUSY_FOR: Duration = Duration::from_millis(50);

/// Number of similarly sized batches after which a member is considered busy.
const REPEATS_MIN: u32 = 3;

/// A batch of proposals from one member, addressed to the leader of `term`.
pub(crate) struct ProposalBatch {
    pub(crate) proposals: Vec<Proposal>,
    pub(crate) term: Term,
    pub(crate) rejections: Arc<dyn RejectionSink>,
}

/// An ordered queue of batches to append. Cheap to clone; its task exits when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct GroupCommit {
    tx: mpsc::Sender<ProposalBatch>,
    pub(crate) delay: BatchDelay,
}

impl GroupCommit {
    pub(crate) fn start(handle: RaftHandle, delay: BatchDelay) -> Self {
        let (tx, rx) = mpsc::channel(QUEUED_BATCHES_MAX);
        tokio::spawn(run(handle, rx, delay));
        Self { tx, delay }
    }

    pub(crate) async fn submit(&self, batch: ProposalBatch) -> Result<(), ConsensusStopped> {
        self.tx
            .send(batch)
            .await
            .map_err(|_| ended("the member is shutting down"))
    }
}

async fn run(handle: RaftHandle, mut rx: mpsc::Receiver<ProposalBatch>, delay: BatchDelay) -> Option<()> {
    let (mut group, mut rule) = (Vec::new(), GroupCommitPolicy::new(delay));
    loop {
        let idle_since = Instant::now();
        let mut next = Some(rx.recv().await?);
        let started_at = Instant::now();
        rule.delay = delay.unless_io_bound(handle.liveness.io_time());
        rule.begin(started_at - idle_since);
        while let Some(batch) = next.take() {
            let wait = rule.add(&batch.proposals);
            group.push(batch);
            if !wait.is_zero() {
                next = tokio::time::timeout_at(started_at + wait, rx.recv())
                    .await
                    .ok()
                    .flatten();
            }
        }
        // If the task yielded in between, openraft would start a round with a part of the group.
        tokio::task::unconstrained(append(&handle.raft, &mut group)).await?;
    }
}

/// Appends a group to the log. Returns `None` if consensus has stopped.
async fn append(raft: &Raft, group: &mut Vec<ProposalBatch>) -> Option<()> {
    for batch in group.drain(..).filter(|batch| !batch.proposals.is_empty()) {
        let writes = batch.proposals.into_iter().map(|proposal| {
            let responder = RejectionResponder::new(proposal.ticket(), batch.rejections.clone());
            (Payload(proposal), Some(responder))
        });
        let leader = CommittedLeader::new(batch.term.0);
        raft.write_many(writes).with_leader(leader).await.ok()?;
    }
    Some(())
}

/// Decides how long a group waits for further batches. It reads no clock.
#[derive(Debug)]
struct GroupCommitPolicy {
    delay: BatchDelay,
    /// The number of proposals of each member in this group.
    present: BTreeMap<MemberId, usize>,
    /// Proposal counts of the members that were in the previous group but are missing from this one.
    awaited: BTreeMap<MemberId, usize>,
    /// The size of each member's last batch, and a count of its recent batches of similar size.
    repeats: BTreeMap<MemberId, (usize, u32)>,
    bytes: usize,
}

impl GroupCommitPolicy {
    fn new(delay: BatchDelay) -> Self {
        Self {
            delay,
            present: BTreeMap::new(),
            awaited: BTreeMap::new(),
            repeats: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Starts a new group. `pause` is the time since the previous group ended.
    fn begin(&mut self, pause: Duration) {
        (self.awaited, self.bytes) = (std::mem::take(&mut self.present), 0);
        if pause >= BUSY_FOR {
            self.repeats.clear();
        }
        self.awaited.retain(|member, _| {
            self.repeats
                .get(member)
                .is_some_and(|(_, count)| *count >= REPEATS_MIN)
        });
    }

    /// Adds a batch and returns the group's deadline, relative to its start.
    fn add(&mut self, proposals: &[Proposal]) -> Duration {
        if let Some(origin) = proposals.first().map(Proposal::origin) {
            self.awaited.remove(&origin);
            let (size, count) = self.repeats.entry(origin).or_default();
            let is_repeated = size.abs_diff(proposals.len()) <= *size / 8;
            (*size, *count) = (
                proposals.len(),
                // One irregular batch does not end a long series.
                if is_repeated {
                    (*count + 1).min(4 * REPEATS_MIN)
                } else {
                    *count / 2
                },
            );
            *self.present.entry(origin).or_default() += proposals.len();
        }
        let cost = |proposal: &Proposal| proposal.bytes().len().max(PROPOSAL_BYTES_MIN);
        self.bytes += proposals.iter().map(cost).sum::<usize>();
        let busiest = self.awaited.values().max().filter(|_| self.bytes < FULL_BYTES);
        self.delay.for_writes(busiest.copied().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::Ticket;

    /// Adds `(member, size)` batches to a new group and returns the delay in milliseconds after each one.
    fn waits(rule: &mut GroupCommitPolicy, pause_ms: u64, batches: &[(u64, usize)]) -> Vec<u128> {
        rule.begin(Duration::from_millis(pause_ms));
        let batch = |&(member, count)| vec![Proposal::new(MemberId(member), Ticket(0), b""); count];
        batches
            .iter()
            .map(|given| rule.add(&batch(given)).as_millis())
            .collect()
    }

    #[test]
    fn group_waits_for_members_busy_in_previous_group() {
        let rule = &mut GroupCommitPolicy::new(BatchDelay::default());
        let all = [(1, 20), (2, 20), (3, 4), (4, 3)];
        for _ in 0..=REPEATS_MIN {
            assert_eq!(waits(rule, 1, &all), [0, 0, 0, 0]);
        }
        assert_eq!(waits(rule, 1, &all), [4, 1, 0, 0]);
        assert_eq!(waits(rule, 1, &[(1, 20)]), [4]);
        assert_eq!(waits(rule, 1, &[(1, 20)]), [0], "a silent member is awaited once");
    }

    #[test]
    fn group_does_not_wait_if_full_idle_or_delay_is_zero() {
        for (delay_ms, pause_ms, count, expected) in
            [(4, 1, 20, 4), (4, 1, 256, 0), (4, 50, 20, 0), (0, 1, 20, 0)]
        {
            let rule = &mut GroupCommitPolicy::new(BatchDelay::new(Duration::from_millis(delay_ms)).unwrap());
            for _ in 0..=REPEATS_MIN {
                waits(rule, 1, &[(1, 20)]);
            }
            assert_eq!(waits(rule, pause_ms, &[(2, count)]), [expected]);
        }
    }

    #[test]
    fn group_does_not_wait_for_irregular_batches() {
        let rule = &mut GroupCommitPolicy::new(BatchDelay::default());
        for size in [20, 14, 15, 22, 22, 17, 25] {
            assert_eq!(waits(rule, 1, &[(1, size), (2, size)]), [0, 0]);
        }
    }
}
