//! Reads a chunk's index, and the blocks that a query needs.

use std::ops::Range;

use bytes::Bytes;

use super::Archive;
use super::format::{BlockDescriptor, ChangeQuery, ChunkContent, ChunkIndex, PRELUDE_BYTES};
use super::name::{Chunk, Snapshot};
use super::object::{ObjectReader, ReadError};

/// Maximum gap between blocks that are fetched in one request.
const SKIPPED_BYTES_MAX: u64 = 128 << 10;

/// A chunk whose index has been read and verified.
pub(super) struct ChunkReader<'a> {
    chunk: Chunk,
    object: ObjectReader<'a>,
    index: ChunkIndex,
    index_end: u64,
}

impl<'a> ChunkReader<'a> {
    pub(super) async fn open(archive: &'a Archive, chunk: Chunk) -> Result<Self, ReadError> {
        let identities = chunk.timeline.is_encrypted.then_some(&archive.identities);
        let mut object = ObjectReader::open(&archive.folder, chunk.name(), chunk.bytes, identities).await?;
        let index_end = ChunkIndex::end(&object.read(0..PRELUDE_BYTES).await?)?;
        let index = ChunkIndex::read(&object.read(0..index_end).await?)?;
        if index.name != chunk.name() {
            return Err(ReadError::damaged("it has the content of another chunk"));
        }
        let expected = index.blocks(index_end).last().map_or(index_end, |(_, at)| at.end);
        if object.plain_bytes() != expected {
            let bytes = object.plain_bytes();
            return Err(format!("it has {bytes} bytes instead of {expected}").into());
        }
        Ok(Self {
            chunk,
            object,
            index,
            index_end,
        })
    }

    /// Returns the prefixes that are excluded from the timeline.
    pub(super) fn excluded(self) -> Vec<Bytes> {
        self.index.excluded
    }

    /// Whether the job was still waiting for a snapshot when it stored the chunk.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.index.awaits_snapshot
    }

    /// The timeline's first snapshot, if the job that stored the chunk had no retention.
    pub(super) fn first_snapshot(&self) -> Option<Snapshot> {
        Snapshot::parse(&self.index.first_snapshot, 0)
    }

    /// The uncompressed size of the blocks that the query needs.
    pub(super) fn raw_bytes(&self, query: &ChangeQuery) -> u64 {
        let blocks = self.selected(query).into_iter();
        blocks.map(|(block, _)| u64::from(block.raw_bytes)).sum()
    }

    /// Reads the records that match the query, in apply order.
    pub(super) async fn read(mut self, query: &ChangeQuery) -> Result<ChunkContent, ReadError> {
        let mut content = ChunkContent::default();
        let blocks = self.selected(query);
        for run in blocks.chunk_by(|(_, a), (_, b)| b.start - a.end <= SKIPPED_BYTES_MAX) {
            let start = run[0].1.start;
            let bytes = self.object.read(start..run[run.len() - 1].1.end).await?;
            for (block, at) in run {
                let stored = &bytes[(at.start - start) as usize..(at.end - start) as usize];
                content.add_block(block, stored, query)?;
            }
        }
        let changes = &mut content.changes;
        changes.sort_unstable_by_key(|(_, change)| (change.revision, change.sub));
        self.check(&content, query)?;
        Ok(content)
    }

    fn selected(&self, query: &ChangeQuery) -> Vec<(BlockDescriptor, Range<u64>)> {
        let blocks = self.index.blocks(self.index_end);
        let selected = blocks.filter(|(block, at)| !at.is_empty() && query.overlaps(block));
        selected.map(|(block, at)| (block.clone(), at)).collect()
    }

    /// Checks that the records match the chunk's name.
    fn check(&self, content: &ChunkContent, query: &ChangeQuery) -> Result<(), ReadError> {
        let (start, end) = (self.chunk.start.position, self.chunk.end.position);
        let mut changes = content
            .changes
            .iter()
            .map(|(_, change)| (change.revision, change.sub));
        let sequences = content.events.iter().map(|event| event.sequence);
        if changes.all(|(revision, sub)| start.precedes(revision, sub) && !end.precedes(revision, sub))
            && (!query.events || sequences.eq(start.sequence + 1..=end.sequence))
        {
            return Ok(());
        }
        Err(ReadError::damaged("its records do not match its name"))
    }
}
