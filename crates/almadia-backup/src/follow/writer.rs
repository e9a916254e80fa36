//! Stores the queued changes every second, and merges the resulting small chunks into large ones.
//!
//! A job with only a public key cannot read its chunks back. It therefore keeps the changes in memory until they are in
//! a final chunk, and merges by storing a chunk that covers earlier ones. Maintenance deletes the covered chunks.

use std::time::Duration;

use almadia_archive::archive::{
    Chunk, EncodedRecords, Snapshot, TimedPosition, encode_chunk, encode_permanent_chunk,
};
use almadia_client::error::CommandError;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::feed::{BatchReceiver, ChangeBatch};
use super::monitor::MonitoredOperation;
use super::space::SpaceNeed;
use super::{FollowJob, RETRY_PAUSE, TimelineProgress};

/// Interval between chunks while there are changes. Together with the upload time, it bounds the data loss window.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Number of flush intervals between chunks while idle. These chunks record the passage of time.
const IDLE_INTERVALS: u64 = 4;

/// Memory size and time span at which a chunk becomes final and is no longer merged.
const FINAL_BYTES: usize = 16 << 20;
const FINAL_SPAN_MS: u64 = 3_600_000;

/// Size at which a single flush interval's chunk becomes final, so that a busy cluster's changes are stored only once.
const UNMERGED_BYTES: usize = FINAL_BYTES / 4;

/// Number of chunks of one level that are merged into one of the next level.
const MERGED_COUNT: usize = 60;

/// Base upload timeout, and the transfer rate used to extend it by chunk size. Timed-out uploads are retried, because
/// the S3 client would wait for minutes on a dead connection.
const STORE_TIMEOUT_MIN: Duration = Duration::from_secs(15);
const STORE_BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// Additional delay before a retry while the archive is full, because each attempt lists it.
const FULL_PAUSE: Duration = Duration::from_secs(3);

pub(super) struct ChunkWriter<'a> {
    job: &'a FollowJob<'a>,
    progress: &'a TimelineProgress,
    /// The changes since the last final chunk.
    records: Vec<EncodedRecords>,
    bytes: usize,
    span_ms: u64,
    /// The stored intermediate chunks that contain `records`, oldest first.
    parts: Vec<IntermediateChunk>,
    /// The changes that are not stored yet.
    unstored: IntermediateChunk,
    /// A chunk that ends after the last received change.
    head: Chunk,
}

/// The start position of an intermediate chunk, which will be merged later.
#[derive(Clone, Copy, Debug, PartialEq)]
struct IntermediateChunk {
    /// The number of merges that produced the chunk.
    level: u8,
    start: TimedPosition,
    /// An index into [`ChunkWriter::records`].
    first: usize,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(job: &'a FollowJob<'a>, progress: &'a TimelineProgress) -> Self {
        let head = *progress.stored.borrow();
        Self {
            job,
            progress,
            records: Vec::new(),
            bytes: 0,
            span_ms: 0,
            parts: Vec::new(),
            unstored: IntermediateChunk::at(head.end, 0),
            head,
        }
    }

    /// Runs until the queue is closed and all its changes are stored.
    pub(super) async fn run(mut self, mut queue: BatchReceiver) {
        let (mut deadline, mut idle_count) = (Instant::now() + FLUSH_INTERVAL, 0);
        while self.collect(&mut queue, deadline).await {
            deadline = Instant::now() + FLUSH_INTERVAL;
            idle_count = if self.records.len() > self.unstored.first {
                0
            } else {
                idle_count + 1
            };
            // The seconds after a change are the likeliest target of a restore.
            let is_due = idle_count < IDLE_INTERVALS || idle_count % IDLE_INTERVALS == 0;
            if is_due && self.head.end > self.unstored.start {
                self.flush(self.is_final_due()).await;
            }
        }
        if self.head.end > self.unstored.start || self.parts.len() > 1 {
            self.flush(true).await;
        }
        // An empty chunk at the end reveals the loss of the one before it. Without it, the archive is just as complete.
        let end = Chunk {
            start: self.head.end,
            ..self.head
        };
        let _ = store(self.job, &end, self.first_snapshot(), &[]).await;
    }

    /// Receives until the deadline, or until a final chunk is due. Returns false once the queue is closed.
    async fn collect(&mut self, queue: &mut BatchReceiver, deadline: Instant) -> bool {
        loop {
            match timeout_at(deadline, queue.recv()).await {
                Ok(Some((batch, _share))) => self.add(batch),
                Ok(None) => return false,
                Err(_) => return true,
            }
            if self.bytes >= self.final_bytes() {
                return true;
            }
        }
    }

    fn add(&mut self, batch: ChangeBatch) {
        if !batch.records.is_empty() {
            self.bytes += batch.bytes;
            self.records.push(batch.records);
        }
        (self.head.end, self.head.witness) = (batch.end, batch.witness);
        self.head.clock_ms =
            (self.head.clock_ms + batch.clock_step_ms).max(self.progress.listed_clock_ms.get());
        self.span_ms += batch.clock_step_ms;
    }

