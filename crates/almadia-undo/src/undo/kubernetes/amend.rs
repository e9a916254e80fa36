//! Adapts earlier versions to the current cluster, or skips those that do not fit.

use std::collections::HashMap;

use almadia_client::error::CommandError;
use almadia_kube::DecodeError;
use bytes::Bytes;
use serde_json::Value;

use super::content::{self, ObjectEditor, at};
use super::immutable::{self, OnDifference};
use super::inventory::{CLAIMS, Entry, SERVICES, VOLUMES};
use super::planner::{ObjectDecision, ObjectDecisions, Planner, WritePurpose};
use super::{addresses, authors, exclusive, helm, jobs, observed, volumes};
use crate::undo::shell_word;

/// The changes to one version before it is written.
#[derive(Default)]
pub(super) struct Amendment<'a> {
    copies: Vec<(Vec<String>, &'a Entry)>,
    edits: Vec<(Vec<String>, Option<Value>)>,
    /// What the user must know about the result.
    pub remarks: Vec<String>,
    pub advice: String,
    /// The reason why the object must not be written.
    pub objection: Option<String>,
}

/// The amendments by key.
pub(super) type Amendments<'a> = HashMap<&'a Bytes, Amendment<'a>>;

impl<'a> Amendment<'a> {
    /// Sets a field, or removes it.
    pub fn set(&mut self, path: &[&str], value: Option<Value>) {
        self.edits
            .push((path.iter().map(|name| (*name).to_owned()).collect(), value));
    }

    /// Takes a field from another version.
    pub fn copy(&mut self, path: &[&'static str], source: &'a Entry) {
        self.copies
            .push((path.iter().map(|name| (*name).to_owned()).collect(), source));
    }

    /// Keeps what controllers have written since `earlier`.
    pub fn keep_observed(&mut self, earlier: &Entry, current: &'a Entry) -> Result<(), CommandError> {
        let (old, new) = (earlier.object()?, current.object()?);
        if old.is_null() || new.is_null() {
            return Ok(());
        }
        for path in observed::fields(&old, &new) {
            self.copy(path, current);
            if path == observed::REPLICAS {
                self.remarks
                    .push(format!("keeps the autoscaler's replicas: {}", at(&new, path)));
            }
        }
        Ok(())
    }

    fn keep_immutable(&mut self, earlier: &Entry, current: &'a Entry) -> Result<(), CommandError> {
        let versions = [earlier.object()?, current.object()?];
        let kept = immutable::differences(earlier, &versions, OnDifference::Keep);
        if !kept.is_empty() && !versions.contains(&Value::Null) {
            kept.iter()
                .for_each(|field| self.copy(&immutable::path(field), current));
            self.remarks
                .push(format!("keeps the immutable {}", kept.join(" and ")));
        }
        Ok(())
    }

    /// Returns the changed version. The inner error concerns only this object.
    pub fn apply(&self, entry: &Entry) -> Result<Result<ObjectEditor, DecodeError>, CommandError> {
        let mut editor = ObjectEditor(entry.value()?);
        for (path, source) in &self.copies {
            if let Err(error) =
                editor.copy(&Vec::from_iter(path.iter().map(String::as_str)), &source.value()?)
            {
                return Ok(Err(error));
            }
        }
        let outcome = self.edits.iter().try_for_each(|(path, value)| {
            editor.set(&Vec::from_iter(path.iter().map(String::as_str)), value.clone())
        });
        Ok(outcome.map(|()| editor))
    }
}

/// Returns the amendments for all writes.
pub(super) fn amendments<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
) -> Result<Amendments<'a>, CommandError> {
    let (mut amendments, records) = (Amendments::new(), helm::last_records(&planner.earlier));
    for (key, verdict) in verdicts {
        let ObjectDecision::Write(purpose, entry) = verdict else {
            continue;
        };
        let amendment = amendments.entry(*key).or_default();
        if let (WritePurpose::Revert, Some(current)) = (purpose, planner.current.get(key)) {
            amendment.keep_observed(entry, current)?;
            if planner
                .goal
                .interval()
                .is_some_and(|interval| !interval.includes_routine)
            {
                let fields = authors::differences(&entry.value()?, &current.value()?)
                    .into_iter()
                    .flatten();
                amendment.copies.extend(
                    fields
                        .filter(|field| field.is_by_controller)
                        .map(|field| (field.path, current)),
                );
            }
            // Without a difference in content, --overwrite has asked for the earlier status and finalizers.
            if content::is_same(&entry.value()?, &current.value()?) {
                amendment
                    .copies
                    .retain(|(path, _)| path[..] != ["status"] && path[1..] != ["finalizers"]);
            }
        }
        if let Some(current) = planner.current.get(key) {
            amendment.keep_immutable(entry, current)?;
        }
        match (&*entry.resource, purpose) {
            ("jobs", _) => jobs::amend(planner, *purpose, entry, amendment)?,
            (_, WritePurpose::Cancel) => {}
            (CLAIMS, _) => volumes::amend_claim(planner, verdicts, entry, amendment)?,
            (VOLUMES, _) => volumes::check_reclaim(planner, verdicts, entry, amendment)?,
            ("pods" | "ingress" | SERVICES, WritePurpose::Restore) => clear_status(entry, amendment)?,
            ("statefulsets", WritePurpose::Revert) => warn_of_stuck_rollout(planner, entry, amendment)?,
            _ => {}
        }
        if let Some(role) = &entry.release
            && records.get(&role.release).is_some_and(|record| {
                helm::is_marked(record) && planner.outcome(verdicts, &record.key).is_none_or(helm::is_marked)
            })
        {
            let [name, namespace] =
                [&role.release.name, &role.release.namespace].map(|word| shell_word(word.as_bytes()));
            amendment.advice = format!(
                "The Helm release stays uninstalled; 'almadia kube undo release/{name} -n {namespace}' restores it."
            );
        }
    }
    exclusive::check(planner, verdicts, &mut amendments)?;
    addresses::assign(planner, verdicts, &mut amendments)?;
    Ok(amendments)
}

/// Removes the addresses and the readiness of a pod or a load balancer that no longer exists. They would attract traffic.
fn clear_status(entry: &Entry, amendment: &mut Amendment<'_>) -> Result<(), CommandError> {
    let status = &entry.object()?["status"];
    if !status["loadBalancer"]["ingress"].is_null() {
        amendment.set(&["status", "loadBalancer", "ingress"], None);
        amendment
            .remarks
            .push("its load balancer may get another address".to_owned());
    }
    // A finished pod keeps its status, so that it does not run again.
    if matches!(status["phase"].as_str(), Some("Pending" | "Running" | "Unknown")) {
        let names = status.as_object().into_iter().flat_map(|fields| fields.keys());
        names
            .filter(|name| *name != "qosClass")
            .for_each(|name| amendment.set(&["status", name], None));
        amendment.set(&["status", "phase"], Some("Pending".into()));
    }
    Ok(())
}

/// A StatefulSet does not replace a pod that is not ready, even if its template is reverted:
/// <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#forced-rollback>.
fn warn_of_stuck_rollout(
    planner: &Planner,
    entry: &Entry,
    amendment: &mut Amendment<'_>,
) -> Result<(), CommandError> {
    if let Some(current) = planner.current.get(&entry.key)
        && current.object()?["spec"]["template"] != entry.object()?["spec"]["template"]
    {
        amendment
            .remarks
            .push("if a pod of the undone template is not ready, delete that pod".to_owned());
    }
    Ok(())
}
