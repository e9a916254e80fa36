//! Lists a member's explicit settings without their secrets, for support bundles.

use super::table::{Setting, SettingSupport, ValueKind};
use super::values::RawSettings;
use std::path::Path;

/// Returns each setting as `NAME=VALUE`. Variables that are no settings are never included.
pub(super) fn settings(values: &RawSettings) -> Vec<String> {
    let line = |(setting, text): (&Setting, &str)| {
        format!(
            "{}={}",
            setting.name,
            if may_be_secret(setting, text) {
                "(hidden)"
            } else {
                text
            }
        )
    };
    values.iter().map(line).collect()
}

fn may_be_secret(setting: &Setting, text: &str) -> bool {
    // Nothing validates the value of an ignored setting.
    setting.treatment != SettingSupport::Used
        || setting.name.ends_with("token")
        // A bundle has no key names.
        || setting.name == "initial-retention-prefixes"
        || ["group", "distributed-tracing-address", "witness-user"].contains(&setting.name)
        // The credentials or the query of a URL.
        || text.contains(['@', '?', '#'])
        // A key or a password may have been given in place of its path.
        || setting.value == ValueKind::Text("FILE") && !Path::new(text).exists()
}

#[cfg(test)]
mod tests {
    use super::super::table::find;
    use super::*;

    #[test]
    fn tokens_credentials_and_pasted_keys_are_hidden() {
        for (name, text, expected) in [
            ("initial-cluster-token", "t", true),
            ("auth-token", "jwt", true),
            ("witness-user", "site", true),
            ("cors", "https://u:p@h", true),
            ("key-file", "-----BEGIN", true),
            ("key-file", "/dev/null", false),
            ("auth-token-ttl", "300", false),
        ] {
            assert_eq!(may_be_secret(find(name).unwrap(), text), expected, "{name}");
        }
    }
}
