//! Predicts the disk space that the next checkpoint and the deletion of all keys need.
//!
//! A tombstone repeats its key, and must be written before the space of that key is freed. Counters give the
//! uncompressed sizes. Once tombstones would take much of the free space, a scan measures how well they compress.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use almadia_command::{Command, DeleteRange, Kind, LeaseId, Operation, OperationKind, Revision, Txn};

use super::block::{BlockEncoder, StoredRecord};
use super::disk_store::DiskStore;
use super::garbage::RECORD_OVERHEAD_BYTES;
use crate::View;
use crate::bounds::{KeyBounds, UpperBound};
use crate::record::Record;

/// Approximate size of a tombstone in a segment, without its key.
const TOMBSTONE_OVERHEAD_BYTES: u64 = RECORD_OVERHEAD_BYTES + 8;

/// A scan is due when the keys created and deleted since the last one exceed the volume plan's limit, and 1/N of all
/// keys. The second condition keeps the cost of the scans proportional to the changes.
const KEYS_SHARE: u64 = 64;

/// The disk space that a store will need in addition to its files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskDemand {
    /// Uncompressed size of the puts that are not checkpointed.
    pub unsaved_put_bytes: u64,
    /// Uncompressed size of the tombstones that are not checkpointed.
    pub unsaved_tombstone_bytes: u64,
    /// Estimated size on disk of those tombstones, together with one for every live key.
    pub deletion_bytes: u64,
}

/// The counters behind [`DiskDemand`].
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskFootprint {
    totals: RecordTotals,
    /// Shared by the store and all its views.
    baseline: Arc<Mutex<FootprintBaseline>>,
}

/// Uncompressed sizes since the store was loaded, including the loaded records.
#[derive(Clone, Copy, Debug, Default)]
struct RecordTotals {
    put_bytes: u64,
    /// The size of one tombstone for each key that was created.
    created_bytes: u64,
    /// The same for each key that was deleted.
    deleted_bytes: u64,
    /// The number of live keys. Like the sizes, it includes those of a pending range tombstone.
    key_count: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct FootprintBaseline {
    /// The revision of the last checkpoint, and the totals at that time.
    saved: Option<(Revision, RecordTotals)>,
    /// The totals at the start of the last scan.
    scanned: RecordTotals,
    /// The result of the last scan, and the `created_bytes` that it covers.
    compressed_bytes: u64,
    covered_bytes: u64,
}

/// An in-progress index scan that compresses a tombstone for each live key.
#[derive(Debug)]
pub(super) struct TombstoneScan {
    /// The footprint at the start of the scan.
    began: DiskFootprint,
    /// The key at which the scan resumes.
    cursor: Vec<u8>,
    compressed_bytes: u64,
}

impl DiskFootprint {
    /// Counts a new version of a key.
    pub(crate) fn account(&mut self, record: &Record, was_live: bool) {
        let tombstone_bytes = || record.key().len() as u64 + TOMBSTONE_OVERHEAD_BYTES;
        match (was_live, record.is_tombstone()) {
            (false, false) => self.totals.created_bytes += tombstone_bytes(),
            (true, true) => self.totals.deleted_bytes += tombstone_bytes(),
            _ => {}
        }
        self.totals.key_count -= u64::from(was_live);
        if !record.is_tombstone() {
            self.totals.key_count += 1;
            self.totals.put_bytes +=
                record.encoded_len() + record.provenance_bytes().len() as u64 + RECORD_OVERHEAD_BYTES;
        }
    }

    pub(crate) fn note_checkpointed(&self, revision: Revision) {
        let mut baseline = self.baseline();
        if baseline.saved.replace((revision, self.totals)).is_none() {
            // Loaded keys count from the first scan on. Their uncompressed size could reject puts after every start.
            baseline.covered_bytes = self.totals.created_bytes;
        }
    }

