//! Packs the keys of a leaf, and the metadata of evicted records, into one allocation.
//!
//! ```text
//! prefix of all keys; for each key: suffix length (varint), suffix, metadata length (one byte), metadata
//! ```
//!
//! The metadata is that of one version, or of two consecutive ones.

use super::version::VersionMetadata;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use std::cmp::Ordering;

/// Packed rows in key order. A row has no metadata until its record is first evicted.
#[derive(Clone, Default)]
pub(crate) struct PackedRows {
    bytes: Vec<u8>,
    prefix_len: u32,
    len: u32,
    /// Size of the last row. Keys are often inserted in ascending order, in which case a search reads only that row.
    last_bytes: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) suffix: &'a [u8],
    metadata: &'a [u8],
}

impl Row<'_> {
    /// Returns the most recently set metadata.
    pub(super) fn metadata(mut self) -> VersionMetadata {
        let first = VersionMetadata::unpack(&VersionMetadata::default(), &mut self.metadata);
        if self.metadata.is_empty() {
            first
        } else {
            VersionMetadata::unpack(&first, &mut self.metadata)
        }
    }

    /// Returns the retained metadata of the preceding version.
    pub(super) fn kept_metadata(mut self) -> VersionMetadata {
        VersionMetadata::unpack(&VersionMetadata::default(), &mut self.metadata)
    }
}

/// An iterator over encoded rows.
pub(super) struct Iter<'a>(&'a [u8]);

impl<'a> Iterator for Iter<'a> {
    type Item = Row<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Row<'a>> {
        let (suffix, rest) = match self.0 {
            [] => return None,
            [len @ 0..0x80, rest @ ..] => rest.split_at(usize::from(*len)),
            mut rest => {
                let len = decode_varint(&mut rest).expect("rows never leave memory");
                rest.split_at(len as usize)
            }
        };
        let (metadata, rest) = rest[1..].split_at(usize::from(rest[0]));
        self.0 = rest;
        Some(Row { suffix, metadata })
    }
}

