//! Calls the cluster's History service, or reads etcd in its place.

use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use almadia_archive::archive::{HistoryFingerprint, TimedPosition, Timeline, TimelinePosition};
use almadia_archive::encryption::Recipients;
use almadia_client::cluster::{Cluster, MESSAGE_BYTES_MAX, RetryPolicy, request};
use almadia_client::error::CommandError;
use almadia_client::error_class::without_origin;
use almadia_client::internal::is_etcd;
use almadia_proto::almadia_v1::history_client::HistoryClient;
use almadia_proto::almadia_v1::{
    ChangesRequest, ChangesResponse, FailureCause, JournalEvent, RevisionAtRequest, RevisionAtResponse,
};
use almadia_proto::internal::{ServerError, status_cause};
use almadia_proto::message;
use bytes::Bytes;
use tokio::time::timeout;
use tonic::{Code, Response, Status, Streaming};

use super::etcd::{self, CheckedHistory, EtcdSource};

/// Timeout for a member's first response while other members remain to be tried, regardless of `--timeout`.
const ATTEMPT_MAX: Duration = Duration::from_millis(2500);

/// Timeout between the responses of a stream that only re-reads history.
const REREAD_SILENCE_MAX: Duration = Duration::from_secs(10);

/// A client for the History service of the archived cluster.
pub(super) struct HistorySource {
    cluster: RefCell<Rc<Cluster>>,
    excluded: Vec<Bytes>,
    /// See [`EtcdSource::salt`].
    salt: Vec<u8>,
    checked: Cell<Option<CheckedHistory>>,
}

/// Why the history cannot be read.
#[derive(Debug)]
pub(super) enum SourceError {
    /// The cluster no longer has the changes needed to continue the archive. Contains the reason.
    Discontinued(String),
    /// The journal has dropped a requested event. The revisions may still be available.
    EventsDropped(String),
    /// A retryable failure.
    Failed(CommandError),
}

/// A stream of one cluster's changes.
pub(super) struct ChangeStream {
    cluster: Rc<Cluster>,
    cluster_id: u64,
    responses: Streaming<ChangesResponse>,
}

impl From<CommandError> for SourceError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Refused {
                code: Code::OutOfRange,
                message,
            } => {
                if ServerError::Compacted.matches(&message) {
                    Self::compacted()
                } else {
                    Self::Discontinued(describe_gap(&message))
                }
            }
            error => Self::Failed(error),
        }
    }
}

fn describe_gap(message: &str) -> String {
    format!("the cluster does not have the changes that follow the archive ({message})")
}

impl SourceError {
    /// Converts a status that reports dropped events, and returns any other as an error.
    fn events_dropped(status: Status) -> Result<Self, Status> {
        match status_cause(&status) {
            FailureCause::EventsDropped => Ok(Self::EventsDropped(describe_gap(status.message()))),
            _ => Err(status),
        }
    }

    pub(super) fn compacted() -> Self {
        Self::Discontinued("compaction has discarded changes that were not archived yet".to_owned())
    }
}

impl HistorySource {
    pub(super) fn new(cluster: &Cluster, excluded: Vec<Bytes>, recipients: &Recipients) -> Self {
        let cluster = match cluster.addresses() {
            [_] => cluster.again(),
            _ => cluster.again().with_attempt_max(ATTEMPT_MAX, cluster.timeout()),
        };
        Self {
            cluster: RefCell::new(Rc::new(cluster)),
            excluded,
            salt: recipients.keys().flat_map(|key| key.bytes()).collect(),
            checked: Cell::new(None),
        }
    }

