//! Encodes and decodes a chunk: an index, then compressed blocks of records in key order.
//!
//! ```text magic 8, format version u32, index length u32, index CRC u32, index, block, block, ... ```
//!
//! A journal event is a record with an empty key, so the events of a chunk come first. Decoding never panics on any
//! input. `docs/internals/archive.md` describes the format.

use std::ops::Range;

use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_proto::almadia_v1::{Author, JournalEvent, KeyChange, RevisionChanges};
use almadia_proto::message;
use almadia_proto::mvccpb::KeyValue;
use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

use super::name::Snapshot;

const MAGIC: &[u8; 8] = b"ALMA-chg";
const FORMAT_VERSION: u32 = 1;

/// Size of the header that precedes the index.
pub(super) const PRELUDE_BYTES: u64 = 20;

/// A block is closed once its records exceed this size.
const BLOCK_BYTES: usize = 64 << 10;

/// Maximum length of a block's first and last key in the index. Longer keys make queries read more blocks.
const INDEX_KEY_BYTES_MAX: usize = 256;

/// Memory overhead per record during sorting.
const SORT_BYTES_PER_RECORD: usize = 48;

/// Maximum compression ratio of LZ4. A larger declared size indicates corruption, and is not allocated.
const COMPRESSION_RATIO_MAX: usize = 256;

/// Selects the changes and events to read.
#[derive(Clone, Debug, Default)]
pub struct ChangeQuery {
    /// The key ranges. If empty, no keys are selected.
    pub ranges: Vec<KeyRange>,
    /// Whether to include journal events.
    pub events: bool,
}

/// Encoded records in apply order.
#[derive(Default)]
pub struct EncodedRecords {
    bytes: Vec<u8>,
    count: usize,
}

/// A put or a deletion, without its key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ChangeRecord {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(uint32, tag = "2")]
    pub sub: u32,
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// An encoded [`Author`]; empty if unknown.
    #[prost(bytes = "bytes", tag = "4")]
    pub author: Bytes,
    #[prost(int64, tag = "5")]
    create_revision: i64,
    /// The key's version, or 0 for a deletion.
    #[prost(int64, tag = "6")]
    version: i64,
    #[prost(int64, tag = "7")]
    lease: i64,
    #[prost(bytes = "bytes", tag = "8")]
    value: Bytes,
}

/// Describes a chunk and its blocks.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ChunkIndex {
    /// The object's name, stored to detect a renamed or swapped object.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub excluded: Vec<Bytes>,
    #[prost(message, repeated, tag = "3")]
    blocks: Vec<BlockDescriptor>,
    /// Whether the chunk had no base snapshot when it was stored. Distinguishes a snapshot that was never taken from a
    /// lost one.
    #[prost(bool, tag = "4")]
    pub awaits_snapshot: bool,
    /// The name of the timeline's first snapshot, if the job had no retention. Distinguishes a lost snapshot from an
    /// expired one.
    #[prost(string, tag = "5")]
    pub first_snapshot: String,
}

/// The index entry of one block. Blocks are stored contiguously.
#[derive(Clone, PartialEq, Message)]
pub(super) struct BlockDescriptor {
    #[prost(bytes = "bytes", tag = "1")]
    first_key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    last_key: Bytes,
    #[prost(uint32, tag = "3")]
    stored_bytes: u32,
    #[prost(uint32, tag = "4")]
    pub raw_bytes: u32,
    #[prost(fixed32, tag = "5")]
    crc: u32,
}

/// The selected records of a chunk.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ChunkContent {
    /// The changes, with their keys.
    pub changes: Vec<(Bytes, ChangeRecord)>,
    pub events: Vec<JournalEvent>,
}

impl ChangeQuery {
    /// Selects all keys and events.
    pub(crate) fn everything() -> Self {
        Self {
            ranges: vec![prefix_range(b"")],
            events: true,
        }
    }

