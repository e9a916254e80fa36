//! Assigns new UIDs to restored owners, and updates all references to them.
//!
//! The garbage collector caches a deleted owner's UID in `absentOwnerCache` and never looks it up again, so it deletes
//! any dependent that refers to that UID, even if the owner has been restored. See `isDangling` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/garbagecollector/garbagecollector.go>.

use std::collections::{HashMap, HashSet};

use almadia_client::error::CommandError;
use almadia_kube::{DecodeError, NAMESPACES, OwnerReference};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;

use super::amend::{Amendment, Amendments};
use super::content::{self, ObjectEditor};
use super::inventory::{CLAIMS, Entry, VOLUMES};
use super::planner::{ObjectDecision, ObjectDecisions, Planner, WritePurpose};
use super::volumes;
use crate::undo::step::{UndoAction, UndoStep};

/// Resources that keep their UIDs: volumes are bound to claim UIDs, and signed tokens contain service account UIDs.
const PINNED_RESOURCES: [&str; 2] = [CLAIMS, "serviceaccounts"];

const RENEWED_ADVICE: &str =
    "Restored owners get new UIDs, because the garbage collector remembers the old ones as deleted.";
const RETAINED_ADVICE: &str = "Some owners keep their UIDs, because encrypted objects, volumes or tokens may refer to \
    them. Restart kube-controller-manager, so that its garbage collector forgets that they were deleted.";

/// The UIDs that objects will have once the plan is applied.
pub(super) struct UidAssignments<'a> {
    planner: &'a Planner,
    pub verdicts: ObjectDecisions<'a>,
    amendments: Amendments<'a>,
    /// The new UIDs by key.
    pub renewed: HashMap<&'a Bytes, String>,
    /// Restored objects that may be affected by a stale entry in the garbage collector's `absentOwnerCache`.
    pub retained: HashSet<&'a Bytes>,
}

