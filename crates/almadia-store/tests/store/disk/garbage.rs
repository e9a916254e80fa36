//! Tests that garbage collection leaves few files, at most about twice the live data size.

use crate::disk::common::{Member, delete, delete_all, noise, put, small};
use almadia_command::Revision;
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::Options;

fn options() -> Options {
    Options {
        segment_bytes: 20_000,
        block_bytes: 2000,
        small_segments_max: 8,
        slice_keys: 50,
        ..small()
    }
}

/// Checks that the files hold the state and are not too large.
fn check(member: &mut Member, disk_bytes_max: u64) {
    member.collect_garbage();
    // So that neither kept manifest names the rewritten segments.
    member.apply(put("settled", b""));
    member.checkpoint().unwrap();
    member.apply(put("settled", b""));
    let expected = member.checkpoint().unwrap();
    let (disk, live) = (
        member.disk_store.disk_bytes(),
        member.disk_store.disk_live_bytes(),
    );
    assert!(
        disk <= disk_bytes_max,
        "{disk} bytes on disk, {live} of them live, {disk_bytes_max} allowed"
    );
    assert!(live <= disk);
    assert_eq!(member.restart(), expected);
}

/// Overwrites the same keys repeatedly, as leases and node heartbeats do.
#[test]
fn overwritten_versions_are_reclaimed() {
    let mut member = Member::new(options());
    for round in 0..100 {
        for key in 0..20 {
            member.apply(put(&format!("key-{key}"), &noise(round * 20 + key, 200)));
        }
        member.compact(member.state_revision() - 40);
        member.checkpoint().unwrap();
        member.collect_garbage();
        assert!(
            member.disk_store.segment_count() <= 10,
            "{} segments",
            member.disk_store.segment_count()
        );
    }
    member.compact(member.state_revision());
    check(&mut member, 20 * 250 * 3);
}

/// Creates and deletes short-lived keys, like Kubernetes events, alongside permanent ones. Their tombstones must be
/// reclaimed even though the oldest segment, which they might apply to, is mostly live.
#[test]
fn tombstones_do_not_accumulate() {
    let mut member = Member::new(options());
    for key in 0..100 {
        member.apply(put(&format!("stays-{key}"), &noise(key, 200)));
    }
    for key in 0..30 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.checkpoint().unwrap();
    let stays_bytes = member.disk_store.disk_bytes();
    for round in 0..150_u64 {
        for key in 0..20 {
            member.apply(put(&format!("event-{round}-{key}"), &noise(key, 100)));
        }
        for key in 0..20 {
            member.apply(delete(&format!("event-{round}-{key}")));
        }
        member.compact(member.state_revision() - 10);
        member.checkpoint().unwrap();
        member.collect_garbage();
        let disk = member.disk_store.disk_bytes();
        assert!(
            disk < stays_bytes * 3,
            "round {round}: {disk} bytes, {stays_bytes} of them stay"
        );
    }
    check(&mut member, stays_bytes * 2);
}

#[test]
fn deleting_all_keys_shrinks_files() {
    let mut member = Member::new(options());
    for key in 0..500 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.checkpoint().unwrap();
    assert!(member.disk_store.disk_bytes() > 100_000);
    member.apply(delete_all());
    // The changes of the compacted revision itself stay for watches that start there: so compact one beyond the deletion.
    member.apply(put("settled", b""));
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    check(&mut member, 2000);
}

