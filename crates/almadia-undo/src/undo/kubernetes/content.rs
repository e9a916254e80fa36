//! Compares and edits stored objects, preserving all other fields, including unknown ones.

use std::collections::HashMap;

use almadia_kube::{DEFINITIONS, DecodeError, NAMESPACES, copy_field, decode, edit, hide_bookkeeping};
use bytes::Bytes;
use serde_json::{Value, json};

use super::observed;

/// The fields of the metadata that mark an object for deletion.
const DELETION_FIELDS: [&str; 2] = ["deletionTimestamp", "deletionGracePeriodSeconds"];
/// The finalizers that a delete request adds.
const DELETION_FINALIZERS: [&str; 3] = [
    "foregroundDeletion",
    "orphan",
    "customresourcecleanup.apiextensions.k8s.io",
];
/// Controller-managed fields, other than status and bookkeeping metadata.
const CONTROLLER_FIELDS: [(&str, &str); 3] = [
    ("/metadata", "ownerReferences"),
    ("/metadata", "finalizers"),
    ("/spec", "finalizers"),
];

/// Whether `new` has the content of `old` from a user's point of view. Undecodable values must be identical.
pub(super) fn is_same(old: &[u8], new: &[u8]) -> bool {
    old == new || contents(old, new).is_some_and(|[old, new]| old == new)
}

/// Decodes two versions of an object without the fields that controllers have written.
pub(super) fn contents(old: &[u8], new: &[u8]) -> Option<[Value; 2]> {
    let (old, new) = (decode(old).ok()?, decode(new).ok()?);
    let ignored = observed::fields(&old, &new);
    Some([old, new].map(|object| content(object, &ignored)))
}

fn content(mut object: Value, ignored: &[observed::FieldPath]) -> Value {
    for (name, parents) in ignored.iter().filter_map(|path| path.split_last()) {
        if let Some(Value::Object(fields)) = parents
            .iter()
            .try_fold(&mut object, |parent, name| parent.get_mut(name))
        {
            fields.remove(*name);
        }
    }
    let uid = object["metadata"]["uid"].clone();
    visit_uids(&mut object, &mut Vec::new(), &mut |_, field| {
        if *field == uid {
            field.take();
        }
    });
    for (parent, name) in CONTROLLER_FIELDS
        .into_iter()
        .chain(DELETION_FIELDS.map(|name| ("/metadata", name)))
    {
        if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
            fields.remove(name);
        }
    }
    hide_bookkeeping(&mut object);
    object
}

/// The field at a path of JSON names; null if there is none.
pub(super) fn at<'a>(object: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(object, |parent, name| &parent[name])
}

/// The items of a list; none for any other value.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The content of a string; empty for any other value.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The UIDs that an object contains, including its own.
pub(super) fn uids(mut object: Value) -> Vec<String> {
    let mut uids = Vec::new();
    visit_uids(&mut object, &mut Vec::new(), &mut |_, uid| {
        uids.push(text(uid).to_owned())
    });
    uids
}

/// The field at a JSON pointer; null if there is none.
pub(super) fn field(value: &[u8], pointer: &str) -> Value {
    let field = decode(value)
        .ok()
        .and_then(|mut object| Some(object.pointer_mut(pointer)?.take()));
    field.unwrap_or_default()
}

