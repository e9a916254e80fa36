//! Tests that the commit index survives a process crash without extra syncs.

use almadia_disk::{Disk, Failure, Fault, MemDisk, Operation, PowerLossMode};

use super::support::*;
use crate::commit_file::COMMIT_FILE;
use crate::{LogId, spawn_thread};

/// Writes and commits entries one by one, with the log idle after each.
fn committed_up_to(disk: &MemDisk, last: u64) -> TestLog {
    let mut log = open(disk).unwrap();
    for index in 1..=last {
        commit(&mut log, index);
    }
    log
}

fn commit(log: &mut TestLog, index: u64) {
    log.append_range(index, index, 1, 10);
    log.flush();
    log.wal.save_committed(id(1, index));
    log.flush();
    assert!(!log.writer.has_work());
}

fn recovered(disk: &MemDisk) -> Option<LogId> {
    open(&disk.copy()).unwrap().recovered.committed
}

#[test]
fn last_commit_survives_kill_without_extra_sync() {
    let disk = MemDisk::new();
    let mut log = open(&disk).unwrap();
    disk.start_recording();
    for index in 1..=5 {
        commit(&mut log, index);
        assert_eq!(recovered(&disk), Some(id(1, index)));
    }
    assert_eq!(disk.recorded_syncs(), 5);
    let after_power_loss = recovered(&disk.after_power_loss(PowerLossMode::DropUnsynced));
    assert_eq!(after_power_loss, Some(id(1, 4)), "the hint in the last frame");
}

#[test]
fn thread_writes_hint_when_idle_and_syncs_on_close() {
    let disk = MemDisk::new();
    let mut log = open(&disk).unwrap();
    log.append_range(1, 3, 1, 10);
    log.flush();
    let thread = spawn_thread(log.writer).unwrap();
    while !log.wal.shared.lock().is_writer_idle {
        std::thread::yield_now();
    }
    log.wal.save_committed(id(1, 2));
    while recovered(&disk) != Some(id(1, 2)) {
        std::thread::yield_now();
    }
    log.wal.save_committed(id(1, 3));
    log.wal.close();
    thread.join().unwrap();
    disk.power_loss(PowerLossMode::DropUnsynced);
    assert_eq!(recovered(&disk), Some(id(1, 3)));
}

/// A hint from the commit file must not make a segment header inconsistent with the preceding frames.
#[test]
fn log_rotates_segments_after_every_restart() {
    let disk = MemDisk::new();
    for index in 1..=20 {
        commit(&mut open(&disk).unwrap(), index);
        assert_eq!(recovered(&disk), Some(id(1, index)));
    }
    assert!(segments(&disk).len() > 1);
}

#[test]
fn ignores_corrupt_or_foreign_commit_file() {
    let disk = MemDisk::new();
    let _log = committed_up_to(&disk, 3);
    let record = disk.contents(COMMIT_FILE).unwrap();
    assert_eq!((&record[..4], record[12], record[20]), (&b"AWC1"[..], 1, 3));
    for offset in 0..record.len() as u64 {
        let damaged = disk.copy();
        damaged.flip_bit(COMMIT_FILE, offset, 0);
        assert_eq!(recovered(&damaged), Some(id(1, 2)), "byte {offset}");
    }
    let other = MemDisk::new();
    let mut log = committed_up_to(&other, 1);
    log.append_range(2, 3, 1, 10);
    log.flush();
    other.open(COMMIT_FILE).unwrap().write_at(0, &record).unwrap();
    assert_eq!(recovered(&other), Some(id(1, 1)));
}

#[test]
fn commit_file_write_failure_is_not_fatal() {
    for operation in [Operation::Create, Operation::Write] {
        let disk = MemDisk::new();
        disk.inject(Fault {
            prefix: COMMIT_FILE.to_owned(),
            forever: true,
            ..Fault::once(operation, 0, Failure::NoSpace)
        });
        let mut log = committed_up_to(&disk, 3);
        assert_eq!(recovered(&disk), Some(id(1, 2)));
        disk.clear_faults();
        commit(&mut log, 4);
        assert_eq!(recovered(&disk), Some(id(1, 4)));
    }
}
