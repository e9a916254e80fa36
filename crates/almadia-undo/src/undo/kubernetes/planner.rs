//! Decides what an undo does with each Kubernetes object.
//!
//! Controllers keep writing during an undo, so the plan is recomputed from the current state until it is empty.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use almadia_client::error::CommandError;
use almadia_kube::{DEFINITIONS, DecodeError, NAMESPACES};
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use super::amend::{Amendments, amendments};
use super::content::{self, field, is_finalized_by_controller};
use super::graph::OwnerGraph;
use super::immutable::{self, OnDifference};
use super::inventory::{CLAIMS, Entry, Inventory, VOLUMES};
use super::readable::CrdVersions;
use super::{UndoTarget, authors, helm, jobs, stalled};
use crate::undo::step::{
    CHANGED, CHANGED_AGAIN, CREATED_ADVICE, LOCK_ADVICE, LiveLeasePolicy, UndoAction, UndoPolicy, UndoStep,
};

const OVERWRITE_ADVICE: &str =
    "Existing objects that differ are kept; --overwrite gives them their earlier content.";
const ENCRYPTED_ADVICE: &str = "The owners of encrypted objects are unknown without --encryption-provider-config; \
    'almadia kube changes' prints a command that restores them with what was deleted at the same time.";
const ORPHAN_REASON: &str = "its owner is not restored";
const IMMUTABLE_ADVICE: &str = "Only a new object can have other immutable fields: delete the object with kubectl, and \
    undo again with this plan's --to-revision.";

/// Why an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePurpose {
    Restore,
    /// Cancels a deletion that is in progress.
    Cancel,
    Revert,
    /// Updates a surviving object's references to restored ones.
    Relink,
    /// Removes the failures that a deletion has caused from the status of a Job.
    Resume,
    /// Gives a workload a new UID, so that its controller creates pods again.
    Renew,
}

/// The planner's decision for one object.
pub(super) enum ObjectDecision<'a> {
    /// This version is written, once its references are adjusted.
    Write(WritePurpose, &'a Entry),
    Step(UndoStep),
}

/// The decisions by key. Objects with nothing to report are omitted.
pub(super) type ObjectDecisions<'a> = BTreeMap<&'a Bytes, ObjectDecision<'a>>;

impl ObjectDecision<'_> {
    /// Whether the object is written or deleted.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Write(..) => true,
            Self::Step(step) => step.is_write(),
        }
    }
}

/// The versions of one resource that are written.
pub(super) fn writes<'a>(verdicts: &ObjectDecisions<'a>, resource: &str) -> impl Iterator<Item = &'a Entry> {
    verdicts.values().filter_map(move |verdict| match verdict {
        ObjectDecision::Write(_, entry) if entry.resource == resource => Some(*entry),
        _ => None,
    })
}

/// The inputs from which a plan is computed.
pub(super) struct Planner {
    pub goal: UndoTarget,
    pub rules: UndoPolicy,
    /// The objects at the target revision, at planning time, and now.
    pub earlier: Inventory,
    pub planned: Inventory,
    pub current: Inventory,
    pub selected: BTreeSet<Bytes>,
    /// Objects affected by a deletion that began before planning. Deleting any other object is a conflict.
    pub doomed: BTreeSet<Bytes>,
    /// Maps every observed or assigned UID to its object's key.
    pub keys_by_uid: HashMap<String, Bytes>,
    /// The objects that this run has restored, with the purpose and revision of their last write.
    pub written: HashMap<Bytes, (WritePurpose, i64)>,
    /// The earlier objects, with the changes that this run made when it wrote them.
    intended: Inventory,
    /// The objects that must not be written, each with a step that gives the reason.
    pub barred: HashMap<Bytes, UndoStep>,
    /// Whether the history has shown which encrypted objects were deleted with the named one.
    knows_encrypted_dependents: bool,
}

