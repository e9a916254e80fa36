//! Selects the segments that are worth rewriting; `rewrite` does the work.
//!
//! A record is dead when no read at or after the compacted revision can see it. To count dead records per segment, the
//! disk store walks the in-memory index incrementally, and only after enough new garbage has accumulated. The cost is
//! therefore proportional to the amount of garbage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use almadia_command::Revision;
use almadia_disk::internal::VolumePlan;

use super::disk_store::{DiskStore, Options};
use super::error::StorageError;
use super::reserve;
use super::segment::SegmentInfo;
use crate::View;
use crate::bounds::{KeyBounds, UpperBound};

/// A segment is rewritten when more than 1/N of its bytes are dead. N ranges from the first value, while space is
/// plentiful, to the second on a full volume. See [`tolerated_share`].
const TOLERATED_SHARES: (u64, u64) = (2, 16);

/// Thresholds for starting a walk, as fractions of the tolerated garbage: the first for garbage created since the last
/// walk, the second for total garbage.
const NEW_GARBAGE_SHARE: u64 = 8;
const GARBAGE_SHARE_MIN: u64 = 4;

/// Tombstones that older segments still need may use 1/N of all bytes. Above that, the oldest segments are rewritten
/// even if they are mostly live, to remove the records that the tombstones hide.
const HELD_TOMBSTONES_SHARE: u64 = 4;

/// Approximate size of a record's header in a segment.
pub(super) const RECORD_OVERHEAD_BYTES: u64 = 13;

/// Preferred minimum number of adjacent segments in a merge, of which the largest may be at most half the total.
/// Otherwise a large segment would be rewritten for each small one. (As `merging_is_bounded` simulates, write
/// amplification up to a full segment is 4 with this rule and 21 without it.)
const MERGE_MIN: usize = 4;

/// Uncompressed size at which a segment is no longer merged, unless [`SEGMENTS_MANY`] segments are less than half full.
/// Each segment uses a file descriptor.
const MERGED_RAW_BYTES_MAX: u64 = 4 << 20;
const SEGMENTS_MANY: usize = 256;

/// Maximum number of segments per rewrite, because their space is freed only when it completes.
const REWRITTEN_MAX: usize = 16;

/// Per-segment garbage statistics.
#[derive(Debug, Default)]
pub(super) struct GarbageStats {
    /// Live bytes (before compression) by generation, for segments that have been counted.
    live: BTreeMap<u64, u64>,
    /// The compacted revision at which `live` was counted.
    counted_at: i64,
    /// Dead records that remained when the last walk ended.
    dead_then: u64,
    /// Bytes that the store had dropped when the last walk ended.
    dropped_then: u64,
    walk: Option<LivenessScan>,
}

/// An in-progress index scan that counts live bytes per segment.
#[derive(Debug)]
struct LivenessScan {
    /// The key at which the walk resumes.
    cursor: Vec<u8>,
    /// The compacted revision at the start of the walk. Later segments are not counted.
    began_at: i64,
    live: BTreeMap<u64, LiveRecords>,
}

/// The live records of one segment.
#[derive(Debug, Default)]
pub(super) struct LiveRecords {
    pub(super) count: u64,
    bytes: u64,
}

impl GarbageStats {
    /// Estimates the on-disk size of a segment's live records.
    pub(super) fn live_share(&self, segment: &SegmentInfo) -> u64 {
        segment.compressed_bytes(self.live_bytes(segment))
    }

    fn live_bytes(&self, segment: &SegmentInfo) -> u64 {
        self.live
            .get(&segment.generation)
            .copied()
            .unwrap_or(segment.counts.raw_bytes)
    }

    /// Estimates the uncompressed size of the records that a rewrite keeps: live ones and required tombstones.
    fn kept_bytes(&self, segments: &[SegmentInfo], at: usize) -> u64 {
        let segment = &segments[at];
        let holds_tombstones =
            segment.counts.tombstones > 0 && tombstones_needed_after(segments, at) < segment.last;
        self.live_bytes(segment)
            + if holds_tombstones {
                segment.counts.tombstone_bytes
            } else {
                0
            }
    }

    /// Estimates the free space that a rewrite of this segment needs.
    fn rewrite_bytes(&self, segments: &[SegmentInfo], at: usize) -> u64 {
        segments[at].compressed_bytes(self.kept_bytes(segments, at))
    }

