//! Reads the history from an archive, and reports gaps in it.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use almadia_archive::archive::{
    self, Archive, HistoryWindow, Timeline, TimelineFilter, WalkItem, is_placeholder,
};
use almadia_archive::key_range::overlaps;
use almadia_archive::point::{RequestedPoint, now_ms};
use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::{KeyChange, RevisionChanges};
use almadia_proto::mvccpb::KeyValue;

use super::previous::{LatestVersions, OVERFLOW_NOTICE};
use super::reach::describe_start;
use super::selection::without;
use super::{HistoryItem, HistoryPoint, HistoryQuery, HistoryVisitor, PointOrigin, tell_limits};
use crate::history::diff::printable;

/// If the archive's end is older than this, a notice reports where it ends.
const STALE_MS: u64 = 60_000;
/// Maximum wait for `backup follow`, which stores changes every second. The archive is then used as it is.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(5);
const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An archive, and the part of it that a command may use.
pub(crate) struct ArchivedHistory {
    pub(super) archive: Archive,
    scope: TimelineFilter,
    /// The lineage ID of the cluster that the archive is restricted to.
    pub(super) lineage: u64,
}

/// Reader state for a contiguous sequence of changes.
struct ArchiveReadState {
    start: archive::RestorePoint,
    latest: LatestVersions,
    has_read_start: bool,
    /// The error, if any, that prevented loading previous versions.
    unread: Option<CommandError>,
    dropped_events: u64,
}

impl ArchivedHistory {
    pub(crate) fn new(archive: Archive, timeline: Option<u32>) -> Result<Self, CommandError> {
        let scope = TimelineFilter {
            timeline,
            cluster_id: None,
        };
        let history = Self {
            archive,
            scope,
            lineage: 0,
        };
        if history.ends().iter().any(|last| last.timeline.is_etcd()) {
            tell_limits(
                "this is an archive of etcd: times are those of arrival at 'backup follow', and authors and changes to \
                 users or leases are unknown",
            );
        }
        match timeline {
            Some(number) if history.ends().is_empty() => Err(CommandError::failed(format!(
                "the archive has no timeline {number}; 'almadia backup list' shows its timelines"
            ))),
            _ => Ok(history),
        }
    }

    pub(crate) fn restrict_to(&mut self, cluster_id: u64, lineage: u64) -> Result<(), CommandError> {
        // Nothing links etcd to a cluster that was restored or migrated from it, so the user has to.
        let ends = self.ends();
        let is_other_etcd =
            |last: &archive::RestorePoint| last.timeline.is_etcd() && last.timeline.cluster_id != cluster_id;
        let other_etcd = ends.last().filter(|last| is_other_etcd(last));
        if other_etcd.is_some() && self.scope.timeline.is_some() {
            return Ok(());
        }
        (self.scope.cluster_id, self.lineage) = (Some(cluster_id), lineage);
        self.archive
            .check_cluster(cluster_id, lineage)
            .map_err(|error| match other_etcd {
                Some(last) => CommandError::failed(format!(
                    "{error}; if this cluster was restored or migrated from that etcd, add --timeline {}",
                    last.timeline.number
                )),
                None => error,
            })
    }

    /// Returns the last archived revision, which after a rollback is not the highest one.
    pub(super) fn end(&self) -> Option<i64> {
        self.own_end().map(|last| last.revision)
    }

    /// Follows the cluster of `point` across gaps. `None` if a restore or a reinstallation went back before the point.
    pub(super) fn end_after(&self, point: archive::RestorePoint) -> Option<HistoryPoint> {
        let mut last = point;
        for interval in self.archive.intervals() {
            let timeline = interval.first.timeline;
            if timeline.cluster_id != point.timeline.cluster_id {
                continue;
            } else if timeline.number > point.timeline.number && interval.first.revision < point.revision {
                return None;
            }
            last = std::cmp::max_by_key(last, interval.last, |end| (end.timeline.number, end.revision));
        }
        Some(HistoryPoint {
            revision: last.revision,
            time_ms: last.time_ms,
            origin: PointOrigin::Archive(last),
        })
    }

