//! Encodes records as bytes, in compressed blocks.
//!
//! A block is `{stored length u32, raw length u32, CRC32C u32 of those eight bytes and the payload, payload}`. The payload is LZ4, or the
//! raw bytes where LZ4 saves nothing (then both lengths are equal).

use almadia_command::planted::Mutant;
use almadia_command::{LeaseId, Revision};
use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use super::fields::{FieldReader, put_u32, put_varint};
use crate::record::{Record, RecordError, RecordParts};

/// Maximum compression ratio of LZ4. A block that claims a higher one is corrupt.
const LZ4_GAIN_MAX: usize = 255;

/// The lengths and the checksum before a block's payload.
pub(super) const BLOCK_HEADER_BYTES: usize = 12;

const FLAG_TOMBSTONE: u8 = 1;

/// Marks a record with provenance. Used only in segment format version 2.
const FLAG_PROVENANCE: u8 = 2;

/// The on-disk form of a record.
///
/// Records in a segment are strictly ordered by (`main`, `sub`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredRecord<'a> {
    /// The revision that wrote the record.
    pub(super) main: i64,
    /// The sub-revision.
    pub(super) sub: u32,
    pub(super) create: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    pub(super) is_tombstone: bool,
    /// The encoded `mvccpb.KeyValue`, followed by `provenance_len` bytes of provenance.
    pub(super) encoded: &'a [u8],
    pub(super) provenance_len: usize,
}

impl<'a> StoredRecord<'a> {
    /// Appends the record to a raw block.
    pub(super) fn put(&self, into: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        into.push(flag(self.is_tombstone, FLAG_TOMBSTONE) | flag(self.provenance_len > 0, FLAG_PROVENANCE));
        put_varint(into, unsigned(self.main));
        put_varint(into, u64::from(self.sub));
        put_varint(into, unsigned(self.create));
        put_varint(into, unsigned(self.version));
        // Lease ids may be negative: those take ten bytes.
        put_varint(into, self.lease as u64);
        put_varint(into, self.encoded.len() as u64);
        if self.provenance_len > 0 {
            put_varint(into, self.provenance_len as u64);
        }
        into.extend_from_slice(self.encoded);
    }

    /// Decodes the next record from a raw block.
    pub(super) fn take(fields: &mut FieldReader<'a>) -> Option<Self> {
        let flags = fields
            .u8()
            .filter(|flags| flags & !(FLAG_TOMBSTONE | FLAG_PROVENANCE) == 0)?;
        let main = i64::try_from(fields.varint()?).ok()?;
        let sub = u32::try_from(fields.varint()?).ok()?;
        let create = i64::try_from(fields.varint()?).ok()?;
        let version = i64::try_from(fields.varint()?).ok()?;
        let lease = fields.varint()? as i64;
        let len = usize::try_from(fields.varint()?).ok()?;
        let provenance_len = match flags & FLAG_PROVENANCE {
            0 => 0,
            _ => usize::try_from(fields.varint()?)
                .ok()
                .filter(|provenance| *provenance < len)?,
        };
        let encoded = fields.take(len)?;
        Some(Self {
            main,
            sub,
            create,
            version,
            lease,
            is_tombstone: flags & FLAG_TOMBSTONE != 0,
            encoded,
            provenance_len,
        })
    }

    /// Returns the record's sort key within a segment.
    pub(super) fn place(&self) -> (i64, u32) {
        (self.main, self.sub)
    }
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).expect("revisions and versions are not negative")
}

impl<'a> From<&'a Record> for StoredRecord<'a> {
    fn from(record: &'a Record) -> Self {
        let encoded = if Mutant::ProvenanceNotSaved.is_planted() {
            record.encoded()
        } else {
            record.stored_bytes()
        };
        let parts = record.parts();
        Self {
            main: parts.main.0,
            sub: parts.sub,
            create: parts.create_revision.0,
            version: parts.version,
            lease: parts.lease.0,
            is_tombstone: parts.tombstone,
            encoded,
            provenance_len: encoded.len() - record.encoded().len(),
        }
    }
}

impl TryFrom<StoredRecord<'_>> for Record {
    type Error = RecordError;

    fn try_from(stored: StoredRecord<'_>) -> Result<Self, RecordError> {
        let parts = RecordParts {
            main: Revision(stored.main),
            sub: stored.sub,
            create_revision: Revision(stored.create),
            version: stored.version,
            lease: LeaseId(stored.lease),
            tombstone: stored.is_tombstone,
            key: &[],
            value: &[],
        };
        Self::from_stored(parts, stored.encoded, stored.provenance_len)
    }
}

/// Encodes blocks, reusing its buffers.
pub(super) struct BlockEncoder {
    table: CompressTable,
    payload: Vec<u8>,
}

impl BlockEncoder {
    pub(super) fn new() -> Self {
        Self {
            table: CompressTable::large(),
            payload: Vec::new(),
        }
    }

