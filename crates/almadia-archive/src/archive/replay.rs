//! Restores a point of an archive: a snapshot, and the changes after it.
//!
//! The store writes the data directory on a dedicated thread, while this task fetches the chunks.

use std::path::Path;
use std::sync::Arc;

use almadia_client::error::CommandError;
use almadia_client::snapshot::restore::{self, RestoreArguments};
use almadia_command::Revision;
use almadia_disk::Disk;
use almadia_proto::almadia_v1::RevisionChanges;
use almadia_store::disk::{Options, ReplayTarget, ReplayedChange, RestoreOverrides, StorageError};
use almadia_store::{PagingBudget, Provenance, Record, Store, View};
use bytes::Bytes;
use prost::Message;
use serde_json::Value;
use tokio::sync::mpsc;

use super::Archive;
use super::catalog::RestorePoint;
use super::changes::HistoryItem;
use super::format::ChangeQuery;
use super::leases::{LeaseRepair, is_placeholder};
use super::name::Snapshot;
use super::object::ReadError;
use super::timelines::RestoreRoute;
use crate::cannot_use;

/// Size of the batches sent to the store thread. The sender blocks while a batch is queued.
const BATCH_BYTES: usize = 1 << 20;

/// Maximum size of the values that the store keeps in memory.
const VALUES_BYTES_MAX: u64 = 8 << 20;

/// A batch of changes to replay. `None` marks the end of the stream.
type ReplayBatch = Option<Vec<ReplayedChange>>;

/// Describes the data that is missing from a restored state.
#[non_exhaustive]
pub struct RestoreSummary {
    /// The prefixes that were not archived.
    pub excluded: Vec<Bytes>,
    /// Number of lease events between the snapshot and the restore point that were not archived.
    pub dropped_events: u64,
    /// For an archive of etcd, the snapshot from which the users, roles and leases are taken.
    pub etcd_snapshot: Option<RestorePoint>,
    /// For an archive of etcd, the number of leases that have keys and are not in that snapshot.
    pub assumed_leases: usize,
}

/// A restore of one point into one directory.
pub(super) struct ReplayJob<'a> {
    pub route: &'a RestoreRoute,
    pub point: RestorePoint,
    /// See [`state_name`].
    pub name: String,
    pub repair: Option<LeaseRepair>,
    pub arguments: &'a RestoreArguments,
}

/// The changes after the snapshot, as the store thread receives them.
type ReplayedChanges<'a> = &'a mut dyn Iterator<Item = Result<ReplayedChange, &'static str>>;

impl Archive {
    /// Restores into the data directory in `arguments`, which must be in `scratch`. Returns `snapshot restore` JSON.
    pub async fn restore(
        &self,
        point: RestorePoint,
        arguments: &RestoreArguments,
        scratch: &Path,
    ) -> Result<(Value, RestoreSummary), CommandError> {
        self.around_damage(async || {
            let directory = &arguments.data_dir;
            if directory.exists() {
                std::fs::remove_dir_all(directory).map_err(cannot_use(directory))?;
            }
            let (route, mut restored) = self.plan_restore(point).await?;
            let outcome = match point.timeline.is_etcd() {
                true => {
                    self.replay_etcd(&route, point, &mut restored, arguments, scratch)
                        .await
                }
                false => self.replay(&route, point, &restored, arguments, scratch).await,
            };
            match outcome {
                Ok(json) => Ok((json, restored)),
                Err(error) => Err(self.abandon(route.base, point, error).await),
            }
        })
        .await
    }

    async fn plan_restore(
        &self,
        point: RestorePoint,
    ) -> Result<(RestoreRoute, RestoreSummary), CommandError> {
        let mut route = match point.timeline.is_etcd() {
            true => self.etcd_route(point)?,
            false => self
                .catalog()
                .stable_route(point)
                .ok_or_else(|| self.lost(point))?,
        };
        let mut dropped_events = self.count_dropped_events(&route).await?;
        let shortest = self.route(point)?;
        if dropped_events > 0 && shortest.base.mark.position == point.position() {
            (route, dropped_events) = (shortest, 0);
        }
        let excluded = self.excluded_on(&route).await?;
        Ok((
            route,
            RestoreSummary {
                excluded,
                dropped_events,
                etcd_snapshot: None,
                assumed_leases: 0,
            },
        ))
    }

    async fn count_dropped_events(&self, route: &RestoreRoute) -> Result<u64, CommandError> {
        let (query, mut count) = (ChangeQuery::events(), 0);
        for (from, to) in route.legs.iter().filter(|(from, to)| from.sequence < to.sequence) {
            count += to.sequence - from.sequence;
            let mut events = self.changes(*from, *to, &query);
            while let Some(HistoryItem::Event(event)) = events.next().await? {
                count -= u64::from(!is_placeholder(&event));
            }
        }
        Ok(count)
    }

    async fn replay(
        &self,
        route: &RestoreRoute,
        point: RestorePoint,
        restored: &RestoreSummary,
        arguments: &RestoreArguments,
        scratch: &Path,
    ) -> Result<Value, ReadError> {
        let snapshot = self.open_snapshot(route.base, scratch).await?;
        let tables = snapshot.tables().map_err(ReadError::damaged)?;
        let repair = (restored.dropped_events > 0).then(|| LeaseRepair::after(&tables));
        let name = state_name(point, route.base, &tables, restored);
        let target = ReplayTarget::new(Revision(point.revision), restored.excluded.clone());
        let job = ReplayJob {
            route,
            point,
            name,
            repair,
            arguments,
        };
        self.run_replay(job, move |disk, beginning, changes| {
            snapshot
                .paged(paging())
                .replay(disk, Options::default(), Some(beginning), &target, changes)
        })
        .await
    }

