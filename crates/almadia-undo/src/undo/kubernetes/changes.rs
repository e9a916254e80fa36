//! Describes an object's changes for a plan, without a Secret's values.

use std::collections::BTreeSet;

use almadia_client::error::CommandError;
use almadia_kube::{decode, field_managers};
use almadia_proto::almadia_v1::KeyChange;
use almadia_proto::message;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;
use serde_json::Value;

use super::deletion::{ObjectHistory, ObjectWrite};
use super::inventory::Entry;
use super::readable::is_decrypted;
use super::{content, observed};
use crate::history::diff::printable;
use crate::history::object::{ObjectDiff, ViewArguments};

/// Maximum number of recent changes listed. `kube history` shows the others.
const RECENT_CHANGES_MAX: usize = 5;
/// Maximum number of fields named for a change. The others are counted.
const FIELDS_MAX: usize = 3;

/// Returns the field managers whose changes a revert undoes, and the diff from the current version to `value`.
pub(super) fn revert_lines(
    earlier: &Entry,
    current: &Entry,
    value: &Bytes,
) -> Result<Vec<String>, CommandError> {
    // A Helm record contains the Secrets of its release, even if it is a ConfigMap.
    if super::helm::is_record(earlier) {
        return Ok(Vec::new());
    }
    // The lines are spooled with their step.
    if is_decrypted(earlier)? || is_decrypted(current)? {
        return Ok(vec![format!(
            "  (undoes {})",
            summary(&earlier.value()?, &current.value()?)
        )]);
    }
    let previous = current.pair()?;
    let mut lines = vec![format!(
        "  (undoes changes by {})",
        managers(&earlier.value()?, &previous.value)
    )];
    let kv = KeyValue {
        value: value.clone(),
        ..previous.clone()
    };
    let change = message!(KeyChange {
        kv: Some(kv),
        previous: Some(previous)
    });
    lines.extend(ObjectDiff::new(&change, ViewArguments::default()).lines);
    Ok(lines)
}

/// Names the fields that a write has changed, and its field managers.
pub(super) fn summary(old: &[u8], new: &[u8]) -> String {
    let Some([before, after]) = content::contents(old, new) else {
        return "unreadable change".to_owned();
    };
    let mut fields = Vec::new();
    collect_differences(&before, &after, "", &mut fields);
    if fields.len() > FIELDS_MAX {
        let rest = fields.split_off(FIELDS_MAX);
        fields.push(format!("and {} more", rest.len()));
    }
    format!(
        "{} by {}",
        printable(fields.join(", ").as_bytes()),
        managers(old, new)
    )
}

/// Lists the recent changes and deletions, unless `chosen` is the only one.
pub(super) fn recent(history: &ObjectHistory, chosen: &ObjectWrite) -> Vec<String> {
    let events = history.writes.iter().rev().filter(|write| {
        !write.summary.is_empty()
            && write
                .timeline
                .is_none_or(|number| chosen.timeline.is_none_or(|own| own == number))
    });
    let mut lines = Vec::from_iter(events.take(RECENT_CHANGES_MAX).map(|write| {
        let mark = if write.revision >= chosen.revision {
            '*'
        } else {
            ' '
        };
        format!("{mark} --to-revision {:<8} {}", write.revision - 1, write.summary)
    }));
    if lines.len() < 2 {
        return Vec::new();
    }
    let heading = "Recent changes, of which * is undone. If an earlier one was the mistake, add its flag:";
    lines.insert(0, heading.to_owned());
    lines
}

fn managers(old: &[u8], new: &[u8]) -> String {
    let [old, mut new] = [old, new].map(|value| decode(value).unwrap_or_default());
    if let Some(Value::Array(entries)) = new.pointer_mut("/metadata/managedFields") {
        entries.retain(|entry| entry["subresource"] != "status" && !observed::is_autoscaler(entry));
    }
    match field_managers(&old, &new).join(", ") {
        names if names.is_empty() => "an unknown field manager".to_owned(),
        names => format!("field manager {}", printable(names.as_bytes())),
    }
}

fn collect_differences(old: &Value, new: &Value, path: &str, found: &mut Vec<String>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(before), Value::Object(after)) => {
            for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
                collect_differences(&old[name], &new[name], &format!("{path}.{name}"), found);
            }
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            for (at, (old, new)) in before.iter().zip(after).enumerate() {
                collect_differences(old, new, &format!("{path}[{at}]"), found);
            }
        }
        _ => found.push(path.to_owned()),
    }
}
