//! Derives timeline relationships and restore routes from object names.

use super::catalog::{Catalog, RestorableInterval, RestorePoint};
use super::name::{Chunk, Snapshot, Timeline};

/// The relationship of an interval to the preceding intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntervalTransition {
    /// No interval precedes this one.
    First,
    /// The same history, archived with different excluded prefixes or recipients.
    Settings,
    /// Changes are missing before this interval.
    Gap,
    /// The cluster was rolled back: it kept its ID but reuses revision numbers.
    Rollback,
    /// The cluster was restored: it has a different ID but the same lineage.
    Restore,
    /// The previous interval belongs to another cluster.
    OtherCluster,
}

/// A base snapshot and the changes to replay on top of it to reach a point.
#[derive(Debug)]
pub(super) struct RestoreRoute {
    pub base: Snapshot,
    /// The start and end of the changes to replay from each timeline.
    pub legs: Vec<(RestorePoint, RestorePoint)>,
}

impl Catalog {
    /// Returns the point in an earlier timeline from which this one continues after a settings change.
    pub(super) fn predecessor(&self, timeline: Timeline) -> Option<RestorePoint> {
        let start = self.chunks_of(timeline).first()?.start;
        let has_start = |chunk: &&Chunk| {
            chunk.timeline.number < timeline.number
                && chunk.timeline.differs_in_settings(timeline)
                && (chunk.start.position..=chunk.end.position).contains(&start.position)
                && (chunk.start.time_ms..=chunk.end.time_ms).contains(&start.time_ms)
        };
        let chunk = self.chunks.iter().rfind(has_start)?;
        (start.position.sub == 0).then(|| RestorePoint::at(chunk.timeline, start))
    }

    /// Returns the shortest route to a point. It starts in the predecessor if the point precedes the first snapshot.
    pub(super) fn route(&self, to: RestorePoint) -> Option<RestoreRoute> {
        if let Some(base) = self.base(to.timeline, to.position()) {
            return Some(RestoreRoute::direct(base, to));
        }
        let start = self
            .predecessor(to.timeline)
            .filter(|start| start.position() <= to.position())?;
        self.path(to.timeline, start.position(), to.position())?;
        let mut route = self.route(start)?;
        route.legs.push((start.on(to.timeline), to));
        Some(route)
    }

    /// Returns a route that does not change when more snapshots are taken at `to`, as happens on an idle cluster.
    pub(super) fn stable_route(&self, to: RestorePoint) -> Option<RestoreRoute> {
        let (snapshots, position) = (self.snapshots_of(to.timeline), to.position());
        let (earlier, later) =
            snapshots.split_at(snapshots.partition_point(|one| one.mark.position < position));
        let before = earlier
            .last()
            .filter(|one| self.path(to.timeline, one.mark.position, position).is_some());
        match before.or(later.first().filter(|one| one.mark.position == position)) {
            Some(base) => Some(RestoreRoute::direct(*base, to)),
            None => self.route(to),
        }
    }
}

impl RestoreRoute {
    fn direct(base: Snapshot, to: RestorePoint) -> Self {
        let legs = vec![(RestorePoint::at(base.timeline, base.mark), to)];
        Self { base, legs }
    }
}

impl Timeline {
    /// Returns true if both timelines belong to one cluster but differ in excluded prefixes or recipients.
    pub fn differs_in_settings(self, other: Self) -> bool {
        (self.cluster_id, self.lineage) == (other.cluster_id, other.lineage)
            && self.settings != other.settings
    }
}

impl RestorableInterval {
    /// Whether jobs with different settings have archived a common point. Equal positions alone are not sufficient: a
    /// cluster that was rolled back repeats them at later times.
    pub(super) fn meets(&self, other: &Self) -> bool {
        let reaches = |last: RestorePoint, first: RestorePoint| {
            last.position() >= first.position() && last.time_ms >= first.time_ms
        };
        self.first.timeline.differs_in_settings(other.first.timeline)
            && reaches(self.last, other.first)
            && reaches(other.last, self.first)
    }
}

impl IntervalTransition {
    /// Returns the transition into each interval. The intervals must be ordered as by [`Catalog::intervals`].
    pub fn of_each(intervals: &[RestorableInterval]) -> Vec<Self> {
        let mut branch_start = 0;
        let transition = |(at, interval)| {
            let transition = Self::after(&intervals[branch_start..at], interval);
            if transition.starts_branch() {
                branch_start = at;
            }
            transition
        };
        intervals.iter().enumerate().map(transition).collect()
    }

    /// Whether this transition starts a new branch. Within a branch, equal positions denote equal states.
    pub(super) fn starts_branch(self) -> bool {
        !matches!(self, Self::Settings | Self::Gap)
    }

    fn after(branch: &[RestorableInterval], next: &RestorableInterval) -> Self {
        let timeline = next.first.timeline;
        let is_repeated = |earlier: &RestorableInterval| {
            earlier.last.position() > next.first.position()
                && (earlier.first.timeline.settings == timeline.settings
                    || earlier.first.time_ms <= next.last.time_ms)
        };
        match branch.last().map(|before| before.last.timeline) {
            None => Self::First,
            Some(before) if before.lineage != timeline.lineage => Self::OtherCluster,
            Some(before) if timeline.is_etcd() && before.cluster_id != timeline.cluster_id => {
                Self::OtherCluster
            }
            Some(before) if before.cluster_id != timeline.cluster_id => Self::Restore,
            Some(before) if before == timeline => Self::Gap,
            _ if branch.iter().any(|earlier| earlier.meets(next)) => Self::Settings,
            _ if branch.iter().any(is_repeated) => Self::Rollback,
            _ => Self::Gap,
        }
    }
}