    /// Whether the segment has only dead records and compacted tombstones. Once true, this cannot become stale.
    pub(super) fn has_no_live_record(&self, segment: &SegmentInfo) -> bool {
        segment.last < self.counted_at && self.live.get(&segment.generation) == Some(&0)
    }

    /// Cancels the current scan. It tracks segments by generation, so it would count a rewritten segment as all dead.
    pub(super) fn abandon_walk(&mut self) {
        self.walk = None;
    }

    /// Registers newly rewritten segments, which contain only live records and required tombstones.
    pub(super) fn note_rewritten(&mut self, old: &[SegmentInfo], new: &[SegmentInfo], compacted: i64) {
        old.iter().for_each(|segment| {
            self.live.remove(&segment.generation);
        });
        // What the rewrite dropped was dead.
        self.dead_then = self
            .dead_then
            .saturating_sub(records(old).saturating_sub(records(new)));
        for segment in new.iter().filter(|segment| segment.last <= compacted) {
            // The rewrite kept all changes of the compacted revision itself, tombstones too: a second rewrite would drop no more.
            let gone = if segment.last == compacted {
                0
            } else {
                segment.counts.tombstone_bytes
            };
            let live = segment.counts.raw_bytes - gone;
            self.live.insert(segment.generation, live);
        }
    }

    /// Selects adjacent segments to rewrite because of their dead records.
    fn worst(&self, segments: &[SegmentInfo], options: &Options, plan: &VolumePlan) -> Option<Range<usize>> {
        let share = tolerated_share(segments, plan.writable_bytes);
        let is_worth_it = |at: usize| {
            // A rewrite that does not fit fills the volume in vain. It is tried only for a segment that is mostly dead.
            let fits = self.fits_alone(segments, at, plan);
            self.has_more_garbage(segments, at, if fits { share } else { TOLERATED_SHARES.0 })
        };
        self.next_run(segments, options, plan, is_worth_it)
            .or_else(|| self.in_the_way(segments).map(|at| at..at + 1))
    }

    /// Whether a rewrite of this segment alone leaves some space for the WAL and checkpoints.
    pub(super) fn fits_alone(&self, segments: &[SegmentInfo], at: usize, plan: &VolumePlan) -> bool {
        self.rewrite_bytes(segments, at) <= plan.rewrite_bytes_max
    }

    /// Returns the oldest adjacent `eligible` segments that fit into the plan, up to about one segment of live
    /// bytes. If none fits, returns the closest fit.
    pub(super) fn next_run(
        &self,
        segments: &[SegmentInfo],
        options: &Options,
        plan: &VolumePlan,
        eligible: impl Fn(usize) -> bool,
    ) -> Option<Range<usize>> {
        let room_bytes = plan.background_bytes_max;
        let start = (0..segments.len())
            .filter(|at| eligible(*at))
            .min_by_key(|at| self.rewrite_bytes(segments, *at).saturating_sub(room_bytes))?;
        let mut live_bytes = self.rewrite_bytes(segments, start);
        let added = (start + 1..segments.len())
            .take(REWRITTEN_MAX - 1)
            .take_while(|at| {
                let is_full = live_bytes >= options.segment_bytes;
                live_bytes += self.rewrite_bytes(segments, *at);
                !is_full && live_bytes <= room_bytes && eligible(*at)
            });
        Some(start..start + 1 + added.count())
    }

    /// Returns true if a rewrite would drop more than 1/`share` of the bytes.
    fn has_more_garbage(&self, segments: &[SegmentInfo], at: usize, share: u64) -> bool {
        let raw_bytes = segments[at].counts.raw_bytes;
        raw_bytes.saturating_sub(self.kept_bytes(segments, at)) * share > raw_bytes
    }

