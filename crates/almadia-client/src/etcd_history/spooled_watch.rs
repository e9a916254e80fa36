//! Reads a watch as fast as etcd sends, and queues it for a slower consumer.
//!
//! etcd replays its history to a watcher that has fallen behind. A watch that cannot keep up is therefore closed, so
//! that the budget decides how to continue.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use almadia_proto::almadia_v1::{ChangesResponse, RevisionChanges};
use almadia_proto::message;
use almadia_snapshot::internal::SpaceGuard;
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tempfile::SpooledTempFile;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::budget::REPLAY_REVISIONS_MAX;
use super::{RevisionWatch, broken, reports_progress};
use crate::background::BackgroundTask;
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::key_range::KeyRange;
use crate::snapshot::spool::cannot_spool;

/// Size at which the queue moves from memory to an unnamed temporary file.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// Size of the queue at which the watch is closed.
const QUEUE_BYTES_MAX: u64 = 2 << 30;
/// Time without a response after which progress is requested.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// After a longer pause of this process, etcd may have stopped sending to the watcher.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The changes up to a revision.
pub(super) type HistoryPart = (Vec<RevisionChanges>, i64);

/// A watch and the responses that it has received.
pub(super) struct SpooledWatch {
    pub cluster_id: u64,
    pub has_progress: bool,
    shared: Arc<SharedQueue>,
    _task: BackgroundTask,
}

#[derive(Default)]
struct SharedQueue {
    queue: Mutex<PartQueue>,
    changed: Notify,
}

/// A sequence of parts, each preceded by its last revision and its length.
struct PartQueue {
    file: SpooledTempFile,
    space: SpaceGuard<()>,
    read_at: u64,
    write_at: u64,
    /// Whether parts remain after they have been read.
    is_kept: bool,
    /// Why the watch has ended: the compacted revision, or an error.
    end: Option<Result<i64, String>>,
}

impl SpooledWatch {
    pub(super) async fn open(cluster: &Cluster, keys: KeyRange, first: i64) -> Result<Self, CommandError> {
        let (has_progress, is_filtered) = (reports_progress(cluster).await?, !keys.is_everything());
        let (shared, (tx, opened)) = (Arc::new(SharedQueue::default()), oneshot::channel());
        let filled = Arc::clone(&shared);
        let work = async move |cluster| match RevisionWatch::create(
            &cluster,
            keys,
            first,
            false,
            has_progress,
        )
        .await
        {
            Err(error) => drop(tx.send(Err(error))),
            Ok(watch) => {
                let _ = tx.send(Ok(watch.cluster_id));
                let end = receive(watch, is_filtered, &filled).await;
                filled.lock().end = Some(end.map_err(|error| error.to_string()));
                filled.changed.notify_one();
            }
        };
        Ok(Self {
            _task: BackgroundTask::spawn(cluster, work).await?,
            cluster_id: opened.await.map_err(CommandError::failed)??,
            has_progress,
            shared,
        })
    }

    /// Returns the next part that ends after `reached`, or the compacted revision. This method is cancel safe.
    pub(super) async fn next(&self, reached: i64) -> Result<Result<HistoryPart, i64>, CommandError> {
        loop {
            {
                let mut queue = self.shared.lock();
                if let Some(part) = queue.pop(reached).map_err(cannot_spool)? {
                    return Ok(Ok(part));
                } else if let Some(end) = queue.end.clone() {
                    return end.map(Err).map_err(CommandError::Failed);
                }
            }
            self.shared.changed.notified().await;
        }
    }

    /// Returns to the first part, and discards none from now on.
    pub(super) fn rewind(&self) {
        let mut queue = self.shared.lock();
        (queue.read_at, queue.is_kept) = (0, true);
    }
}

