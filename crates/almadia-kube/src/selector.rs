//! Selects objects by namespace, kind, labels and field manager.

use std::str::FromStr;

use serde_json::Value;

use crate::encoding::{items, text};
use crate::{NAMESPACES, ObjectKey};

/// The filters of `almadia kube` and of the console. An empty filter selects everything.
#[derive(Clone, Debug, Default)]
pub struct ObjectSelector {
    /// Selects this namespace and its objects.
    pub namespace: Option<String>,
    /// The key directories of the kinds.
    pub resources: Vec<String>,
    /// The requirements for the labels.
    pub labels: LabelSelector,
    /// The field managers. `kubectl` includes `kubectl-edit` and its like.
    pub managers: Vec<String>,
    /// Whether controllers' routine writes are selected too.
    pub includes_routine: bool,
}

/// A label selector in kubectl's syntax, such as `app=web,tier in (a,b),!canary`.
#[derive(Clone, Debug, Default)]
pub struct LabelSelector(Vec<LabelRequirement>);

#[derive(Clone, Debug)]
struct LabelRequirement {
    name: String,
    /// Empty for any value.
    values: Vec<String>,
    is_negated: bool,
}

impl ObjectSelector {
    /// Whether the object has the namespace and the kind.
    pub fn matches_key(&self, object: ObjectKey<'_>) -> bool {
        let namespace = object
            .namespace
            .or((object.resource == NAMESPACES).then_some(object.name));
        (self.namespace.is_none() || self.namespace.as_deref() == namespace)
            && (self.resources.is_empty() || self.resources.iter().any(|one| one == object.resource))
    }

    /// Whether [`Self::matches_content`] can reject an object.
    pub fn needs_content(&self) -> bool {
        !self.labels.0.is_empty() || !self.managers.is_empty()
    }

    /// Whether the object has the labels, and one of `managers` is selected. An unreadable object is `null`.
    pub fn matches_content(&self, object: &Value, managers: &[String]) -> bool {
        let holds = |requirement: &LabelRequirement| {
            let (values, found) = (
                &requirement.values,
                &object["metadata"]["labels"][&requirement.name],
            );
            let is_found =
                found.is_string() && (values.is_empty() || values.iter().any(|value| found == value));
            !object.is_null() && is_found != requirement.is_negated
        };
        let is_listed = |wanted: &String| {
            let wanted = wanted.trim().to_lowercase();
            let mut suffixes = managers.iter().filter_map(|name| name.strip_prefix(&wanted));
            suffixes.any(|suffix| suffix.is_empty() || suffix.starts_with('-'))
        };
        self.labels.0.iter().all(holds) && (self.managers.is_empty() || self.managers.iter().any(is_listed))
    }
}

/// Returns the field managers of an object in lower case, except those of its status.
pub fn content_managers(object: &Value) -> Vec<String> {
    let entries = items(&object["metadata"]["managedFields"]).iter();
    let entries = entries.filter(|entry| entry["subresource"] != "status");
    entries
        .map(|entry| text(&entry["manager"]).to_lowercase())
        .collect()
}

impl FromStr for LabelSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut is_in_set = false;
        let terms = text.split(|letter| {
            is_in_set = letter == '(' || is_in_set && letter != ')';
            letter == ',' && !is_in_set
        });
        let requirements: Option<_> = terms.map(|term| requirement(term.trim())).collect();
        requirements
            .map(Self)
            .ok_or("expected a label selector, such as 'app=web,tier in (a,b),!canary'")
    }
}

fn requirement(term: &str) -> Option<LabelRequirement> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_./".contains(letter);
    let positive = term.strip_prefix('!').unwrap_or(term).trim_start();
    let (name, rest) = positive.split_at(
        positive
            .find(|letter| !is_allowed(letter))
            .unwrap_or(positive.len()),
    );
    let rest = rest.trim_start();
    let set = |operator| {
        rest.strip_prefix(operator)?
            .trim_start()
            .strip_prefix('(')?
            .strip_suffix(')')
    };
    let (list, is_negated) = match rest.strip_prefix("!=").or(set("notin")) {
        _ if rest.is_empty() => (None, positive != term),
        _ if positive != term => return None,
        Some(list) => (Some(list), true),
        None => (
            Some(rest.strip_prefix("==").or(rest.strip_prefix('=')).or(set("in"))?),
            false,
        ),
    };
    let values = list.into_iter().flat_map(|list| list.split(','));
    let values = Vec::from_iter(values.map(|value| value.trim().to_owned()));
    (!name.is_empty() && values.iter().all(|value| value.chars().all(is_allowed))).then(|| LabelRequirement {
        name: name.to_owned(),
        values,
        is_negated,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_selected_as_in_kubectl() {
        let object = serde_json::json!({"metadata": {"labels": {"a.io/app": "web", "e": ""}}});
        for (texts, expected) in [
            (
                "a.io/app=web; a.io/app == web ,e\r\n;e=;!x;x!=1;a.io/app in (db, web),x notin (1)",
                Some(true),
            ),
            (
                "a.io/app=db;x;!e;x=;a.io/app!=web;e,a.io/app notin(db,web)",
                Some(false),
            ),
            (";=a;a,;a in b;!a=b;a=b c;a in (b;ä", None),
        ] {
            for text in texts.split(';') {
                let selector = text.parse().ok().map(|labels| ObjectSelector {
                    labels,
                    ..ObjectSelector::default()
                });
                assert_eq!(
                    selector.map(|one| one.matches_content(&object, &[])),
                    expected,
                    "{text}"
                );
            }
        }
    }
}
