//! Parses the API server's EncryptionConfiguration. Errors give positions, and never quote the file.

use std::path::PathBuf;

use almadia_client::error::CommandError;
use almadia_client::internal::{list_items, read_document};
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use bytes::Bytes;
use yaml_serde::Value;

use super::cipher::Provider;

const PROVIDERS: [&str; 5] = ["aescbc", "aesgcm", "secretbox", "identity", "kms"];
/// Go's decoder ignores the unused bits of the last character.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    PAD.with_decode_allow_trailing_bits(true),
);

/// The keys of all files, and the rules of the first one.
#[derive(Default)]
pub(super) struct EncryptionConfig {
    readers: Vec<Provider>,
    /// Each resource pattern with its first provider, which is `None` for a KMS.
    writers: Vec<(String, Option<Provider>)>,
}

impl EncryptionConfig {
    /// Without files, it reads only values that are not encrypted.
    pub fn load(files: &[PathBuf]) -> Result<Self, CommandError> {
        let mut configs = files.iter().map(|file| {
            read_document(file)
                .and_then(|document| Self::parse(&document))
                .map_err(|cause| {
                    CommandError::usage(format!(
                        "cannot use the encryption configuration {}: {cause}",
                        file.display()
                    ))
                })
        });
        let mut first = configs.next().transpose()?.unwrap_or_default();
        for other in configs {
            first.readers.extend(other?.readers);
        }
        Ok(first)
    }

    /// Tries the keys of all resources, because an earlier version may be older than its rule.
    pub fn read(&self, key: &[u8], stored: &Bytes) -> Option<(&Provider, Bytes)> {
        let mut providers = [&Provider::Identity].into_iter().chain(&self.readers);
        providers.find_map(|provider| Some((provider, provider.decrypt(key, stored)?)))
    }

    /// Takes the first rule that matches. The API server rejects a file in which a wildcard hides a later rule.
    pub fn writer(&self, group: &str, plural: &str) -> Option<&Provider> {
        let (_, provider) = self.writers.iter().find(|(pattern, _)| {
            let pattern = pattern.split_once('.').unwrap_or((pattern, ""));
            [(plural, group), ("*", group), ("*", "*")].contains(&pattern)
        })?;
        provider.as_ref()
    }

    fn parse(document: &Value) -> Result<Self, String> {
        let mut config = Self::default();
        for (at, rule) in list(document, "resources")?.iter().enumerate() {
            config
                .add(rule)
                .map_err(|cause| format!("resources[{at}].{cause}"))?;
        }
        Ok(config)
    }

    fn add(&mut self, rule: &Value) -> Result<(), String> {
        let mut providers = Vec::new();
        for (at, item) in list(rule, "providers")?.iter().enumerate() {
            providers.push(parse_provider(item).map_err(|cause| format!("providers[{at}]: {cause}"))?);
        }
        for pattern in list(rule, "resources")? {
            let pattern = pattern.as_str().ok_or("resources must be a list of names")?;
            self.writers
                .push((pattern.to_owned(), providers[0].first().cloned()));
        }
        self.readers.extend(providers.concat());
        Ok(())
    }
}

/// Returns one provider for each key, and none for a KMS.
fn parse_provider(item: &Value) -> Result<Vec<Provider>, String> {
    match Vec::from_iter(PROVIDERS.into_iter().filter(|name| !item[name].is_null()))[..] {
        ["identity"] => Ok(vec![Provider::Identity]),
        ["kms"] => Ok(Vec::new()),
        [provider] => {
            let keys = list(&item[provider], "keys")?.iter().enumerate();
            keys.map(|(at, key)| parse_key(provider, key).map_err(|cause| format!("keys[{at}] {cause}")))
                .collect()
        }
        _ => Err(format!("expected exactly one of {}", PROVIDERS.join(", "))),
    }
}

fn parse_key(provider: &str, key: &Value) -> Result<Provider, &'static str> {
    let (name, secret) = key["name"]
        .as_str()
        .zip(key["secret"].as_str())
        .ok_or("needs a name and a secret, both as strings")?;
    let secret = BASE64
        .decode(String::from_iter(secret.split_whitespace()))
        .map_err(|_| "has a secret that is not base64")?;
    Provider::new(provider, name, secret).ok_or("needs a secret of 32 bytes, or for AES of 16 or 24")
}

fn list<'a>(parent: &'a Value, name: &str) -> Result<&'a [Value], String> {
    match list_items(&parent[name]) {
        [] => Err(format!("{name} must be a list with at least one item")),
        items => Ok(items),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
resources:
- {resources: [events], providers: [identity: {}, aescbc: {keys: [{name: a, secret: hiddenhiddenhiddenhidd==}]}]}
- {resources: [jobs.batch], providers: [kms: {name: b}, identity: {}]}
- resources: ['*.', '*.a.io']
  providers: [aesgcm: {keys: [{name: c, secret: &s "hiddenhidden\nhiddenhidd==\n"}, {name: d, secret: *s}]}]
- {resources: ['*.*'], providers: [aescbc: {keys: [{name: e, secret: *s}]}]}"#;

    fn parse(text: &str) -> Result<EncryptionConfig, String> {
        EncryptionConfig::parse(&yaml_serde::from_str(text).unwrap())
    }

    #[test]
    fn first_key_of_the_first_matching_rule_writes() {
        let config = parse(FILE).unwrap();
        for (group, plural, name) in [
            ("", "events", Some("identity")),
            ("batch", "jobs", None),
            ("", "secrets", Some("aesgcm:v1:c")),
            ("a.io", "events", Some("aesgcm:v1:c")),
            ("batch", "cronjobs", Some("aescbc:v1:e")),
        ] {
            assert_eq!(config.writer(group, plural).map(Provider::name), name);
        }
    }

    #[test]
    fn errors_give_the_position_but_no_secret() {
        for (old, new, cause) in [
            (
                "==}",
                "!}",
                "resources[0].providers[1]: keys[0] has a secret that is not base64",
            ),
            (
                "aesgcm",
                "secretbox",
                "resources[2].providers[0]: keys[0] needs a secret of 32",
            ),
            ("kms", "hidden", "exactly one of"),
            ("secret: hidden", "hidden", "needs a name and a secret"),
            (FILE, "hidden", "resources must be a list"),
        ] {
            let error = parse(&FILE.replace(old, new)).err().unwrap();
            assert!(error.contains(cause) && !error.contains("hidden"), "{error}");
        }
    }
}