/// Builds a compacted store with the given key count per segment, after deleting the keys selected by `is_deleted`. Its
/// volume has room for `free_keys` more keys.
fn on_a_full_volume(segments: &[u64], is_deleted: fn(u64) -> bool, free_keys: u64) -> (Member, MemDisk) {
    const VALUE_BYTES: u64 = 2000;
    let disk = MemDisk::new();
    let options = Options {
        segment_bytes: 1 << 20,
        small_segments_max: 100,
        ..options()
    };
    let mut member = Member::on(disk.clone(), options);
    let mut keys = 0;
    for count in segments {
        for key in keys..keys + count {
            member.apply(put(&format!("key-{key}"), &noise(key, VALUE_BYTES as usize)));
        }
        keys += count;
        member.checkpoint().unwrap();
    }
    for key in (0..keys).filter(|key| is_deleted(*key)) {
        member.apply(delete(&format!("key-{key}")));
    }
    member.apply(put("last", b""));
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes + free_keys * VALUE_BYTES);
    (member, disk)
}

/// A name, and the arguments of [`on_a_full_volume`].
type FullVolumeCase = (&'static str, &'static [u64], fn(u64) -> bool, u64);

/// In each case the live records of all segments fit into one segment, but not into the free space.
const FULL_VOLUMES: [FullVolumeCase; 4] = [
    ("two thirds are dead", &[30; 12], |key| key % 3 > 0, 60),
    ("a third is dead", &[30; 12], |key| key % 3 == 0, 35),
    ("a tenth is dead", &[10; 36], |key| key % 10 == 0, 15),
    (
        "the oldest does not fit",
        &[90, 30, 30, 30, 30, 30, 30, 30, 30, 30],
        |key| key % 3 == 0,
        35,
    ),
];

/// Deleting keys and compacting frees space without a defragmentation.
#[test]
fn garbage_collection_frees_space_on_full_volume() {
    for (case, segments, is_deleted, free_keys) in FULL_VOLUMES {
        let (mut member, disk) = on_a_full_volume(segments, is_deleted, free_keys);
        let (expected, before) = (member.state(), disk.space().unwrap().free_bytes);
        member.collect_garbage();
        let after = disk.space().unwrap().free_bytes;
        assert!(
            after > before * 2,
            "{case}: {before} bytes were free, and {after} are"
        );
        assert_eq!(member.restart(), expected, "{case}");
    }
}

#[test]
fn one_defragmentation_completes_on_a_full_volume() {
    for (case, segments, is_deleted, free_keys) in FULL_VOLUMES {
        let (mut member, _) = on_a_full_volume(segments, is_deleted, free_keys);
        let expected = member.state();
        defragment(&mut member);
        let view = member.view();
        assert_eq!(member.disk_store.reclaimable_bytes(&view), 0, "{case}");
        assert_eq!(member.restart(), expected, "{case}");
    }
}

/// A rewrite that cannot fit would fill the volume at each attempt.
#[test]
fn mostly_live_segment_is_not_rewritten_without_space() {
    let (mut member, _) = on_a_full_volume(&[300], |key| key % 3 == 0, 35);
    let before = member.disk_store.disk_bytes();
    member.collect_garbage();
    assert!(member.disk_store.disk_bytes() > before / 100 * 99);
}

/// Without garbage nothing is rewritten, and the second call does nothing.
#[test]
fn live_segments_are_not_rewritten() {
    let mut member = Member::new(options());
    for key in 0..500 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.checkpoint().unwrap();
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    assert_eq!(member.collect_garbage(), 0);
    for key in 0..100 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.compact(member.state_revision());
    member.checkpoint().unwrap();
    let files = member.disk.list("seg").unwrap();
    assert!(
        member.collect_garbage() > 0,
        "a sixth is dead: it is counted, in pieces"
    );
    assert_eq!(
        member.disk.list("seg").unwrap(),
        files,
        "but no segment is mostly dead"
    );
    assert_eq!(member.collect_garbage(), 0, "and not counted again");
}

#[test]
fn checkpoint_releases_memory() {
    let mut member = Member::new(options());
    let count = |member: &mut Member| member.view().records_after(Revision(0)).count();
    for key in 0..200 {
        member.apply(put("key", &noise(key, 10)));
    }
    member.compact(member.state_revision());
    assert_eq!(count(&mut member), 200);
    member.checkpoint().unwrap();
    while member.store.compact_slice(100) {}
    assert_eq!(
        count(&mut member),
        1,
        "what the compacted revision itself changed"
    );
}

