//! Loads evicted records by stub, by position or in revision order.
//!
//! An unreadable record results in [`Refusal::Corrupt`], never in wrong data.

use crate::bounds::KeyBounds;
use crate::disk::RecordCursor;
use crate::index::Version;
use crate::outcome::{CommandResponse, Refusal, TxnResult};
use crate::record::{Position, Record, end_of};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{Range, Revision};
use std::borrow::Cow;

/// Loading more records than this is treated as blocking I/O, because it is slow even from the page cache.
const QUICK_RECORDS_MAX: usize = 64;

impl View {
    /// Starts prefetching the evicted value that a single-key read needs. Returns false if there is none.
    pub fn prefetch(&self, range: &Range) -> bool {
        let is_one_value = range.range_end.is_empty() && !range.keys_only && !range.count_only;
        let Some(paged) = self
            .paged
            .as_ref()
            .filter(|_| is_one_value && self.may_load(range.revision))
        else {
            return false;
        };
        let at = (range.revision > 0).then_some(Revision(range.revision));
        match self.index.get(&range.key).and_then(|entry| entry.version_at(at)) {
            Some(seen @ Version::Evicted(_)) => {
                !paged.pager.has_cached(seen.position()) && paged.segments.prefetch(seen.position())
            }
            _ => false,
        }
    }

    /// Replaces the stubs in a command's response with their records. The view must include that command.
    ///
    /// # Errors
    /// [`Refusal::Corrupt`] when a record cannot be read, or has since been compacted and garbage-collected.
    pub fn load_answer(&self, answer: &mut CommandResponse) -> Result<(), Refusal> {
        match answer {
            CommandResponse::Put { prev } => self.load_all(prev),
            CommandResponse::DeleteRange { prev, .. } => self.load_all(prev),
            CommandResponse::Range(range) => self.load_all(&mut range.records),
            CommandResponse::Txn(txn) => self.load_txn(txn),
            _ => Ok(()),
        }
    }

    pub(crate) fn load_txn(&self, txn: &mut TxnResult) -> Result<(), Refusal> {
        txn.responses
            .iter_mut()
            .try_for_each(|operation| self.load_answer(&mut operation.answer))
    }