    /// Selects only events.
    pub fn events() -> Self {
        Self {
            ranges: Vec::new(),
            events: true,
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        if key.is_empty() {
            return self.events;
        }
        let contains = |range: &KeyRange| range.key[..] <= *key && is_before_end(key, range);
        self.ranges.iter().any(contains)
    }

    /// Returns true if the block may contain selected records. Key truncation preserves order, so no block is missed.
    pub(super) fn overlaps(&self, block: &BlockDescriptor) -> bool {
        let overlaps = |range: &KeyRange| {
            *truncated(&range.key) <= block.last_key[..] && is_before_end(&block.first_key, range)
        };
        (self.events && block.first_key.is_empty()) || self.ranges.iter().any(overlaps)
    }
}

fn is_before_end(key: &[u8], range: &KeyRange) -> bool {
    match &range.end[..] {
        [] => *key <= range.key[..],
        [0] => true,
        end => key < end,
    }
}

fn truncated(key: &[u8]) -> &[u8] {
    &key[..key.len().min(INDEX_KEY_BYTES_MAX)]
}

impl EncodedRecords {
    /// Appends the changes of a revision.
    pub fn push_revision(&mut self, revision: RevisionChanges) {
        let author = revision.author.map(|author| author.encode_to_vec());
        let mut record = ChangeRecord {
            revision: revision.revision,
            time_ms: revision.time_ms,
            author: author.unwrap_or_default().into(),
            ..ChangeRecord::default()
        };
        for change in revision.changes {
            let Some(pair) = change.kv else { continue };
            (record.sub, record.create_revision) = (change.sub, pair.create_revision);
            (record.version, record.lease, record.value) = (pair.version, pair.lease, pair.value);
            self.push(&pair.key, &record);
        }
    }

    /// Appends a journal event.
    pub fn push_event(&mut self, event: &JournalEvent) {
        self.push(b"", event);
    }

    /// Whether nothing was appended.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Frees unused capacity, and returns the memory needed to hold the records and encode them into a chunk.
    pub fn shrink(&mut self) -> usize {
        self.bytes.shrink_to_fit();
        size_of::<Self>() + self.bytes.len() + self.count * SORT_BYTES_PER_RECORD
    }

    fn push(&mut self, key: &[u8], body: &impl Message) {
        put_field(&mut self.bytes, key);
        body.encode_length_delimited(&mut self.bytes)
            .expect("a vector grows");
        self.count += 1;
    }
}

/// Encodes consecutive records into a chunk with the given name.
pub fn encode(
    name: &str,
    excluded: &[Bytes],
    awaits_snapshot: bool,
    records: &[EncodedRecords],
) -> Vec<Bytes> {
    encode_with(
        ChunkIndex {
            awaits_snapshot,
            ..ChunkIndex::new(name, excluded)
        },
        records,
    )
}

/// Encodes a chunk of a job without a retention, which records that `first_snapshot` must still exist.
pub fn encode_permanent_chunk(
    name: &str,
    excluded: &[Bytes],
    first_snapshot: &Snapshot,
    records: &[EncodedRecords],
) -> Vec<Bytes> {
    encode_with(
        ChunkIndex {
            first_snapshot: first_snapshot.name(),
            ..ChunkIndex::new(name, excluded)
        },
        records,
    )
}

fn encode_with(mut index: ChunkIndex, records: &[EncodedRecords]) -> Vec<Bytes> {
    let mut sorted = Vec::with_capacity(records.iter().map(|records| records.count).sum());
    for records in records {
        let mut rest = &records.bytes[..];
        sorted.extend(std::iter::from_fn(|| take_record(&mut rest)));
    }
    // Stable, so the changes of one key stay in order.
    sorted.sort_by_key(|(key, _)| *key);
    let (mut parts, mut raw, mut first) = (Vec::new(), Vec::new(), 0);
    for (at, (key, body)) in sorted.iter().enumerate() {
        put_field(&mut raw, key);
        put_field(&mut raw, body);
        if raw.len() >= BLOCK_BYTES || at + 1 == sorted.len() {
            let stored = compress(&raw);
            index.blocks.push(BlockDescriptor {
                first_key: Bytes::copy_from_slice(truncated(sorted[first].0)),
                last_key: Bytes::copy_from_slice(truncated(key)),
                stored_bytes: length(&stored),
                raw_bytes: length(&raw),
                crc: crc32c::crc32c(&stored),
            });
            parts.push(stored);
            raw.clear();
            first = at + 1;
        }
    }
    let stored = compress(&index.encode_to_vec());
    let prelude = [FORMAT_VERSION, length(&stored), crc32c::crc32c(&stored)].map(u32::to_le_bytes);
    parts.insert(
        0,
        [&MAGIC[..], prelude.as_flattened(), &stored[..]].concat().into(),
    );
    parts
}

impl ChunkIndex {
    fn new(name: &str, excluded: &[Bytes]) -> Self {
        Self {
            name: name.to_owned(),
            excluded: excluded.to_vec(),
            ..Self::default()
        }
    }

