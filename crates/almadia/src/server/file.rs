//! Reads an etcd config file (YAML or JSON) and flattens its keys to flag names.
//!
//! It validates only the document structure, not the values.

use super::yaml::{self, Node};

/// Sections, and the prefix that turns their keys into names of flags.
pub const SECTIONS: [(&str, &str); 4] = [
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", "discovery-"),
];

/// One setting of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The flag's name in lower case: as in etcd, the letter case of keys does not matter.
    pub name: String,
    /// The key as written, inside its section.
    pub typed: String,
    /// The value as written, with list items joined by commas. `None` if it is not a valid value.
    pub text: Option<String>,
}

/// Returns a file's settings in order, skipping those without a value.
///
/// # Errors
/// Returns a one-line message if the file is not a mapping of settings.
pub fn read(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let document = almadia_client::internal::decode_text(bytes)?;
    let settings = match yaml::read(&document) {
        Ok(Node::Map(settings)) => settings,
        // An empty file has no settings.
        Ok(Node::Nothing) => return Ok(Vec::new()),
        Ok(_) => return Err("expected lines of the form `name: value`".to_owned()),
        Err(error) => return Err(explain(&document, &error)),
    };
    let mut entries = Vec::new();
    for (key, value) in settings {
        let name = key.trim().to_ascii_lowercase();
        match SECTIONS.iter().find(|(section, _)| *section == name) {
            Some((_, prefix)) => read_section(&key, prefix, value, &mut entries)?,
            None => entries.extend(entry(name, key, value)),
        }
    }
    Ok(entries)
}

fn read_section(section: &str, prefix: &str, value: Node, entries: &mut Vec<Entry>) -> Result<(), String> {
    let settings = match value {
        Node::Nothing => return Ok(()),
        Node::Map(settings) => settings,
        _ => {
            return Err(format!(
                "{section}: expected lines of the form `name: value` below it"
            ));
        }
    };
    for (key, value) in settings {
        let name = match (key.trim().to_ascii_lowercase().as_str(), prefix) {
            // Keys that differ from the names of their flags.
            ("allowed-cn", prefix) => format!("{prefix}cert-allowed-cn"),
            ("allowed-hostname", "") => "client-cert-allowed-hostname".to_owned(),
            ("allowed-hostname", prefix) => format!("{prefix}cert-allowed-hostname"),
            ("crl-file", "") => "client-crl-file".to_owned(),
            (name, prefix) if !prefix.is_empty() && name.starts_with(prefix) => name.to_owned(),
            (name, prefix) => format!("{prefix}{name}"),
        };
        entries.extend(entry(name, format!("{section}: {key}"), value));
    }
    Ok(())
}

/// Builds an entry, or returns `None` if the value is empty.
fn entry(name: String, typed: String, value: Node) -> Option<Entry> {
    let text = match value {
        Node::Nothing => return None,
        Node::Text(text) => Some(text),
        Node::List(items) if items.is_empty() => Some(String::new()),
        Node::List(items) => joined(items),
        Node::Map(entries) if entries.is_empty() => return None,
        Node::Map(_) => None,
    };
    Some(Entry { name, typed, text })
}

/// Joins the items with commas. Returns `None` if any is not a scalar or all are empty, because an allowlist of empty
/// names denies every client and must not be treated as unset.
fn joined(items: Vec<Node>) -> Option<String> {
    let texts = items.into_iter().map(|item| match item {
        Node::Text(text) => Some(text),
        Node::Nothing => Some(String::new()),
        Node::List(_) | Node::Map(_) => None,
    });
    let texts: Vec<String> = texts.collect::<Option<_>>()?;
    texts
        .iter()
        .any(|text| !text.trim().is_empty())
        .then(|| texts.join(","))
}

/// Formats a YAML parse error, with a dedicated message for tab indentation.
fn explain(document: &str, error: &yaml_serde::Error) -> String {
    let is_indented_by_tab = |line: &str| {
        let indent = &line[..line.len() - line.trim_start().len()];
        indent.contains('\t') && !line.trim().is_empty()
    };
    match document.lines().position(is_indented_by_tab) {
        Some(line) => format!(
            "line {} is indented with a tab, which YAML does not allow; use spaces",
            line + 1
        ),
        None => format!("invalid YAML: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_bytes(document: &[u8], expected: &[(&str, &str)]) {
        let entries = read(document).expect("a good document");
        let found: Vec<(&str, &str)> = entries
            .iter()
            .map(|entry| (entry.name.as_str(), entry.text.as_deref().expect("a value")))
            .collect();
        assert_eq!(found, expected, "{}", String::from_utf8_lossy(document));
    }

    #[track_caller]
    fn check(document: &str, expected: &[(&str, &str)]) {
        check_bytes(document.as_bytes(), expected);
    }

    #[test]
    fn keys_map_to_flag_names() {
        check(
            "name: 1.10\nHeartbeat-Interval: 1_00\npre-vote: yes\n",
            &[
                ("name", "1.10"),
                ("heartbeat-interval", "1_00"),
                ("pre-vote", "yes"),
            ],
        );
        check(
            "log-outputs: [stderr, /tmp/x]\n",
            &[("log-outputs", "stderr,/tmp/x")],
        );
        check("", &[]);
        check("# nothing\nwal-dir:\ncors: ''\n", &[("cors", "")]);
        check("{\n\t\"name\": \"m0\",\n\t\"cors\": null\n}\n", &[("name", "m0")]);
    }

    #[test]
    fn sections_are_flattened_to_flag_names() {
        let document = "client-transport-security:\n  cert-file: a\n  Client-Cert-Auth: true\nPEER-transport-security:\n  cert-file: b\n  \
                        auto-tls: false\n  allowed-cn: [m0, m1]\n  allowed-hostname: h\nsocket-options:\n  reuse-port: true\n\
                        discovery-config:\n  token: t\n";
        let expected = [
            ("cert-file", "a"),
            ("client-cert-auth", "true"),
            ("peer-cert-file", "b"),
            ("peer-auto-tls", "false"),
            ("peer-cert-allowed-cn", "m0,m1"),
            ("peer-cert-allowed-hostname", "h"),
            ("socket-reuse-port", "true"),
            ("discovery-token", "t"),
        ];
        check(document, &expected);
        check("socket-options: {}\n", &[]);
    }

    /// Windows editors produce these encodings.
    #[test]
    fn accepts_bom_utf16_and_crlf() {
        let document = "name: mémo\r\ncors: a\r\n";
        let expected = [("name", "mémo"), ("cors", "a")];
        check(document, &expected);
        check(&format!("\u{feff}{document}"), &expected);
        let wide = format!("\u{feff}{document}");
        let little: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
        check_bytes(&little, &expected);
        let big: Vec<u8> = wide.encode_utf16().flat_map(u16::to_be_bytes).collect();
        check_bytes(&big, &expected);
    }

    #[test]
    fn malformed_file_gives_one_line_error() {
        for (document, words) in [
            ("- a\n- b\n", "`name: value`"),
            ("just text", "`name: value`"),
            ("a: b: c\n", "invalid YAML"),
            ("client-transport-security: 3\n", "client-transport-security"),
            (
                "client-transport-security:\n\tclient-cert-auth: true\n",
                "line 2 is indented with a tab",
            ),
            ("\0", "invalid YAML"),
        ] {
            let reason = read(document.as_bytes()).expect_err(document);
            assert!(reason.contains(words) && !reason.contains('\n'), "{reason}");
        }
        let latin = read(b"name: \xe9\n").expect_err("no UTF-8");
        assert!(latin.contains("UTF-8"), "{latin}");
    }
}