/// Whether a string may be a UID: its field's name says so, or it is a label or an annotation in the form of a UUID.
fn is_uid(path: &[String], value: &str) -> bool {
    let [.., parent, name] = path else {
        return path
            .last()
            .is_some_and(|name| name.to_ascii_lowercase().ends_with("uid"));
    };
    let [parent, name] = [parent, name].map(|name| name.to_ascii_lowercase());
    let is_label = ["labels", "matchlabels", "selector", "annotations"].contains(&&*parent);
    // A name that was derived from a UID does not change with it.
    name.ends_with("uid")
        || parent.ends_with("uids")
        || is_label && !name.ends_with("name") && value.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// Visits the strings that may be UIDs, such as a Job's `controller-uid` labels. Skips user data.
fn visit_uids(value: &mut Value, path: &mut Vec<String>, visit: &mut impl FnMut(&[String], &mut Value)) {
    let children: Vec<(String, &mut Value)> = match value {
        _ if path[..] == ["data"] => return,
        Value::String(text) if is_uid(path, text) => return visit(path, value),
        Value::Object(fields) => fields
            .iter_mut()
            .map(|(name, child)| (name.clone(), child))
            .collect(),
        Value::Array(items) => items
            .iter_mut()
            .enumerate()
            .map(|(at, child)| (at.to_string(), child))
            .collect(),
        _ => return,
    };
    for (name, child) in children {
        path.push(name);
        visit_uids(child, path, visit);
        path.pop();
    }
}

/// A stored value that is being edited.
pub(super) struct ObjectEditor(pub Bytes);

impl ObjectEditor {
    /// Sets a field, or removes it.
    pub fn set(&mut self, path: &[&str], value: Option<Value>) -> Result<(), DecodeError> {
        self.0 = edit(&self.0, path, value.as_ref())?.into();
        Ok(())
    }

    /// Takes a field from another version of the object.
    pub fn copy(&mut self, path: &[&str], source: &[u8]) -> Result<(), DecodeError> {
        self.0 = copy_field(&self.0, source, path)?.into();
        Ok(())
    }

    /// Removes matching items from a list, and removes the list if it becomes empty.
    pub fn remove_items(
        &mut self,
        [parent, list]: [&str; 2],
        is_removed: impl Fn(&Value) -> bool,
    ) -> Result<(), DecodeError> {
        let Value::Array(items) = field(&self.0, &format!("/{parent}/{list}")) else {
            return Ok(());
        };
        if items.iter().all(&is_removed) {
            return self.set(&[parent, list], None);
        }
        let mut removed = (0..items.len()).rev().filter(|at| is_removed(&items[*at]));
        removed.try_for_each(|at| self.set(&[parent, list, &at.to_string()], None))
    }

    /// Replaces the object's own UID and its references to others.
    pub fn replace_uids(&mut self, uids: &HashMap<&str, &str>) -> Result<(), DecodeError> {
        let mut edits = Vec::new();
        visit_uids(&mut decode(&self.0)?, &mut Vec::new(), &mut |path, field| {
            edits.extend(
                field
                    .as_str()
                    .and_then(|uid| uids.get(uid))
                    .map(|uid| (path.to_vec(), json!(uid))),
            );
        });
        edits
            .into_iter()
            .try_for_each(|(path, uid)| self.set(&Vec::from_iter(path.iter().map(String::as_str)), Some(uid)))
    }

    /// Reverts the changes that a delete request made to the object.
    pub fn unmark(&mut self, resource: &str) -> Result<(), DecodeError> {
        for name in DELETION_FIELDS {
            self.set(&["metadata", name], None)?;
        }
        self.remove_items(["metadata", "finalizers"], |item| {
            DELETION_FINALIZERS.iter().any(|name| item == name)
        })?;
        if resource == DEFINITIONS {
            self.remove_items(["status", "conditions"], |condition| {
                condition["type"] == "Terminating"
            })?;
        }
        if resource == NAMESPACES {
            self.set(&["status", "phase"], Some(json!("Active")))?;
            self.set(&["status", "conditions"], None)?;
            if !is_finalized_by_controller(&self.0) {
                self.set(&["spec", "finalizers"], Some(json!(["kubernetes"])))?;
            }
        }
        Ok(())
    }
}

/// Returns whether a namespace has the `kubernetes` finalizer, without which deleting it would orphan its objects.
pub(super) fn is_finalized_by_controller(namespace: &[u8]) -> bool {
    field(namespace, "/spec/finalizers")
        .as_array()
        .is_some_and(|names| names.contains(&json!("kubernetes")))
}