impl PackedRows {
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns `Ok` with the slot of `key`, or `Err` with its insertion point.
    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(sought) = key.strip_prefix(self.prefix()) else {
            return Err(if key < self.prefix() { 0 } else { self.len() });
        };
        if Iter(&self.bytes[self.bytes.len() - self.last_bytes..])
            .next()
            .is_none_or(|last| last.suffix.iter().lt(sought))
        {
            return Err(self.len());
        }
        let mut slot = 0;
        for row in self.iter() {
            // Compare byte by byte: suffixes differ too early for a `memcmp` call to pay off.
            match row.suffix.iter().cmp(sought) {
                Ordering::Less => slot += 1,
                Ordering::Equal => return Ok(slot),
                Ordering::Greater => break,
            }
        }
        Err(slot)
    }

    pub(crate) fn key(&self, slot: usize) -> Vec<u8> {
        [self.prefix(), self.row(slot).suffix].concat()
    }

    pub(super) fn key_len(&self, slot: usize) -> usize {
        self.prefix().len() + self.row(slot).suffix.len()
    }

    /// All keys, in order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.keys_from(0)
    }

    pub(crate) fn keys_from(&self, slot: usize) -> impl Iterator<Item = Vec<u8>> {
        self.iter()
            .skip(slot)
            .map(|row| [self.prefix(), row.suffix].concat())
    }

    /// Returns each key without the common prefix.
    pub(super) fn suffixes(&self) -> impl Iterator<Item = &[u8]> {
        self.iter().map(|row| row.suffix)
    }

    /// Returns the most recently set metadata of a slot.
    pub(super) fn metadata(&self, slot: usize) -> VersionMetadata {
        self.row(slot).metadata()
    }

    /// Returns the retained metadata of the slot's preceding version.
    pub(super) fn kept_metadata(&self, slot: usize) -> VersionMetadata {
        self.row(slot).kept_metadata()
    }

    /// Sets the metadata of each slot for which `new` returns a value. Slots whose bit is set in `keeping` also retain
    /// their previous metadata.
    pub(super) fn set_metadata(
        &mut self,
        keeping: u64,
        mut new: impl FnMut(usize) -> Option<VersionMetadata>,
    ) {
        let (mut rows, mut packed) = (Self::with_prefix(self.prefix()), Vec::new());
        for (slot, mut row) in self.iter().enumerate() {
            if let Some(metadata) = new(slot) {
                packed.clear();
                let mut before = VersionMetadata::default();
                if keeping & 1 << slot != 0 {
                    before = self.metadata(slot);
                    before.pack(&VersionMetadata::default(), &mut packed);
                }
                metadata.pack(&before, &mut packed);
                row.metadata = &packed;
            }
            rows.push(self.prefix(), row);
        }
        *self = rows.fitted();
    }

    pub(crate) fn insert(&mut self, slot: usize, key: &[u8]) {
        if self.len == 0 {
            *self = Self::with_prefix(key).fitted();
        } else if !key.starts_with(self.prefix()) {
            let mut rows = Self::with_prefix(shared(key, self.prefix()));
            self.iter().for_each(|row| rows.push(self.prefix(), row));
            *self = rows.fitted();
        }
        let (start, end, last_bytes) = (self.offset(slot), self.bytes.len(), self.last_bytes);
        let suffix_len = key.len() - self.prefix().len();
        self.bytes
            .reserve_exact(encoded_len_varint(suffix_len as u64) + suffix_len + 1);
        self.push(
            &[],
            Row {
                suffix: key,
                metadata: &[],
            },
        );
        if start < end {
            self.bytes[start..].rotate_left(end - start);
            self.last_bytes = last_bytes;
        }
    }

    pub(crate) fn remove(&mut self, slot: usize) {
        self.bytes.drain(self.offset(slot)..self.offset(slot + 1));
        self.len -= 1;
        self.last_bytes = self.bytes.len() - self.offset(self.len().saturating_sub(1));
    }

    pub(crate) fn split_off(&mut self, slot: usize) -> Self {
        let right = self.part(slot, self.len());
        *self = self.part(0, slot);
        right
    }

    pub(super) fn append(&mut self, right: &Self) {
        let mut rows = Self::with_prefix(shared(self.prefix(), right.prefix()));
        for side in [&*self, right] {
            side.iter().for_each(|row| rows.push(side.prefix(), row));
        }
        *self = rows.fitted();
    }

    fn part(&self, start: usize, end: usize) -> Self {
        if start == end {
            return Self::default();
        }
        // The common prefix of the first and last keys is shared by all keys between them.
        let mut rows = Self::with_prefix(shared(&self.key(start), &self.key(end - 1)));
        self.iter()
            .take(end)
            .skip(start)
            .for_each(|row| rows.push(self.prefix(), row));
        rows.fitted()
    }

    /// Creates empty rows with a prefix. Call [`PackedRows::fitted`] after filling them.
    fn with_prefix(prefix: &[u8]) -> Self {
        const USUAL_BYTES: usize = 1024;
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.extend_from_slice(prefix);
        Self {
            bytes,
            prefix_len: prefix.len() as u32,
            len: 0,
            last_bytes: 0,
        }
    }

    /// A copy without spare capacity. Shrinking in place may keep twice the memory.
    fn fitted(&self) -> Self {
        self.clone()
    }

    /// Appends a row whose suffix is relative to `prefix`.
    fn push(&mut self, prefix: &[u8], row: Row<'_>) {
        let (own, start) = (self.prefix().len(), self.bytes.len());
        let (head, tail) = (
            &prefix[own.min(prefix.len())..],
            &row.suffix[own.saturating_sub(prefix.len())..],
        );
        encode_varint((head.len() + tail.len()) as u64, &mut self.bytes);
        for part in [head, tail, &[row.metadata.len() as u8], row.metadata] {
            self.bytes.extend_from_slice(part);
        }
        self.len += 1;
        self.last_bytes = self.bytes.len() - start;
    }

    /// Returns the common prefix of all keys.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix_len as usize]
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter(&self.bytes[self.prefix_len as usize..])
    }

    fn row(&self, slot: usize) -> Row<'_> {
        self.iter().nth(slot).expect("a slot below the length has a row")
    }

    fn offset(&self, slot: usize) -> usize {
        if slot == self.len() {
            return self.bytes.len();
        }
        let mut rest = self.iter();
        rest.by_ref().take(slot).for_each(drop);
        self.bytes.len() - rest.0.len()
    }
}

/// The longest common prefix.
pub(super) fn shared<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]
}