    /// If too many tombstones are retained, returns the oldest segment with garbage that they hide.
    fn in_the_way(&self, segments: &[SegmentInfo]) -> Option<usize> {
        let is_held = |at: &usize| {
            let segment = &segments[*at];
            segment.last <= self.counted_at && tombstones_needed_after(segments, *at) < segment.last
        };
        let held: u64 = (0..segments.len())
            .filter(is_held)
            .map(|at| segments[at].counts.tombstone_bytes)
            .sum();
        let all: u64 = segments.iter().map(|segment| segment.counts.raw_bytes).sum();
        if held * HELD_TOMBSTONES_SHARE <= all {
            return None;
        }
        let is_dirty =
            |segment: &SegmentInfo| segment.last <= self.counted_at && segment.clean_at() < self.counted_at;
        segments.iter().position(is_dirty)
    }

    fn is_walk_due(
        &self,
        segments: &[SegmentInfo],
        view: &View,
        checkpointed: i64,
        writable_bytes: u64,
    ) -> bool {
        let share = tolerated_share(segments, writable_bytes);
        let records = records(segments);
        let dead = dead(segments, view, checkpointed);
        let are_many = dead > 0
            && dead >= records / share / GARBAGE_SHARE_MIN
            && dead
                >= self
                    .dead_then
                    .saturating_add(records / share / NEW_GARBAGE_SHARE)
                    .min(records);
        // A few large values among many small ones.
        let raw_bytes: u64 = segments.iter().map(|segment| segment.counts.raw_bytes).sum();
        // A later compaction also frees the tombstones of the revision at which the last walk counted.
        let expired_bytes =
            find_segment(segments, Revision(self.counted_at)).map_or(0, |it| it.counts.tombstone_bytes);
        let dropped_bytes = view.dropped_bytes.saturating_sub(self.dropped_then) + expired_bytes;
        let are_large = dropped_bytes > raw_bytes / share / GARBAGE_SHARE_MIN;
        view.compacted().0.min(checkpointed) > self.counted_at
            && (are_many || are_large || writable_bytes == 0)
    }
}

impl DiskStore {
    /// Performs one bounded step of garbage collection: counts dead records, rewrites segments with too many, merges
    /// small segments, and writes key files. Returns true if more work remains. A step that completes a rewrite also
    /// checkpoints `view`.
    ///
    /// # Errors
    /// On a disk error the rewrite is abandoned, the state is unchanged, and a later call starts over. An unreadable
    /// segment is first repaired from `view`; see [`DiskStore::scrub`].
    pub fn collect_garbage(&mut self, view: &View) -> Result<bool, StorageError> {
        self.free_unused();
        if view.applied().0 < self.current.applied.0 {
            return Ok(false);
        }
        let more = self.collect_piece(view);
        // After an error, too: waiting would free nothing, and a further compaction may leave segments that need no rewrite.
        if !matches!(more, Ok(true)) && view.reclaim_pending() && !view.compaction_pending() {
            return self.end_collection(view).and(more);
        }
        more
    }

    /// Records that the space of the last compaction has been reclaimed. If the volume is more than half full, removes
    /// the replaced segments without waiting for the next checkpoint.
    fn end_collection(&mut self, view: &View) -> Result<(), StorageError> {
        let mut removed = Ok(());
        if self.replaced_bytes() > 0 && !self.volume_plan().keeps_replaced_segments {
            removed = self.commit(self.current.clone());
        }
        if let Some(pager) = &self.pager {
            pager.reclaimed.store(view.compacted().0, Ordering::Relaxed);
        }
        Ok(removed?)
    }

    fn collect_piece(&mut self, view: &View) -> Result<bool, StorageError> {
        if self.rewrite.is_some() {
            return self.step_rewrite(view).map(|()| true);
        }
        if self.garbage.walk.is_some() {
            self.step_walk(view);
            return Ok(true);
        }
        let plan = self.make_room()?;
        let (options, writable_bytes) = (self.sized_options(), plan.writable_bytes);
        // A rewrite that frees space may use the reserve.
        let reserve_bytes = if writable_bytes == 0 {
            self.reserve_bytes()
        } else {
            0
        };
        let segments = &self.current.segments;
        let run = self
            .garbage
            .worst(segments, &options, &self.volume_plan_with(reserve_bytes))
            .or_else(|| merge_run(segments, &options, plan.background_bytes_max));
        let is_due = self
            .garbage
            .is_walk_due(segments, view, self.current.revision, writable_bytes);
        // A rewrite that keeps failing on a full volume must not prevent the count that finds a smaller one.
        if let Some(run) = run.filter(|_| !is_due || writable_bytes > 0) {
            let bytes: u64 = run
                .clone()
                .map(|at| self.garbage.rewrite_bytes(segments, at))
                .sum();
            if bytes > plan.rewrite_bytes_max && bytes < plan.free_bytes + reserve_bytes {
                reserve::give_up(self.disk.as_ref());
            }
            self.begin_rewrite(run, view);
            return Ok(true);
        }
        if is_due {
            // Segments of later checkpoints would be counted only in part.
            let began_at = view.compacted().0.min(self.current.revision);
            self.garbage.walk = Some(LivenessScan {
                cursor: vec![0],
                began_at,
                live: BTreeMap::new(),
            });
        }
        Ok(is_due || self.keep_key_files(view) || self.measure_tombstones(view))
    }

