//! Writes and reads support bundles: the facts about a cluster as redacted JSON.
//!
//! The facts never include values or logs, and each member redacts its own settings.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use almadia_proto::almadia_v1::ClusterFacts;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions,
};
use serde_json::Value;

use crate::error::CommandError;
use crate::file_argument::{is_stdout, read_input};
use crate::output::print;

/// New fields do not change the version, because a reader skips unknown ones.
const VERSION: u32 = 1;

/// A larger file is rejected. A member takes about 100 KiB.
const BYTES_MAX: u64 = 64 << 20;

pub(super) fn write(path: &Path, facts: ClusterFacts, has_key_names: bool) -> Result<(), CommandError> {
    let text = encode(facts, has_key_names);
    if is_stdout(path) {
        return print(text.as_bytes());
    }
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| CommandError::Failed(format!("cannot write the bundle {}: {error}", path.display())))
}

pub(super) fn read(path: &Path) -> Result<ClusterFacts, CommandError> {
    read_input(path, BYTES_MAX)
        .and_then(|bytes| decode(&bytes).map_err(io::Error::other))
        .map_err(|error| CommandError::usage(format!("cannot read the bundle {}: {error}", path.display())))
}

/// Reduces each HTTP URL in a text to its scheme, host and port.
fn without_url_secrets(text: &str) -> String {
    let (mut clean, mut rest) = (String::new(), text);
    let start_of = |text: &str| {
        let lower = text.to_ascii_lowercase();
        let found =
            ["http://", "https://"].map(|scheme| lower.find(scheme).map(|at| (at, at + scheme.len())));
        found.into_iter().flatten().min()
    };
    while let Some((_, start)) = start_of(rest) {
        let word = rest[start..]
            .split(char::is_whitespace)
            .next()
            .unwrap_or_default();
        // A comma may be part of a password, so only the one before the next URL of a list ends this one.
        let url = &word[..start_of(word)
            .and_then(|(next, _)| word[..next].rfind(','))
            .unwrap_or(word.len())];
        let host = url.rsplit('@').next().unwrap_or_default();
        clean.extend([
            &rest[..start],
            host.split(['/', '?', '#']).next().unwrap_or_default(),
        ]);
        rest = &rest[start + url.len()..];
    }
    clean + rest
}

fn encode(mut facts: ClusterFacts, has_key_names: bool) -> String {
    facts.bundle_version = VERSION;
    super::redaction::remove_free_text(&mut facts);
    if !has_key_names {
        remove_key_names(&mut facts);
    }
    let mut message = DynamicMessage::new(descriptor());
    message
        .transcode_from(&facts)
        .expect("the descriptor is that of the message");
    let options = SerializeOptions::new().use_proto_field_name(true);
    let json = message.serialize_with_options(serde_json::value::Serializer, &options);
    let mut json = json.expect("every field has a JSON form");
    redact_urls(&mut json);
    format!("{json:#}\n")
}

fn decode(bytes: &[u8]) -> Result<ClusterFacts, String> {
    const FOREIGN: &str = "it is not a complete, uncompressed file from 'almadia doctor --bundle'";
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let json: Value = serde_json::from_slice(bytes).map_err(|error| format!("{FOREIGN} ({error})"))?;
    match json["bundle_version"].as_u64() {
        Some(version) if version > VERSION.into() => {
            return Err(format!("its format {version} needs a newer release"));
        }
        Some(1..) if json["members"][0].is_object() => {}
        _ => return Err(FOREIGN.to_owned()),
    }
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(descriptor(), json, &options);
    message
        .ok()
        .and_then(|message| message.transcode_to().ok())
        .ok_or_else(|| FOREIGN.to_owned())
}

fn descriptor() -> MessageDescriptor {
    let mut pool = DescriptorPool::new();
    for file in almadia_proto::descriptors::FILES {
        pool.decode_file_descriptor_proto(file.bytes)
            .expect("the files are in dependency order");
    }
    pool.get_message_by_name("almadia.v1.ClusterFacts")
        .expect("diagnosis.proto defines it")
}

fn remove_key_names(facts: &mut ClusterFacts) {
    if let Some(policy) = facts.retention.as_mut().and_then(|status| status.policy.as_mut()) {
        (policy.prefixes, policy.exclude_prefixes) = Default::default();
    }
    if let Some(status) = &mut facts.retention {
        status.unretained_prefixes.fill("(hidden)".into());
    }
    almadia_diagnosis::internal::hide_prefixes(&mut facts.members);
    for member in &mut facts.members {
        if let Some(activity) = &mut member.activity {
            (activity.prefixes, activity.keys) = Default::default();
        }
        for request in member.slow_requests.iter_mut().flat_map(|slow| &mut slow.recent) {
            request.key.clear();
        }
    }
}

fn redact_urls(json: &mut Value) {
    match json {
        Value::String(text) => *text = without_url_secrets(text),
        Value::Array(items) => items.iter_mut().for_each(redact_urls),
        Value::Object(fields) => fields.values_mut().for_each(redact_urls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_keep_only_scheme_host_and_port() {
        for (text, expected) in [
            ("at HTTPS://u:p,/@w@h:1/path?q é", "at HTTPS://h:1 é"),
            ("http://u:p@a:1,https://b:2#x", "http://a:1,https://b:2"),
            ("a=http://a:1,b=http://[::1]:2", "a=http://a:1,b=http://[::1]:2"),
            ("unix:///run/a root@10.0.0.1", "unix:///run/a root@10.0.0.1"),
        ] {
            assert_eq!(without_url_secrets(text), expected);
        }
    }

    #[test]
    fn first_format_stays_readable() {
        let text = r#"{"bundle_version": 1, "time_ms": "5", "later": 1,
            "members": [{"endpoint": "h:1", "host": {"sync_ms": "300"}, "member": {"ID": "18446744073709551615"}}]}"#;
        let facts = decode(format!("\u{feff}{text}\r\n").as_bytes()).unwrap();
        assert_eq!(facts.members[0].member.as_ref().unwrap().id, u64::MAX);
        assert_eq!(facts.members[0].host.as_ref().unwrap().sync_ms, Some(300));
        assert_eq!(decode(encode(facts.clone(), false).as_bytes()), Ok(facts));
        for wrong in [
            "",
            "[]",
            "{}",
            r#"{"bundle_version": 1}"#,
            &text[..80],
            &text.replace("300", "x"),
        ] {
            assert!(
                decode(wrong.as_bytes()).unwrap_err().contains("not a complete"),
                "{wrong}"
            );
        }
        assert!(
            decode(br#"{"bundle_version": 2}"#)
                .unwrap_err()
                .contains("newer release")
        );
    }
}
