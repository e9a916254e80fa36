//! Undoes changes to Kubernetes objects, whether they are selected by name or by key.
//!
//! `undo_point` finds the target revision, `graph` selects objects, `planner` chooses actions, `links` assigns UIDs,
//! `order` sorts the writes and `settle` applies them. Memory use depends on the object count, not on value sizes.

mod content;
mod deletion;
mod graph;
mod inventory;
mod links;
mod order;
mod planner;
mod readable;
mod round;
mod settle;
#[cfg(test)]
mod tests;
pub(super) mod undo_point;

use std::collections::BTreeSet;

use almadia_archive::point::RequestedPoint;
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::key_range::{KeyRange, prefix_range};
use almadia_kube::{Layout, Metadata};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::apply::is_denied;
use super::request::UndoRequest;
use super::revisions::visit_changes;
use super::spool::Spool;
use super::step::{UndoPolicy, UndoStep};
use super::{current_header, single};
use crate::source::{HistoryPoint, HistorySource};
use inventory::{Entry, Inventory, ObjectScope};
use planner::{Planner, WritePurpose};
use round::RestoreRound;

/// A note on what is not restored, printed with every namespace plan.
pub(super) const LIMITS: &str = "Only the objects come back. Volumes and load balancers that were really deleted are gone, a \
    Service IP or node port that was given to another Service now conflicts with it, and containers start anew.";

/// An object that the user selected by name.
#[derive(Clone, Debug)]
pub(super) struct NamedObject {
    pub key: Bytes,
    /// Whether its missing dependents are restored.
    pub has_dependents: bool,
    /// Whether only a deletion is undone, and never a change, as with `--kubernetes-namespace`.
    pub is_deletion_only: bool,
}

/// The objects that an undo targets.
#[derive(Clone)]
pub(super) enum UndoTarget {
    /// The objects in a range of keys.
    Keys(BTreeSet<Bytes>),
    Named(NamedObject),
}

/// The plan for Kubernetes objects, which is updated as the cluster changes.
pub(super) struct ObjectPlan {
    planner: Planner,
    /// The revision of the planner's current state.
    revision: i64,
    round: RestoreRound,
}

/// Returns the range that contains all of the API server's keys.
pub(super) fn registry(layout: &Layout) -> KeyRange {
    prefix_range(layout.prefix().as_bytes())
}

/// Returns whether to treat the pair as a Kubernetes object. Events are treated as ordinary leased keys.
pub(super) fn is_object(layout: &Layout, pair: &KeyValue) -> bool {
    pair.lease == 0
        && layout
            .parse(&pair.key)
            .is_some_and(|object| object.resource != "events")
        && (almadia_kube::is_object(&pair.value)
            || Metadata::parse(&pair.value).is_ok_and(|metadata| !metadata.uid.is_empty()))
}

impl UndoTarget {
    fn named_key(&self) -> Option<&Bytes> {
        match self {
            Self::Keys(_) => None,
            Self::Named(named) => Some(&named.key),
        }
    }

    /// Returns whether an existing object is reverted even without `--overwrite`.
    fn reverts(&self, earlier: &Entry, current: &Entry) -> bool {
        let may_be_marked = current.is_encrypted() && current.create_revision == earlier.create_revision;
        match self {
            Self::Keys(_) => true,
            Self::Named(named) => named.key == earlier.key && (!named.is_deletion_only || may_be_marked),
        }
    }
}