    /// Removes replaced segments if puts or the next rewrite may need their space. Returns the plan after that.
    pub(super) fn make_room(&mut self) -> Result<VolumePlan, StorageError> {
        let plan = self.free_and_plan();
        if self.replaced_bytes() <= plan.replaced_bytes_max {
            return Ok(plan);
        }
        self.commit(self.current.clone())?;
        Ok(self.free_and_plan())
    }

    /// Closes the replaced segments, and frees the range tombstones, that no view has any longer.
    pub(super) fn free_unused(&self) {
        if let Some(pager) = &self.pager {
            pager.free_unused();
        }
    }

    /// Returns the plan after closing the files that only hold space.
    pub(super) fn free_and_plan(&self) -> VolumePlan {
        self.free_unused();
        self.volume_plan()
    }

    /// Removes the segments that only the previous manifest references, if they exceed one full segment. The next
    /// checkpoint would remove them, but an idle member creates none.
    ///
    /// # Errors
    /// Fails on a disk error. The call may be retried.
    pub fn remove_replaced(&mut self) -> Result<(), StorageError> {
        if self.replaced_bytes() > self.options.segment_bytes {
            self.commit(self.current.clone())?;
        }
        Ok(())
    }

    /// Returns the size of the segments that only the previous manifest references.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let named: u64 = self.current.segments.iter().map(|segment| segment.bytes).sum();
        self.disk_bytes() - named
    }

    /// Advances the scan by a batch of keys. Each has at most one live version at or below the compacted revision.
    fn step_walk(&mut self, view: &View) {
        let Some(mut walk) = self.garbage.walk.take() else {
            return;
        };
        match self.count_live(view, &walk.cursor, &mut walk.live) {
            Some(next) => {
                walk.cursor = next;
                self.garbage.walk = Some(walk);
            }
            None => self.end_walk(walk, view),
        }
    }

    /// Adds one slice of the records that are live at the compacted revision to the counts of their segments, by
    /// generation. Returns the key at which the next slice starts.
    pub(super) fn count_live(
        &self,
        view: &View,
        start: &[u8],
        live: &mut BTreeMap<u64, LiveRecords>,
    ) -> Option<Vec<u8>> {
        let bounds = KeyBounds {
            start,
            end: UpperBound::Open,
        };
        let mut entries = view.index.forward(view.index.span(bounds));
        for entry in entries.by_ref().take(self.options.slice_keys) {
            if let Some(version) = entry.version_at(Some(view.compacted()))
                && let Some(segment) = find_segment(&self.current.segments, version.revision())
            {
                let live = live.entry(segment.generation).or_default();
                live.count += 1;
                live.bytes += version.encoded_len() + RECORD_OVERHEAD_BYTES;
            }
        }
        entries.next().map(|entry| entry.key())
    }

    fn end_walk(&mut self, mut walk: LivenessScan, view: &View) {
        let segments = &self.current.segments;
        // Watches need the tombstones of the compacted revision. An oversized segment consists mostly of its last revision.
        if let Some(segment) = find_segment(segments, view.compacted())
            && (segment.first == segment.last || segment.bytes / 2 > self.sized_options().segment_bytes)
        {
            walk.live.entry(segment.generation).or_default().bytes += segment.counts.tombstone_bytes;
        }
        // A segment that reaches beyond holds live records that the walk did not count.
        let judged = segments.iter().filter(|segment| segment.last <= walk.began_at);
        self.garbage.live = judged
            .map(|segment| {
                (
                    segment.generation,
                    walk.live.get(&segment.generation).map_or(0, |live| live.bytes),
                )
            })
            .collect();
        self.garbage.counted_at = walk.began_at;
        self.garbage.dropped_then = view.dropped_bytes;
        self.garbage.dead_then = dead(segments, view, self.current.revision);
    }
}

