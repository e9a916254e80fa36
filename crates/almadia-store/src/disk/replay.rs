//! Restores a backup together with later revisions and journal events.
//!
//! Revisions go straight into segments, and events into the tables, so neither is kept in memory. All input is
//! untrusted. The result is then loaded like any other state, which checks that the records form a consistent history.

use super::archive::{Archive, RestoreOverrides};
use super::archive_records::ArchiveRecords;
use super::batch::{SegmentBatch, infos};
use super::disk_store::{DiskStore, Options};
use super::error::{Damage, StorageError};
use super::manifest::Manifest;
use super::names::SEGMENT_DIR;
use crate::alarm::AlarmTable;
use crate::import::{NUMBER_MAX, is_possible};
use crate::provenance::{self, Provenance};
use crate::record::{Position, Record};
use crate::{JournalEvent, Store, View};
use almadia_command::Revision;
use almadia_disk::Disk;
use bytes::Bytes;
use std::fmt::Display;
use std::io::Read;
use std::sync::Arc;

/// The end of the year 9999. Log time never decreases, so an absurd value would be permanent.
const TIME_MS_MAX: u64 = 253_402_300_799_999;

/// The state that [`Archive::replay`] restores.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplayTarget {
    /// The target revision, before any bump. Must not be below the backup's revision.
    pub revision: Revision,
    /// Key prefixes to exclude from both the backup and the later changes.
    pub excluded: Vec<Bytes>,
}

impl ReplayTarget {
    /// Creates a target at `revision` that omits the `excluded` prefixes.
    pub fn new(revision: Revision, excluded: Vec<Bytes>) -> Self {
        Self { revision, excluded }
    }

    fn excludes(&self, record: &Record) -> bool {
        self.excluded
            .iter()
            .any(|prefix| record.key().starts_with(prefix))
    }
}

/// A change made after a backup. Revisions and events must each be in order, but may be interleaved arbitrarily.
#[derive(Clone)]
#[non_exhaustive]
pub enum ReplayedChange {
    /// The records of one revision, or a part of them.
    Revision(Provenance, Vec<Record>),
    /// The [`JournalEvent::payload`] of an event.
    Event(Bytes),
}

impl<R: Read> Archive<R> {
    /// Like [`Archive::unpack`], but then replays `changes` up to `target`. Changes that the backup already contains
    /// are skipped. The journal records neither alarms nor lease renewals, so after any change alarms are cleared and
    /// leases have their full TTL.
    ///
    /// # Errors
    /// Fails on corruption, changes that do not continue the backup or do not end at `target`, a non-empty directory or
    /// a disk error. The directory is then unusable.
    pub fn replay(
        self,
        disk: &Arc<dyn Disk>,
        options: Options,
        beginning: Option<RestoreOverrides>,
        target: &ReplayTarget,
        changes: impl Iterator<Item = Result<ReplayedChange, impl Display>>,
    ) -> Result<Store, StorageError> {
        let tables = self.tables()?;
        if !(tables.revision.0..NUMBER_MAX).contains(&target.revision.0) {
            let (wanted, found) = (target.revision, tables.revision);
            return Err(invalid(format!(
                "revision {wanted} cannot be restored from a snapshot at revision {found}"
            )));
        }
        let mut disk_store = DiskStore::open_empty(disk, options, self.paging.as_ref())?;
        let mut replay = ReplayState {
            disk: disk.as_ref(),
            next_generation: &mut disk_store.next_generation,
            batch: SegmentBatch::new(&options, 0),
            target,
            base: (tables.revision, tables.journal.last_sequence()),
            tables,
            current: CurrentRevision::default(),
            last: None,
            time_ms: 0,
        };
        let records = ArchiveRecords::new(self.rest, &self.manifest.segments);
        let written = replay.run(records, changes, &self.manifest);
        let mut manifest = written.inspect_err(|_| replay.batch.abandon(disk.as_ref()))?;
        if let Some(beginning) = beginning {
            beginning.change(&mut manifest)?;
        }
        disk.sync_dir(SEGMENT_DIR)?;
        disk_store.replace_state(manifest)
    }
}

struct ReplayState<'a> {
    disk: &'a dyn Disk,
    next_generation: &'a mut u64,
    batch: SegmentBatch,
    target: &'a ReplayTarget,
    /// The revision and the last event of the backup.
    base: (Revision, u64),
    /// The tables with the events replayed so far, at the revision of the last event or else of the backup.
    tables: View,
    current: CurrentRevision,
    /// The original position of the last replayed record.
    last: Option<Position>,
    /// The latest timestamp among the replayed revisions.
    time_ms: u64,
}

/// The revision being written. Its records are renumbered after exclusions, and the first one carries the provenance.
#[derive(Default)]
struct CurrentRevision {
    revision: Revision,
    provenance: Vec<u8>,
    written: u32,
    excluded: u32,
}

