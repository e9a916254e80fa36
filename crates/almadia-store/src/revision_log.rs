//! Keeps the recent changes in order of position, for watchers and checkpoints.
//!
//! Of a range tombstone, the log holds only the first record. Readers get the others as they iterate.

use crate::compaction::SkippedLeaves;
use crate::index::RangeTombstone;
use crate::record::{Position, Record, end_of};
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;
use std::sync::Arc;

/// Approximate memory for each key of a range tombstone: the leaves that it keeps, without their keys and records.
pub(crate) const RANGE_TOMBSTONE_KEY_BYTES: u64 = 8;

/// An item of the revision log.
pub(crate) enum LogItem<'a> {
    Record(&'a Record),
    RangeTombstone(&'a RangeTombstone),
}

impl View {
    /// Appends a record to the revision log.
    pub(crate) fn log(&mut self, record: Record) {
        self.revlog_bytes += record.memory_bytes();
        self.revlog.push(record);
    }

    pub(crate) fn log_range_tombstone(&mut self, tombstone: Arc<RangeTombstone>) {
        self.log(tombstone.first().clone());
        self.revlog_bytes += tombstone.len() * RANGE_TOMBSTONE_KEY_BYTES;
        (self.range_tombstones).insert(tombstone.first().position(), tombstone);
    }

    /// Removes the oldest item of the revision log.
    pub(crate) fn release_oldest(&mut self) {
        let Some(record) = self.revlog.pop_front() else {
            return;
        };
        self.released = record.mod_revision();
        self.revlog_bytes -= record.memory_bytes();
        if let Some(tombstone) = self.range_tombstone_of(&record) {
            self.revlog_bytes -= tombstone.len() * RANGE_TOMBSTONE_KEY_BYTES;
            self.range_tombstones.remove(&record.position());
            self.swept.skipped = SkippedLeaves::Due;
        }
    }

    /// Iterates over the revision log after `revision`. The log always contains all records not yet checkpointed.
    pub(crate) fn recent_after(&self, revision: Revision) -> impl Iterator<Item = Cow<'_, Record>> {
        self.recent_from(end_of(revision))
    }

    /// Iterates over the revision log from a position on.
    pub(crate) fn recent_from(&self, position: Position) -> impl Iterator<Item = Cow<'_, Record>> {
        let begun = self.range_tombstones.get_prev(&position);
        let mut expanding = (begun.filter(|(first, _)| first.0 == position.0 && first.1 < position.1))
            .map(|(first, tombstone)| tombstone.records((position.1 - first.1).into()..tombstone.len()));
        let mut items = self.log_items_from(position);
        std::iter::from_fn(move || {
            if let Some(record) = expanding.as_mut().and_then(Iterator::next) {
                return Some(Cow::Owned(record));
            }
            Some(Cow::Borrowed(match items.next()? {
                LogItem::Record(record) => record,
                LogItem::RangeTombstone(tombstone) => {
                    expanding = Some(tombstone.records(1..tombstone.len()));
                    tombstone.first()
                }
            }))
        })
    }

    /// Iterates over the items that begin at or after a position.
    pub(crate) fn log_items_from(&self, position: Position) -> impl Iterator<Item = LogItem<'_>> {
        let records = self.revlog.iter_from(self.log_offset(position));
        records.map(|record| {
            (self.range_tombstone_of(record)).map_or(LogItem::Record(record), LogItem::RangeTombstone)
        })
    }

    /// Returns the record at `position`, if the revision log has it.
    pub(crate) fn recent_at(&self, position: Position) -> Option<Cow<'_, Record>> {
        (self.recent_from(position).next()).filter(|record| record.position() == position)
    }

    /// Counts the records of the revision log after `revision`.
    pub(crate) fn recent_count(&self, revision: Revision) -> u64 {
        let tombstones = self.range_tombstones.range(end_of(revision)..);
        let implied: u64 = tombstones.map(|(_, tombstone)| tombstone.len() - 1).sum();
        self.revlog.end() - self.log_offset(end_of(revision)) + implied
    }

    /// Returns true if the revision log contains every record at or after `revision`.
    pub(crate) fn holds_from(&self, revision: Revision) -> bool {
        revision > self.released
    }

    fn range_tombstone_of(&self, first: &Record) -> Option<&RangeTombstone> {
        let found = first
            .is_tombstone()
            .then(|| self.range_tombstones.get(&first.position()));
        found.flatten().map(Arc::as_ref)
    }

    fn log_offset(&self, position: Position) -> u64 {
        self.revlog.partition_point(|record| record.position() < position)
    }
}
