//! Checks a backup as a restore would, and summarizes it, without writing a file.
//!
//! It keeps every live key in memory, but no value and no history.

use std::collections::BTreeMap;
use std::fmt::Display;

use almadia_command::{LogIndex, Revision};
use almadia_disk::{Disk, MemDisk};

use super::error::{Damage, StorageError};
use super::foreign::ForeignState;
use super::manifest::Manifest;
use super::names::SEGMENT_DIR;
use super::segment::SegmentInfo;
use super::segment_reader::SegmentReader;
use crate::record::Record;
use crate::restore::{Restorer, follows_version};
use crate::{HistoryHash, RestoreError, RestoredState, View};

/// Summary statistics of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The revision of the last change.
    pub revision: Revision,
    /// The compacted revision; 0 for none.
    pub compacted: Revision,
    /// The hash of the history up to the requested revision.
    pub hash: HistoryHash,
    /// The number of live keys at `revision`.
    pub keys: u64,
    /// The number of leases.
    pub leases: usize,
    /// The number of users.
    pub users: usize,
    /// The number of roles.
    pub roles: usize,
    /// Whether access control is on.
    pub is_auth_enabled: bool,
    /// The number of raised alarms.
    pub alarms: usize,
}

/// Accumulates statistics over a backup's records in revision order.
pub(super) struct BackupInspector {
    /// Revisions and metadata tables, without records.
    tables: View,
    /// The create revision and the version of each live key.
    live: BTreeMap<Box<[u8]>, (Revision, i64)>,
    hash_revision: Revision,
    /// The negated hash of the changes after `hash_revision`.
    later: HistoryHash,
}

impl BackupInspector {
    /// Starts an inspection. [`Summary::hash`] is computed at `hash_revision`, by default the latest revision.
    pub(super) fn new(manifest: &Manifest, hash_revision: Option<Revision>) -> Result<Self, StorageError> {
        let tables = tables(manifest)?;
        Ok(Self {
            hash_revision: hash_revision.unwrap_or(tables.revision()),
            tables,
            live: BTreeMap::new(),
            later: HistoryHash::default(),
        })
    }

    /// Adds a segment's records. Ordering is already validated by the manifest and the segment reader.
    pub(super) fn add_segment(&mut self, info: &SegmentInfo, bytes: Vec<u8>) -> Result<(), StorageError> {
        let disk = MemDisk::new();
        disk.create_dir(SEGMENT_DIR)?;
        disk.create(&info.name())?.write_at(0, &bytes)?;
        drop(bytes);
        let mut reader = SegmentReader::open(&disk, info)?;
        while reader.read_next(|stored| self.add(&Record::try_from(stored).map_err(damaged)?))? {}
        Ok(())
    }

    fn add(&mut self, record: &Record) -> Result<(), StorageError> {
        let (revision, newest) = (record.mod_revision(), self.tables.revision());
        if revision > newest {
            return Err(damaged(RestoreError::Beyond(revision, newest)));
        }
        let previous = if record.is_tombstone() {
            self.live.remove(record.key())
        } else {
            let version = (record.create_revision(), record.version());
            self.live.insert(record.key().into(), version)
        };
        if revision > self.tables.compacted() && !follows_version(previous, record) {
            return Err(damaged(RestoreError::Unconnected(record.position())));
        }
        if revision > self.hash_revision {
            self.later.take_away(record);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Summary {
        let (tables, auth) = (&self.tables, self.tables.auth());
        Summary {
            revision: tables.revision(),
            compacted: tables.compacted(),
            hash: HistoryHash(tables.hash.0.wrapping_add(self.later.0)),
            keys: self.live.len() as u64,
            leases: tables.leases().len(),
            users: auth.users().count(),
            roles: auth.roles().count(),
            is_auth_enabled: auth.is_enabled(),
            alarms: tables.alarms().raised().count(),
        }
    }
}

impl ForeignState {
    /// Like [`Archive::inspect`](super::Archive::inspect), but takes records in revision order.
    ///
    /// # Errors
    /// Fails on unreadable or inconsistent records.
    pub fn inspect(
        &self,
        hash_revision: Option<Revision>,
        records: impl Iterator<Item = Result<Record, impl Display>>,
    ) -> Result<Summary, StorageError> {
        let mut inspection = BackupInspector::new(&self.manifest(), hash_revision)?;
        let hash = self.for_each_record(records, |record| inspection.add(record))?;
        inspection.tables = View {
            revision: self.revision,
            compacted: self.compacted,
            ..self.tables(hash, LogIndex(0))
        };
        Ok(inspection.finish())
    }
}

/// The revisions and the metadata tables of a manifest, as a view without records.
pub(super) fn tables(manifest: &Manifest) -> Result<View, StorageError> {
    let restorer = Restorer::new(&RestoredState {
        applied: manifest.applied,
        membership: manifest.membership.clone(),
        revision: Revision(manifest.revision),
        compacted: Revision(manifest.compacted),
        sections: manifest.sections.clone(),
        records: Vec::new(),
    });
    Ok(restorer.map_err(damaged)?.finish())
}

fn damaged(why: impl Display) -> StorageError {
    Damage::new("the snapshot", why.to_string()).into()
}
