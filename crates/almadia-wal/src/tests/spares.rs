//! Tests how spare segments are filled, kept and erased.

use almadia_disk::{Disk, MemDisk, PowerLossMode, RealDisk};

use super::support::*;
use crate::*;

const SEGMENT_BYTES: u64 = 512 * 1024;

fn options() -> Options {
    Options {
        segment_bytes_min: SEGMENT_BYTES,
        segment_bytes_max: SEGMENT_BYTES,
        ..small_options()
    }
}

fn rotate(log: &mut TestLog) {
    let rotations = log.wal.counters().rotations;
    while log.wal.counters().rotations == rotations {
        let next = log.wal.last().map_or(1, |last| last.index.get() + 1);
        log.append_range(next, next, 1, 60_000);
        log.flush();
    }
}

/// Returns a log with one spare, and a part of the second.
fn with_unfinished_spare(disk: &MemDisk) -> TestLog {
    let mut log = open_with(disk, options()).unwrap();
    assert_eq!(log.wal.recycle_segments().unwrap().made, 2, "there was none");
    rotate(&mut log);
    assert_eq!(log.wal.recycle_segments().unwrap().made, 0);
    log.wal.fill_spare().unwrap();
    assert_eq!(log.wal.spares_ready(), 1);
    log
}

fn spare_files(disk: &MemDisk) -> usize {
    disk.list("wal")
        .unwrap()
        .iter()
        .filter(|name| name.starts_with("spare"))
        .count()
}

#[test]
fn spare_that_was_filled_in_slices_survives_power_loss() {
    for slices in 0..4 {
        let disk = MemDisk::new();
        let mut log = with_unfinished_spare(&disk);
        (0..slices).for_each(|_| log.wal.fill_spare().unwrap());
        assert_eq!(log.wal.lacks_spares(), slices < 3);
        rotate(&mut log);
        rotate(&mut log);
        assert_eq!(log.wal.counters().spares_missed, u64::from(slices < 3));
        let restarted = open_with(&disk.after_power_loss(PowerLossMode::DropUnsynced), options()).unwrap();
        assert_eq!(restarted.read_all(), log.read_all());
    }
}

#[test]
fn unfinished_spare_is_completed_or_removed() {
    for is_purged in [false, true] {
        let disk = MemDisk::new();
        let mut log = with_unfinished_spare(&disk);
        if is_purged {
            log.wal.purge_to(log.wal.last().unwrap());
            log.flush();
        }
        assert_eq!(log.wal.prepare_spares().unwrap().made, u64::from(!is_purged));
        assert_eq!((log.wal.spares_ready(), spare_files(&disk)), (2, 2));
    }
}

#[test]
fn deleted_spares_are_replaced_and_a_deleted_directory_is_not_fatal() {
    let place = tempfile::tempdir().unwrap();
    let disk = std::sync::Arc::new(RealDisk::open(place.path()).unwrap());
    let (wal, mut writer, _) = Wal::open(disk.clone(), small_options()).unwrap();
    let mut append = |index| {
        wal.append(vec![entry(index, 1, 20_000)], Box::new(drop));
        writer.step().unwrap()
    };
    wal.prepare_spares().unwrap();
    for name in disk
        .list("wal")
        .unwrap()
        .iter()
        .filter(|name| name.starts_with("spare"))
    {
        disk.remove(&format!("wal/{name}")).unwrap();
    }
    assert!(append(1) && append(2));
    assert_eq!(
        (wal.counters().rotations, internal::lost_segment(&wal)),
        (1, None)
    );

    wal.prepare_spares().unwrap();
    place.close().unwrap();
    assert!(!append(3));
    assert!(internal::lost_segment(&wal).is_some());
}

/// The old entries are in the active segment, in its recycled remainder and in spares.
#[test]
fn sealed_entries_leave_all_files_and_later_ones_survive() {
    for is_full in [false, true] {
        let disk = MemDisk::new();
        let mut log = open(&disk).unwrap();
        for index in 1..=60 {
            let data = "secret".repeat(2000).into();
            log.append(&[Entry::new(index.into(), 1.into(), EntryKind::Command, data)]);
            log.wal.purge_to(id(1, (index - 1) / 25 * 25));
            log.flush();
            log.wal.prepare_spares().unwrap();
        }
        if is_full {
            disk.set_capacity(log.wal.disk_bytes());
        }
        for _ in 0..2 {
            internal::seal(&log.wal, Box::new(Result::unwrap)).unwrap();
        }
        log.flush();
        let after_power_loss = || disk.after_power_loss(PowerLossMode::DropUnsynced);
        assert_eq!(open(&after_power_loss()).unwrap().read_all(), log.read_all());
        assert!(!internal::erase_sealed(&log.wal).unwrap());

        log.append_range(61, 66, 1, 12_000);
        log.wal.purge_to(id(1, 60));
        log.flush();
        assert!(internal::erase_sealed(&log.wal).unwrap());
        log.flush();
        let image = after_power_loss();
        for name in image.list("wal").unwrap() {
            let bytes = image.contents(&format!("wal/{name}")).unwrap();
            assert!(!bytes.windows(6).any(|bytes| bytes == b"secret"), "{name}");
        }
        assert_eq!(open(&image).unwrap().read_all().len(), 6);
    }
}
