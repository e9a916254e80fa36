//! Handles Jobs, whose status decides whether they run.

use almadia_archive::point::now_ms;
use almadia_client::error::CommandError;
use serde_json::Value;

use super::amend::Amendment;
use super::content::items;
use super::inventory::Entry;
use super::observed::FieldPath;
use super::planner::{Planner, WritePurpose};
use super::stalled::JOB_ADVICE;
use crate::history::parse_time;

/// The fields in which a Job records failed pods.
const FAILURE_FIELDS: [FieldPath; 4] = [
    &["status", "conditions"],
    &["status", "failed"],
    &["status", "failedIndexes"],
    &["status", "uncountedTerminatedPods", "failed"],
];

/// Adapts a Job that is written.
pub(super) fn amend<'a>(
    planner: &'a Planner,
    purpose: WritePurpose,
    entry: &Entry,
    amendment: &mut Amendment<'a>,
) -> Result<(), CommandError> {
    let job = entry.object()?;
    match (
        purpose,
        planner.earlier.get(&entry.key),
        planner.current.get(&entry.key),
    ) {
        (WritePurpose::Resume, Some(earlier), _) => {
            FAILURE_FIELDS
                .iter()
                .for_each(|path| amendment.copy(path, earlier));
            amendment
                .remarks
                .push("no longer counts its deleted pods as failed".to_owned());
            JOB_ADVICE.clone_into(&mut amendment.advice);
        }
        (WritePurpose::Restore | WritePurpose::Cancel, ..)
            if expiry_ms(&job).is_some_and(|time| time <= now_ms()) =>
        {
            amendment.objection =
                Some("it has finished, and its ttlSecondsAfterFinished has passed".to_owned());
        }
        (WritePurpose::Cancel, _, Some(current))
            if condition(&current.object()?, &["Complete"]).is_some() =>
        {
            amendment.copy(&["status"], current);
        }
        (WritePurpose::Restore, ..) if job["status"]["active"].as_u64() > Some(0) => {
            amendment
                .remarks
                .push("its unfinished work runs again".to_owned());
        }
        _ => {}
    }
    Ok(())
}

/// Whether the object is a Job that Kubernetes deletes some time after it has finished.
pub(super) fn has_ttl(entry: &Entry) -> Result<bool, CommandError> {
    Ok(entry.resource == "jobs" && entry.object()?["spec"]["ttlSecondsAfterFinished"].is_u64())
}

/// Whether the object is a Job that has counted pods as failed because the deletion of its namespace removed them.
pub(super) fn has_lost_pods(
    planner: &Planner,
    earlier: &Entry,
    current: &Entry,
) -> Result<bool, CommandError> {
    if earlier.resource != "jobs"
        || !planner.was_being_emptied(earlier)
        || planner.barred.contains_key(&earlier.key)
    {
        return Ok(false);
    }
    let (old, new) = (earlier.object()?, current.object()?);
    if failure_count(&new) <= failure_count(&old)
        || condition(&new, &["Complete", "SuccessCriteriaMet"]).is_some()
    {
        return Ok(false);
    }
    // A pod that fails by itself stays.
    for pod in planner.current.of("pods") {
        let is_own = pod
            .owners()
            .iter()
            .any(|owner| Some(&*owner.uid) == current.uid());
        if is_own && !pod.is_terminating() && pod.object()?["status"]["phase"] == "Failed" {
            return Ok(false);
        }
    }
    Ok(true)
}

fn failure_count(job: &Value) -> u64 {
    let uncounted = items(&job["status"]["uncountedTerminatedPods"]["failed"]).len() as u64;
    job["status"]["failed"]
        .as_u64()
        .unwrap_or(0)
        .saturating_add(uncounted)
}

/// The time at which Kubernetes deletes a finished Job.
fn expiry_ms(job: &Value) -> Option<u64> {
    let ttl_ms = job["spec"]["ttlSecondsAfterFinished"]
        .as_u64()?
        .saturating_mul(1000);
    let finished = condition(job, &["Complete", "Failed"])?["lastTransitionTime"].as_str();
    parse_time("lastTransitionTime", finished)
        .ok()??
        .time_ms(0)?
        .checked_add(ttl_ms)
}

fn condition<'a>(job: &'a Value, types: &[&str]) -> Option<&'a Value> {
    let mut conditions = items(&job["status"]["conditions"]).iter();
    conditions.find(|one| one["status"] == "True" && types.iter().any(|name| one["type"] == *name))
}
