//! Writes the contents of another database as the first checkpoint of a directory.

use super::archive::RestoreOverrides;
use super::batch::{SegmentBatch, infos};
use super::disk_store::{DiskStore, Options};
use super::error::{Damage, StorageError};
use super::manifest::Manifest;
use super::names::SEGMENT_DIR;
use crate::cluster;
use crate::import::{NUMBER_MAX, is_possible};
use crate::{Alarm, AuthTable, HistoryHash, PagingBudget, Record, Store, View};
use almadia_command::{
    AlarmChange, ClusterVersion, ControlKind, ImportedAuth, ImportedLease, LogIndex, Quota, Revision,
};
use almadia_disk::Disk;
use std::fmt::Display;
use std::sync::Arc;

/// The contents of another database, except its records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignState {
    /// The current revision: at least 1, and not below that of any record.
    pub revision: Revision,
    /// The compacted revision, or 0 if there is none.
    pub compacted: Revision,
    /// The leases. Their attached keys are derived from the records.
    pub leases: Vec<ImportedLease>,
    /// Users and roles.
    pub auth: ImportedAuth,
    /// The raised alarms.
    pub alarms: Vec<Alarm>,
    /// The [`HistoryHash`] at `revision`. If unknown, it is computed from the records.
    pub hash: Option<u64>,
}

impl ForeignState {
    /// Like [`Archive::unpack`](super::Archive::unpack), but takes records in revision order.
    ///
    /// # Errors
    /// Fails on unreadable or inconsistent records, a non-empty directory or a disk error.
    pub fn unpack(
        &self,
        disk: &Arc<dyn Disk>,
        options: Options,
        paging: &Arc<PagingBudget>,
        beginning: Option<RestoreOverrides>,
        records: impl Iterator<Item = Result<Record, impl Display>>,
    ) -> Result<Store, StorageError> {
        self.unpack_with_quotas(disk, options, paging, beginning, &[], records)
    }

    /// Unpacks the state with quotas, raising the cluster version as they require.
    ///
    /// # Errors
    /// See [`ForeignState::unpack`]. Also fails on invalid quotas.
    pub fn unpack_with_quotas(
        &self,
        disk: &Arc<dyn Disk>,
        options: Options,
        paging: &Arc<PagingBudget>,
        beginning: Option<RestoreOverrides>,
        quotas: &[Quota],
        records: impl Iterator<Item = Result<Record, impl Display>>,
    ) -> Result<Store, StorageError> {
        let mut disk_store = DiskStore::open_empty(disk, options, Some(paging))?;
        let mut batch = SegmentBatch::new(&options, 0);
        let hash = self.for_each_record(records, |record| {
            Ok(batch.push(disk.as_ref(), &mut disk_store.next_generation, &record.into())?)
        })?;
        let mut manifest = Manifest {
            segments: infos(&batch.finish(disk.as_ref())?),
            ..self.manifest()
        };
        if let Some(beginning) = beginning {
            beginning.change(&mut manifest)?;
        }
        let mut tables = View {
            revision: Revision(manifest.revision),
            ..self.tables(hash, manifest.applied.0)
        };
        let raise = (!quotas.is_empty()).then_some(ControlKind::RaiseVersion(ClusterVersion::HISTORY.0));
        for control in raise
            .into_iter()
            .chain(quotas.iter().cloned().map(ControlKind::SetQuota))
        {
            cluster::execute(&mut tables, &control.into(), &[])
                .map_err(|_| Damage::new("the snapshot", "its quotas are invalid".to_owned()))?;
        }
        manifest.sections = tables.sections();
        disk.sync_dir(SEGMENT_DIR)?;
        disk_store.replace_state(manifest)
    }

    /// Checks each record and passes it to `take`. Returns the hash of the history.
    pub(super) fn for_each_record(
        &self,
        records: impl Iterator<Item = Result<Record, impl Display>>,
        mut take: impl FnMut(&Record) -> Result<(), StorageError>,
    ) -> Result<HistoryHash, StorageError> {
        let damaged = |why: String| StorageError::from(Damage::new("the snapshot", why));
        if self.revision.0 >= NUMBER_MAX {
            return Err(damaged(format!("revision {} is too high", self.revision)));
        }
        let (mut hash, mut last) = (HistoryHash::default(), None);
        for record in records {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            if last.replace(record.position()) >= Some(record.position()) || !is_possible(&record) {
                return Err(damaged(format!(
                    "invalid key-value record at revision {}",
                    record.mod_revision()
                )));
            }
            hash.add(&record);
            take(&record)?;
        }
        Ok(self.hash.map_or(hash, HistoryHash))
    }

    /// A manifest with the revisions, but without segments and tables.
    pub(super) fn manifest(&self) -> Manifest {
        Manifest {
            revision: self.revision.0,
            compacted: self.compacted.0,
            ..Manifest::empty(0)
        }
    }

    /// Builds a view that contains only the metadata tables. Leases are treated as granted at index `applied`.
    pub(super) fn tables(&self, hash: HistoryHash, applied: LogIndex) -> View {
        let mut tables = View {
            auth: AuthTable::imported(&self.auth),
            hash,
            ..View::empty()
        };
        tables.leases.replace(&self.leases, applied);
        for alarm in &self.alarms {
            tables.alarms.change(&AlarmChange {
                raise: true,
                member: alarm.member.0,
                kind: alarm.kind,
            });
        }
        tables
    }
}
