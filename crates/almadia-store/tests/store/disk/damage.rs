//! Tests that opening or scrubbing detects every corrupt byte.
//!
//! Corruption never results in wrong data.

use crate::disk::common::{Member, ObservableState, compact, delete, open, put, small, state_of};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{ScrubResult, StorageError};

/// A small store with two different manifests, and their states: (older, newest).
fn two_checkpoints() -> (Member, ObservableState, ObservableState) {
    let mut member = Member::new(small());
    for round in 0..3_u8 {
        for key in 0..4_u8 {
            member.apply(put(&format!("key-{key}"), &[round; 40]));
        }
        member.apply(delete("key-1"));
        // The key's version and its tombstone are in different segments.
        member.apply(if round == 0 {
            put("gone", b"long ago")
        } else {
            delete("gone")
        });
        member.checkpoint().unwrap();
    }
    member.compact(6);
    let older = member.checkpoint().unwrap();
    member.apply(put("newest", b"x"));
    let newest = member.checkpoint().unwrap();
    (member, older, newest)
}

/// Returns the paths of the disk store's files.
fn files(disk: &MemDisk) -> Vec<String> {
    let segments = disk
        .list("seg")
        .unwrap()
        .into_iter()
        .map(|name| format!("seg/{name}"));
    disk.list("").unwrap().into_iter().chain(segments).collect()
}

/// Asserts that opening a corrupt disk yields one of the two states, and reports corruption if it is the older one.
fn check_open(disk: &MemDisk, older: &ObservableState, newest: &ObservableState, what: &str) {
    match open(disk, small()) {
        Ok((disk_store, mut store)) => {
            let found = state_of(&store.publish());
            if found == *newest {
                assert!(disk_store.damages().is_empty(), "{what}");
            } else {
                assert_eq!(found, *older, "{what}");
                assert_eq!(disk_store.damages().len(), 1, "{what}");
            }
        }
        Err(StorageError::NothingValid(damages)) => assert_eq!(damages.len(), 2, "{what}"),
        Err(error) => panic!("{what}: {error}"),
    }
}

#[test]
fn every_bit_flip_is_detected() {
    let (member, older, newest) = two_checkpoints();
    let files = files(&member.disk);
    assert!(files.len() >= 6, "{files:?}");
    for name in files {
        let is_needed = name.starts_with("seg/") || name == "MANIFEST-6";
        let len = member.disk.contents(&name).unwrap().len() as u64;
        for (offset, bit) in (0..len).flat_map(|offset| (0..8).map(move |bit| (offset, bit))) {
            let disk = member.disk.copy();
            disk.flip_bit(&name, offset, bit);
            let what = format!("{name} at {offset}, bit {bit}");
            check_open(&disk, &older, &newest, &what);
            if let Ok((disk_store, _)) = open(&disk, small()) {
                assert_eq!(disk_store.damages().is_empty(), !is_needed, "{what}");
            }
        }
    }
}

#[test]
fn truncated_or_missing_file_is_detected() {
    let (member, older, newest) = two_checkpoints();
    for name in files(&member.disk) {
        let len = member.disk.contents(&name).unwrap().len() as u64;
        for shorter in [0, 1, len / 2, len - 1] {
            let disk = member.disk.copy();
            disk.open(&name).unwrap().set_len(shorter).unwrap();
            check_open(&disk, &older, &newest, &format!("{name} cut to {shorter}"));
        }
        let disk = member.disk.copy();
        disk.open(&name).unwrap().set_len(len + 1).unwrap();
        check_open(&disk, &older, &newest, &format!("{name} with a byte more"));
        if name.starts_with("seg/") {
            let disk = member.disk.copy();
            disk.remove(&name).unwrap();
            check_open(&disk, &older, &newest, &format!("{name} removed"));
        }
    }
}

/// After a fallback the log restores the latest state, and the next checkpoints repair the disk.
#[test]
fn corrupt_manifest_is_skipped_and_repaired() {
    let (mut member, older, newest) = two_checkpoints();
    assert_eq!(
        member.disk_store.purgeable(),
        older.applied,
        "the log since the older one is kept"
    );
    member.disk.flip_bit("MANIFEST-6", 30, 0);
    assert_eq!(member.restart(), older);
    assert_eq!(
        member.disk_store.damages()[0].to_string(),
        "MANIFEST-6: checksum mismatch"
    );
    assert_eq!(member.disk_store.purgeable(), older.applied, "there is no other");
    assert_eq!(member.state(), newest);
    member.checkpoint().unwrap();
    assert_eq!(member.restart(), newest);
    assert!(member.disk_store.damages().is_empty());
    assert!(
        member.disk.contents("MANIFEST-6").is_none(),
        "it was removed when all was well again"
    );
}

