//! Tests how spare segments are filled and kept.

use almadia_disk::{Disk, MemDisk, PowerLossMode};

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
