//! Stores one version of a key in one allocation, encoded as `mvccpb.KeyValue`.
//!
//! Range and watch responses copy these bytes instead of re-encoding them. All fields except the position in the
//! store's history are read from these bytes, so nothing is stored twice and the overhead is 32 bytes. Records are
//! immutable.
//!
//! The first record of a revision may also hold the revision's [`Provenance`], after the encoded bytes.

use crate::provenance::Provenance;
use almadia_command::{LeaseId, Revision};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use std::cell::Cell;
use std::fmt;
use std::ops::Range;
use triomphe::ThinArc;

/// Tags of `mvccpb.KeyValue`: field number and wire type.
const KEY: u8 = 0x0a;
const CREATE_REVISION: u8 = 0x10;
const MOD_REVISION: u8 = 0x18;
const VERSION: u8 = 0x20;
const VALUE: u8 = 0x2a;
const LEASE: u8 = 0x30;

/// Replaces [`KEY`] in a stub. No field has this tag, so a decoder cannot mistake a stub for a key-value pair.
const STUB: u8 = 0;

/// Flags in [`Header::key_len_and_flags`].
const TOMBSTONE: u32 = 1;
const HAS_PROVENANCE: u32 = 2;
const FLAG_BITS: u32 = 2;

/// Per-record overhead for the reference count, length and header.
const OVERHEAD_BYTES: u64 = 32;

/// The position of a record in the store's history: its revision and sub-revision.
pub type Position = (Revision, u32);

/// The position after all records up to `revision`.
pub(crate) fn end_of(revision: Revision) -> Position {
    (Revision(revision.0.saturating_add(1)), 0)
}

/// Maximum key length in a record, which is far above the request size limit.
pub const KEY_BYTES_MAX: usize = (u32::MAX >> FLAG_BITS) as usize;

/// One version of a key, or its tombstone. Cheap to clone, eight bytes wide.
///
/// Invariants: the key is not empty; the bytes are the canonical encoding of their fields; a tombstone's bytes
/// hold the key and the modification revision only, as etcd's DELETE event does.
///
/// A *stub* stands for an evicted record and has all of its fields but the value. Only the outcomes of a store with
/// [`PagingBudget`](crate::PagingBudget) hold stubs, until [`View::load_answer`](crate::View::load_answer) replaces them.
#[derive(Clone)]
pub struct Record {
    inner: ThinArc<Header, u8>,
}

/// Fields that are not part of the encoding, or are cached for fast access.
#[derive(Clone, Copy)]
struct Header {
    mod_revision: i64,
    /// The sub-revision or, if [`HAS_PROVENANCE`] is set, the provenance length. That flag implies sub-revision 0.
    sub_or_provenance_len: u32,
    /// The key's length, shifted left by [`FLAG_BITS`].
    key_len_and_flags: u32,
}

/// The fields of a new record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordParts<'a> {
    /// The revision that created this version.
    pub main: Revision,
    /// The zero-based sub-revision.
    pub sub: u32,
    /// The revision that created the key; ignored for a tombstone.
    pub create_revision: Revision,
    /// Number of puts since the key was created, starting at 1. Ignored for a tombstone.
    pub version: i64,
    /// The lease, 0 for none; ignored for a tombstone.
    pub lease: LeaseId,
    /// Whether this is a tombstone.
    pub tombstone: bool,
    /// The key, which must not be empty.
    pub key: &'a [u8],
    /// The value, which may be empty. Ignored for a tombstone.
    pub value: &'a [u8],
}

/// An error from decoding a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes are not the canonical encoding of a key-value pair with a key.
    #[error("the record at revision {0} is not a valid encoded key-value pair")]
    Malformed(Revision),
    /// An encoded field does not match its separately stored copy.
    #[error("the record at revision {0} does not match its stored metadata")]
    Disagrees(Revision),
}

/// The field offsets and numeric fields of an encoded record.
struct RecordLayout {
    key: Range<usize>,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    value: Range<usize>,
    lease: i64,
}

impl Record {
    /// Creates a record from its fields.
    ///
    /// # Panics
    /// Panics if the key is empty or longer than [`KEY_BYTES_MAX`]. The caller must validate it first.
    pub fn from_parts(parts: RecordParts<'_>) -> Self {
        Self::stamped(parts, &[])
    }

