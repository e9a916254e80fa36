//! Reads the state and the uncompacted history that one snapshot contains.
//!
//! A snapshot has no index by key, so every query is one pass over the file, which also verifies it.

use std::cell::{Cell, RefCell};

use almadia_archive::key_range::contains;
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_proto::almadia_v1::{Author, KeyChange, RevisionChanges};
use almadia_proto::message;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::SnapshotReader;
use almadia_store::Record;
use prost::Message;

use super::previous::{LatestVersions, OVERFLOW_NOTICE};
use super::{HistoryItem, HistoryQuery, HistoryVisitor, VersionVisitor, tell_limits};

/// An open snapshot. It has every state from `compacted` to `revision`.
pub(crate) struct SnapshotHistory {
    /// The file, for messages.
    pub(super) path: String,
    pub revision: i64,
    pub compacted: i64,
    /// The cluster time of the snapshot, or 0 if it has no times.
    pub(super) time_ms: u64,
    pub(super) lineage: u64,
    /// The earliest time of a revision from `compacted` on. It is 0 until a pass has found one.
    pub(super) oldest_time_ms: Cell<u64>,
    reader: RefCell<SnapshotReader>,
}

impl SnapshotHistory {
    pub(super) fn new(path: String, reader: SnapshotReader) -> Self {
        Self {
            path,
            revision: reader.revision.get(),
            compacted: reader.compacted.get().max(1),
            time_ms: reader.time_ms,
            lineage: reader.lineage,
            oldest_time_ms: Cell::new(0),
            reader: RefCell::new(reader),
        }
    }

    /// Passes every version and tombstone to `visit`, in revision order.
    pub(crate) fn scan(
        &self,
        mut visit: impl FnMut(&Record) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut reader = self.reader.borrow_mut();
        let mut records = reader.records().map_err(|why| self.error(why))?;
        records.try_for_each(|record| {
            let record = record.map_err(|why| self.error(why))?;
            if self.oldest_time_ms.get() == 0 && record.mod_revision().get() >= self.compacted {
                self.oldest_time_ms
                    .set(record.provenance().map_or(0, |written| written.time_ms));
            }
            visit(&record)
        })
    }

    pub(super) fn fingerprint(&self) -> Result<u64, CommandError> {
        self.reader.borrow().fingerprint().map_err(|why| self.error(why))
    }

    /// Returns the last revision at or before a time, if the snapshot has its state.
    pub(super) fn revision_at(&self, time_ms: u64) -> Result<Option<i64>, CommandError> {
        let mut last = None;
        if self.time_ms > 0 {
            self.scan(|record| {
                if record
                    .provenance()
                    .is_some_and(|written| (1..=time_ms).contains(&written.time_ms))
                {
                    last = Some(record.mod_revision().get());
                }
                Ok(())
            })?;
        }
        Ok(last.filter(|revision| *revision >= self.compacted))
    }

    pub(super) fn state(
        &self,
        revision: i64,
        range: &KeyRange,
        visit: VersionVisitor<'_>,
    ) -> Result<(), CommandError> {
        self.scan(
            |record| match record.mod_revision().get() <= revision && contains(range, record.key()) {
                true => visit(&self.pair(record)?),
                false => Ok(()),
            },
        )
    }

    /// Passes each change to `visit` as a part of its revision.
    pub(super) fn changes(
        &self,
        query: &HistoryQuery,
        visit: HistoryVisitor<'_>,
    ) -> Result<(), CommandError> {
        self.check_query(query)?;
        let Some(keys) = &query.keys else { return Ok(()) };
        let mut is_done = self.compacted > 1 && query.first_revision <= self.compacted && {
            let notice = format!(
                "the history up to revision {} is compacted in {}",
                self.compacted, self.path
            );
            visit(HistoryItem::Notice(&notice))?.is_break()
        };
        let first = query.first_revision.max(self.compacted + 1);
        let (mut part, mut latest) = (RevisionChanges::default(), LatestVersions::default());
        self.scan(|record| {
            let revision = record.mod_revision().get();
            if revision != part.revision {
                part = revision_of(record);
            }
            if is_done || revision > query.last_revision || !contains(keys, record.key()) {
                return Ok(());
            }
            let pair = self.pair(record)?;
            let previous = query.previous.then(|| latest.replace(&pair)).flatten();
            if revision >= first {
                let (sub, value_size, kv) = (record.sub(), pair.value.len() as u64, Some(pair));
                part.changes = vec![message!(KeyChange {
                    sub,
                    value_size,
                    kv,
                    previous
                })];
                is_done = visit(HistoryItem::Revision(&part))?.is_break();
            }
            Ok(())
        })?;
        match latest.has_overflowed {
            true => visit(HistoryItem::Notice(OVERFLOW_NOTICE)).map(drop),
            false => Ok(()),
        }
    }

    /// The error for a time that a snapshot without times cannot resolve.
    pub(super) fn no_times(&self) -> CommandError {
        self.error("the snapshot does not record when a key changed; omit the time, or specify a revision")
    }

    fn check_query(&self, query: &HistoryQuery) -> Result<(), CommandError> {
        match self.time_ms {
            0 if query.has_times() => return Err(self.no_times()),
            0 => tell_limits(
                "the snapshot records only changes to keys, and their times and authors are unknown",
            ),
            _ if query.events => {
                tell_limits("changes to users, roles and membership are not read from a snapshot")
            }
            _ => {}
        }
        Ok(())
    }

    fn pair(&self, record: &Record) -> Result<KeyValue, CommandError> {
        KeyValue::decode(record.encoded()).map_err(|why| self.error(why))
    }

    fn error(&self, why: impl std::fmt::Display) -> CommandError {
        CommandError::failed(format!("{}: {why}", self.path))
    }
}

/// Starts a revision from its first record, which has the time and the author.
fn revision_of(first: &Record) -> RevisionChanges {
    let (time_ms, author) = first
        .provenance()
        .map(|written| (written.time_ms, written.author))
        .unzip();
    message!(RevisionChanges {
        revision: first.mod_revision().get(),
        time_ms: time_ms.unwrap_or(0),
        author: author
            .filter(|author| !author.is_empty())
            .and_then(|author| Author::decode(author).ok()),
    })
}