/// Fills the queue until the watch fails, or returns the revision of the compaction that has ended it.
async fn receive(
    mut watch: RevisionWatch,
    is_filtered: bool,
    shared: &SharedQueue,
) -> Result<i64, CommandError> {
    let lag_max = (watch.head - watch.reached).max(0) + REPLAY_REVISIONS_MAX;
    loop {
        let (before, began_at) = (watch.reached, Instant::now());
        match timeout(IDLE_INTERVAL, watch.next()).await {
            Err(_) if is_filtered || watch.reached < watch.head => watch.request_progress(),
            Err(_) => {}
            Ok(response) => match response? {
                Err(compacted) => return Ok(compacted),
                Ok(_) if watch.reached == before => {}
                Ok(revisions) => {
                    shared
                        .lock()
                        .push((revisions, watch.reached))
                        .map_err(cannot_spool)?;
                    shared.changed.notify_one();
                }
            },
        }
        if began_at.elapsed() > PAUSE_MAX || watch.head - watch.reached > lag_max {
            return Err(broken("this command did not keep up"));
        }
    }
}

impl SharedQueue {
    fn lock(&self) -> MutexGuard<'_, PartQueue> {
        self.queue.lock().expect("no panic holds it")
    }
}

impl Default for PartQueue {
    fn default() -> Self {
        Self {
            file: SpooledTempFile::new(MEMORY_BYTES_MAX),
            space: SpaceGuard::new((), &std::env::temp_dir()),
            read_at: 0,
            write_at: 0,
            is_kept: false,
            end: None,
        }
    }
}

impl PartQueue {
    fn push(&mut self, (revisions, reached): HistoryPart) -> io::Result<()> {
        let (part, mut frame) = (message!(ChangesResponse { revisions }), Vec::new());
        frame.put_i64(reached);
        frame.put_u64(part.encoded_len() as u64);
        part.encode(&mut frame)?;
        if self.read_at == self.write_at && !self.is_kept {
            *self = Self::default();
        }
        let end = self.write_at + frame.len() as u64;
        if self.write_at == 0 {
            // The part is in memory already, so a consumer that keeps up never needs a file.
            self.file = SpooledTempFile::new(MEMORY_BYTES_MAX.max(frame.len()));
        } else if end > QUEUE_BYTES_MAX {
            return Err(io::Error::other("2 GiB of changes are waiting"));
        } else if end > MEMORY_BYTES_MAX as u64 {
            self.space.admit(if self.file.is_rolled() {
                frame.len() as u64
            } else {
                end
            })?;
        }
        self.file.seek(SeekFrom::Start(self.write_at))?;
        self.file.write_all(&frame)?;
        self.write_at = end;
        Ok(())
    }

    fn pop(&mut self, after: i64) -> io::Result<Option<HistoryPart>> {
        while self.read_at < self.write_at {
            let mut header = [0; 2 * size_of::<u64>()];
            self.file.seek(SeekFrom::Start(self.read_at))?;
            self.file.read_exact(&mut header)?;
            let mut fields = &header[..];
            let (reached, len) = (fields.get_i64(), fields.get_u64());
            self.read_at += header.len() as u64 + len;
            if reached > after {
                let mut encoded = vec![0; len as usize];
                self.file.read_exact(&mut encoded)?;
                let mut revisions = ChangesResponse::decode(Bytes::from(encoded))?.revisions;
                revisions.retain(|one| one.revision > after);
                return Ok(Some((revisions, reached)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd_history::push_change;
    use almadia_proto::mvccpb::KeyValue;

    fn part(numbers: std::ops::RangeInclusive<i64>) -> HistoryPart {
        let mut revisions = Vec::new();
        for mod_revision in numbers.clone() {
            let value = vec![mod_revision as u8; 1 << 20].into();
            push_change(
                &mut revisions,
                KeyValue {
                    mod_revision,
                    value,
                    ..KeyValue::default()
                },
                None,
            );
        }
        (revisions, *numbers.end())
    }

    #[test]
    fn backlog_moves_to_a_file_until_it_is_read() {
        for is_kept in [false, true] {
            let mut queue = PartQueue {
                is_kept,
                ..PartQueue::default()
            };
            for numbers in [1..=17, 18..=20, 21..=21] {
                queue.push(part(numbers.clone())).unwrap();
                assert_eq!(queue.file.is_rolled(), *numbers.start() > 1);
            }
            assert!(queue.pop(18).unwrap() == Some(part(19..=20)));
            assert!(queue.pop(21).unwrap().is_none());
            queue.push(part(22..=22)).unwrap();
            assert_eq!(queue.file.is_rolled(), is_kept);
            assert!(queue.pop(21).unwrap() == Some(part(22..=22)));
        }
    }
}
