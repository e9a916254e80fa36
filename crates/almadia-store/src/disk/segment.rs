//! Describes a segment and encodes its footer. `segment_writer` writes it, `segment_reader` reads it.
//!
//! ```text
//! magic 8, format version u32, CRC32C of those u32
//! block, block, ...                                      (see `block`)
//! footer: first and last revision, records, raw bytes, tombstones, tombstone bytes, block count: u64 each
//!         per block: offset u64
//! tail:   footer length u32, format version u32, masked CRC32C of all bytes before this u32, magic 8
//! ```

use super::fields::{FieldReader, put_i64, put_u32, put_u64};
use super::names;

/// The signature at the start and end of a segment.
pub(super) const MAGIC: &[u8; 8] = b"ALMA-seg";

/// The format of a segment with provenance. This release reads it and all earlier ones.
pub(super) const FORMAT_VERSION: u32 = 2;

/// The format of a segment without provenance, which every release reads.
pub(super) const FIRST_FORMAT_VERSION: u32 = 1;

/// Size of the segment header.
pub(super) const HEADER_BYTES: u64 = 16;

/// Size of the tail that follows the footer.
pub(super) const TAIL_BYTES: usize = 20;

/// Size of the footer's fixed fields, which precede the block list.
const FOOTER_FIXED_BYTES: usize = 56;

/// A manifest's description of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentInfo {
    /// The segment's revision range. The segments of a manifest are sorted and do not overlap.
    pub(super) first: i64,
    pub(super) last: i64,
    /// A segment ID that this member never reuses.
    pub(super) generation: u64,
    /// The file's length.
    pub(super) bytes: u64,
    /// CRC32C of the whole file.
    pub(super) checksum: u32,
    pub(super) counts: SegmentStats,
    /// Every record that was dead at this compacted revision has been removed.
    pub(super) clean_to: i64,
}

impl SegmentInfo {
    pub(super) fn name(&self) -> String {
        names::segment(self.first, self.last, self.generation)
    }

    /// Estimates how much of the file holds records with an uncompressed size of `raw_bytes`.
    pub(super) fn compressed_bytes(&self, raw_bytes: u64) -> u64 {
        let all_bytes = self.counts.raw_bytes.max(1);
        (u128::from(self.bytes) * u128::from(raw_bytes.min(all_bytes)) / u128::from(all_bytes)) as u64
    }

    /// Returns the highest compacted revision at which the segment contains no dead records.
    pub(super) fn clean_at(&self) -> i64 {
        self.clean_to.max(self.first - 1)
    }
}

/// Record counts and sizes for a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentStats {
    pub(super) records: u64,
    /// Uncompressed size of the records. Excludes provenance, because garbage collection compares this value with the
    /// index, which does not track provenance size.
    pub(super) raw_bytes: u64,
    /// Number and size of the records that are tombstones.
    pub(super) tombstones: u64,
    pub(super) tombstone_bytes: u64,
}

impl SegmentStats {
    pub(super) fn put(&self, into: &mut Vec<u8>) {
        put_u64(into, self.records);
        put_u64(into, self.raw_bytes);
        put_u64(into, self.tombstones);
        put_u64(into, self.tombstone_bytes);
    }

    /// Decodes and validates the counts. A segment has at least one record.
    pub(super) fn take(fields: &mut FieldReader<'_>) -> Option<Self> {
        let (records, raw_bytes) = (fields.u64()?, fields.u64()?);
        let (tombstones, tombstone_bytes) = (fields.u64()?, fields.u64()?);
        let can_be =
            0 < records && tombstones <= records && records <= raw_bytes && tombstone_bytes <= raw_bytes;
        can_be.then_some(Self {
            records,
            raw_bytes,
            tombstones,
            tombstone_bytes,
        })
    }
}

/// Masks a checksum for storage, as LevelDB does. The CRC32C of any data followed by its own CRC32C is a constant, so
/// without masking all segments would have the same whole-file checksum in the manifest.
fn mask(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// The segment metadata that follows the blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) counts: SegmentStats,
    /// Block offsets in ascending order, starting with [`HEADER_BYTES`].
    pub(super) offsets: Vec<u64>,
}

