//! Describes the protobuf messages of the built-in kinds, from a generated table.
//!
//! The table is text and is parsed on first use, so it costs a member neither memory nor start-up time.

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) const OBJECT_META: &str = "meta.v1.objectmeta";
/// Fallback message type for unknown kinds. All kinds store their metadata in the same field.
const ANY_OBJECT: &str = "meta.v1.partialobjectmetadata";

static MESSAGES: LazyLock<HashMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let mut lines = rows(include_str!("../schema/fields.txt")).peekable();
    let mut messages = HashMap::new();
    while let Some(name) = lines.next() {
        let fields = std::iter::from_fn(|| lines.next_if(|line| line.contains(' ')));
        let fields = fields.map(|line| Field::parse(line).expect("the generator writes valid lines"));
        messages.insert(name, fields.collect());
    }
    messages
});

pub(crate) struct Field {
    pub number: u32,
    /// The name in JSON.
    pub name: &'static str,
    pub shape: FieldCardinality,
    /// The field's type: a protobuf scalar, or a message as lowercase `group.version.name`.
    pub content: &'static str,
    pub presence: FieldPresence,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldCardinality {
    Single,
    List,
    Map,
}

/// The condition under which a field appears in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldPresence {
    /// Present unless it has its zero value, which the API server stores for unset fields.
    NonZero,
    /// Present if stored: `replicas: 0` differs from a missing `replicas`.
    Stored,
    /// Always present, as `null` if not stored.
    Always,
    /// Flattened into its parent.
    Inline,
}

/// Returns the lines of a generated table, without its comments.
pub(crate) fn rows(table: &str) -> impl Iterator<Item = &str> {
    table.lines().filter(|line| !line.starts_with('#'))
}

/// Returns the fields of a message; none for a scalar.
pub(crate) fn fields(message: &str) -> &'static [Field] {
    MESSAGES.get(message).map_or(&[], Vec::as_slice)
}

/// Returns the message type of a kind, if it is in the schema.
pub(crate) fn find_message(api_version: &str, kind: &str) -> Option<&'static str> {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let package = match group.split_once('.') {
        None => group,
        Some(("internal", "apiserver.k8s.io")) => "apiserverinternal",
        Some((first, _)) if group.ends_with(".k8s.io") => first,
        // `apps.openshift.io` is not `apps`.
        Some(_) => return None,
    };
    let name = format!("{package}.{version}.{kind}").to_lowercase();
    MESSAGES.get_key_value(&*name).map(|(name, _)| *name)
}

/// Returns the message type used to decode objects of this kind.
pub(crate) fn message_of(api_version: &str, kind: &str) -> &'static str {
    find_message(api_version, kind).unwrap_or(ANY_OBJECT)
}

impl Field {
    fn parse(line: &'static str) -> Option<Self> {
        let [number, name, shape, content, presence] = Vec::from_iter(line.split(' ')).try_into().ok()?;
        Some(Self {
            number: number.parse().ok()?,
            name,
            content,
            shape: match shape {
                "optional" => FieldCardinality::Single,
                "repeated" => FieldCardinality::List,
                "map" => FieldCardinality::Map,
                _ => return None,
            },
            presence: match (presence, content.contains('.')) {
                ("nonzero", _) | ("default", false) => FieldPresence::NonZero,
                ("stored", _) | ("default", true) => FieldPresence::Stored,
                ("always", _) => FieldPresence::Always,
                ("inline", _) => FieldPresence::Inline,
                _ => return None,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_has_a_known_type() {
        for field in MESSAGES.values().flatten() {
            let is_scalar = ["string", "bytes", "bool", "int32", "int64"].contains(&field.content);
            assert!(
                is_scalar || MESSAGES.contains_key(field.content),
                "{}",
                field.content
            );
        }
    }

    #[test]
    fn every_kind_that_is_stored_as_protobuf_has_a_message() {
        for kind in crate::Kind::built_in()
            .iter()
            .filter(|kind| !kind.resource.contains('.'))
        {
            for version in &kind.versions {
                let api_version = format!("{}/{version}", kind.group);
                assert!(
                    find_message(api_version.trim_start_matches('/'), &kind.kind).is_some(),
                    "{kind:?}"
                );
            }
        }
        assert_eq!(find_message("apps.example.com/v1", "Deployment"), None);
    }
}
