//! Tests which commands each shortage rejects, and that the rejection names it.

use super::*;
use almadia_command::{Compact, DeleteRange, Operation, OperationKind, Put, Txn};
use almadia_store::Store;

fn admit(kind: &Kind, shortages: &[Restriction]) -> Result<(), RequestError> {
    let admission = Admission::default();
    for (access, shortage) in shortages {
        admission.gate.update(|state| match shortage {
            Shortage::Memory => state.memory = *access,
            Shortage::Quota => state.quota = *access,
            _ => state.disk.access = *access,
        });
    }
    admission
        .admit(&kind.clone().into(), &Store::empty().publish())
        .map(drop)
}

/// Matches etcd's NOSPACE rule: only puts and transactions that contain a put are rejected.
#[test]
fn closed_gate_rejects_only_commands_that_store_data() {
    let txn = |kind| Txn {
        failure: vec![Operation { kind: Some(kind) }],
        ..Txn::default()
    };
    let nested_put = txn(OperationKind::Txn(txn(OperationKind::Put(Put::default()))));
    for (kind, stores) in [
        (Kind::Put(Put::default()), true),
        (Kind::Txn(nested_put), true),
        (Kind::Txn(Txn::default()), false),
        (Kind::DeleteRange(DeleteRange::default()), false),
        (Kind::Compact(Compact::default()), false),
    ] {
        assert_eq!(admit(&kind, &[]), Ok(()));
        for shortage in [Shortage::Disk, Shortage::Memory, Shortage::Quota] {
            let rejection = admit(&kind, &[(WriteAccess::Reserve, shortage)]).err();
            assert_eq!(
                rejection,
                stores.then_some(RequestError::NoSpace(shortage)),
                "{kind:?}"
            );
        }
        let without_wal = admit(&kind, &[(WriteAccess::Reclamation, Shortage::Disk)]);
        assert_eq!(without_wal.is_ok(), matches!(kind, Kind::Compact(_)), "{kind:?}");
    }
}

#[test]
fn rejection_names_the_scarcest_resource() {
    let shortages = [
        (WriteAccess::NoLowPriority, Shortage::Disk),
        (WriteAccess::Reserve, Shortage::Quota),
    ];
    assert_eq!(
        admit(&Kind::Put(Put::default()), &shortages),
        Err(RequestError::NoSpace(Shortage::Quota))
    );
}
