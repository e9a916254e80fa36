//! Converts a protobuf message to the JSON that the API server would return.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, SecondsFormat};
use serde_json::{Map, Value};

use super::UNKNOWN_FIELD;
use crate::document::DocumentFormat;
use crate::encoding::{EncodedObject, Result, damaged, deeper};
use crate::schema::{self, Field, FieldCardinality, FieldPresence};
use crate::wire::{self, Payload};

/// Decodes the fields in `only`, or else all fields, including the unknown ones.
pub(super) fn message(
    name: &str,
    bytes: &[u8],
    only: Option<&[&str]>,
    depth: usize,
) -> Result<Map<String, Value>> {
    let mut stored = BTreeMap::<u32, Vec<Payload<'_>>>::new();
    for record in wire::records(bytes) {
        let record = record?;
        stored.entry(record.number).or_default().push(record.payload);
    }
    let mut object = Map::new();
    let is_wanted = |field: &&Field| only.is_none_or(|names| names.contains(&field.name));
    for field in schema::fields(name).iter().filter(is_wanted) {
        let value = match stored.remove(&field.number) {
            Some(payloads) => field_value(field, &payloads, deeper(depth)?)?,
            None if field.presence == FieldPresence::Always => Value::Null,
            None => continue,
        };
        match (field.presence, value) {
            (FieldPresence::Inline, Value::Object(fields)) => {
                // The number of an unknown field is unique only within its own message.
                object.extend(fields.into_iter().map(
                    |(name, value)| match name.starts_with(UNKNOWN_FIELD) {
                        true => (format!("{name} of {}", field.name), value),
                        false => (name, value),
                    },
                ));
            }
            (FieldPresence::NonZero, value)
                if value.is_null() || value == "" || value == 0 || value == false => {}
            (_, value) => drop(object.insert(field.name.to_owned(), value)),
        }
    }
    for (number, payloads) in stored.into_iter().filter(|_| only.is_none()) {
        let value = match payloads[..] {
            [payload] => unknown(payload),
            _ => payloads.into_iter().map(unknown).collect(),
        };
        object.insert(format!("{UNKNOWN_FIELD}{number}"), value);
    }
    Ok(object)
}

fn field_value(field: &Field, payloads: &[Payload<'_>], depth: usize) -> Result<Value> {
    let mut payloads = payloads.iter().copied().map(Some);
    let item = |payload| content(field.content, payload, depth);
    let entry = |payload| {
        let [key, value] = wire::pick(wire::bytes(payload)?, [1, 2])?;
        Ok((wire::string(key)?, item(value)?))
    };
    match field.shape {
        FieldCardinality::Single => item(payloads.next_back().flatten()),
        FieldCardinality::List => payloads.map(item).collect(),
        FieldCardinality::Map => payloads.map(entry).collect(),
    }
}

/// Decodes a scalar or a message. Some messages have a custom JSON representation.
fn content(name: &str, payload: Option<Payload<'_>>, depth: usize) -> Result<Value> {
    let parts = || wire::pick(wire::bytes(payload)?, [1, 2, 3]);
    Ok(match name {
        "string" => wire::string(payload)?.into(),
        "bytes" => BASE64_STANDARD.encode(wire::bytes(payload)?).into(),
        "bool" => (wire::integer(payload)? != 0).into(),
        "int32" => (wire::integer(payload)? as i32).into(),
        "int64" => wire::integer(payload)?.into(),
        "meta.v1.time" => time(parts()?, SecondsFormat::Secs)?,
        "meta.v1.microtime" => time(parts()?, SecondsFormat::Micros)?,
        "api.resource.quantity" => wire::string(parts()?[0])?.into(),
        "util.intstr.intorstring" => match parts()? {
            [Some(Payload::Integer(1)), _, text] => content("string", text, depth)?,
            [_, integer, _] => content("int32", integer, depth)?,
        },
        "meta.v1.fieldsv1" | "pkg.runtime.rawextension" => embedded(wire::bytes(parts()?[0])?, depth)?,
        _ => {
            let mut fields = message(name, wire::bytes(payload)?, None, depth)?;
            match name.ends_with(".extravalue") || name.ends_with(".attestationvalue") {
                true => fields.remove("items").unwrap_or(Value::Array(Vec::new())),
                false => fields.into(),
            }
        }
    })
}

fn time([seconds, nanos, _]: [Option<Payload<'_>>; 3], format: SecondsFormat) -> Result<Value> {
    if seconds.or(nanos).is_none() {
        return Ok(Value::Null);
    }
    let time = DateTime::from_timestamp(wire::integer(seconds)?, wire::integer(nanos)? as u32);
    let time = time.ok_or_else(|| damaged("a time is out of range"))?;
    Ok(time.to_rfc3339_opts(format, true).into())
}

/// Decodes a document inside a protobuf field.
fn embedded(bytes: &[u8], depth: usize) -> Result<Value> {
    match EncodedObject::new(bytes) {
        _ if bytes.is_empty() => Ok(Value::Null),
        Ok(EncodedObject::Document(syntax, bytes)) => syntax.decode(bytes, depth),
        _ => DocumentFormat::Json.decode(bytes, depth),
    }
}

/// Decodes an unknown field. Strings and messages are indistinguishable without a schema, so both become escaped text.
fn unknown(payload: Payload<'_>) -> Value {
    match payload {
        Payload::Integer(integer) => integer.cast_signed().into(),
        Payload::Bytes(bytes) => bytes.escape_ascii().to_string().into(),
    }
}
