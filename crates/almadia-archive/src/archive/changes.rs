//! Streams the changes between two points of a timeline, in bounded memory.

use std::collections::VecDeque;

use almadia_client::error::CommandError;
use almadia_proto::almadia_v1::{JournalEvent, RevisionChanges};
use bytes::Bytes;
use futures_util::future::join_all;

use super::Archive;
use super::catalog::RestorePoint;
use super::chunk::ChunkReader;
use super::format::{ChangeQuery, ChangeRecord, ChunkContent};
use super::name::{Chunk, TimelinePosition};
use super::object::ReadError;

/// Maximum number of chunk indexes to fetch concurrently.
const PREFETCH_CHUNKS_MAX: usize = 32;

/// Maximum size of the blocks that are prefetched with a chunk's index. Larger ones are fetched on demand.
const PREFETCH_BYTES_MAX: u64 = 256 << 10;

/// Maximum number of changes per item. Larger revisions are split into several items.
const PART_CHANGES_MAX: usize = 1024;

/// An element of the change stream: a full or partial revision, or a journal event.
#[derive(Clone, Debug, PartialEq)]
pub enum HistoryItem {
    /// The key changes of one revision.
    Revision(RevisionChanges),
    /// A journal event.
    Event(JournalEvent),
}

/// The selected changes between two points, in the order in which they were applied.
pub struct ChangeReader<'a> {
    archive: &'a Archive,
    query: &'a ChangeQuery,
    to: RestorePoint,
    /// The position up to which all items have been returned, or buffered in `changes` and `events`.
    reached: TimelinePosition,
    /// The remaining chunks, which have not been prefetched yet.
    path: VecDeque<Chunk>,
    prefetched: VecDeque<(Chunk, Result<PrefetchedChunk<'a>, ReadError>)>,
    changes: VecDeque<(Bytes, ChangeRecord)>,
    events: VecDeque<JournalEvent>,
}

enum PrefetchedChunk<'a> {
    Index(Box<ChunkReader<'a>>),
    Content(ChunkContent),
}

impl Archive {
    /// Streams the changes in `(from, to]`. Both points must be in the same timeline.
    pub fn changes<'a>(
        &'a self,
        from: RestorePoint,
        to: RestorePoint,
        query: &'a ChangeQuery,
    ) -> ChangeReader<'a> {
        ChangeReader {
            archive: self,
            query,
            to,
            reached: from.position(),
            path: VecDeque::new(),
            prefetched: VecDeque::new(),
            changes: VecDeque::new(),
            events: VecDeque::new(),
        }
    }
}

impl ChangeReader<'_> {
    /// Returns the next item, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Result<Option<HistoryItem>, CommandError> {
        while self.changes.is_empty() && self.events.is_empty() && self.read_chunk().await? {}
        let next_revision = self.changes.front().map(|(_, change)| change.revision);
        let is_next = |event: &mut JournalEvent| next_revision.is_none_or(|next| event.revision < next);
        if let Some(event) = self.events.pop_front_if(is_next) {
            return Ok(Some(HistoryItem::Event(event)));
        }
        let Some((_, first)) = self.changes.front() else {
            return Ok(None);
        };
        let mut part = first.to_revision();
        let revision = part.revision;
        let is_same = |(_, change): &(Bytes, ChangeRecord)| change.revision == revision;
        let changes = std::iter::from_fn(|| self.changes.pop_front_if(|next| is_same(next)));
        let changes = changes.take(PART_CHANGES_MAX);
        part.changes
            .extend(changes.map(|(key, change)| change.into_key_change(key)));
        // The revision may continue in the next chunk.
        while self.changes.is_empty() && self.reached.revision < revision && self.read_chunk().await? {}
        part.is_partial = self.changes.front().is_some_and(is_same);
        Ok(Some(HistoryItem::Revision(part)))
    }

    /// Reads the next chunk, or discards it and resets the path if it is unreadable. Returns false at the end.
    async fn read_chunk(&mut self) -> Result<bool, CommandError> {
        if self.reached >= self.to.position() {
            return Ok(false);
        }
        if self.prefetched.is_empty() {
            self.prefetch().await?;
        }
        let (chunk, prefetched) = self.prefetched.pop_front().expect("the path leads to the end");
        let content = match prefetched {
            Ok(PrefetchedChunk::Index(reader)) => reader.read(self.query).await,
            Ok(PrefetchedChunk::Content(content)) => Ok(content),
            Err(error) => Err(error),
        };
        match content {
            Ok(content) => self.accept(content, chunk.end.position),
            Err(error) => {
                self.archive.discard(chunk.name(), error).await?;
                self.path.clear();
                self.prefetched.clear();
            }
        }
        Ok(true)
    }

    async fn prefetch(&mut self) -> Result<(), CommandError> {
        let (archive, query, to) = (self.archive, self.query, self.to);
        if self.path.is_empty() {
            let path = archive.catalog().path(to.timeline, self.reached, to.position());
            self.path = path.ok_or_else(|| archive.lost(to))?.into();
        }
        let fetch = |chunk| async move {
            let reader = ChunkReader::open(archive, chunk).await?;
            if reader.raw_bytes(query) > PREFETCH_BYTES_MAX {
                return Ok(PrefetchedChunk::Index(Box::new(reader)));
            }
            reader.read(query).await.map(PrefetchedChunk::Content)
        };
        let count = self.path.len().min(PREFETCH_CHUNKS_MAX);
        let chunks = Vec::from_iter(self.path.drain(..count));
        let outcomes = join_all(chunks.iter().copied().map(fetch)).await;
        self.prefetched.extend(chunks.into_iter().zip(outcomes));
        Ok(())
    }

    /// Buffers a chunk's records, skipping those that were already read or are past the end point.
    fn accept(&mut self, mut content: ChunkContent, end: TimelinePosition) {
        let (from, to) = (self.reached, self.to);
        let is_wanted = |change: &ChangeRecord| {
            from.precedes(change.revision, change.sub) && change.revision <= to.revision
        };
        content.changes.retain(|(_, change)| is_wanted(change));
        self.changes = content.changes.into();
        let (events, sequences) = (content.events.into_iter(), from.sequence + 1..=to.sequence);
        self.events
            .extend(events.filter(|event| sequences.contains(&event.sequence)));
        // One job's placeholders are at earlier revisions than the events that another job has archived.
        self.reached = TimelinePosition {
            sequence: end.sequence.max(from.sequence),
            ..end
        };
    }
}
