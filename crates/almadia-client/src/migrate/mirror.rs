//! Mirrors the source's changes, and finds keys that differ between source and target.
//!
//! Comparisons read the current state and recheck differing or changed keys, so they tolerate writes and compactions.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use almadia_command::Revision;
use almadia_proto::almadia_v1::KeyChange;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RequestOp, TxnRequest, request_op, response_op};
use almadia_proto::mvccpb::KeyValue;
use almadia_snapshot::etcd::record_of;
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::comparison::{KeyComparison, differing_keys};
use super::source::MigrationSource;
use super::target::MigrationTarget;
use super::{MigrationError, OUTAGE_MAX, between};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::etcd_history::reader::HistoryReader;
use crate::output::tell;
use crate::progress::ProgressReporter;

/// Interval at which changes are batched.
const INTERVAL: Duration = Duration::from_millis(100);

/// Maximum keys per recheck transaction, which stays within both clusters' limits even with 1 MiB values.
const RECHECKED_KEYS_MAX: usize = 16;

pub(super) struct Mirror<'a> {
    pub(super) source: &'a MigrationSource,
    pub(super) target: &'a mut MigrationTarget,
    changes: HistoryReader,
    caught_up_at: Instant,
    /// Keys to recheck. After [`Mirror::compare_all`], all other keys match at the target's revision.
    unverified: BTreeSet<Bytes>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(
        source: &'a MigrationSource,
        target: &'a mut MigrationTarget,
        changes: HistoryReader,
    ) -> Self {
        Self {
            source,
            target,
            changes,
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
            let outdated = |reason: &str| MigrationError::Outdated(reason.to_owned());
            let next = timeout(OUTAGE_MAX, self.changes.next_resuming(self.source.cluster())).await;
            let revisions = next
                .map_err(|_| outdated("the watch on etcd has stalled"))??
                .map_err(|_| outdated("etcd has compacted changes that were not copied yet"))?;
            for one in &revisions[revisions.partition_point(|one| one.revision <= last)..] {
                last += 1;
                self.push(last, &one.changes).await?;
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

    async fn push(&mut self, revision: i64, changes: &[KeyChange]) -> Result<(), MigrationError> {
        for change in changes {
            let pair = change.kv.as_ref().filter(|pair| pair.mod_revision == revision);
            let record =
                pair.and_then(|pair| record_of((Revision(revision), change.sub), pair.version == 0, pair));
            let record = record.ok_or_else(|| {
                MigrationError::Outdated(format!("the watch on etcd skipped revision {revision}"))
            })?;
            self.unverified.insert(Bytes::copy_from_slice(record.key()));
            self.target.push(&record).await?;
        }
        Ok(())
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
