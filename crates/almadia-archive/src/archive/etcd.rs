//! Reads and restores the timelines of etcd, whose snapshots are in etcd's format.
//!
//! Their chunks have only keys. Users, roles and leases come from the snapshot that a restore starts with.

use std::path::Path;

use almadia_client::error::CommandError;
use almadia_client::snapshot::restore::RestoreArguments;
use almadia_command::{ImportedLease, Revision};
use almadia_snapshot::SnapshotReader;
use almadia_store::Record;
use almadia_store::disk::{ForeignState, Options, ReplayedChange, StorageError};
use bytes::Bytes;
use serde_json::Value;

use super::Archive;
use super::catalog::RestorePoint;
use super::changes::HistoryItem;
use super::format::ChangeQuery;
use super::leases::{ASSUMED_TTL_SECONDS, LeaseRepair};
use super::name::Snapshot;
use super::object::ReadError;
use super::replay::{ReplayJob, RestoreSummary, paging};
use super::timelines::RestoreRoute;

impl Archive {
    /// Opens a snapshot of etcd. Its pages are in no order, so an encrypted one is first decrypted into `scratch`.
    pub(super) async fn open_etcd_snapshot(
        &self,
        snapshot: Snapshot,
        scratch: &Path,
    ) -> Result<(SnapshotReader, ForeignState), ReadError> {
        let file = self.folder.open_file(&snapshot.name(), scratch).await?;
        let file = self.identities.plain(file.ok_or(ReadError::Missing)?, scratch)?;
        let reader = SnapshotReader::open(file, scratch)?;
        match reader.etcd_state().cloned() {
            _ if !reader.has_digest => Err(ReadError::damaged("it is truncated")),
            Some(state) if state.revision.get() == snapshot.mark.position.revision => Ok((reader, state)),
            _ => Err(ReadError::damaged("it has the content of another snapshot")),
        }
    }

    /// Returns the route from the snapshot whose users and leases are nearest to those at the point.
    pub(super) fn etcd_route(&self, point: RestorePoint) -> Result<RestoreRoute, CommandError> {
        let (mut route, catalog) = (self.route(point)?, self.catalog());
        // An etcd without writes has several snapshots at one revision, whose users can differ.
        let (position, snapshots) = (
            route.base.mark.position,
            catalog.snapshots_of(route.base.timeline),
        );
        let mut equal = snapshots.iter().filter(|one| one.mark.position == position);
        let before = equal.clone().rfind(|one| one.mark.time_ms <= point.time_ms);
        route.base = before.or(equal.next()).copied().unwrap_or(route.base);
        Ok(route)
    }

    pub(super) async fn replay_etcd(
        &self,
        route: &RestoreRoute,
        point: RestorePoint,
        restored: &mut RestoreSummary,
        arguments: &RestoreArguments,
        scratch: &Path,
    ) -> Result<Value, ReadError> {
        let (mut reader, mut state) = self.open_etcd_snapshot(route.base, scratch).await?;
        let unknown = self.unknown_leases(route, &state).await?;
        restored.etcd_snapshot = Some(RestorePoint::at(route.base.timeline, route.base.mark));
        restored.assumed_leases = unknown.len();
        state.leases.extend(unknown);
        if state.revision.get() < point.revision {
            state.alarms.clear();
        }
        // A file that Almadia once exported may still carry the hash of that time.
        (state.revision, state.hash) = (Revision(point.revision), None);
        let name = format!("{} {}", route.base.name(), point.timeline.number);
        let job = ReplayJob {
            route,
            point,
            name,
            repair: None,
            arguments,
        };
        let excluded = restored.excluded.clone();
        self.run_replay(job, move |disk, beginning, changes| {
            let later = changes.flat_map(|change| match change {
                Ok(ReplayedChange::Revision(_, records)) => records.into_iter().map(Ok).collect(),
                Ok(_) => vec![Err("a timeline of etcd has a journal event".to_owned())],
                Err(why) => vec![Err(why.to_owned())],
            });
            let records = reader.records().map_err(StorageError::Transfer)?.chain(later);
            state.unpack(
                disk,
                Options::default(),
                &paging(),
                Some(beginning),
                without(records, &excluded),
            )
        })
        .await
    }

    /// Returns the leases that have keys at the end of the route, but were granted after its snapshot.
    async fn unknown_leases(
        &self,
        route: &RestoreRoute,
        state: &ForeignState,
    ) -> Result<Vec<ImportedLease>, CommandError> {
        let mut leases = LeaseRepair::with_leases(state.leases.iter().map(|lease| lease.id));
        let query = ChangeQuery::everything();
        for (from, to) in &route.legs {
            let mut changes = self.changes(*from, *to, &query);
            while let Some(HistoryItem::Revision(revision)) = changes.next().await? {
                leases.note_revision(&revision);
            }
        }
        let assumed = |id| ImportedLease {
            id,
            ttl: ASSUMED_TTL_SECONDS,
            remaining_ttl: 0,
        };
        Ok(leases.unknown().into_iter().map(assumed).collect())
    }
}

/// Omits the excluded keys, and numbers the other records of each revision consecutively.
fn without(
    records: impl Iterator<Item = Result<Record, String>>,
    excluded: &[Bytes],
) -> impl Iterator<Item = Result<Record, String>> {
    let is_excluded = |record: &Record| excluded.iter().any(|prefix| record.key().starts_with(prefix));
    let mut last = (Revision(0), 0);
    let kept = records.filter(move |record| !record.as_ref().is_ok_and(is_excluded));
    kept.map(move |record| {
        let record = record?;
        let revision = record.mod_revision();
        last = (revision, if last.0 == revision { last.1 + 1 } else { 0 });
        Record::decode(last.1, record.encoded())
            .ok_or_else(|| format!("invalid change at revision {revision}"))
    })
}
