//! Stores a few keys and their versions in two parts, to minimize copying.
//!
//! The base holds every key and is shared between copies of a leaf, so copying a leaf copies neither the base nor its
//! records. Up to `FRESH_MAX` newer versions are stored alongside it before the base is rebuilt. Any other change (a
//! new key, a dropped version) rebuilds the base immediately. The tombstone that deletes a live key is in neither part
//! until the key is written again.

use super::base::LeafBase;
use super::changed::{FirstChanges, LastChanges};
use super::node::Prefetch;
use super::rows::PackedRows;
use super::slots::InlineVec;
use super::sweep::{SweepFlags, SweepOptions, SweepStats};
use super::tombstones::LeafTombstones;
use super::version::{Version, VersionMetadata};
use super::{EntryRef, KeyCounts, PendingTombstone, UsageChange};
use crate::record::{Position, Record};
use crate::usage::Usage;
use std::hint::black_box;
use std::ops::Range;
use triomphe::Arc;

/// Maximum number of keys in a leaf.
pub(super) const LEAF_MAX: usize = 32;

/// Maximum number of versions stored outside the base. A rebuild updates the reference count of each record and history
/// twice, while a put updates one per fresh version. The costs balance at about this number, and the slots fit into one
/// word.
const FRESH_MAX: usize = 8;

/// Fixed memory overhead of a leaf and its base, including its share of the inner nodes.
const LEAF_BYTES: usize = 346;

/// A word with the empty-slot marker in every byte.
const NO_SLOTS: u64 = u64::MAX;

/// A leaf node with sorted keys. Only the root of an empty index can be an empty leaf.
#[derive(Clone)]
pub(super) struct Leaf {
    base: Arc<LeafBase>,
    /// Bit `i` is set if the newest version of key `i` is not a tombstone.
    live: u64,
    /// Versions added since the base was last rebuilt, oldest first.
    fresh: InlineVec<Record, FRESH_MAX>,
    /// The key of each fresh version: byte `i` is the slot of fresh version `i`.
    slots: u64,
    /// Tombstones that are newer than all versions in `base` and `fresh`.
    tombstones: LeafTombstones,
    /// See [`Leaf::bytes`].
    bytes: u32,
    holds: SweepFlags,
    /// See [`Usage`]. The key count is derived from `live`.
    live_bytes: u64,
    history_bytes: u64,
    last_changes: LastChanges,
}

impl Prefetch for Leaf {
    fn touch(&self) {
        let records = self.base.records().chain(self.fresh.iter());
        let revisions = records.map(|record| record.mod_revision().0);
        black_box(revisions.fold(0, |all, revision| all ^ revision));
    }
}

impl Leaf {
    pub(super) fn empty() -> Self {
        Self {
            base: Arc::default(),
            live: 0,
            fresh: InlineVec::new(),
            slots: NO_SLOTS,
            tombstones: LeafTombstones::default(),
            bytes: 0,
            holds: SweepFlags::default(),
            live_bytes: 0,
            history_bytes: 0,
            last_changes: LastChanges::default(),
        }
    }

    /// Estimates memory usage, excluding records and older versions. Returns 0 for an empty leaf.
    pub(super) fn bytes(&self) -> i64 {
        i64::from(self.bytes) + self.tombstones.bytes() as i64
    }

    pub(super) fn holds(&self) -> SweepFlags {
        self.holds
    }

    pub(super) fn last_changes(&self) -> LastChanges {
        self.last_changes
    }

