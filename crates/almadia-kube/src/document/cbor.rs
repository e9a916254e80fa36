//! Parses and serializes one nesting level of Kubernetes-style CBOR.
//!
//! Kubernetes encodes text as byte strings, and marks binary data with a tag: <https://kep.k8s.io/4222>.

use base64::prelude::{BASE64_STANDARD, Engine};
use minicbor::data::Type;
use minicbor::decode::Error;
use minicbor::{Decoder, Encoder};
use serde_json::Value;

use super::{DocumentFormat, Entry, ShallowValue};
use crate::encoding::{DecodeError, Result, damaged};

/// The tag "expected conversion to base64" of RFC 8949.
const BASE64_TAG: u64 = 22;

pub(super) fn split(bytes: &[u8]) -> Result<ShallowValue<'_>> {
    let (mut decoder, mut is_binary) = (Decoder::new(bytes), false);
    while decoder.datatype().map_err(invalid)? == Type::Tag {
        is_binary = decoder.tag().map_err(invalid)?.as_u64() == BASE64_TAG;
    }
    let (is_map, count) = match decoder.datatype().map_err(invalid)? {
        Type::Map | Type::MapIndef => (true, decoder.map().map_err(invalid)?),
        Type::Array | Type::ArrayIndef => (false, decoder.array().map_err(invalid)?),
        _ => {
            return scalar(&mut decoder, is_binary)
                .map(ShallowValue::Scalar)
                .map_err(invalid);
        }
    };
    let mut entries = Vec::new();
    while count != Some(entries.len() as u64) && decoder.datatype().map_err(invalid)? != Type::Break {
        let key = is_map.then(|| take(&mut decoder)).transpose()?;
        entries.push(DocumentFormat::Cbor.entry(entries.len(), key, take(&mut decoder)?)?);
    }
    // Only a container without a count ends with a break.
    match decoder.position() + usize::from(count.is_none()) == bytes.len() {
        true => Ok(ShallowValue::Container { is_map, entries }),
        false => Err(invalid(())),
    }
}

pub(super) fn join(is_map: bool, entries: &[Entry<'_>]) -> Result<Vec<u8>> {
    let (mut encoder, count) = (Encoder::new(Vec::new()), entries.len() as u64);
    let head = if is_map {
        encoder.map(count)
    } else {
        encoder.array(count)
    };
    head.map_err(invalid)?;
    let mut bytes = encoder.into_writer();
    bytes.extend(
        entries
            .iter()
            .flat_map(|entry| [entry.key, entry.value])
            .flatten(),
    );
    Ok(bytes)
}

pub(super) fn key(bytes: &[u8]) -> Result<String> {
    match scalar(&mut Decoder::new(bytes), false) {
        Ok(Value::String(name)) => Ok(name),
        other => Err(invalid(other)),
    }
}

pub(super) fn encode(value: &Value) -> Result<Vec<u8>> {
    let mut encoder = Encoder::new(Vec::new());
    let head = match (value, value.as_i64()) {
        (_, Some(integer)) => encoder.i64(integer),
        (Value::Bool(flag), _) => encoder.bool(*flag),
        (Value::String(text), _) => encoder.bytes(text.as_bytes()),
        (Value::Array(items), _) => encoder.array(items.len() as u64),
        (Value::Object(fields), _) => encoder.map(fields.len() as u64),
        (Value::Number(number), _) => encoder.f64(number.as_f64().ok_or_else(|| invalid(()))?),
        (Value::Null, _) => encoder.null(),
    };
    head.map_err(invalid)?;
    let mut bytes = encoder.into_writer();
    for item in crate::encoding::items(value) {
        bytes.extend(encode(item)?);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        bytes.extend(encode(&name.as_str().into())?);
        bytes.extend(encode(field)?);
    }
    Ok(bytes)
}

/// Consumes the next value and returns its raw bytes. minicbor skips a value without recursion.
fn take<'a>(decoder: &mut Decoder<'a>) -> Result<&'a [u8]> {
    let start = decoder.position();
    decoder.skip().map_err(invalid)?;
    decoder
        .input()
        .get(start..decoder.position())
        .ok_or_else(|| invalid(()))
}

fn scalar(decoder: &mut Decoder<'_>, is_binary: bool) -> std::result::Result<Value, Error> {
    use std::result::Result;
    Ok(match decoder.datatype()? {
        Type::Null => Value::Null,
        Type::Bool => decoder.bool()?.into(),
        Type::F16 => half_float(&decoder.input()[decoder.position() + 1..])
            .ok_or_else(Error::end_of_input)?
            .into(),
        Type::F32 | Type::F64 => decoder.f64()?.into(),
        Type::String | Type::StringIndef => decoder.str_iter()?.collect::<Result<String, _>>()?.into(),
        Type::Bytes | Type::BytesIndef => {
            match decoder.bytes_iter()?.collect::<Result<Vec<_>, _>>()?.concat() {
                bytes if is_binary => BASE64_STANDARD.encode(bytes).into(),
                bytes => String::from_utf8_lossy(&bytes).into(),
            }
        }
        _ => decoder.i64()?.into(),
    })
}

/// Decodes an IEEE 754 half-precision float. Returns `None` unless it is finite.
fn half_float(bytes: &[u8]) -> Option<f64> {
    let bits = u16::from_be_bytes(*bytes.first_chunk()?);
    let magnitude = match ((bits >> 10) & 31, f64::from(bits & 1023)) {
        (0, fraction) => fraction / f64::from(1 << 24),
        (31, _) => return None,
        (exponent, fraction) => (1024.0 + fraction) * f64::from(1 << exponent) / f64::from(1 << 25),
    };
    Some(if bits >> 15 == 0 { magnitude } else { -magnitude })
}

/// Returns a generic decode error. The cause is discarded because it may quote the object's content.
fn invalid<Cause>(_: Cause) -> DecodeError {
    damaged("it is not valid CBOR")
}
