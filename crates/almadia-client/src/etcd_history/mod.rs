//! Reads the history of etcd through its public API, without writing to it.
//!
//! etcd has no History service. A watch from an earlier revision returns the same changes, without times and authors,
//! but can stall etcd. Commands therefore use `reader`, which watches only as far back as `budget` allows.

pub(crate) mod budget;
pub(crate) mod reader;
mod spooled_watch;

use std::time::Duration;

use almadia_proto::almadia_v1::{KeyChange, RevisionChanges};
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use almadia_proto::etcdserverpb::watch_request::RequestUnion;
use almadia_proto::etcdserverpb::{
    RangeRequest, ResponseHeader, StatusRequest, StatusResponse, TxnRequest, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, WatchResponse,
};
use almadia_proto::message;
use almadia_proto::mvccpb::event::EventType;
use almadia_proto::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use tokio::time::{Instant, timeout};
use tonic::{Code, Streaming};

use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::error_class::without_origin;
use crate::key_range::{KeyRange, prefix_range};
use crate::watch::{self, WatchRequests};

/// Earlier releases can report progress ahead of events that they have not sent yet.
const PROGRESS_VERSION_MIN: [u32; 3] = [3, 5, 13];
/// Interval between progress requests. etcd ignores those that arrive while the watcher is catching up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout for the next part of the past, for which etcd reads all of its later history.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const LOWEST_KEY: Bytes = Bytes::from_static(b"\0");

/// A watch that yields whole revisions, and tracks how far it has read.
///
/// It holds one response in memory, which has at most 1,000 revisions. It does not request fragments, because the time
/// that etcd takes to build one grows with the square of its events.
pub struct RevisionWatch {
    responses: Streaming<WatchResponse>,
    requests: WatchRequests,
    has_progress: bool,
    cluster_id: u64,
    reached: i64,
    /// The member's revision in its last response.
    head: i64,
}

/// The revisions of one response, or the compacted revision if the watch has ended because of a compaction.
pub type WatchedRevisions = Result<Vec<RevisionChanges>, i64>;

/// Returns the cluster's ID and a revision that includes every acknowledged write. It needs no permission.
pub async fn current_header(cluster: &Cluster) -> Result<ResponseHeader, CommandError> {
    match read_at(cluster, LOWEST_KEY, 0).await {
        // etcd checks permissions after the member has caught up, and serves an empty transaction as a local read.
        Err(error) if error.is_refused(Code::PermissionDenied) => {
            let asked = cluster.ask(RetryPolicy::Freely, TxnRequest::default(), KvClient::txn);
            Ok(asked.await?.into_inner().header.unwrap_or_default())
        }
        outcome => outcome,
    }
}

/// Whether the state at a past revision is compacted. False without permission to read all keys.
pub async fn is_compacted(cluster: &Cluster, revision: i64) -> Result<bool, CommandError> {
    match read_at(cluster, LOWEST_KEY, revision).await {
        Err(error) if error.is_refused(Code::OutOfRange) => Ok(true),
        Err(error) if !error.is_refused(Code::PermissionDenied) => Err(error),
        _ => Ok(false),
    }
}

impl RevisionWatch {
    /// Watches `keys` from the revision `first`. It watches all keys if etcd cannot report its progress.
    pub async fn open(
        cluster: &Cluster,
        keys: &KeyRange,
        first: i64,
        with_previous: bool,
    ) -> Result<Self, CommandError> {
        let has_progress = reports_progress(cluster).await?;
        let keys = if has_progress {
            keys.clone()
        } else {
            prefix_range(b"")
        };
        Self::create(cluster, keys, first, with_previous, has_progress).await
    }

    async fn create(
        cluster: &Cluster,
        keys: KeyRange,
        first: i64,
        with_previous: bool,
        has_progress: bool,
    ) -> Result<Self, CommandError> {
        let request = WatchCreateRequest {
            key: keys.key,
            range_end: keys.end,
            start_revision: first,
            prev_kv: with_previous,
            ..WatchCreateRequest::default()
        };
        // The second attempt has a new token.
        for _ in 0..2 {
            let (mut responses, requests) = watch::open(&request, cluster).await?;
            let created = timeout(cluster.timeout(), receive(&mut responses)).await;
            let created = created.map_err(|_| broken("etcd did not confirm it"))??;
            if !created.canceled {
                return Ok(Self {
                    responses,
                    requests,
                    has_progress,
                    cluster_id: created.header.unwrap_or_default().cluster_id,
                    reached: first - 1,
                    head: created.header.unwrap_or_default().revision,
                });
            }
            watch::canceled(&created, first, cluster)?;
        }
        Err(broken("etcd rejects the auth token"))
    }

    /// The cluster that serves the watch.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The revision up to which all changes have been returned.
    pub fn reached(&self) -> i64 {
        self.reached
    }

