//! Reads the history from an archive, and says where the archive lacks some of it.

use std::ops::ControlFlow;

use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::KeyChange;
use almadia_proto::mvccpb::KeyValue;

use super::previous::LatestVersions;
use super::selection::overlaps;
use super::{Item, Point, Query, Visitor};
use crate::archive::{self, Archive, Interval, Scope, Timeline};
use crate::history::diff::printable;
use crate::point::{Target, now_ms};

/// A notice names the end of an archive that is older than this.
const STALE_MS: u64 = 60_000;

/// An archive, and the part of it that a command may use.
pub(crate) struct ArchivedHistory {
    pub(super) archive: Archive,
    /// Oldest first.
    intervals: Vec<Interval>,
    scope: Scope,
}

impl ArchivedHistory {
    pub(crate) fn new(archive: Archive, timeline: Option<u32>) -> Result<Self, CommandError> {
        let mut intervals = archive.intervals();
        if let Some(number) = timeline {
            intervals.retain(|interval| interval.first.timeline.number == number);
            if intervals.is_empty() {
                return Err(CommandError::failed(format!(
                    "the archive has no timeline {number}; 'almadia backup list' shows its timelines"
                )));
            }
        }
        let scope = Scope {
            timeline,
            cluster_id: None,
        };
        Ok(Self {
            archive,
            intervals,
            scope,
        })
    }

    pub(crate) fn restrict_to(&mut self, cluster_id: u64, lineage: u64) -> Result<(), CommandError> {
        self.archive.check_cluster(cluster_id, lineage)?;
        let is_related = |timeline: Timeline| {
            timeline.cluster_id == cluster_id || lineage != 0 && timeline.lineage == lineage
        };
        self.intervals
            .retain(|interval| is_related(interval.first.timeline));
        self.scope.cluster_id = Some(cluster_id);
        Ok(())
    }

    pub(super) fn end(&self) -> Option<i64> {
        let is_own = |last: &archive::Point| Some(last.timeline.cluster_id) == self.scope.cluster_id;
        let lasts = self.intervals.iter().map(|interval| interval.last);
        lasts.filter(is_own).map(|last| last.revision).max()
    }

    pub(crate) async fn resolve(&self, target: Target, timeline: Option<u32>) -> Result<Point, CommandError> {
        let scope = Scope {
            timeline: timeline.or(self.scope.timeline),
            ..self.scope
        };
        let point = self.archive.resolve(absolute(target), scope).await?;
        if !self
            .intervals
            .iter()
            .any(|interval| interval.first.timeline == point.timeline)
        {
            return Err(CommandError::failed(format!(
                "{point} belongs to another cluster ({:x}); 'almadia backup list' shows the restorable intervals",
                point.timeline.cluster_id
            )));
        }
        // Names cannot tell the cluster that this one was restored from from a copy of this one, such as a test cluster.
        let timeline = point.timeline;
        if self.scope.timeline.is_none() && self.scope.cluster_id.is_some_and(|id| id != timeline.cluster_id)
        {
            return Err(CommandError::failed(format!(
                "{point} belongs to another cluster ({:x}) of the same origin; if this cluster was restored from it, \
                 add --timeline {}",
                timeline.cluster_id, timeline.number
            )));
        }
        Ok(Point {
            revision: point.revision,
            time_ms: point.time_ms,
            archived: Some(point),
        })
    }

    pub(super) async fn nearest(&self, target: Target) -> Option<String> {
        if let Ok(point) = self.resolve(target, None).await {
            return point.archived.map(|point| point.to_string());
        }
        Some(
            self.archive
                .catalog()
                .nearest(absolute(target), self.scope)?
                .to_string(),
        )
    }

    pub(super) async fn changes(&self, query: &Query, visit: Visitor<'_>) -> Result<(), CommandError> {
        let since_ms = query.since_ms.unwrap_or(0);
        if since_ms == 0 && query.first_revision == 0 {
            self.archive.check_complete()?;
        }
        let ends_before = |point: archive::Point| {
            query.until_ms.is_some_and(|until_ms| until_ms < point.time_ms)
                || query.last_revision < point.revision
        };
        let mut before: Option<archive::Point> = None;
        for mut interval in self.intervals.iter().copied() {
            let (first, last) = (interval.first, interval.last);
            let same_cluster =
                before.filter(|before| before.timeline.cluster_id == first.timeline.cluster_id);
            match same_cluster.filter(|before| before.position() >= first.position()) {
                // Two jobs with different settings have archived the same changes.
                Some(before) if before.position() >= last.position() => continue,
                Some(before) => {
                    interval.first = archive::Point {
                        timeline: first.timeline,
                        ..before
                    }
                }
                None if since_ms >= first.time_ms.max(1) || query.first_revision > first.revision => {}
                None if before.is_some_and(ends_before) => {}
                None => notify(visit, missing_between(before, first))?,
            }
            before = Some(last);
            let is_outside = ends_before(interval.first)
                || since_ms > last.time_ms
                || query.first_revision > last.revision;
            if !is_outside && self.interval_changes(&interval, query, visit).await?.is_break() {
                return Ok(());
            }
        }
        let stale = before.filter(|last| !ends_before(*last) && last.time_ms + STALE_MS < now_ms());
        notify(visit, stale.map(|last| format!("the archive ends at {last}")))
    }