    /// Returns the source for a timeline of etcd.
    pub(super) fn etcd(&self, timeline: Timeline) -> Option<EtcdSource<'_>> {
        timeline.is_etcd().then(|| EtcdSource {
            cluster: self.cluster(),
            cluster_id: timeline.cluster_id,
            excluded: &self.excluded,
            salt: &self.salt,
            checked: &self.checked,
        })
    }

    /// Makes the next call reconnect, starting with a different member.
    pub(super) fn switch_member(&self) {
        let cluster = self.cluster();
        let mut addresses = cluster.addresses().to_vec();
        addresses.rotate_left(1);
        self.cluster.replace(Rc::new(cluster.at(addresses)));
    }

    /// Fetches the cluster's identity, version, revision and time.
    pub(super) async fn status(&self) -> Result<RevisionAtResponse, CommandError> {
        status(&self.cluster()).await
    }

    /// Streams the changes after a position, including values. If `follow` is set, the stream never ends.
    pub(super) async fn changes(
        &self,
        cluster_id: u64,
        after: TimelinePosition,
        follow: bool,
    ) -> Result<ChangeStream, SourceError> {
        let message = message!(ChangesRequest {
            exclude_prefixes: self.excluded.clone(),
            start_revision: after.revision + 1,
            start_sequence: after.sequence + 1,
            follow,
            values: true,
            events: true,
            event_payloads: true,
        });
        self.open(cluster_id, message).await
    }

    /// Streams these revisions with their values, but no events.
    pub(super) async fn revisions(
        &self,
        cluster_id: u64,
        first: i64,
        last: i64,
    ) -> Result<ChangeStream, SourceError> {
        let message = message!(ChangesRequest {
            exclude_prefixes: self.excluded.clone(),
            start_revision: first,
            end_revision: last,
            values: true,
        });
        self.open(cluster_id, message).await
    }

    /// Fetches all events in the journal, whose size is bounded, and the revision up to which they were read.
    pub(super) async fn journal(&self, cluster_id: u64) -> Result<(Vec<JournalEvent>, i64), SourceError> {
        let revision = self.status().await?.current_revision;
        let message = message!(ChangesRequest {
            start_revision: revision,
            end_revision: revision,
            events: true,
            event_payloads: true,
        });
        let (mut stream, mut events) = (self.open(cluster_id, message).await?, Vec::new());
        while let Some(response) = stream.next(REREAD_SILENCE_MAX).await? {
            events.extend(response.events);
        }
        Ok((events, revision))
    }

    /// Returns the start of a timeline that begins after `revision` and the subsequent events up to `sequence`.
    pub(super) async fn start_at(
        &self,
        timeline: Timeline,
        revision: i64,
        sequence: u64,
    ) -> Result<(TimedPosition, HistoryFingerprint), SourceError> {
        if let Some(etcd) = self.etcd(timeline) {
            return etcd.start_at(revision).await;
        }
        self.reread(
            timeline.cluster_id,
            &self.excluded,
            revision..=revision,
            0..=sequence,
        )
        .await
    }

    /// Checks that the cluster's history up to `end` matches the archive.
    pub(super) async fn check(
        &self,
        timeline: Timeline,
        end: TimedPosition,
        witness: HistoryFingerprint,
    ) -> Result<(), SourceError> {
        if let Some(etcd) = self.etcd(timeline) {
            if self.status().await?.lineage != timeline.lineage {
                return Err(SourceError::Discontinued("Almadia has replaced etcd".to_owned()));
            }
            return etcd.check(witness).await;
        }
        let cluster_id = timeline.cluster_id;
        let (last, sequence) = (end.position.last_started(), end.position.sequence);
        let revisions = witness.revision.min(last)..=last;
        let (TimedPosition { position, .. }, found) = match self
            .reread(cluster_id, &self.excluded, revisions, sequence..=sequence)
            .await
        {
            Err(SourceError::EventsDropped(_)) => {
                return self.check_times(cluster_id, end, witness).await;
            }
            outcome => outcome?,
        };
        require_same(found == witness && position.revision >= last && position.sequence >= sequence)
    }

    /// Checks the history by timestamps when the witness was dropped or depends on different excluded prefixes. A
    /// cluster that was rolled back has written the same positions at later times.
    pub(super) async fn check_times(
        &self,
        cluster_id: u64,
        end: TimedPosition,
        witness: HistoryFingerprint,
    ) -> Result<(), SourceError> {
        let revision = witness.revision.min(end.position.last_started());
        let (reached, found) = self
            .reread(cluster_id, &[], revision..=revision, 0..=end.position.sequence)
            .await?;
        // A mark can be a millisecond before the excluded revision at its position.
        require_same(reached.position.revision >= revision && found.time_ms <= end.time_ms + 1)
    }

    /// When a revision was written; 0 if that is unknown.
    pub(super) async fn written_ms(&self, cluster_id: u64, revision: i64) -> u64 {
        let message = message!(ChangesRequest {
            start_revision: revision,
            end_revision: revision,
        });
        let read = async {
            let mut stream = self.open(cluster_id, message).await.ok()?;
            loop {
                if let Some(found) = stream.next(REREAD_SILENCE_MAX).await.ok()??.revisions.first() {
                    return Some(found.time_ms);
                }
            }
        };
        read.await.unwrap_or(0)
    }

    /// Re-reads events and revisions, omitting values. Dropped events are tolerated when starting at sequence 0.
    async fn reread(
        &self,
        cluster_id: u64,
        excluded: &[Bytes],
        revisions: RangeInclusive<i64>,
        sequences: RangeInclusive<u64>,
    ) -> Result<(TimedPosition, HistoryFingerprint), SourceError> {
        let (first, last) = revisions.into_inner();
        let message = message!(ChangesRequest {
            exclude_prefixes: excluded.to_vec(),
            start_revision: first,
            end_revision: last,
            events: true,
            start_sequence: *sequences.start(),
        });
        let mut stream = self.open(cluster_id, message).await?;
        let mut reached = TimedPosition::default();
        let mut witness = HistoryFingerprint {
            revision: first,
            time_ms: 0,
        };
        while let Some(mut response) = stream.next(REREAD_SILENCE_MAX).await? {
            response
                .events
                .retain(|event| sequences.contains(&event.sequence));
            advance(&mut reached, &mut witness, &response);
        }
        Ok((reached, witness))
    }

    async fn open(&self, cluster_id: u64, message: ChangesRequest) -> Result<ChangeStream, SourceError> {
        let (cluster, message) = (self.cluster(), &message);
        let call = |connection| async move {
            let mut client = HistoryClient::new(connection).max_decoding_message_size(MESSAGE_BYTES_MAX);
            match client.changes(request(message.clone())).await {
                Ok(response) => Ok(response.map(Ok)),
                Err(status) => Ok(Response::new(Err(SourceError::events_dropped(status)?))),
            }
        };
        let responses = cluster.call(RetryPolicy::Freely, call).await?.into_inner()?;
        Ok(ChangeStream {
            cluster,
            cluster_id,
            responses,
        })
    }

    fn cluster(&self) -> Rc<Cluster> {
        Rc::clone(&self.cluster.borrow())
    }
}