    /// Whether [`Self::next_past`] also gets past a last revision that has no event.
    pub fn has_progress(&self) -> bool {
        self.has_progress
    }

    /// Waits for the next response. This method is cancel safe.
    pub async fn next(&mut self) -> Result<WatchedRevisions, CommandError> {
        let response = receive(&mut self.responses).await?;
        if response.compact_revision > 0 {
            return Ok(Err(response.compact_revision));
        } else if response.canceled {
            return Err(broken(&response.cancel_reason));
        }
        let revisions = revisions_of(response.events);
        // With events, the header has the member's revision, which the watcher may not have reached.
        self.head = response.header.unwrap_or_default().revision;
        self.reached = self
            .reached
            .max(revisions.last().map_or(self.head, |last| last.revision));
        Ok(Ok(revisions))
    }

    /// Like [`Self::next`] for a watch that is behind, but does not wait for a change to the watched keys.
    pub async fn next_past(&mut self) -> Result<WatchedRevisions, CommandError> {
        let (deadline, before) = (Instant::now() + SILENCE_MAX, self.reached);
        while Instant::now() < deadline {
            match timeout(PROGRESS_INTERVAL, self.next()).await {
                Ok(Ok(Ok(_))) if self.reached == before => {}
                Ok(outcome) => return outcome,
                Err(_) => self.request_progress(),
            }
        }
        Err(broken("etcd has stopped sending changes"))
    }

    fn request_progress(&self) {
        if self.has_progress {
            let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            // If the queue is full, the last request is still waiting.
            let _ = self.requests.try_send(WatchRequest { request_union });
        }
    }
}

async fn read_at(cluster: &Cluster, key: Bytes, revision: i64) -> Result<ResponseHeader, CommandError> {
    let request = RangeRequest {
        key,
        count_only: true,
        revision,
        ..RangeRequest::default()
    };
    let response = cluster.ask(RetryPolicy::Freely, request, KvClient::range).await?;
    Ok(response.into_inner().header.unwrap_or_default())
}

/// Returns the member's status, unless the user may not see it.
async fn status(cluster: &Cluster) -> Result<Option<StatusResponse>, CommandError> {
    match cluster
        .ask(RetryPolicy::Freely, StatusRequest {}, MaintenanceClient::status)
        .await
    {
        Err(error) if error.is_refused(Code::PermissionDenied) => Ok(None),
        status => Ok(Some(status?.into_inner())),
    }
}

async fn reports_progress(cluster: &Cluster) -> Result<bool, CommandError> {
    // Only later releases restrict the status.
    Ok(status(cluster)
        .await?
        .is_none_or(|status| has_ordered_progress(&status.version)))
}

fn has_ordered_progress(version: &str) -> bool {
    let numbers = version
        .split(['.', '-', '+'])
        .map_while(|part| part.parse::<u32>().ok());
    numbers.ge(PROGRESS_VERSION_MIN)
}

async fn receive(responses: &mut Streaming<WatchResponse>) -> Result<WatchResponse, CommandError> {
    let response = responses
        .message()
        .await
        .map_err(|status| broken(status.message()))?;
    response.ok_or_else(|| broken("etcd closed the stream"))
}

fn broken(why: &str) -> CommandError {
    CommandError::failed(format!(
        "the watch that reads etcd's history failed: {}",
        without_origin(why)
    ))
}

fn revisions_of(events: Vec<Event>) -> Vec<RevisionChanges> {
    let mut revisions = Vec::new();
    for event in events {
        let is_put = event.r#type() == EventType::Put;
        if let Some(mut pair) = event.kv {
            // Version 0 marks a deletion, but not every server with etcd's API counts versions.
            pair.version = if is_put { pair.version.max(1) } else { 0 };
            push_change(&mut revisions, pair, event.prev_kv);
        }
    }
    revisions
}

fn push_change(revisions: &mut Vec<RevisionChanges>, pair: KeyValue, previous: Option<KeyValue>) {
    let revision = pair.mod_revision;
    let same = revisions.pop_if(|last| last.revision == revision);
    let mut last = same.unwrap_or_else(|| message!(RevisionChanges { revision }));
    last.changes.push(message!(KeyChange {
        sub: last.changes.len() as u32,
        value_size: pair.value.len() as u64,
        kv: Some(pair),
        previous,
    }));
    revisions.push(last);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Trusting an early progress report would silently cut the history short.
    #[test]
    fn progress_is_trusted_only_from_releases_that_order_it() {
        for version in ["3.5.13", "3.5.21-k3s1", "3.6.0-rc.1", "3.7.1"] {
            assert!(has_ordered_progress(version), "{version}");
        }
        for version in ["3.4.23", "3.5.9", "3.5.12", "", "unknown"] {
            assert!(!has_ordered_progress(version), "{version}");
        }
    }
}
