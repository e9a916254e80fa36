//! Groups changes into bursts: what one tool did without a pause.
//!
//! Kubernetes records no author for a deletion. A deletion therefore joins other deletions, or the writes of a tool
//! that manages the deleted object. In doubt, changes stay apart, because an undo names the deletions that it omits.

use std::collections::HashMap;

use almadia_client::error::CommandError;
use almadia_kube::internal::content_managers;
use serde_json::Value;

use super::scan::{ChangeAction, ChangeLog};
use crate::undo::kubernetes::uninstall::hook_events;

/// Maximum pause while Helm waits for a hook or a rollout: its default timeout. A longer pause ends the burst.
const HELM_PAUSE_MS_MAX: u64 = 300_000;
/// Maximum number of bursts that can still grow. At the limit, the one with the longest pause ends.
const OPEN_BURSTS_MAX: usize = 64;
/// The commands of kubectl that both write and delete objects.
const DELETING_COMMANDS: [&str; 2] = ["kubectl-client-side-apply", "kubectl-replace"];

#[derive(Default)]
pub(super) struct Burst {
    /// Ascending indexes into the log.
    pub members: Vec<usize>,
    /// The number of deletions that the members have caused, except for routine ones.
    pub dependent_count: usize,
    pub writer: Option<Box<str>>,
    /// The change from which a pause is measured.
    last: usize,
    /// The field managers of the last member's object; `None` if it is unreadable.
    managers: Option<Vec<String>>,
    is_helm_running: bool,
}

/// Returns the bursts of the selected changes, by their start.
pub(super) fn group(log: &mut ChangeLog, pause_ms: u64) -> Result<Vec<Burst>, CommandError> {
    let (mut bursts, mut open, mut by_member) = (
        Vec::<Burst>::new(),
        Vec::<usize>::new(),
        HashMap::<_, usize>::new(),
    );
    for at in 0..log.changes.len() {
        let change = &log.changes[at];
        if !change.is_selected || change.began_earlier {
            continue;
        }
        if let Some(index) = change.cause.and_then(|cause| by_member.get(&cause)) {
            let burst = &mut bursts[*index];
            burst.dependent_count += 1;
            // A tool that deletes a namespace and then its objects is still at work.
            if burst.pause_ms(log, at) < pause_ms {
                burst.last = at;
            }
            continue;
        }
        let object = log.object(at)?;
        let managers = (!object.is_null()).then(|| content_managers(&object));
        let found = open
            .iter()
            .rposition(|index| bursts[*index].admits(log, at, managers.as_deref(), pause_ms));
        let index = found.map_or(bursts.len(), |position| open.remove(position));
        bursts.extend(found.is_none().then(Burst::default));
        open.push(index);
        open.drain(..open.len().saturating_sub(OPEN_BURSTS_MAX));
        by_member.insert(at, index);
        let (burst, change) = (&mut bursts[index], &log.changes[at]);
        burst.members.push(at);
        burst.writer = burst.writer.take().or_else(|| change.writer.clone());
        burst.is_helm_running = is_helm_running(change.action, &object).unwrap_or(burst.is_helm_running);
        (burst.last, burst.managers) = (at, managers);
    }
    Ok(bursts)
}

impl Burst {
    fn pause_ms(&self, log: &ChangeLog, at: usize) -> u64 {
        match (&log.changes[self.last], &log.changes[at]) {
            (last, next) if last.time_ms == 0 => log.clock.elapsed_ms(last.revision, next.revision),
            (last, next) => next.time_ms.saturating_sub(last.time_ms),
        }
    }

    fn admits(&self, log: &ChangeLog, at: usize, managers: Option<&[String]>, pause_ms_max: u64) -> bool {
        let (last, next) = (&log.changes[self.last], &log.changes[at]);
        let is_same_tool = match (&self.writer, &next.writer) {
            (Some(own), Some(other)) => own == other,
            (Some(own), None) => may_have_made(own, next.action, managers),
            (None, Some(other)) => may_have_made(other, last.action, self.managers.as_deref()),
            (None, None) => managers.is_none() || self.managers.is_none(),
        };
        let is_repetition = last.writer.is_none() && next.writer.is_none() && last.action == next.action;
        match self.pause_ms(log, at) {
            pause_ms if pause_ms < pause_ms_max => is_same_tool || is_repetition,
            pause_ms => is_same_tool && self.is_helm_running && pause_ms < HELM_PAUSE_MS_MAX,
        }
    }
}

/// Whether a tool may be the author of a change to an object with these field managers.
fn may_have_made(tool: &str, action: ChangeAction, managers: Option<&[String]>) -> bool {
    let can_delete = !tool.starts_with("kubectl-") || DELETING_COMMANDS.contains(&tool);
    // An object without content, such as a service account, has no field manager.
    (can_delete || action != ChangeAction::Deleted)
        && managers.is_none_or(|names| names.is_empty() || names.iter().any(|name| name == tool))
}

/// Whether Helm will write again, if the change tells. An unreadable object may be the record that ends its work.
fn is_helm_running(action: ChangeAction, object: &Value) -> Option<bool> {
    let labels = &object["metadata"]["labels"];
    match labels["status"].as_str().filter(|_| labels["owner"] == "helm") {
        Some(status) => Some(
            action != ChangeAction::Deleted && (status.starts_with("pending") || status == "uninstalling"),
        ),
        None if object.is_null() => Some(false),
        None => (action == ChangeAction::Created && !hook_events(object).is_empty()).then_some(true),
    }
}