impl Planner {
    /// Creates a planner and selects the objects to undo. The current state is initialized from `planned`.
    pub fn new(goal: UndoTarget, rules: UndoPolicy, earlier: Inventory, planned: Inventory) -> Self {
        let graph = OwnerGraph::new(&earlier, &planned);
        // An encrypted object does not show its deletion mark.
        let is_lost =
            |key: &&Bytes| !planned.is_intact(key) || planned.get(key).is_some_and(Entry::is_encrypted);
        let with_doomed = |selected: BTreeSet<Bytes>| {
            let doomed =
                graph.with_dependents(selected.iter().filter(is_lost).chain(goal.named_key()).cloned());
            (selected, doomed)
        };
        let (selected, doomed) = match &goal {
            UndoTarget::Keys(keys) => with_doomed(keys.clone()),
            UndoTarget::Named(named) => with_doomed(graph.select(&named.key, &planned, named.has_dependents)),
            UndoTarget::Interval(interval) => interval.select(&graph, [&earlier, &planned], rules),
        };
        let uids = earlier
            .iter()
            .filter_map(|entry| Some((entry.uid()?.to_owned(), entry.key.clone())));
        Self {
            keys_by_uid: uids.collect(),
            current: planned.clone(),
            written: HashMap::new(),
            intended: earlier.clone(),
            barred: HashMap::new(),
            knows_encrypted_dependents: false,
            goal,
            rules,
            earlier,
            planned,
            selected,
            doomed,
        }
    }

    /// Selects the encrypted objects that were deleted with the named one.
    pub fn add_encrypted_dependents(&mut self, keys: Vec<Bytes>) {
        if matches!(&self.goal, UndoTarget::Named(named) if named.has_dependents) {
            self.selected.extend(keys.iter().cloned());
            self.doomed.extend(keys);
            self.knows_encrypted_dependents = true;
        }
    }

    /// Adds the UIDs of the current objects to `keys_by_uid`.
    pub fn index_current_uids(&mut self) {
        let uids = self
            .current
            .iter()
            .filter_map(|entry| Some((entry.uid()?.to_owned(), entry.key.clone())));
        self.keys_by_uid.extend(uids);
    }

    /// Records that this run has applied a step.
    pub fn record_write(
        &mut self,
        step: &UndoStep,
        purpose: WritePurpose,
        revision: i64,
    ) -> Result<(), CommandError> {
        let key = Bytes::copy_from_slice(&step.key);
        if !matches!(purpose, WritePurpose::Relink | WritePurpose::Resume) {
            self.written.insert(key.clone(), (purpose, revision));
        } else if let Some((intended, current)) = self.intended.get(&key).zip(self.current.get(&key))
            && !content::is_same(&intended.value()?, &current.value()?)
        {
            // The object still differs from its earlier version.
            return Ok(());
        }
        if step.value.is_empty() {
            return Ok(());
        }
        self.intended.record(&KeyValue {
            key,
            value: step.value.clone(),
            version: 1,
            ..KeyValue::default()
        })
    }

    /// Decides the action for every selected object, and the changes to the versions that are written.
    pub fn verdicts(&self) -> Result<(ObjectDecisions<'_>, Amendments<'_>), CommandError> {
        let mut verdicts = ObjectDecisions::new();
        for key in &self.selected {
            let verdict = match (self.earlier.get(key), self.current.get(key)) {
                (None, None) => None,
                (None, Some(current)) => Some(ObjectDecision::Step(self.judge_created(current)?)),
                (Some(earlier), Some(current)) if !current.is_terminating() => {
                    self.judge_existing(earlier, current)?
                }
                // The restored Job has finished and expired.
                (Some(earlier), _)
                    if self.written.contains_key(key)
                        && !self.was_being_emptied(earlier)
                        && jobs::has_ttl(earlier)? =>
                {
                    None
                }
                (Some(earlier), current) => Some(self.judge_lost(earlier, current)?),
            };
            verdicts.extend(verdict.map(|verdict| (key, verdict)));
        }
        verdicts.extend(self.possible_dependents());
        loop {
            let (mut skipped, amendments) = (self.unsupported(&verdicts)?, amendments(self, &verdicts)?);
            for (key, amendment) in &amendments {
                if let Some(reason) = &amendment.objection {
                    skipped.insert(
                        key,
                        ObjectDecision::Step(UndoStep::new(key, UndoAction::Skip, reason)),
                    );
                }
            }
            if skipped.is_empty() {
                return Ok((verdicts, amendments));
            }
            verdicts.extend(skipped);
        }
    }