    /// Like [`Record::from_parts`]. The first record of a revision also keeps the stored `provenance`.
    pub(crate) fn stamped(parts: RecordParts<'_>, provenance: &[u8]) -> Self {
        assert!(!parts.key.is_empty(), "a record has a key");
        let parts = if parts.tombstone { bare(parts) } else { parts };
        let provenance = if parts.sub == 0 { provenance } else { &[] };
        with_encoded(&parts, |bytes| {
            bytes.extend_from_slice(provenance);
            Self::with_bytes(&parts, bytes, provenance.len())
        })
    }

    /// Creates the tombstone of `key`. The first record of a revision also keeps the stored `provenance`.
    pub(crate) fn tombstone(key: &[u8], (main, sub): Position, provenance: &[u8]) -> Self {
        let parts = RecordParts {
            main,
            sub,
            create_revision: Revision(0),
            version: 0,
            lease: LeaseId(0),
            tombstone: true,
            key,
            value: &[],
        };
        Self::stamped(parts, provenance)
    }

    /// Creates a record from its encoding and its separately stored fields.
    ///
    /// # Errors
    /// [`RecordError`] when the bytes are not canonical or the fields differ. Never panics on malformed input.
    pub fn from_encoded(
        main: Revision,
        sub: u32,
        create_revision: Revision,
        version: i64,
        lease: LeaseId,
        tombstone: bool,
        encoded: &[u8],
    ) -> Result<Self, RecordError> {
        let parts = RecordParts {
            main,
            sub,
            create_revision,
            version,
            lease,
            tombstone,
            key: &[],
            value: &[],
        };
        Self::from_stored(parts, encoded, 0)
    }

