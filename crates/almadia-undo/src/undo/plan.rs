//! Compares the earlier state of the selected keys with the cluster, and lists the steps.

use std::collections::{BTreeSet, HashMap};

use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_kube::internal::prefixes;
use almadia_proto::etcdserverpb::LeaseTimeToLiveRequest;
use almadia_proto::etcdserverpb::lease_client::LeaseClient;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::kubernetes::is_object;
use super::spool::{Spool, SpoolWriter};
use super::state::KeyTable;
use super::step::{UndoAction, UndoPolicy, UndoStep, decide};
use crate::installation::Installation;
use crate::source::pager::RangePager;

/// Maximum size of the lease cache, which is cleared when full.
const CACHED_LEASES_MAX: usize = 100_000;

/// The inputs for comparing a key range's earlier and current states.
pub(super) struct RangeComparison {
    pub range: KeyRange,
    /// The earlier state of the range.
    pub state: Spool<KeyValue>,
    /// With `--written-in`, the only keys to compare, and their guards.
    pub written: Option<KeyTable>,
    /// Prefixes whose earlier state is unknown, and whose keys are therefore never modified.
    pub excluded: Vec<Bytes>,
    /// The Kubernetes key layout. Each object is written in its own revision, which becomes its resource version.
    pub layout: Installation,
    pub rules: UndoPolicy,
}

/// The result of a comparison.
pub(super) struct RangeDiff {
    /// The steps, in key order.
    pub steps: Spool<UndoStep>,
    /// The keys of Kubernetes objects, which are planned separately.
    pub objects: BTreeSet<Bytes>,
    /// Whether any selected key exists in one of the two states.
    pub has_keys: bool,
}

impl RangeComparison {
    /// Compares the earlier state with the cluster at `revision`.
    pub async fn with(&mut self, cluster: &Cluster, revision: i64) -> Result<RangeDiff, CommandError> {
        self.state.seek(0)?;
        self.written.iter_mut().try_for_each(KeyTable::rewind)?;
        let mut pager = RangePager::new(cluster, &self.range, revision, false);
        let (mut next_earlier, mut next_current) = (self.state.read()?, pager.next_or_newer().await?);
        let (mut steps, mut leases, mut group, mut has_keys) = (SpoolWriter::new(), HashMap::new(), 0, false);
        let mut objects = BTreeSet::new();
        while let Some(key) = next_earlier
            .iter()
            .chain(&next_current)
            .map(|pair| &pair.key)
            .min()
            .cloned()
        {
            let earlier = next_earlier.take_if(|pair| pair.key == key);
            if earlier.is_some() {
                next_earlier = self.state.read()?;
            }
            let current = next_current.take_if(|pair| pair.key == key);
            if current.is_some() {
                next_current = pager.next_or_newer().await?;
            }
            has_keys = true;
            let written = self
                .written
                .as_mut()
                .map(|written| written.get(&key))
                .transpose()?;
            if written == Some(None) || self.excluded.iter().any(|prefix| key.starts_with(prefix)) {
                continue;
            }
            if earlier
                .iter()
                .chain(&current)
                .any(|pair| is_object(&self.layout, pair))
            {
                objects.insert(Bytes::copy_from_slice(&key));
                continue;
            }
            let lease = earlier.as_ref().map_or(0, |pair| pair.lease);
            let is_in_use = lease == 0 || current.as_ref().is_some_and(|pair| pair.lease == lease);
            let is_lease_gone = !is_in_use && is_gone(cluster, lease, &mut leases).await?;
            let Some(mut step) = decide(earlier, current, is_lease_gone, self.rules) else {
                continue;
            };
            if step.is_write() && written.flatten().is_some_and(|guard| guard != step.guard) {
                step = step.instead(
                    UndoAction::Conflict,
                    "changed after the revisions of --written-in",
                );
            }
            if prefixes(&self.layout).any(|prefix| key.starts_with(prefix.as_bytes())) {
                group += 1;
                step.group = group;
            }
            steps.push(&step.noting_archive_end(self.rules.archive_end))?;
        }
        Ok(RangeDiff {
            steps: steps.finish()?,
            objects,
            has_keys,
        })
    }
}

async fn is_gone(cluster: &Cluster, id: i64, cache: &mut HashMap<i64, bool>) -> Result<bool, CommandError> {
    if let Some(is_gone) = cache.get(&id) {
        return Ok(*is_gone);
    }
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let response = cluster
        .ask(RetryPolicy::Freely, request, LeaseClient::lease_time_to_live)
        .await?;
    if cache.len() >= CACHED_LEASES_MAX {
        cache.clear();
    }
    Ok(*cache.entry(id).or_insert(response.get_ref().ttl < 0))
}
