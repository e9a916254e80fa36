//! Parses the YAML or JSON list of quotas that `almadia quota apply` reads.

use std::collections::{BTreeMap, BTreeSet};

use almadia_proto::almadia_v1::Quota;
use almadia_proto::message;
use almadia_proto::quota_preset::{self, KUBERNETES_PREFIX};
use almadia_store::QuotaTable;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use yaml_serde::Value;

use super::limits::{self, QuotaLimitArguments};
use crate::usage_output::name;

/// One entry in a quota file.
#[derive(Default)]
struct QuotaFileEntry {
    prefix: Option<Bytes>,
    is_preset: bool,
    limits: Option<QuotaLimitArguments>,
}

/// The source text of an entry's fields, which [`Value`] does not preserve: it turns `100.000` into `100.0`.
type RawFieldValues = BTreeMap<String, String>;

/// Parses the quotas, keyed by prefix. An entry with an explicit prefix overrides a preset's quota for that prefix.
pub(super) fn parse(content: &[u8]) -> Result<BTreeMap<Bytes, Quota>, String> {
    let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
    let list: Value = yaml_serde::from_slice(content).map_err(|error| error.to_string())?;
    let list = list
        .as_sequence()
        .ok_or("expected a list of quotas; write [] for none")?;
    // If this fails, so does `QuotaFileEntry::parse`, with a better message.
    let spellings: Vec<RawFieldValues> = yaml_serde::from_slice(content).unwrap_or_default();
    let (mut quotas, mut listed) = (BTreeMap::new(), BTreeSet::new());
    for (value, number) in list.iter().zip(1_usize..) {
        let in_item = |reason: String| format!("item {number}: {reason}");
        let item = QuotaFileEntry::parse(value, spellings.get(number - 1)).map_err(in_item)?;
        let is_preset = item.is_preset;
        for quota in item.into_quotas().map_err(in_item)? {
            if quota.prefix.len() > QuotaTable::PREFIX_BYTES_MAX {
                let max = QuotaTable::PREFIX_BYTES_MAX;
                return Err(in_item(format!("the prefix is longer than {max} bytes")));
            }
            if is_preset {
                quotas.entry(quota.prefix.clone()).or_insert(quota);
            } else if listed.insert(quota.prefix.clone()) {
                quotas.insert(quota.prefix.clone(), quota);
            } else {
                return Err(in_item(format!(
                    "the prefix {} is listed twice",
                    name(&quota.prefix)
                )));
            }
        }
    }
    if quotas.len() > QuotaTable::QUOTAS_MAX {
        return Err(format!(
            "a cluster cannot have more than {} quotas",
            QuotaTable::QUOTAS_MAX
        ));
    }
    Ok(quotas)
}

impl QuotaFileEntry {
    fn parse(value: &Value, spellings: Option<&RawFieldValues>) -> Result<Self, String> {
        let fields = value
            .as_mapping()
            .ok_or("expected fields such as prefix and bytes")?;
        let mut item = Self::default();
        for (field, value) in fields {
            let field = field.as_str().unwrap_or_default();
            let spelling = spellings.and_then(|fields| fields.get(field)).map(String::as_str);
            let text = match value {
                // In YAML, `{keys: 100,500}` has the fields `keys` and `500`.
                Value::Null if field.is_empty() => {
                    return Err("unknown field; a number must not contain a comma".into());
                }
                // A template with an unset variable leaves the value empty.
                Value::Null
                    if spelling == Some("") && matches!(field, "bytes" | "keys" | "writesPerSecond") =>
                {
                    return Err(format!("{field}: the value is missing; write none for no limit"));
                }
                Value::Null
                    if matches!(
                        field,
                        "prefix"
                            | "prefixBase64"
                            | "preset"
                            | "bytes"
                            | "keys"
                            | "priority"
                            | "writesPerSecond"
                    ) =>
                {
                    continue;
                }
                Value::Null => String::new(),
                Value::String(text) => text.clone(),
                Value::Number(number) if field != "prefix" => spelling.map_or_else(
                    || number.to_string(),
                    |text| text.trim_start_matches('+').to_owned(),
                ),
                _ => return Err(format!("{field}: expected a string")),
            };
            item.set(field, text)
                .map_err(|reason| format!("{field}: {reason}"))?;
        }
        Ok(item)
    }