impl ObjectPlan {
    /// Plans restoring the objects to `point`.
    pub async fn new(
        source: &HistorySource<'_>,
        cluster: &Cluster,
        request: &UndoRequest<'_>,
        point: HistoryPoint,
        goal: UndoTarget,
        rules: UndoPolicy,
    ) -> Result<Self, CommandError> {
        let layout = request.layout.clone();
        let range = match current_header(cluster, &registry(&layout)).await {
            Err(error) if is_denied(&error) => request.range(),
            outcome => outcome.map(|_| registry(&layout))?,
        };
        let mut scope = ObjectScope {
            layout,
            range,
            namespaces: Some(BTreeSet::new()),
        };
        match &goal {
            UndoTarget::Keys(keys) => scope.widen(keys),
            UndoTarget::Named(named) => scope.widen([&named.key]),
        };
        let (mut planner, mut revision) = loop {
            let earlier = Inventory::load(source, point, &scope).await?;
            let (planned, revision) = load_live(cluster, &scope, rules.plan_revision).await?;
            let planner = Planner::new(goal.clone(), rules, earlier, planned);
            if !scope.widen(&planner.selected) {
                break (planner, revision);
            }
        };
        if goal
            .named_key()
            .is_some_and(|key| planner.earlier.get(key).is_none())
        {
            return Err(CommandError::failed(format!(
                "{} did not exist at revision {}; check the name and the namespace, or give another point with --to-time",
                request.describe(),
                point.revision
            )));
        }
        catch_up(cluster, &mut planner.current, &mut revision).await?;
        planner.barred = readable::retired(cluster, &planner, &request.common.assume_readable).await?;
        Ok(Self {
            round: RestoreRound::plan(&mut planner, revision)?,
            planner,
            revision,
        })
    }

    /// Returns the steps planned from the current state.
    pub fn steps(&mut self) -> &mut Spool<UndoStep> {
        &mut self.round.steps
    }

    /// Whether this run has created the object.
    pub fn has_restored(&self, key: &Bytes) -> bool {
        matches!(self.planner.written.get(key), Some((WritePurpose::Restore, _)))
    }

    async fn replan(&mut self, cluster: &Cluster) -> Result<(), CommandError> {
        self.refresh(cluster).await?;
        self.round = RestoreRound::plan(&mut self.planner, self.revision)?;
        Ok(())
    }

    /// Updates the current state. Returns whether an object that should stay was removed or marked for deletion.
    async fn refresh(&mut self, cluster: &Cluster) -> Result<bool, CommandError> {
        let planner = &mut self.planner;
        let changed = catch_up(cluster, &mut planner.current, &mut self.revision).await?;
        let should_stay = |key| {
            planner.doomed.contains(key)
                && planner
                    .earlier
                    .get(key)
                    .is_some_and(|entry| !entry.is_regenerated)
        };
        Ok(changed
            .iter()
            .any(|key| should_stay(key) && !planner.current.is_intact(key)))
    }
}

/// Reads the cluster at `revision`, or else at the current one if that is compacted. Returns the revision that it read.
async fn load_live(
    cluster: &Cluster,
    scope: &ObjectScope,
    revision: i64,
) -> Result<(Inventory, i64), CommandError> {
    let live = HistorySource::Live(cluster);
    let point = match live.resolve(RequestedPoint::Revision(revision), None).await {
        Ok(point) => point,
        Err(_) => live.latest().await?,
    };
    Ok((Inventory::load(&live, point, scope).await?, point.revision))
}

/// Applies the changes made since `revision` to the inventory. Returns the keys that may have changed.
async fn catch_up(
    cluster: &Cluster,
    state: &mut Inventory,
    revision: &mut i64,
) -> Result<Vec<Bytes>, CommandError> {
    let (range, mut changed) = (state.scope.range.clone(), Vec::new());
    let now = current_header(cluster, &single(&range.key)).await?.revision;
    let record = |pair: &KeyValue| {
        changed.push(Bytes::copy_from_slice(&pair.key));
        state.record(pair)
    };
    let outcome = visit_changes(&HistorySource::Live(cluster), &range, *revision + 1..=now, record).await;
    *revision = now;
    // After a compaction or a broken stream, the state is read again.
    if !matches!(outcome, Ok(true)) {
        changed.extend(state.entries.keys().cloned());
        (*state, *revision) = load_live(cluster, &state.scope, now).await?;
    }
    Ok(changed)
}
