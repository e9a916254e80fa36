//! Decodes and edits JSON and CBOR, one nesting level at a time.
//!
//! A level is split into the encoded bytes of its entries, so an edit never re-encodes unchanged entries.

mod cbor;
mod json;

use serde_json::Value;

use crate::encoding::{DecodeError, Result, deeper};

/// A self-describing encoding: JSON or CBOR.
#[derive(Clone, Copy)]
pub(crate) enum DocumentFormat {
    Json,
    Cbor,
}

/// An entry of a map, or an item of a list.
pub(crate) struct Entry<'a> {
    /// The decoded key, or the index.
    pub name: String,
    /// The encoded key, which is empty for a list item.
    key: &'a [u8],
    pub value: &'a [u8],
}

/// A value with only its outermost level parsed.
enum ShallowValue<'a> {
    Scalar(Value),
    Container { is_map: bool, entries: Vec<Entry<'a>> },
}

impl DocumentFormat {
    pub(crate) fn decode(self, bytes: &[u8], depth: usize) -> Result<Value> {
        let (is_map, entries) = match self.split(bytes)? {
            ShallowValue::Scalar(value) => return Ok(value),
            ShallowValue::Container { is_map, entries } => (is_map, entries),
        };
        let mut decoded = Vec::with_capacity(entries.len());
        for entry in entries {
            decoded.push((entry.name, self.decode(entry.value, deeper(depth)?)?));
        }
        Ok(match is_map {
            true => decoded.into_iter().collect(),
            false => decoded.into_iter().map(|(_, item)| item).collect(),
        })
    }

    /// Returns the entries of a map.
    pub(crate) fn entries(self, bytes: &[u8]) -> Result<Vec<Entry<'_>>> {
        match self.split(bytes)? {
            ShallowValue::Container {
                is_map: true,
                entries,
            } => Ok(entries),
            _ => Err(DecodeError::NotAnObject),
        }
    }

    pub(crate) fn edit(self, bytes: &[u8], path: &[&str], new: Option<&Value>) -> Result<Vec<u8>> {
        let (ShallowValue::Container { is_map, mut entries }, [step, rest @ ..]) = (self.split(bytes)?, path)
        else {
            return Ok(bytes.to_vec());
        };
        let found = entries.iter().rposition(|entry| entry.name == *step);
        let key = self.encode(&Value::from(*step))?;
        let value = match (found, rest) {
            (_, []) => new.map(|new| self.encode(new)).transpose()?,
            (Some(at), _) => Some(self.edit(entries[at].value, rest, new)?),
            (None, _) => None,
        };
        match (found, &value) {
            (Some(at), Some(value)) => entries[at].value = value,
            (Some(_), None) => entries.retain(|entry| entry.name != *step),
            (None, Some(value)) if is_map => entries.push(Entry {
                name: (*step).to_owned(),
                key: &key,
                value,
            }),
            (None, _) => return Ok(bytes.to_vec()),
        }
        match self {
            // The API server ends a document with a line break.
            Self::Json => Ok([
                &json::join(is_map, &entries),
                &bytes[bytes.trim_ascii_end().len()..],
            ]
            .concat()),
            Self::Cbor => cbor::join(is_map, &entries),
        }
    }

    fn split(self, bytes: &[u8]) -> Result<ShallowValue<'_>> {
        match self {
            Self::Json => json::split(bytes),
            Self::Cbor => cbor::split(bytes),
        }
    }

    fn encode(self, value: &Value) -> Result<Vec<u8>> {
        match self {
            Self::Json => Ok(value.to_string().into()),
            Self::Cbor => cbor::encode(value),
        }
    }

    /// Builds the next entry of a container that has `count` entries so far.
    fn entry<'a>(self, count: usize, key: Option<&'a [u8]>, value: &'a [u8]) -> Result<Entry<'a>> {
        let name = match (self, key) {
            (_, None) => count.to_string(),
            (Self::Json, Some(key)) => json::key(key)?,
            (Self::Cbor, Some(key)) => cbor::key(key)?,
        };
        Ok(Entry {
            name,
            key: key.unwrap_or_default(),
            value,
        })
    }
}