    pub(super) fn rows(&self) -> &PackedRows {
        &self.base.rows
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            keys: self.live.count_ones().into(),
            live_bytes: self.live_bytes,
            history_bytes: self.history_bytes,
        }
    }

    /// The suffix and the usage of each key.
    pub(super) fn usage_by_key(&self) -> impl Iterator<Item = (&[u8], Usage)> {
        let prefix_len = self.rows().prefix().len();
        let summaries = self.base.summaries().enumerate();
        summaries.map(move |(slot, (suffix, in_base, older_bytes))| {
            let fresh = self.fresh_of(slot).map(Version::Resident);
            let mut versions = self.tombstone(slot).into_iter().chain(fresh).chain([in_base]);
            let newest = versions.next().unwrap_or(in_base);
            let older_bytes = older_bytes + versions.map(|version| version.encoded_len()).sum::<u64>();
            (
                suffix,
                Usage::of_key(prefix_len + suffix.len(), newest, older_bytes),
            )
        })
    }

    fn account(&mut self, change: &UsageChange) {
        self.live_bytes = self.live_bytes + change.added.live_bytes - change.removed.live_bytes;
        self.history_bytes += change.added.history_bytes;
    }

    /// How many leaves share the base.
    pub(super) fn base_holders(&self) -> usize {
        Arc::strong_count(&self.base)
    }

    /// Returns true if one leaf is a copy of the other to which only tombstones were added.
    pub(super) fn has_same_records(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.base, &other.base) && self.slots == other.slots
    }

    pub(super) fn touch_history(&self) {
        self.base.touch_history();
    }

    pub(super) fn len(&self) -> usize {
        self.base.rows.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() == LEAF_MAX
    }

    /// Returns `Ok` with the slot of `key`, or `Err` with its insertion point.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.base.rows.find(key)
    }

    pub(super) fn key(&self, slot: usize) -> Vec<u8> {
        self.base.rows.key(slot)
    }

    #[inline]
    pub(super) fn newest(&self, slot: usize) -> Version<'_> {
        (self.tombstone(slot))
            .or_else(|| self.fresh_of(slot).next().map(Version::Resident))
            .unwrap_or_else(|| self.base.newest(slot))
    }

    #[inline]
    fn tombstone(&self, slot: usize) -> Option<Version<'_>> {
        (self.tombstones.get(slot)).map(|position| self.tombstone_at(slot, position))
    }

    /// Returns the version that deletes the key at `position`.
    pub(super) fn tombstone_at(&self, slot: usize, position: Position) -> Version<'static> {
        Version::Evicted(VersionMetadata::of_tombstone(self.rows().key_len(slot), position))
    }

    pub(super) fn is_live(&self, slot: usize) -> bool {
        self.live & 1 << slot != 0
    }

    pub(super) fn entry<'a>(&'a self, slot: usize, pending: &'a [PendingTombstone]) -> EntryRef<'a> {
        EntryRef {
            leaf: self,
            slot,
            pending,
        }
    }

    /// The key's newest version before `end`.
    pub(super) fn before(&self, slot: usize, end: Position) -> Option<Version<'_>> {
        if let Some(position) = self.tombstones.get(slot).filter(|position| *position < end) {
            return Some(self.tombstone_at(slot, position));
        }
        let fresh = self.fresh_of(slot).find(|record| record.position() < end);
        fresh
            .map(Version::Resident)
            .or_else(|| self.base.before(slot, end))
    }

    /// Adds the versions of the keys at `slots`.
    pub(super) fn find_changes(&self, slots: Range<usize>, found: &mut FirstChanges) {
        for (_, position) in self.tombstones.iter().filter(|(slot, _)| slots.contains(slot)) {
            found.add_tombstone(position);
        }
        for record in slots.clone().flat_map(|slot| self.fresh_of(slot)) {
            found.add(Version::Resident(record));
        }
        self.base.find_changes(slots, found);
    }

    /// The fresh versions of a key, newest first.
    fn fresh_of(&self, slot: usize) -> impl Iterator<Item = &Record> {
        let mut places = self.places_of(slot);
        std::iter::from_fn(move || {
            let last = places.checked_ilog2()?;
            places ^= 1 << last;
            Some(self.fresh.get(last as usize / 8))
        })
    }

    /// Returns a mask with bit `8 * i + 7` set if fresh version `i` belongs to this key. Avoids a loop, because
    /// iterators call it for every key.
    fn places_of(&self, slot: usize) -> u64 {
        const ONES: u64 = u64::MAX / 0xff;
        const HIGHEST: u64 = 0x80 * ONES;
        let differences = self.slots ^ (slot as u64 * ONES);
        // A byte is zero exactly if its highest bit is not set, and adding 0x7f to its low bits does not set it either.
        !((differences & !HIGHEST).wrapping_add(!HIGHEST) | differences) & HIGHEST
    }

    pub(super) fn counts_before(&self, slot: usize) -> KeyCounts {
        let live = self.live & below(slot);
        KeyCounts {
            entries: slot as u64,
            live: u64::from(live.count_ones()),
        }
    }

    fn set_live(&mut self, slot: usize, live: bool) {
        self.live = self.live & !(1 << slot) | (u64::from(live) << slot);
    }

    /// Adds a version that supersedes the key's newest one. Returns the memory of the records that it has added.
    pub(super) fn supersede(&mut self, slot: usize, record: &Record, change: &UsageChange) -> u64 {
        let was_live = self.is_live(slot);
        self.last_changes.note(record);
        self.account(change);
        self.set_live(slot, !record.is_tombstone());
        self.holds = SweepFlags::ALL;
        if was_live && record.is_tombstone() {
            self.tombstones.add(slot, record.position());
            return 0;
        }
        let mut record_bytes = record.memory_bytes();
        if let Some(position) = self.tombstones.get(slot) {
            let tombstone = Record::tombstone(record.key(), position, &[]);
            record_bytes += tombstone.memory_bytes();
            self.tombstones.clear(1 << slot);
            self.push_fresh(slot, tombstone);
        }
        self.push_fresh(slot, record.clone());
        record_bytes
    }

    fn push_fresh(&mut self, slot: usize, record: Record) {
        if self.fresh.is_full() {
            self.renew();
            self.measure();
        }
        let place = 8 * self.fresh.len();
        self.slots = self.slots & !(0xff << place) | (slot as u64) << place;
        self.fresh.push(record);
    }

    /// Rebuilds the base, merging in the fresh versions.
    fn renew(&mut self) -> &mut LeafBase {
        let base = Arc::make_mut(&mut self.base);
        let fresh = std::mem::replace(&mut self.fresh, InlineVec::new());
        for (slot, record) in self.slots.to_le_bytes().into_iter().zip(fresh) {
            base.supersede(usize::from(slot), record);
        }
        self.slots = NO_SLOTS;
        base
    }

    /// Updates the cached statistics. Must be called after every change to the base.
    fn measure(&mut self) {
        let bytes = if self.len() == 0 {
            0
        } else {
            LEAF_BYTES + self.base.bytes()
        };
        self.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    }

    pub(super) fn insert(&mut self, slot: usize, record: Record, change: &UsageChange) {
        self.last_changes.note(&record);
        self.account(change);
        self.holds = self.holds | SweepFlags::VALUES | SweepFlags::ALL.when(record.is_tombstone());
        let low = self.live & below(slot);
        self.live = low | ((self.live & !below(slot)) << 1);
        self.set_live(slot, !record.is_tombstone());
        self.tombstones.insert_gap(slot);
        self.renew().insert(slot, record);
        self.measure();
    }

    fn remove(&mut self, slot: usize) {
        self.renew().remove(slot);
        self.tombstones.remove_gap(slot);
        self.live = self.live & below(slot) | ((self.live >> 1) & !below(slot));
    }

    /// Drops compacted versions and evicts records as specified by `trim`.
    pub(super) fn trim(&mut self, trim: SweepOptions, freed: &mut SweepStats) {
        self.touch();
        let freed_before = freed.bytes;
        self.renew().trim_histories(trim, freed);
        let compacted = self.tombstones.slots_up_to(trim.compacted);
        for (slot, position) in self
            .tombstones
            .iter()
            .filter(|(slot, _)| compacted & 1 << slot != 0)
        {
            freed.note_dropped(self.tombstone_at(slot, position));
        }
        self.tombstones.clear(compacted);
        for slot in (0..self.len()).rev() {
            let is_in_use = (self.live | self.tombstones.slots()) & 1 << slot != 0;
            if !is_in_use && self.newest(slot).revision() <= trim.compacted {
                freed.note_dropped(self.newest(slot));
                self.remove(slot);
            }
        }
        self.history_bytes -= freed.bytes - freed_before;
        let deleted = self.tombstones.slots_up_to(trim.evictable);
        self.renew().evict_newest(trim, deleted, freed);
        self.holds = self.base.holds(!self.live & below(self.len()));
        self.measure();
    }

    pub(super) fn split_off(&mut self, slot: usize) -> Self {
        let right = self.renew().split_off(slot);
        let mut right = Self {
            holds: self.holds,
            last_changes: self.last_changes,
            base: Arc::new(right),
            live: self.live >> slot,
            tombstones: self.tombstones.split_off(slot),
            ..Self::empty()
        };
        let moved: Usage = right.usage_by_key().map(|(_, usage)| usage).sum();
        (right.live_bytes, right.history_bytes) = (moved.live_bytes, moved.history_bytes);
        self.live_bytes -= moved.live_bytes;
        self.history_bytes -= moved.history_bytes;
        self.live &= below(slot);
        self.measure();
        right.measure();
        right
    }

    pub(super) fn append(&mut self, mut right: Self) {
        self.live |= right.live << self.len();
        self.tombstones.append(self.len(), &right.tombstones);
        self.holds = self.holds | right.holds;
        self.last_changes.merge(right.last_changes);
        self.live_bytes += right.live_bytes;
        self.history_bytes += right.history_bytes;
        self.renew().append(right.renew());
        self.measure();
    }
}

/// Returns a mask of the bits below `slot`, which is always less than 64.
pub(super) fn below(slot: usize) -> u64 {
    const { assert!(LEAF_MAX < 64) };
    (1 << slot) - 1
}
