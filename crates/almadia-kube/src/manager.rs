//! Infers from `managedFields` which client has made a change.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::encoding::{items, text};

/// Returns the field managers that wrote `new`, such as `kubectl-edit`. `old` is `null` for a creation. The result is
/// empty if `managedFields` is inconclusive, as after an update that only removes fields.
pub fn field_managers(old: &Value, new: &Value) -> Vec<String> {
    let [before, after] = [old, new].map(|object| items(&object["metadata"]["managedFields"]));
    // The entries of other managers change too when they lose fields, but they keep their time.
    let stamp = ["manager", "operation", "subresource", "time"];
    let is_known = |entry: &Value| {
        before
            .iter()
            .any(|known| stamp.iter().all(|name| known[name] == entry[name]))
    };
    let mut writers = Vec::from_iter(after.iter().filter(|entry| !is_known(entry)));
    if writers.is_empty() {
        // A time has whole seconds, and the entry of `kubectl scale` has none.
        writers.extend(
            after
                .iter()
                .filter(|entry| owns_change(&entry["fieldsV1"], old, new)),
        );
    }
    let names = BTreeSet::from_iter(writers.iter().map(|entry| text(&entry["manager"])));
    names.into_iter().filter(|name| !name.is_empty()).collect()
}

/// Returns whether a set of fields in the format `FieldsV1` includes a field that has a new value.
fn owns_change(set: &Value, old: &Value, new: &Value) -> bool {
    match set.as_object().filter(|members| !members.is_empty()) {
        _ if old == new || new.is_null() => false,
        Some(members) => members
            .iter()
            .any(|(step, set)| owns_change(set, child(old, step), child(new, step))),
        // The owner of a map does not own its entries.
        None => !new.is_object(),
    }
}

/// Follows `f:NAME` to a field, `k:KEYS` to a list item with these fields, or `v:VALUE` to an equal item.
fn child<'a>(parent: &'a Value, step: &str) -> &'a Value {
    let mut items = items(parent).iter();
    let found = match step.split_once(':') {
        Some(("f", name)) => parent.get(name),
        Some(("k", keys)) => serde_json::from_str(keys).ok().and_then(|keys: Map<_, _>| {
            items.find(|item| keys.iter().all(|(name, value)| item[name] == *value))
        }),
        Some(("v", value)) => serde_json::from_str(value)
            .ok()
            .and_then(|value: Value| items.find(|item| **item == value)),
        _ => None,
    };
    found.unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn reports_only_manager_that_made_change() {
        let image = json!({"f:containers": {r#"k:{"name":"web"}"#: {"f:image": {}}}});
        let entry =
            |manager, time, fields: &Value| json!({"manager": manager, "time": time, "fieldsV1": fields});
        let object = |image, entries: &[Value]| json!({"metadata": {"managedFields": entries}, "containers": [{"name": "web", "image": image}]});
        let created = object("a", &[entry("helm", 1, &image)]);
        let entries = [
            entry("helm", 1, &json!({"f:metadata": {}})),
            entry("kubectl-edit", 1, &image),
        ];
        let edited = object("b", &entries);
        assert_eq!(field_managers(&Value::Null, &created), ["helm"]);
        assert_eq!(
            field_managers(&created, &object("a", &[entry("helm", 2, &image)])),
            ["helm"]
        );
        assert_eq!(field_managers(&created, &edited), ["kubectl-edit"]);
        assert_eq!(field_managers(&edited, &object("c", &entries)), ["kubectl-edit"]);
        assert!(field_managers(&edited, &object("b", &entries[..1])).is_empty());
    }
}