impl ChangeStream {
    /// Returns the next response, or `None` at the end of the stream.
    pub(super) async fn next(
        &mut self,
        silence_max: Duration,
    ) -> Result<Option<ChangesResponse>, SourceError> {
        match timeout(silence_max, self.responses.message()).await {
            Ok(Ok(Some(response))) => {
                require_cluster(self.cluster_id, response.cluster_id).map(|()| Some(response))
            }
            Ok(Ok(None)) => Ok(None),
            Ok(Err(status)) => Err(SourceError::events_dropped(status).unwrap_or_else(|status| {
                let broken = format!(
                    "the stream of changes broke: {}",
                    without_origin(status.message())
                );
                self.cluster
                    .end_of_stream(&status)
                    .unwrap_or(CommandError::Failed(broken))
                    .into()
            })),
            Err(_) => Err(CommandError::failed("the member has stopped sending changes").into()),
        }
    }
}

pub(super) fn require_cluster(expected: u64, found: u64) -> Result<(), SourceError> {
    (found == expected)
        .then_some(())
        .ok_or_else(|| SourceError::Discontinued(format!("the endpoints now belong to cluster {found:016x}")))
}

pub(super) fn require_same(is_same_history: bool) -> Result<(), SourceError> {
    let reason = "the cluster's history differs from the archived one, so the cluster was restored";
    is_same_history
        .then_some(())
        .ok_or_else(|| SourceError::Discontinued(reason.to_owned()))
}

/// Fetches the status from the member that `cluster` used last.
pub(super) async fn status(cluster: &Cluster) -> Result<RevisionAtResponse, CommandError> {
    let call = |connection| async move {
        let message = request(RevisionAtRequest::default());
        HistoryClient::new(connection).revision_at(message).await
    };
    match cluster.call(RetryPolicy::Freely, call).await {
        Err(error) if error.is_refused(Code::Unimplemented) && is_etcd(cluster).await? => {
            etcd::status(cluster).await
        }
        response => Ok(response?.into_inner()),
    }
}

/// Advances a mark and its witness past a response, monotonically, since a resumed stream repeats a partial revision.
pub(super) fn advance(
    mark: &mut TimedPosition,
    witness: &mut HistoryFingerprint,
    response: &ChangesResponse,
) {
    let (revision, event) = (response.revisions.last(), response.events.last());
    let reported = response.position.unwrap_or_default();
    let unfinished = revision.filter(|revision| revision.revision > reported.revision);
    let last_change = unfinished.and_then(|revision| revision.changes.last());
    mark.position = mark.position.max(TimelinePosition {
        revision: reported.revision,
        sequence: reported.sequence,
        sub: last_change.map_or(0, |change| change.sub.saturating_add(1)),
    });
    let times = response.revisions.iter().map(|revision| revision.time_ms);
    let times = times.chain(response.events.iter().map(|event| event.time_ms));
    mark.time_ms = times.fold(mark.time_ms.max(reported.time_ms), u64::max);
    let of_event = event.map(|event| (event.revision + 1, event.time_ms));
    let of_revision = revision.map(|revision| (revision.revision, revision.time_ms));
    // An event comes after its revision, and before the next one. Of equal elements, `max_by_key` takes the last.
    if let Some((revision, time_ms)) = of_event.into_iter().chain(of_revision).max_by_key(|(at, _)| *at) {
        *witness = HistoryFingerprint {
            revision: revision.max(witness.revision),
            time_ms,
        };
    }
}
