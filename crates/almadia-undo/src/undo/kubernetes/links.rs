//! Assigns new UIDs to restored owners, and updates their dependents' owner references.
//!
//! The garbage collector caches a deleted owner's UID in `absentOwnerCache` and never looks it up again, so it deletes
//! any dependent that refers to that UID, even if the owner has been restored. See `isDangling` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/garbagecollector/garbagecollector.go>.

use std::collections::{HashMap, HashSet};

use almadia_client::error::CommandError;
use almadia_kube::{DecodeError, NAMESPACES, OwnerReference};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;

use super::content::{self, ObjectEditor};
use super::inventory::Entry;
use super::planner::{ObjectDecision, ObjectDecisions, Planner, WritePurpose};
use crate::undo::step::{UndoAction, UndoStep};

/// Resources that keep their UIDs: volumes are bound to claim UIDs, and signed tokens contain service account UIDs.
const PINNED_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "serviceaccounts"];

const RENEWED_ADVICE: &str =
    "Restored owners get new UIDs, because the garbage collector remembers the old ones as deleted.";
const RETAINED_ADVICE: &str = "Some owners keep their UIDs, because encrypted objects, volumes or tokens may refer to \
    them. Restart kube-controller-manager, so that its garbage collector forgets that they were deleted.";

/// The UIDs that objects will have once the plan is applied.
pub(super) struct UidAssignments<'a> {
    planner: &'a Planner,
    pub verdicts: ObjectDecisions<'a>,
    /// The new UIDs by key.
    pub renewed: HashMap<&'a Bytes, String>,
    /// Restored objects that may be affected by a stale entry in the garbage collector's `absentOwnerCache`.
    pub retained: HashSet<&'a Bytes>,
}

impl<'a> UidAssignments<'a> {
    /// Assigns UIDs that are unique to this plan's `revision`, and adds writes to update surviving dependents.
    pub fn new(planner: &'a Planner, revision: i64) -> Result<Self, CommandError> {
        let mut links = Self {
            planner,
            verdicts: planner.verdicts()?,
            renewed: HashMap::new(),
            retained: HashSet::new(),
        };
        let references = planner
            .earlier
            .iter()
            .chain(planner.current.iter())
            .flat_map(Entry::owners);
        let owners: HashSet<_> = references
            .filter_map(|owner| planner.keys_by_uid.get(&owner.uid))
            .collect();
        let encrypted = planner
            .earlier
            .iter()
            .filter(|entry| entry.is_encrypted() && entry.resource != NAMESPACES);
        let is_retired = |entry: &Entry| {
            planner
                .barred
                .get(&entry.key)
                .is_some_and(|step| step.action() == UndoAction::Skip)
        };
        let opaque: HashSet<_> = encrypted
            .filter(|entry| !is_retired(entry))
            .map(|entry| &entry.namespace)
            .collect();
        for (key, verdict) in &links.verdicts {
            let ObjectDecision::Write(WritePurpose::Restore, entry) = verdict else {
                continue;
            };
            let is_pinned = PINNED_RESOURCES.contains(&&*entry.resource)
                || opaque.contains(&entry.namespace)
                || entry.namespace.is_none() && !opaque.is_empty();
            // A kubelet, too, remembers the UID of a pod that it has stopped.
            if entry.uid().is_some() && (entry.resource == "pods" || owners.contains(key) && !is_pinned) {
                links.renewed.insert(key, new_uid(entry, revision));
            } else if owners.contains(key) || entry.is_encrypted() && planner.selected.len() > 1 {
                links.retained.insert(key);
            }
        }
        for current in planner.current.iter() {
            if let Some(version) = links.survivor(current)? {
                links
                    .verdicts
                    .insert(&current.key, ObjectDecision::Write(WritePurpose::Relink, version));
            }
        }
        Ok(links)
    }