/// Segments referenced only by the previous manifest are kept while it may be needed as a fallback.
#[test]
fn rewrite_keeps_segments_of_previous_manifest() {
    let (mut member, ..) = two_checkpoints();
    for round in 0..20_u8 {
        member.apply(put("hot", &[round; 90]));
        member.checkpoint().unwrap();
    }
    member.compact(member.state_revision());
    member.apply(put("newest", b"y"));
    let older = member.checkpoint().unwrap();
    member.apply(put("newest", b"z"));
    let view = member.view();
    let segments = member.disk_store.segment_count();
    while member.disk_store.segment_count() >= segments {
        assert!(member.disk_store.collect_garbage(&view).unwrap());
    }
    let newest = member.state();
    let mut manifests = member.disk.list("").unwrap();
    manifests.sort_by_key(|name| name.len());
    member.disk.flip_bit(manifests.last().unwrap(), 30, 0);
    assert_eq!(member.restart(), older);
    assert_eq!(member.state(), newest);
}

/// Segments without a manifest must not be mistaken for an empty store.
#[test]
fn open_fails_without_manifest() {
    let (member, ..) = two_checkpoints();
    for name in member.disk.list("").unwrap() {
        member.disk.remove(&name).unwrap();
    }
    let error = open(&member.disk, small()).unwrap_err();
    assert!(matches!(error, StorageError::ManifestMissing(_)), "{error}");
}

/// Opening fails with the name of the newer-format file even if an older manifest is usable, because falling back would
/// undo checkpoints that the newer release acknowledged.
#[test]
fn open_rejects_newer_format() {
    let (member, ..) = two_checkpoints();
    let mut bytes = member.disk.contents("MANIFEST-6").unwrap();
    bytes[8] = 9;
    let end = bytes.len() - 4;
    let checksum = crc32c::crc32c(&bytes[..end]).to_le_bytes();
    bytes[end..].copy_from_slice(&checksum);
    member
        .disk
        .open("MANIFEST-6")
        .unwrap()
        .write_at(0, &bytes)
        .unwrap();
    let error = open(&member.disk, small()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "MANIFEST-6 has format version 9, but this release supports only versions up to 2; use a newer release"
    );
}

/// Scrubbing finds a corrupt segment within one round. The repair preserves the state exactly, even if the file held
/// tombstones that hide records in an older one.
#[test]
fn scrub_repairs_any_corrupt_segment() {
    let (member, ..) = two_checkpoints();
    for name in files(&member.disk)
        .into_iter()
        .filter(|name| name.starts_with("seg/"))
    {
        let (mut member, ..) = two_checkpoints();
        member.compact(member.state_revision());
        member.apply(put("after", b"the last checkpoint"));
        member.disk.flip_bit(&name, 25, 3);
        let view = member.view();
        let mut repaired = 0;
        for _ in 0..10 {
            if let ScrubResult::Repaired(damage) = member.disk_store.scrub(&view).unwrap() {
                assert_eq!(damage.name, name);
                repaired += 1;
            }
        }
        assert_eq!(repaired, 1);
        let expected = member.state();
        member.checkpoint().unwrap();
        assert_eq!(member.restart(), expected, "{name}");
        assert!(member.disk_store.damages().is_empty());
    }
}

#[test]
fn rewrite_repairs_corrupt_segment() {
    let (mut member, ..) = two_checkpoints();
    for round in 0..20_u8 {
        member.apply(put("more", &[round; 30]));
        member.checkpoint().unwrap();
    }
    let rotten = files(&member.disk)
        .into_iter()
        .filter(|name| name.starts_with("seg/"))
        .nth(6)
        .unwrap();
    member.disk.flip_bit(&rotten, 25, 3);
    member.apply(compact(20));
    member.collect_garbage();
    let expected = member.checkpoint().unwrap();
    assert_eq!(member.restart(), expected);
    assert!(member.disk_store.damages().is_empty());
    assert!(member.disk.contents(&rotten).is_none());
}