/// Returns N such that 1/N of a segment may be dead. The fraction roughly tracks the free space, so a full volume does
/// not retain reclaimable garbage. This costs more rewriting, but only while space is low.
fn tolerated_share(segments: &[SegmentInfo], free_bytes: u64) -> u64 {
    let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    (bytes / free_bytes.max(1))
        .saturating_add(1)
        .clamp(TOLERATED_SHARES.0, TOLERATED_SHARES.1)
}

/// Returns the revision up to which segment `at` can drop tombstones, because all older segments are clean.
pub(super) fn tombstones_needed_after(segments: &[SegmentInfo], at: usize) -> i64 {
    segments[..at]
        .iter()
        .map(SegmentInfo::clean_at)
        .min()
        .unwrap_or(i64::MAX)
}

fn records(segments: &[SegmentInfo]) -> u64 {
    segments.iter().map(|segment| segment.counts.records).sum()
}

/// Estimates the number of dead records on disk, assuming one record per revision since the checkpoint.
fn dead(segments: &[SegmentInfo], view: &View, checkpointed: i64) -> u64 {
    let newer = u64::try_from(view.revision().0 - checkpointed).unwrap_or(0);
    (records(segments) + newer).saturating_sub(view.sizes().revisions)
}

fn find_segment(segments: &[SegmentInfo], revision: Revision) -> Option<&SegmentInfo> {
    let at = segments.partition_point(|segment| segment.last < revision.0);
    segments.get(at).filter(|segment| segment.first <= revision.0)
}

/// Selects adjacent segments to merge if too many are small: the run that removes the most segments per byte written.
fn merge_run(segments: &[SegmentInfo], options: &Options, room_bytes: u64) -> Option<Range<usize>> {
    let small_max = options.segment_bytes / 2;
    let small = || segments.iter().filter(|segment| segment.bytes < small_max);
    let tiny = small().filter(|segment| segment.counts.raw_bytes < MERGED_RAW_BYTES_MAX);
    if tiny.count() <= options.small_segments_max && small().count() <= SEGMENTS_MANY {
        return None;
    }
    let bytes_max = options.segment_bytes.min(room_bytes);
    best_run(segments, bytes_max, |run, bytes| {
        run.len() >= MERGE_MIN && run.iter().all(|segment| segment.bytes <= bytes / 2)
    })
    .or_else(|| best_run(segments, bytes_max, |run, _| run.len() >= 2))
}

/// Returns the `eligible` run within `bytes_max` that writes the fewest bytes per removed segment.
fn best_run(
    segments: &[SegmentInfo],
    bytes_max: u64,
    eligible: impl Fn(&[SegmentInfo], u64) -> bool,
) -> Option<Range<usize>> {
    let mut best: Option<(Range<usize>, u64)> = None;
    for start in 0..segments.len() {
        let mut bytes = 0;
        for end in start + 1..=segments.len() {
            bytes += segments[end - 1].bytes;
            if bytes > bytes_max {
                break;
            }
            let removed = (end - start - 1) as u128;
            // Compared without division.
            let is_better = best.as_ref().is_none_or(|(run, other)| {
                u128::from(bytes) * (run.len() as u128 - 1) < u128::from(*other) * removed
            });
            if is_better && eligible(&segments[start..end], bytes) {
                best = Some((start..end, bytes));
            }
        }
    }
    best.map(|(run, _)| run)
}

#[cfg(test)]
mod tests {
    use super::super::segment::SegmentStats;
    use super::*;

    fn segment(at: usize, bytes: u64) -> SegmentInfo {
        let (first, generation) = (at as i64 * 10 + 2, at as u64 + 1);
        let counts = SegmentStats {
            records: 10,
            raw_bytes: bytes,
            tombstones: 2,
            tombstone_bytes: bytes / 4,
        };
        SegmentInfo {
            first,
            last: first + 9,
            generation,
            bytes,
            checksum: 0,
            counts,
            clean_to: 0,
        }
    }

