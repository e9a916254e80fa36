//! Frees memory incrementally by dropping compacted versions and evicting checkpointed records.
//!
//! The `Compact` command advances the compacted revision immediately. Reads depend only on that revision, never on the
//! progress of the slices. A record is removed from the revision log first, then swept from the index.

use crate::index::{SweepFlags, SweepOptions};
use crate::record::end_of;
use crate::view::View;
use almadia_command::Revision;
use almadia_command::planted::Mutant;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of checkpointed records that each publication drops from the front of the revision log. Otherwise
/// records that were waiting for a checkpoint would remain until the next compaction.
const RELEASED_PER_PUBLICATION_MAX: usize = 256;

/// Sweep effort per revision of a slice. It exceeds the work that a put creates, so slices keep up with writes.
const EFFORT_PER_REVISION: u64 = 12;

/// History sweep effort per write. A later sweep drops more versions per leaf, so this lower effort still keeps up, and
/// spreads the sweep that follows a checkpoint over more writes.
const HISTORY_EFFORT_PER_WRITE: u64 = 3;

/// Sweep effort that corresponds to expanding one key of a range tombstone.
const EXPANSION_EFFORT: u64 = 3;

/// Maximum number of recent records that an eviction leaves in the revision log for slightly lagging watchers and
/// lists. They are also limited to a quarter of the log's capacity.
const KEPT_RECORDS_MAX: usize = 4096;

/// Fraction of the revisions with resident values, counted from the newest, that a value sweep skips.
const SPARED_FRACTION: i64 = 4;

/// Bytes of available value memory required for each revision that a value sweep skips.
const BYTES_PER_SPARED_REVISION: u64 = 1024;

/// The sweeps in progress. They are invisible to readers, and restart when the state is replaced.
#[derive(Debug, Default)]
pub(crate) struct CompactionState {
    history: Option<SweepProgress>,
    /// The value sweep. It pauses while the store is within budget, so keys are evicted round-robin.
    values: Option<SweepProgress>,
    /// The sweep that evicts all values regardless of the budget.
    all_values: Option<SweepProgress>,
}

/// The starting revision of the last completed sweep of each kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SweptRevisions {
    pub(crate) compacted: Revision,
    pub(crate) superseded: Revision,
    pub(crate) values: Revision,
    pub(crate) skipped: SkippedLeaves,
}

/// The state of the additional sweep for the leaves that were skipped while a range tombstone shared them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SkippedLeaves {
    #[default]
    Swept,
    Due,
    Sweeping,
}

#[derive(Debug)]
struct SweepProgress {
    began: SweepOptions,
    /// The key at which the sweep resumes.
    from: Vec<u8>,
}

impl CompactionState {
    /// Performs roughly the cleanup that `revisions_max` puts require. Returns true if more work remains.
    pub(crate) fn slice(&mut self, state: &mut View, revisions_max: usize) -> bool {
        self.work(state, revisions_max, EFFORT_PER_REVISION);
        has_leftovers(state)
    }

    /// Performs the minimum work needed to keep up with `writes` writes.
    pub(crate) fn keep_pace(&mut self, state: &mut View, writes: usize) {
        self.work(state, writes, HISTORY_EFFORT_PER_WRITE);
    }

    fn work(&mut self, state: &mut View, revisions_max: usize, history_effort: u64) {
        adopt_segments(state);
        release(state, revisions_max);
        if let Some(paged) = &state.paged {
            assert_evicted_on_disk(state, paged.segments.revision);
        }
        let effort = |each: u64| each.saturating_mul(revisions_max as u64);
        state.expand_some(effort(history_effort) / EXPANSION_EFFORT);
        if self.history.is_none() && state.swept.skipped == SkippedLeaves::Due {
            state.swept.skipped = SkippedLeaves::Sweeping;
        }
        let visits = SweepFlags::HISTORY.when(state.swept.compacted < sweepable(state))
            | SweepFlags::HISTORY.when(state.swept.skipped == SkippedLeaves::Sweeping)
            | SweepFlags::SUPERSEDED.when(has_superseded(state));
        if self.history.is_some() || visits != SweepFlags::default() {
            self.sweep_history(state, visits, effort(history_effort));
        }
        self.evict_values(state, value_horizon(state), effort(EFFORT_PER_REVISION));
    }