    /// Encodes `raw` as a block and appends it to `into`.
    pub(super) fn put(&mut self, raw: &[u8], into: &mut Vec<u8>) {
        assert!(!raw.is_empty(), "a block holds at least one record");
        self.payload.resize(get_maximum_output_size(raw.len()), 0);
        let compressed = compress_into_with_table(raw, &mut self.payload, &mut self.table);
        let len = compressed.expect("the output has room for the worst case");
        let payload = if len < raw.len() {
            &self.payload[..len]
        } else {
            raw
        };
        let start = into.len();
        put_u32(into, length(payload.len()));
        put_u32(into, length(raw.len()));
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&into[start..]), payload);
        put_u32(into, checksum);
        into.extend_from_slice(payload);
    }
}

/// Converts a length to `u32`. The request size limit keeps records far below 4 GiB.
fn length(len: usize) -> u32 {
    u32::try_from(len).expect("a block is shorter than 4 GiB")
}

/// Decodes exactly one block into `raw`, or returns why it is invalid.
pub(super) fn read_block(block: &[u8], raw: &mut Vec<u8>) -> Result<(), &'static str> {
    let mut fields = FieldReader(block);
    let header = (fields.u32(), fields.u32(), fields.u32());
    let (Some(stored_len), Some(raw_len), Some(checksum)) = header else {
        return Err("block is shorter than its header");
    };
    let payload = fields.0;
    if crc32c::crc32c_append(crc32c::crc32c(&block[..8]), payload) != checksum
        && !Mutant::ChecksumIgnored.is_planted()
    {
        return Err("block checksum mismatch");
    }
    let raw_len = raw_len as usize;
    if stored_len as usize != payload.len() || raw_len / LZ4_GAIN_MAX > payload.len() {
        return Err("invalid block length");
    }
    raw.clear();
    if raw_len == payload.len() {
        raw.extend_from_slice(payload);
        return Ok(());
    }
    raw.resize(raw_len, 0);
    match decompress_into(payload, raw) {
        Ok(len) if len == raw_len => Ok(()),
        _ => Err("failed to decompress block"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stored(encoded: &[u8]) -> StoredRecord<'_> {
        StoredRecord {
            main: 300,
            sub: 2,
            create: 7,
            version: 5,
            lease: -1,
            is_tombstone: false,
            encoded,
            provenance_len: 0,
        }
    }

    /// Blocks written by earlier releases must remain readable.
    #[test]
    fn block_matches_golden_bytes() {
        let mut raw = Vec::new();
        stored(b"\x0a\x01kzz").put(&mut raw);
        let golden_raw = [
            0, 0xac, 2, 2, 7, 5, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1, 5, 0x0a, 1, b'k', b'z', b'z',
        ];
        assert_eq!(raw, golden_raw);
        let mut block = Vec::new();
        BlockEncoder::new().put(&raw, &mut block);
        let mut again = Vec::new();
        read_block(&block, &mut again).unwrap();
        assert_eq!(again, raw);
        assert_eq!(block[..8], [18, 0, 0, 0, 22, 0, 0, 0], "LZ4 folds the run of 255");
    }

    proptest! {
        /// Any input round-trips, compressible or not, and any single corrupt byte is detected.
        #[test]
        fn block_round_trips(raw in prop::collection::vec(prop_oneof![Just(0_u8), any::<u8>()], 1..2000), at: prop::sample::Index) {
            let mut block = Vec::new();
            BlockEncoder::new().put(&raw, &mut block);
            let mut again = Vec::new();
            prop_assert_eq!(read_block(&block, &mut again), Ok(()));
            prop_assert_eq!(&again, &raw);
            let at = at.index(block.len());
            block[at] ^= 0x10;
            prop_assert!(read_block(&block, &mut again).is_err());
        }

        /// Arbitrary input never causes a panic, even with a valid checksum.
        #[test]
        fn decode_does_not_panic_on_arbitrary_bytes(mut block in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut raw = Vec::new();
            let _ = read_block(&block, &mut raw);
            if block.len() >= BLOCK_HEADER_BYTES {
                let stored_len = (block.len() - BLOCK_HEADER_BYTES) as u32;
                block[..4].copy_from_slice(&stored_len.to_le_bytes());
                block[6..8].fill(0);
                let checksum = crc32c::crc32c_append(crc32c::crc32c(&block[..8]), &block[BLOCK_HEADER_BYTES..]);
                block[8..12].copy_from_slice(&checksum.to_le_bytes());
                let _ = read_block(&block, &mut raw);
            }
            let mut fields = FieldReader(&block);
            while StoredRecord::take(&mut fields).is_some() {}
        }

        #[test]
        fn record_round_trips(main in 0..i64::MAX, sub: u32, create: u32, lease: i64, is_tombstone: bool, encoded: Vec<u8>) {
            let (create, provenance_len) = (i64::from(create), encoded.len() / 3);
            let record =
                StoredRecord { main, sub, create, version: 1, lease, is_tombstone, encoded: &encoded, provenance_len };
            let mut bytes = Vec::new();
            record.put(&mut bytes);
            let mut fields = FieldReader(&bytes);
            prop_assert_eq!(StoredRecord::take(&mut fields), Some(record));
            prop_assert!(fields.is_done());
        }
    }
}
