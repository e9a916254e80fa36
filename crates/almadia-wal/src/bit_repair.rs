//! Repairs the last frame of the log if exactly one of its bits has flipped.
//!
//! Any other corrupt frame is recognized by the valid frames after it. A corrupt last frame looks like a write that a
//! power loss interrupted, and would be cut off although it may have been acknowledged. A torn frame must never be
//! "repaired" into data that was never written, so both checksums must match afterwards. They use different
//! polynomials, because the first alone often matches a long torn frame after one flipped bit (a frame of 1 MiB: once
//! in 500 times).

use std::iter;

use almadia_disk::DiskError;
use bytes::Bytes;

use crate::format::{FRAME_CRC_END, Frame};
use crate::segment::Segment;

/// The CRC32C polynomial, in reversed bit order.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns the bit positions of the magic, salt and length in a frame header. A flip in these leaves the checksummed
/// range unknown, so each bit is tried in turn.
fn framing_bits() -> impl Iterator<Item = usize> {
    (0..4 * 8).chain(8 * 8..20 * 8)
}

impl Segment {
    /// Returns the repaired frame at `offset` and the position of the flipped bit, if exactly one bit is wrong.
    pub(crate) fn repair_frame(&self, offset: u64) -> Result<Option<(Frame, usize)>, DiskError> {
        let Some(mut start) = self.read_block(offset)? else {
            return Ok(None);
        };
        for framing_bit in iter::once(None).chain(framing_bits().map(Some)) {
            framing_bit.iter().for_each(|bit| flip(&mut start, *bit));
            let claimed = self.read_claimed(offset, &start)?;
            framing_bit.iter().for_each(|bit| flip(&mut start, *bit));
            let Some(mut bytes) = claimed else { continue };
            let difference = Frame::crc_difference(&bytes, self.salt, offset);
            let bit = match framing_bit {
                Some(bit) => (difference == 0).then_some(bit),
                None => find_bit(bytes.len(), difference).inspect(|bit| flip(&mut bytes, *bit)),
            };
            let Some(bit) = bit else { continue };
            let frame = Frame::verify(Bytes::from(bytes), self.salt, offset);
            if let Some(frame) = frame.filter(|frame| frame.is_confirmed(self.salt, offset)) {
                return Ok(Some((frame, bit)));
            }
        }
        Ok(None)
    }
}

fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// Finds the bit whose flip changes the checksum of a frame of this length by `difference`. The result is unique,
/// because every single-bit error in a frame gives a distinct 32-bit checksum.
fn find_bit(frame_bytes: usize, difference: u32) -> Option<usize> {
    if difference.is_power_of_two() {
        // The flipped bit is in the checksum itself.
        return Some(4 * 8 + difference.trailing_zeros() as usize);
    }
    // The effect of a bit on the checksum depends only on its distance from the end: one step for each bit on the way.
    let mut effect = 1;
    (FRAME_CRC_END * 8..frame_bytes * 8).rev().find(|_| {
        effect = (effect >> 1) ^ (POLYNOMIAL * (effect & 1));
        effect == difference
    })
}