impl<'a> UidAssignments<'a> {
    /// Assigns UIDs that are unique to this plan's `revision`, and adds writes to update surviving dependents.
    pub fn new(planner: &'a Planner, revision: i64) -> Result<Self, CommandError> {
        let (verdicts, amendments) = planner.verdicts()?;
        let mut links = Self {
            planner,
            verdicts,
            amendments,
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
            if let ObjectDecision::Write(WritePurpose::Renew, entry) = verdict {
                links.renewed.insert(key, new_uid(entry, revision));
            }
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
        links.relink()?;
        Ok(links)
    }

    /// Adds writes for the existing objects whose references are outdated.
    fn relink(&mut self) -> Result<(), CommandError> {
        // Without an outdated UID, no object needs to be decoded.
        let has_stale_uids = self.planner.keys_by_uid.iter().any(|(uid, key)| {
            (self.is_restored(key) || self.planner.selected.contains(key))
                && self.uid_of(key).is_some_and(|new| new != uid)
        });
        for current in self.planner.current.iter() {
            if let Some(version) = self.survivor(current, has_stale_uids)? {
                self.amendments
                    .entry(&current.key)
                    .or_default()
                    .keep_observed(version, current)?;
                self.verdicts
                    .insert(&current.key, ObjectDecision::Write(WritePurpose::Relink, version));
            }
        }
        Ok(())
    }

    /// Whether this run restores the object or cancels its deletion, or has done so.
    fn is_restored(&self, key: &Bytes) -> bool {
        match self.verdicts.get(key) {
            Some(ObjectDecision::Write(
                WritePurpose::Restore | WritePurpose::Cancel | WritePurpose::Renew,
                _,
            )) => true,
            _ => self
                .planner
                .written
                .get(key)
                .is_some_and(|(purpose, _)| *purpose != WritePurpose::Revert),
        }
    }

    /// Returns the key of the object that a UID in `holder` refers to, and its UID after the plan, if that is another one.
    fn successor(&self, holder: &Entry, uid: &str) -> Result<Option<(&'a Bytes, &str)>, CommandError> {
        let Some(key) = self.planner.keys_by_uid.get(uid) else {
            return Ok(None);
        };
        let Some(new) = self.uid_of(key).filter(|new| *new != uid) else {
            return Ok(None);
        };
        // A claim of the same name may have another volume.
        if holder.resource == VOLUMES
            && let volume = holder.object()?
            && volume["spec"]["claimRef"]["uid"] == uid
            && volumes::bound_claim(self.planner, &self.verdicts, &volume)?.is_none()
        {
            return Ok(None);
        }
        Ok(Some((key, new)))
    }

    /// Returns the version to write if the object's reference to a restored object is stale or was removed.
    fn survivor(&self, current: &'a Entry, has_stale_uids: bool) -> Result<Option<&'a Entry>, CommandError> {
        let (planner, key) = (self.planner, &current.key);
        let is_written = matches!(self.verdicts.get(key), Some(ObjectDecision::Write(..)));
        if is_written || planner.outcome(&self.verdicts, key).is_none() || planner.barred.contains_key(key) {
            return Ok(None);
        }
        let restored = |owner: &OwnerReference| {
            planner
                .keys_by_uid
                .get(&owner.uid)
                .filter(|key| self.is_restored(key))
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
        if !has_stale_uids {
            return Ok(None);
        }
        for uid in current.uids()? {
            if let Some((target, _)) = self.successor(current, uid)?
                && target != key
                && (self.is_restored(target)
                    || current.resource == VOLUMES && planner.selected.contains(target))
            {
                return Ok(Some(current));
            }
        }
        Ok(None)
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
    fn is_absent(&self, holder: &Entry, owner: &OwnerReference) -> bool {
        let (planner, scope) = (self.planner, &self.planner.current.scope);
        let exists = |key| planner.outcome(&self.verdicts, key).is_some();
        let may_be_it =
            |entry: &'a Entry| entry.is_encrypted() && entry.name == owner.name && exists(&entry.key);
        match planner.keys_by_uid.get(&owner.uid) {
            Some(key) => !exists(key),
            None => {
                scope.is_unrestricted()
                    && scope.includes_owner(holder, owner)
                    && !planner.earlier.iter().any(may_be_it)
            }
        }
    }

    /// The step that writes this version of an object.
    pub fn step(&self, purpose: WritePurpose, entry: &Entry) -> Result<UndoStep, CommandError> {
        let (key, current) = (&entry.key, self.planner.current.get(&entry.key));
        let absent = Vec::from_iter(entry.owners().iter().filter(|owner| self.is_absent(entry, owner)));
        let (unchanged, uids) = (Amendment::default(), self.replacements(entry)?);
        let amendment = self.amendments.get(key).unwrap_or(&unchanged);
        let value = match amendment
            .apply(entry)?
            .and_then(|editor| self.rewrite(editor, entry, &absent, &uids))
        {
            Ok(value) => value,
            Err(error) => {
                return Ok(UndoStep::new(
                    key,
                    UndoAction::Fail,
                    &format!("cannot edit it: {error}"),
                ));
            }
        };
        let relinked = match entry.owners() {
            [] => "links it to the restored object",
            _ => "links it to its restored owner",
        };
        let remarks = [
            (purpose == WritePurpose::Cancel, "cancels its deletion"),
            (purpose == WritePurpose::Relink, relinked),
            (
                purpose != WritePurpose::Cancel && entry.is_terminating(),
                "without its deletion mark",
            ),
            (self.renewed.contains_key(key), "with a new UID"),
            (
                purpose == WritePurpose::Renew,
                "so that its controller creates pods again",
            ),
            (
                self.is_token_void(entry, &uids),
                "gets a new token because its account was created again",
            ),
        ];
        let remarks = remarks
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| text.to_owned())
            .chain(amendment.remarks.iter().cloned());
        let lost = absent
            .iter()
            .map(|owner| format!("without its owner {}/{}, which is gone", owner.kind, owner.name));
        let advice = self.advice(entry, amendment);
        let action = if current.is_some() {
            UndoAction::Revert
        } else {
            UndoAction::Restore
        };
        let replaced = current.map(Entry::value).transpose()?.unwrap_or_default().len();
        Ok(UndoStep {
            frees_space: value.len() < replaced
                && purpose == WritePurpose::Revert
                && entry.owners().is_empty(),
            replaced_bytes: replaced as u32,
            guard: current.map_or(0, |current| current.mod_revision),
            value,
            ..UndoStep::new(key, action, &Vec::from_iter(remarks.chain(lost)).join(", ")).advising(advice)
        })
    }

    fn advice<'b>(&self, entry: &Entry, amendment: &'b Amendment<'_>) -> &'b str {
        let (key, current) = (&entry.key, self.planner.current.get(&entry.key));
        match self.retained.contains(key) {
            true => RETAINED_ADVICE,
            false if !amendment.advice.is_empty() => &amendment.advice,
            false if self.renewed.contains_key(key) && current.is_none() && entry.resource != "pods" => {
                RENEWED_ADVICE
            }
            false => "",
        }
    }

    /// Maps the outdated UIDs in a version to those after the plan.
    fn replacements<'b>(&'b self, entry: &'b Entry) -> Result<HashMap<&'b str, &'b str>, CommandError> {
        // A revert takes some fields from the current version.
        let (mut uids, current) = (HashMap::new(), self.planner.current.get(&entry.key));
        for version in current.into_iter().chain([entry]) {
            for uid in version.uids()? {
                uids.extend(self.successor(version, uid)?.map(|(_, new)| (&**uid, new)));
            }
        }
        // An object always follows its own key, even if another object has the same UID.
        uids.extend(entry.uid().zip(self.uid_of(&entry.key)));
        uids.retain(|old, new| old != new);
        Ok(uids)
    }

    /// Whether the object is a token that was signed for an earlier UID of its service account.
    fn is_token_void(&self, entry: &Entry, uids: &HashMap<&str, &str>) -> bool {
        let account = entry
            .implicit_owner
            .as_ref()
            .filter(|_| entry.resource == "secrets");
        account.is_some()
            && uids
                .keys()
                .any(|uid| self.planner.keys_by_uid.get(*uid) == account)
    }

    fn rewrite(
        &self,
        mut editor: ObjectEditor,
        entry: &Entry,
        absent: &[&OwnerReference],
        uids: &HashMap<&str, &str>,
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
        if !uids.is_empty() {
            editor.replace_uids(uids)?;
        }
        if self.is_token_void(entry, uids) {
            // The token controller fills in a missing token.
            editor.set(&["data", "token"], None)?;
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