    /// Like [`Record::from_encoded`], but takes the numeric fields from `parts` and accepts trailing provenance.
    pub(crate) fn from_stored(
        parts: RecordParts<'_>,
        bytes: &[u8],
        provenance_len: usize,
    ) -> Result<Self, RecordError> {
        let RecordParts {
            main,
            create_revision,
            version,
            lease,
            tombstone,
            ..
        } = parts;
        let len = (bytes.len().checked_sub(provenance_len)).filter(|_| parts.sub == 0 || provenance_len == 0);
        let encoded = &bytes[..len.ok_or(RecordError::Malformed(main))?];
        let fields = parse(encoded).ok_or(RecordError::Malformed(main))?;
        let key = &encoded[fields.key.clone()];
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(RecordError::Malformed(main));
        }
        let value = &encoded[fields.value.clone()];
        let parts = RecordParts { key, value, ..parts };
        if tombstone && (version != 0 || create_revision.0 != 0 || lease.0 != 0 || !value.is_empty()) {
            return Err(RecordError::Disagrees(main));
        }
        let agrees = fields.mod_revision == main.0
            && fields.create_revision == create_revision.0
            && fields.version == version
            && fields.lease == lease.0;
        if !agrees {
            return Err(RecordError::Disagrees(main));
        }
        if encoded_len(&parts) != encoded.len() {
            return Err(RecordError::Malformed(main));
        }
        Ok(Self::with_bytes(&parts, bytes, provenance_len))
    }

    /// Rebuilds a record from its [`Record::sub`] and [`Record::encoded`]. Returns `None` if the bytes are malformed.
    pub fn decode(sub: u32, encoded: &[u8]) -> Option<Self> {
        let RecordLayout {
            mod_revision,
            create_revision,
            version,
            lease,
            ..
        } = parse(encoded).filter(|fields| fields.create_revision >= 0 && fields.version >= 0)?;
        Self::from_encoded(
            Revision(mod_revision),
            sub,
            Revision(create_revision),
            version,
            LeaseId(lease),
            version == 0,
            encoded,
        )
        .ok()
    }

    /// Creates a stub for a record of `encoded_len` bytes. A tombstone has no value, so it is returned in full.
    pub(crate) fn without_value(parts: RecordParts<'_>, encoded_len: u32) -> Self {
        if parts.tombstone {
            return Self::from_parts(parts);
        }
        let value = &encoded_len.to_le_bytes();
        with_encoded(&RecordParts { value, ..parts }, |encoded| {
            encoded[0] = STUB;
            Self::with_bytes(&parts, encoded, 0)
        })
    }

    /// A copy with these [`Record::provenance_bytes`], which only the first record of a revision keeps.
    #[must_use]
    pub fn with_provenance_bytes(&self, provenance: &[u8]) -> Self {
        self.renumbered(self.sub(), provenance)
    }

    /// Returns a copy with a different sub-revision. Only sub-revision 0 keeps the stored `provenance`.
    pub(crate) fn renumbered(&self, sub: u32, provenance: &[u8]) -> Self {
        let provenance = if sub == 0 { provenance } else { &[] };
        let bytes = [self.encoded(), provenance].concat();
        Self::with_bytes(&RecordParts { sub, ..self.parts() }, &bytes, provenance.len())
    }

    pub(crate) fn is_stub(&self) -> bool {
        self.inner.slice[0] == STUB
    }

    /// Returns true if the fields and length of `record` match this stub.
    pub(crate) fn is_stub_of(&self, record: &Self) -> bool {
        self.parts() == record.parts() && self.encoded_len() == record.encoded_len()
    }

    /// All fields except the value.
    pub(crate) fn parts(&self) -> RecordParts<'_> {
        let fields = self.fields();
        RecordParts {
            main: self.mod_revision(),
            sub: self.sub(),
            create_revision: Revision(fields.create_revision),
            version: fields.version,
            lease: LeaseId(fields.lease),
            tombstone: self.is_tombstone(),
            key: self.key(),
            value: &[],
        }
    }

    /// Returns the encoded length. For a stub, this is the length of the full record on disk.
    pub(crate) fn encoded_len(&self) -> u64 {
        if !self.is_stub() {
            return self.encoded().len() as u64;
        }
        let len = self.inner.slice[self.fields().value].try_into();
        u32::from_le_bytes(len.expect("a stub has the length in place of the value")).into()
    }

    /// Estimates memory usage, including an average allocator overhead of one eighth.
    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.inner.slice.len() as u64 + OVERHEAD_BYTES) * 9 / 8
    }

    /// `bytes` are the encoding of `parts`, followed by `provenance_len` bytes of provenance.
    fn with_bytes(parts: &RecordParts<'_>, bytes: &[u8], provenance_len: usize) -> Self {
        let key_len = parts.key.len();
        assert!(
            key_len <= KEY_BYTES_MAX,
            "a key of {key_len} bytes came past the limit on requests"
        );
        let (sub_or_provenance_len, flag) = match provenance_len {
            0 => (parts.sub, 0),
            len => (
                u32::try_from(len).expect("a record fits into a block"),
                HAS_PROVENANCE,
            ),
        };
        let header = Header {
            mod_revision: parts.main.0,
            sub_or_provenance_len,
            key_len_and_flags: (key_len as u32) << FLAG_BITS
                | flag
                | if parts.tombstone { TOMBSTONE } else { 0 },
        };
        Self {
            inner: ThinArc::from_header_and_slice(header, bytes),
        }
    }

    fn provenance_len(&self) -> usize {
        match self.header().key_len_and_flags & HAS_PROVENANCE {
            0 => 0,
            _ => self.header().sub_or_provenance_len as usize,
        }
    }

    fn header(&self) -> &Header {
        &self.inner.header.header
    }

    fn key_len(&self) -> usize {
        (self.header().key_len_and_flags >> FLAG_BITS) as usize
    }

    fn fields(&self) -> RecordLayout {
        let key_len = self.key_len();
        let key_start = 1 + encoded_len_varint(key_len as u64);
        parse_after_key(self.encoded(), key_start..key_start + key_len)
            .expect("a record's bytes were made or checked by its constructor")
    }

    /// Returns the key.
    pub fn key(&self) -> &[u8] {
        let key_len = self.key_len();
        let start = 1 + encoded_len_varint(key_len as u64);
        &self.inner.slice[start..start + key_len]
    }

    /// The value; empty for a tombstone.
    pub fn value(&self) -> &[u8] {
        assert!(
            !self.is_stub(),
            "an evicted record is loaded before its value is used"
        );
        &self.encoded()[self.fields().value]
    }

    /// The encoded `mvccpb.KeyValue`.
    pub fn encoded(&self) -> &[u8] {
        &self.inner.slice[..self.inner.slice.len() - self.provenance_len()]
    }

    /// Returns the time and author of the record's revision. Only a revision's first record stores them, and an evicted
    /// tombstone loses them. Use [`View::provenance`](crate::View::provenance) to look up any revision.
    pub fn provenance(&self) -> Option<Provenance> {
        Provenance::decode(self.provenance_bytes())
    }

    /// The stored form of [`Record::provenance`]; empty if there is none. Comparisons and hashes ignore it.
    pub fn provenance_bytes(&self) -> &[u8] {
        &self.inner.slice[self.inner.slice.len() - self.provenance_len()..]
    }

    /// [`Record::encoded`], followed by [`Record::provenance_bytes`].
    pub(crate) fn stored_bytes(&self) -> &[u8] {
        &self.inner.slice
    }

    /// Returns the revision that created this version.
    pub fn mod_revision(&self) -> Revision {
        Revision(self.header().mod_revision)
    }

    /// Returns the zero-based sub-revision.
    pub fn sub(&self) -> u32 {
        match self.header().key_len_and_flags & HAS_PROVENANCE {
            0 => self.header().sub_or_provenance_len,
            _ => 0,
        }
    }

    /// The record's position in the store's history.
    pub fn position(&self) -> Position {
        (self.mod_revision(), self.sub())
    }

    /// The revision that created the key; 0 for a tombstone.
    pub fn create_revision(&self) -> Revision {
        Revision(self.fields().create_revision)
    }

    /// Returns the number of puts since the key was created, or 0 for a tombstone.
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    /// The lease; 0 for none and for a tombstone.
    pub fn lease(&self) -> LeaseId {
        LeaseId(self.fields().lease)
    }

    /// Whether this is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        self.header().key_len_and_flags & TOMBSTONE != 0
    }

    /// Returns the record's reference count.
    #[cfg(test)]
    pub(crate) fn holders(&self) -> usize {
        ThinArc::strong_count(&self.inner)
    }

    /// Returns true if both share one allocation, as a store's records at the same position do unless read from disk.
    pub fn same(&self, other: &Self) -> bool {
        self.inner.ptr() == other.inner.ptr()
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_tombstone() {
            "Tombstone"
        } else {
            "Record"
        };
        f.debug_struct(kind)
            .field("at", &format_args!("{}.{}", self.mod_revision(), self.sub()))
            .field("key", &format_args!("\"{}\"", self.key().escape_ascii()))
            .field("value_bytes", &self.fields().value.len())
            .finish_non_exhaustive()
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.position() == other.position()
            && self.is_tombstone() == other.is_tombstone()
            && self.encoded() == other.encoded()
    }
}