    async fn interval_changes(
        &self,
        interval: &Interval,
        query: &Query,
        visit: Visitor<'_>,
    ) -> Result<ControlFlow<()>, CommandError> {
        let _ = visit(Item::Timeline(interval.first.timeline.number))?;
        let excluded = self.archive.excluded(interval.first.timeline).await?;
        let excluded = excluded
            .iter()
            .filter(|prefix| query.keys.as_ref().is_some_and(|keys| overlaps(keys, prefix)));
        let excluded = Vec::from_iter(excluded.map(|prefix| printable(prefix))).join(", ");
        if !excluded.is_empty() {
            let _ = visit(Item::Notice(&format!(
                "the archive excludes the keys under {excluded}"
            )))?;
        }
        let (from, to) = self.bounds(interval, query).await?;
        let wanted = archive::Query {
            ranges: Vec::from_iter(query.keys.clone()),
            events: query.events,
        };
        let mut changes = self.archive.changes(from, to, &wanted);
        let (mut latest, mut has_read_start) = (LatestVersions::default(), false);
        while let Some(item) = changes.next().await? {
            let flow = match item {
                archive::Item::Event(event) => visit(Item::Event(&event))?,
                archive::Item::Revision(mut revision) => {
                    for change in revision.changes.iter_mut().filter(|_| query.previous) {
                        // The state at the start costs a whole snapshot, so it is read only when it is needed.
                        if !has_read_start && !latest.has_overflowed && needs_start(change, &latest) {
                            let mut remember = |pair| {
                                latest.replace(&pair);
                                Ok(())
                            };
                            self.archive
                                .visit_versions(from, &wanted.ranges, &mut remember)
                                .await?;
                            has_read_start = true;
                        }
                        change.previous = change.kv.as_ref().and_then(|pair| {
                            latest.replace(pair).filter(|previous| precedes(previous, pair))
                        });
                    }
                    visit(Item::Revision(&revision))?
                }
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        if latest.has_overflowed {
            let _ = visit(Item::Notice(
                "some previous values are not shown because of their total size; select fewer keys",
            ))?;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The part of the interval that the query needs: after the first point, up to the second.
    async fn bounds(
        &self,
        interval: &Interval,
        query: &Query,
    ) -> Result<(archive::Point, archive::Point), CommandError> {
        let (mut from, mut to) = (interval.first, interval.last);
        let scope = Scope {
            timeline: Some(from.timeline.number),
            cluster_id: None,
        };
        let resolve = |target| self.archive.resolve(target, scope);
        if let Some(since_ms) = query.since_ms.filter(|since_ms| *since_ms > from.time_ms) {
            from = resolve(archive::Target::Time(since_ms - 1)).await?;
        }
        if let Some(until_ms) = query.until_ms.filter(|until_ms| *until_ms < to.time_ms) {
            to = resolve(archive::Target::Time(until_ms)).await?;
        }
        if (from.revision + 2..=to.revision).contains(&query.first_revision) {
            from = resolve(archive::Target::Revision(query.first_revision - 1)).await?;
        }
        // Events that follow the last revision carry its number, and are wanted too.
        if (from.revision..to.revision - 1).contains(&query.last_revision) {
            to = resolve(archive::Target::Revision(query.last_revision + 1)).await?;
        }
        Ok((from, to))
    }
}

fn notify(visit: Visitor<'_>, notice: Option<String>) -> Result<(), CommandError> {
    notice.map_or(Ok(()), |notice| visit(Item::Notice(&notice)).map(drop))
}

fn absolute(target: Target) -> archive::Target {
    match target {
        Target::Revision(revision) => archive::Target::Revision(revision),
        _ => archive::Target::Time(target.time_ms(now_ms()).unwrap_or(0)),
    }
}

/// Whether the change replaces a version from before the first change that was read.
fn needs_start(change: &KeyChange, latest: &LatestVersions) -> bool {
    change
        .kv
        .as_ref()
        .is_some_and(|pair| pair.version != 1 && !latest.knows(&pair.key))
}

/// Guards against a version that only seems to be the latest because a later one was dropped.
fn precedes(previous: &KeyValue, pair: &KeyValue) -> bool {
    pair.version == 0
        || (previous.create_revision, previous.version + 1) == (pair.create_revision, pair.version)
}

/// Describes what the archive lacks between the end of one interval, if any, and the start of the next.
fn missing_between(before: Option<archive::Point>, first: archive::Point) -> Option<String> {
    match before {
        None => (first.revision > 1).then(|| format!("the archive begins after {first}")),
        Some(before) if before.timeline.cluster_id == first.timeline.cluster_id => {
            Some(format!("the archive has a gap from {before} to {first}"))
        }
        Some(_) => Some(format!(
            "timeline {} of the archive begins at {first}, and is of another cluster ({:x})",
            first.timeline.number, first.timeline.cluster_id
        )),
    }
}