    /// The current objects of one resource that the plan neither writes nor deletes.
    pub fn untouched<'a>(
        &'a self,
        verdicts: &ObjectDecisions<'_>,
        resource: &str,
    ) -> impl Iterator<Item = &'a Entry> {
        self.current
            .of(resource)
            .filter(|entry| !verdicts.get(&entry.key).is_some_and(ObjectDecision::is_write))
    }

    /// Whether the object's namespace or definition was being deleted when the plan was made.
    pub fn was_being_emptied(&self, entry: &Entry) -> bool {
        entry
            .containers
            .iter()
            .any(|key| self.planned.get(key).is_some_and(Entry::is_terminating))
    }

    /// The version of an object that exists after the plan is applied, and is not being deleted.
    pub fn outcome<'a>(&'a self, verdicts: &ObjectDecisions<'a>, key: &Bytes) -> Option<&'a Entry> {
        match verdicts.get(key) {
            Some(ObjectDecision::Write(_, entry)) => Some(entry),
            Some(ObjectDecision::Step(step)) if step.is_write() => None,
            _ => self.current.get(key).filter(|entry| !entry.is_terminating()),
        }
    }

    /// Returns whether skipping the object is a failure, because the user selected it or this run already restored it.
    pub fn is_essential(&self, key: &Bytes) -> Result<bool, CommandError> {
        if let Some((interval, earlier)) = self.goal.interval().zip(self.earlier.get(key))
            && interval.contains(key)
            && !is_dispensable(earlier)?
        {
            return Ok(true);
        }
        let is_regenerated =
            self.selected.len() > 1 && self.earlier.get(key).is_some_and(|entry| entry.is_regenerated);
        Ok(self.goal.named_key() == Some(key) && !is_regenerated || self.written.contains_key(key))
    }

    /// Returns whether the step skips a dependent that nothing else brings back. For an orphan, its owner decides.
    pub fn leaves_missing(&self, step: &UndoStep) -> Result<bool, CommandError> {
        let is_skipped = step.action() == UndoAction::Skip && step.reason != ORPHAN_REASON;
        let Some(earlier) = self.earlier.get(&step.key).filter(|_| is_skipped) else {
            return Ok(false);
        };
        let is_wanted = match &self.goal {
            UndoTarget::Keys(_) => false,
            _ if self.selected.contains(&step.key) => true,
            // Of the possible owners of an encrypted object, only releases and custom resources usually have one.
            goal => {
                !helm::is_record(earlier)
                    && goal
                        .named_key()
                        .and_then(|key| self.earlier.get(key))
                        .is_some_and(|named| helm::is_record(named) || named.built_in_kind().is_none())
            }
        };
        Ok(is_wanted
            && !earlier.is_terminating()
            && !self.current.is_intact(&step.key)
            && !is_dispensable(earlier)?)
    }

    fn judge_created(&self, current: &Entry) -> Result<UndoStep, CommandError> {
        let key = &current.key;
        Ok(if !self.rules.deletes_created {
            UndoStep::new(key, UndoAction::Keep, "created since").advising(CREATED_ADVICE)
        } else if let Some(step) = self.protection(current) {
            step
        } else if let Some(interval) = self.goal.interval()
            && let Some(step) = interval.judge_created(self, current)?
        {
            step
        } else if self.has_changed(current)? {
            UndoStep::new(key, UndoAction::Conflict, CHANGED)
        } else {
            UndoStep {
                guard: current.mod_revision,
                frees_space: true,
                replaced_bytes: current.value()?.len() as u32,
                ..UndoStep::new(key, UndoAction::Delete, "")
            }
        })
    }

    /// Decides the action for an object that is missing, or whose `current` version is marked for deletion.
    fn judge_lost<'a>(
        &self,
        earlier: &'a Entry,
        current: Option<&'a Entry>,
    ) -> Result<ObjectDecision<'a>, CommandError> {
        let key = &earlier.key;
        let leave = |action, reason| Ok(ObjectDecision::Step(UndoStep::new(key, action, reason)));
        let is_mark_unwanted = match &self.goal {
            UndoTarget::Keys(keys) => current.is_none() || keys.len() == 1,
            UndoTarget::Named(named) => !self.earlier.is_intact(&named.key),
            UndoTarget::Interval(_) => false,
        };
        if let Some(step) = self
            .obstacle(earlier)
            .or_else(|| self.goal.interval()?.judge_lost(self, earlier))
        {
            return Ok(ObjectDecision::Step(step));
        }
        match current {
            _ if earlier.is_terminating() && !is_mark_unwanted => {
                leave(UndoAction::Skip, "it was already being deleted")
            }
            _ if !self.doomed.contains(key) => leave(UndoAction::Conflict, "deleted after the plan was made"),
            None => Ok(ObjectDecision::Write(WritePurpose::Restore, earlier)),
            Some(current)
                if current.resource == "pods" && field(&current.value()?, "/spec/nodeName").is_string() =>
            {
                leave(
                    UndoAction::Fail,
                    "its kubelet is stopping it; repeat the command when it is gone",
                )
            }
            Some(current)
                if irreversible(earlier, current)?.is_some() || is_bound_since(earlier, current)? =>
            {
                Ok(ObjectDecision::Write(WritePurpose::Cancel, current))
            }
            Some(_) => Ok(ObjectDecision::Write(WritePurpose::Cancel, earlier)),
        }
    }

    fn judge_existing<'a>(
        &self,
        earlier: &'a Entry,
        current: &'a Entry,
    ) -> Result<Option<ObjectDecision<'a>>, CommandError> {
        let (key, old, new) = (&earlier.key, earlier.value()?, current.value()?);
        let step = |action, reason: &str| UndoStep::new(key, action, reason);
        // A pass of the namespace controller that outlasts a cancellation ends by removing its finalizer.
        if earlier.resource == NAMESPACES
            && (is_finalized_by_controller(&old)
                || earlier.is_terminating() && self.written.contains_key(key))
            && !is_finalized_by_controller(&new)
            && field(&new, "/spec").is_object()
            && !self.barred.contains_key(key)
        {
            return Ok(Some(ObjectDecision::Write(WritePurpose::Cancel, earlier)));
        }
        if jobs::has_lost_pods(self, earlier, current)? {
            return Ok(Some(ObjectDecision::Write(WritePurpose::Resume, current)));
        }
        let is_same = content::is_same(&self.intended.get(key).unwrap_or(earlier).value()?, &new);
        // A revert comes first, and the next round renews the UID.
        if stalled::needs_new_uid(self, current) && (is_same || !self.rules.overwrites) {
            return Ok(Some(ObjectDecision::Write(WritePurpose::Renew, current)));
        }
        if let Some((purpose, revision)) = self.written.get(key) {
            // Controllers fill in restored objects and scale their dependents, which loses nothing.
            let is_edited = *purpose == WritePurpose::Revert
                && !current.is_encrypted()
                && current.owners().is_empty()
                && authors::is_edited(&old, &new);
            let is_lost =
                !is_same && !earlier.is_automatic() && (is_edited || current.create_revision > *revision);
            return Ok(is_lost.then(|| ObjectDecision::Step(step(UndoAction::Conflict, CHANGED_AGAIN))));
        }
        if let Some(interval) = self.goal.interval()
            && let Some(step) = interval.judge_existing(self, earlier, current)?
        {
            return Ok(Some(ObjectDecision::Step(step)));
        }
        let is_named = self.goal.named_key().is_some();
        Ok(Some(ObjectDecision::Step(if old == new && !is_named {
            return Ok(None);
        } else if old == new || is_same && is_named {
            step(UndoAction::Keep, "it exists")
        } else if is_same && !self.rules.overwrites {
            step(UndoAction::Keep, "only its status or bookkeeping differs").advising(OVERWRITE_ADVICE)
        } else if let Some(step) = self.obstacle(earlier) {
            step
        } else if !self.rules.overwrites && !self.goal.reverts(earlier, current) && !helm::is_marked(current)
        {
            let is_newcomer = self.planned.get(key).is_none() && earlier.uid() != current.uid();
            match is_newcomer && !earlier.is_automatic() && earlier.owners().is_empty() {
                true => step(UndoAction::Conflict, CHANGED),
                false => step(UndoAction::Keep, "it exists with other content").advising(OVERWRITE_ADVICE),
            }
        } else if let Some(step) = irreversible(earlier, current)? {
            step
        } else if self.has_changed(current)? {
            step(UndoAction::Conflict, CHANGED)
        } else {
            return Ok(Some(ObjectDecision::Write(WritePurpose::Revert, earlier)));
        })))
    }

    /// Returns whether the object has changed since planning, ignoring status updates.
    fn has_changed(&self, current: &Entry) -> Result<bool, CommandError> {
        match self
            .planned
            .get(&current.key)
            .filter(|planned| planned.mod_revision <= self.rules.plan_revision)
        {
            Some(planned) => Ok(!content::is_same(&planned.value()?, &current.value()?)),
            None => Ok(true),
        }
    }

    /// Returns the step to report if the object is protected from writes and deletion.
    fn protection(&self, entry: &Entry) -> Option<UndoStep> {
        let skip = |reason| UndoStep::new(&entry.key, UndoAction::Skip, reason);
        match &*entry.resource {
            "leases" if self.rules.live_leases == LiveLeasePolicy::Skip => {
                Some(skip("a Lease is left to its holder").advising(LOCK_ADVICE))
            }
            "ranges" | "ipaddresses" => Some(skip("the API server maintains it")),
            _ => self.barred.get(&entry.key).cloned(),
        }
    }

    /// Returns the step to report if the earlier version must not be restored.
    fn obstacle(&self, earlier: &Entry) -> Option<UndoStep> {
        let is_named = self.goal.named_key() == Some(&earlier.key);
        let reason = match &earlier.metadata {
            Ok(_) if earlier.is_regenerated => "it is left to its controller",
            Err(DecodeError::Encrypted { .. }) if earlier.resource == "pods" && !is_named => {
                "it is encrypted at rest, and may belong to a controller"
            }
            Ok(_) | Err(DecodeError::Encrypted { .. }) => return self.protection(earlier),
            Err(_) => "the API server could not decode it",
        };
        Some(UndoStep::new(&earlier.key, UndoAction::Skip, reason))
    }

    /// Skips objects whose namespace is missing, whose CRD is missing or incompatible, or whose owner was skipped.
    fn unsupported<'a>(
        &'a self,
        verdicts: &ObjectDecisions<'a>,
    ) -> Result<ObjectDecisions<'a>, CommandError> {
        let (mut skipped, mut definitions) = (ObjectDecisions::new(), HashMap::new());
        for (key, verdict) in verdicts {
            let ObjectDecision::Write(purpose, entry) = verdict else {
                continue;
            };
            let owners = entry
                .owners()
                .iter()
                .map(|owner| self.keys_by_uid.get(&owner.uid));
            let implicit = entry
                .implicit_owner
                .iter()
                .filter(|key| self.earlier.get(key).is_some());
            let mut owners = owners.chain(implicit.map(Some)).peekable();
            let is_skipped = |key| self.selected.contains(key) && self.outcome(verdicts, key).is_none();
            let is_orphan = owners.peek().is_some() && owners.all(|owner| owner.is_some_and(is_skipped));
            let mut reason =
                (is_orphan && *purpose != WritePurpose::Revert).then(|| ORPHAN_REASON.to_owned());
            for key in &entry.containers {
                let Some(former) = self.earlier.get(key).or(self.current.get(key)) else {
                    continue;
                };
                let what = if former.resource == NAMESPACES {
                    "namespace"
                } else {
                    "crd"
                };
                let Some(container) = self.outcome(verdicts, key) else {
                    reason = Some(format!("{what}/{} is deleted; undo that first", former.name));
                    continue;
                };
                if !definitions.contains_key(key) {
                    definitions.insert(key, CrdVersions::new(&container.value()?, &former.value()?));
                }
                reason = definitions[key]
                    .as_ref()
                    .and_then(|definition| definition.objection(entry))
                    .or(reason);
            }
            skipped.extend(reason.map(|reason| {
                (
                    *key,
                    ObjectDecision::Step(UndoStep::new(key, UndoAction::Skip, &reason)),
                )
            }));
        }
        Ok(skipped)
    }

    /// Lists missing objects with unreadable owner references, which may be dependents of the named object.
    fn possible_dependents(&self) -> impl Iterator<Item = (&Bytes, ObjectDecision<'_>)> {
        let has_dependents = !self.knows_encrypted_dependents
            && matches!(&self.goal, UndoTarget::Named(named) if named.has_dependents);
        let is_missing = |key| !self.selected.contains(key) && self.current.get(key).is_none();
        let suspects = self
            .earlier
            .iter()
            .filter(move |entry| has_dependents && entry.is_encrypted() && is_missing(&entry.key));
        suspects.map(|entry| {
            let step = UndoStep::new(
                &entry.key,
                UndoAction::Skip,
                "it is encrypted at rest, and may have been a dependent",
            );
            (&entry.key, ObjectDecision::Step(step.advising(ENCRYPTED_ADVICE)))
        })
    }
}

