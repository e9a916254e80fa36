//! Hides the parts of an object that a diff does not show by default.

use serde_json::Value;

use crate::encoding::take;

/// The fields that the API server and the controllers maintain.
pub(crate) const SERVER_FIELDS: [&str; 8] = [
    "/status",
    "/metadata/creationTimestamp",
    "/metadata/deletionGracePeriodSeconds",
    "/metadata/generation",
    "/metadata/managedFields",
    "/metadata/resourceVersion",
    "/metadata/selfLink",
    "/metadata/uid",
];

/// Annotations that only duplicate or count other changes.
const BOOKKEEPING_ANNOTATIONS: [&str; 4] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "endpoints.kubernetes.io/last-change-trigger-time",
];

/// The fields of a Secret that are not redacted.
const PUBLIC_FIELDS: [&str; 5] = ["apiVersion", "immutable", "kind", "metadata", "type"];

/// Removes the status, and the metadata that changes as a side effect. Keeps `deletionTimestamp`.
pub fn hide_bookkeeping(object: &mut Value) {
    for pointer in SERVER_FIELDS {
        take(object, pointer);
    }
    remove_entries(object, "/metadata/annotations", &BOOKKEEPING_ANNOTATIONS);
}

/// Replaces the values in two versions of a Secret with placeholders that reveal only whether they differ. A missing
/// version is `null`. Annotations are hidden too, because kubectl and other tools copy the whole Secret into one.
pub fn hide_secrets(old: &mut Value, new: &mut Value) {
    hide_values(new, old);
    hide_values(old, &Value::Null);
}

/// Removes entries from the map at `pointer`, and then the map if it is empty.
pub(crate) fn remove_entries(object: &mut Value, pointer: &str, keys: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(pointer) {
        map.retain(|key, _| !keys.contains(&key.as_str()));
        if map.is_empty() {
            take(object, pointer);
        }
    }
}

fn hide_values(secret: &mut Value, before: &Value) {
    let fields = secret.as_object_mut().into_iter().flatten();
    for (name, value) in fields.filter(|(name, _)| !PUBLIC_FIELDS.contains(&name.as_str())) {
        hide(value, &before[name]);
    }
    if let Some(annotations) = secret.pointer_mut("/metadata/annotations") {
        hide(annotations, &before["metadata"]["annotations"]);
    }
}

fn hide(value: &mut Value, before: &Value) {
    match value {
        Value::Object(map) => map.iter_mut().for_each(|(key, value)| hide(value, &before[key])),
        _ if before.is_null() || before == value => *value = "(hidden)".into(),
        _ => *value = "(hidden, changed)".into(),
    }
}
