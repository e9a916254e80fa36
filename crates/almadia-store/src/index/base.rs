//! Holds the keys of a leaf with their versions, except the few newest puts.

use super::changed::FirstChanges;
use super::history_chain::HistoryChain;
use super::leaf::below;
use super::rows::PackedRows;
use super::sweep::{SweepFlags, SweepOptions, SweepStats};
use super::version::{Version, VersionMetadata};
use crate::record::{Position, Record, end_of};
use std::hint::black_box;
use std::ops::Range;

/// Fixed memory overhead of a key's history.
const HISTORY_BYTES: usize = 88;

/// The shared part of a leaf. Invariant: if a key's newest version is evicted, so are all its older versions.
#[derive(Clone, Default)]
pub(super) struct LeafBase {
    pub(super) rows: PackedRows,
    /// The newest record of each key. For an evicted record, the key's row stores the metadata.
    newest: SparseColumn<Record>,
    older: SparseColumn<HistoryChain>,
    /// Bit `i` is set if key `i` has exactly one older version, stored in its row instead of a history.
    inline: u64,
}

/// An optional item per key. Trailing empty slots are not stored, so an empty column allocates nothing.
#[derive(Clone)]
struct SparseColumn<T>(Vec<Option<T>>);

impl LeafBase {
    #[inline]
    pub(super) fn newest(&self, slot: usize) -> Version<'_> {
        match self.newest.get(slot) {
            Some(record) => Version::Resident(record),
            None => Version::Evicted(self.rows.metadata(slot)),
        }
    }

    /// The key's newest version before `end`.
    pub(super) fn before(&self, slot: usize, end: Position) -> Option<Version<'_>> {
        let newest = self.newest(slot);
        if newest.position() < end {
            return Some(newest);
        }
        match self.inline_version(slot) {
            Some(older) => (older.position() < end).then_some(Version::Evicted(older)),
            None => self.older.get(slot)?.before(end),
        }
    }

    /// Adds the versions of the keys at `slots`.
    pub(super) fn find_changes(&self, slots: Range<usize>, found: &mut FirstChanges) {
        for (row, slot) in self.rows.iter().skip(slots.start).zip(slots) {
            let newest =
                (self.newest.get(slot)).map_or_else(|| Version::Evicted(row.metadata()), Version::Resident);
            found.add(newest);
            if newest.position() <= found.start() {
                continue;
            }
            if let Some(older) = self.inline_version(slot) {
                found.add(Version::Evicted(older));
            } else if let Some(older) = self.older.get(slot) {
                older.find_changes(found);
            }
        }
    }

    fn inline_version(&self, slot: usize) -> Option<VersionMetadata> {
        (self.inline & 1 << slot != 0).then(|| match self.newest.get(slot) {
            Some(_) => self.rows.metadata(slot),
            None => self.rows.kept_metadata(slot),
        })
    }

    /// The suffix of each key, its newest version, and the encoded length of its older versions.
    pub(super) fn summaries(&self) -> impl Iterator<Item = (&[u8], Version<'_>, u64)> {
        self.rows.iter().enumerate().map(|(slot, row)| {
            let record = self.newest.get(slot);
            let older_bytes = match (self.inline & 1 << slot != 0, record) {
                (true, Some(_)) => Version::Evicted(row.metadata()).encoded_len(),
                (true, None) => Version::Evicted(row.kept_metadata()).encoded_len(),
                (false, _) => self.older.get(slot).map_or(0, |history| history.encoded_bytes()),
            };
            let newest = record.map_or_else(|| Version::Evicted(row.metadata()), Version::Resident);
            (row.suffix, newest, older_bytes)
        })
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.newest.items()
    }

    /// Prefetches older versions level by level, so that the cache misses of each level overlap.
    pub(super) fn touch_history(&self) {
        black_box(self.older.items().filter(|history| history.has_records()).count());
        black_box(self.older.items().fold(0, |all, history| all ^ history.touch()));
    }

    /// Estimates memory usage, excluding records and older versions. Allocator overhead is about an eighth.
    pub(super) fn bytes(&self) -> usize {
        let columns = size_of::<usize>() * (self.newest.0.len() + self.older.0.len());
        (self.rows.bytes() + columns) * 9 / 8 + HISTORY_BYTES * self.older.items().count()
    }

    /// Returns the kinds of sweepable data in the base. Bit `i` of `deleted` is set if key `i` is deleted.
    pub(super) fn holds(&self, deleted: u64) -> SweepFlags {
        let has_deleted_record = |slot: usize| deleted & 1 << slot != 0 && self.newest.get(slot).is_some();
        let has_superseded = self.older.items().any(|history| history.has_records())
            || (0..self.rows.len()).any(has_deleted_record);
        SweepFlags::HISTORY.when(deleted != 0 || !self.older.0.is_empty() || self.inline != 0)
            | SweepFlags::SUPERSEDED.when(has_superseded)
            | SweepFlags::VALUES.when(!self.newest.0.is_empty())
    }

    pub(super) fn supersede(&mut self, slot: usize, record: Record) {
        let inline = self.inline_version(slot);
        let previous = self.newest.place(slot).replace(record);
        if previous.is_none() && inline.is_none() && self.older.get(slot).is_none() {
            self.inline |= 1 << slot;
            return;
        }
        let chain = self.older.place(slot);
        if inline.is_some() {
            self.inline &= !(1 << slot);
            HistoryChain::update(chain, |history| history.push_evicted(inline));
        }
        match previous {
            Some(previous) => HistoryChain::push(chain, previous),
            None => HistoryChain::update(chain, |history| history.push_evicted([self.rows.metadata(slot)])),
        }
    }

    pub(super) fn insert(&mut self, slot: usize, record: Record) {
        self.rows.insert(slot, record.key());
        self.inline = self.inline & below(slot) | (self.inline & !below(slot)) << 1;
        self.older.insert_gap(slot);
        self.newest.insert_gap(slot);
        *self.newest.place(slot) = Some(record);
    }

    pub(super) fn remove(&mut self, slot: usize) {
        self.rows.remove(slot);
        self.newest.remove(slot);
        self.older.remove(slot);
        self.inline = self.inline & below(slot) | (self.inline >> 1) & !below(slot);
    }

    pub(super) fn split_off(&mut self, slot: usize) -> Self {
        let inline = self.inline >> slot;
        self.inline &= below(slot);
        Self {
            inline,
            rows: self.rows.split_off(slot),
            newest: self.newest.split_off(slot),
            older: self.older.split_off(slot),
        }
    }

    pub(super) fn append(&mut self, right: &Self) {
        self.newest.append(self.rows.len(), &right.newest);
        self.older.append(self.rows.len(), &right.older);
        self.inline |= right.inline << self.rows.len();
        self.rows.append(&right.rows);
    }

    /// Drops and evicts superseded versions.
    pub(super) fn trim_histories(&mut self, trim: SweepOptions, freed: &mut SweepStats) {
        self.touch_history();
        for slot in 0..self.rows.len() {
            if let Some(older) = self.inline_version(slot)
                && (self.newest(slot).revision() <= trim.compacted
                    || Version::Evicted(older).is_tombstone() && older.position().0 <= trim.compacted)
            {
                freed.note_dropped(Version::Evicted(older));
                self.inline &= !(1 << slot);
            }
            self.trim_history(slot, trim, freed);
        }
        self.older.fit();
    }

    fn trim_history(&mut self, slot: usize, trim: SweepOptions, freed: &mut SweepStats) {
        if let Some(chain) = self.older.0.get_mut(slot) {
            HistoryChain::merge(chain);
        }
        let Some(history) = self.older.get(slot).and_then(HistoryChain::history) else {
            return;
        };
        // A search unpacks evicted versions, and most keys of a leaf have nothing to trim.
        let seen_at = |revision, is_needed: bool| is_needed.then(|| self.before(slot, end_of(revision)))?;
        // The version that a read at the compacted revision sees stays, unless it is a tombstone.
        let dropped = seen_at(trim.compacted, history.oldest() <= trim.compacted)
            .map(|seen| match seen.is_tombstone() {
                true => end_of(trim.compacted),
                false => seen.position(),
            })
            .filter(|end| history.has_version_before(*end));
        // A record stays as long as its successor is in the revision log: watchers ask for it as the previous version.
        let evicted = seen_at(trim.evictable, history.has_record_before(end_of(trim.evictable)))
            .map(|seen| seen.position())
            .filter(|end| history.has_record_before(*end));
        if dropped.is_none() && evicted.is_none() {
            return;
        }
        HistoryChain::update(self.older.place(slot), |history| {
            if let Some(end) = dropped {
                history.drop_before(end, freed);
            }
            if let Some(end) = evicted.filter(|end| history.has_record_before(*end)) {
                history.evict_before(end, freed);
            }
        });
    }

    /// Evicts newest records, always those of the slots in `deleted`. The histories must have been trimmed with `trim`.
    pub(super) fn evict_newest(&mut self, trim: SweepOptions, deleted: u64, freed: &mut SweepStats) {
        let goes = |slot: usize, record: &Record| {
            record.mod_revision() <= trim.evictable
                && (trim.evicts_values() || deleted & 1 << slot != 0 || record.is_tombstone())
        };
        if !(0..self.rows.len()).any(|slot| self.newest.get(slot).is_some_and(|record| goes(slot, record))) {
            return;
        }
        self.rows.set_metadata(self.inline, |slot| {
            let record = self
                .newest
                .0
                .get_mut(slot)?
                .take_if(|record| goes(slot, record))?;
            freed.note_evicted(&record);
            Some(VersionMetadata::of(&record))
        });
        self.newest.fit();
    }
}