    /// Waits until the archive has `revision`, unless its job appears to have stopped.
    pub(crate) async fn wait_for(&self, revision: i64) -> Result<(), CommandError> {
        let is_awaited =
            |last: archive::RestorePoint| last.revision < revision && now_ms() <= last.time_ms + STALE_MS;
        let deadline = Instant::now() + FOLLOWER_WAIT_MAX;
        if self.end().is_some_and(|end| end < revision) {
            self.archive.refresh().await?;
        }
        while self.own_end().is_some_and(is_awaited) && Instant::now() < deadline {
            tokio::time::sleep(FOLLOWER_POLL_INTERVAL).await;
            self.archive.refresh().await?;
        }
        Ok(())
    }

    pub(super) fn describe_start(&self) -> String {
        let starts = self
            .archive
            .intervals()
            .into_iter()
            .map(|interval| interval.first);
        let starts = Vec::from_iter(starts.filter(|first| self.may_use(first.timeline)));
        let Some(first) = starts.iter().min_by_key(|first| first.time_ms) else {
            return "no restorable point".to_owned();
        };
        let start = describe_start(first.revision, first.time_ms);
        match starts.len() {
            1 => start,
            count => format!("{start}, in {count} intervals that 'almadia backup list' shows"),
        }
    }

    fn own_end(&self) -> Option<archive::RestorePoint> {
        let is_own = |last: &archive::RestorePoint| Some(last.timeline.cluster_id) == self.scope.cluster_id;
        self.ends().into_iter().rfind(is_own)
    }

    /// Returns the end point of each usable interval, in the order of writing.
    fn ends(&self) -> Vec<archive::RestorePoint> {
        let catalog = self.archive.catalog();
        let ends = catalog.intervals().into_iter().map(|interval| interval.last);
        let mut ends = Vec::from_iter(ends.filter(|last| self.may_use(last.timeline)));
        ends.sort_by_cached_key(|last| catalog.recency(last.timeline));
        ends
    }

    fn may_use(&self, timeline: Timeline) -> bool {
        self.scope.allows(timeline)
            && self
                .scope
                .cluster_id
                .is_none_or(|id| timeline.is_related(id, self.lineage))
    }

