//! Applies batches of committed entries to the store, and reports their outcomes.
//!
//! Entries are applied in order, in memory. Then the view is published, and then the outcomes of this member's own
//! proposals are reported in one message. It runs on whichever thread `state_machine.rs` chooses for a batch.

use crate::membership::{decode_stored, encode_stored, list};
use crate::membership_journal;
use crate::metrics::{CommandTimer, RaftMetrics};
use crate::raft::{Payload, RaftEntry, RaftStoredMembership, to_position};
use almadia_command::planted::{Bug, planted};
use almadia_command::{Entry, LogIndex, MemberId, Term, Ticket};
use almadia_store::{Outcome, Store, Unreadable};
use openraft::EntryPayload;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Revisions to clear of garbage after each applied batch, or as many as the batch has entries, so that compaction keeps pace
/// with writing.
const COMPACT_REVISIONS: usize = 64;

/// Between two attempts to apply a command that needs a damaged block.
const UNREADABLE_PAUSE: Duration = Duration::from_millis(50);

/// Without a repair in this time consensus ends: the member may not skip the command, and its state grows old.
const UNREADABLE_MAX: Duration = Duration::from_secs(60);

/// The outcome of one of this member's own proposals.
#[derive(Clone, Debug)]
pub struct OwnOutcome {
    /// Which proposal.
    pub ticket: Ticket,
    /// The checksum of the proposal: an entry of an earlier run of the process with the same ticket has a different one.
    pub checksum: u32,
    /// Its log index.
    pub index: LogIndex,
    /// The term of its entry.
    pub term: Term,
    /// The result of applying it.
    pub outcome: Outcome,
}

/// The result of applying a batch of committed entries.
#[derive(Debug, Default)]
pub struct AppliedBatch {
    /// The last applied position.
    pub index: LogIndex,
    /// Its term. A proposal meant for an earlier term that is neither in this batch nor in one before will
    /// never be applied.
    pub term: Term,
    /// This member's own proposals among the entries.
    pub outcomes: Vec<OwnOutcome>,
    /// A snapshot took the place of entries: outcomes may have been skipped.
    pub skipped: bool,
}

/// Receives applied batches, in order, after their view is published. Applying waits for it: it must return at once.
pub trait ApplySink: Send + Sync + 'static {
    /// A batch was applied.
    fn applied(&self, batch: AppliedBatch);

    /// Whether a caller may wait for the outcome of this member's proposal with that ticket: not if an earlier run of the process
    /// made it.
    fn may_await(&self, ticket: Ticket) -> bool;
}

/// The only writer of the store.
pub(crate) struct Applier {
    pub(crate) store: Store,
    pub(crate) sink: Arc<dyn ApplySink>,
    own: MemberId,
    metrics: Arc<RaftMetrics>,
    timer: CommandTimer,
}

impl Applier {
    pub(crate) fn new(
        store: Store,
        own: MemberId,
        sink: Arc<dyn ApplySink>,
        metrics: Arc<RaftMetrics>,
    ) -> Self {
        Self {
            store,
            sink,
            own,
            timer: CommandTimer::new(metrics.clone()),
            metrics,
        }
    }

    /// Applies one batch, which must not be empty. It waits only while a value that a command needs is repaired.
    pub(crate) async fn apply(&mut self, entries: &[RaftEntry]) -> io::Result<()> {
        let (mut batch, started_at) = (AppliedBatch::default(), Instant::now());
        for entry in entries {
            if let Err(error) = self.apply_entry(entry, &mut batch) {
                self.apply_after_repair(entry, &mut batch, error).await?;
            }
            (batch.index, batch.term) = to_position(Some(&entry.log_id));
        }
        self.compact_slice(COMPACT_REVISIONS.max(entries.len()));
        self.metrics
            .note_applied(started_at, batch.index, entries.len() as u64);
        self.sink.applied(batch);
        Ok(())
    }

    /// Drops a slice of what a compaction left behind, and publishes; true when there is more.
    pub(crate) fn compact_slice(&mut self, revisions_max: usize) -> bool {
        let more = self.store.compact_slice(revisions_max);
        self.store.publish();
        more
    }

    fn apply_entry(&mut self, entry: &RaftEntry, batch: &mut AppliedBatch) -> Result<(), io::Error> {
        let (index, term) = to_position(Some(&entry.log_id));
        assert!(index > batch.index, "entries are applied in order");
        match &entry.payload {
            EntryPayload::Blank => self.store.note_applied(index, term),
            EntryPayload::Membership(membership) => {
                let stored = RaftStoredMembership::new(Some(entry.log_id), membership.clone());
                let bytes = encode_stored(&stored, self.store.membership());
                let before = decode_stored(self.store.membership()).map_err(io::Error::other)?;
                let changes = membership_journal::changes(&list(before.membership()), &list(membership));
                self.store.change_membership(index, term, bytes, &changes);
            }
            EntryPayload::Normal(Payload(proposal)) => {
                let content = Entry::decode_bytes(proposal.command()).map_err(|error| {
                    io::Error::other(format!("failed to decode log entry {index}: {error}"))
                })?;
                let is_chosen = index.0.is_multiple_of(23) && self.own.0 & 1 == 1;
                if planted(Bug::ApplySkips) && is_chosen {
                    self.store.note_applied(index, term);
                    return Ok(());
                }
                let started_at = Instant::now();
                let is_awaited = proposal.origin() == self.own && self.sink.may_await(proposal.ticket());
                let outcome = self
                    .store
                    .try_apply_entry(index, term, &content, is_awaited)
                    .map_err(io::Error::other)?;
                let is_accepted = outcome.result.is_ok();
                if is_awaited {
                    batch.outcomes.push(OwnOutcome {
                        ticket: proposal.ticket(),
                        checksum: proposal.checksum(),
                        index,
                        term,
                        outcome,
                    });
                }
                self.timer
                    .note(&content.command, is_accepted, started_at.elapsed());
                if planted(Bug::ApplyTwice) && index.0.is_multiple_of(23) {
                    self.store.apply_unheard(index, term, &content.command);
                }
            }
        }
        Ok(())
    }

    /// Tries an entry again while it fails for an unreadable value. The member repairs the segment meanwhile.
    async fn apply_after_repair(
        &mut self,
        entry: &RaftEntry,
        batch: &mut AppliedBatch,
        mut error: io::Error,
    ) -> Result<(), io::Error> {
        let end = Instant::now() + UNREADABLE_MAX;
        while error.get_ref().is_some_and(|cause| cause.is::<Unreadable>()) && Instant::now() < end {
            tokio::time::sleep(UNREADABLE_PAUSE).await;
            match self.apply_entry(entry, batch) {
                Ok(()) => return Ok(()),
                Err(again) => error = again,
            }
        }
        Err(error)
    }
}
