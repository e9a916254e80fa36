//! Tests that truncation, bit flips and stale bytes never cause wrong data or silent loss.

use almadia_disk::{Disk, MemDisk, PowerLossMode};

use super::support::*;
use crate::format::{FrameBuilder, SegmentHeader};
use crate::*;

/// Three small segments with a frame in each block, and the entries of each frame.
fn small_log() -> (MemDisk, Vec<Vec<Entry>>) {
    let disk = MemDisk::new();
    let options = Options {
        segment_bytes_min: 16 * 1024,
        segment_bytes_max: 16 * 1024,
        ..small_options()
    };
    let mut log = open_with(&disk, options).unwrap();
    log.wal.save_vote(vote(3, 2), log.done(0));
    let mut frames = Vec::new();
    for group in 0..8 {
        let entries: Vec<_> = (1..=3)
            .map(|n| entry(group * 3 + n, 1, 20 + group as usize))
            .collect();
        log.append(&entries);
        log.flush();
        frames.push(entries);
    }
    assert_eq!(segments(&disk).len(), 3);
    (disk, frames)
}

/// Reopens the log and returns its entries, or `None` if it is corrupt.
fn reopen(disk: &MemDisk) -> Option<Vec<Entry>> {
    match open(disk) {
        Ok(log) => {
            assert_eq!(log.recovered.vote, Some(vote(3, 2)));
            Some(log.read_all())
        }
        Err(WalError::Damaged { .. }) => None,
        Err(error) => panic!("{error}"),
    }
}

/// Recovery must either fail, or yield a prefix of complete frames and accept further appends.
#[test]
fn handles_last_segment_truncated_at_any_offset() {
    let (disk, frames) = small_log();
    let last = segments(&disk).pop().unwrap();
    // Frames 7 and 8 are in the last segment, a block each.
    let cuts = (0..=4).map(|block| block * 4096).chain(2 * 4096..3 * 4096);
    for cut in cuts {
        let disk = disk.copy();
        disk.open(&last).unwrap().set_len(cut).unwrap();
        let Some(entries) = reopen(&disk) else {
            assert!(cut < 4096, "a cut at {cut} was refused");
            continue;
        };
        let whole = 6 + (cut / 4096 - 1).min(2) as usize;
        assert_eq!(entries, frames[..whole].concat(), "cut at {cut}");
        let mut log = open(&disk).unwrap();
        let next = entries.len() as u64 + 1;
        log.append_range(next, next + 5, 9, 2000);
        log.flush();
        disk.power_loss(PowerLossMode::DropUnsynced);
        let again = reopen(&disk).unwrap();
        assert_eq!(
            (&again[..entries.len()], again.len()),
            (&entries[..], entries.len() + 6)
        );
    }
}

/// The last frame must be recovered intact or discarded, regardless of the tear offset and the previous contents.
#[test]
fn handles_last_frame_torn_at_any_byte() {
    let (disk, frames) = small_log();
    let last = segments(&disk).pop().unwrap();
    let (start, end) = (2 * 4096, 3 * 4096);
    let bytes = disk.contents(&last).unwrap();
    for before in [0x00, 0xff] {
        for torn in start..end {
            let disk = disk.copy();
            disk.open(&last)
                .unwrap()
                .write_at(torn as u64, &vec![before; end - torn])
                .unwrap();
            let missing: u32 = bytes[torn..end]
                .iter()
                .map(|byte| (byte ^ before).count_ones())
                .sum();
            // A frame with only one wrong bit is repaired, and then equals the one being written.
            let expected = if missing <= 1 { 8 } else { 7 };
            let log = open(&disk).unwrap();
            assert_eq!(log.read_all(), frames[..expected].concat(), "torn at {torn}");
            assert_eq!(log.recovered.mended.is_some(), missing == 1, "torn at {torn}");
            // Before its header is written the frame cannot be distinguished from the earlier contents.
            let is_torn = log.recovered.torn.is_some();
            assert!(is_torn || missing <= 1 || torn < start + 20, "torn at {torn}");
            assert!(!is_torn || missing > 1, "torn at {torn}");
        }
    }
}

