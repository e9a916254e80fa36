//! Bounds the memory and disk space that a command consumes, without applying it.
//!
//! The size of an entry says little about that: `ignore_value` copies values, and a deletion copies keys. The bounds may
//! decide whether a command is proposed and when it is applied, but never its outcome. `cost.rs` bounds the apply time.

#[cfg(test)]
mod tests;

use crate::auth;
use crate::bounds::KeyBounds;
use crate::deletion::{ITEMIZED_BYTES_MAX, ITEMIZED_KEYS_MAX};
use crate::revision_log::RANGE_TOMBSTONE_KEY_BYTES;
use crate::view::View;
use almadia_command::{Command, DeleteRange, Kind, LeaseId, Operation, OperationKind, Put, Range, Txn};
use prost::Message;

/// Maximum size of a record without its key and value, in memory or in a segment.
const RECORD_BYTES: u64 = 96;

/// Maximum size of a command's provenance, or of the fixed part of its journal event.
const PROVENANCE_BYTES: u64 = 1280;

/// Maximum number of index entries that are visited to measure a range. For a larger one, aggregates give a bound.
const MEASURED_KEYS_MAX: u64 = 2 * ITEMIZED_KEYS_MAX;

/// Factor by which imported records and table rows exceed their encoding in a command.
const DECODED_FACTOR: u64 = 8;

/// Up to this size, a bound is not worth a check of the caller's permissions.
const UNCHECKED_BYTES_MAX: u64 = 16 * 1024;

/// Upper bounds on what one command adds to a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Growth {
    /// Memory that is held until the next checkpoint. The index is not included.
    pub memory_bytes: u64,
    /// Growth of the next checkpoint, before compression.
    pub disk_bytes: u64,
    /// Size of the stored keys and values that `ignore_value` copies. The other bounds include it.
    pub copied_bytes: u64,
}

impl View {
    /// Bounds what `command` adds when it is applied to this view. An ordinary put needs no lookup, and the time for a
    /// range is logarithmic. A large result implies that the command's user has the permissions for it.
    pub fn growth(&self, command: &Command) -> Growth {
        let growth = match &command.kind {
            Some(Kind::Put(put)) => of_put(self, put),
            Some(Kind::DeleteRange(delete)) => of_delete(self, delete),
            Some(Kind::Txn(txn)) => of_txn(self, txn),
            Some(Kind::LeaseRevoke(revoke)) => of_revoke(self, LeaseId(revoke.id)),
            Some(Kind::LeaseGrant(_) | Kind::Alarm(_) | Kind::Downgrade(_)) => Growth::of_records(1, 0),
            Some(Kind::Auth(change)) => Growth::of_records(1, change.encoded_len() as u64 * DECODED_FACTOR),
            Some(Kind::Import(step)) if step.is_last_part => {
                let batch_bytes = self.import.buffered_bytes() + step.part.len();
                Growth::of_records(1, batch_bytes as u64 * DECODED_FACTOR)
            }
            Some(Kind::Import(step)) => Growth::of_records(1, step.part.len() as u64),
            // These change only existing rows and tables of bounded size, as do control commands.
            Some(Kind::Compact(_) | Kind::LeaseCheckpoint(_)) | None => return Growth::default(),
        };
        if growth.disk_bytes > UNCHECKED_BYTES_MAX && auth::check(self, command).is_err() {
            return Growth::default();
        }
        growth.plus(Growth::of_records(0, PROVENANCE_BYTES))
    }

    /// Estimates the size of the keys and values in the response to `command`. Large ranges are assumed to have values
    /// of equal size.
    pub fn response_bytes(&self, command: &Command) -> u64 {
        match &command.kind {
            Some(Kind::Put(put)) => previous_bytes(self, put.prev_kv, &put.key, &[]),
            Some(Kind::DeleteRange(delete)) => {
                previous_bytes(self, delete.prev_kv, &delete.key, &delete.range_end)
            }
            Some(Kind::Txn(txn)) => txn_response_bytes(self, txn),
            Some(
                Kind::LeaseGrant(_) | Kind::LeaseRevoke(_) | Kind::LeaseCheckpoint(_) | Kind::Compact(_),
            )
            | Some(Kind::Auth(_) | Kind::Alarm(_) | Kind::Downgrade(_) | Kind::Import(_))
            | None => 0,
        }
    }
}

impl Growth {
    /// The growth by `count` records, whose keys and values have `bytes` in total.
    fn of_records(count: u64, bytes: u64) -> Self {
        let disk_bytes = count * RECORD_BYTES + bytes;
        Self {
            // The allocator's overhead, as in `Record::memory_bytes`.
            memory_bytes: disk_bytes + disk_bytes.div_ceil(8),
            disk_bytes,
            copied_bytes: 0,
        }
    }