    /// Advances the history sweep, starting it if necessary.
    pub(crate) fn sweep_history(&mut self, state: &mut View, visits: SweepFlags, effort: u64) {
        if let Some(began) = advance(&mut self.history, state, visits, state.released, effort) {
            (state.swept.compacted, state.swept.superseded) = (began.compacted, began.evictable);
            if state.swept.skipped == SkippedLeaves::Sweeping {
                state.swept.skipped = SkippedLeaves::Swept;
            }
        }
    }

    /// Advances the sweep that evicts all persisted values, starting it if values use much of the budget. Returns true
    /// if more work remains.
    pub(crate) fn evict_all_values(&mut self, state: &mut View, effort: u64) -> bool {
        if self.all_values.is_none() && !state.has_many_values() {
            return false;
        }
        if let Some(paged) = &mut state.paged {
            paged.evicts_values = true;
            paged.pager.clear_cache();
        }
        advance(
            &mut self.all_values,
            state,
            SweepFlags::VALUES,
            state.released,
            effort,
        )
        .is_none()
    }

    /// Evicts some values up to revision `horizon` if the store is over budget. Returns false if there is no work.
    pub(crate) fn evict_values(&mut self, state: &mut View, horizon: Revision, effort: u64) -> bool {
        if !has_surplus(state) {
            return false;
        }
        if let Some(paged) = &mut state.paged {
            paged.evicts_values = true;
        }
        state.fit_cache();
        if let Some(began) = advance(&mut self.values, state, SweepFlags::VALUES, horizon, effort) {
            state.swept.values = began.evictable;
        }
        true
    }
}

/// Asserts that the checkpoint covers every record released from the revision log, and thus every evicted record.
pub(crate) fn assert_evicted_on_disk(state: &View, checkpointed: Revision) {
    // These bugs break the invariant on purpose, for the simulator's own checks to find.
    let is_broken = Mutant::CompactsUnsaved.is_planted()
        || Mutant::EvictsUnsaved.is_planted()
        || Mutant::AppliedApart.is_planted();
    assert!(
        state.released <= checkpointed || is_broken,
        "revision {} has left memory, but the checkpoint ends at revision {checkpointed}",
        state.released
    );
}

/// The newest revision whose values may be evicted now. A key that was written recently is likely to be written again,
/// and its watchers then need the previous value. If a sweep frees too little, the next one spares fewer revisions.
fn value_horizon(state: &View) -> Revision {
    let spared_max = (state.spare_value_bytes() / BYTES_PER_SPARED_REVISION).cast_signed();
    let spared = (state.released.0 - state.swept.values.0) / SPARED_FRACTION;
    Revision(state.released.0 - spared.clamp(0, spared_max))
}

/// The compacted revision as far as the leaves have its tombstones.
fn sweepable(state: &View) -> Revision {
    state.compacted.min(state.expanded_revision())
}

/// Advances a sweep by one step. Returns its initial parameters once it completes.
fn advance(
    sweep: &mut Option<SweepProgress>,
    state: &mut View,
    visits: SweepFlags,
    horizon: Revision,
    effort: u64,
) -> Option<SweepOptions> {
    let evictable = state.paged.as_ref().map_or(Revision(0), |_| horizon);
    let now = SweepOptions {
        visits,
        compacted: sweepable(state),
        evictable,
    };
    let SweepProgress { began, from } = sweep.take().unwrap_or(SweepProgress {
        began: now,
        from: Vec::new(),
    });
    // The leaves of a compacted deletion are removed, so sweeping them leaves no copy.
    let logged = state
        .range_tombstones
        .range(end_of(now.compacted)..)
        .map(|(_, tombstone)| tombstone);
    let pending = state.index.pending().iter().map(|pending| &pending.tombstone);
    let sharing: Vec<_> = logged.chain(pending).cloned().collect();
    let (freed, next) = state.index.sweep(
        &from,
        SweepOptions {
            visits: began.visits,
            evictable: evictable.max(began.evictable),
            ..now
        },
        &sharing,
        effort,
    );
    state.sizes.revisions -= freed.versions;
    state.sizes.bytes -= freed.bytes;
    state.dropped_bytes += freed.bytes;
    state.last_dropped = state.last_dropped.max(freed.last);
    *sweep = next.map(|from| SweepProgress { began, from });
    sweep.is_none().then_some(began)
}

