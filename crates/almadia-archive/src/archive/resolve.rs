//! Resolves a time or a revision to a point in an archive.

use std::cmp::Reverse;
use std::fmt;

use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::JournalEvent;
use bytes::Bytes;

use super::Archive;
use super::catalog::{Catalog, RestorableInterval, RestorePoint};
use super::chunk::ChunkReader;
use super::format::{ChangeQuery, ChunkContent};
use super::name::{Chunk, Timeline, TimelinePosition};
use super::object::ReadError;
use crate::point::{self, format_time, now_ms};

/// Timelines that end within this interval of each other are considered concurrent, so neither is the newest.
const CONCURRENT_MS: u64 = 5000;

/// A requested point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    /// The newest restorable point.
    Newest,
    /// The state immediately after this revision.
    Revision(i64),
    /// A Unix timestamp in milliseconds.
    Time(u64),
}

/// Criteria for choosing a timeline when resolving a target.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimelineFilter {
    /// Restricts the search to the timeline with this number.
    pub timeline: Option<u32>,
    /// The cluster to prefer if several timelines contain the target.
    pub cluster_id: Option<u64>,
}

/// A match for the target in one timeline.
#[derive(Clone, Copy)]
struct CandidatePoint {
    interval: RestorableInterval,
    point: RestorePoint,
    /// For a revision, the time at which it was written; 0 if unknown.
    written_ms: u64,
    /// Whether this is the timeline's first point, which may include events after the revision.
    is_first: bool,
}

