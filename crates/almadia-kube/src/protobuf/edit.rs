//! Changes one field of a protobuf message, and copies all other records.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use crate::encoding::{Result, damaged};
use crate::schema::{self, Field, FieldCardinality, FieldPresence};
use crate::wire::{self, Payload, Record};

pub(super) fn message(name: &str, bytes: &[u8], path: &[&str], new: Option<&Value>) -> Result<Vec<u8>> {
    let Some((field, rest)) = find_field(name, path) else {
        return Ok(bytes.to_vec());
    };
    let mut stored = wire::records(bytes).collect::<Result<Vec<_>>>()?;
    stored.retain(|record| record.number == field.number);
    let mut records = Vec::from_iter(stored.iter().map(|record| record.encoded.to_vec()));
    let edit = |payload, path| content(field.number, field.content, payload, path, new);
    match (field.shape, rest, new) {
        (_, [], None) => records.clear(),
        (FieldCardinality::Single, _, _) => {
            records = vec![edit(stored.last().map(|record| record.payload), rest)?]
        }
        (FieldCardinality::List, [], Some(Value::Array(items))) => {
            let items = items.iter().map(|item| scalar(field.number, field.content, item));
            records = items.collect::<Result<_>>()?;
        }
        (FieldCardinality::List, [index, rest @ ..], _) => {
            if let Some(at) = index.parse().ok().filter(|at: &usize| *at < stored.len()) {
                records[at] = edit(Some(stored[at].payload), rest)?;
            }
        }
        (FieldCardinality::Map, [key, rest @ ..], _) => {
            records = map(field, &stored, key.as_bytes(), rest, new)?
        }
        (_, [], Some(_)) => return Err(damaged("the new value has an unsupported type")),
    }
    replace_field(bytes, field.number, &records.concat())
}

/// Replaces the records of a field with those in `source`. Returns `None` if the path leaves the nested messages.
pub(super) fn copy(name: &str, bytes: &[u8], source: &[u8], path: &[&str]) -> Result<Option<Vec<u8>>> {
    let (number, records) = match find_field(name, path) {
        Some((field, [])) => {
            let mut records = wire::records(source).collect::<Result<Vec<_>>>()?;
            records.retain(|record| record.number == field.number);
            (
                field.number,
                Some(
                    records
                        .iter()
                        .flat_map(|record| record.encoded)
                        .copied()
                        .collect(),
                ),
            )
        }
        Some((field, rest)) if field.shape == FieldCardinality::Single => {
            let [to, from] =
                [bytes, source].map(|parent| wire::bytes(wire::pick(parent, [field.number])?[0]));
            let child = copy(field.content, to?, from?, rest)?;
            (
                field.number,
                child.map(|child| wire::encode(field.number, Payload::Bytes(&child))),
            )
        }
        _ => return Ok(None),
    };
    records
        .map(|records| replace_field(bytes, number, &records))
        .transpose()
}

/// Replaces all records of a field. A new field is inserted in field number order, as the API server does.
pub(super) fn replace_field(bytes: &[u8], number: u32, new: &[u8]) -> Result<Vec<u8>> {
    let records = wire::records(bytes).collect::<Result<Vec<_>>>()?;
    let own = records.iter().position(|record| record.number == number);
    let at = own.or_else(|| records.iter().position(|record| record.number > number));
    let others = records.iter().filter(|record| record.number != number);
    let mut parts = Vec::from_iter(others.map(|record| record.encoded));
    parts.insert(at.unwrap_or(parts.len()), new);
    Ok(parts.concat())
}

/// Resolves the start of `path` to a field, and returns the field and the remaining path.
fn find_field<'a>(message: &str, path: &'a [&'a str]) -> Option<(&'static Field, &'a [&'a str])> {
    let (step, rest) = path.split_first()?;
    schema::fields(message)
        .iter()
        .find_map(|field| match field.presence {
            FieldPresence::Inline => find_field(field.content, path).map(|_| (field, path)),
            _ => (field.name == *step).then_some((field, rest)),
        })
}

/// Edits one entry of a map field, and returns the map's encoded records.
fn map(
    field: &Field,
    stored: &[Record<'_>],
    key: &[u8],
    path: &[&str],
    new: Option<&Value>,
) -> Result<Vec<Vec<u8>>> {
    let (mut records, mut old, mut at) = (Vec::new(), None, 0);
    for record in stored {
        let [name, value] = wire::pick(wire::bytes(Some(record.payload))?, [1, 2])?;
        let order = wire::bytes(name)?.cmp(key);
        at += usize::from(order.is_lt());
        match order.is_eq() {
            true => old = value,
            false => records.push(record.encoded.to_vec()),
        }
    }
    let value = content(2, field.content, old, path, new)?;
    if !value.is_empty() {
        let entry = [wire::encode(1, Payload::Bytes(key)), value].concat();
        records.insert(at, wire::encode(field.number, Payload::Bytes(&entry)));
    }
    Ok(records)
}

/// Returns the encoded record that replaces `old`, or no bytes if there is none.
fn content(
    number: u32,
    name: &str,
    old: Option<Payload<'_>>,
    path: &[&str],
    new: Option<&Value>,
) -> Result<Vec<u8>> {
    match (path, old, new) {
        ([], _, Some(new)) => scalar(number, name, new),
        ([], _, None) | (_, None, _) => Ok(Vec::new()),
        (_, Some(Payload::Bytes(bytes)), _) => Ok(wire::encode(
            number,
            Payload::Bytes(&message(name, bytes, path, new)?),
        )),
        (_, Some(integer), _) => Ok(wire::encode(number, integer)),
    }
}

fn scalar(number: u32, name: &str, value: &Value) -> Result<Vec<u8>> {
    let payload = match (name, value, value.as_i64()) {
        ("string", Value::String(text), _) => Payload::Bytes(text.as_bytes()),
        ("bytes", Value::String(text), _) => {
            let bytes = BASE64_STANDARD
                .decode(text)
                .map_err(|_| damaged("the new value is not base64"))?;
            return Ok(wire::encode(number, Payload::Bytes(&bytes)));
        }
        ("bool", Value::Bool(flag), _) => Payload::Integer(u64::from(*flag)),
        ("int32" | "int64", _, Some(integer)) => Payload::Integer(integer.cast_unsigned()),
        _ => return Err(damaged(format!("the new value is not of the type {name}"))),
    };
    Ok(wire::encode(number, payload))
}
