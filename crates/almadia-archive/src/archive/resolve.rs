//! Resolves a time or a revision to a point in an archive.

use std::cmp::Reverse;
use std::fmt;

use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::JournalEvent;
use bytes::Bytes;

use super::Archive;
use super::catalog::{Catalog, Interval, Point};
use super::chunk::ChunkReader;
use super::format::{Content, Query};
use super::name::{Chunk, Position, Timeline};
use super::object::ReadError;
use crate::point::{self, format_time, now_ms};

/// Timelines that end within this interval of each other are considered concurrent, so neither is the newest.
const CONCURRENT_MS: u64 = 5000;

/// A requested point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The newest restorable point.
    Newest,
    /// The state immediately after this revision.
    Revision(i64),
    /// A Unix timestamp in milliseconds.
    Time(u64),
}

/// Criteria for choosing a timeline when resolving a target.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope {
    /// Restricts the search to the timeline with this number.
    pub timeline: Option<u32>,
    /// The cluster to prefer if several timelines contain the target.
    pub cluster_id: Option<u64>,
}

/// A match for the target in one timeline.
#[derive(Clone, Copy)]
struct Candidate {
    interval: Interval,
    point: Point,
    /// For a revision, the time at which it was written; 0 if unknown.
    written_ms: u64,
    /// Whether this is the timeline's first point, which may include events after the revision.
    is_first: bool,
}