/// Whether the cluster is complete without this version, because a controller replaces it or has no more use for it.
pub(super) fn is_dispensable(entry: &Entry) -> Result<bool, CommandError> {
    Ok(entry.is_regenerated
        || almadia_kube::internal::is_routine_resource(&entry.resource)
        || entry.resource == "pods" && entry.is_encrypted()
        || jobs::has_ttl(entry)?)
}

/// Returns the step to report if the current version cannot be replaced by the earlier one.
fn irreversible(earlier: &Entry, current: &Entry) -> Result<Option<UndoStep>, CommandError> {
    let (old, new) = (earlier.value()?, current.value()?);
    if earlier.resource == DEFINITIONS
        && let Some(version) = CrdVersions::new(&old, &new).and_then(|definition| definition.missing_version)
    {
        let reason = format!("objects may be stored in the version {version}, which it lacked");
        return Ok(Some(UndoStep::new(&earlier.key, UndoAction::Fail, &reason)));
    }
    let Some(mut versions) = content::contents(&old, &new) else {
        return Ok(None);
    };
    // What is immutable can depend on the current status.
    let status = field(&new, "/status");
    versions
        .iter_mut()
        .for_each(|object| object["status"] = status.clone());
    let [refused, kept] = [OnDifference::Refuse, OnDifference::Keep]
        .map(|treatment| immutable::differences(earlier, &versions, treatment));
    let [old, new] = immutable::without(versions, &kept);
    let (action, fields) = match refused.is_empty() {
        false => (UndoAction::Fail, refused),
        true if old == new && !kept.is_empty() => (UndoAction::Skip, kept),
        true => return Ok(None),
    };
    let reason = format!("it now has another {}, which is immutable", fields.join(" and "));
    // Deleting one of these would destroy data.
    let holds_data = [CLAIMS, VOLUMES, DEFINITIONS].contains(&&*earlier.resource);
    let advice = if holds_data || action == UndoAction::Skip {
        ""
    } else {
        IMMUTABLE_ADVICE
    };
    Ok(Some(
        UndoStep::new(&earlier.key, action, &reason).advising(advice),
    ))
}

/// Whether a claim or a volume was bound after the earlier version.
fn is_bound_since(earlier: &Entry, current: &Entry) -> Result<bool, CommandError> {
    let pointer = match &*earlier.resource {
        CLAIMS => "/spec/volumeName",
        VOLUMES => "/spec/claimRef/uid",
        _ => return Ok(false),
    };
    let binding = field(&current.value()?, pointer);
    Ok(binding.is_string() && binding != field(&earlier.value()?, pointer))
}
