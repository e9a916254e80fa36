//! Reads the cluster's changes from any available member into a bounded queue.

use std::sync::Arc;
use std::time::Duration;

use almadia_archive::archive::{EncodedRecords, HistoryFingerprint, TimedPosition, Timeline, is_placeholder};
use almadia_client::error::CommandError;
use almadia_pacing::Backoff;
use almadia_proto::almadia_v1::{ChangesResponse, EventKind, HistoryPosition};
use almadia_proto::message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep};

use super::backlog::EventBacklog;
use super::etcd::EtcdSource;
use super::monitor::MonitoredOperation;
use super::source::{SourceError, advance};
use super::{FollowJob, RETRY_PAUSE, TimelineProgress};

/// Queue size at which the feed stops reading. The cluster retains the changes until it compacts them.
const QUEUE_BYTES_MAX: usize = 12 << 20;

/// Initial stall timeout, after which the feed switches to another member. It doubles after each attempt without
/// progress, so that a large change can arrive over a slow link.
const STALL_MIN: Duration = Duration::from_secs(3);
const STALL_MAX: Duration = Duration::from_secs(24);

/// Maximum advance of the retention clock per response, so that a jump in cluster time expires nothing.
const CLOCK_STEP_MAX_MS: u64 = 5000;

/// The changes of one response.
pub(super) struct ChangeBatch {
    pub records: EncodedRecords,
    /// Memory used by `records`.
    pub bytes: usize,
    pub end: TimedPosition,
    pub witness: HistoryFingerprint,
    pub clock_step_ms: u64,
}

/// A queue of batches, each holding a semaphore permit for its memory.
pub(super) type BatchReceiver = mpsc::UnboundedReceiver<(ChangeBatch, OwnedSemaphorePermit)>;

pub(super) struct ChangeFeed<'a> {
    job: &'a FollowJob<'a>,
    progress: &'a TimelineProgress,
    timeline: Timeline,
    /// The mark up to which all changes have been queued.
    end: TimedPosition,
    witness: HistoryFingerprint,
    tx: mpsc::UnboundedSender<(ChangeBatch, OwnedSemaphorePermit)>,
    space: Arc<Semaphore>,
}