impl Eq for Record {}

/// Clears the fields that a tombstone does not store.
fn bare(parts: RecordParts<'_>) -> RecordParts<'_> {
    RecordParts {
        create_revision: Revision(0),
        version: 0,
        lease: LeaseId(0),
        value: &[],
        ..parts
    }
}

fn bytes_len(bytes: &[u8]) -> usize {
    1 + encoded_len_varint(bytes.len() as u64) + bytes.len()
}

fn number_len(number: i64) -> usize {
    if number == 0 {
        0
    } else {
        1 + encoded_len_varint(number as u64)
    }
}

fn encoded_len(parts: &RecordParts<'_>) -> usize {
    let value_len = if parts.value.is_empty() {
        0
    } else {
        bytes_len(parts.value)
    };
    bytes_len(parts.key)
        + number_len(parts.create_revision.0)
        + number_len(parts.main.0)
        + number_len(parts.version)
        + value_len
        + number_len(parts.lease.0)
}

fn put_bytes(tag: u8, bytes: &[u8], into: &mut Vec<u8>) {
    into.push(tag);
    encode_varint(bytes.len() as u64, into);
    into.extend_from_slice(bytes);
}

fn put_number(tag: u8, number: i64, into: &mut Vec<u8>) {
    if number != 0 {
        into.push(tag);
        encode_varint(number as u64, into);
    }
}

/// Encodes `parts` and passes the result to `finish`. The buffer is reused to avoid CPU cache misses.
fn with_encoded(parts: &RecordParts<'_>, finish: impl FnOnce(&mut Vec<u8>) -> Record) -> Record {
    /// Maximum buffer size that is retained for reuse.
    const KEPT_BYTES_MAX: usize = 64 * 1024;
    /// Spare capacity for a typical provenance.
    const SPARE_BYTES: usize = 256;
    thread_local!(static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) });

    let mut encoded = BUFFER.take();
    encoded.clear();
    encoded.reserve(encoded_len(parts) + SPARE_BYTES);
    put_bytes(KEY, parts.key, &mut encoded);
    put_number(CREATE_REVISION, parts.create_revision.0, &mut encoded);
    put_number(MOD_REVISION, parts.main.0, &mut encoded);
    put_number(VERSION, parts.version, &mut encoded);
    if !parts.value.is_empty() {
        put_bytes(VALUE, parts.value, &mut encoded);
    }
    put_number(LEASE, parts.lease.0, &mut encoded);
    let record = finish(&mut encoded);
    if encoded.capacity() <= KEPT_BYTES_MAX {
        BUFFER.set(encoded);
    }
    record
}