impl Archive {
    /// Resolves the target to a restorable point.
    pub async fn resolve(
        &self,
        target: RestoreTarget,
        scope: TimelineFilter,
    ) -> Result<RestorePoint, CommandError> {
        let timelines = self.catalog().timelines();
        if let Some(number) = scope
            .timeline
            .filter(|_| !timelines.iter().any(|one| scope.allows(*one)))
        {
            return Err(self.error_near(target, scope, format!("{self} has no timeline {number}")));
        }
        if target == RestoreTarget::Newest {
            return self.newest(scope).await;
        }
        'plan: loop {
            let mut intervals = self.intervals();
            intervals.retain(|interval| scope.allows(interval.first.timeline) && target.is_in(interval));
            scope.prefer(&mut intervals, |interval| interval.first.timeline);
            let mut candidates = Vec::new();
            for interval in self.without_locked_copies(intervals).await {
                match self.find_in(interval, target).await {
                    Ok(candidate) => candidates.push(candidate),
                    Err((chunk, error)) => {
                        self.discard(chunk, error).await?;
                        continue 'plan;
                    }
                }
            }
            return self.choose(target, scope, candidates).await;
        }
    }

    /// Finds the same state in another timeline, if corruption has made a point unrestorable.
    pub async fn substitute(&self, lost: RestorePoint, scope: TimelineFilter) -> Option<RestorePoint> {
        if self.catalog().route(lost).is_some() {
            return None;
        }
        let found = self
            .resolve(RestoreTarget::Time(lost.time_ms), scope)
            .await
            .ok()?;
        let point = lost.on(found.timeline);
        self.catalog()
            .route(point)
            .filter(|_| found.timeline.differs_in_settings(lost.timeline))
            .map(|_| point)
    }

    pub(super) fn error_near(
        &self,
        target: RestoreTarget,
        scope: TimelineFilter,
        cause: String,
    ) -> CommandError {
        self.catalog().error_near(target, scope, cause)
    }

    /// Returns the newest point. Fails instead of returning an older one if a chunk is missing.
    async fn newest(&self, scope: TimelineFilter) -> Result<RestorePoint, CommandError> {
        let catalog = self.catalog();
        let mut intervals = catalog.intervals();
        intervals.retain(|interval| scope.allows(interval.first.timeline));
        scope.prefer(&mut intervals, |interval| interval.first.timeline);
        let newest = intervals
            .iter()
            .max_by_key(|one| catalog.recency(one.last.timeline));
        let Some(&newest @ RestorableInterval { first, last, .. }) = newest else {
            return Err(self.outside(RestoreTarget::Newest, scope));
        };
        let is_after = |after: RestorePoint| after.timeline == last.timeline && after.mark() >= last.mark();
        if let Some(hole) = catalog.holes().iter().find(|hole| is_after(hole.after)) {
            return Err(self.error_at(last, format!("{self}: {hole}")));
        }
        if catalog.head(last.timeline).is_none() {
            let number = last.timeline.number;
            return Err(self.error_at(
                last,
                format!("{self}: every chunk of timeline {number} is missing"),
            ));
        }
        let is_concurrent = |other: RestorePoint| {
            other.time_ms > first.time_ms && other.time_ms.abs_diff(last.time_ms) < CONCURRENT_MS
        };
        let is_rival = |other: &RestorePoint| {
            other.timeline.cluster_id != last.timeline.cluster_id && is_concurrent(*other)
        };
        if let Some(other) = intervals.iter().map(|other| other.last).find(is_rival) {
            return Err(self.ambiguous(RestoreTarget::Newest, other, last, ""));
        }
        intervals.retain(|other| {
            other.meets(&newest) && (other.last.position() >= last.position() || is_concurrent(other.last))
        });
        intervals.push(newest);
        intervals.sort_by_key(|one| (Reverse(one.last.position()), one.last.timeline));
        let intervals = self.without_locked_copies(intervals).await;
        let ends = Vec::from_iter(intervals.iter().map(|interval| interval.last));
        let complete = self.most_complete(RestoreTarget::Newest, &ends).await?;
        if complete.position() < ends[0].position() {
            return Err(self.ambiguous(
                RestoreTarget::Newest,
                complete,
                ends[0],
                ", which is later but excludes more keys",
            ));
        }
        Ok(RestorePoint {
            time_ms: complete.time_ms.max(last.time_ms),
            ..complete
        })
    }

    /// Omits intervals that cannot be decrypted if another interval has the same history.
    async fn without_locked_copies(&self, mut intervals: Vec<RestorableInterval>) -> Vec<RestorableInterval> {
        for at in (0..intervals.len()).rev() {
            let one = intervals[at];
            if intervals.iter().any(|other| other.meets(&one)) && self.is_locked(one.first.timeline).await {
                intervals.remove(at);
            }
        }
        intervals
    }

    /// Returns the first point whose archived keys are a superset of those of every other point.
    async fn most_complete(
        &self,
        target: RestoreTarget,
        points: &[RestorePoint],
    ) -> Result<RestorePoint, CommandError> {
        if let [only] = points {
            return Ok(*only);
        }
        let mut exclusions = Vec::new();
        for point in points {
            exclusions.push(self.excluded_at(*point).await?);
        }
        let is_excluded_by_all = |prefix: &Bytes| {
            exclusions
                .iter()
                .all(|others| others.iter().any(|other| prefix.starts_with(other)))
        };
        match exclusions
            .iter()
            .position(|own| own.iter().all(is_excluded_by_all))
        {
            Some(at) => Ok(points[at]),
            None => {
                let other = exclusions.iter().position(|other| *other != exclusions[0]);
                let other = points[other.expect("equal exclusions have a most complete one")];
                Err(self.ambiguous(target, points[0], other, ", which excludes other keys"))
            }
        }
    }

    /// Finds the target in an interval. The error identifies the chunk that could not be read.
    async fn find_in(
        &self,
        interval: RestorableInterval,
        target: RestoreTarget,
    ) -> Result<CandidatePoint, (String, ReadError)> {
        let (catalog, first) = (self.catalog(), interval.first);
        if target == RestoreTarget::Revision(first.revision) {
            let snapshot = catalog.base(first.timeline, first.position());
            return Ok(CandidatePoint {
                interval,
                point: first,
                written_ms: snapshot.map_or(0, |snapshot| snapshot.written_ms),
                is_first: true,
            });
        }
        let chain = catalog.chain(first.timeline, first.mark());
        let chunk = chain.into_iter().find(|chunk| match target {
            RestoreTarget::Revision(revision) => chunk.end.position.revision >= revision,
            RestoreTarget::Time(time_ms) => chunk.end.time_ms > time_ms,
            RestoreTarget::Newest => false,
        });
        let (mut point, mut written_ms) = (interval.last, 0);
        if let Some(chunk) = chunk {
            let read = async {
                ChunkReader::open(self, chunk)
                    .await?
                    .read(&ChangeQuery::everything())
                    .await
            };
            let content = read.await.map_err(|error| (chunk.name(), error))?;
            let position = match target {
                RestoreTarget::Revision(revision) => {
                    (written_ms, point.time_ms) = times_of_revision(&chunk, &content, revision);
                    after_revision(&chunk, &content, revision)
                }
                RestoreTarget::Time(time_ms) => {
                    point.time_ms = time_ms;
                    at_time(&chunk, &content, time_ms)
                }
                RestoreTarget::Newest => point.position(),
            };
            let position = position.max(first.position());
            (point.revision, point.sequence) = (position.revision, position.sequence);
        }
        Ok(CandidatePoint {
            interval,
            point,
            written_ms,
            is_first: false,
        })
    }

    /// Picks a candidate. Ties go to the oldest timeline, so that adding a timeline does not change the result.
    async fn choose(
        &self,
        target: RestoreTarget,
        scope: TimelineFilter,
        mut candidates: Vec<CandidatePoint>,
    ) -> Result<RestorePoint, CommandError> {
        candidates.sort_by_key(|one| one.is_first);
        let Some((best, others)) = candidates.split_first() else {
            return Err(self.outside(target, scope));
        };
        if let Some(other) = others.iter().find(|other| !best.is_same_history(other, target)) {
            return Err(self.ambiguous(target, best.point, other.point, ""));
        }
        // A restored cluster lacks the keys that its source excluded, whatever its own settings are.
        let copies = others.iter().filter(|other| other.interval.meets(&best.interval));
        let points = Vec::from_iter([best].into_iter().chain(copies).map(|one| one.point));
        self.most_complete(target, &points).await
    }

    fn ambiguous(
        &self,
        target: RestoreTarget,
        one: RestorePoint,
        other: RestorePoint,
        difference: &str,
    ) -> CommandError {
        let [one, other] = [one, other].map(|point| {
            let timeline = point.timeline;
            format!(
                "{point} of cluster {:016x} in timeline {}",
                timeline.cluster_id, timeline.number
            )
        });
        CommandError::failed(format!(
            "{target} is ambiguous in {self}: it is {one}, and {other}{difference}; choose one with --timeline"
        ))
    }

    /// The error for a target that no interval contains.
    pub(super) fn outside(&self, target: RestoreTarget, scope: TimelineFilter) -> CommandError {
        let catalog = self.catalog();
        let mut intervals = catalog.intervals();
        intervals.retain(|interval| scope.allows(interval.first.timeline));
        let is_needed = |after: RestorePoint| {
            let head = catalog.head(after.timeline);
            let end = head.map_or(after, |head| RestorePoint::at(after.timeline, head.end));
            scope.allows(after.timeline) && target.offset(after) < 0 && target.offset(end) >= 0
        };
        let lasts = intervals.iter().map(|interval| interval.last);
        let before = lasts
            .filter(|last| target.offset(*last) < 0)
            .max_by_key(|last| target.offset(*last));
        let firsts = intervals.iter().map(|interval| interval.first);
        let after = firsts
            .filter(|first| target.offset(*first) > 0)
            .min_by_key(|first| target.offset(*first));
        let hole = catalog.holes().into_iter().rfind(|hole| is_needed(hole.after));
        let cause = match (self.damage(), hole, before, after) {
            (Some(damage), ..) => damage,
            (_, Some(hole), ..) => format!("{self}: {hole}"),
            (.., Some(before), Some(after)) => {
                format!("{target} is in a gap of the archive {self}, between {before} and {after}")
            }
            (.., Some(_), None) => format!("{target} is after the end of the archive {self}"),
            (.., None, Some(_)) => format!("{target} is before the beginning of the archive {self}"),
            (.., None, None) => format!("{self}: the snapshot is missing, or is not finished yet"),
        };
        self.error_near(target, scope, cause)
    }
}