    /// Parses the first [`PRELUDE_BYTES`] of a chunk and returns the offset at which the index ends.
    pub(super) fn end(prelude: &[u8]) -> Result<u64, String> {
        let fields = prelude.strip_prefix(MAGIC).filter(|fields| fields.len() >= 12);
        let mut fields = fields.ok_or("it does not begin like a chunk")?;
        match fields.get_u32_le() {
            FORMAT_VERSION => Ok(PRELUDE_BYTES + u64::from(fields.get_u32_le())),
            version => Err(format!(
                "it has format version {version}, but this release reads only version {FORMAT_VERSION}"
            )),
        }
    }

    /// Decodes the prelude and the index.
    pub(super) fn read(front: &[u8]) -> Result<Self, String> {
        Self::end(front)?;
        let mut rest = &front[PRELUDE_BYTES as usize - 4..];
        let crc = rest.get_u32_le();
        Self::decode(decompress(rest, crc)?).map_err(|error| error.to_string())
    }

    /// Returns each block with its byte range in the chunk. `start` is the end of the index.
    pub(super) fn blocks(&self, start: u64) -> impl Iterator<Item = (&BlockDescriptor, Range<u64>)> {
        self.blocks.iter().scan(start, |offset, block| {
            let start = *offset;
            *offset += u64::from(block.stored_bytes);
            Some((block, start..*offset))
        })
    }
}

impl ChunkContent {
    /// Verifies a block and appends the records that match the query.
    pub(super) fn add_block(
        &mut self,
        block: &BlockDescriptor,
        stored: &[u8],
        query: &ChangeQuery,
    ) -> Result<(), String> {
        let raw = decompress(stored, block.crc)?;
        let mut rest = &raw[..];
        while !rest.is_empty() {
            let (key, body) = take_record(&mut rest).ok_or("a record is truncated")?;
            if !query.contains(key) {
                continue;
            }
            let (key, body) = (raw.slice_ref(key), raw.slice_ref(body));
            let decoded = if key.is_empty() {
                JournalEvent::decode(body).map(|event| self.events.push(event))
            } else {
                ChangeRecord::decode(body).map(|change| self.changes.push((key, change)))
            };
            decoded.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

impl ChangeRecord {
    /// Creates a revision with this change's metadata and an empty change list.
    pub(super) fn to_revision(&self) -> RevisionChanges {
        let author = Some(&self.author[..]).filter(|author| !author.is_empty());
        message!(RevisionChanges {
            revision: self.revision,
            time_ms: self.time_ms,
            author: author.and_then(|author| Author::decode(author).ok()),
        })
    }

    pub(super) fn into_key_change(self, key: Bytes) -> KeyChange {
        message!(KeyChange {
            sub: self.sub,
            value_size: self.value.len() as u64,
            kv: Some(KeyValue {
                key,
                create_revision: self.create_revision,
                mod_revision: self.revision,
                version: self.version,
                value: self.value,
                lease: self.lease,
            }),
        })
    }
}

fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    encode_varint(field.len() as u64, out);
    out.extend_from_slice(field);
}

/// Consumes the next record and returns its key and body.
fn take_record<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let mut take_field = || {
        let len = usize::try_from(decode_varint(&mut *rest).ok()?).ok()?;
        rest.split_off(..len)
    };
    Some((take_field()?, take_field()?))
}

fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("a record is at most one gRPC message")
}

fn compress(raw: &[u8]) -> Bytes {
    // A copy, because the library allocates for the worst case.
    Bytes::copy_from_slice(&lz4_flex::block::compress_prepend_size(raw))
}

fn decompress(stored: &[u8], crc: u32) -> Result<Bytes, String> {
    if crc32c::crc32c(stored) != crc {
        return Err("a checksum does not match".to_owned());
    }
    let raw_bytes = stored
        .first_chunk()
        .map(|size| u32::from_le_bytes(*size) as usize);
    if raw_bytes.is_none_or(|bytes| bytes / COMPRESSION_RATIO_MAX > stored.len()) {
        return Err("a block has an invalid size".to_owned());
    }
    let raw = lz4_flex::block::decompress_size_prepended(stored);
    raw.map(Bytes::from).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn one_put() -> EncodedRecords {
        let change = ChangeRecord {
            revision: 7,
            time_ms: 9,
            version: 1,
            value: "v".into(),
            ..ChangeRecord::default()
        };
        let mut revision = change.to_revision();
        revision.changes.push(change.into_key_change("k".into()));
        let mut records = EncodedRecords::default();
        records.push_revision(revision);
        records
    }

    #[test]
    fn chunk_matches_golden_bytes() {
        let parts = encode("n", &["x".into()], false, &[one_put()]);
        let block = b"\x0c\0\0\0\xc0\x01k\x09\x08\x07\x18\x09\x30\x01\x42\x01v";
        assert_eq!(parts[1], block[..]);
        let index = [
            &b"\x0a\x01n\x12\x01x\x1a\x0f\x0a\x01k\x12\x01k\x18\x11\x20\x0c\x2d"[..],
            &crc32c::crc32c(block).to_le_bytes(),
        ];
        let (prelude, stored) = parts[0].split_at(PRELUDE_BYTES as usize);
        assert_eq!(&prelude[..12], b"ALMA-chg\x01\0\0\0");
        assert_eq!(ChunkIndex::end(prelude), Ok(parts[0].len() as u64));
        let crc = (&prelude[16..]).get_u32_le();
        assert_eq!(decompress(stored, crc).unwrap(), index.concat());
    }

    proptest! {
        /// Also covers malformed input with a valid checksum, which a faulty writer could produce.
        #[test]
        fn decode_does_not_panic_on_arbitrary_bytes(
            noise in prop::collection::vec(any::<u8>(), 0..40),
            kept in 0..=12_usize,
            is_compressed: bool,
        ) {
            let raw = [&one_put().bytes[..kept], &noise].concat();
            let stored = if is_compressed { compress(&raw) } else { noise.into() };
            let crc = crc32c::crc32c(&stored);
            let mut content = ChunkContent::default();
            let outcome = content.add_block(&BlockDescriptor { crc, ..BlockDescriptor::default() }, &stored, &ChangeQuery::everything());
            if is_compressed && kept == 12 {
                prop_assert_eq!(content.changes[0].1.to_revision().revision, 7, "{:?}", outcome);
            }
            let prelude = [FORMAT_VERSION, length(&stored), crc].map(u32::to_le_bytes);
            let front = [&MAGIC[..], prelude.as_flattened(), &stored[..]].concat();
            let blocks = ChunkIndex::read(&front).map_or(0, |index| index.blocks(0).count());
            prop_assert!(blocks <= raw.len() * COMPRESSION_RATIO_MAX);
            prop_assert!(ChunkIndex::read(&front[..kept]).is_err());
        }
    }
}
