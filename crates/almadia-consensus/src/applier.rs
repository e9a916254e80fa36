//! Applies batches of committed entries to the store, and reports their outcomes.
//!
//! Entries are applied in order, in memory. Then the view is published, and then the outcomes of this member's own
//! proposals are reported in one message. On the Raft thread it stops before an entry that would exceed
//! [`RAFT_THREAD_COST_MAX`], and `state_machine.rs` hands the rest of the batch to the apply thread.
//! It also stops before an entry for which the store lacks memory; see `back_pressure.rs`.

use crate::back_pressure::{self, DelayedEntry};
use crate::liveness::Liveness;
use crate::membership::{decode_stored, encode_stored, list};
use crate::membership_journal;
use crate::metrics::{CommandTimer, RaftMetrics};
use crate::raft::{Payload, RaftEntry, RaftLogId, RaftMembership, RaftStoredMembership, to_position};
use crate::state_machine::CheckpointWriter;
use almadia_command::planted::Mutant;
use almadia_command::{Entry, LogIndex, MemberId, Term, Ticket};
use almadia_store::{Outcome, Store, UnreadableValueError};
use futures_util::future::BoxFuture;
use openraft::EntryPayload;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum [cost](Store::cost) of a batch applied on the Raft thread: about a millisecond, with no disk reads.
const RAFT_THREAD_COST_MAX: u64 = 256;

/// The [cost](Store::cost) of a typical Kubernetes write: a transaction with one compare.
const COST_PER_WRITE: u64 = 4;

/// Retry interval for a command that needs a corrupt block.
const UNREADABLE_PAUSE: Duration = Duration::from_millis(50);

/// Consensus stops if the block is not repaired in this time, because the member cannot skip the command and its state
/// becomes stale.
const UNREADABLE_MAX: Duration = Duration::from_secs(60);

/// The outcome of one of this member's own proposals.
#[derive(Clone, Debug)]
pub struct OwnOutcome {
    /// Identifies the proposal.
    pub ticket: Ticket,
    /// Checksum of the proposal. It distinguishes entries with the same ticket from an earlier incarnation.
    pub checksum: u32,
    /// Index of the log entry.
    pub index: LogIndex,
    /// Term of the log entry.
    pub term: Term,
    /// The result of applying the command.
    pub outcome: Outcome,
}

/// The result of applying a batch of committed entries.
#[derive(Debug, Default)]
pub struct AppliedBatch {
    /// The last applied position.
    pub index: LogIndex,
    /// Term of the last applied entry. A proposal for an earlier term that has not been applied by now never will be.
    pub term: Term,
    /// This member's own proposals among the entries.
    pub outcomes: Vec<OwnOutcome>,
    /// Whether a snapshot replaced entries, so that outcomes may have been skipped.
    pub skipped: bool,
}

/// Receives applied batches in order, after their view is published. Implementations must not block the applier.
pub trait ApplySink: Send + Sync + 'static {
    /// Called after a batch has been applied.
    fn applied(&self, batch: AppliedBatch);

    /// Returns whether a caller may be waiting for this ticket, which is false for proposals of an earlier incarnation.
    fn may_await(&self, ticket: Ticket) -> bool;
}

/// The thread that applies an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ApplyThread {
    /// The thread that also sends heartbeats and votes.
    Raft,
    /// The thread of [`StartOptions::apply_runtime`](crate::StartOptions::apply_runtime).
    Apply,
}

/// Simulates the time needed to apply an entry of this [cost](Store::cost). Work otherwise takes no simulated time.
pub type ApplyPace = Arc<dyn Fn(u64, ApplyThread) -> BoxFuture<'static, ()> + Send + Sync>;

/// A batch of committed entries, which may be partly applied.
pub(crate) struct PendingBatch {
    entries: Vec<RaftEntry>,
    applied_count: usize,
    result: AppliedBatch,
    /// The number of entries whose result has been published.
    published_count: usize,
    /// The last entry that lacked memory.
    delayed: Option<DelayedEntry>,
    started_at: Instant,
}

impl PendingBatch {
    /// Creates a batch from `entries`, which must not be empty.
    pub(crate) fn new(entries: Vec<RaftEntry>) -> Self {
        Self {
            entries,
            applied_count: 0,
            published_count: 0,
            delayed: None,
            result: AppliedBatch::default(),
            started_at: Instant::now(),
        }
    }

    pub(crate) fn is_applied(&self) -> bool {
        self.applied_count == self.entries.len()
    }
}

