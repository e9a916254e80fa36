//! Checks that recovery would accept the segments of a log that is being written.

use crate::format::{BLOCK_BYTES, HEADER_BYTES};
use crate::recover::open_segment;
use crate::{Wal, WalError};

/// Reads all segments by name, without delaying the writer. Returns the first corruption or read error.
pub fn verify_segments(wal: &Wal) -> Result<(), WalError> {
    let listed = || {
        // A segment that is being retired has no name, but is still listed.
        let _maintenance = wal.lock_maintenance();
        Vec::from_iter(wal.shared.lock().segments.iter().map(|segment| segment.sequence))
    };
    let sequences = listed();
    for sequence in &sequences {
        if let Err(error) = verify(wal, *sequence, Some(sequence) == sequences.last())
            && listed().contains(sequence)
        {
            return Err(error);
        }
    }
    Ok(())
}

fn verify(wal: &Wal, sequence: u64, is_active: bool) -> Result<(), WalError> {
    let (segment, header) = open_segment(&*wal.shared.disk, sequence)?;
    let (mut end, mut crc) = (HEADER_BYTES, header.previous_crc);
    while let Some(frame) = segment.read_frame(end)? {
        (end, crc) = (end + frame.padded_bytes().len() as u64, frame.crc);
    }
    let is_damaged = match is_active {
        // The writer may have appended both frames meanwhile, but it does so in order.
        true => segment.find_frame(end + BLOCK_BYTES as u64)?.is_some() && segment.read_frame(end)?.is_none(),
        false => open_segment(&*wal.shared.disk, sequence + 1)?.1.previous_crc != crc,
    };
    match is_damaged {
        true => Err(segment.damaged(end, "checksum mismatch in the middle of the log")),
        false => Ok(()),
    }
}
