//! Compares two versions of a Kubernetes object as YAML.

use almadia_kube::{DecodeError, decode, field_managers, hide_bookkeeping, hide_secrets, is_object, to_yaml};
use almadia_proto::almadia_v1::KeyChange;
use serde_json::Value;

use super::diff::{printable, printable_diff};

/// The parts of Kubernetes objects that a diff shows, on the command line.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct ViewArguments {
    /// In diffs of Kubernetes objects, also show the status and bookkeeping such as managedFields.
    #[arg(long)]
    full: bool,
    /// In diffs of Kubernetes Secrets, show the values and annotations.
    #[arg(long)]
    show_secrets: bool,
}

/// The diff between two versions of a Kubernetes object.
#[derive(Debug, Default)]
pub(crate) struct ObjectDiff {
    /// The field managers, or empty if `managedFields` does not identify them.
    pub managers: Vec<String>,
    /// The diff lines, escaped for a terminal. Empty if only hidden fields changed.
    pub lines: Vec<String>,
}

/// Placeholder printed when a key's previous version is unavailable.
pub(super) const NO_PREVIOUS: &str = "  (the previous value is not available)";

/// The values before and after a change. `None` is a missing key, or a version that the source lacks.
pub(super) fn values(change: &KeyChange) -> [Option<&[u8]>; 2] {
    [
        change.previous.as_ref(),
        change.kv.as_ref().filter(|pair| pair.version > 0),
    ]
    .map(|pair| Some(&pair?.value[..]))
}

/// Whether a change to an arbitrary key involves a Kubernetes object.
pub(super) fn is_object_change(change: &KeyChange) -> bool {
    values(change).into_iter().flatten().any(is_object)
}

impl ObjectDiff {
    pub(crate) fn new(change: &KeyChange, view: ViewArguments) -> Self {
        let pair = change.kv.clone().unwrap_or_default();
        let [old, new] = values(change).map(|value| value.map_or(Ok(Value::Null), decode));
        let note =
            |when, error: DecodeError| format!("  ({when}{})", printable(error.to_string().as_bytes()));
        let mut diff = Self::default();
        let is_hidden = !view.show_secrets && is_secret(&pair.key, old.iter().chain(&new));
        let mut new = match new {
            Ok(new) => new,
            Err(error) => {
                diff.lines.push(note("", error.clone()));
                if error == DecodeError::NotAnObject && !is_hidden {
                    diff.lines.extend(super::diff::diff(None, Some(&pair.value)));
                }
                return diff;
            }
        };
        match &old {
            Err(error) => diff.lines.push(note("before this change, ", error.clone())),
            Ok(Value::Null) if pair.version != 1 => diff.lines.push(NO_PREVIOUS.to_owned()),
            Ok(old) => diff.managers = field_managers(old, &new),
        }
        let mut old = old.unwrap_or_default();
        if !view.full {
            hide_bookkeeping(&mut old);
            hide_bookkeeping(&mut new);
        }
        if is_hidden {
            hide_secrets(&mut old, &mut new);
        }
        if old != new {
            let [old, new] = [old, new].map(|object| {
                if object.is_null() {
                    String::new()
                } else {
                    to_yaml(&object)
                }
            });
            diff.lines.extend(printable_diff(&old, &new));
        }
        diff
    }

    /// Formats the field managers for display.
    pub(crate) fn managers_text(&self) -> String {
        printable(self.managers.join(",").as_bytes())
    }
}

/// Detects a Secret by its kind or its key, because the kind of a corrupt object may be wrong.
fn is_secret<'a>(key: &[u8], mut versions: impl Iterator<Item = &'a Value>) -> bool {
    versions.any(|object| object["kind"] == "Secret")
        || key.rsplit(|byte| *byte == b'/').nth(2) == Some(b"secrets")
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::message;
    use almadia_proto::mvccpb::KeyValue;

    fn shown(old: &str, new: &str, full: bool, show_secrets: bool) -> String {
        let [previous, kv] = [old, new].map(|value| {
            Some(KeyValue {
                value: value.to_owned().into(),
                version: 2,
                ..KeyValue::default()
            })
        });
        ObjectDiff::new(
            &message!(KeyChange { kv, previous }),
            ViewArguments { full, show_secrets },
        )
        .lines
        .join("|")
    }

    #[test]
    fn status_and_bookkeeping_appear_only_on_request() {
        let [old, new] =
            [1, 2].map(|count| format!(r#"{{"metadata":{{"generation":{count}}},"status":{count}}}"#));
        assert_eq!(shown(&old, &new, false, false), "");
        assert!(shown(&old, &new, true, false).ends_with("|+   generation: 2|+ status: 2"));
    }

    #[test]
    fn overwriting_value_is_shown_unless_object_is_secret() {
        for kind in ["Pod", "Secret"] {
            let lines = shown(
                &format!(r#"{{"kind":"{kind}","metadata":{{}}}}"#),
                "text",
                false,
                false,
            );
            assert_eq!(lines.ends_with("not a Kubernetes object)|+ text"), kind == "Pod");
        }
    }

    #[test]
    fn secret_diff_shows_changed_keys_but_hides_values() {
        let [old, new] = ["pw1", "pw2"].map(|word| {
            format!(r#"{{"kind":"Secret","data":{{"a":"pw0","b":"{word}"}},"metadata":{{"annotations":{{"c":"{word}"}}}}}}"#)
        });
        let hidden = shown(&old, &new, true, false);
        assert!(hidden.starts_with("  data:|    a: (hidden)|-   b: (hidden)|+   b: (hidden, changed)|"));
        assert!(!hidden.contains("pw") && shown(&old, &new, false, true).contains("+   b: pw2"));
        assert_eq!(
            shown(&old, &new[..50], true, false),
            "  (the value cannot be decoded: it is not valid JSON)"
        );
        assert_eq!(
            shown(&old, "k8s:enc:kms:v2:\x1b:x", true, false),
            r"  (the value is encrypted at rest (kms:v2:\u{1b}))"
        );
    }
}
