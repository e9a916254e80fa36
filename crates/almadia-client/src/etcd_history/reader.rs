//! Reads a long history of etcd from one snapshot, and the rest from a watch.

use std::fs::File;
use std::time::Duration;

use almadia_command::Revision;
use almadia_pacing::Backoff;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::etcd::EtcdSnapshot;
use almadia_snapshot::internal::{check_space, records_from};
use almadia_store::disk::ForeignState;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::budget::{self, LongHistory};
use super::spooled_watch::{HistoryPart, SpooledWatch};
use super::{SILENCE_MAX, WatchedRevisions, broken, current_header, push_change};
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::key_range::KeyRange;
use crate::output::{size, tell_line};
use crate::range_pager::range_contains;
use crate::snapshot::spool::{cannot_spool, spool, unreadable};

/// Size at which a part of the snapshot ends with its revision.
const PART_BYTES: usize = 1 << 20;
/// Number of attempts to download a snapshot, and the shortest pause between them.
const DOWNLOADS_MAX: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Initial and maximum backoff between attempts to resume.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(2);

/// The changes to a key range from some revision on, in whole revisions. The consumer may be arbitrarily slow.
pub struct HistoryReader {
    keys: KeyRange,
    first: i64,
    reached: i64,
    is_seekable: bool,
    past: Option<SpooledPast>,
    watch: SpooledWatch,
}

/// The history before the start of the watch.
struct SpooledPast {
    snapshot: EtcdSnapshot<File>,
    compacted: i64,
    last: i64,
}

impl HistoryReader {
    /// Reads `keys` from the revision `first`.
    pub async fn open(cluster: &Cluster, keys: &KeyRange, first: i64) -> Result<Self, CommandError> {
        if let Some(history) = budget::assess(cluster, keys, first).await? {
            match SpooledPast::download(cluster, keys, &history).await {
                Ok((past, later)) => {
                    return Ok(Self {
                        first,
                        reached: first - 1,
                        past: Some(past),
                        ..later
                    });
                }
                Err(_) if history.is_small => {}
                Err(error) => return Err(history.refusal(error)),
            }
        }
        Self::open_at_head(cluster, keys, first).await
    }

    /// Like [`Self::open`] without the budget, for a revision that the cluster has only just reported.
    pub async fn open_at_head(cluster: &Cluster, keys: &KeyRange, first: i64) -> Result<Self, CommandError> {
        Ok(Self {
            keys: keys.clone(),
            first,
            reached: first - 1,
            is_seekable: false,
            past: None,
            watch: SpooledWatch::open(cluster, keys.clone(), first).await?,
        })
    }

    /// Starts to read at the current revision, and then downloads a snapshot. Each attempt has its own watch, because a
    /// member that fails ends both.
    pub(crate) async fn open_with_snapshot(
        cluster: &Cluster,
        keys: &KeyRange,
    ) -> Result<(Self, (EtcdSnapshot<File>, ForeignState)), CommandError> {
        let attempt = async || {
            let reader = Self::open_at_head(cluster, keys, current_header(cluster).await?.revision).await?;
            Ok((reader, spool(cluster).await?))
        };
        for _ in 1..DOWNLOADS_MAX {
            let started_at = Instant::now();
            match attempt().await {
                Err(CommandError::Failed(reason)) => {
                    tell_line(&format!("almadia: retrying after this error: {reason}"))
                }
                outcome => return outcome,
            }
            // The member gets at least as long to recover as it has been sending.
            sleep(started_at.elapsed() + RETRY_PAUSE).await;
        }
        attempt().await
    }

    /// Makes a new reader keep what it has returned, for [`Self::seek`].
    #[must_use]
    pub fn seekable(self) -> Self {
        self.watch.rewind();
        Self {
            is_seekable: true,
            ..self
        }
    }

    /// Continues at the revision `first`. Returns false unless the reader has all changes to `keys` from there on.
    pub fn seek(&mut self, keys: &KeyRange, first: i64) -> bool {
        let has_keys = self.keys.is_everything() || self.keys == *keys;
        let has_changes = self.is_seekable && has_keys && (self.past.is_some() || first >= self.first);
        if has_changes {
            self.watch.rewind();
            self.reached = first - 1;
        }
        has_changes
    }