impl Catalog {
    /// Returns the interval endpoint closest to the target, preferring intervals within `scope`.
    pub fn nearest(&self, target: RestoreTarget, scope: TimelineFilter) -> Option<RestorePoint> {
        let intervals = self.intervals().into_iter();
        let points = intervals.flat_map(|interval| [interval.last, interval.first]);
        points.min_by_key(|point| {
            let recency = Reverse((self.recency(point.timeline), point.mark()));
            (
                !scope.allows(point.timeline),
                target.offset(*point).unsigned_abs(),
                recency,
            )
        })
    }

    /// Builds an error that reports the cause and the nearest restorable point.
    pub fn error_near(&self, target: RestoreTarget, scope: TimelineFilter, cause: String) -> CommandError {
        CommandError::failed(match self.nearest(target, scope) {
            Some(point) if self.timelines().len() > 1 => format!(
                "{cause}; the nearest restorable point is {point} in timeline {}",
                point.timeline.number
            ),
            Some(point) => format!("{cause}; the nearest restorable point is {point}"),
            None => format!("{cause}; the archive has no restorable point"),
        })
    }
}

impl RestoreTarget {
    /// Returns the signed distance from the target to the point, in revisions or milliseconds.
    fn offset(self, point: RestorePoint) -> i128 {
        match self {
            Self::Newest => 0,
            Self::Revision(revision) => i128::from(point.revision) - i128::from(revision),
            Self::Time(time_ms) => i128::from(point.time_ms) - i128::from(time_ms),
        }
    }

