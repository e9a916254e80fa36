//! Tells the changes of people and their tools from those of controllers, by field ownership.

use std::collections::BTreeSet;

use almadia_kube::internal::{content_managers, is_controller};
use almadia_kube::{ObjectKey, decode, field_managers};
use serde_json::Value;

use super::content::{self, items, text};
use super::inventory::is_automatic;
use super::observed::own_taints;

/// The author of a change. By default, that is an unknown tool.
#[derive(Default)]
pub(crate) struct ChangeAuthor {
    pub is_controller: bool,
    /// The field manager, in lower case.
    pub writer: Option<String>,
}

/// A scalar or a list whose content differs between two versions.
pub(super) struct FieldDifference {
    pub path: Vec<String>,
    pub is_removal: bool,
    /// Whether only controllers own the new value. A removed field has no owner.
    pub is_by_controller: bool,
    owners: Vec<String>,
}

pub(crate) fn of_creation(key: ObjectKey<'_>, value: &[u8]) -> ChangeAuthor {
    let object = decode(value).unwrap_or_default();
    let managers = content_managers(&object);
    let tool = managers.iter().find(|name| !is_controller(name));
    ChangeAuthor {
        is_controller: is_created_by_kubernetes(key, &object) || is_by_owner(&object, tool),
        writer: tool.or(managers.first()).cloned(),
    }
}

/// Whether a component of Kubernetes has created the object. Except on a Node, no tool has set a field since.
pub(super) fn is_created_by_kubernetes(key: ObjectKey<'_>, object: &Value) -> bool {
    let managers = content_managers(object);
    key.resource == "minions"
        || managers.iter().all(|name| is_controller(name))
            && (!managers.is_empty() || is_automatic(key.resource, key.name))
}

pub(crate) fn of_change(old: &[u8], new: &[u8]) -> ChangeAuthor {
    let Some(mut found) = differences(old, new) else {
        return ChangeAuthor::default();
    };
    let is_controller = found.iter().all(|one| one.is_by_controller);
    found.retain(|one| one.is_by_controller == is_controller);
    let [old, new] = [old, new].map(|value| decode(value).unwrap_or_default());
    let (recent, owners) = (
        field_managers(&old, &new),
        BTreeSet::from_iter(found.iter().flat_map(|one| &one.owners)),
    );
    let is_sole = owners.len() == 1;
    let writer = owners.into_iter().find(|name| is_sole || recent.contains(name));
    ChangeAuthor {
        is_controller: is_controller || is_by_owner(&new, writer),
        writer: writer.map(|name| name.to_lowercase()),
    }
}

/// Whether the object has a controller, and the writer may be that controller.
fn is_by_owner(object: &Value, writer: Option<&String>) -> bool {
    writer.is_some_and(|name| !name.starts_with("kubectl"))
        && items(&object["metadata"]["ownerReferences"])
            .iter()
            .any(|owner| owner["controller"] == true)
}

/// Whether the versions differ in more than what controllers have written. Unreadable ones must be identical.
pub(super) fn is_edited(old: &[u8], new: &[u8]) -> bool {
    old != new && differences(old, new).is_none_or(|found| found.iter().any(|one| !one.is_by_controller))
}

/// Compares the content of two versions; `None` if one is unreadable.
pub(super) fn differences(old: &[u8], new: &[u8]) -> Option<Vec<FieldDifference>> {
    let ([before, after], object) = (content::contents(old, new)?, decode(new).ok()?);
    // The defaults of a recreated object replace what people had set, but those of a Node describe its machine.
    let is_continuous =
        object["kind"] == "Node" || content::field(old, "/metadata/uid") == object["metadata"]["uid"];
    let mut found = Vec::new();
    visit_differences(&before, &after, &mut Vec::new(), &mut |path, mut is_removal| {
        // The taints have one owner, which may have added only that of a condition. They differ here in those of people.
        let is_taints = object["kind"] == "Node" && path == ["spec", "taints"];
        is_removal |=
            is_taints && own_taints(&after).all(|taint| own_taints(&before).any(|known| known == taint));
        let entries = items(&object["metadata"]["managedFields"]).iter();
        let owners = Vec::from_iter(entries.filter(|entry| !is_removal && owns(&entry["fieldsV1"], path)));
        let is_routine =
            |entry: &&Value| entry["subresource"] == "status" || is_controller(text(&entry["manager"]));
        found.push(FieldDifference {
            path: path.to_vec(),
            is_removal,
            is_by_controller: is_continuous
                && !is_taints
                && !owners.is_empty()
                && owners.iter().all(is_routine),
            owners: owners
                .iter()
                .map(|entry| text(&entry["manager"]).to_owned())
                .collect(),
        });
    });
    Some(found)
}

/// Whether a set in the format `FieldsV1` has the field, or an atomic map that contains it, such as a selector.
fn owns(set: &Value, path: &[String]) -> bool {
    let [name, rest @ ..] = path else { return true };
    set.get(format!("f:{name}")).is_some_and(|child| {
        let is_atomic =
            name.to_lowercase().ends_with("selector") && child.as_object().is_some_and(|set| set.is_empty());
        is_atomic || owns(child, rest)
    })
}

fn visit_differences(
    old: &Value,
    new: &Value,
    path: &mut Vec<String>,
    visit: &mut impl FnMut(&[String], bool),
) {
    if old == new {
        return;
    }
    let maps = [old, new].into_iter().filter_map(Value::as_object);
    let names = BTreeSet::from_iter(maps.flat_map(|fields| fields.keys()));
    if names.is_empty() {
        visit(path, new.is_null());
    }
    for name in names {
        path.push(name.clone());
        visit_differences(&old[name], &new[name], path, visit);
        path.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_taints_of_people_are_an_edit_of_a_node() {
        let node = |metadata: Value, taint| {
            json!({"kind": "Node", "metadata": metadata, "spec": {"taints": [{"key": taint}]}})
                .to_string()
                .into_bytes()
        };
        let entry = json!({"manager": "kubelet", "fieldsV1": {"f:spec": {"f:taints": {}}}});
        let registered = node(json!({"managedFields": [entry]}), "node.kubernetes.io/not-ready");
        let found = differences(&node(json!({}), "dedicated"), &registered).unwrap();
        assert!(matches!(&found[..], [one] if one.is_removal && !one.is_by_controller));
        let annotated = json!({"annotations": {"node.alpha.kubernetes.io/ttl": "0"}});
        assert!(!is_edited(
            &registered,
            &node(annotated, "node.kubernetes.io/unreachable")
        ));
    }
}
