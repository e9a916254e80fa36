//! Mirrors the source's changes, and finds keys that differ between source and target.
//!
//! Comparisons read the current state and recheck differing or changed keys, so they tolerate writes and compactions.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use almadia_command::Revision;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{
    RequestOp, TxnRequest, WatchCreateRequest, WatchResponse, request_op, response_op,
};
use almadia_proto::mvccpb::event::EventType;
use almadia_proto::mvccpb::{Event, KeyValue};
use almadia_snapshot::etcd::record_of;
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::comparison::{KeyComparison, differing_keys};
use super::source::MigrationSource;
use super::target::MigrationTarget;
use super::{MigrationError, OUTAGE_MAX, UNBOUNDED, between};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::output::tell;
use crate::progress::ProgressReporter;
use crate::watch;

/// Interval at which changes are batched.
const INTERVAL: Duration = Duration::from_millis(100);

/// Maximum keys per recheck transaction, which stays within both clusters' limits even with 1 MiB values.
const RECHECKED_KEYS_MAX: usize = 16;

pub(super) struct Mirror<'a> {
    pub(super) source: &'a MigrationSource,
    pub(super) target: &'a mut MigrationTarget,
    watch: Option<(Streaming<WatchResponse>, watch::WatchRequests)>,
    caught_up_at: Instant,
    /// Keys to recheck. After [`Mirror::compare_all`], all other keys match at the target's revision.
    unverified: BTreeSet<Bytes>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(source: &'a MigrationSource, target: &'a mut MigrationTarget) -> Self {
        Self {
            source,
            target,
            watch: None,
            caught_up_at: Instant::now(),
            unverified: BTreeSet::new(),
        }
    }

    pub(super) async fn follow(&mut self) -> Result<Infallible, MigrationError> {
        self.catch_up().await?;
        tell(
            "almadia: initial copy complete; following etcd's changes. To finish, run this command with --cut-over",
        );
        let mut progress = ProgressReporter::new();
        loop {
            let before = self.target.revision();
            sleep(INTERVAL).await;
            self.catch_up().await?;
            self.unverified.clear();
            let (keys, revision) = (self.target.count().await?, self.target.revision());
            progress.show(|| {
                format!(
                    "{keys} keys, revision {revision}, lag {} revisions",
                    revision - before
                )
            });
        }
    }

    /// Waits until the target has every write that the source acknowledged before the call.
    pub(super) async fn catch_up(&mut self) -> Result<(), MigrationError> {
        let (goal, mut last) = (self.source.revision().await?, self.target.revision());
        while last < goal {
            let events = timeout(OUTAGE_MAX, self.events_from(last)).await;
            let events = events
                .map_err(|_| MigrationError::Outdated("the watch on etcd has stalled".to_owned()))??;
            let revision = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
            let known = events.partition_point(|event| revision(event) <= last);
            for together in events[known..].chunk_by(|one, other| revision(one) == revision(other)) {
                last += 1;
                self.push(last, together).await?;
            }
        }
        if last > self.target.revision() {
            self.target.flush(last).await?;
        }
        self.caught_up_at = Instant::now();
        Ok(())
    }

    /// Catches up between the steps of a long operation, unless it did so recently.
    pub(super) async fn keep_up(&mut self) -> Result<(), MigrationError> {
        if self.caught_up_at.elapsed() >= INTERVAL {
            self.catch_up().await?;
        }
        Ok(())
    }

    async fn push(&mut self, revision: i64, events: &[Event]) -> Result<(), MigrationError> {
        for (sub, event) in (0..).zip(events) {
            let pair = event.kv.as_ref().filter(|pair| pair.mod_revision == revision);
            let record = pair.and_then(|pair| {
                record_of(
                    (Revision(revision), sub),
                    event.r#type() == EventType::Delete,
                    pair,
                )
            });
            let record = record.ok_or_else(|| {
                MigrationError::Outdated(format!("the watch on etcd skipped revision {revision}"))
            })?;
            self.unverified.insert(Bytes::copy_from_slice(record.key()));
            self.target.push(&record).await?;
        }
        Ok(())
    }

    /// Reads the next events. A new watch includes the last known revision, so it fails if compaction reached the next.
    async fn events_from(&mut self, start_revision: i64) -> Result<Vec<Event>, MigrationError> {
        let cluster = self.source.cluster();
        let request = WatchCreateRequest {
            key: UNBOUNDED,
            range_end: UNBOUNDED,
            start_revision,
            ..WatchCreateRequest::default()
        };
        loop {
            let (responses, _) = match &mut self.watch {
                Some(open) => open,
                closed => closed.insert(watch::open(&request, &cluster.again()).await?),
            };
            match responses.message().await {
                Ok(Some(response)) if response.compact_revision > 0 => {
                    return Err(MigrationError::Outdated(
                        "etcd has compacted changes that were not copied yet".to_owned(),
                    ));
                }
                Ok(Some(response)) if response.canceled => {
                    watch::canceled(&response, start_revision, cluster)?;
                }
                Ok(Some(response)) => return Ok(response.events),
                Ok(None) => {}
                Err(status) => cluster.end_of_stream(&status).map_or(Ok(()), Err)?,
            }
            self.watch = None;
            sleep(INTERVAL).await;
        }
    }

    pub(super) fn unverified(&self) -> &BTreeSet<Bytes> {
        &self.unverified
    }

    /// Compares all keys.
    pub(super) async fn compare_all(&mut self) -> Result<(), MigrationError> {
        self.catch_up().await?;
        self.unverified.clear();
        let mut comparison = KeyComparison::begin(self.source.cluster(), self.target.cluster(), 0).await?;
        let (mut progress, total) = (ProgressReporter::new(), self.target.count().await?.unsigned_abs());
        while let Some(keys) = comparison.next().await? {
            self.unverified.extend(keys);
            self.keep_up().await?;
            let done = comparison.compared_count;
            progress.show_share(done, total, || format!("{done} of {total} keys compared"));
        }
        Ok(())
    }

    /// Catches up, and compares the keys that have differed or changed.
    pub(super) async fn recheck(&mut self) -> Result<(), MigrationError> {
        self.catch_up().await?;
        for keys in Vec::from_iter(std::mem::take(&mut self.unverified)).chunks(RECHECKED_KEYS_MAX) {
            let (originals, copies) =
                tokio::try_join!(get(self.source.cluster(), keys), get(self.target.cluster(), keys))?;
            self.unverified.extend(differing_keys(&originals, &copies));
            self.keep_up().await?;
        }
        self.catch_up().await
    }
}

async fn get(cluster: &Cluster, keys: &[Bytes]) -> Result<Vec<KeyValue>, CommandError> {
    let read = |key: &Bytes| RequestOp {
        request: Some(request_op::Request::RequestRange(between(
            key.clone(),
            Bytes::new(),
        ))),
    };
    let request = TxnRequest {
        success: keys.iter().map(read).collect(),
        ..TxnRequest::default()
    };
    let responses = cluster
        .ask(RetryPolicy::Freely, request, KvClient::txn)
        .await?
        .into_inner()
        .responses;
    let pairs = responses
        .into_iter()
        .flat_map(|operation| match operation.response {
            Some(response_op::Response::ResponseRange(range)) => range.kvs,
            _ => Vec::new(),
        });
    Ok(pairs.collect())
}