impl ReplayState<'_> {
    fn run(
        &mut self,
        records: impl Iterator<Item = Result<Record, StorageError>>,
        changes: impl Iterator<Item = Result<ReplayedChange, impl Display>>,
        backup: &Manifest,
    ) -> Result<Manifest, StorageError> {
        for record in records {
            self.add_from_backup(record?)?;
        }
        for change in changes {
            match change.map_err(|error| invalid(error.to_string()))? {
                ReplayedChange::Revision(provenance, records) => {
                    (records.iter()).try_for_each(|record| self.add_later(record, &provenance))?;
                }
                ReplayedChange::Event(payload) => self.add_event(payload)?,
            }
        }
        self.finish_tables()?;
        Ok(Manifest {
            applied: backup.applied,
            revision: self.target.revision.0,
            compacted: self.tables.compacted.0,
            membership: backup.membership.clone(),
            sections: self.tables.sections(),
            segments: infos(&self.batch.finish(self.disk)?),
            ..Manifest::empty(0)
        })
    }

    fn add_from_backup(&mut self, record: Record) -> Result<(), StorageError> {
        if self.enter(record.mod_revision()) {
            self.current
                .provenance
                .extend_from_slice(record.provenance_bytes());
        }
        if self.target.excludes(&record) {
            self.current.excluded = self.current.excluded.saturating_add(1);
            return Ok(());
        }
        // Compaction may have left gaps in the numbers; they stay.
        match self.current.excluded {
            0 => self.write(&record),
            excluded => self.write(&record.renumbered(record.sub() - excluded, &self.current.provenance)),
        }
    }

    fn add_later(&mut self, record: &Record, provenance: &Provenance) -> Result<(), StorageError> {
        let (revision, sub) = record.position();
        if revision <= self.base.0 && self.last.is_none() {
            return Ok(());
        }
        if revision > self.target.revision {
            return Err(invalid(format!(
                "revision {revision} is after the point to restore"
            )));
        }
        let last = self.last.replace((revision, sub));
        if last >= self.last || sub == u32::MAX || !is_possible(record) || provenance.time_ms > TIME_MS_MAX {
            return Err(invalid(format!(
                "the change at revision {revision}.{sub} is invalid or out of order"
            )));
        }
        let previous = last.map_or(self.base.0, |(revision, _)| revision);
        let is_next = match sub.checked_sub(1) {
            Some(before) => last == Some((revision, before)),
            None => revision.0 == previous.0 + 1,
        };
        if !is_next && self.target.excluded.is_empty() {
            return Err(invalid(format!(
                "changes before revision {revision}.{sub} are missing"
            )));
        }
        if self.enter(revision) {
            provenance::encode(
                provenance.time_ms,
                &provenance.author,
                None,
                &mut self.current.provenance,
            );
            self.time_ms = self.time_ms.max(provenance.time_ms);
        }
        if self.target.excludes(record) {
            return Ok(());
        }
        let record = record.renumbered(self.current.written, &self.current.provenance);
        self.current.written += 1;
        self.tables.hash.add(&record);
        self.write(&record)
    }

    fn add_event(&mut self, payload: Bytes) -> Result<(), StorageError> {
        let last = self.tables.journal.last_sequence();
        let event = JournalEvent::decode(payload).filter(|event| event.provenance.time_ms <= TIME_MS_MAX);
        let event = event.ok_or_else(|| {
            invalid(format!(
                "the journal event after event {last} is malformed, or was written by a newer release"
            ))
        })?;
        let sequence = event.sequence;
        if sequence <= last && last == self.base.1 {
            return Ok(());
        }
        if sequence != last + 1 {
            return Err(invalid(format!("journal event {sequence} follows event {last}")));
        }
        if !(self.tables.revision..=self.target.revision).contains(&event.revision) {
            return Err(invalid(format!(
                "journal event {sequence} is out of order or after the point to restore"
            )));
        }
        let replayed = event.replay(&mut self.tables);
        replayed.map_err(|why| invalid(format!("failed to replay journal event {sequence}: {why}")))
    }

    fn finish_tables(&mut self) -> Result<(), StorageError> {
        let (reached, tables) = (self.last.map_or(self.base.0, |last| last.0), &mut self.tables);
        if reached < self.target.revision && self.target.excluded.is_empty() {
            return Err(invalid(format!("changes after revision {reached} are missing")));
        }
        if (self.target.revision, tables.journal.last_sequence()) == self.base {
            return Ok(());
        }
        if tables.is_importing() {
            return Err(invalid(
                "the snapshot was taken during an import; use a later snapshot",
            ));
        }
        if tables.cluster.has_history() {
            tables.cluster.advance(self.time_ms);
        } else if self.time_ms > 0 {
            return Err(invalid(
                "the journal event that raised the cluster version is missing",
            ));
        }
        tables.alarms = AlarmTable::default();
        tables.leases.renew_all();
        Ok(())
    }

    /// Switches to `revision`. Returns false if it is already the current revision.
    fn enter(&mut self, revision: Revision) -> bool {
        let current = &mut self.current;
        let is_new = std::mem::replace(&mut current.revision, revision) != revision;
        if is_new {
            (current.written, current.excluded) = (0, 0);
            current.provenance.clear();
        }
        is_new
    }

    fn write(&mut self, record: &Record) -> Result<(), StorageError> {
        Ok(self.batch.push(self.disk, self.next_generation, &record.into())?)
    }
}

fn invalid(why: impl Into<String>) -> StorageError {
    Damage::new("the archive", why).into()
}