    /// The cluster that serves the watch.
    pub fn cluster_id(&self) -> u64 {
        self.watch.cluster_id
    }

    /// The revision up to which all changes have been returned.
    pub fn reached(&self) -> i64 {
        self.reached
    }

    /// Whether the reader also gets past a last revision that has no change to its keys.
    pub fn has_progress(&self) -> bool {
        self.watch.has_progress
    }

    /// Waits until the reader has advanced. This method is cancel safe.
    pub async fn next(&mut self) -> Result<WatchedRevisions, CommandError> {
        // Reading a backlog never waits, and would starve the command's other tasks.
        tokio::task::yield_now().await;
        self.past
            .take_if(|past| self.reached >= past.last && !self.is_seekable);
        let part = match &mut self.past {
            Some(past) if self.reached + 1 < past.compacted => Err(past.compacted),
            Some(past) if self.reached < past.last => Ok(past.read(&self.keys, self.reached + 1)?),
            _ => self.watch.next(self.reached).await?,
        };
        Ok(part.map(|(revisions, reached)| {
            self.reached = reached;
            revisions
        }))
    }

    /// Like [`Self::next`] for revisions that are known to exist, so that silence is an error.
    pub async fn next_past(&mut self) -> Result<WatchedRevisions, CommandError> {
        let next = timeout(SILENCE_MAX, self.next()).await;
        next.map_err(|_| broken("etcd has stopped sending changes"))?
    }

    /// Like [`Self::next`], but retries until the cluster refuses. Reports each new cause on standard error.
    pub(crate) async fn next_resuming(
        &mut self,
        cluster: &Cluster,
    ) -> Result<WatchedRevisions, CommandError> {
        let (mut outcome, mut reported) = (self.next().await, String::new());
        let mut backoff = Backoff::new(BACK_OFF_MIN, BACK_OFF_MAX);
        loop {
            let cause = match outcome {
                Ok(_) | Err(CommandError::Refused { .. }) => return outcome,
                Err(error) => error.to_string(),
            };
            if cause != reported {
                tell_line(&format!(
                    "almadia: stream interrupted, reconnecting to resume it: {cause}"
                ));
                reported = cause;
            }
            sleep(backoff.advance()).await;
            // One revision early, because etcd serves the compacted revision itself, but not all of it.
            outcome = match Self::open(&cluster.again(), &self.keys, self.reached.max(self.first)).await {
                Ok(reader) => {
                    *self = Self {
                        reached: self.reached,
                        ..reader
                    };
                    self.next().await
                }
                Err(error) => Err(error),
            };
        }
    }
}

impl SpooledPast {
    /// Also returns the reader of the later changes.
    async fn download(
        cluster: &Cluster,
        keys: &KeyRange,
        history: &LongHistory,
    ) -> Result<(Self, HistoryReader), CommandError> {
        check_space(&std::env::temp_dir(), history.database_bytes).map_err(cannot_spool)?;
        let (later, (snapshot, state)) = HistoryReader::open_with_snapshot(cluster, keys).await?;
        let (compacted, last) = (state.compacted.get(), later.first);
        if state.revision.get() < last {
            return Err(unreadable("it came from a member that is lagging behind"));
        }
        tell_line(&format!(
            "almadia: reading {} revisions from a snapshot of {}, to spare etcd their replay",
            history.revision_count,
            size(history.database_bytes.cast_signed())
        ));
        Ok((
            Self {
                snapshot,
                compacted,
                last,
            },
            later,
        ))
    }

    fn read(&mut self, keys: &KeyRange, first: i64) -> Result<HistoryPart, CommandError> {
        let (mut revisions, mut reached, mut bytes) = (Vec::new(), first, 0);
        for record in records_from(&mut self.snapshot, Revision(first)).map_err(unreadable)? {
            let record = record.map_err(unreadable)?;
            let revision = record.mod_revision().get();
            if revision > self.last {
                break;
            } else if revision > reached && bytes >= PART_BYTES {
                return Ok((revisions, reached));
            }
            (reached, bytes) = (revision, bytes + record.encoded().len() + size_of::<KeyValue>());
            if range_contains(keys, record.key()) {
                push_change(
                    &mut revisions,
                    KeyValue::decode(record.encoded()).map_err(unreadable)?,
                    None,
                );
            }
        }
        Ok((revisions, self.last))
    }
}