impl<T> Default for SparseColumn<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone> SparseColumn<T> {
    fn get(&self, slot: usize) -> Option<&T> {
        self.0.get(slot)?.as_ref()
    }

    fn items(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }

    fn place(&mut self, slot: usize) -> &mut Option<T> {
        if slot >= self.0.len() {
            self.grow_to(slot + 1);
            self.0.resize(slot + 1, None);
        }
        &mut self.0[slot]
    }

    fn insert_gap(&mut self, slot: usize) {
        if slot < self.0.len() {
            self.grow_to(self.0.len() + 1);
            self.0.insert(slot, None);
        }
    }

    fn remove(&mut self, slot: usize) {
        if slot < self.0.len() {
            self.0.remove(slot);
            self.fit();
        }
    }

    fn split_off(&mut self, slot: usize) -> Self {
        let right = self.0.split_off(slot.min(self.0.len()));
        self.fit();
        Self(right)
    }

    fn append(&mut self, at: usize, right: &Self) {
        if !right.0.is_empty() {
            self.grow_to(at + right.0.len());
            self.0.resize(at, None);
            self.0.extend_from_slice(&right.0);
        }
    }

    /// Grows in small steps, because doubling would waste much memory across a million leaves.
    fn grow_to(&mut self, len: usize) {
        self.0.reserve_exact(len.next_multiple_of(4) - self.0.len());
    }

    fn fit(&mut self) {
        while self.0.pop_if(|item| item.is_none()).is_some() {}
        self.0.shrink_to_fit();
    }
}