/// Encodes the segment header.
pub(super) fn header(version: u32) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    put_u32(&mut bytes, version);
    let checksum = crc32c::crc32c(&bytes);
    put_u32(&mut bytes, checksum);
    bytes
}

/// Returns true if `bytes` is a segment header in a supported format.
pub(super) fn is_header(bytes: &[u8]) -> bool {
    (FIRST_FORMAT_VERSION..=FORMAT_VERSION).any(|version| bytes == header(version))
}

impl Footer {
    /// Encodes the footer and the tail. `checksum` covers all preceding bytes.
    pub(super) fn encode(&self, checksum: u32, version: u32) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(FOOTER_FIXED_BYTES + 8 * self.offsets.len() + TAIL_BYTES);
        put_i64(&mut bytes, self.first);
        put_i64(&mut bytes, self.last);
        self.counts.put(&mut bytes);
        put_u64(&mut bytes, self.offsets.len() as u64);
        self.offsets
            .iter()
            .for_each(|offset| put_u64(&mut bytes, *offset));
        let len = u32::try_from(bytes.len()).expect("a footer is far shorter than 4 GiB");
        put_u32(&mut bytes, len);
        put_u32(&mut bytes, version);
        let checksum = crc32c::crc32c_append(checksum, &bytes);
        put_u32(&mut bytes, mask(checksum));
        bytes.extend_from_slice(MAGIC);
        bytes
    }

    /// Reads the footer, which begins at `start`, directly after the last block.
    pub(super) fn decode(bytes: &[u8], start: u64) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let (first, last) = (fields.i64()?, fields.i64()?);
        let counts = SegmentStats::take(&mut fields)?;
        let block_count = fields.u64()?;
        if (fields.0.len() / 8) as u64 != block_count {
            return None;
        }
        let offsets: Vec<u64> = std::iter::from_fn(|| fields.u64()).collect();
        let ascend = offsets.windows(2).all(|pair| pair[0] < pair[1]);
        let is_whole = fields.is_done()
            && ascend
            && offsets.first() == Some(&HEADER_BYTES)
            && offsets.last().is_some_and(|offset| *offset < start)
            && first <= last;
        is_whole.then_some(Self {
            first,
            last,
            counts,
            offsets,
        })
    }
}

/// The fixed-size trailer of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentTail {
    pub(super) footer_len: u32,
    pub(super) version: u32,
    /// CRC32C of all bytes before it, masked.
    pub(super) checksum: u32,
}

impl SegmentTail {
    pub(super) fn decode(bytes: &[u8; TAIL_BYTES]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let tail = Self {
            footer_len: fields.u32()?,
            version: fields.u32()?,
            checksum: fields.u32()?,
        };
        (fields.0 == MAGIC).then_some(tail)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A footer round-trips, and arbitrary input never causes a panic.
        #[test]
        fn footer_round_trips(gaps in prop::collection::vec(13..1000_u64, 0..40), garbage: Vec<u8>) {
            let mut offsets = vec![HEADER_BYTES];
            offsets.extend(gaps.iter().scan(HEADER_BYTES, |at, gap| { *at += gap; Some(*at) }));
            let start = offsets.last().unwrap() + 20;
            let counts = SegmentStats { records: 9, raw_bytes: 100, tombstones: 2, tombstone_bytes: 20 };
            let footer = Footer { first: 2, last: 8, counts, offsets };
            let bytes = footer.encode(7, FORMAT_VERSION);
            let (body, tail) = bytes.split_last_chunk::<TAIL_BYTES>().unwrap();
            prop_assert_eq!(Footer::decode(body, start), Some(footer));
            prop_assert_eq!(SegmentTail::decode(tail).unwrap().footer_len as usize, body.len());
            let _ = Footer::decode(&garbage, start);
        }
    }
}