/// Adopts the disk store's latest segments, and decides how much of the revision log to evict.
pub(crate) fn adopt_segments(state: &mut View) {
    let is_new = has_new_segments(state);
    let Some(paged) = state.paged.as_mut().filter(|_| is_new) else {
        return;
    };
    paged.segments = paged.pager.newest.load_full();
    // A range tombstone keeps the deleted values in memory, so it leaves the log as soon as it can.
    if let Some(((revision, _), _)) = state
        .range_tombstones
        .get_prev(&(paged.segments.revision, u32::MAX))
    {
        paged.evict_to = paged.evict_to.max(*revision);
    }
    let recent_bytes = paged.pager.paging.recent_bytes();
    if state.revlog_bytes >= recent_bytes {
        let positions = (state.revlog.start()..state.revlog.end()).rev();
        let mut bytes = 0;
        let last = positions
            .filter_map(|at| state.revlog.get(at))
            .enumerate()
            .find(|(kept, record)| {
                bytes += record.memory_bytes();
                bytes > recent_bytes / 4 || *kept == KEPT_RECORDS_MAX
            });
        if let Some((_, last)) = last {
            paged.evict_to = paged
                .evict_to
                .max(last.mod_revision().min(paged.segments.revision));
        }
    }
}

/// Drops a few compacted records that were waiting for a checkpoint and are now persisted.
pub(crate) fn release_some(state: &mut View) {
    release(state, RELEASED_PER_PUBLICATION_MAX);
}

/// Returns true if compaction or eviction work is pending.
pub(crate) fn has_leftovers(state: &View) -> bool {
    state.compaction_pending()
        || state.deletion_pending()
        || state.swept.skipped != SkippedLeaves::Swept
        || can_release(state)
        || has_new_segments(state)
        || has_superseded(state)
        || has_surplus(state)
}

/// Whether the revision log is too long or has a range tombstone, and only a checkpoint can shorten it.
pub(crate) fn needs_checkpoint(state: &View) -> bool {
    state.paged.as_ref().is_some_and(|paged| {
        let has_range_tombstone = state
            .range_tombstones
            .get_next(&end_of(paged.segments.revision))
            .is_some();
        (has_range_tombstone
            || state.revlog_bytes >= paged.pager.paging.revlog_bytes_max(state.sizes.live_bytes))
            && state.revision > paged.segments.revision
            && !has_new_segments(state)
            && !can_release(state)
    })
}

fn has_new_segments(state: &View) -> bool {
    state
        .paged
        .as_ref()
        .is_some_and(|paged| !Arc::ptr_eq(&paged.segments, &paged.pager.newest.load()))
}

/// Whether superseded versions are due for eviction. Waits for the revision log to drain, so that one sweep suffices.
fn has_superseded(state: &View) -> bool {
    state.paged.as_ref().is_some_and(|paged| {
        state.swept.superseded < paged.evict_to.min(state.released) && !can_release(state)
    })
}

fn has_surplus(state: &View) -> bool {
    state.swept.values < state.released && state.is_over_budget()
}

/// Returns true if the oldest record of the revision log is checkpointed, not needed by live watchers, and compacted or
/// evicted. Changes at the compacted revision do not count as compacted, because a watch may start there.
fn can_release(state: &View) -> bool {
    let (checkpointed, evict_to) = match &state.paged {
        Some(paged) => (paged.segments.revision, paged.evict_to),
        None => (Revision(state.checkpointed.load(Ordering::Relaxed)), Revision(0)),
    };
    let watched = Revision(state.watched.load(Ordering::Relaxed));
    let unneeded = evict_to.max(Revision(
        state.compacted.0 - i64::from(!Mutant::TombstoneDropped.is_planted()),
    ));
    let last = match Mutant::CompactsUnsaved.is_planted() {
        true => watched.min(unneeded),
        false => watched.min(unneeded).min(checkpointed),
    };
    state
        .revlog
        .get(state.revlog.start())
        .is_some_and(|record| record.mod_revision() <= last)
}

fn release(state: &mut View, records_max: usize) {
    for _ in 0..records_max {
        if !can_release(state) {
            return;
        }
        state.release_oldest();
    }
}