    pub(crate) async fn resolve(
        &self,
        target: impl Into<archive::RestoreTarget>,
        timeline: Option<u32>,
    ) -> Result<HistoryPoint, CommandError> {
        let scope = TimelineFilter {
            timeline: timeline.or(self.scope.timeline),
            ..self.scope
        };
        let point = self.archive.resolve(target.into(), scope).await?;
        if !self.may_use(point.timeline) {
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
        Ok(HistoryPoint {
            revision: point.revision,
            time_ms: point.time_ms,
            origin: PointOrigin::Archive(point),
        })
    }

    pub(super) async fn nearest(&self, target: RequestedPoint) -> Option<String> {
        if let Ok(point) = self.resolve(target, None).await {
            return point.archived().map(|point| point.to_string());
        }
        Some(
            self.archive
                .catalog()
                .nearest(target.into(), self.scope)?
                .to_string(),
        )
    }

    pub(super) async fn changes(
        &self,
        query: &HistoryQuery,
        visit: HistoryVisitor<'_>,
    ) -> Result<(), CommandError> {
        let window = HistoryWindow {
            revisions: query.first_revision..=query.last_revision,
            times_ms: query.since_ms.unwrap_or(0)..=query.until_ms.unwrap_or(u64::MAX),
        };
        let wanted = archive::ChangeQuery {
            ranges: Vec::from_iter(query.keys.iter().flat_map(|keys| without(keys, &query.skipped))),
            events: query.events,
        };
        let mut walk = self
            .archive
            .walk(|timeline| self.may_use(timeline), window.clone(), &wanted)
            .await?;
        let mut span: Option<ArchiveReadState> = None;
        while let Some(walked) = walk.next().await? {
            let flow = match (walked, &mut span) {
                (WalkItem::Branch(notice) | WalkItem::Missing(notice), _) => {
                    visit(HistoryItem::Notice(&notice))?
                }
                (WalkItem::Start(start), span) => {
                    notify(
                        visit,
                        span.replace(ArchiveReadState::at(start))
                            .iter()
                            .flat_map(ArchiveReadState::notices),
                    )?;
                    notify(visit, self.exclusion_notice(start.timeline, query).await?)?;
                    visit(HistoryItem::Timeline(start.timeline.number))?
                }
                (WalkItem::Item(archive::HistoryItem::Event(event)), Some(span))
                    if is_placeholder(&event) =>
                {
                    span.dropped_events += 1;
                    ControlFlow::Continue(())
                }
                (WalkItem::Item(archive::HistoryItem::Event(event)), _) => visit(HistoryItem::Event(&event))?,
                (WalkItem::Item(archive::HistoryItem::Revision(mut revision)), span) => {
                    if let Some(span) = span.as_mut().filter(|_| query.previous) {
                        span.add_previous(&mut revision, &self.archive, &wanted).await?;
                    }
                    visit(HistoryItem::Revision(&revision))?
                }
            };
            if flow.is_break() {
                return notify(visit, span.iter().flat_map(ArchiveReadState::notices));
            }
        }
        let stale = self
            .ends()
            .pop()
            .filter(|last| !window.ends_before(*last) && last.time_ms + STALE_MS < now_ms());
        let stale = stale.map(|last| format!("the archive ends at {last}"));
        notify(
            visit,
            span.iter().flat_map(ArchiveReadState::notices).chain(stale),
        )
    }

    async fn exclusion_notice(
        &self,
        timeline: Timeline,
        query: &HistoryQuery,
    ) -> Result<Option<String>, CommandError> {
        let mut excluded = self.archive.excluded(timeline).await?;
        excluded.retain(|prefix| query.keys.as_ref().is_some_and(|keys| overlaps(keys, prefix)));
        let excluded = Vec::from_iter(excluded.iter().map(|prefix| printable(prefix))).join(", ");
        Ok((!excluded.is_empty()).then(|| format!("the archive excludes the keys under {excluded}")))
    }
}

impl ArchiveReadState {
    fn at(start: archive::RestorePoint) -> Self {
        Self {
            start,
            latest: LatestVersions::default(),
            has_read_start: false,
            unread: None,
            dropped_events: 0,
        }
    }

    async fn add_previous(
        &mut self,
        revision: &mut RevisionChanges,
        archive: &Archive,
        query: &archive::ChangeQuery,
    ) -> Result<(), CommandError> {
        for change in &mut revision.changes {
            // The state at the start costs a whole snapshot, so it is read only when it is needed.
            if !self.has_read_start && !self.latest.has_overflowed && needs_start(change, &self.latest) {
                self.has_read_start = true;
                if let Err(error) = self.read_start(archive, query).await {
                    // The changes stay readable if the snapshot is damaged, or is encrypted to an earlier key.
                    if archive
                        .catalog()
                        .base(self.start.timeline, self.start.position())
                        .is_some()
                    {
                        return Err(error);
                    }
                    (self.latest, self.unread) = (LatestVersions::default(), Some(error));
                }
            }
            change.previous = change.kv.as_ref().and_then(|pair| {
                self.latest
                    .replace(pair)
                    .filter(|previous| precedes(previous, pair))
            });
        }
        Ok(())
    }

    async fn read_start(
        &mut self,
        archive: &Archive,
        query: &archive::ChangeQuery,
    ) -> Result<(), CommandError> {
        let excluded = archive.excluded_at(self.start).await?;
        let mut remember = |pair: KeyValue| {
            if !excluded.iter().any(|prefix| pair.key.starts_with(prefix)) {
                self.latest.replace(&pair);
            }
            Ok(())
        };
        archive
            .visit_versions(self.start, &query.ranges, &mut remember)
            .await
    }