impl Archive {
    /// Resolves the target to a restorable point.
    pub async fn resolve(&self, target: Target, scope: Scope) -> Result<Point, CommandError> {
        let timelines = self.catalog().timelines();
        if let Some(number) = scope
            .timeline
            .filter(|_| !timelines.iter().any(|one| scope.allows(*one)))
        {
            return Err(self.error_near(target, scope, format!("{self} has no timeline {number}")));
        }
        if target == Target::Newest {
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
    pub async fn substitute(&self, lost: Point, scope: Scope) -> Option<Point> {
        if self.catalog().route(lost).is_some() {
            return None;
        }
        let found = self.resolve(Target::Time(lost.time_ms), scope).await.ok()?;
        let point = lost.on(found.timeline);
        self.catalog()
            .route(point)
            .filter(|_| found.timeline.differs_in_settings(lost.timeline))
            .map(|_| point)
    }

    pub(super) fn error_near(&self, target: Target, scope: Scope, cause: String) -> CommandError {
        self.catalog().error_near(target, scope, cause)
    }

    /// Returns the newest point. Fails instead of returning an older one if a chunk is missing.
    async fn newest(&self, scope: Scope) -> Result<Point, CommandError> {
        let catalog = self.catalog();
        let mut intervals = catalog.intervals();
        intervals.retain(|interval| scope.allows(interval.first.timeline));
        scope.prefer(&mut intervals, |interval| interval.first.timeline);
        let newest = intervals
            .iter()
            .max_by_key(|one| catalog.recency(one.last.timeline));
        let Some(&newest @ Interval { first, last, .. }) = newest else {
            return Err(self.outside(Target::Newest, scope));
        };
        let is_after = |after: Point| after.timeline == last.timeline && after.mark() >= last.mark();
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
        let is_concurrent = |other: Point| {
            other.time_ms > first.time_ms && other.time_ms.abs_diff(last.time_ms) < CONCURRENT_MS
        };
        let is_rival =
            |other: &Point| other.timeline.cluster_id != last.timeline.cluster_id && is_concurrent(*other);
        if let Some(other) = intervals.iter().map(|other| other.last).find(is_rival) {
            return Err(self.ambiguous(Target::Newest, other, last, ""));
        }
        intervals.retain(|other| {
            other.meets(&newest) && (other.last.position() >= last.position() || is_concurrent(other.last))
        });
        intervals.push(newest);
        intervals.sort_by_key(|one| (Reverse(one.last.position()), one.last.timeline));
        let intervals = self.without_locked_copies(intervals).await;
        let ends = Vec::from_iter(intervals.iter().map(|interval| interval.last));
        let complete = self.most_complete(Target::Newest, &ends).await?;
        if complete.position() < ends[0].position() {
            return Err(self.ambiguous(
                Target::Newest,
                complete,
                ends[0],
                ", which is later but excludes more keys",
            ));
        }
        Ok(Point {
            time_ms: complete.time_ms.max(last.time_ms),
            ..complete
        })
    }

    /// Omits intervals that cannot be decrypted if another interval has the same history.
    async fn without_locked_copies(&self, mut intervals: Vec<Interval>) -> Vec<Interval> {
        for at in (0..intervals.len()).rev() {
            let one = intervals[at];
            if intervals.iter().any(|other| other.meets(&one)) && self.is_locked(one.first.timeline).await {
                intervals.remove(at);
            }
        }
        intervals
    }

    /// Returns the first point whose archived keys are a superset of those of every other point.
    async fn most_complete(&self, target: Target, points: &[Point]) -> Result<Point, CommandError> {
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
    async fn find_in(&self, interval: Interval, target: Target) -> Result<Candidate, (String, ReadError)> {
        let (catalog, first) = (self.catalog(), interval.first);
        if target == Target::Revision(first.revision) {
            let snapshot = catalog.base(first.timeline, first.position());
            return Ok(Candidate {
                interval,
                point: first,
                written_ms: snapshot.map_or(0, |snapshot| snapshot.written_ms),
                is_first: true,
            });
        }
        let chain = catalog.chain(first.timeline, first.mark());
        let chunk = chain.into_iter().find(|chunk| match target {
            Target::Revision(revision) => chunk.end.position.revision >= revision,
            Target::Time(time_ms) => chunk.end.time_ms > time_ms,
            Target::Newest => false,
        });
        let (mut point, mut written_ms) = (interval.last, 0);
        if let Some(chunk) = chunk {
            let read = async {
                ChunkReader::open(self, chunk)
                    .await?
                    .read(&Query::everything())
                    .await
            };
            let content = read.await.map_err(|error| (chunk.name(), error))?;
            let position = match target {
                Target::Revision(revision) => {
                    (written_ms, point.time_ms) = times_of_revision(&chunk, &content, revision);
                    after_revision(&chunk, &content, revision)
                }
                Target::Time(time_ms) => {
                    point.time_ms = time_ms;
                    at_time(&chunk, &content, time_ms)
                }
                Target::Newest => point.position(),
            };
            let position = position.max(first.position());
            (point.revision, point.sequence) = (position.revision, position.sequence);
        }
        Ok(Candidate {
            interval,
            point,
            written_ms,
            is_first: false,
        })
    }

    /// Picks a candidate. Ties go to the oldest timeline, so that adding a timeline does not change the result.
    async fn choose(
        &self,
        target: Target,
        scope: Scope,
        mut candidates: Vec<Candidate>,
    ) -> Result<Point, CommandError> {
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

    fn ambiguous(&self, target: Target, one: Point, other: Point, difference: &str) -> CommandError {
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
    pub(super) fn outside(&self, target: Target, scope: Scope) -> CommandError {
        let catalog = self.catalog();
        let mut intervals = catalog.intervals();
        intervals.retain(|interval| scope.allows(interval.first.timeline));
        let is_needed = |after: Point| {
            let head = catalog.head(after.timeline);
            let end = head.map_or(after, |head| Point::at(after.timeline, head.end));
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
    pub fn nearest(&self, target: Target, scope: Scope) -> Option<Point> {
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
    pub fn error_near(&self, target: Target, scope: Scope, cause: String) -> CommandError {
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

impl Target {
    /// Returns the signed distance from the target to the point, in revisions or milliseconds.
    fn offset(self, point: Point) -> i128 {
        match self {
            Self::Newest => 0,
            Self::Revision(revision) => i128::from(point.revision) - i128::from(revision),
            Self::Time(time_ms) => i128::from(point.time_ms) - i128::from(time_ms),
        }
    }

    fn is_in(self, interval: &Interval) -> bool {
        self.offset(interval.first) <= 0 && self.offset(interval.last) >= 0
    }
}

impl From<point::Target> for Target {
    /// Resolves an age against the local clock.
    fn from(target: point::Target) -> Self {
        match target {
            point::Target::Revision(revision) => Self::Revision(revision),
            _ => Self::Time(target.time_ms(now_ms()).unwrap_or(0)),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => f.write_str("the newest point"),
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time_ms) => write!(f, "the time {}", format_time((*time_ms).max(1))),
        }
    }
}

impl Scope {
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

impl Candidate {
    /// Whether both share a history: one was restored from the other's state, or only their settings differ.
    fn is_same_history(&self, other: &Self, target: Target) -> bool {
        let (one, two) = (self.point.timeline, other.point.timeline);
        if self.written_ms != 0 && other.written_ms != 0 {
            return self.written_ms == other.written_ms;
        }
        // A cluster that was restored to a revision of excluded keys has no record of that revision.
        if self.written_ms == other.written_ms && (self.is_first || other.is_first) {
            return one.is_related(two.cluster_id, two.lineage);
        }
        // Inside two timelines, an equal number of a revision without a time proves nothing.
        let is_comparable = self.is_first || other.is_first || matches!(target, Target::Time(_));
        self.interval.meets(&other.interval)
            || (is_comparable
                && one.cluster_id == two.cluster_id
                && self.point.revision == other.point.revision)
    }
}

/// The position right after a revision that ends in this chunk.
fn after_revision(chunk: &Chunk, content: &Content, revision: i64) -> Position {
    // The revocation of a lease and the deletion of its keys are one change.
    let made_revision = |event: &JournalEvent| {
        almadia_store::JournalEvent::decode(event.payload.clone()).is_some_and(|event| event.made_revision)
    };
    let mut events = content.events.iter();
    let last = events
        .rfind(|event| event.revision < revision || (event.revision == revision && made_revision(event)));
    Position::new(
        revision,
        last.map_or(chunk.start.position.sequence, |event| event.sequence),
    )
}

/// Returns a revision's timestamp (0 if not in the chunk), and the latest known timestamp up to that revision.
fn times_of_revision(chunk: &Chunk, content: &Content, revision: i64) -> (u64, u64) {
    let mut changes = content.changes.iter().map(|(_, change)| change);
    match changes.rfind(|change| change.revision <= revision && change.time_ms != 0) {
        Some(change) if change.revision == revision => (change.time_ms, change.time_ms),
        Some(change) => (0, change.time_ms),
        None => (0, chunk.start.time_ms),
    }
}

/// Returns the position just before the chunk's first change or event that is newer than `time_ms`.
fn at_time(chunk: &Chunk, content: &Content, time_ms: u64) -> Position {
    let mut changes = content.changes.iter().map(|(_, change)| change);
    let later = changes.find(|change| change.time_ms > time_ms);
    let revision = later.map_or(chunk.end.position.revision, |change| change.revision - 1);
    let mut events = content.events.iter();
    match events.find(|event| event.time_ms > time_ms || event.revision > revision) {
        Some(event) => Position::new(revision.min(event.revision), event.sequence - 1),
        None => Position::new(revision, chunk.end.position.sequence),
    }
}