    /// Returns the version to write if the object's reference to a restored owner is stale or was removed.
    fn survivor(&self, current: &'a Entry) -> Result<Option<&'a Entry>, CommandError> {
        let (planner, key) = (self.planner, &current.key);
        let is_written = matches!(self.verdicts.get(key), Some(ObjectDecision::Write(..)));
        if is_written || planner.outcome(&self.verdicts, key).is_none() || planner.barred.contains_key(key) {
            return Ok(None);
        }
        let restored = |owner: &OwnerReference| {
            planner
                .keys_by_uid
                .get(&owner.uid)
                .filter(|key| match self.verdicts.get(key) {
                    Some(ObjectDecision::Write(WritePurpose::Restore | WritePurpose::Cancel, _)) => true,
                    _ => planner
                        .written
                        .get(*key)
                        .is_some_and(|(purpose, _)| *purpose != WritePurpose::Revert),
                })
        };
        // The collector removes the reference from a dependent that has another owner, or that is orphaned.
        let is_dropped = |key| !current.owners().iter().any(|owner| restored(owner) == Some(key));
        if let Some(earlier) = planner.earlier.get(key)
            && !earlier.is_regenerated
            && earlier.owners().len() > current.owners().len()
            && earlier
                .owners()
                .iter()
                .filter_map(restored)
                .any(|key| is_dropped(key) && self.uid_of(key).is_some())
            && content::is_same(&earlier.value()?, &current.value()?)
        {
            return Ok(Some(earlier));
        }
        let is_outdated = |owner: &OwnerReference| {
            restored(owner)
                .and_then(|key| self.uid_of(key))
                .is_some_and(|uid| uid != owner.uid)
        };
        Ok(current.owners().iter().any(is_outdated).then_some(current))
    }

    /// Returns the object's UID once the plan is applied. Existing objects always keep their UIDs.
    fn uid_of(&self, key: &Bytes) -> Option<&str> {
        let outcome = self.planner.outcome(&self.verdicts, key)?;
        let existing = self.planner.current.get(key).and_then(Entry::uid);
        self.renewed
            .get(key)
            .map(String::as_str)
            .or(existing)
            .or(outcome.uid())
    }

    /// Whether the owner is known to be missing after the plan.
    fn is_absent(&self, owner: &OwnerReference) -> bool {
        let (planner, scope) = (self.planner, &self.planner.current.scope);
        let exists = |key| planner.outcome(&self.verdicts, key).is_some();
        let may_be_it =
            |entry: &'a Entry| entry.is_encrypted() && entry.name == owner.name && exists(&entry.key);
        match planner.keys_by_uid.get(&owner.uid) {
            Some(key) => !exists(key),
            None => scope.range == super::registry(&scope.layout) && !planner.earlier.iter().any(may_be_it),
        }
    }

    /// The step that writes this version of an object.
    pub fn step(&self, purpose: WritePurpose, entry: &Entry) -> Result<UndoStep, CommandError> {
        let (key, current) = (&entry.key, self.planner.current.get(&entry.key));
        let absent = Vec::from_iter(entry.owners().iter().filter(|owner| self.is_absent(owner)));
        let value = match self.rewrite(ObjectEditor(entry.value()?), entry, &absent) {
            Ok(value) => value,
            Err(error) => {
                return Ok(UndoStep::new(
                    key,
                    UndoAction::Fail,
                    &format!("cannot edit it: {error}"),
                ));
            }
        };
        let remarks = [
            (purpose == WritePurpose::Cancel, "cancels its deletion"),
            (purpose == WritePurpose::Relink, "links it to its restored owner"),
            (
                purpose != WritePurpose::Cancel && entry.is_terminating(),
                "without its deletion mark",
            ),
            (self.renewed.contains_key(key), "with a new UID"),
        ];
        let remarks = remarks
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| text.to_owned());
        let lost = absent
            .iter()
            .map(|owner| format!("without its owner {}/{}, which is gone", owner.kind, owner.name));
        let advice = match self.retained.contains(key) {
            true => RETAINED_ADVICE,
            false if self.renewed.contains_key(key) && entry.resource != "pods" => RENEWED_ADVICE,
            false => "",
        };
        let action = if current.is_some() {
            UndoAction::Revert
        } else {
            UndoAction::Restore
        };
        let shrinks = current
            .map(Entry::value)
            .transpose()?
            .is_some_and(|current| value.len() < current.len());
        Ok(UndoStep {
            frees_space: shrinks && purpose == WritePurpose::Revert && entry.owners().is_empty(),
            guard: current.map_or(0, |current| current.mod_revision),
            value,
            ..UndoStep::new(key, action, &Vec::from_iter(remarks.chain(lost)).join(", ")).advising(advice)
        })
    }

    fn rewrite(
        &self,
        mut editor: ObjectEditor,
        entry: &Entry,
        absent: &[&OwnerReference],
    ) -> Result<Bytes, DecodeError> {
        let Ok(metadata) = &entry.metadata else {
            return Ok(editor.0);
        };
        if metadata.is_terminating {
            editor.unmark(&entry.resource)?;
        }
        if !absent.is_empty() {
            editor.remove_items(["metadata", "ownerReferences"], |item| {
                absent.iter().any(|owner| item["uid"] == owner.uid)
            })?;
        }
        let owners = metadata
            .owners
            .iter()
            .filter_map(|owner| Some((&owner.uid, self.planner.keys_by_uid.get(&owner.uid)?)));
        let uids = owners
            .chain([(&metadata.uid, &entry.key)])
            .filter_map(|(old, key)| Some((&**old, self.uid_of(key)?)));
        let uids: HashMap<_, _> = uids.filter(|(old, new)| old != new).collect();
        if !uids.is_empty() {
            editor.replace_uids(&uids)?;
        }
        // Many controllers ignore an update unless the generation grows.
        if let Some(current) = self.planner.current.get(&entry.key)
            && let Ok(now) = &current.metadata
            && now.generation > 0
            && !std::ptr::eq(current, entry)
        {
            let generation = now.generation.max(metadata.generation).saturating_add(1);
            editor.set(&["metadata", "generation"], Some(generation.into()))?;
        }
        Ok(editor.0)
    }
}

/// Derives a new UID from the old one, formatted as a version 4 UUID.
fn new_uid(entry: &Entry, revision: i64) -> String {
    let hash = digest(
        &SHA256,
        format!("{}/{revision}", entry.uid().unwrap_or_default()).as_bytes(),
    );
    let hex = String::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}")));
    format!(
        "{}-{}-4{}-8{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..15],
        &hex[15..18],
        &hex[18..30]
    )
}
