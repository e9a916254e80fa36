//! Names the deletions near the undone changes that a plan leaves out.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use almadia_client::error::CommandError;
use almadia_client::key_range::prefix_range;
use almadia_kube::internal::is_routine_resource;
use almadia_kube::{Metadata, NAMESPACES};
use bytes::Bytes;

use super::kubernetes::ObjectPlan;
use super::revisions::{RevisionInterval, hull, query};
use super::saved::SavedPlan;
use super::{UndoRun, describe, single};
use crate::kube::scan::{ChangeAction, ChangeScan, ObjectChange};
use crate::kube::selector::ChangeSelector;
use crate::source::pager::RangePager;
use crate::source::{HistoryItem, HistoryQuery};

/// Maximum distance of a neighbour, in time and in revisions. Without times, only the second limit applies.
const DISTANCE_MS_MAX: u64 = 10_000;
const DISTANCE_REVISIONS_MAX: i64 = 5000;
/// Maximum number of the plan's namespaces that are searched for deleted pods. Other pods are never read.
const POD_NAMESPACES_MAX: usize = 4;
/// Maximum number of neighbours named without `--full`. The others are counted.
const NAMED_MAX: usize = 20;

impl UndoRun<'_> {
    /// Returns the note on the neighbouring deletions whose objects are still missing, if there are any.
    pub(super) async fn neighbours(
        &self,
        objects: &ObjectPlan,
        plan: &SavedPlan,
    ) -> Result<Option<String>, CommandError> {
        let own = plan.to_revision + 1..=plan.last_revision.unwrap_or(plan.to_revision + 1);
        let Some(revisions) = self.neighbourhood(objects.selected(), own).await? else {
            return Ok(None);
        };
        let (layout, selector) = (
            &self.request.layout,
            &ChangeSelector::new(query(&self.request.range(), revisions)),
        );
        let logs = ChangeScan {
            layout,
            selector,
            is_deletions_only: false,
        }
        .run(self.source)
        .await?
        .complete()?;
        let Some(log) = logs
            .iter()
            .rfind(|log| log.timeline.is_none() || log.timeline == plan.timeline)
        else {
            return Ok(None);
        };
        let (mut included, mut names) = (Vec::new(), BTreeSet::new());
        for (at, change) in log
            .changes
            .iter()
            .enumerate()
            .filter(|(_, change)| change.is_selected)
        {
            let is_implied = change.began_earlier || change.cause.is_some() && self.interval.is_none();
            if objects.selected().contains(&change.key[..]) {
                included.extend(self.is_undone(change, objects, plan).then_some(at));
            } else if change.action == ChangeAction::Deleted
                && !is_implied
                && self.is_missing(&change.key).await?
            {
                included.push(at);
                names.insert(describe(layout, &change.key));
            }
        }
        let count = names.len();
        let shown_count = if self.request.common.full {
            count
        } else {
            NAMED_MAX
        };
        let mut lines = Vec::from_iter(names.into_iter().take(shown_count));
        lines.extend(
            (count > shown_count).then(|| format!("and {} more; --full lists them", count - shown_count)),
        );
        Ok((count > 0).then(|| {
            format!(
                "Deleted at about the same time, and NOT restored:\n    {}\nTo include them, run:\n  {}",
                lines.join("\n    "),
                self.request.interval_command(&log.intervals(&included), plan)
            )
        }))
    }

    fn is_undone(&self, change: &ObjectChange, objects: &ObjectPlan, plan: &SavedPlan) -> bool {
        match &self.interval {
            Some(interval) => interval.selects(change.revision),
            None => {
                change.revision > plan.to_revision
                    && (change.action == ChangeAction::Deleted || objects.is_release_record(&change.key))
            }
        }
    }

    async fn is_missing(&self, key: &[u8]) -> Result<bool, CommandError> {
        let current = RangePager::new(self.cluster, &single(&Bytes::copy_from_slice(key)), 0, false)
            .next()
            .await?;
        Ok(current
            .is_none_or(|pair| Metadata::parse(&pair.value).is_ok_and(|metadata| metadata.is_terminating)))
    }

    /// Returns the revisions near `own`, if other objects were written in them. It reads only keys.
    async fn neighbourhood(
        &self,
        selected: &BTreeSet<Bytes>,
        own: RevisionInterval,
    ) -> Result<Option<RevisionInterval>, CommandError> {
        let layout = &self.request.layout;
        let revisions = (own.start() - DISTANCE_REVISIONS_MAX).max(1)..=own.end() + DISTANCE_REVISIONS_MAX;
        let objects = selected.iter().filter_map(|key| layout.parse(key));
        let namespaces =
            objects.filter_map(|key| key.namespace.or((key.resource == NAMESPACES).then_some(key.name)));
        let pods = BTreeSet::from_iter(namespaces)
            .into_iter()
            .take(POD_NAMESPACES_MAX);
        let pods = pods.map(|name| {
            (
                prefix_range(layout.directory(&format!("pods/{name}")).as_bytes()),
                Vec::new(),
            )
        });
        let skipped = ["events", "leases", "pods"].map(|name| layout.directory(name));
        let mut writes = Vec::new();
        let mut visit = |item: HistoryItem<'_>| {
            if let HistoryItem::Revision(part) = item
                && revisions.contains(&part.revision)
            {
                let mut pairs = part.changes.iter().filter_map(|change| change.kv.as_ref());
                let is_candidate = pairs.any(|pair| {
                    pair.version != 1
                        && !selected.contains(&pair.key)
                        && layout
                            .parse(&pair.key)
                            .is_some_and(|key| !is_routine_resource(key.resource))
                });
                writes.push((part.revision, part.time_ms, is_candidate));
            }
            Ok(ControlFlow::Continue(()))
        };
        for (range, skipped) in pods.chain([(self.request.range(), skipped.into())]) {
            let query = HistoryQuery {
                values: false,
                skipped,
                ..query(&range, revisions.clone())
            };
            self.source.changes(&query, &mut visit).await?;
        }
        let times = || {
            writes
                .iter()
                .filter(|write| own.contains(&write.0))
                .map(|write| write.1)
        };
        let near = times().min().unwrap_or(0).saturating_sub(DISTANCE_MS_MAX)
            ..=times().max().unwrap_or(0) + DISTANCE_MS_MAX;
        writes.retain(|write| near.contains(&write.1));
        let intervals = Vec::from_iter(writes.iter().map(|write| write.0..=write.0).chain([own]));
        Ok(hull(&intervals).filter(|_| writes.iter().any(|write| write.2)))
    }
}
