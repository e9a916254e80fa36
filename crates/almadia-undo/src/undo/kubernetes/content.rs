//! Compares and edits stored objects, preserving all other fields, including unknown ones.

use std::collections::HashMap;

use almadia_kube::{DEFINITIONS, DecodeError, NAMESPACES, decode, edit, hide_bookkeeping};
use bytes::Bytes;
use serde_json::{Value, json};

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

/// Whether two values have the same content from a user's point of view. Undecodable values must be identical.
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    one == other || content(one).is_some_and(|one| Some(one) == content(other))
}

fn content(value: &[u8]) -> Option<Value> {
    let mut object = decode(value).ok()?;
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
    Some(object)
}

/// The field at a JSON pointer; null if there is none.
pub(super) fn field(value: &[u8], pointer: &str) -> Value {
    let field = decode(value)
        .ok()
        .and_then(|mut object| Some(object.pointer_mut(pointer)?.take()));
    field.unwrap_or_default()
}

/// Visits string fields whose names end in `uid`, such as a Job's `controller-uid` labels. Skips user data.
fn visit_uids(value: &mut Value, path: &mut Vec<String>, visit: &mut impl FnMut(&[String], &mut Value)) {
    let children: Vec<(String, &mut Value)> = match value {
        _ if path[..] == ["data"] => return,
        Value::String(_)
            if path
                .last()
                .is_some_and(|name| name.to_ascii_lowercase().ends_with("uid")) =>
        {
            return visit(path, value);
        }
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
