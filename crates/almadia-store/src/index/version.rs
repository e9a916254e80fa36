//! Describes one version of a key, whether its record is in memory or evicted.

use crate::record::{Position, Record, RecordParts};
use almadia_command::{LeaseId, Revision};
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

const TOMBSTONE: u64 = 1;
const HAS_SUB: u64 = 2;
/// Set if version, create revision and lease are stored explicitly, not derived from the previous version.
const SPELLED_OUT: u64 = 4;
const FLAG_BITS: u32 = 3;

/// One version of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Version<'a> {
    Resident(&'a Record),
    Evicted(VersionMetadata),
}

/// A record without its key and value: enough to compare, count and overwrite it, and to find it on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct VersionMetadata {
    main: i64,
    create: i64,
    version: i64,
    lease: i64,
    sub: u32,
    encoded_len: u32,
    is_tombstone: bool,
}

impl Version<'_> {
    pub(crate) fn position(&self) -> Position {
        match self {
            Self::Resident(record) => record.position(),
            Self::Evicted(metadata) => metadata.position(),
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        self.position().0
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        match self {
            Self::Resident(record) => record.is_tombstone(),
            Self::Evicted(metadata) => metadata.is_tombstone,
        }
    }

    pub(crate) fn encoded_len(&self) -> u64 {
        match self {
            Self::Resident(record) => record.encoded_len(),
            Self::Evicted(metadata) => metadata.encoded_len.into(),
        }
    }

    /// Returns key plus value length, as charged to quotas. Unlike the encoded length, it ignores the revision.
    pub(crate) fn live_bytes(&self, key_len: usize) -> u64 {
        let value_len = match self {
            Self::Resident(record) if !record.is_stub() => record.value().len() as u64,
            Self::Resident(stub) => VersionMetadata::of(stub).value_len(key_len),
            Self::Evicted(metadata) => metadata.value_len(key_len),
        };
        key_len as u64 + value_len
    }
}

impl VersionMetadata {
    pub(super) fn of(record: &Record) -> Self {
        let parts = record.parts();
        Self {
            main: parts.main.0,
            create: parts.create_revision.0,
            version: parts.version,
            lease: parts.lease.0,
            sub: parts.sub,
            encoded_len: u32::try_from(record.encoded_len()).expect("a record fits into a block"),
            is_tombstone: parts.tombstone,
        }
    }

    /// The metadata of a tombstone, which encodes only the key and the revision, each with a tag.
    pub(super) fn of_tombstone(key_len: usize, (main, sub): Position) -> Self {
        let numbers_len = encoded_len_varint(key_len as u64) + encoded_len_varint(main.0.cast_unsigned());
        Self {
            main: main.0,
            sub,
            encoded_len: (2 + numbers_len + key_len) as u32,
            is_tombstone: true,
            ..Self::default()
        }
    }

    pub(super) fn position(&self) -> Position {
        (Revision(self.main), self.sub)
    }

    /// Derives the value length from the encoded length. This is exact, because the encoding is canonical.
    fn value_len(&self, key_len: usize) -> u64 {
        let header_len = |number: u64| 1 + encoded_len_varint(number) as u64;
        let numbers = [self.create, self.main, self.version, self.lease].map(i64::cast_unsigned);
        let numbers_len: u64 = numbers
            .into_iter()
            .filter(|number| *number != 0)
            .map(header_len)
            .sum();
        let others_len = header_len(key_len as u64) + key_len as u64 + numbers_len;
        let field_len = u64::from(self.encoded_len).saturating_sub(others_len);
        let mut candidates = (2..=6).filter_map(|header| field_len.checked_sub(header));
        candidates
            .find(|len| header_len(*len) + len == field_len)
            .unwrap_or(0)
    }

    /// The stub or tombstone for this version of `key`.
    pub(super) fn record(&self, key: &[u8]) -> Record {
        let parts = RecordParts {
            main: Revision(self.main),
            sub: self.sub,
            create_revision: Revision(self.create),
            version: self.version,
            lease: LeaseId(self.lease),
            tombstone: self.is_tombstone,
            key,
            value: &[],
        };
        Record::without_value(parts, self.encoded_len)
    }

    /// Appends this metadata, delta-encoded against `before`. This usually takes four to six bytes.
    pub(super) fn pack(&self, before: &Self, into: &mut Vec<u8>) {
        let follows =
            (self.create, self.version, self.lease) == before.successor(self.main, self.is_tombstone);
        let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
        let flags =
            flag(self.is_tombstone, TOMBSTONE) | flag(self.sub > 0, HAS_SUB) | flag(!follows, SPELLED_OUT);
        encode_varint(self.main.wrapping_sub(before.main).cast_unsigned(), into);
        encode_varint(u64::from(self.encoded_len) << FLAG_BITS | flags, into);
        if self.sub > 0 {
            encode_varint(self.sub.into(), into);
        }
        if !follows {
            for number in [self.create, self.version, self.lease] {
                encode_varint(number.cast_unsigned(), into);
            }
        }
    }

    /// Decodes the output of [`VersionMetadata::pack`] from the front of `bytes`.
    pub(super) fn unpack(before: &Self, bytes: &mut &[u8]) -> Self {
        let mut next = || decode_varint(bytes).expect("packed metadata never leaves memory");
        let main = before.main.wrapping_add(next().cast_signed());
        let len_and_flags = next();
        let is_tombstone = len_and_flags & TOMBSTONE != 0;
        let sub = if len_and_flags & HAS_SUB != 0 {
            next() as u32
        } else {
            0
        };
        let (create, version, lease) = match len_and_flags & SPELLED_OUT {
            0 => before.successor(main, is_tombstone),
            _ => (next().cast_signed(), next().cast_signed(), next().cast_signed()),
        };
        let encoded_len = (len_and_flags >> FLAG_BITS) as u32;
        Self {
            main,
            create,
            version,
            lease,
            sub,
            encoded_len,
            is_tombstone,
        }
    }

    /// Predicts the create revision, version and lease of the next version, assuming an unchanged lease.
    fn successor(&self, main: i64, is_tombstone: bool) -> (i64, i64, i64) {
        match self.version {
            _ if is_tombstone => (0, 0, 0),
            0 => (main, 1, 0),
            version => (self.create, version.wrapping_add(1), self.lease),
        }
    }
}