    fn notices(&self) -> impl Iterator<Item = String> {
        let count = self.dropped_events;
        let notices = [
            self.latest.has_overflowed.then(|| OVERFLOW_NOTICE.to_owned()),
            self.unread
                .as_ref()
                .map(|error| format!("some previous values are not shown: {error}")),
            (count > 0).then(|| format!("{count} lease and compaction events were not archived")),
        ];
        notices.into_iter().flatten()
    }
}

fn notify(visit: HistoryVisitor<'_>, notices: impl IntoIterator<Item = String>) -> Result<(), CommandError> {
    notices
        .into_iter()
        .try_for_each(|notice| visit(HistoryItem::Notice(&notice)).map(drop))
}

/// Returns true if the key's previous version predates the first change that was read.
fn needs_start(change: &KeyChange, latest: &LatestVersions) -> bool {
    change
        .kv
        .as_ref()
        .is_some_and(|pair| pair.version != 1 && !latest.knows(&pair.key))
}

/// Checks that `previous` directly precedes `pair`, because the cache may have dropped a version in between.
fn precedes(previous: &KeyValue, pair: &KeyValue) -> bool {
    pair.version == 0
        || (previous.create_revision, previous.version + 1) == (pair.create_revision, pair.version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_archive::archive::{
        Chunk, EncodedRecords, Snapshot, TimedPosition, TimelinePosition, encode_chunk,
    };
    use almadia_proto::almadia_v1::{KeyChange, RevisionChanges};
    use almadia_proto::message;
    use almadia_proto::mvccpb::KeyValue;
    use std::path::Path;

    /// Writes an empty snapshot file at revision 1, and a chunk with revision 2.
    fn write_archive(folder: &Path, timeline: Timeline) {
        let time_ms = 1_772_357_400_000;
        let [start, end] = [1, 2].map(|revision| TimedPosition {
            position: TimelinePosition::new(revision, 0),
            time_ms,
        });
        let snapshot = message!(Snapshot {
            timeline,
            mark: start
        });
        let chunk = message!(Chunk { timeline, start, end });
        let kv = Some(message!(KeyValue {
            key: "a".into(),
            mod_revision: 2
        }));
        let changes = vec![message!(KeyChange { kv })];
        let mut records = EncodedRecords::default();
        records.push_revision(message!(RevisionChanges {
            revision: 2,
            time_ms,
            changes
        }));
        let parts = encode_chunk(&chunk.name(), &[], false, &[records]);
        std::fs::create_dir(folder).unwrap();
        std::fs::write(folder.join(snapshot.name()), "").unwrap();
        std::fs::write(folder.join(chunk.name()), parts.concat()).unwrap();
    }

    /// A copy of a cluster has the same lineage, so only the operator knows whether its archive is the right one.
    #[tokio::test]
    async fn related_cluster_archive_requires_explicit_timeline() {
        let (root, own, lineage) = (tempfile::tempdir().unwrap(), 0xa, 7);
        let timeline = message!(Timeline {
            number: 1,
            cluster_id: own,
            lineage
        });
        write_archive(&root.path().join(archive::FOLDER), timeline);
        let resolve = async |cluster_id, timeline| {
            let archive = Archive::open(root.path(), &Default::default(), Duration::ZERO).await;
            let mut source = ArchivedHistory::new(archive.unwrap(), timeline).unwrap();
            source.restrict_to(cluster_id, lineage).unwrap();
            source.resolve(RequestedPoint::Revision(2), None).await
        };
        assert_eq!(resolve(own, None).await.unwrap().revision, 2);
        let error = resolve(own + 1, None).await.unwrap_err().to_string();
        assert!(error.contains("add --timeline 1"), "{error}");
        assert_eq!(resolve(own + 1, Some(1)).await.unwrap().revision, 2);
    }
}