/// Applies committed entries. It is the store's only writer.
pub(crate) struct Applier {
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) pace: Option<ApplyPace>,
    pub(crate) store: Store,
    pub(crate) sink: Arc<dyn ApplySink>,
    own: MemberId,
    pub(crate) metrics: Arc<RaftMetrics>,
    timer: CommandTimer,
}

impl Applier {
    pub(crate) fn new(
        mut store: Store,
        own: MemberId,
        sink: Arc<dyn ApplySink>,
        metrics: Arc<RaftMetrics>,
        liveness: Arc<Liveness>,
    ) -> Self {
        store.enable_range_tombstones();
        Self {
            liveness,
            pace: None,
            store,
            sink,
            own,
            timer: CommandTimer::new(metrics.clone()),
            metrics,
        }
    }

    /// Applies the rest of a batch on the apply thread, and waits for memory where necessary.
    pub(crate) async fn finish(
        &mut self,
        batch: &mut PendingBatch,
        writer: &CheckpointWriter,
    ) -> io::Result<()> {
        loop {
            self.apply(batch, ApplyThread::Apply).await?;
            let Some(entry) = batch.delayed.filter(|_| !batch.is_applied()) else {
                return Ok(());
            };
            self.liveness.applies.finish();
            let started_at = Instant::now();
            if !back_pressure::wait_for_memory(&mut self.store, entry, writer, &self.liveness).await {
                self.liveness.unapplied.start_skipping();
                return Ok(());
            }
            self.metrics.apply_waits.note(started_at.elapsed());
        }
    }

    /// Applies as much of the batch as is allowed on `thread` and fits into memory. Waits only while a required value is
    /// being repaired.
    pub(crate) async fn apply(&mut self, batch: &mut PendingBatch, thread: ApplyThread) -> io::Result<()> {
        let is_limited = thread == ApplyThread::Raft && !Mutant::CostlyApplyOnRaftThread.is_planted();
        let mut total_cost: u64 = 0;
        for entry in &batch.entries[batch.applied_count..] {
            let (index, term) = to_position(Some(&entry.log_id));
            assert!(index > batch.result.index, "entries are applied in order");
            match &entry.payload {
                EntryPayload::Blank => self.store.note_applied(index, term),
                EntryPayload::Membership(membership) => self.apply_membership(entry.log_id, membership)?,
                EntryPayload::Normal(Payload(proposal)) => {
                    let content = Entry::decode_bytes(proposal.command()).map_err(|error| {
                        io::Error::other(format!("failed to decode log entry {index}: {error}"))
                    })?;
                    let is_awaited = proposal.origin() == self.own && self.sink.may_await(proposal.ticket());
                    let cost = self.store.cost(&content.command, is_awaited);
                    total_cost = total_cost.saturating_add(cost);
                    if is_limited && total_cost > RAFT_THREAD_COST_MAX {
                        return Ok(());
                    }
                    let has_waited = batch.delayed.is_some_and(|delayed| delayed.index == index);
                    if !has_waited && let Some(growth) = self.store.lacks_memory_for(&content.command) {
                        if thread == ApplyThread::Raft {
                            return Ok(());
                        }
                        let stores_data = content.command.kind.as_ref().is_some_and(almadia_store::stores);
                        batch.delayed = Some(DelayedEntry {
                            index,
                            growth,
                            stores_data,
                        });
                        break;
                    }
                    let started_at = Instant::now();
                    self.liveness.applies.begin(cost, started_at);
                    if let Some(pace) = &self.pace {
                        pace(cost, thread).await;
                    }
                    let outcome = self
                        .apply_command((index, term), &content, is_awaited, started_at)
                        .await?;
                    if let Some(outcome) = outcome.filter(|_| is_awaited) {
                        batch.result.outcomes.push(OwnOutcome {
                            ticket: proposal.ticket(),
                            checksum: proposal.checksum(),
                            index: LogIndex(index.0 - u64::from(Mutant::AckNamesEarlierEntry.is_planted())),
                            term,
                            outcome,
                        });
                    }
                }
            }
            (batch.result.index, batch.result.term) = (index, term);
            batch.applied_count += 1;
        }
        self.publish(batch, total_cost);
        Ok(())
    }

