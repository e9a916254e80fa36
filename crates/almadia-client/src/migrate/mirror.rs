//! Follows the source's changes, and finds the keys that differ between the two sides.
//!
//! A comparison reads the current state, so neither writes nor compactions disturb it: a key that differs or changes is compared again.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use almadia_command::Revision;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{
    RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchResponse, request_op, response_op,
};
use almadia_proto::mvccpb::event::EventType;
use almadia_proto::mvccpb::{Event, KeyValue};
use almadia_snapshot::etcd::record_of;
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::source::Source;
use super::target::Target;
use super::{OUTAGE_MAX, Stop, UNBOUNDED, between, range};
use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::output::tell;
use crate::progress::Progress;
use crate::watch;

/// Interval at which changes are batched.
const INTERVAL: Duration = Duration::from_millis(100);

/// Keys in one transaction: few enough for the limits of both sides, also with values of 1 MiB.
const RECHECKED_KEYS_MAX: usize = 16;

/// Maximum number of keys per response from the source.
const PAGE_KEYS_MAX: i64 = 1024;

pub(super) struct Mirror<'a> {
    pub(super) source: &'a Source,
    pub(super) target: &'a mut Target,
    watch: Option<(Streaming<WatchResponse>, watch::WatchRequests)>,
    caught_up_at: Instant,
    /// After [`Mirror::compare_all`], all other keys are equal on both sides at the target's revision.
    unverified: BTreeSet<Bytes>,
}

impl<'a> Mirror<'a> {
    pub(super) fn new(source: &'a Source, target: &'a mut Target) -> Self {
        Self {
            source,
            target,
            watch: None,
            caught_up_at: Instant::now(),
            unverified: BTreeSet::new(),
        }
    }

    pub(super) async fn follow(&mut self) -> Result<Infallible, Stop> {
        self.catch_up().await?;
        tell(
            "almadia: initial copy complete; following etcd's changes. To finish, run this command with --cut-over",
        );
        let mut progress = Progress::new();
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

    /// Returns when the target has every write that the source has acknowledged before the call.
    pub(super) async fn catch_up(&mut self) -> Result<(), Stop> {
        let (goal, mut last) = (self.source.revision().await?, self.target.revision());
        while last < goal {
            let events = timeout(OUTAGE_MAX, self.events_from(last)).await;
            let events = events.map_err(|_| Stop::Outdated("the watch on etcd has stalled".to_owned()))??;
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
    pub(super) async fn keep_up(&mut self) -> Result<(), Stop> {
        if self.caught_up_at.elapsed() >= INTERVAL {
            self.catch_up().await?;
        }
        Ok(())
    }

    async fn push(&mut self, revision: i64, events: &[Event]) -> Result<(), Stop> {
        for (sub, event) in (0..).zip(events) {
            let pair = event.kv.as_ref().filter(|pair| pair.mod_revision == revision);
            let record = pair.and_then(|pair| {
                record_of(
                    (Revision(revision), sub),
                    event.r#type() == EventType::Delete,
                    pair,
                )
            });
            let record = record
                .ok_or_else(|| Stop::Outdated(format!("the watch on etcd skipped revision {revision}")))?;
            self.unverified.insert(Bytes::copy_from_slice(record.key()));
            self.target.push(&record).await?;
        }
        Ok(())
    }

    /// A new watch begins at the last known revision, not after it: it must fail if a compaction has reached the next one.
    async fn events_from(&mut self, start_revision: i64) -> Result<Vec<Event>, Stop> {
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
                    return Err(Stop::Outdated(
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

    /// Compares every key of both sides. The target sets the bounds of each page: etcd would count all the rest for each.
    pub(super) async fn compare_all(&mut self) -> Result<(), Stop> {
        self.catch_up().await?;
        self.unverified.clear();
        let (mut pages, total) = (
            self.target.pages(false).await?,
            self.target.count().await?.unsigned_abs(),
        );
        let (mut progress, mut done, mut from) = (Progress::new(), 0, UNBOUNDED);
        while let Some(page) = pages.next().await? {
            let Some(end) = page.last().map(successor) else {
                continue;
            };
            self.compare_range(between(std::mem::replace(&mut from, end.clone()), end), &page)
                .await?;
            done += page.len() as u64;
            progress.show_share(done, total, || format!("{done} of {total} keys compared"));
        }
        self.compare_range(between(from, UNBOUNDED), &[]).await
    }

    async fn compare_range(
        &mut self,
        mut request: RangeRequest,
        mut copies: &[KeyValue],
    ) -> Result<(), Stop> {
        request.limit = PAGE_KEYS_MAX;
        loop {
            self.keep_up().await?;
            let response = range(self.source.cluster(), request.clone()).await?;
            let Some(next) = response.kvs.last().filter(|_| response.more).map(successor) else {
                self.note_differences(&response.kvs, copies);
                return Ok(());
            };
            let (these, rest) = copies.split_at(copies.partition_point(|copy| copy.key < next));
            self.note_differences(&response.kvs, these);
            (request.key, copies) = (next, rest);
        }
    }

    /// Catches up, and compares the keys that have differed or changed.
    pub(super) async fn recheck(&mut self) -> Result<(), Stop> {
        self.catch_up().await?;
        for keys in Vec::from_iter(std::mem::take(&mut self.unverified)).chunks(RECHECKED_KEYS_MAX) {
            let (originals, copies) =
                tokio::try_join!(get(self.source.cluster(), keys), get(self.target.cluster(), keys))?;
            self.note_differences(&originals, &copies);
            self.keep_up().await?;
        }
        self.catch_up().await
    }

    /// Records the keys that differ between two lists sorted by key.
    fn note_differences(&mut self, originals: &[KeyValue], copies: &[KeyValue]) {
        for (one, other) in [(originals, copies), (copies, originals)] {
            let differs =
                |pair: &&KeyValue| other.get(other.partition_point(|it| it.key < pair.key)) != Some(pair);
            self.unverified.extend(
                one.iter()
                    .filter(differs)
                    .map(|pair| Bytes::copy_from_slice(&pair.key)),
            );
        }
    }
}

fn successor(pair: &KeyValue) -> Bytes {
    [&pair.key[..], b"\0"].concat().into()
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