    /// Beyond the limits for itemized tombstones, a deletion of several keys becomes a range tombstone.
    fn of_tombstones(count: u64, key_bytes: u64) -> Self {
        let itemized = match count {
            0 | 1 => Self::of_records(count, key_bytes),
            _ => Self::of_records(count.min(ITEMIZED_KEYS_MAX), key_bytes.min(ITEMIZED_BYTES_MAX)),
        };
        Self {
            memory_bytes: itemized.memory_bytes + count * RANGE_TOMBSTONE_KEY_BYTES,
            ..Self::of_records(count, key_bytes)
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    fn combine(self, other: Self, with: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            memory_bytes: with(self.memory_bytes, other.memory_bytes),
            disk_bytes: with(self.disk_bytes, other.disk_bytes),
            copied_bytes: with(self.copied_bytes, other.copied_bytes),
        }
    }
}

fn of_put(view: &View, put: &Put) -> Growth {
    let copied_bytes = previous_bytes(view, put.ignore_value, &put.key, &[]);
    Growth {
        copied_bytes,
        ..Growth::of_records(1, copied_bytes.max((put.key.len() + put.value.len()) as u64))
    }
}

fn of_delete(view: &View, delete: &DeleteRange) -> Growth {
    if delete.range_end.is_empty() {
        return Growth::of_records(1, delete.key.len() as u64);
    }
    let bounds = KeyBounds::new(&delete.key, &delete.range_end);
    let span = view.index.span(bounds);
    let key_bytes = if span.inside.live == 0 {
        Some(0)
    } else if span.inside.entries <= MEASURED_KEYS_MAX {
        let live = view
            .index
            .forward(span)
            .filter(|entry| entry.version_at(None).is_some());
        measure(live.map(|entry| entry.key()))
    } else {
        None
    };
    let key_bytes = key_bytes.unwrap_or_else(|| view.index.usage_within(bounds).live_bytes);
    Growth::of_tombstones(span.inside.live, key_bytes)
}

fn of_revoke(view: &View, lease: LeaseId) -> Growth {
    let count = view.leases.keys_len(lease) as u64;
    let key_bytes = (count <= MEASURED_KEYS_MAX)
        .then(|| measure(view.leases.key_copies(lease)))
        .flatten();
    Growth::of_tombstones(count, key_bytes.unwrap_or(view.sizes().live_bytes))
}

/// Returns the total size of the keys, unless they are too long to copy.
fn measure(mut keys: impl Iterator<Item = Vec<u8>>) -> Option<u64> {
    keys.try_fold(0, |sum, key| {
        (sum <= ITEMIZED_BYTES_MAX).then_some(sum + key.len() as u64)
    })
}

/// Returns the growth of the larger branch. The decoder limits the recursion depth.
fn of_txn(view: &View, txn: &Txn) -> Growth {
    let of_operation = |operation: &Operation| match &operation.kind {
        // A later deletion of the same transaction may add a tombstone for the key.
        Some(OperationKind::Put(put)) => of_put(view, put).plus(Growth::of_records(1, put.key.len() as u64)),
        Some(OperationKind::DeleteRange(delete)) => of_delete(view, delete),
        Some(OperationKind::Txn(nested)) => of_txn(view, nested),
        Some(OperationKind::Range(_)) | None => Growth::default(),
    };
    let of_branch = |branch: &[Operation]| {
        branch
            .iter()
            .map(of_operation)
            .fold(Growth::default(), Growth::plus)
    };
    of_branch(&txn.success).combine(of_branch(&txn.failure), u64::max)
}

fn txn_response_bytes(view: &View, txn: &Txn) -> u64 {
    let of_operation = |operation: &Operation| match &operation.kind {
        Some(OperationKind::Put(put)) => previous_bytes(view, put.prev_kv, &put.key, &[]),
        Some(OperationKind::DeleteRange(delete)) => {
            previous_bytes(view, delete.prev_kv, &delete.key, &delete.range_end)
        }
        Some(OperationKind::Txn(nested)) => txn_response_bytes(view, nested),
        Some(OperationKind::Range(Range { count_only: true, .. } | Range { keys_only: true, .. })) | None => {
            0
        }
        Some(OperationKind::Range(range)) => {
            let limit = u64::try_from(range.limit).ok().filter(|limit| *limit > 0);
            range_bytes(view, &range.key, &range.range_end, limit.unwrap_or(u64::MAX))
        }
    };
    let of_branch = |branch: &[Operation]| branch.iter().map(of_operation).fold(0, u64::saturating_add);
    of_branch(&txn.success).max(of_branch(&txn.failure))
}

fn previous_bytes(view: &View, is_needed: bool, key: &[u8], range_end: &[u8]) -> u64 {
    if is_needed {
        range_bytes(view, key, range_end, u64::MAX)
    } else {
        0
    }
}

/// Returns the size of up to `limit` live keys and values in a range. It is exact for a single key.
fn range_bytes(view: &View, key: &[u8], range_end: &[u8], limit: u64) -> u64 {
    if range_end.is_empty() {
        return view.live_bytes_of(key).unwrap_or(0);
    }
    let bounds = KeyBounds::new(key, range_end);
    let (count, usage) = (
        view.index.span(bounds).inside.live,
        view.index.usage_within(bounds),
    );
    usage.live_bytes.div_ceil(usage.keys.max(1)) * count.min(limit)
}
