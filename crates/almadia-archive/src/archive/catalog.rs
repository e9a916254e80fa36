//! Derives chains, restorable intervals and missing chunks from the names of an archive's objects.
//!
//! Chunks may overlap in any way: a merged chunk covers smaller ones, and two jobs may use different boundaries.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use almadia_client::error::CommandError;

use super::name::{Chunk, NAME_PREFIX, Snapshot, TimedPosition, Timeline, TimelinePosition};
use crate::location::BackupLocation;
use crate::point::format_point;

/// The objects of an archive, each kind sorted by timeline and then by position.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Catalog {
    /// The snapshots of all timelines.
    pub snapshots: Vec<Snapshot>,
    /// The chunks of all timelines.
    pub chunks: Vec<Chunk>,
}

/// A cluster state, identified by its last revision and journal event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The timeline that contains the point.
    pub timeline: Timeline,
    /// The last revision.
    pub revision: i64,
    /// The sequence number of the last journal event.
    pub sequence: u64,
    /// The cluster time.
    pub time_ms: u64,
}

/// A range in which every point from `first` to `last` can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorableInterval {
    /// The oldest restorable point.
    pub first: RestorePoint,
    /// The newest restorable point.
    pub last: RestorePoint,
    /// Total size of the interval's snapshots and of one chain of chunks.
    pub bytes: u64,
}

/// A gap in a timeline that no chunk covers. Its `Display` output is used in error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimelineGap {
    /// The last point before the missing changes.
    pub after: RestorePoint,
    /// The start of the next object.
    pub until: RestorePoint,
}

impl Catalog {
    /// Builds the catalog by listing the archive folder.
    pub async fn load(folder: &BackupLocation) -> Result<Self, CommandError> {
        Ok(Self::of(folder.files(NAME_PREFIX).await?))
    }

    /// Builds a catalog from object names and sizes, ignoring unrecognized names.
    pub fn of(files: impl IntoIterator<Item = (String, u64)>) -> Self {
        let mut catalog = Self::default();
        for (name, bytes) in files {
            catalog.chunks.extend(Chunk::parse(&name, bytes));
            catalog.snapshots.extend(Snapshot::parse(&name, bytes));
        }
        catalog.snapshots.sort_unstable();
        let chunks = &mut catalog.chunks;
        chunks.sort_unstable_by_key(|chunk| (chunk.timeline, chunk.start, Reverse(chunk.end), *chunk));
        catalog
    }

    /// Removes the matching objects from the catalog.
    pub(super) fn remove(&mut self, is_removed: impl Fn(&str) -> bool) {
        self.snapshots.retain(|snapshot| !is_removed(&snapshot.name()));
        self.chunks.retain(|chunk| !is_removed(&chunk.name()));
    }

    /// Returns all timelines that contain at least one object.
    pub fn timelines(&self) -> BTreeSet<Timeline> {
        let of_chunks = self.chunks.iter().map(|chunk| chunk.timeline);
        let of_snapshots = self.snapshots.iter().map(|snapshot| snapshot.timeline);
        of_chunks.chain(of_snapshots).collect()
    }

    pub(crate) fn chunks_of(&self, timeline: Timeline) -> &[Chunk] {
        let start = self.chunks.partition_point(|chunk| chunk.timeline < timeline);
        &self.chunks[start..self.chunks.partition_point(|chunk| chunk.timeline <= timeline)]
    }

    /// The snapshots of one timeline.
    pub fn snapshots_of(&self, timeline: Timeline) -> &[Snapshot] {
        let start = self.snapshots.partition_point(|one| one.timeline < timeline);
        &self.snapshots[start..self.snapshots.partition_point(|one| one.timeline <= timeline)]
    }

    /// Returns the chunk with the latest end position.
    pub fn head(&self, timeline: Timeline) -> Option<Chunk> {
        let chunks = self.chunks_of(timeline).iter();
        chunks.max_by_key(|chunk| chunk.end).copied()
    }

    /// The start and the end of a timeline's chunks, whether or not they are restorable.
    pub(super) fn extent(&self, timeline: Timeline) -> Option<(RestorePoint, RestorePoint)> {
        let (start, end) = (self.chunks_of(timeline).first()?.start, self.head(timeline)?.end);
        Some((RestorePoint::at(timeline, start), RestorePoint::at(timeline, end)))
    }

    /// Returns the most recently written timeline.
    pub fn newest_timeline(&self) -> Option<Timeline> {
        self.timelines()
            .into_iter()
            .max_by_key(|timeline| self.recency(*timeline))
    }