/// Reads fields in the order in which [`encode`] writes them.
struct RecordFieldReader<'a> {
    all: &'a [u8],
    rest: &'a [u8],
}

impl RecordFieldReader<'_> {
    fn tag(&mut self, tag: u8) -> bool {
        let matches = self.rest.first() == Some(&tag);
        if matches {
            self.rest = &self.rest[1..];
        }
        matches
    }

    #[inline(always)]
    fn number(&mut self, tag: u8) -> Option<i64> {
        if !self.tag(tag) {
            return Some(0);
        }
        decode_varint(&mut self.rest).ok().map(|number| number as i64)
    }

    #[inline(always)]
    fn bytes(&mut self, tag: u8) -> Option<Range<usize>> {
        let start = self.all.len() - self.rest.len();
        if !self.tag(tag) {
            return Some(start..start);
        }
        let len = usize::try_from(decode_varint(&mut self.rest).ok()?).ok()?;
        let start = self.all.len() - self.rest.len();
        self.rest = self.rest.get(len..)?;
        Some(start..start + len)
    }
}

fn parse(encoded: &[u8]) -> Option<RecordLayout> {
    let key = RecordFieldReader {
        all: encoded,
        rest: encoded,
    }
    .bytes(KEY)?;
    parse_after_key(encoded, key)
}

/// Returns the modification revision and the value of an encoded `KeyValue`, without a copy.
pub(crate) fn revision_and_value(encoded: &[u8]) -> Option<(Revision, &[u8])> {
    let layout = parse(encoded)?;
    Some((Revision(layout.mod_revision), encoded.get(layout.value)?))
}

