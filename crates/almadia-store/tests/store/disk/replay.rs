//! Tests replaying changes on top of a backup, and rejection of invalid input.

use crate::disk::common::{delete, noise, open, put, small};
use crate::disk::history::{TimestampedStore, add_user, al, grant, put_leased, quota};
use almadia_command::{LeaseId, LogIndex, Revision, Term};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{Archive, ReplayTarget, ReplayedChange, RestoreOverrides, StorageError};
use almadia_store::{JournalEvent, Provenance, Record, View};
use bytes::Bytes;
use proptest::prelude::*;
use std::sync::Arc;

/// Returns a backup at revision 3 and event 1, the changes up to revision 6 and event 4, and the final state.
fn archived() -> (Vec<u8>, Vec<ReplayedChange>, Arc<View>) {
    let mut dated = TimestampedStore::raised();
    dated.apply(put("a", &noise(1, 400)));
    dated.apply(put("b", b"1"));
    let backup = dated.backup();
    dated.apply(grant(9));
    dated.apply(add_user("u"));
    dated.apply(quota());
    dated.apply(put_leased("/q/leased", 9));
    dated.apply(delete("a"));
    dated.apply(put("b", b"2"));
    let view = dated.store.publish();
    let revision =
        |record: &Record| ReplayedChange::Revision(record.provenance().unwrap(), vec![record.clone()]);
    let events = view
        .journal()
        .events_from(0)
        .map(|event| ReplayedChange::Event(event.payload));
    let changes = view
        .records_after(Revision(0))
        .map(revision)
        .chain(events)
        .collect();
    (backup, changes, view)
}

fn replay(
    backup: &[u8],
    changes: Vec<ReplayedChange>,
    revision: i64,
    beginning: Option<RestoreOverrides>,
) -> Result<MemDisk, StorageError> {
    let disk = MemDisk::new();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (target, changes) = (
        ReplayTarget::new(Revision(revision), Vec::new()),
        changes.into_iter(),
    );
    Archive::open(backup)?.replay(&shared, small(), beginning, &target, changes.map(Ok::<_, String>))?;
    Ok(disk)
}

fn bump(mark_compacted: bool) -> Option<RestoreOverrides> {
    Some(RestoreOverrides {
        applied: (LogIndex(1), Term(0)),
        membership: Bytes::new(),
        revisions_more: 1000,
        mark_compacted,
    })
}

#[test]
fn replay_restores_leases_users_and_quotas() {
    let (backup, changes, original) = archived();
    for mark_compacted in [false, true] {
        let disk = replay(&backup, changes.clone(), 6, bump(mark_compacted)).unwrap();
        let view = open(&disk, small()).unwrap().1.publish();
        assert_eq!(view.sections(), original.sections());
        assert_eq!(
            (view.revision().0, view.compacted().0),
            (1006, 1006 * i64::from(mark_compacted))
        );
        assert!(view.leases().key_copies(LeaseId(9)).eq([b"/q/leased".to_vec()]));
        assert_eq!(view.quotas().get(b"/q/").unwrap().used_keys, 1);
        assert_eq!(
            view.revision_at(1008),
            Ok((!mark_compacted).then_some(Revision(5)))
        );
    }
}

#[test]
fn restore_with_revision_bump_preserves_provenance() {
    let (backup, ..) = archived();
    let archive = Archive::open(&backup[..]).unwrap();
    let store = archive.unpack(Arc::new(MemDisk::new()), small(), bump(false), |_| {});
    let view = store.unwrap().publish();
    assert_eq!(view.provenance(Revision(2)), Provenance::new(1002, al()));
    assert_eq!(view.revision_at(1002), Ok(Some(Revision(2))));
}

#[test]
fn replay_rejects_discontinuous_changes() {
    let (backup, changes, _) = archived();
    let check = |edit: &dyn Fn(&mut Vec<ReplayedChange>), revision: i64, expected: &str| {
        let mut changes = changes.clone();
        edit(&mut changes);
        let error = replay(&backup, changes, revision, None)
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains(expected), "{error}");
    };
    check(
        &|_| {},
        2,
        "revision 2 cannot be restored from a snapshot at revision 3",
    );
    check(&|_| {}, 5, "revision 6 is after the point to restore");
    check(&|_| {}, 7, "changes after revision 6 are missing");
    check(
        &|changes| drop(changes.remove(3)),
        6,
        "changes before revision 6.0 are missing",
    );
    check(
        &|changes| changes.push(changes[3].clone()),
        6,
        "revision 5.0 is invalid or out of order",
    );
    check(
        &|changes| drop(changes.remove(7)),
        6,
        "journal event 4 follows event 2",
    );
    check(
        &|changes| changes.push(ReplayedChange::Event("x".into())),
        6,
        "after event 4 is malformed",
    );
    // Version 2 of a key that does not exist.
    let unconnected = Record::decode(0, b"\x0a\x01z\x10\x02\x18\x07\x20\x02").unwrap();
    let unconnected = ReplayedChange::Revision(Provenance::default(), vec![unconnected]);
    check(
        &|changes| changes.push(unconnected.clone()),
        7,
        "inconsistent with the history of its key",
    );
}

#[test]
fn streaming_backup_detects_any_corruption() {
    let (backup, _, original) = archived();
    let read = |bytes: &[u8]| {
        Archive::open(bytes)?
            .records()
            .collect::<Result<Vec<Record>, StorageError>>()
    };
    let records = read(&backup).unwrap();
    assert!(records.iter().eq(original.records_after(Revision(0)).take(2)));
    assert_eq!(records[1].provenance(), Some(Provenance::new(1003, al())));
    let tables = Archive::open(&backup[..]).unwrap().tables().unwrap();
    assert_eq!((tables.time_ms(), tables.journal().last_sequence()), (1003, 1));
    let end = backup.iter().rposition(|byte| *byte != 0).unwrap();
    for at in 0..=end {
        let mut damaged = backup.clone();
        damaged[at] ^= 0x40;
        assert!(
            read(&damaged).is_err() && read(&backup[..at]).is_err(),
            "byte {at}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A mutated event is either rejected or produces a state that can be opened.
    #[test]
    fn replay_does_not_panic_on_mutated_event(which in 6..9_usize, at: prop::sample::Index, byte: u8) {
        let (backup, mut changes, _) = archived();
        let ReplayedChange::Event(payload) = &mut changes[which] else { unreachable!() };
        let mut bytes = payload.to_vec();
        *at.get_mut(&mut bytes) = byte;
        *payload = bytes.into();
        prop_assert!(JournalEvent::decode(payload.clone()).is_none_or(|event| !event.description().contains('\n')));
        if let Ok(disk) = replay(&backup, changes, 6, None) {
            prop_assert!(open(&disk, small()).is_ok());
        }
    }
}
