//! Checks by content that an archive, a snapshot or a saved plan is this cluster's.
//!
//! etcd derives its cluster ID from its flags, so unrelated clusters share IDs. But every version that the cluster
//! wrote up to a revision must also be in a source that has that revision. A sample of the keys is compared.

use std::collections::BTreeMap;

use almadia_archive::key_range::contains;
use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_proto::etcdserverpb::RangeRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::mvccpb::KeyValue;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;

use super::apply::is_denied;
use super::copy::{CopyFile, CopySection, EarlierState};
use super::saved::{self, SavedPlan};
use super::{PlannedWrites, UndoRun, single};
use crate::history::diff::printable;
use crate::source::pager::is_compacted;
use crate::source::{HistoryPoint, HistorySource};

/// Maximum number of keys sampled from the store, from the selection, and from the keys that the plan overwrites.
const SAMPLE_KEYS_MAX: usize = 64;

/// Some of the cluster's keys at a revision, or later if that is compacted.
#[derive(Default)]
pub(super) struct KeySample {
    revision: i64,
    is_compacted: bool,
    /// The ranges of which the sample has every key.
    ranges: Vec<KeyRange>,
    keys: BTreeMap<Bytes, SampledKey>,
}

struct SampledKey {
    /// Has a digest as its value. Version 0 is a missing key.
    pair: KeyValue,
    /// A Kubernetes object has a random UID, so an unrelated cluster cannot have the same value.
    is_unique: bool,
    is_in_source: bool,
}

/// The result of a comparison.
#[derive(Default)]
struct SourceEvidence {
    identical_count: usize,
    has_unique_match: bool,
    /// The keys that were rewritten since, so that only their creation could be compared.
    rewritten_count: usize,
    differing: Vec<Bytes>,
}

