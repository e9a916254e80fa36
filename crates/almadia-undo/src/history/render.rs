//! Formats changes and journal events as text and as JSON.

use almadia_archive::point::format_time;
use almadia_client::output::{insert_bytes, size};
use almadia_proto::almadia_v1::{Author, Cause, EventKind, JournalEvent, KeyChange, RevisionChanges};
use serde_json::{Map, Value, json};

use super::diff::{diff, printable};
use super::object::{NO_PREVIOUS, ObjectDiff, ViewArguments, is_object_change, values};

/// Returns the table header.
pub(super) fn heading() -> String {
    row("REVISION", "TIME", "AUTHOR", "CHANGE")
}

/// Formats a table row. Columns have fixed widths because the output is streamed.
pub(crate) fn row(revision: &str, time: &str, author: &str, change: &str) -> String {
    format!("{revision:<9} {time:<25} {author:<28} {change}\n")
}

/// Formats an author for display: `alice (10.0.0.7:51234)`, `lease expiry` or `unknown`.
pub(crate) fn author_text(author: Option<&Author>) -> String {
    let Some(author) = author else {
        return "unknown".to_owned();
    };
    let name = match (author.cause(), &*author.user, &*author.certificate) {
        (Cause::Request, "", "") => String::new(),
        (Cause::Request, "", certificate) => format!("CN={certificate}"),
        (Cause::Request, user, _) => user.to_owned(),
        (cause, _, _) => cause_name(cause).replace('_', " "),
    };
    let text = match (&*name, &*author.address) {
        ("", "") => "anonymous".to_owned(),
        (only, "") | ("", only) => only.to_owned(),
        (name, address) => format!("{name} ({address})"),
    };
    printable(text.as_bytes())
}

/// Whether `name` is the author's user, certificate name, address (with or without the port) or cause.
pub(super) fn is_author(author: Option<&Author>, name: &str) -> bool {
    let Some(author) = author else {
        return name == "unknown";
    };
    let host = author.address.rsplit_once(':').map_or("", |(host, _)| host);
    let names = [
        &*author.user,
        &*author.certificate,
        &*author.address,
        host,
        host.trim_matches(['[', ']']),
    ];
    names.contains(&name)
        || name.strip_prefix("CN=") == Some(&author.certificate)
        || author.cause() != Cause::Request && cause_name(author.cause()) == name.replace([' ', '-'], "_")
}

fn cause_name(cause: Cause) -> String {
    cause.as_str_name().trim_start_matches("CAUSE_").to_lowercase()
}

fn kind_name(kind: EventKind) -> String {
    kind.as_str_name()
        .trim_start_matches("EVENT_KIND_")
        .to_lowercase()
}

/// Formats a change as a table row, followed by its diff if `view` is set.
pub(super) fn change_text(
    revision: &RevisionChanges,
    change: &KeyChange,
    view: Option<ViewArguments>,
) -> String {
    let pair = change.kv.clone().unwrap_or_default();
    let (key, value_size) = (printable(&pair.key), size(change.value_size.cast_signed()));
    let summary = match pair.version {
        0 => format!("delete {key}"),
        1 => format!("put {key} (created, {value_size})"),
        version => format!("put {key} (version {version}, {value_size})"),
    };
    let (time, author) = (
        format_time(revision.time_ms),
        author_text(revision.author.as_ref()),
    );
    let lines = match view {
        Some(view) if is_object_change(change) => object_lines(ObjectDiff::new(change, view)),
        Some(_) => value_lines(change, pair.version == 1),
        None => Vec::new(),
    };
    row(&revision.revision.to_string(), &time, &author, &summary) + &indented(&lines)
}

/// Indents diff lines for display below a table row.
pub(crate) fn indented(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["    ", line, "\n"]).collect()
}

fn value_lines(change: &KeyChange, is_creation: bool) -> Vec<String> {
    let [old, new] = values(change);
    let mut lines = Vec::from_iter((old.is_none() && !is_creation).then(|| NO_PREVIOUS.to_owned()));
    if old.is_some() || new.is_some() {
        lines.extend(diff(old, new));
    }
    lines
}

fn object_lines(mut diff: ObjectDiff) -> Vec<String> {
    if diff.lines.is_empty() {
        diff.lines
            .push("  (no change outside the status and bookkeeping, which --full shows)".to_owned());
    }
    if !diff.managers.is_empty() {
        diff.lines
            .insert(0, format!("  (field manager: {})", diff.managers_text()));
    }
    diff.lines
}

/// Formats a journal event as a table row.
pub(super) fn event_text(event: &JournalEvent) -> String {
    let (time, author) = (format_time(event.time_ms), author_text(event.author.as_ref()));
    let description = almadia_client::output::without_controls(&event.description);
    row(&event.revision.to_string(), &time, &author, &description)
}

