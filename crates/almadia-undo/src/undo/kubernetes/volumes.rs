//! Binds claims to their volumes again, without taking a volume from another claim.

use almadia_client::error::CommandError;
use serde_json::Value;

use super::amend::Amendment;
use super::content::text;
use super::inventory::{CLAIMS, Entry, VOLUMES};
use super::observed::{BIND_COMPLETED, CLAIM_ANNOTATIONS};
use super::planner::{ObjectDecisions, Planner};

/// Adapts a claim that is written to the current state of its volume.
pub(super) fn amend_claim<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
    claim: &Entry,
    amendment: &mut Amendment<'_>,
) -> Result<(), CommandError> {
    let (name, current) = (volume_name(claim)?, planner.current.get(&claim.key));
    if name.is_empty() || current.map(volume_name).transpose()?.as_ref() == Some(&name) {
        return Ok(());
    }
    let key = planner.current.scope.key(VOLUMES, None, &name);
    match (
        planner.outcome(verdicts, &key),
        planner.current.get(&key),
        planner.earlier.get(&key),
    ) {
        (Some(_), Some(volume), _) => {
            let volume = volume.object()?;
            let [namespace, holder] = claim_of(&volume);
            if !holder.is_empty() && (Some(namespace), holder) != (claim.namespace.as_deref(), &claim.name) {
                amendment.objection = Some(format!(
                    "its volume {name} now belongs to the claim {namespace}/{holder}"
                ));
            } else if is_erased_on_release(&volume) && !holder.is_empty() {
                amendment.remarks.push(format!(
                    "the reclaim policy of its volume {name} may have erased the data"
                ));
            }
        }
        // With this annotation, the claim would be Lost until its volume is written.
        (Some(_), None, _) => amendment.set(BIND_COMPLETED, None),
        (None, _, Some(volume)) if !is_erased_on_release(&volume.object()?) => {
            amendment.objection = Some(format!("its volume pv/{name} is deleted; undo that first"));
        }
        (None, _, Some(_)) => {
            for path in CLAIM_ANNOTATIONS
                .into_iter()
                .chain([&["spec", "volumeName"][..], &["status"]])
            {
                amendment.set(path, None);
            }
            let loss = format!("its volume {name} was deleted with its data");
            amendment
                .remarks
                .push(format!("EMPTY: {loss}, so it needs a new volume"));
            amendment.objection = current.map(|_| loss);
        }
        (None, _, None) => {}
    }
    Ok(())
}

/// Skips a volume that Kubernetes would erase as soon as it is written.
pub(super) fn check_reclaim<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
    entry: &Entry,
    amendment: &mut Amendment<'_>,
) -> Result<(), CommandError> {
    let Ok(editor) = amendment.apply(entry)? else {
        return Ok(());
    };
    let volume = almadia_kube::decode(&editor.0).unwrap_or_default();
    if !is_erased_on_release(&volume) || volume["spec"]["claimRef"]["uid"].is_null() {
        return Ok(());
    }
    if planner.current.scope.is_unrestricted() && bound_claim(planner, verdicts, &volume)?.is_none() {
        amendment.objection = Some("its claim is gone, so its reclaim policy would erase it".to_owned());
    } else if planner.current.get(&entry.key).is_none() {
        amendment
            .remarks
            .push("its reclaim policy may have erased the data".to_owned());
    }
    Ok(())
}

/// Returns the claim that the volume names, if that claim names the volume too once the plan is applied.
pub(super) fn bound_claim<'a>(
    planner: &'a Planner,
    verdicts: &ObjectDecisions<'a>,
    volume: &Value,
) -> Result<Option<&'a Entry>, CommandError> {
    let [namespace, name] = claim_of(volume);
    let key = planner.current.scope.key(CLAIMS, Some(namespace), name);
    Ok(match planner.outcome(verdicts, &key) {
        Some(claim) if claim.is_encrypted() || volume["metadata"]["name"] == volume_name(claim)? => {
            Some(claim)
        }
        _ => None,
    })
}

/// The name of a claim's volume; empty if it has none.
pub(super) fn volume_name(claim: &Entry) -> Result<String, CommandError> {
    Ok(text(&claim.object()?["spec"]["volumeName"]).to_owned())
}

fn claim_of(volume: &Value) -> [&str; 2] {
    ["namespace", "name"].map(|name| text(&volume["spec"]["claimRef"][name]))
}

fn is_erased_on_release(volume: &Value) -> bool {
    matches!(
        text(&volume["spec"]["persistentVolumeReclaimPolicy"]),
        "Delete" | "Recycle"
    )
}
