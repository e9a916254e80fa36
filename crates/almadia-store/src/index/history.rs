//! Holds the superseded versions of one key: old ones as packed metadata, others as records.

use super::sweep::SweepStats;
use super::version::{Version, VersionMetadata};
use crate::record::{Position, Record};
use crate::sequence::RecordSequence;
use almadia_command::Revision;
use triomphe::{Arc, ThinArc};

/// Maximum number of records stored in a flat list, which is cheap to copy. Longer histories use a shared sequence, so
/// that a put to a frequently written key does not copy all of its versions.
const FEW_MAX: usize = 16;

/// Target chunk size, about 60 versions. A search unpacks one chunk.
const CHUNK_BYTES: usize = if cfg!(test) { 12 } else { 256 };

/// A key's superseded versions, oldest first: `full`, `open`, then `resident`. Never empty while in the index.
#[derive(Clone, Default)]
pub(super) struct KeyHistory {
    full: Option<Arc<Vec<MetadataChunk>>>,
    open: Option<MetadataChunk>,
    resident: ResidentRecords,
    /// The encoded length of all versions.
    bytes: u64,
    /// The revision of the first version.
    oldest: Revision,
}

/// Packed metadata of consecutive versions. Never empty.
#[derive(Clone)]
struct MetadataChunk(ThinArc<(), u8>);

#[derive(Clone)]
enum ResidentRecords {
    Few(Vec<Record>),
    Many(Box<RecordSequence>),
}

impl KeyHistory {
    pub(super) fn is_empty(&self) -> bool {
        self.full.is_none() && self.open.is_none() && !self.has_records()
    }

    pub(super) fn has_records(&self) -> bool {
        self.resident.first().is_some()
    }

    pub(super) fn encoded_bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends a record, which must be newer than all existing versions.
    pub(super) fn push(&mut self, record: Record) {
        self.account(Version::Resident(&record));
        self.resident.push(record);
    }

    /// Appends evicted versions, which must be newer than all evicted ones and older than all resident ones.
    pub(super) fn push_evicted(&mut self, versions: impl IntoIterator<Item = VersionMetadata>) {
        let (mut bytes, mut before) = (Vec::with_capacity(2 * CHUNK_BYTES), VersionMetadata::default());
        if let Some(open) = &self.open {
            bytes.extend_from_slice(&open.0.slice);
            before = open.iter().last().unwrap_or_default();
        }
        for version in versions {
            self.account(Version::Evicted(version));
            version.pack(&before, &mut bytes);
            before = version;
            if bytes.len() >= CHUNK_BYTES {
                Arc::make_mut(self.full.get_or_insert_default()).extend(MetadataChunk::of(&bytes));
                bytes.clear();
                before = VersionMetadata::default();
            }
        }
        self.open = MetadataChunk::of(&bytes);
    }

    /// The newest version before `end`.
    pub(super) fn before(&self, end: Position) -> Option<Version<'_>> {
        if let Some(record) = self.resident.before(end) {
            return Some(Version::Resident(record));
        }
        let chunk = self
            .open
            .as_ref()
            .filter(|open| open.begins_before(end))
            .or_else(|| {
                let full = self.full.as_ref()?;
                full[..full.partition_point(|chunk| chunk.begins_before(end))].last()
            })?;
        let earlier = chunk.iter().take_while(|version| version.position() < end);
        earlier.last().map(Version::Evicted)
    }

    /// Iterates over the versions at or after `start`, oldest first.
    pub(super) fn since(&self, start: Position) -> impl Iterator<Item = Version<'_>> {
        let full = self.full.as_ref().map_or(&[][..], |full| full);
        let first = full.partition_point(|chunk| chunk.begins_before(start));
        let chunks = full[first.saturating_sub(1)..].iter().chain(&self.open);
        let (few, many) = match &self.resident {
            ResidentRecords::Few(records) => (&records[..], None),
            ResidentRecords::Many(sequence) => {
                let first = sequence.partition_point(|record| record.position() < start);
                (&[][..], Some(sequence.iter_from(first)))
            }
        };
        let resident = few.iter().chain(many.into_iter().flatten());
        (chunks.flat_map(MetadataChunk::iter).map(Version::Evicted))
            .chain(resident.map(Version::Resident))
            .skip_while(move |version| version.position() < start)
    }

    pub(super) fn has_version_before(&self, end: Position) -> bool {
        self.first_position().is_some_and(|first| first < end)
    }

    pub(super) fn oldest(&self) -> Revision {
        self.oldest
    }

    fn first_position(&self) -> Option<Position> {
        match self.full.as_ref().map(|full| &full[0]).or(self.open.as_ref()) {
            Some(chunk) => chunk.iter().next().map(|version| version.position()),
            None => self.resident.first().map(Record::position),
        }
    }

    /// Updates the statistics for an added version. Relies on encoded lengths being nonzero.
    fn account(&mut self, version: Version<'_>) {
        self.oldest = match self.bytes {
            0 => version.revision(),
            _ => self.oldest.min(version.revision()),
        };
        self.bytes += version.encoded_len();
    }

    pub(super) fn has_record_before(&self, end: Position) -> bool {
        self.resident
            .first()
            .is_some_and(|record| record.position() < end)
    }

    /// Drops the versions before `end`.
    pub(super) fn drop_before(&mut self, end: Position, freed: &mut SweepStats) {
        let freed_before = freed.bytes;
        if let Some(full) = self.full.take() {
            let left: Vec<MetadataChunk> = full.iter().filter_map(|chunk| chunk.rest(end, freed)).collect();
            self.full = (!left.is_empty()).then(|| Arc::new(left));
        }
        self.open = self.open.take().and_then(|open| open.rest(end, freed));
        for record in self.resident.take_before(end) {
            freed.note_dropped(Version::Resident(&record));
        }
        self.bytes -= freed.bytes - freed_before;
        self.oldest = self.first_position().unwrap_or_default().0;
    }

    /// Evicts the records before `end`, keeping only their metadata.
    pub(super) fn evict_before(&mut self, end: Position, freed: &mut SweepStats) {
        let records = self.resident.take_before(end);
        records.iter().for_each(|record| freed.note_evicted(record));
        self.bytes -= records.iter().map(Record::encoded_len).sum::<u64>();
        self.push_evicted(records.iter().map(VersionMetadata::of));
    }

    /// Prefetches the records of a short history.
    pub(super) fn touch(&self) -> i64 {
        match &self.resident {
            ResidentRecords::Few(records) => records
                .iter()
                .fold(0, |all, record| all ^ record.mod_revision().0),
            ResidentRecords::Many(_) => 0,
        }
    }
}