    fn segments(bytes: &[u64]) -> Vec<SegmentInfo> {
        bytes
            .iter()
            .enumerate()
            .map(|(at, bytes)| segment(at, *bytes))
            .collect()
    }

    fn plan(free_bytes: u64) -> VolumePlan {
        let total_bytes = u64::MAX;
        VolumePlan::new(
            almadia_disk::Space {
                free_bytes,
                total_bytes,
            },
            0,
        )
    }

    fn options() -> Options {
        Options {
            segment_bytes: 1000,
            small_segments_max: 4,
            ..Options::default()
        }
    }

    /// A few small segments are tolerated. If there are too many, the cheapest run is merged.
    #[test]
    fn small_adjacent_segments_are_merged() {
        assert_eq!(
            merge_run(&segments(&[10, 10, 10, 10, 900, 900]), &options(), u64::MAX),
            None
        );
        assert_eq!(
            merge_run(&segments(&[400, 10, 10, 10, 10, 400]), &options(), u64::MAX),
            Some(1..5)
        );
        assert_eq!(
            merge_run(
                &segments(&[10, 900, 10, 900, 10, 900, 10, 900, 20, 30]),
                &options(),
                u64::MAX
            ),
            Some(8..10)
        );
    }

    #[test]
    fn rewrites_fit_into_the_free_space() {
        let small = segments(&[10; 6]);
        let merged = |room_bytes: u64| merge_run(&small, &options(), room_bytes);
        assert_eq!([60, 45, 19].map(merged), [Some(0..6), Some(0..4), None]);

        let mut dirty = segments(&[800, 400, 400, 400]);
        dirty
            .iter_mut()
            .for_each(|segment| segment.counts.tombstone_bytes = 0);
        let garbage = GarbageStats {
            live: BTreeMap::from([(1, 300), (2, 100), (3, 100), (4, 50)]),
            ..GarbageStats::default()
        };
        let rewritten = |room_bytes: u64| garbage.worst(&dirty, &options(), &plan(room_bytes * 4)).unwrap();
        assert_eq!(
            [550, 549, 299, 199, 0].map(rewritten),
            [0..4, 0..3, 1..4, 1..2, 3..4]
        );
    }

    /// Under a steady stream of small segments, the segment count and the write amplification stay bounded.
    #[test]
    fn merging_is_bounded() {
        let options = Options {
            segment_bytes: 64_000,
            small_segments_max: 12,
            ..Options::default()
        };
        let (mut all, mut written) = (Vec::new(), 0);
        for at in 0..5000 {
            all.push(segment(at, 100));
            while let Some(run) = merge_run(&all, &options, u64::MAX) {
                let bytes = all[run.clone()].iter().map(|segment| segment.bytes).sum();
                written += bytes;
                let merged = SegmentInfo {
                    bytes,
                    ..all[run.start]
                };
                all.splice(run, [merged]);
            }
            assert!(all.iter().filter(|segment| segment.bytes < 32_000).count() <= 12);
        }
        assert!(
            written < 5000 * 100 * 6,
            "each byte was written {} times",
            written / 500_000
        );
    }

    /// A segment keeps its tombstones while older segments may hold dead records, and then drops them.
    #[test]
    fn tombstones_are_kept_until_older_segments_are_clean() {
        let mut segments = segments(&[100, 100]);
        let mut garbage = GarbageStats {
            live: BTreeMap::from([(1, 60), (2, 30)]),
            counted_at: 30,
            ..GarbageStats::default()
        };
        assert_eq!(
            garbage.worst(&segments, &options(), &plan(u64::MAX)),
            None,
            "30 live and 25 held of 100"
        );
        segments[0].clean_to = 30;
        assert_eq!(garbage.worst(&segments, &options(), &plan(u64::MAX)), Some(1..2));
        segments[0].clean_to = 0;
        segments[1].counts.tombstone_bytes = 60;
        assert_eq!(
            garbage.worst(&segments, &options(), &plan(u64::MAX)),
            Some(0..1),
            "held tombstones are too many"
        );
        garbage.live.insert(1, 40);
        assert_eq!(garbage.worst(&segments, &options(), &plan(u64::MAX)), Some(0..1));
    }
}