    fn set(&mut self, field: &str, text: String) -> Result<(), String> {
        match field {
            "prefix" | "prefixBase64" if self.prefix.is_some() => {
                return Err("the prefix is given twice".into());
            }
            "prefix" => self.prefix = Some(text.into()),
            "prefixBase64" => {
                self.prefix = Some(
                    BASE64_STANDARD
                        .decode(text)
                        .map_err(|_| "expected base64")?
                        .into(),
                );
            }
            "preset" if text == "kubernetes" => self.is_preset = true,
            "preset" => return Err("expected kubernetes".into()),
            "bytes" => self.limits.get_or_insert_default().bytes = Some(limits::bytes(&text)?),
            "keys" => self.limits.get_or_insert_default().keys = Some(limits::keys(&text)?),
            "priority" => self.limits.get_or_insert_default().priority = Some(limits::priority(&text)?),
            "writesPerSecond" => {
                self.limits.get_or_insert_default().writes_per_second = Some(limits::rate(&text)?);
            }
            _ => {
                return Err(
                    "unknown field; expected prefix, bytes, keys, priority, writesPerSecond or preset".into(),
                );
            }
        }
        Ok(())
    }

    fn into_quotas(self) -> Result<Vec<Quota>, String> {
        if !self.is_preset {
            let prefix = self.prefix.ok_or("the prefix is missing")?;
            return Ok(vec![
                self.limits
                    .unwrap_or_default()
                    .merge_into(message!(Quota { prefix })),
            ]);
        }
        if self.limits.is_some() {
            return Err("a preset takes only a prefix; change its limits with further items".into());
        }
        let prefix = self
            .prefix
            .as_deref()
            .map_or(Ok(KUBERNETES_PREFIX), str::from_utf8);
        Ok(quota_preset::kubernetes(
            prefix.map_err(|_| "the prefix of a preset must be valid UTF-8")?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_and_json_give_the_same_quotas() {
        let yaml = "\u{feff}- prefix: /registry/events/\r\n  bytes: 1Gi\r\n  keys: 1000000\r\n- preset: kubernetes\r\n\
            - {prefixBase64: /w==, priority: Low, writesPerSecond: 5, keys: null}\r\n";
        let json = r#"[{"preset":"kubernetes","prefix":"registry/"},
            {"prefix":"/registry/events/","bytes":1.073741824e+09,"keys":1e+06},
            {"prefixBase64":"/w==","priority":"low","writesPerSecond":"5"}]"#;
        let quotas = parse(yaml.as_bytes()).unwrap();
        assert_eq!(parse(json.as_bytes()).unwrap(), quotas);
        let events = &quotas[&b"/registry/events/"[..]];
        assert_eq!(
            (events.bytes, events.keys, events.priority),
            (Some(1 << 30), Some(1_000_000), None)
        );
        assert_eq!(quotas[&b"\xff"[..]].writes_per_second, Some(5));
        assert_eq!(quotas.len(), 6);
    }

    #[test]
    fn errors_name_the_item_and_the_field() {
        for (content, expected) in [
            ("", "expected a list"),
            ("- prefix: a\n  bytes:\n", "item 1: bytes: the value is missing"),
            ("[{prefix: a}, {bytes: 1}]", "item 2: the prefix is missing"),
            (
                "[{prefix: a}, {prefix: a}]",
                "item 2: the prefix a is listed twice",
            ),
            (
                "[{prefix: a, keys: 100.000}]",
                "item 1: keys: 100.000 is ambiguous",
            ),
            ("[{prefix: a, keys: 100,500}]", "item 1: unknown field; a number"),
            ("[{prefix: a, bytes: 1,5GiB}]", "item 1: 5GiB: unknown field"),
            ("[{prefix: 10}]", "item 1: prefix: expected a string"),
            ("[{prefix: a, byte: 1}]", "item 1: byte: unknown field"),
            (
                "[{prefix: a, bytes: 1GB}]",
                "item 1: bytes: expected a number of bytes",
            ),
            ("[{prefix: a, keys: -1}]", "item 1: keys: expected a whole number"),
            (
                "[{prefix: a, writesPerSecond: 0}]",
                "item 1: writesPerSecond: expected",
            ),
            (
                "[{preset: kubernetes, keys: 1}]",
                "item 1: a preset takes only a prefix",
            ),
        ] {
            let error = parse(content.as_bytes()).unwrap_err();
            assert!(error.starts_with(expected), "{content}: {error}");
        }
    }
}