impl MetadataChunk {
    fn of(bytes: &[u8]) -> Option<Self> {
        (!bytes.is_empty()).then(|| Self(ThinArc::from_header_and_slice((), bytes)))
    }

    fn iter(&self) -> impl Iterator<Item = VersionMetadata> {
        let (mut bytes, mut last) = (&self.0.slice, VersionMetadata::default());
        std::iter::from_fn(move || {
            bytes.first()?;
            last = VersionMetadata::unpack(&last, &mut bytes);
            Some(last)
        })
    }

    fn begins_before(&self, end: Position) -> bool {
        self.iter().next().is_some_and(|first| first.position() < end)
    }

    /// The chunk without its versions before `end`.
    fn rest(&self, end: Position, freed: &mut SweepStats) -> Option<Self> {
        if !self.begins_before(end) {
            return Some(self.clone());
        }
        let (mut bytes, mut before) = (Vec::new(), VersionMetadata::default());
        for version in self.iter() {
            if version.position() < end {
                freed.note_dropped(Version::Evicted(version));
            } else {
                version.pack(&before, &mut bytes);
                before = version;
            }
        }
        Self::of(&bytes)
    }
}

impl Default for ResidentRecords {
    fn default() -> Self {
        Self::Few(Vec::new())
    }
}

impl ResidentRecords {
    fn push(&mut self, record: Record) {
        match self {
            Self::Few(records) if records.len() < FEW_MAX => records.push(record),
            Self::Few(records) => {
                let mut sequence = RecordSequence::default();
                records
                    .drain(..)
                    .chain([record])
                    .for_each(|record| sequence.push(record));
                *self = Self::Many(Box::new(sequence));
            }
            Self::Many(sequence) => sequence.push(record),
        }
    }

    fn first(&self) -> Option<&Record> {
        match self {
            Self::Few(records) => records.first(),
            Self::Many(sequence) => sequence.get(sequence.start()),
        }
    }

    fn before(&self, end: Position) -> Option<&Record> {
        let is_before = |record: &Record| record.position() < end;
        match self {
            Self::Few(records) => records.iter().rfind(|record| is_before(record)),
            Self::Many(sequence) => sequence.get(sequence.partition_point(is_before).checked_sub(1)?),
        }
    }

    fn take_before(&mut self, end: Position) -> Vec<Record> {
        let is_before = |record: &Record| record.position() < end;
        match self {
            Self::Few(records) => {
                let left = records.split_off(records.partition_point(is_before));
                std::mem::replace(records, left)
            }
            Self::Many(sequence) => {
                let positions = sequence.start()..sequence.partition_point(is_before);
                let taken = positions.filter_map(|_| sequence.pop_front()).collect();
                if sequence.len() <= FEW_MAX as u64 / 2 {
                    *self = Self::Few(sequence.iter_from(0).cloned().collect());
                }
                taken
            }
        }
    }
}