    /// Publishes the entries that were applied since the last call, and reports their outcomes.
    fn publish(&mut self, batch: &mut PendingBatch, total_cost: u64) {
        let count = batch.applied_count - std::mem::replace(&mut batch.published_count, batch.applied_count);
        if count == 0 {
            return;
        }
        // Publishing frees what the whole batch has replaced.
        self.liveness.applies.begin(total_cost, Instant::now());
        // The batch waits for this slice, so it only keeps pace with the batch's own writes. The rest is background work.
        let writes = total_cost.min(RAFT_THREAD_COST_MAX) / COST_PER_WRITE;
        self.store.compact_after_writes(count.max(writes as usize));
        self.store.publish();
        self.metrics
            .note_applied(batch.started_at, batch.result.index, count as u64);
        self.liveness.unapplied.applied(batch.result.index);
        self.sink.applied(std::mem::take(&mut batch.result));
    }

    /// Drops a bounded number of compacted versions and publishes the view. Returns true if more remain.
    pub(crate) fn compact_slice(&mut self, revisions_max: usize) -> bool {
        let more = self.store.compact_slice(revisions_max);
        self.store.publish();
        more
    }

    fn apply_membership(&mut self, log_id: RaftLogId, membership: &RaftMembership) -> io::Result<()> {
        let (index, term) = to_position(Some(&log_id));
        let stored = RaftStoredMembership::new(Some(log_id), membership.clone());
        let bytes = encode_stored(&stored, self.store.membership());
        let before = decode_stored(self.store.membership()).map_err(io::Error::other)?;
        let mut changes = membership_journal::changes(&list(before.membership()), &list(membership));
        if Mutant::JournalNamesSelf.is_planted()
            && let Some((_, text)) = changes.iter_mut().find(|(id, _)| *id == self.own)
        {
            text.push_str(" (this member)");
        }
        self.store.change_membership(index, term, bytes, &changes);
        Ok(())
    }

    /// Applies a command, retrying until any corrupt segment is repaired. Returns `None` only with a planted bug.
    async fn apply_command(
        &mut self,
        (index, term): (LogIndex, Term),
        content: &Entry,
        is_awaited: bool,
        started_at: Instant,
    ) -> io::Result<Option<Outcome>> {
        if Mutant::ApplySkips.is_planted() && index.0.is_multiple_of(23) && self.own.0 & 1 == 1 {
            self.store.note_applied(index, term);
            return Ok(None);
        }
        let mut outcome = loop {
            match self.store.try_apply_entry(index, term, content, is_awaited) {
                Ok(outcome) => break outcome,
                Err(UnreadableValueError) if started_at.elapsed() < UNREADABLE_MAX => {
                    tokio::time::sleep(UNREADABLE_PAUSE).await
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        };
        self.timer
            .note(&content.command, outcome.result.is_ok(), started_at.elapsed());
        if Mutant::ApplyTwice.is_planted() && index.0.is_multiple_of(23) {
            self.store.apply_unheard(index, term, &content.command);
        }
        outcome.revision.0 -= i64::from(Mutant::AckNamesEarlierRevision.is_planted());
        Ok(Some(outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::openraft_tests::NoopApplySink;
    use crate::raft::from_position;
    use crate::settings::Settings;
    use almadia_command::{Compact, Kind, Put};

    /// Returns the number of compacted versions swept by a batch of this size after a large compaction.
    async fn dropped_by(entries: u64) -> u64 {
        let puts = (0..4000).map(|number| {
            Kind::Put(Put {
                key: format!("{:04}", number % 2000).into(),
                ..Put::default()
            })
        });
        let compact = Kind::Compact(Compact {
            revision: 4001,
            physical: false,
        });
        let mut store = Store::empty();
        for (index, kind) in (1..).zip(puts.chain([compact])) {
            store.apply(LogIndex(index), Term(1), &kind.into());
        }
        let liveness = Arc::new(Liveness::new(Settings::default()));
        let mut applier = Applier::new(
            store,
            MemberId(1),
            Arc::new(NoopApplySink),
            Arc::default(),
            liveness,
        );
        let blank = |index| RaftEntry {
            log_id: from_position(LogIndex(index), Term(1)).unwrap(),
            payload: EntryPayload::Blank,
        };
        let mut batch = PendingBatch::new((4002..4002 + entries).map(blank).collect());
        applier.apply(&mut batch, ApplyThread::Raft).await.unwrap();
        4000 - applier.store.publish().sizes().revisions
    }

    /// Sweeps keep pace with writes, but many small batches must not saturate the Raft thread with sweeping.
    #[tokio::test]
    async fn sweep_work_is_proportional_to_batch_size() {
        let (small, large) = (dropped_by(1).await, dropped_by(256).await);
        assert!(
            small >= 1 && (256..=4 * 256).contains(&large) && large >= 8 * small,
            "{small}, {large}"
        );
    }
}