    fn baseline(&self) -> MutexGuard<'_, FootprintBaseline> {
        self.baseline.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl View {
    /// Returns the disk space that this store will need in addition to its files.
    pub fn disk_demand(&self) -> DiskDemand {
        let (totals, baseline) = (self.footprint.totals, *self.footprint.baseline());
        let saved = baseline.saved.filter(|(revision, _)| *revision < self.revision);
        let saved = saved.map_or(totals, |(_, saved)| saved);
        let unscanned_bytes = totals.created_bytes.saturating_sub(baseline.covered_bytes);
        let raw_bytes = totals.created_bytes.saturating_sub(saved.deleted_bytes);
        DiskDemand {
            unsaved_put_bytes: totals.put_bytes.saturating_sub(saved.put_bytes),
            unsaved_tombstone_bytes: totals.deleted_bytes.saturating_sub(saved.deleted_bytes),
            deletion_bytes: raw_bytes.min(baseline.compressed_bytes + unscanned_bytes),
        }
    }

    /// Estimates the size on disk of the tombstones for the ranges or the lease that `command` deletes. All keys are
    /// assumed to have the same size.
    pub fn range_deletion_bytes(&self, command: &Command) -> u64 {
        let count = match &command.kind {
            Some(Kind::DeleteRange(delete)) => keys_in_range(self, delete),
            Some(Kind::Txn(txn)) => keys_in_ranges(self, txn),
            Some(Kind::LeaseRevoke(revoke)) => self.leases.keys_len(LeaseId(revoke.id)) as u64,
            _ => return 0,
        };
        let (totals, demand) = (self.footprint.totals, self.disk_demand());
        let share = |bytes: u64, part: u64, all: u64| {
            (u128::from(bytes) * u128::from(part.min(all)) / u128::from(all.max(1))) as u64
        };
        let live_bytes = totals.created_bytes - totals.deleted_bytes;
        let raw_bytes = share(live_bytes, count, totals.key_count);
        share(
            demand.deletion_bytes,
            raw_bytes,
            live_bytes + demand.unsaved_tombstone_bytes,
        )
    }
}

fn keys_in_range(view: &View, delete: &DeleteRange) -> u64 {
    match delete.range_end.is_empty() {
        true => 0,
        false => {
            view.index
                .span(KeyBounds::new(&delete.key, &delete.range_end))
                .inside
                .live
        }
    }
}

/// Counts the keys of the larger branch. The decoder limits the recursion depth.
fn keys_in_ranges(view: &View, txn: &Txn) -> u64 {
    let count = |operation: &Operation| match &operation.kind {
        Some(OperationKind::DeleteRange(delete)) => keys_in_range(view, delete),
        Some(OperationKind::Txn(nested)) => keys_in_ranges(view, nested),
        _ => 0,
    };
    let sum = |branch: &[Operation]| branch.iter().map(count).sum::<u64>();
    sum(&txn.success).max(sum(&txn.failure))
}

impl DiskStore {
    /// Advances the scan that refines [`DiskDemand::deletion_bytes`]. Returns true if more work remains.
    pub(super) fn measure_tombstones(&mut self, view: &View) -> bool {
        let Some(mut scan) = self.tombstone_scan.take().or_else(|| self.begin_scan(view)) else {
            return false;
        };
        let bounds = KeyBounds {
            start: &scan.cursor,
            end: UpperBound::Open,
        };
        let mut entries = view.index.forward(view.index.span(bounds));
        let slice = entries.by_ref().take(self.options.slice_keys);
        let live = slice.filter(|entry| entry.version_at(None).is_some());
        scan.compressed_bytes += self.compress_tombstones(live.map(|entry| entry.key()), view.revision());
        if let Some(next) = entries.next() {
            scan.cursor = next.key();
            self.tombstone_scan = Some(scan);
        } else {
            let mut baseline = scan.began.baseline();
            baseline.scanned = scan.began.totals;
            baseline.covered_bytes = scan.began.totals.created_bytes;
            baseline.compressed_bytes = scan.compressed_bytes;
        }
        self.tombstone_scan.is_some()
    }

    fn begin_scan(&self, view: &View) -> Option<TombstoneScan> {
        let (totals, scanned) = (view.footprint.totals, view.footprint.baseline().scanned);
        let changed_bytes = (totals.created_bytes + totals.deleted_bytes)
            .saturating_sub(scanned.created_bytes + scanned.deleted_bytes);
        let tolerated_bytes = self
            .free_and_plan()
            .unmeasured_key_bytes_max
            .max(totals.created_bytes.saturating_sub(totals.deleted_bytes) / KEYS_SHARE);
        // The scan misses deleted keys, so it waits until most of their tombstones are on disk.
        let is_due = changed_bytes > tolerated_bytes
            && !view.deletion_pending()
            && view.disk_demand().unsaved_tombstone_bytes <= tolerated_bytes;
        is_due.then(|| TombstoneScan {
            began: view.footprint.clone(),
            cursor: vec![0],
            compressed_bytes: 0,
        })
    }

    /// Returns the size of the tombstones for `keys`. Takes only as many keys as fit into the blocks of one slice.
    fn compress_tombstones(&self, keys: impl Iterator<Item = Vec<u8>>, revision: Revision) -> u64 {
        let (mut encoder, mut raw, mut blocks) = (BlockEncoder::new(), Vec::new(), Vec::new());
        let mut keys = keys.zip(0..);
        for _ in 0..self.options.slice_blocks {
            while raw.len() < self.options.block_bytes
                && let Some((key, sub)) = keys.next()
            {
                let tombstone = Record::tombstone(&key, (revision, sub), &[]);
                StoredRecord::from(&tombstone).put(&mut raw);
            }
            if raw.is_empty() {
                break;
            }
            encoder.put(&raw, &mut blocks);
            raw.clear();
        }
        blocks.len() as u64
    }
}