    fn awaits_snapshot(&self) -> bool {
        !*self.progress.is_restorable.borrow()
    }

    fn first_snapshot(&self) -> Option<Snapshot> {
        self.progress
            .first_snapshot
            .get()
            .filter(|_| !self.awaits_snapshot())
    }

    /// A small archive needs small chunks, because it frees space only by whole ones.
    fn final_bytes(&self) -> usize {
        self.job.space.step_bytes().min(FINAL_BYTES as u64) as usize
    }

    fn is_final_due(&self) -> bool {
        // Retention deletes whole chunks, so none spans much more than the time between two snapshots.
        self.span_ms >= FINAL_SPAN_MS.min(self.job.snapshot_interval_ms)
            || self.bytes >= self.final_bytes()
            || (self.bytes >= UNMERGED_BYTES && self.parts.is_empty())
    }

    async fn flush(&mut self, is_final: bool) {
        let part = match self.parts.first() {
            Some(first) if is_final => *first,
            _ => merge(&mut self.parts, self.unstored),
        };
        let chunk = Chunk {
            start: part.start,
            ..self.head
        };
        while let Err(error) = store(
            self.job,
            &chunk,
            self.first_snapshot(),
            &self.records[part.first..],
        )
        .await
        {
            self.job.monitor.note_failure(MonitoredOperation::Store, &error);
            sleep(RETRY_PAUSE).await;
        }
        self.job.monitor.note_success(MonitoredOperation::Store);
        self.progress.stored.send_replace(chunk);
        if !self.awaits_snapshot() {
            self.job.monitor.note_restorable(&chunk);
        }
        if is_final {
            (self.records, self.parts, self.bytes, self.span_ms) = (Vec::new(), Vec::new(), 0, 0);
        }
        self.unstored = IntermediateChunk::at(chunk.end, self.records.len());
    }
}

impl IntermediateChunk {
    fn at(start: TimedPosition, first: usize) -> Self {
        Self {
            level: 0,
            start,
            first,
        }
    }
}

/// Appends an intermediate chunk, merges any full levels, and returns the resulting last chunk.
fn merge(parts: &mut Vec<IntermediateChunk>, mut part: IntermediateChunk) -> IntermediateChunk {
    while let Some(at) = parts.len().checked_sub(MERGED_COUNT - 1)
        && parts[at].level == part.level
    {
        part = IntermediateChunk {
            level: part.level + 1,
            ..parts[at]
        };
        parts.truncate(at);
    }
    parts.push(part);
    part
}

/// Encodes, encrypts and stores a chunk. `first_snapshot` is `None` while no snapshot leads to the chunk.
pub(super) async fn store(
    job: &FollowJob<'_>,
    chunk: &Chunk,
    first_snapshot: Option<Snapshot>,
    records: &[EncodedRecords],
) -> Result<(), CommandError> {
    let name = chunk.name();
    let parts = job.recipients.encrypt_parts(match first_snapshot {
        Some(first) if job.keep_ms.is_none() => encode_permanent_chunk(&name, &job.excluded, &first, records),
        _ => encode_chunk(&name, &job.excluded, first_snapshot.is_none(), records),
    });
    let parts = parts.map_err(CommandError::failed)?;
    let bytes = parts.iter().map(|part| part.len() as u64).sum();
    let need = SpaceNeed {
        object_bytes: bytes,
        volume_bytes: bytes,
    };
    let room = job.make_room(chunk.timeline, need).await?;
    job.monitor.note_full(MonitoredOperation::Store, room.is_err());
    if room.is_err() {
        sleep(FULL_PAUSE).await;
        return room;
    }
    let limit = STORE_TIMEOUT_MIN + Duration::from_secs(bytes / STORE_BYTES_PER_SECOND_MIN);
    let stored = timeout(limit, job.folder.put(&name, parts)).await;
    stored.map_err(|_| CommandError::failed(format!("cannot write to {}: timed out", job.folder)))??;
    job.note_stored(bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An hour of chunks leaves few objects, and each change is stored at most three times.
    #[test]
    fn small_chunks_are_merged_by_level() {
        let (mut parts, mut stored_count) = (Vec::new(), 0);
        for second in 0..MERGED_COUNT * MERGED_COUNT {
            stored_count += second + 1
                - merge(
                    &mut parts,
                    IntermediateChunk::at(TimedPosition::default(), second),
                )
                .first;
            assert!(parts.len() < 2 * MERGED_COUNT && parts[0].first == 0);
        }
        assert_eq!((parts.len(), parts[0].level), (1, 2));
        assert!(stored_count <= 3 * MERGED_COUNT * MERGED_COUNT);
    }
}
