//! Estimates the work of applying an entry, without doing that work.
//!
//! The unit is one visited key. The estimate depends on what this member has evicted, so it may decide where and when an
//! entry is applied, but never its outcome. `growth.rs` bounds the memory and the disk space.

use crate::read;
use crate::view::View;
use almadia_command::{Command, CompareTarget, Kind, LeaseId, OperationKind, Put, Txn};

/// Cost of reading a value from disk, or of sorting by a value of unknown size.
const VALUE_COST: u64 = 512;

/// Number of bytes that are copied and hashed in the time of visiting one key.
const COPIED_BYTES_PER_COST: u64 = 2048;

/// Cost of a rare command that rebuilds or drops a table of unknown size.
const ADMINISTRATIVE_COST: u64 = 1024;

/// Returns an upper bound on the cost, at least 1. A transaction's ranges count only if a client is waiting.
pub(crate) fn of(state: &View, command: &Command, is_awaited: bool) -> u64 {
    match &command.kind {
        Some(Kind::Put(put)) => of_put(state, put),
        Some(Kind::DeleteRange(delete)) => keys(state, &delete.key, &delete.range_end),
        Some(Kind::Txn(txn)) => of_txn(state, txn, is_awaited),
        Some(Kind::LeaseRevoke(revoke)) => 1 + state.leases.keys_len(LeaseId(revoke.id)) as u64,
        Some(Kind::LeaseCheckpoint(checkpoint)) => 1 + checkpoint.leases.len() as u64,
        Some(Kind::LeaseGrant(_) | Kind::Alarm(_) | Kind::Downgrade(_)) => 1,
        Some(Kind::Compact(_) | Kind::Auth(_) | Kind::Import(_)) | None => ADMINISTRATIVE_COST,
    }
}

impl View {
    /// Returns an upper bound on the keys that `command` visits when applied to this view for a waiting client.
    pub fn cost(&self, command: &Command) -> u64 {
        of(self, command, true)
    }
}

fn of_put(state: &View, put: &Put) -> u64 {
    if !put.ignore_value {
        return 1;
    }
    per_key(state.may_load(0)) + state.live_bytes_of(&put.key).unwrap_or(0) / COPIED_BYTES_PER_COST
}

/// Returns the combined cost of both branches. The decoder limits the recursion depth.
fn of_txn(state: &View, txn: &Txn, is_awaited: bool) -> u64 {
    let compares = txn.compares.iter().map(|compare| {
        let loads = matches!(compare.target, Some(CompareTarget::Value(_))) && state.may_load(0);
        keys(state, &compare.key, &compare.range_end) * per_key(loads)
    });
    let operations = txn
        .success
        .iter()
        .chain(&txn.failure)
        .map(|operation| match &operation.kind {
            // The index has the current count.
            Some(OperationKind::Range(range)) if range.count_only && range.revision == 0 => 1,
            Some(OperationKind::Range(range)) if is_awaited => {
                keys(state, &range.key, &range.range_end) * per_key(read::is_by_value(range))
            }
            Some(OperationKind::Put(put)) => of_put(state, put),
            Some(OperationKind::DeleteRange(delete)) => keys(state, &delete.key, &delete.range_end),
            Some(OperationKind::Txn(nested)) => of_txn(state, nested, is_awaited),
            Some(OperationKind::Range(_)) | None => 1,
        });
    compares.chain(operations).fold(1, u64::saturating_add)
}

fn keys(state: &View, key: &[u8], range_end: &[u8]) -> u64 {
    if range_end.is_empty() {
        1
    } else {
        state.keys_ever(key, range_end).max(1)
    }
}

fn per_key(needs_value: bool) -> u64 {
    if needs_value { VALUE_COST } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use almadia_command::{Compare, DeleteRange, LeaseGrant, LeaseRevoke, LogIndex, Operation, Range, Term};
    use bytes::Bytes;

    #[test]
    fn cost_depends_on_visited_keys_not_command_size() {
        const KEYS: u64 = 1000;
        let put = |number: u64| {
            Kind::Put(Put {
                key: format!("k{number}").into(),
                lease: 7,
                ..Put::default()
            })
        };
        let mut store = Store::empty();
        let grant = Kind::LeaseGrant(LeaseGrant { id: 7, ttl: 60 });
        for (index, kind) in (1..).zip([grant].into_iter().chain((0..KEYS).map(put))) {
            assert!(store.apply_unheard(LogIndex(index), Term(1), &kind.into()));
        }
        let (key, range_end) = (|| Bytes::from("k"), || Bytes::from("l"));
        let delete = DeleteRange {
            key: key(),
            range_end: range_end(),
            prev_kv: false,
        };
        let compare = Compare {
            key: key(),
            range_end: range_end(),
            ..Compare::default()
        };
        let range = Range {
            key: key(),
            range_end: range_end(),
            limit: 1,
            ..Range::default()
        };
        let in_txn = |kind| Txn {
            failure: vec![Operation { kind: Some(kind) }],
            ..Txn::default()
        };
        let read = Kind::Txn(in_txn(OperationKind::Range(range)));
        for kind in [
            Kind::DeleteRange(delete.clone()),
            Kind::Txn(in_txn(OperationKind::Txn(in_txn(OperationKind::DeleteRange(
                delete,
            ))))),
            Kind::Txn(Txn {
                compares: vec![compare],
                ..Txn::default()
            }),
            Kind::LeaseRevoke(LeaseRevoke {
                id: 7,
                ..LeaseRevoke::default()
            }),
            read.clone(),
        ] {
            let command = kind.into();
            assert!(store.cost(&command, true) >= KEYS, "{command:?}");
        }
        assert_eq!(store.cost(&put(0).into(), true), 1);
        assert_eq!(store.cost(&read.into(), false), 2);
    }
}
