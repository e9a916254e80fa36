//! Reads the changes of etcd, with their times of arrival.
//!
//! etcd has no times by which a restored cluster could be recognized, so the witness is a digest of the last revision.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use almadia_archive::archive::{HistoryFingerprint, TimedPosition, Timeline, TimelinePosition};
use almadia_archive::point::now_ms;
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::etcd_history::{current_header, is_compacted};
use almadia_client::internal::HistoryReader;
use almadia_client::key_range::prefix_range;
use almadia_proto::almadia_v1::{
    ChangesResponse, HistoryPosition, KeyChange, RevisionAtResponse, RevisionChanges,
};
use almadia_proto::message;
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::short_digest;
use bytes::Bytes;
use prost::Message;
use tokio::time::{Instant, timeout};

use super::source::{SourceError, require_cluster, require_same};

/// Time without a change after which a read confirms that etcd has none.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long an etcd that cannot report its progress gets to send a revision that may have no events.
const EMPTY_WAIT: Duration = Duration::from_secs(2);
/// The length of each half of a witness: that of the puts, then that of the deletions.
const DIGEST_BITS: u32 = 30;

/// The history of one etcd cluster.
pub(super) struct EtcdSource<'a> {
    pub cluster: Rc<Cluster>,
    pub cluster_id: u64,
    pub excluded: &'a [Bytes],
    /// The recipients. Without them, the names of an encrypted archive are of no use for guessing a value.
    pub salt: &'a [u8],
    /// The result of the last check, which the stream continues, so that a backlog is requested only once.
    pub checked: &'a Cell<Option<CheckedHistory>>,
}

/// The history after a revision that etcd was seen to have.
pub(super) struct CheckedHistory {
    witness: HistoryFingerprint,
    /// The part that contained this revision.
    received: Vec<RevisionChanges>,
    reader: HistoryReader,
}

/// The changes after the end of the archive.
pub(super) struct EtcdStream<'a> {
    source: EtcdSource<'a>,
    reader: HistoryReader,
    /// Revisions from the reader that are not returned yet.
    received: Vec<RevisionChanges>,
    /// The last revision that was returned.
    witness: HistoryFingerprint,
    /// The earliest time of the next change, which keeps the times in order if the clock is set back.
    time_min_ms: u64,
}

/// Returns etcd's ID and revision, with the time of this machine.
pub(super) async fn status(cluster: &Cluster) -> Result<RevisionAtResponse, CommandError> {
    let header = current_header(cluster).await?;
    Ok(message!(RevisionAtResponse {
        cluster_id: header.cluster_id,
        current_revision: header.revision,
        now_ms: now_ms(),
        lineage: Timeline::ETCD_LINEAGE,
    }))
}

impl<'a> EtcdSource<'a> {
    /// Returns the start of a timeline that begins after `revision`.
    pub(super) async fn start_at(
        &self,
        revision: i64,
    ) -> Result<(TimedPosition, HistoryFingerprint), SourceError> {
        let start = TimedPosition {
            position: TimelinePosition::new(revision, 0),
            time_ms: now_ms(),
        };
        let history = self.reread(revision).await?;
        let witness = history.witness;
        self.checked.set(Some(history));
        Ok((start, witness))
    }

    /// Checks that etcd has the last archived revision, with the same changes.
    pub(super) async fn check(&self, witness: HistoryFingerprint) -> Result<(), SourceError> {
        self.checked.set(Some(self.history_after(witness).await?));
        Ok(())
    }

    async fn history_after(&self, witness: HistoryFingerprint) -> Result<CheckedHistory, SourceError> {
        let is_same =
            |old: &CheckedHistory| old.witness == witness && old.reader.cluster_id() == self.cluster_id;
        if let Some(history) = self.checked.take().filter(is_same) {
            return Ok(history);
        }
        require_same(self.revision().await? >= witness.revision)?;
        let found = self.reread(witness.revision).await?;
        let has_same_puts = found.witness.time_ms >> DIGEST_BITS == witness.time_ms >> DIGEST_BITS;
        require_same(found.witness == witness || has_same_puts && self.is_oldest(witness.revision).await?)?;
        Ok(CheckedHistory { witness, ..found })
    }

