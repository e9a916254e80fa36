//! Writes the contents of another database as the first checkpoint of a directory.

use super::archive::Beginning;
use super::batch::{Batch, infos};
use super::error::{Damage, KeeperError};
use super::keeper::{Keeper, Options};
use super::manifest::Manifest;
use super::names::SEGMENT_DIR;
use crate::import::{NUMBER_MAX, is_possible};
use crate::{Alarm, AuthTable, HistoryHash, Paging, Record, Store, View};
use almadia_command::{AlarmChange, ImportedAuth, ImportedLease, Revision};
use almadia_disk::Disk;
use std::fmt::Display;
use std::sync::Arc;

/// The contents of another database, except its records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignState {
    /// At least 1, and not below any record's.
    pub revision: Revision,
    /// 0 for none.
    pub compacted: Revision,
    /// Their keys follow from the records.
    pub leases: Vec<ImportedLease>,
    /// Users and roles.
    pub auth: ImportedAuth,
    /// The raised alarms.
    pub alarms: Vec<Alarm>,
    /// The [`HistoryHash`] at `revision`, if it is known; otherwise the records give one.
    pub hash: Option<u64>,
}

impl ForeignState {
    /// Like [`Archive::unpack`](super::Archive::unpack), from records in the order of the changes.
    ///
    /// # Errors
    /// Records that cannot be read or form no history, a directory that is not empty, or a failing disk.
    pub fn unpack(
        &self,
        disk: &Arc<dyn Disk>,
        options: Options,
        paging: &Arc<Paging>,
        beginning: Option<Beginning>,
        records: impl Iterator<Item = Result<Record, impl Display>>,
    ) -> Result<Store, KeeperError> {
        let damaged = |why: String| KeeperError::from(Damage::new("the snapshot", why));
        if self.revision.0 >= NUMBER_MAX {
            return Err(damaged(format!("revision {} is too high", self.revision)));
        }
        let mut keeper = Keeper::open_empty(disk, options, Some(paging))?;
        let (mut batch, mut hash, mut last) = (Batch::new(&options, 0), HistoryHash::default(), None);
        for record in records {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            if last.replace(record.position()) >= Some(record.position()) || !is_possible(&record) {
                return Err(damaged(format!(
                    "the change at revision {} is impossible",
                    record.mod_revision()
                )));
            }
            hash.add(&record);
            batch.push(disk.as_ref(), &mut keeper.next_generation, &(&record).into())?;
        }
        let mut manifest = Manifest {
            revision: self.revision.0,
            compacted: self.compacted.0,
            segments: infos(&batch.finish(disk.as_ref())?),
            ..Manifest::empty(0)
        };
        if let Some(beginning) = beginning {
            beginning.change(&mut manifest)?;
        }
        let mut tables = View {
            auth: AuthTable::imported(&self.auth),
            hash: self.hash.map_or(hash, HistoryHash),
            ..View::empty()
        };
        tables.leases.replace(&self.leases, manifest.applied.0);
        for alarm in &self.alarms {
            tables.alarms.change(&AlarmChange {
                raise: true,
                member: alarm.member.0,
                kind: alarm.kind,
            });
        }
        manifest.sections = tables.sections();
        disk.sync_dir(SEGMENT_DIR)?;
        keeper.replace_state(manifest)
    }
}
