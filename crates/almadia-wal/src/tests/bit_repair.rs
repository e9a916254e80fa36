//! Tests that a single flipped bit is repaired, and a torn frame never is.

use almadia_disk::{Disk, MemDisk};
use proptest::prelude::*;

use super::support::*;
use crate::format::{Frame, FrameBuilder, SegmentHeader};
use crate::*;

const SECTOR_BYTES: usize = 512;

/// A log with one complete group and a partially written second one.
struct TornLog {
    disk: MemDisk,
    name: String,
    offset: usize,
    frame: Vec<u8>,
    salt: u64,
}

impl TornLog {
    fn new(entries: &[Entry]) -> Self {
        let disk = MemDisk::new();
        let mut log = open(&disk).unwrap();
        log.append_range(1, 3, 1, 30);
        log.flush();
        let name = segments(&disk).pop().unwrap();
        let salt = SegmentHeader::decode(&disk.contents(&name).unwrap()[..4096])
            .unwrap()
            .salt;
        let offset = 2 * 4096;
        let mut frame = FrameBuilder::new();
        entries.iter().for_each(|entry| frame.entry(entry));
        frame.seal(salt, offset as u64);
        let frame = frame.bytes().to_vec();
        Self {
            disk,
            name,
            offset,
            frame,
            salt,
        }
    }

    /// Opens the log with these bytes in place of the second group.
    fn open_with(&self, bytes: &[u8]) -> TestLog {
        let disk = self.disk.copy();
        disk.open(&self.name)
            .unwrap()
            .write_at(self.offset as u64, bytes)
            .unwrap();
        open(&disk).unwrap()
    }
}

/// The earlier contents of a sector: nothing, a frame with an earlier salt, or nearly the new bytes.
#[derive(Clone, Copy, Debug)]
enum SectorContents {
    Written,
    Zeros,
    OldFrame,
    Alike { byte: usize, bits: u8 },
}

fn any_sector() -> impl Strategy<Value = SectorContents> {
    prop_oneof![
        4 => Just(SectorContents::Written),
        1 => Just(SectorContents::Zeros),
        1 => Just(SectorContents::OldFrame),
        1 => (0..SECTOR_BYTES, any::<u8>()).prop_map(|(byte, bits)| SectorContents::Alike { byte, bits }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whichever sectors of the last group reached the disk, it is either recovered intact or discarded.
    #[test]
    fn torn_group_is_never_repaired_into_different_data(
        lens in prop::collection::vec(0usize..2500, 1..5),
        sectors in prop::collection::vec(any_sector(), 1..24),
    ) {
        let entries: Vec<_> = lens.iter().zip(4..).map(|(len, index)| entry(index, 2, *len)).collect();
        let unfinished = TornLog::new(&entries);
        let mut old = FrameBuilder::new();
        lens.iter().zip(90..).for_each(|(len, index)| old.entry(&entry(index, 1, *len)));
        old.seal(77, unfinished.offset as u64);
        let mut bytes = unfinished.frame.clone();
        for (position, sector) in bytes.chunks_mut(SECTOR_BYTES).zip(sectors.iter().cycle()).enumerate() {
            match sector {
                (_, SectorContents::Written) => {}
                (sector, SectorContents::Zeros) => sector.fill(0),
                (sector, SectorContents::OldFrame) => {
                    let start = position * SECTOR_BYTES;
                    sector.copy_from_slice(&old.bytes()[start..start + SECTOR_BYTES]);
                }
                (sector, SectorContents::Alike { byte, bits }) => sector[*byte] ^= bits,
            }
        }
        let missing: u32 = bytes.iter().zip(&unfinished.frame).map(|(found, written)| (found ^ written).count_ones()).sum();
        let log = unfinished.open_with(&bytes);
        let expected = if missing <= 1 { 3 + entries.len() } else { 3 };
        let found = log.read_all();
        prop_assert_eq!(found.len(), expected);
        prop_assert_eq!(&found[3..], &entries[..expected - 3]);
        prop_assert_eq!(log.recovered.mended.is_some(), missing == 1);
    }
}

/// A torn group is truncated even if the first checksum suggests a single flipped bit. This happens by chance to one in
/// 130,000 single-block groups, so the test constructs the case. The entry's own checksum matches too.
#[test]
fn repair_requires_both_checksums() {
    let unfinished = TornLog::new(&[entry(4, 2, 3000)]);
    let TornLog {
        frame, salt, offset, ..
    } = &unfinished;
    let mut torn = frame.clone();
    torn[1024..1536].fill(0);
    torn[2000] ^= 4;
    let data_crc = crc32c::crc32c(&torn[68..3068]);
    torn[48..52].copy_from_slice(&data_crc.to_le_bytes());
    let crc = Frame::crc_difference(&torn, *salt, *offset as u64);
    for (byte, difference) in torn[4..8].iter_mut().zip(crc.to_le_bytes()) {
        *byte ^= difference;
    }
    assert!(Frame::verify(torn.clone().into(), *salt, *offset as u64).is_some());
    torn[2000] ^= 4;
    let log = unfinished.open_with(&torn);
    assert_eq!((log.read_all().len(), log.recovered.mended), (3, None));
    assert!(log.recovered.torn.is_some());
}

/// Any single bit flip must be repaired and its position reported.
#[test]
fn repairs_flipped_bit_in_multi_block_group() {
    let entries: Vec<_> = (4..9).map(|index| entry(index, 2, 2400)).collect();
    let unfinished = TornLog::new(&entries);
    assert_eq!(unfinished.frame.len(), 3 * 4096);
    let header = 0..40 * 8;
    for bit in header.chain((40 * 8..unfinished.frame.len() * 8).step_by(97)) {
        let mut bytes = unfinished.frame.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let log = unfinished.open_with(&bytes);
        assert_eq!(log.read_all()[3..], entries, "bit {bit}");
        let mended = RepairedBit {
            file: unfinished.name.clone(),
            offset: (unfinished.offset + bit / 8) as u64,
            bit: (bit % 8) as u8,
        };
        assert_eq!((log.recovered.mended, log.recovered.torn), (Some(mended), None));
    }
}

/// A stale frame in a recycled segment must not be repaired, even if its salt differs by only one bit.
#[test]
fn frame_with_old_salt_is_never_repaired() {
    let unfinished = TornLog::new(&[entry(4, 2, 30)]);
    for bit in 0..64 {
        let mut old = FrameBuilder::new();
        old.entry(&entry(4, 1, 30));
        old.seal(unfinished.salt ^ 1 << bit, unfinished.offset as u64);
        let log = unfinished.open_with(old.bytes());
        assert_eq!(
            (log.read_all().len(), log.recovered.mended),
            (3, None),
            "bit {bit}"
        );
    }
}