    /// Runs `unpack` on the store thread, and feeds it the changes of the route.
    pub(super) async fn run_replay(
        &self,
        job: ReplayJob<'_>,
        unpack: impl FnOnce(&Arc<dyn Disk>, RestoreOverrides, ReplayedChanges<'_>) -> Result<Store, StorageError>
        + Send
        + 'static,
    ) -> Result<Value, ReadError> {
        let ((tx, rx), arguments) = (mpsc::channel(1), job.arguments.clone());
        let (name, revision) = (
            format!("{} {}", job.name, arguments.bump_revision),
            Revision(job.point.revision),
        );
        let writing = tokio::task::spawn_blocking(move || write(&arguments, &name, revision, unpack, rx));
        let sent = self.send_changes(job.route, job.point, job.repair, tx).await;
        let written = writing.await.map_err(CommandError::failed)?;
        sent.map_err(ReadError::Failed).and(written)
    }

    /// Sends the changes to the store. Succeeds if the store stops receiving, because it reports its own error.
    async fn send_changes(
        &self,
        route: &RestoreRoute,
        point: RestorePoint,
        mut repair: Option<LeaseRepair>,
        tx: mpsc::Sender<ReplayBatch>,
    ) -> Result<(), CommandError> {
        let (query, mut batch, mut bytes) = (ChangeQuery::everything(), Vec::new(), 0);
        for (from, to) in &route.legs {
            let mut changes = self.changes(*from, *to, &query);
            while let Some(item) = changes.next().await? {
                bytes += size_of::<ReplayedChange>() + add_item(&mut batch, item, repair.as_mut())?;
                if bytes >= BATCH_BYTES {
                    bytes = 0;
                    if tx.send(Some(std::mem::take(&mut batch))).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
        let grants = repair
            .into_iter()
            .flat_map(|repair| repair.finish(point.revision));
        batch.extend(grants.map(ReplayedChange::Event));
        for last in [Some(batch), None] {
            let _ = tx.send(last).await;
        }
        Ok(())
    }
}

pub(super) fn paging() -> Arc<PagingBudget> {
    PagingBudget::eager(VALUES_BYTES_MAX)
}

/// Returns the state name, from which the restored IDs are derived together with the revision and flags. Members
/// compare state hashes, so the name identifies the base snapshot if and only if it affects the restored state.
fn state_name(point: RestorePoint, base: Snapshot, tables: &View, restored: &RestoreSummary) -> String {
    let (timeline, start) = (point.timeline, base.mark.position);
    let mut name = format!(
        "{} {} {} {} {}",
        timeline.number, timeline.cluster_id, timeline.lineage, timeline.settings, point.sequence
    );
    // The snapshot's hash of the history includes the changes of excluded keys.
    if !restored.excluded.is_empty() {
        name += &format!(" excluded after {} {}", base.timeline.number, start.revision);
    }
    if restored.dropped_events > 0 {
        name += &format!(" dropped {} after {}", restored.dropped_events, start.sequence);
    }
    // Only a replayed change clears alarms and renews leases.
    let has_aged_lease = tables.leases().iter().any(|(_, lease)| lease.remaining_ms != 0);
    if start == point.position() && (has_aged_lease || tables.alarms().raised().next().is_some()) {
        name += &base.name();
    }
    name
}

/// Adds an item to the batch and returns its size.
fn add_item(
    batch: &mut Vec<ReplayedChange>,
    item: HistoryItem,
    repair: Option<&mut LeaseRepair>,
) -> Result<usize, CommandError> {
    match item {
        HistoryItem::Revision(revision) => {
            if let Some(repair) = repair {
                repair.note_revision(&revision);
            }
            let bytes = revision.encoded_len();
            batch.push(replayed(revision)?);
            Ok(bytes)
        }
        HistoryItem::Event(event) => {
            match repair {
                Some(repair) => batch.extend(repair.repair(&event).into_iter().map(ReplayedChange::Event)),
                None => batch.push(ReplayedChange::Event(Bytes::copy_from_slice(&event.payload))),
            }
            Ok(event.payload.len())
        }
    }
}

fn replayed(revision: RevisionChanges) -> Result<ReplayedChange, CommandError> {
    let author = revision.author.map(|author| author.encode_to_vec());
    let provenance = Provenance::new(revision.time_ms, author.unwrap_or_default().into());
    let changes = revision.changes.into_iter();
    let records = changes.map(|change| Record::decode(change.sub, &change.kv?.encode_to_vec()));
    let records = records.collect::<Option<_>>().ok_or_else(|| {
        CommandError::failed(format!(
            "the archive has an invalid change at revision {}",
            revision.revision
        ))
    })?;
    Ok(ReplayedChange::Revision(provenance, records))
}

fn write(
    arguments: &RestoreArguments,
    state_name: &str,
    revision: Revision,
    unpack: impl FnOnce(&Arc<dyn Disk>, RestoreOverrides, ReplayedChanges<'_>) -> Result<Store, StorageError>,
    mut rx: mpsc::Receiver<ReplayBatch>,
) -> Result<Value, ReadError> {
    let batches = std::iter::from_fn(|| match rx.blocking_recv() {
        Some(batch) => Some(batch?.into_iter().map(Ok).collect()),
        None => Some(vec![Err("the restore was interrupted")]),
    });
    let mut damage = None;
    let report = restore::run_with(arguments, revision, state_name, |disk, beginning| {
        let store = unpack(disk, beginning, &mut batches.flatten());
        if let Err(error @ StorageError::Damaged(_)) = &store {
            damage = Some(ReadError::damaged(error));
        }
        store
    });
    report
        .map(|report| report.json)
        .map_err(|error| damage.unwrap_or(ReadError::Failed(error)))
}
