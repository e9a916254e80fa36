//! Parses and serializes one nesting level of JSON.

use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value};

use super::{DocumentFormat, Entry, ShallowValue};
use crate::encoding::{DecodeError, Result, damaged};

pub(super) fn split(bytes: &[u8]) -> Result<ShallowValue<'_>> {
    let (is_map, mut rest) = match bytes.trim_ascii() {
        [b'{', inner @ .., b'}'] => (true, inner.trim_ascii()),
        [b'[', inner @ .., b']'] => (false, inner.trim_ascii()),
        other => return scalar(other).map(ShallowValue::Scalar).ok_or_else(invalid),
    };
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let separator = if entries.is_empty() { "" } else { "," };
        let key = is_map.then(|| take_after(separator, &mut rest)).transpose()?;
        let value = take_after(if is_map { ":" } else { separator }, &mut rest)?;
        entries.push(DocumentFormat::Json.entry(entries.len(), key, value)?);
    }
    Ok(ShallowValue::Container { is_map, entries })
}

pub(super) fn join(is_map: bool, entries: &[Entry<'_>]) -> Vec<u8> {
    let [open, colon, close] = if is_map { ["{", ":", "}"] } else { ["[", "", "]"] }.map(str::as_bytes);
    let entries = Vec::from_iter(
        entries
            .iter()
            .map(|entry| [entry.key, colon, entry.value].concat()),
    );
    [open, &entries.join(&b','), close].concat()
}

pub(super) fn key(bytes: &[u8]) -> Result<String> {
    serde_json::from_slice(bytes).map_err(|_| invalid())
}

fn scalar(bytes: &[u8]) -> Option<Value> {
    match serde_json::from_slice(bytes).ok()? {
        // serde_json may round the last digit differently from the API server.
        Value::Number(number) if number.is_f64() => {
            Some(str::from_utf8(bytes).ok()?.parse::<f64>().ok()?.into())
        }
        other => Some(other),
    }
}

/// Consumes a separator and the value after it. serde_json skips a value without recursion.
fn take_after<'a>(separator: &str, rest: &mut &'a [u8]) -> Result<&'a [u8]> {
    *rest = rest
        .trim_ascii_start()
        .strip_prefix(separator.as_bytes())
        .ok_or_else(invalid)?;
    let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
    values.next().and_then(|value| value.ok()).ok_or_else(invalid)?;
    rest.split_off(..values.byte_offset()).ok_or_else(invalid)
}

fn invalid() -> DecodeError {
    damaged("it is not valid JSON")
}