fn parse_after_key(encoded: &[u8], key: Range<usize>) -> Option<RecordLayout> {
    let mut reader = RecordFieldReader {
        all: encoded,
        rest: encoded.get(key.end..)?,
    };
    let create_revision = reader.number(CREATE_REVISION)?;
    let mod_revision = reader.number(MOD_REVISION)?;
    let version = reader.number(VERSION)?;
    let value = reader.bytes(VALUE)?;
    let lease = reader.number(LEASE)?;
    let fields = RecordLayout {
        key,
        create_revision,
        mod_revision,
        version,
        value,
        lease,
    };
    reader.rest.is_empty().then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample() -> RecordParts<'static> {
        RecordParts {
            main: Revision(300),
            sub: 2,
            create_revision: Revision(7),
            version: 4,
            lease: LeaseId(-1),
            tombstone: false,
            key: b"key",
            value: b"value",
        }
    }

    fn read_back(record: &Record, encoded: &[u8]) -> Result<Record, RecordError> {
        Record::from_encoded(
            record.mod_revision(),
            record.sub(),
            record.create_revision(),
            record.version(),
            record.lease(),
            record.is_tombstone(),
            encoded,
        )
    }

    /// The encoding is sent to clients and written to disk unchanged, so it must match etcd's `mvccpb.KeyValue`.
    #[test]
    fn golden_bytes() {
        let golden = [
            10, 3, b'k', b'e', b'y', 16, 7, 24, 0xac, 2, 32, 4, 42, 5, b'v', b'a', b'l', b'u', b'e', 48, 255,
            255, 255, 255, 255, 255, 255, 255, 255, 1,
        ];
        assert_eq!(Record::from_parts(sample()).encoded(), golden);
        let tombstone = Record::from_parts(RecordParts {
            tombstone: true,
            ..sample()
        });
        assert_eq!(tombstone.encoded(), [10, 3, b'k', b'e', b'y', 24, 0xac, 2]);
    }

    #[test]
    fn record_is_pointer_sized() {
        assert_eq!(size_of::<Option<Record>>(), size_of::<usize>());
    }

    #[test]
    fn mismatched_fields_are_rejected() {
        let record = Record::from_parts(sample());
        let with = |version, create, lease, tombstone| {
            let lease = LeaseId(lease);
            Record::from_encoded(
                Revision(300),
                2,
                Revision(create),
                version,
                lease,
                tombstone,
                record.encoded(),
            )
        };
        assert_eq!(with(4, 7, -1, false).as_ref(), Ok(&record));
        for refused in [
            with(5, 7, -1, false),
            with(4, 8, -1, false),
            with(4, 7, 0, false),
            with(4, 7, -1, true),
        ] {
            assert_eq!(refused, Err(RecordError::Disagrees(Revision(300))));
        }
    }

    #[test]
    fn non_canonical_encoding_is_rejected() {
        let record = Record::from_parts(RecordParts {
            lease: LeaseId(0),
            ..sample()
        });
        // The same number with one byte more, then a field after the last.
        let long = [
            10, 3, b'k', b'e', b'y', 16, 0x87, 0, 24, 0xac, 2, 32, 4, 42, 5, b'v', b'a', b'l', b'u', b'e',
        ];
        let mut trailing = record.encoded().to_vec();
        trailing.extend([48, 0]);
        for encoded in [&long[..], &trailing[..], &[], &record.encoded()[5..]] {
            assert_eq!(
                read_back(&record, encoded),
                Err(RecordError::Malformed(Revision(300)))
            );
        }
    }

    proptest! {
        #[test]
        fn record_round_trips(
            numbers in (1i64.., any::<u32>(), 1i64.., 1i64.., any::<i64>()),
            tombstone in any::<bool>(),
            key in proptest::collection::vec(any::<u8>(), 1..200),
            value in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            let (main, sub, create, version, lease) = numbers;
            let parts = RecordParts {
                main: Revision(main), sub, create_revision: Revision(create), version, lease: LeaseId(lease),
                tombstone, key: &key, value: &value,
            };
            let record = Record::from_parts(parts);
            let expected = if tombstone { bare(parts) } else { parts };
            prop_assert_eq!(record.position(), (Revision(main), sub));
            prop_assert_eq!(record.is_tombstone(), tombstone);
            prop_assert_eq!(record.create_revision(), expected.create_revision);
            prop_assert_eq!(record.version(), expected.version);
            prop_assert_eq!(record.lease(), expected.lease);
            prop_assert_eq!(record.key(), &key[..]);
            prop_assert_eq!(record.value(), expected.value);
            prop_assert_eq!(read_back(&record, record.encoded()), Ok(record));
        }

        /// The decoder never panics, and preserves the bytes that it accepts.
        #[test]
        fn decode_does_not_panic_on_corrupt_record(at in 0usize..30, with in any::<u8>(), cut in 0usize..31) {
            let record = Record::from_parts(sample());
            let mut encoded = record.encoded().to_vec();
            encoded[at] = with;
            encoded.truncate(cut);
            if let Ok(read) = read_back(&record, &encoded) {
                prop_assert_eq!(read.encoded(), &encoded[..]);
            }
        }

        #[test]
        fn decode_does_not_panic_on_arbitrary_bytes(encoded in proptest::collection::vec(any::<u8>(), 0..100)) {
            let (zero, lease) = (Revision(0), LeaseId(0));
            let _ = Record::from_encoded(zero, 0, zero, 0, lease, false, &encoded);
        }
    }
}