    /// Streams the changes after `end`.
    pub(super) async fn changes(
        self,
        end: TimedPosition,
        witness: HistoryFingerprint,
    ) -> Result<EtcdStream<'a>, SourceError> {
        let CheckedHistory { reader, received, .. } = self.history_after(witness).await?;
        Ok(EtcdStream {
            reader,
            received,
            source: self,
            witness,
            time_min_ms: end.time_ms + 1,
        })
    }

    /// Returns a revision that includes every acknowledged write.
    pub(super) async fn revision(&self) -> Result<i64, SourceError> {
        let header = current_header(&self.cluster).await?;
        require_cluster(self.cluster_id, header.cluster_id).map(|()| header.revision)
    }

    /// Whether etcd has no earlier revision. This one may then have no events, or have lost its deletions.
    async fn is_oldest(&self, revision: i64) -> Result<bool, CommandError> {
        Ok(revision <= 1 || is_compacted(&self.cluster, revision - 1).await?)
    }

    /// Reads the excluded keys too, so that a missing revision is noticed.
    async fn reread(&self, revision: i64) -> Result<CheckedHistory, SourceError> {
        let mut reader = HistoryReader::open(&self.cluster, &prefix_range(b""), revision).await?;
        require_cluster(self.cluster_id, reader.cluster_id())?;
        let received = if !reader.has_progress() && self.is_oldest(revision).await? {
            timeout(EMPTY_WAIT, reader.next())
                .await
                .unwrap_or(Ok(Ok(Vec::new())))
        } else {
            reader.next_past().await
        };
        let received = received?.map_err(|_| SourceError::compacted())?;
        let found = received.first().filter(|first| first.revision == revision);
        let witness = witness_of(self.salt, revision, found.map_or(&[], |found| &found.changes));
        Ok(CheckedHistory {
            witness,
            received,
            reader,
        })
    }
}

impl EtcdStream<'_> {
    /// Returns the next changes and their witness. The response is empty if only time has passed.
    pub(super) async fn next(
        &mut self,
        stall_max: Duration,
    ) -> Result<(ChangesResponse, HistoryFingerprint), SourceError> {
        let deadline = Instant::now() + stall_max;
        while Instant::now() < deadline || !self.received.is_empty() {
            let mut revisions = std::mem::take(&mut self.received);
            revisions.retain(|one| one.revision > self.witness.revision);
            if !revisions.is_empty() {
                return Ok((self.accept(revisions)?, self.witness));
            } else if let Ok(received) = timeout(IDLE_INTERVAL, self.reader.next()).await {
                self.received = received?.map_err(|_| SourceError::compacted())?;
                continue;
            }
            // A silent watch proves nothing: its member may be cut off.
            let time_ms = now_ms().max(self.time_min_ms);
            if self.source.revision().await? == self.witness.revision {
                self.time_min_ms = time_ms + 1;
                return Ok((self.response(Vec::new(), time_ms), self.witness));
            }
        }
        Err(CommandError::failed("the member has stopped sending changes").into())
    }

    fn accept(&mut self, mut revisions: Vec<RevisionChanges>) -> Result<ChangesResponse, SourceError> {
        let mut numbered = (self.witness.revision + 1..).zip(&revisions);
        if let Some((missing, _)) = numbered.find(|(expected, one)| one.revision != *expected) {
            return Err(SourceError::Discontinued(format!(
                "etcd did not send revision {missing}"
            )));
        }
        let last = revisions.last().expect("the response has a new revision");
        self.witness = witness_of(self.source.salt, last.revision, &last.changes);
        self.time_min_ms = self.time_min_ms.max(now_ms());
        let is_excluded = |pair: &KeyValue| {
            self.source
                .excluded
                .iter()
                .any(|prefix| pair.key.starts_with(prefix))
        };
        for revision in &mut revisions {
            revision.time_ms = self.time_min_ms;
            revision
                .changes
                .retain(|change| !change.kv.as_ref().is_some_and(is_excluded));
        }
        Ok(self.response(revisions, self.time_min_ms))
    }

    fn response(&self, revisions: Vec<RevisionChanges>, time_ms: u64) -> ChangesResponse {
        let position = Some(message!(HistoryPosition {
            revision: self.witness.revision,
            time_ms
        }));
        message!(ChangesResponse { revisions, position })
    }
}

fn witness_of(salt: &[u8], revision: i64, changes: &[KeyChange]) -> HistoryFingerprint {
    let [mut puts, mut deletions] = [salt.to_vec(), salt.to_vec()];
    for pair in changes.iter().filter_map(|change| change.kv.as_ref()) {
        let half = if pair.version == 0 {
            &mut deletions
        } else {
            &mut puts
        };
        half.extend(pair.encode_length_delimited_to_vec());
    }
    let [puts, deletions] = [puts, deletions].map(|half| short_digest(&half) >> (u64::BITS - DIGEST_BITS));
    HistoryFingerprint {
        revision,
        time_ms: puts << DIGEST_BITS | deletions,
    }
}