    /// The retention clock of the archive.
    pub fn clock_ms(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.clock_ms).max().unwrap_or(0)
    }

    /// Returns a key that sorts timelines by last write. Cluster time is unsuitable because a restore can rewind it.
    pub fn recency(&self, timeline: Timeline) -> (u64, u32) {
        let clocks = self.chunks_of(timeline).iter().map(|chunk| chunk.clock_ms);
        let of_snapshots = self.snapshots_of(timeline).iter().map(|one| one.clock_ms);
        (clocks.chain(of_snapshots).max().unwrap_or(0), timeline.number)
    }

    /// Returns the shortest sequence of chunks that extends as far as possible from `from`.
    pub fn chain(&self, timeline: Timeline, from: TimedPosition) -> Vec<Chunk> {
        let mut chunks = self.chunks_of(timeline).iter().peekable();
        let (mut chain, mut reached) = (Vec::new(), from);
        loop {
            let linked =
                std::iter::from_fn(|| chunks.next_if(|chunk| chunk.start.position <= reached.position));
            let Some(next) = linked
                .max_by_key(|chunk| chunk.end)
                .filter(|chunk| chunk.end > reached)
            else {
                return chain;
            };
            reached = next.end;
            chain.push(*next);
        }
    }

    /// Returns the chunks that cover the changes in `(from, to]`, or `None` if a chunk is missing.
    pub fn path(
        &self,
        timeline: Timeline,
        from: TimelinePosition,
        to: TimelinePosition,
    ) -> Option<Vec<Chunk>> {
        if from >= to {
            return Some(Vec::new());
        }
        let from = TimedPosition {
            position: from,
            time_ms: u64::MAX,
        };
        let mut chain = self.chain(timeline, from);
        chain.truncate(chain.iter().position(|chunk| chunk.end.position >= to)? + 1);
        Some(chain)
    }

    /// The newest snapshot from which `to` can be restored.
    pub fn base(&self, timeline: Timeline, to: TimelinePosition) -> Option<Snapshot> {
        let mut snapshots = self.snapshots_of(timeline).iter();
        let snapshot = snapshots.rfind(|snapshot| snapshot.mark.position <= to)?;
        self.path(timeline, snapshot.mark.position, to).map(|_| *snapshot)
    }

    /// The restorable intervals, by timeline and then oldest first.
    pub fn intervals(&self) -> Vec<RestorableInterval> {
        let continued = self.timelines().into_iter().filter_map(|timeline| {
            let start = self.predecessor(timeline)?;
            self.route(start).map(|_| (timeline, start.mark(), 0))
        });
        let snapshots = self
            .snapshots
            .iter()
            .map(|one| (one.timeline, one.mark, one.bytes));
        let mut intervals: Vec<RestorableInterval> = Vec::new();
        for (timeline, mark, bytes) in continued.chain(snapshots).collect::<BTreeSet<_>>() {
            match intervals.last_mut() {
                Some(known) if known.last.timeline == timeline && mark.position <= known.last.position() => {
                    known.bytes += bytes;
                }
                _ => {
                    let chain = self.chain(timeline, mark);
                    intervals.push(RestorableInterval {
                        first: RestorePoint::at(timeline, mark),
                        last: RestorePoint::at(timeline, chain.last().map_or(mark, |chunk| chunk.end)),
                        bytes: bytes + chain.iter().map(|chunk| chunk.bytes).sum::<u64>(),
                    });
                }
            }
        }
        intervals
    }

    /// The holes after the first restorable point of each timeline. Chunks before it are not needed.
    pub fn holes(&self) -> Vec<TimelineGap> {
        let (mut holes, mut firsts) = (Vec::new(), self.intervals());
        firsts.dedup_by_key(|interval| interval.first.timeline);
        for RestorableInterval { first, .. } in firsts {
            let (timeline, mut reached) = (first.timeline, first.mark());
            let snapshots = self.snapshots_of(timeline).iter().map(|one| (one.mark, one.mark));
            let chunks = self.chunks_of(timeline).iter().map(|one| (one.start, one.end));
            for (start, end) in chunks.chain(snapshots).collect::<BTreeSet<_>>() {
                if start.position > reached.position {
                    holes.push(TimelineGap {
                        after: RestorePoint::at(timeline, reached),
                        until: RestorePoint::at(timeline, start),
                    });
                }
                reached = reached.max(end);
            }
        }
        holes
    }

    /// Returns the redundant chunks, each of which is fully covered by another chunk. The result never includes the
    /// covering chunk, or an empty chunk that marks the end of its timeline.
    pub fn covered(&self) -> Vec<Chunk> {
        let mut covered = Vec::new();
        for chunks in self.chunks.chunk_by(|a, b| a.timeline == b.timeline) {
            let (last, mut reached) = (chunks.iter().map(|chunk| chunk.end).max(), None);
            for chunk in chunks {
                if Some(chunk.end) <= reached && Some(chunk.start) != last {
                    covered.push(*chunk);
                }
                reached = reached.max(Some(chunk.end));
            }
        }
        covered
    }
}

impl RestorePoint {
    /// Returns the point at `mark`, rounded down to the last complete revision.
    pub fn at(timeline: Timeline, mark: TimedPosition) -> Self {
        Self {
            timeline,
            revision: mark.position.revision,
            sequence: mark.position.sequence,
            // Inside a revision, the mark has that revision's time.
            time_ms: mark.time_ms.saturating_sub(u64::from(mark.position.sub > 0)),
        }
    }

    /// The position within the timeline.
    pub fn position(self) -> TimelinePosition {
        TimelinePosition::new(self.revision, self.sequence)
    }

    /// Returns the equivalent point in another timeline of the same branch.
    pub(super) fn on(self, timeline: Timeline) -> Self {
        Self { timeline, ..self }
    }

    /// Returns the point's position and time.
    pub fn mark(self) -> TimedPosition {
        TimedPosition {
            position: self.position(),
            time_ms: self.time_ms,
        }
    }
}

impl fmt::Display for RestorePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_point(self.revision, self.time_ms))
    }
}

impl fmt::Display for TimelineGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { after, until } = self;
        let number = after.timeline.number;
        write!(
            f,
            "a chunk of timeline {number} is missing, with the changes between {after} and {until}"
        )
    }
}