impl UndoRun<'_> {
    /// Fails if the plan takes its values or its revisions from another cluster.
    pub(super) async fn check_provenance(
        &mut self,
        origin: &EarlierState,
        plan: &SavedPlan,
        work: &mut PlannedWrites,
    ) -> Result<(), CommandError> {
        let (mut overwritten, mut restored) = (Vec::new(), None);
        work.visit(|step| match step.guard {
            _ if !step.is_write() || overwritten.len() == SAMPLE_KEYS_MAX => {}
            0 => restored = Some(single(&step.key)),
            _ => overwritten.push(single(&Bytes::copy_from_slice(&step.key))),
        })?;
        let overwrites = !overwritten.is_empty();
        let mut ranges = vec![self.request.range(), prefix_range(b"")];
        ranges.extend(overwritten.into_iter().chain(restored));
        let objection = match (self.source, origin) {
            _ if self.request.allows_other_cluster => None,
            (HistorySource::Live(_), _) | (_, EarlierState::Copy(_)) => {
                self.sample = Some(KeySample::read(self.cluster, &ranges, plan.plan_revision).await?);
                self.compare_saved(origin, plan).await?
            }
            (_, EarlierState::History(point)) => self.judge_source(*point, plan, &ranges, overwrites).await?,
        };
        objection.map_or(Ok(()), |objection| {
            Err(CommandError::failed(format!(
                "{objection}. Nothing was written; if that is intended, add --allow-other-cluster"
            )))
        })
    }

    /// The file with the sample of a saved plan: its ranges as earlier keys, and its keys as planned objects.
    pub(super) fn sample_file(&self, plan: &SavedPlan) -> Option<CopyFile> {
        let identity = format!("sample {}", self.request.selection_identity(self.cluster_id));
        Some(CopyFile::new(
            &saved::state_directory()?,
            identity,
            plan.to_revision,
        ))
    }

    /// Saves the plan, with the sample by which a later run recognizes the cluster.
    pub(super) fn save_plan(&self, plan: &SavedPlan) -> Result<(), CommandError> {
        self.file.save(plan).map_err(CommandError::failed)?;
        let Some((sample, file)) = self.sample.as_ref().zip(self.sample_file(plan)) else {
            return Ok(());
        };
        file.save(plan.plan_revision, |copy| {
            for KeyRange { key, end: value } in sample.ranges.iter().cloned() {
                copy.push(
                    CopySection::EarlierKeys,
                    &KeyValue {
                        key,
                        value,
                        ..KeyValue::default()
                    },
                )?;
            }
            sample
                .keys
                .values()
                .try_for_each(|key| copy.push(CopySection::PlannedObjects, &key.pair))
        })
    }

    async fn compare_saved(
        &self,
        origin: &EarlierState,
        plan: &SavedPlan,
    ) -> Result<Option<String>, CommandError> {
        let is_continued = self.is_continued || self.request.common.plan_revision.is_some();
        let saved = self
            .sample_file(plan)
            .map(|file| file.load())
            .transpose()?
            .flatten();
        let Some(mut saved) = saved.filter(|saved| {
            matches!(origin, EarlierState::Copy(_))
                || is_continued && saved.plan_revision == plan.plan_revision
        }) else {
            return Ok(None);
        };
        let mut ranges = Vec::new();
        while let Some(KeyValue { key, value: end, .. }) = saved.earlier_keys.read()? {
            ranges.push(KeyRange { key, end });
        }
        let revision = saved.plan_revision.min(plan.plan_revision);
        let mut sample = KeySample::read(self.cluster, &ranges, revision).await?;
        while let Some(pair) = saved.planned_objects.read()? {
            sample.compare(&pair, false, Bytes::copy_from_slice);
        }
        Ok(sample.evidence(&[]).differing.first().map(|key| {
            format!(
                "the saved plan was made on another cluster with the same ID, or before a restore: {} differs. Check \
                 --endpoints, or make a new plan with --replan",
                printable(key)
            )
        }))
    }

    async fn judge_source(
        &mut self,
        point: HistoryPoint,
        plan: &SavedPlan,
        ranges: &[KeyRange],
        overwrites: bool,
    ) -> Result<Option<String>, CommandError> {
        let (name, arguments) = (self.source.name(), self.request.common);
        let (mut found, is_compacted) = self.compare_source(point, plan, ranges).await?;
        let is_open = found.differing.is_empty() && (found.rewritten_count > 0 || found.identical_count == 0);
        let shares_lineage = self.source.shares_lineage(point);
        // The end of the source may have the versions that the cluster still has.
        if is_compacted
            && is_open
            && !found.has_unique_match
            && let Some(end) = self.source.end_after(point)
        {
            match self.compare_source(end, plan, ranges).await {
                Ok((later, _)) => {
                    found.identical_count = later.identical_count;
                    found.rewritten_count += later.rewritten_count;
                    found.differing = later.differing;
                }
                Err(error) if overwrites && shares_lineage != Some(true) => {
                    return Ok(Some(format!(
                        "cannot check that the {name} is this cluster's: {error}"
                    )));
                }
                Err(_) => {}
            }
        }
        let cause = match found.differing.first() {
            // A restore forks the history, and --timeline confirms that. But every printed command has that flag.
            Some(_)
                if arguments.point.timeline.is_some()
                    && arguments.plan_revision.is_none()
                    && found.identical_count >= found.differing.len() =>
            {
                self.request.allows_other_cluster = true;
                return Ok(None);
            }
            Some(key) => format!("{} differs at the same revision", printable(key)),
            None if found.identical_count > 0 || shares_lineage == Some(true) => return Ok(None),
            None if shares_lineage == Some(false) => "the clusters were bootstrapped separately".to_owned(),
            None if plan.plan_revision < point.revision => {
                "this cluster has not reached its revision".to_owned()
            }
            None if !is_compacted => return Ok(None),
            None if overwrites && found.rewritten_count == 0 => "no key shows a common history".to_owned(),
            None => {
                self.reporter.notes.push(format!(
                    "Not checked: that the {name} is this cluster's, because no value of that time is left to compare."
                ));
                return Ok(None);
            }
        };
        Ok(Some(format!(
            "the {name} appears to be of another cluster, or of a history that a restore has replaced: {cause}. Check \
             --from and --endpoints"
        )))
    }

    /// Also returns whether the cluster has compacted the point.
    async fn compare_source(
        &self,
        point: HistoryPoint,
        plan: &SavedPlan,
        ranges: &[KeyRange],
    ) -> Result<(SourceEvidence, bool), CommandError> {
        // A restored cluster may not have reached the point.
        let mut sample =
            KeySample::read(self.cluster, ranges, point.revision.min(plan.plan_revision)).await?;
        let (is_exact, ranges) = (
            !sample.is_compacted && sample.revision == point.revision,
            sample.ranges.clone(),
        );
        let mut compare = |pair: &KeyValue| {
            sample.compare(pair, is_exact, value_digest);
            Ok(())
        };
        self.source.versions(point, &ranges, &mut compare).await?;
        Ok((
            sample.evidence(&self.source.excluded(point).await?),
            sample.is_compacted,
        ))
    }
}