#[test]
fn truncated_older_segment_is_corruption() {
    let (disk, _) = small_log();
    for name in &segments(&disk)[..2] {
        for block in 0..4 {
            let disk = disk.copy();
            disk.open(name).unwrap().set_len(block * 4096).unwrap();
            assert_eq!(reopen(&disk), None, "{name} cut at block {block}");
        }
    }
}

#[test]
fn missing_segment_is_corruption() {
    let (disk, frames) = small_log();
    let names = segments(&disk);
    for name in &names[..2] {
        let disk = disk.copy();
        disk.remove(name).unwrap();
        assert_eq!(reopen(&disk), None, "without {name}");
    }
    assert_eq!(reopen(&disk).unwrap(), frames.concat());
}

/// A flipped bit is reported as corruption, is repaired on disk if it is in the last frame, or lies in unused space.
#[test]
fn bit_flip_never_causes_silent_corruption() {
    let (disk, frames) = small_log();
    let names = segments(&disk);
    for (position, name) in names.iter().enumerate() {
        let bytes = disk.contents(name).unwrap();
        let len = bytes.len() as u64;
        for (offset, bit) in (0..len).flat_map(|offset| (0..8).map(move |bit| (offset, bit))) {
            let image = disk.copy();
            image.flip_bit(name, offset, bit);
            let found = reopen(&image);
            let expected = matches!((position, offset / 4096), (2, 2 | 3)).then(|| frames.concat());
            assert_eq!(found, expected, "{name} at byte {offset}, bit {bit}");
            if (position, offset / 4096) == (2, 2) {
                assert!(
                    image.contents(name).unwrap() == bytes,
                    "{name} at byte {offset}, bit {bit} is repaired on disk"
                );
            }
        }
    }
}

/// The checksum chain detects the loss of a frame even if it changes no state.
#[test]
fn detects_loss_of_frame_with_repeated_vote() {
    let disk = MemDisk::new();
    let options = Options {
        segment_bytes_min: 16 * 1024,
        segment_bytes_max: 16 * 1024,
        ..small_options()
    };
    let mut log = open_with(&disk, options).unwrap();
    for _ in 0..4 {
        log.wal.save_vote(vote(3, 2), log.done(0));
        log.flush();
    }
    assert_eq!(reopen(&disk), Some(Vec::new()));
    disk.flip_bit("wal/0000000000000001.wal", 3 * 4096, 0);
    assert_eq!(reopen(&disk), None);
}

#[test]
fn read_detects_corruption_after_open() {
    let (disk, frames) = small_log();
    let log = open(&disk).unwrap();
    for offset in 2 * 4096..3 * 4096 {
        disk.flip_bit("wal/0000000000000002.wal", offset, 3);
        let error = log.wal.read(4.into(), 99.into(), usize::MAX).unwrap_err();
        assert!(matches!(error, WalError::Damaged { .. }), "{error}");
        disk.flip_bit("wal/0000000000000002.wal", offset, 3);
    }
    assert_eq!(log.read_all(), frames.concat());
}

#[test]
fn read_detects_entry_corrupted_before_write() {
    let disk = MemDisk::new();
    let mut log = open(&disk).unwrap();
    let mut bent = entry(2, 1, 100);
    bent.checksum ^= 1;
    log.append(&[entry(1, 1, 100), bent, entry(3, 1, 100)]);
    log.flush();
    let log = open(&disk).unwrap();
    let error = log.wal.read(1.into(), 4.into(), usize::MAX).unwrap_err();
    assert!(
        error.to_string().contains("does not match its checksum"),
        "{error}"
    );
    assert_eq!(
        log.wal.read(3.into(), 4.into(), usize::MAX).unwrap(),
        [entry(3, 1, 100)]
    );
}