#[test]
fn segment_count_is_bounded() {
    let mut member = Member::new(options());
    for key in 0..600 {
        member.apply(put(&format!("key-{}", key % 150), &noise(key, 100)));
        member.checkpoint().unwrap();
        member.collect_garbage();
        let full = member.disk_store.disk_bytes() / 20_000;
        assert!(
            member.disk_store.segment_count() as u64 <= 2 * full + 10,
            "{}",
            member.disk_store.segment_count()
        );
    }
    let expected = member.state();
    assert_eq!(member.restart(), expected);
}

/// Changes at the compacted revision, including deletes, survive rewrites, merges and restarts, so that a watch can
/// start there. The next compaction removes them.
#[test]
fn changes_at_compacted_revision_are_retained() {
    let mut member = Member::new(options());
    for key in 0..200 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
        if key % 20 == 0 {
            member.checkpoint().unwrap();
        }
    }
    member.apply(delete_all());
    let deleted_at = member.state_revision();
    let deletions = |member: &mut Member| {
        let view = member.view();
        let records = view.records_after(Revision(deleted_at - 1));
        records.filter(|record| record.is_tombstone()).count()
    };
    for key in 0..50 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    member.compact(deleted_at);
    for _ in 0..3 {
        member.checkpoint().unwrap();
        member.collect_garbage();
        let expected = member.state();
        assert_eq!(member.restart(), expected);
        assert_eq!(deletions(&mut member), 200);
        member.apply(put("more", b""));
    }
    member.compact(deleted_at + 1);
    member.checkpoint().unwrap();
    member.collect_garbage();
    member.apply(put("more", b""));
    member.checkpoint().unwrap();
    while member.store.compact_slice(100) {}
    member.restart();
    assert_eq!(deletions(&mut member), 0);
}

/// Builds a store with a quarter of its keys overwritten and compacted, too few to trigger a background rewrite.
fn with_some_garbage() -> Member {
    let mut member = Member::new(options());
    for key in 0..400 {
        member.apply(put(&format!("key-{key}"), &noise(key, 200)));
    }
    for key in (0..400).step_by(4) {
        member.apply(put(&format!("key-{key}"), &noise(key + 1000, 200)));
    }
    member.checkpoint().unwrap();
    member.compact(member.state_revision());
    member
}

fn defragment(member: &mut Member) {
    let view = member.view();
    while member.disk_store.defragment(&view, view.compacted()).unwrap() {}
}

/// Defragmentation frees roughly the reported reclaimable bytes, and leaves none.
#[test]
fn defragment_frees_reclaimable_bytes() {
    let mut member = with_some_garbage();
    let (view, expected) = (member.view(), member.state());
    let (before, reclaimable) = (
        member.disk_store.disk_bytes(),
        member.disk_store.reclaimable_bytes(&view),
    );
    defragment(&mut member);
    let freed = before - member.disk_store.disk_bytes();
    assert!(freed > 100 * 200, "{freed}");
    assert!(
        reclaimable.abs_diff(freed) < freed / 4,
        "{reclaimable} reported, {freed} freed"
    );
    assert_eq!(member.disk_store.reclaimable_bytes(&view), 0);
    assert!(!member.disk_store.defragment(&view, view.compacted()).unwrap());
    assert_eq!(member.restart(), expected);
}

/// Defragmentation may start at any step of the background garbage count.
#[test]
fn defragment_during_garbage_count_loses_no_records() {
    for steps in 0..12 {
        let mut member = with_some_garbage();
        let (view, expected) = (member.view(), member.state());
        for _ in 0..steps {
            member.disk_store.collect_garbage(&view).unwrap();
        }
        defragment(&mut member);
        member.collect_garbage();
        assert_eq!(member.restart(), expected, "after {steps} steps");
    }
}