impl<'a> ChangeFeed<'a> {
    /// Creates a feed that starts after the last stored chunk.
    pub(super) fn after(job: &'a FollowJob<'a>, progress: &'a TimelineProgress) -> (Self, BatchReceiver) {
        let head = *progress.stored.borrow();
        let (tx, rx) = mpsc::unbounded_channel();
        let feed = Self {
            job,
            progress,
            timeline: head.timeline,
            end: head.end,
            witness: head.witness,
            tx,
            space: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)),
        };
        (feed, rx)
    }

    /// Reads until the history cannot be continued, and returns the reason. This method is cancel safe.
    pub(super) async fn follow(&mut self) -> String {
        let mut stall_max = Backoff::new(STALL_MIN, STALL_MAX);
        loop {
            let before = self.end;
            match self.read(true, stall_max.advance()).await {
                Ok(()) => {}
                Err(SourceError::Discontinued(reason) | SourceError::EventsDropped(reason)) => return reason,
                Err(SourceError::Failed(error)) => {
                    self.job.monitor.note_failure(MonitoredOperation::Read, &error)
                }
            }
            self.job.source.switch_member();
            if self.end > before {
                stall_max.reset();
            } else {
                sleep(RETRY_PAUSE / 4).await;
            }
        }
    }

    /// Reads all changes that were acknowledged before the call.
    pub(super) async fn catch_up(&mut self) -> Result<(), SourceError> {
        self.read(false, STALL_MIN).await
    }

    async fn read(&mut self, follow: bool, stall_max: Duration) -> Result<(), SourceError> {
        loop {
            self.job
                .source
                .check(self.timeline, self.end, self.witness)
                .await?;
            if let Some(etcd) = self.job.source.etcd(self.timeline) {
                return self.read_etcd(etcd, follow, stall_max).await;
            }
            match self.read_stream(follow, stall_max).await {
                Err(SourceError::EventsDropped(_)) => self.read_backlog(stall_max).await?,
                outcome => return outcome,
            }
        }
    }

    async fn read_etcd(
        &mut self,
        etcd: EtcdSource<'_>,
        follow: bool,
        stall_max: Duration,
    ) -> Result<(), SourceError> {
        let last = if follow { i64::MAX } else { etcd.revision().await? };
        let mut stream = etcd.changes(self.end, self.witness).await?;
        loop {
            let (response, witness) = stream.next(stall_max).await?;
            self.send(ChangeBatch {
                witness,
                ..ChangeBatch::of(response, self.end, witness)
            })
            .await;
            self.job.monitor.note_success(MonitoredOperation::Read);
            if witness.revision >= last {
                return Ok(());
            }
        }
    }

    /// Reads the journal and the revisions separately, up to the current revision.
    async fn read_backlog(&mut self, stall_max: Duration) -> Result<(), SourceError> {
        let (source, after) = (&self.job.source, self.end.position.revision);
        let (journal, last) = source.journal(self.timeline.cluster_id).await?;
        let reason =
            "the journal has dropped changes to users, roles, quotas or members that were not archived yet";
        let mut backlog = EventBacklog::after(self.end, journal)
            .ok_or_else(|| SourceError::Discontinued(reason.to_owned()))?;
        let mut stream = source
            .revisions(self.timeline.cluster_id, after + 1, last)
            .await?;
        tracing::warn!(
            after,
            "the journal has dropped lease events; archiving all other changes"
        );
        while let Some(mut response) = stream.next(stall_max).await? {
            loop {
                let (part, is_last) = backlog.take_part(&mut response);
                for dropped in part.events.iter().filter(|event| is_placeholder(event)) {
                    self.job.monitor.note_dropped_event();
                    self.progress.dropped_sequence.set(dropped.sequence);
                }
                self.enqueue(part).await?;
                if is_last {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn read_stream(&mut self, follow: bool, mut stall_max: Duration) -> Result<(), SourceError> {
        let (source, start, position) = (&self.job.source, self.end, self.end.position);
        let mut stream = source.changes(self.timeline.cluster_id, position, follow).await?;
        let (mut reported, mut advanced_at) = (None, Instant::now());
        while let Some(response) = stream.next(stall_max).await? {
            let is_behind = response
                .position
                .is_some_and(|at| at.revision < response.current_revision);
            let has_advanced = is_behind || response.position != reported;
            reported = response.position;
            self.enqueue(response).await?;
            if self.end.position > position || (!is_behind && self.end > start) {
                stall_max = STALL_MIN;
            }
            if has_advanced {
                advanced_at = Instant::now();
                self.job.monitor.note_success(MonitoredOperation::Read);
            } else if advanced_at.elapsed() > stall_max {
                return Err(CommandError::failed("the member's history no longer advances").into());
            }
        }
        Ok(())
    }

    async fn enqueue(&mut self, mut response: ChangesResponse) -> Result<(), SourceError> {
        let has_import = cut_at_import(&mut response, self.end);
        let batch = ChangeBatch::of(response, self.end, self.witness);
        self.send(batch).await;
        if has_import {
            return Err(SourceError::Discontinued(
                "an import has replaced the cluster's data".to_owned(),
            ));
        }
        Ok(())
    }

    async fn send(&mut self, batch: ChangeBatch) {
        // A larger batch waits until the queue is empty.
        let share = (size_of::<ChangeBatch>() + batch.bytes).min(QUEUE_BYTES_MAX) as u32;
        let permit = Arc::clone(&self.space).acquire_many_owned(share).await;
        (self.end, self.witness) = (batch.end, batch.witness);
        // The writer receives until the feed is dropped.
        let _ = self
            .tx
            .send((batch, permit.expect("the semaphore is never closed")));
    }
}

impl ChangeBatch {
    /// Builds a batch from the part of a response after `start`.
    fn of(response: ChangesResponse, start: TimedPosition, mut witness: HistoryFingerprint) -> Self {
        let (mut end, mut records) = (start, EncodedRecords::default());
        advance(&mut end, &mut witness, &response);
        for mut revision in response.revisions {
            let number = revision.revision;
            revision
                .changes
                .retain(|change| start.position.precedes(number, change.sub));
            records.push_revision(revision);
        }
        response.events.iter().for_each(|event| records.push_event(event));
        Self {
            bytes: records.shrink(),
            records,
            end,
            witness,
            clock_step_ms: (end.time_ms - start.time_ms).min(CLOCK_STEP_MAX_MS),
        }
    }
}

/// Truncates a response before the first import, which cannot be replayed. Returns true if an import was found.
fn cut_at_import(response: &mut ChangesResponse, start: TimedPosition) -> bool {
    let is_import = |event: &almadia_proto::almadia_v1::JournalEvent| event.kind() == EventKind::Import;
    let Some(at) = response.events.iter().position(is_import) else {
        return false;
    };
    let (revision, sequence) = (response.events[at].revision, response.events[at].sequence - 1);
    response.events.truncate(at);
    response.revisions.retain(|kept| kept.revision <= revision);
    let of_revisions = response.revisions.iter().map(|kept| kept.revision);
    let revisions = of_revisions.chain(response.events.iter().map(|kept| kept.revision));
    response.position = Some(message!(HistoryPosition {
        revision: revisions.fold(start.position.revision, i64::max),
        sequence,
    }));
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_archive::archive::{TimelinePosition, encode_chunk};
    use almadia_proto::almadia_v1::{JournalEvent, KeyChange, RevisionChanges};
    use almadia_proto::mvccpb::KeyValue;
    use std::ops::Range;

    const YEAR_MS: u64 = 365 * 86_400_000;

    fn revision(revision: i64, subs: Range<u32>) -> RevisionChanges {
        let change = |sub: u32| {
            let key = sub.to_string().into();
            message!(KeyChange {
                sub,
                kv: Some(KeyValue {
                    key,
                    ..KeyValue::default()
                })
            })
        };
        message!(RevisionChanges {
            revision,
            time_ms: revision as u64 * 10,
            changes: subs.map(change).collect(),
        })
    }

    fn event(sequence: u64, revision: i64, kind: EventKind) -> JournalEvent {
        message!(JournalEvent {
            sequence,
            revision,
            time_ms: revision as u64 * 10 + 1,
            kind: kind as i32,
        })
    }

    fn response(
        revisions: Vec<RevisionChanges>,
        events: Vec<JournalEvent>,
        at: (i64, u64, u64),
    ) -> ChangesResponse {
        let (revision, sequence, time_ms) = at;
        let position = Some(message!(HistoryPosition {
            revision,
            sequence,
            time_ms
        }));
        message!(ChangesResponse {
            revisions,
            events,
            position
        })
    }

    fn first(response: ChangesResponse) -> ChangeBatch {
        ChangeBatch::of(response, TimedPosition::default(), HistoryFingerprint::default())
    }

    /// A stream that resumes inside a large revision stores each change once.
    #[test]
    fn repeated_part_of_revision_is_skipped() {
        let part = first(response(vec![revision(5, 0..4)], vec![], (4, 0, 49)));
        assert_eq!((part.end.position.sub, part.end.time_ms), (4, 50));
        let again = ChangeBatch::of(
            response(vec![revision(5, 0..2)], vec![], (4, 0, 49)),
            part.end,
            part.witness,
        );
        assert!(again.records.is_empty() && again.end == part.end);
        let rest = ChangeBatch::of(
            response(vec![revision(5, 2..6)], vec![], (5, 0, 49)),
            again.end,
            again.witness,
        );
        assert_eq!(rest.end.position, TimelinePosition::new(5, 0));
        let expected = first(response(vec![revision(5, 4..6)], vec![], (5, 0, 49)));
        assert_eq!(
            encode_chunk("", &[], false, &[rest.records]),
            encode_chunk("", &[], false, &[expected.records])
        );
    }

    #[test]
    fn witness_is_last_revision_or_event() {
        let witness = |event_revision| {
            let events = vec![event(1, event_revision, EventKind::Auth)];
            let witness = first(response(vec![revision(5, 0..1)], events, (5, 1, 0))).witness;
            (witness.revision, witness.time_ms)
        };
        assert_eq!([witness(3), witness(4), witness(5)], [(5, 50), (5, 50), (6, 51)]);
    }

    /// A one-year clock jump does not cause archived objects to expire.
    #[test]
    fn cluster_time_jump_advances_retention_clock_by_one_step() {
        let before = first(response(vec![], vec![], (1, 0, 1000)));
        let after = ChangeBatch::of(
            response(vec![], vec![], (1, 0, YEAR_MS)),
            before.end,
            before.witness,
        );
        assert_eq!(
            (before.clock_step_ms, after.clock_step_ms),
            (1000, CLOCK_STEP_MAX_MS)
        );
        assert_eq!(after.end.time_ms, YEAR_MS);
    }

    #[test]
    fn timeline_ends_before_import() {
        let events = vec![event(1, 4, EventKind::Auth), event(2, 5, EventKind::Import)];
        let mut response = response(vec![revision(5, 0..1), revision(9, 0..1)], events, (9, 2, 99));
        assert!(cut_at_import(&mut response, TimedPosition::default()));
        let end = first(response).end;
        assert_eq!((end.position, end.time_ms), (TimelinePosition::new(5, 1), 50));
    }
}