/// Such frames could be written by a bug or by a newer release.
#[test]
fn rejects_invalid_frames_with_valid_checksums() {
    let (disk, frames) = small_log();
    let last = segments(&disk).pop().unwrap();
    let salt = SegmentHeader::decode(&disk.contents(&last).unwrap()[..4096])
        .unwrap()
        .salt;
    let reopen_with = |index: u64, bend: fn(&mut Vec<u8>)| {
        let mut frame = FrameBuilder::new();
        frame.entry(&entry(index, 1, 10));
        frame.seal(salt, 3 * 4096);
        let mut bytes = frame.bytes().to_vec();
        bend(&mut bytes);
        let mixed = salt ^ (3 * 4096);
        let crc = crc32c::crc32c_append((mixed ^ (mixed >> 32)) as u32, &bytes[8..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        let disk = disk.copy();
        disk.open(&last).unwrap().write_at(3 * 4096, &bytes).unwrap();
        reopen(&disk)
    };
    let next = frames.concat().len() as u64 + 1;
    assert_eq!(reopen_with(next, |_| ()).unwrap().len() as u64, next);
    assert_eq!(reopen_with(next + 1, |_| ()), None, "a gap");
    assert_eq!(reopen_with(next - 1, |_| ()), None, "an entry again");
    assert_eq!(reopen_with(next, |bytes| bytes[40] = 77), None, "an unknown item");
    assert_eq!(
        reopen_with(next, |bytes| bytes[41] = 77),
        None,
        "an unknown kind of entry"
    );
    assert_eq!(
        reopen_with(next, |bytes| bytes[20] = 2),
        None,
        "an item that is not there"
    );
}

#[test]
fn reports_newer_format_version() {
    let (disk, _) = small_log();
    let name = &segments(&disk)[0];
    let mut block = disk.contents(name).unwrap()[..4096].to_vec();
    block[8] = 2;
    let crc = crc32c::crc32c(&block[..4092]);
    block[4092..].copy_from_slice(&crc.to_le_bytes());
    disk.open(name).unwrap().write_at(0, &block).unwrap();
    let error = open(&disk).err().unwrap();
    assert!(
        error
            .to_string()
            .contains("format version 2, but this release supports only versions up to 1"),
        "{error}"
    );
}

/// Runs until a recycled segment is in use, with old frames after its end.
fn recycle(disk: &MemDisk, salt: impl FnMut() -> u64 + Send + 'static) -> TestLog {
    let options = Options {
        segment_bytes_min: 16 * 1024,
        segment_bytes_max: 16 * 1024,
        life: Box::new(salt),
        ..small_options()
    };
    let mut log = open_with(disk, options).unwrap();
    for index in 1..=20 {
        log.append_range(index, index, 1, 50);
        log.flush();
        log.wal.purge_to(id(1, index - 1));
        log.flush();
        log.wal.prepare_spares().unwrap();
    }
    while log.wal.counters().rotations < 15 {
        let next = log.wal.last().unwrap().index.get() + 1;
        log.append_range(next, next, 1, 50);
        log.flush();
        log.wal.purge_to(id(1, next - 1));
        log.flush();
        log.wal.prepare_spares().unwrap();
    }
    log
}

/// As a control, the test also reuses salts to confirm that it would detect stale frames.
#[test]
fn ignores_stale_frames_in_recycled_segment() {
    let disk = MemDisk::new();
    let mut salt = 0;
    let log = recycle(&disk, move || {
        salt += 1;
        salt
    });
    let bytes = disk.contents(segments(&disk).last().unwrap()).unwrap();
    assert_eq!(
        &bytes[3 * 4096..3 * 4096 + 4],
        b"AWFR",
        "there are old frames behind the end"
    );
    let (last, all) = (log.wal.last(), log.read_all());
    drop(log);
    let log = open(&disk).unwrap();
    assert_eq!((log.recovered.last, log.read_all()), (last, all));
    drop(log);

    let disk = MemDisk::new();
    let last = recycle(&disk, || 7).wal.last();
    let is_fooled = open(&disk).map_or(true, |log| log.recovered.last != last);
    assert!(
        is_fooled,
        "only the salt tells old frames from new ones, so this must go wrong"
    );
}

/// `doctor --can-stop` must find in a running log exactly the damage that would prevent a restart.
#[test]
fn verification_agrees_with_recovery() {
    let (disk, _) = small_log();
    let mut fatal_count = 0;
    for name in segments(&disk) {
        for block in 0..4 {
            let disk = disk.copy();
            let log = open(&disk).unwrap();
            let file = disk.open(&name).unwrap();
            file.write_at(block * 4096 + 20, b"damaged!").unwrap();
            let is_fatal = reopen(&disk.copy()).is_none();
            assert_eq!(
                internal::verify_segments(&log.wal).is_err(),
                is_fatal,
                "{name}, block {block}"
            );
            fatal_count += usize::from(is_fatal);
        }
    }
    // All but the last frame and the free block after it.
    assert_eq!(fatal_count, 10);
}
