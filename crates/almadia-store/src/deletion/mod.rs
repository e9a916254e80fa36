//! Deletes many keys in one step, and does the work for each key afterwards.
//!
//! A range tombstone hides its keys in the index and releases their quotas at once. *Expanding* it adds each key's
//! tombstone to its leaf, detaches the key from its lease, and updates the sizes. No outcome depends on how far that has
//! got: a command first expands the keys that it changes.

mod overlap;
#[cfg(test)]
mod tests;

use crate::bounds::{KeyBounds, UpperBound, prefix_end};
use crate::compaction::SkippedLeaves;
use crate::hash::HistoryHash;
use crate::index::{KeySet, PendingTombstone, RangeTombstone};
use crate::view::View;
use almadia_command::{LeaseId, Revision};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// A command adds single tombstones until it has changed this many keys, which takes about a millisecond, or until its
/// records have this many bytes.
pub(crate) const ITEMIZED_KEYS_MAX: u64 = 1024;
pub(crate) const ITEMIZED_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of pending range tombstones, because each lookup checks all. At the limit the smallest is expanded.
const PENDING_MAX: usize = if cfg!(test) { 3 } else { 64 };

/// Freeing a range tombstone with this many keys, and the records that it keeps, takes about a millisecond.
const FREED_LATER_KEYS_MIN: u64 = 8192;

impl View {
    /// Returns true if a command that has already made `changes` of `bytes` should delete `keys` in one step.
    pub(crate) fn needs_range_tombstone(&self, keys: &dyn KeySet, changes: u64, bytes: u64) -> bool {
        let Some(keys_max) = self.itemized_keys_max.filter(|_| keys.len() > 1) else {
            return false;
        };
        let add =
            |sum: u64, key: Vec<u8>| Some(sum + key.len() as u64).filter(|sum| *sum <= ITEMIZED_BYTES_MAX);
        changes + keys.len() > keys_max || keys.keys_from(0).try_fold(bytes, add).is_none()
    }

    /// Deletes the keys of `tombstone`, which must all be live.
    pub(crate) fn add_range_tombstone(&mut self, tombstone: RangeTombstone) {
        let pending = self.index.pending();
        if pending.len() == PENDING_MAX
            && let Some(smallest) = (0..pending.len()).min_by_key(|at| pending[*at].len())
        {
            self.expand(smallest, 0..u64::MAX, u64::MAX);
        }
        self.quotas.account_range_tombstone(&tombstone, &self.index);
        let tombstone = Arc::new(tombstone);
        if let Some(paged) = &self.paged
            && tombstone.len() >= FREED_LATER_KEYS_MIN
        {
            paged.pager.free_later(tombstone.clone());
        }
        (self.index.pending_mut()).push(PendingTombstone::new(tombstone.clone()));
        self.log_range_tombstone(tombstone);
    }

    /// Returns true while a deletion is not completely expanded. The bytes and revisions in [`View::sizes`], and the keys
    /// in [`View::leases`], lag behind until then.
    pub fn deletion_pending(&self) -> bool {
        !self.index.pending().is_empty()
    }

    /// Returns the revision up to which the leaves have all tombstones.
    pub(crate) fn expanded_revision(&self) -> Revision {
        let oldest = self.index.pending().first();
        oldest.map_or(self.revision, |oldest| {
            Revision(oldest.tombstone.revision().0 - 1)
        })
    }

    /// Expands up to `keys_max` keys, those of the oldest deletion first.
    pub(crate) fn expand_some(&mut self, mut keys_max: u64) {
        while keys_max > 0 && self.deletion_pending() {
            keys_max -= self.expand(0, 0..u64::MAX, keys_max);
        }
    }

    /// Expands the keys within `bounds`.
    #[inline]
    pub(crate) fn expand_within(&mut self, bounds: KeyBounds<'_>) {
        for at in (0..self.index.pending().len()).rev() {
            self.expand(at, self.index.pending()[at].tombstone.ranks(bounds), u64::MAX);
        }
    }

    /// Expands the deleted keys that are still attached to `lease`.
    pub(crate) fn expand_lease(&mut self, lease: LeaseId) {
        for (at, ranks) in self.pending_in_lease(lease).into_iter().rev() {
            self.expand(at, ranks, u64::MAX);
        }
    }

    /// Returns the view with the keys below `prefix` expanded, for the rare reads that need their sizes.
    pub(crate) fn with_expanded(&self, prefix: &[u8]) -> Cow<'_, Self> {
        let end = prefix_end(prefix);
        let (bounds, mut view) = (KeyBounds::new(prefix, &end), Cow::Borrowed(self));
        if self.index.pending_count(bounds) > 0 {
            self.blocking(|| view.to_mut().expand_within(bounds));
        }
        view
    }

    /// Lists pending tombstones in order, with pending ranks that include all keys that are still attached to `lease`.
    fn pending_in_lease(&self, lease: LeaseId) -> Vec<(usize, Range<u64>)> {
        let mut found = Vec::new();
        for (at, pending) in self.index.pending().iter().enumerate() {
            let tombstone = &pending.tombstone;
            // A revocation detaches its keys at once.
            if tombstone.is_of_lease() {
                continue;
            }
            let mut keys = (self.leases.keys_from(lease, tombstone.first().key()))
                .take_while(|key| key.as_slice() <= tombstone.last_key());
            let mut add = |start: &[u8], end| {
                let ranks = tombstone.ranks(KeyBounds { start, end });
                found.extend(pending.within(ranks).map(|part| (at, part)));
            };
            for key in keys.by_ref().take(self.itemized_keys_max.unwrap_or(0) as usize) {
                add(&key, UpperBound::Only);
            }
            if let Some(key) = keys.next() {
                add(&key, UpperBound::Open);
            }
        }
        found
    }

    /// Expands up to `keys_max` keys at `ranks` of the pending tombstone `at`. Returns their number.
    fn expand(&mut self, at: usize, ranks: Range<u64>, keys_max: u64) -> u64 {
        let mut count = 0;
        while count < keys_max {
            let pending = &self.index.pending()[at];
            let Some(part) = pending.within(ranks.clone()).next() else {
                break;
            };
            let part = part.start..part.end.min(part.start.saturating_add(keys_max - count));
            let (tombstone, mut hash) = (pending.tombstone.clone(), HistoryHash::default());
            for record in tombstone.records(part.clone()) {
                let previous = self.index.upsert(record.key(), |_| record.clone()).previous;
                let previous = previous.filter(|previous| !previous.is_tombstone());
                assert!(previous.is_some(), "only a key that exists is deleted");
                self.account(&record, previous.as_ref());
                hash.add(&record);
            }
            count += part.end - part.start;
            self.index.pending_mut()[at].note_expanded(part, hash);
        }
        if self.index.pending()[at].len() == 0 {
            self.end_expansion(at);
        }
        count
    }

    fn end_expansion(&mut self, at: usize) {
        let tombstone = self.index.pending_mut().remove(at).tombstone;
        self.hash = self.hash.plus(tombstone.hash());
        if let Some(sealed) = &mut self.sealed {
            Arc::make_mut(sealed).note_expanded(&tombstone);
        }
        self.swept.skipped = SkippedLeaves::Due;
    }
}
