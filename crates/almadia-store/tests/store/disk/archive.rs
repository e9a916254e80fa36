//! Tests restoring backups, including as a new cluster, and detecting corruption.

use crate::disk::common::{Member, compact, delete, noise, open, put, small, state_of};
use almadia_command::{LogIndex, Revision, Term};
use almadia_disk::MemDisk;
use almadia_store::disk::{Archive, ArchiveSource, RestoreOverrides, StorageError};
use almadia_store::{Store, View};
use bytes::Bytes;
use std::sync::Arc;

fn written() -> (Member, Vec<u8>) {
    let mut member = Member::new(small());
    for number in 0..60 {
        member.apply(put(&format!("key-{:02}", number % 20), &noise(number, 100)));
    }
    member.apply(delete("key-03"));
    member.apply(compact(30));
    let view = member.store.publish();
    let archive = ArchiveSource::new(member.disk_store.snapshot(&view).unwrap());
    let mut bytes = Vec::new();
    // An odd length, so that pieces end at every kind of position.
    while let piece = archive.read(bytes.len() as u64, 333).unwrap()
        && !piece.is_empty()
    {
        bytes.extend_from_slice(&piece);
    }
    assert_eq!(bytes.len() as u64, archive.bytes());
    assert_eq!(
        bytes.len() % 512,
        0,
        "etcdctl tells by the length that a checksum follows"
    );
    drop(archive);
    (member, bytes)
}

fn unpack(bytes: &[u8], beginning: Option<RestoreOverrides>) -> Result<(MemDisk, Store), StorageError> {
    let disk = MemDisk::new();
    let store = Archive::open(bytes)?.unpack(Arc::new(disk.clone()), small(), beginning, |_| {})?;
    Ok((disk, store))
}

fn keys_of(view: &View) -> Vec<(Vec<u8>, i64)> {
    let records = view.records_after(Revision(0));
    records
        .map(|record| (record.key().to_vec(), record.mod_revision().0))
        .collect()
}

#[test]
fn backup_round_trips() {
    let (mut member, bytes) = written();
    let (disk, mut store) = unpack(&bytes, None).unwrap();
    let before = member.store.publish();
    assert_eq!(state_of(&store.publish()), state_of(&before));
    let (_, mut reopened) = open(&disk, small()).unwrap();
    assert_eq!(state_of(&reopened.publish()), state_of(&before));
    let hash = |view: &View| view.hash_at(view.revision()).unwrap();
    assert_eq!(hash(&reopened.publish()), hash(&before));
}

#[test]
fn restore_applies_new_cluster_overrides() {
    let (mut member, bytes) = written();
    let before = member.store.publish();
    let beginning = RestoreOverrides {
        applied: (LogIndex(1), Term(1)),
        membership: Bytes::from_static(b"new members"),
        revisions_more: 1000,
        mark_compacted: true,
    };
    let (disk, _) = unpack(&bytes, Some(beginning)).unwrap();
    let (disk_store, mut store) = open(&disk, small()).unwrap();
    let view = store.publish();
    assert_eq!(disk_store.checkpointed(), (LogIndex(1), Term(1)));
    assert_eq!(view.revision().0, before.revision().0 + 1000);
    assert_eq!(view.compacted(), view.revision());
    assert_eq!(view.membership(), &Bytes::from_static(b"new members"));
    assert_eq!(view.sizes().keys, before.sizes().keys);
    assert!(
        keys_of(&view).is_empty(),
        "nothing before the beginning can be watched"
    );
}

#[test]
fn restore_rejects_directory_with_existing_store() {
    let (member, bytes) = written();
    let disk = Arc::new(member.disk.clone());
    let refused = Archive::open(&bytes[..])
        .unwrap()
        .unpack(disk, small(), None, |_| {});
    assert!(matches!(refused, Err(StorageError::Transfer(_))), "{refused:?}");
}

/// A flipped bit in any byte, or truncation at any length, causes an error.
#[test]
fn restore_detects_any_corruption() {
    let (_, bytes) = written();
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(unpack(&damaged, None).is_err(), "byte {at}");
    }
    let content = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    for at in (0..=content).step_by(7) {
        assert!(unpack(&bytes[..at], None).is_err(), "cut to {at} bytes");
    }
    let more = [&bytes[..], &[0; 512]].concat();
    assert!(unpack(&more, None).is_err(), "more follows");
}

/// Inspection reports the state that a restore produces, and detects any changed or missing byte.
#[test]
fn inspect_matches_restore() {
    let (mut member, bytes) = written();
    let view = member.view();
    let inspect = |bytes: &[u8], at| Archive::open(bytes).and_then(|archive| archive.inspect(at));
    let summary = inspect(&bytes, None).unwrap();
    assert_eq!(
        (summary.revision, summary.compacted, summary.keys),
        (view.revision(), Revision(30), 19)
    );
    assert_eq!(Ok(summary.hash), view.hash_at(view.revision()));
    for revision in [30, 31, 61].map(Revision) {
        let hash = inspect(&bytes, Some(revision)).unwrap().hash;
        assert_eq!(Ok(hash), view.hash_at(revision), "{revision}");
    }
    for at in (0..bytes.len()).step_by(37) {
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        assert!(inspect(&changed, None).is_err(), "byte {at}");
    }
    assert!(inspect(&bytes[..bytes.len() - 600], None).is_err());
}