/// A change as one JSON object.
pub(crate) fn change_json(revision: &RevisionChanges, change: &KeyChange, with_values: bool) -> Value {
    let pair = change.kv.clone().unwrap_or_default();
    let kind = if pair.version == 0 { "delete" } else { "put" };
    let mut object = common_json(
        kind,
        revision.revision,
        revision.time_ms,
        revision.author.as_ref(),
    );
    insert_bytes(&mut object, "key", &pair.key);
    if pair.version > 0 {
        object.insert("create_revision".into(), pair.create_revision.into());
        object.insert("version".into(), pair.version.into());
        object.insert("value_size".into(), change.value_size.into());
    }
    if pair.lease != 0 {
        object.insert("lease".into(), format!("{:x}", pair.lease).into());
    }
    if with_values && pair.version > 0 {
        insert_bytes(&mut object, "value", &pair.value);
    }
    if let Some(previous) = change.previous.as_ref().filter(|_| with_values) {
        insert_bytes(&mut object, "previous_value", &previous.value);
    }
    object.into()
}

/// An event as one JSON object, without its payload, which may contain password hashes.
pub(super) fn event_json(event: &JournalEvent) -> Value {
    let mut object = common_json("event", event.revision, event.time_ms, event.author.as_ref());
    object.insert("sequence".into(), event.sequence.into());
    object.insert("kind".into(), kind_name(event.kind()).into());
    object.insert("description".into(), event.description.clone().into());
    object.into()
}

fn common_json(kind: &str, revision: i64, time_ms: u64, author: Option<&Author>) -> Map<String, Value> {
    let author = author.map(|author| {
        json!({
            "user": author.user,
            "certificate": author.certificate,
            "address": author.address,
            "cause": cause_name(author.cause()),
        })
    });
    let fields = [
        ("type", json!(kind)),
        ("revision", json!(revision)),
        ("time", json!((time_ms > 0).then(|| format_time(time_ms)))),
        ("author", json!(author)),
    ];
    fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::message;
    use almadia_proto::mvccpb::KeyValue;

    fn author(user: &str, certificate: &str, address: &str, cause: Cause) -> Author {
        message!(Author {
            user: user.to_owned(),
            certificate: certificate.to_owned(),
            address: address.to_owned(),
            cause: cause.into(),
        })
    }

    #[test]
    fn authors_are_formatted_and_matched_by_any_name() {
        for (author, text, names) in [
            (
                author("ann", "", "10.0.0.1:5", Cause::Request),
                "ann (10.0.0.1:5)",
                "ann,10.0.0.1,10.0.0.1:5",
            ),
            (
                author("", "api\x1b", "", Cause::Request),
                r"CN=api\u{1b}",
                "api\x1b,CN=api\x1b",
            ),
            (author("", "", "[::1]:5", Cause::Request), "[::1]:5", "::1,[::1]"),
            (
                author("", "", "", Cause::LeaseExpiry),
                "lease expiry",
                "lease expiry,lease-expiry",
            ),
        ] {
            assert_eq!(author_text(Some(&author)), text);
            assert!(
                names.split(',').all(|name| is_author(Some(&author), name)),
                "{names}"
            );
            assert!(
                !["an", "unknown", "request"]
                    .iter()
                    .any(|name| is_author(Some(&author), name))
            );
        }
    }

    #[test]
    fn protobuf_kubernetes_object_is_compared_as_yaml() {
        let [previous, kv] = ["old", "new"].map(|image| {
            let value = format!("k8s\0\n\t\n\x02v1\x12\x03Pod\x12\x0b\n\0\x12\x07\x12\x05\x12\x03{image}");
            Some(KeyValue {
                value: value.into(),
                version: 2,
                ..KeyValue::default()
            })
        });
        let change = message!(KeyChange { kv, previous });
        let text = change_text(
            &RevisionChanges::default(),
            &change,
            Some(ViewArguments::default()),
        );
        assert!(
            text.ends_with("containers:\n    -   - image: old\n    +   - image: new\n"),
            "{text}"
        );
    }

    #[test]
    fn values_are_opt_in_and_missing_provenance_is_unknown() {
        let pair = |value: &'static str, version| KeyValue {
            key: "k\n".into(),
            value: value.into(),
            version,
            ..KeyValue::default()
        };
        let change = message!(KeyChange {
            kv: Some(pair("secret-2", 2)),
            previous: Some(pair("secret-1", 1)),
            value_size: 8
        });
        let revision = message!(RevisionChanges { revision: 7 });
        let text = change_text(&revision, &change, None);
        assert_eq!(
            Vec::from_iter(text.split_whitespace()).join(" "),
            r"7 unknown unknown put k\n (version 2, 8 B)"
        );
        assert_eq!(
            change_text(&revision, &change, Some(ViewArguments::default())),
            text + "    - secret-1\n    + secret-2\n"
        );
        let json = change_json(&revision, &change, false);
        assert!(json["time"].is_null() && json["author"].is_null() && !json.to_string().contains("secret"));
        assert_eq!(
            change_json(&revision, &change, true)["previous_value"],
            "secret-1"
        );
    }
}