impl KeySample {
    /// Reads the first keys of each range that the user may read.
    async fn read(cluster: &Cluster, ranges: &[KeyRange], revision: i64) -> Result<Self, CommandError> {
        let mut sample = Self {
            revision,
            ..Self::default()
        };
        for range in ranges {
            let mut outcome = sample.add(cluster, range.clone()).await;
            if outcome.as_ref().is_err_and(is_compacted) {
                sample.is_compacted = true;
                outcome = sample.add(cluster, range.clone()).await;
            }
            outcome.or_else(|error| if is_denied(&error) { Ok(()) } else { Err(error) })?;
        }
        Ok(sample)
    }

    async fn add(&mut self, cluster: &Cluster, mut range: KeyRange) -> Result<(), CommandError> {
        let is_single = range.end.is_empty();
        let missing = is_single.then(|| KeyValue {
            key: range.key.clone(),
            ..KeyValue::default()
        });
        let mut pairs = Vec::new();
        if !is_single || !self.ranges.iter().any(|known| contains(known, &range.key)) {
            let request = RangeRequest {
                key: range.key.clone(),
                range_end: range.end.clone(),
                limit: SAMPLE_KEYS_MAX as i64,
                revision: if self.is_compacted { 0 } else { self.revision },
                ..RangeRequest::default()
            };
            let response = cluster
                .ask(RetryPolicy::Freely, request, KvClient::range)
                .await?
                .into_inner();
            if let Some(last) = response.kvs.last().filter(|_| response.more) {
                range.end = [&last.key[..], &[0]].concat().into();
            }
            self.ranges.push(range);
            pairs = response.kvs;
        }
        for pair in pairs.into_iter().chain(missing) {
            let key = Bytes::copy_from_slice(&pair.key);
            self.keys.entry(key.clone()).or_insert_with(|| SampledKey {
                is_unique: almadia_kube::is_object(&pair.value),
                is_in_source: pair.version == 0,
                pair: KeyValue {
                    key,
                    value: value_digest(&pair.value),
                    ..pair
                },
            });
        }
        Ok(())
    }

    /// Compares the source's next version of a key. If both sides have the same revision, only its last one counts.
    fn compare(&mut self, theirs: &KeyValue, is_exact: bool, to_digest: fn(&[u8]) -> Bytes) {
        let Some(SampledKey {
            pair, is_in_source, ..
        }) = self.keys.get_mut(&theirs.key)
        else {
            return;
        };
        let is_match = match pair.version {
            0 => theirs.version == 0,
            _ if pair.mod_revision > self.revision => pair.create_revision == theirs.create_revision,
            _ => pair.mod_revision == theirs.mod_revision && pair.value == to_digest(&theirs.value),
        };
        *is_in_source = is_match || *is_in_source && !is_exact;
    }

    fn evidence(&self, excluded: &[Bytes]) -> SourceEvidence {
        let mut found = SourceEvidence::default();
        for (
            key,
            SampledKey {
                pair,
                is_unique,
                is_in_source,
            },
        ) in &self.keys
        {
            if pair.create_revision > self.revision || excluded.iter().any(|prefix| key.starts_with(prefix)) {
                continue;
            } else if !is_in_source {
                found.differing.push(key.clone());
            } else if pair.mod_revision > self.revision {
                found.rewritten_count += 1;
            } else if pair.version > 0 {
                found.identical_count += 1;
                found.has_unique_match |= is_unique;
            }
        }
        found
    }
}

fn value_digest(value: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, value).as_ref())
}