    pub(crate) fn load<'a>(&self, mut record: Cow<'a, Record>) -> Result<Cow<'a, Record>, Refusal> {
        if record.is_stub() {
            self.load_all([record.to_mut()])?;
        }
        Ok(record)
    }

    /// Replaces stubs with their records. Loads in file order, to read each block once and benefit from readahead.
    pub(crate) fn load_all<'a>(
        &self,
        records: impl IntoIterator<Item = &'a mut Record>,
    ) -> Result<(), Refusal> {
        self.load_stubs(records, true)
    }

    /// Like [`View::load_all`], but may leave the cache as it is.
    pub(crate) fn load_stubs<'a>(
        &self,
        records: impl IntoIterator<Item = &'a mut Record>,
        fills_cache: bool,
    ) -> Result<(), Refusal> {
        let Some(paged) = &self.paged else { return Ok(()) };
        let mut stubs = Vec::new();
        for stub in records.into_iter().filter(|record| record.is_stub()) {
            match paged.pager.cached(stub.position()) {
                Some(record) => *stub = record,
                None => stubs.push(stub),
            }
        }
        let is_quick = stubs.len() <= QUICK_RECORDS_MAX;
        let read = || {
            stubs.sort_unstable_by_key(|stub| stub.position());
            let mut cursor = RecordCursor::new(&paged.segments, &paged.pager);
            for stub in stubs {
                *stub = cursor
                    .find(stub.position())
                    .filter(|record| stub.is_stub_of(record))
                    .ok_or(Refusal::Corrupt)?;
                if fills_cache {
                    paged.pager.cache(stub);
                }
            }
            Ok(())
        };
        if is_quick {
            read()
        } else {
            paged.pager.paging.block_on(read)
        }
    }

    /// Returns the records at these positions for a peer's segment repair. Unreadable records are omitted.
    pub fn records_at(&self, positions: impl IntoIterator<Item = Position>) -> impl Iterator<Item = Record> {
        let mut cursor = self.cursor();
        positions.into_iter().filter_map(move |position| {
            let recent = self.recent_at(position).map(Cow::into_owned);
            recent.or_else(|| cursor.as_mut()?.find(position))
        })
    }

    /// Returns a function that reads the change at a position, which must exist and not be below the compacted
    /// revision. Ascending positions read each block once.
    pub(crate) fn change_reader<'a>(
        &'a self,
        fills_cache: bool,
    ) -> impl FnMut(Position) -> Result<Cow<'a, Record>, Refusal> {
        let (mut evicted, mut recent) = (self.paged.as_ref().zip(self.cursor()), None);
        move |position| {
            let record = match &mut evicted {
                Some((paged, cursor)) if !self.holds_from(position.0) => {
                    let cache = |record: &Record| {
                        if fills_cache {
                            paged.pager.cache(record);
                        }
                    };
                    (paged
                        .pager
                        .cached(position)
                        .or_else(|| cursor.find(position).inspect(cache)))
                    .map(Cow::Owned)
                }
                _ => {
                    // The records of a range tombstone are much cheaper to continue than to seek.
                    let following = recent.take().filter(|(next, _)| *next == position);
                    let records =
                        following.map_or_else(|| self.recent_from(position), |(_, records)| records);
                    recent.insert(((position.0, position.1 + 1), records)).1.next()
                }
            };
            record
                .filter(|record| record.position() == position)
                .ok_or(Refusal::Corrupt)
        }
    }

    /// Iterates in order over all records after `revision`, including superseded versions and tombstones. The result is
    /// complete from the compacted revision onward. The caller must stop at the first error.
    pub fn changes_after(
        &self,
        revision: Revision,
    ) -> impl Iterator<Item = Result<Cow<'_, Record>, Refusal>> {
        self.changes_from(end_of(revision))
    }

    /// Returns every record starting at a position, which may be in the middle of a revision.
    pub(crate) fn changes_from(
        &self,
        position: Position,
    ) -> impl Iterator<Item = Result<Cow<'_, Record>, Refusal>> {
        let oldest = Revision(self.compacted.0 + i64::from(Mutant::TombstoneDropped.is_planted()));
        let from = position.max((oldest, 0));
        let cursor = self.cursor().filter(|_| from.0 <= self.released);
        // The revision log may still have a part of the revision that it released last.
        let first = cursor.as_ref().map_or(position, |_| end_of(self.released));
        let evicted = cursor
            .map(|cursor| cursor.scan(from, self.released))
            .into_iter()
            .flatten();
        evicted
            .map(|record| record.map(Cow::Owned))
            .chain(self.recent_from(first).map(Ok))
    }

    /// Iterates in revision order over all records visible to reads or watches. Blocks on I/O. Stop at the first error.
    pub fn kept_records(&self) -> impl Iterator<Item = Result<Cow<'_, Record>, Refusal>> {
        let last = Revision((self.compacted.0 - 1).max(0));
        let (mut resident, mut evicted) = (Vec::new(), None);
        if let Some(cursor) = self.cursor() {
            evicted = Some(cursor.scan(Position::default(), last.min(self.released)));
            resident.extend(
                self.recent_after(self.released)
                    .take_while(|record| record.mod_revision() <= last),
            );
        } else {
            resident.extend(
                self.index
                    .seen(KeyBounds::new(&[0], &[0]), Some(self.compacted))
                    .filter(|record| record.mod_revision() <= last),
            );
            resident.sort_unstable_by_key(|record| record.position());
        }
        let older = evicted
            .into_iter()
            .flatten()
            .map(|record| record.map(Cow::Owned))
            .chain(resident.into_iter().map(Ok));
        older
            .filter(|record| record.as_ref().map_or(true, |record| self.is_live(record)))
            .chain(self.changes_after(last))
    }

    /// Runs `work`, which may read all changes after `revision`.
    pub(crate) fn scanning<T>(&self, revision: Revision, work: impl FnOnce() -> T) -> T {
        if revision < self.released {
            self.blocking(work)
        } else {
            work()
        }
    }

    /// Runs slow `work` without stalling the other tasks of this thread.
    pub(crate) fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        match self.paging() {
            Some(paging) => paging.block_on(work),
            None => work(),
        }
    }

    fn cursor(&self) -> Option<RecordCursor<'_>> {
        self.paged
            .as_ref()
            .map(|paged| RecordCursor::new(&paged.segments, &paged.pager))
    }
}