    fn is_in(self, interval: &RestorableInterval) -> bool {
        self.offset(interval.first) <= 0 && self.offset(interval.last) >= 0
    }
}

impl From<point::RequestedPoint> for RestoreTarget {
    /// Resolves an age against the local clock.
    fn from(target: point::RequestedPoint) -> Self {
        match target {
            point::RequestedPoint::Revision(revision) => Self::Revision(revision),
            _ => Self::Time(target.time_ms(now_ms()).unwrap_or(0)),
        }
    }
}

impl fmt::Display for RestoreTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => f.write_str("the newest point"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time_ms) => write!(f, "the time {}", format_time((*time_ms).max(1))),
        }
    }
}

impl TimelineFilter {
    /// Whether the timeline may be used.
    pub fn allows(self, timeline: Timeline) -> bool {
        self.timeline.is_none_or(|number| number == timeline.number)
    }

    fn prefer<T>(self, choices: &mut Vec<T>, timeline: impl Fn(&T) -> Timeline) {
        let is_preferred = |choice: &T| Some(timeline(choice).cluster_id) == self.cluster_id;
        if choices.iter().any(is_preferred) {
            choices.retain(is_preferred);
        }
    }
}

impl CandidatePoint {
    /// Whether both share a history: one was restored from the other's state, or only their settings differ.
    fn is_same_history(&self, other: &Self, target: RestoreTarget) -> bool {
        let (one, two) = (self.point.timeline, other.point.timeline);
        // Two jobs see one revision of etcd at different times.
        if one.is_etcd() || two.is_etcd() {
            return self.interval.meets(&other.interval);
        }
        if self.written_ms != 0 && other.written_ms != 0 {
            return self.written_ms == other.written_ms;
        }
        // A cluster that was restored to a revision of excluded keys has no record of that revision.
        if self.written_ms == other.written_ms && (self.is_first || other.is_first) {
            return one.is_related(two.cluster_id, two.lineage);
        }
        // Inside two timelines, an equal number of a revision without a time proves nothing.
        let is_comparable = self.is_first || other.is_first || matches!(target, RestoreTarget::Time(_));
        self.interval.meets(&other.interval)
            || (is_comparable
                && one.cluster_id == two.cluster_id
                && self.point.revision == other.point.revision)
    }
}

/// The position right after a revision that ends in this chunk.
fn after_revision(chunk: &Chunk, content: &ChunkContent, revision: i64) -> TimelinePosition {
    // The revocation of a lease and the deletion of its keys are one change.
    let made_revision = |event: &JournalEvent| {
        almadia_store::JournalEvent::decode(event.payload.clone()).is_some_and(|event| event.made_revision)
    };
    let mut events = content.events.iter();
    let last = events
        .rfind(|event| event.revision < revision || (event.revision == revision && made_revision(event)));
    TimelinePosition::new(
        revision,
        last.map_or(chunk.start.position.sequence, |event| event.sequence),
    )
}

/// Returns a revision's timestamp (0 if not in the chunk), and the latest known timestamp up to that revision.
fn times_of_revision(chunk: &Chunk, content: &ChunkContent, revision: i64) -> (u64, u64) {
    let mut changes = content.changes.iter().map(|(_, change)| change);
    match changes.rfind(|change| change.revision <= revision && change.time_ms != 0) {
        Some(change) if change.revision == revision => (change.time_ms, change.time_ms),
        Some(change) => (0, change.time_ms),
        None => (0, chunk.start.time_ms),
    }
}

/// Returns the position just before the chunk's first change or event that is newer than `time_ms`.
fn at_time(chunk: &Chunk, content: &ChunkContent, time_ms: u64) -> TimelinePosition {
    let mut changes = content.changes.iter().map(|(_, change)| change);
    let later = changes.find(|change| change.time_ms > time_ms);
    let revision = later.map_or(chunk.end.position.revision, |change| change.revision - 1);
    let mut events = content.events.iter();
    match events.find(|event| event.time_ms > time_ms || event.revision > revision) {
        Some(event) => TimelinePosition::new(revision.min(event.revision), event.sequence - 1),
        None => TimelinePosition::new(revision, chunk.end.position.sequence),
    }
}
