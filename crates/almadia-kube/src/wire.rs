//! Splits a protobuf message into its records, without a schema and without copying.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

use crate::encoding::{DecodeError, Result, damaged};

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(crate) struct Record<'a> {
    pub number: u32,
    pub payload: Payload<'a>,
    /// The whole record, as it is stored.
    pub encoded: &'a [u8],
}

#[derive(Clone, Copy)]
pub(crate) enum Payload<'a> {
    Integer(u64),
    Bytes(&'a [u8]),
}

/// Iterates over the records of a message, and stops after the first error.
pub(crate) fn records(mut message: &[u8]) -> impl Iterator<Item = Result<Record<'_>>> {
    std::iter::from_fn(move || {
        let record = (!message.is_empty()).then(|| first_record(message))?;
        message = record.map_or(&[], |record| &message[record.encoded.len()..]);
        Some(record.ok_or_else(|| damaged("it is not valid protobuf")))
    })
}

/// Returns the payload of the last occurrence of each field in `numbers`.
pub(crate) fn pick<const N: usize>(message: &[u8], numbers: [u32; N]) -> Result<[Option<Payload<'_>>; N]> {
    let mut payloads = [None; N];
    for record in records(message) {
        let record = record?;
        if let Some(at) = numbers.iter().position(|number| *number == record.number) {
            payloads[at] = Some(record.payload);
        }
    }
    Ok(payloads)
}

/// Returns the content of a string or a message; empty if the field is missing.
pub(crate) fn bytes(payload: Option<Payload<'_>>) -> Result<&[u8]> {
    match payload {
        None => Ok(&[]),
        Some(Payload::Bytes(bytes)) => Ok(bytes),
        Some(Payload::Integer(_)) => Err(wrong_type()),
    }
}

/// Decodes a string field, replacing invalid UTF-8, as the API server does in JSON.
pub(crate) fn string(payload: Option<Payload<'_>>) -> Result<String> {
    Ok(String::from_utf8_lossy(bytes(payload)?).into_owned())
}

/// Decodes an integer field, which defaults to 0.
pub(crate) fn integer(payload: Option<Payload<'_>>) -> Result<i64> {
    match payload {
        None => Ok(0),
        Some(Payload::Integer(integer)) => Ok(integer.cast_signed()),
        Some(Payload::Bytes(_)) => Err(wrong_type()),
    }
}

pub(crate) fn encode(number: u32, payload: Payload<'_>) -> Vec<u8> {
    let (wire_type, integer, bytes) = match payload {
        Payload::Integer(integer) => (WireType::Varint, integer, &[][..]),
        Payload::Bytes(bytes) => (WireType::LengthDelimited, bytes.len() as u64, bytes),
    };
    let mut record = Vec::new();
    encode_key(number, wire_type, &mut record);
    encode_varint(integer, &mut record);
    record.extend(bytes);
    record
}

fn first_record(message: &[u8]) -> Option<Record<'_>> {
    let mut rest = message;
    let (number, wire_type) = decode_key(&mut rest).ok()?;
    let payload = match wire_type {
        WireType::Varint => Payload::Integer(decode_varint(&mut rest).ok()?),
        WireType::LengthDelimited => {
            let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
            Payload::Bytes(rest.split_off(..len)?)
        }
        // No field of the schema has a fixed width, but an unknown one may.
        WireType::ThirtyTwoBit => Payload::Bytes(rest.split_off(..4)?),
        WireType::SixtyFourBit => Payload::Bytes(rest.split_off(..8)?),
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    let encoded = &message[..message.len() - rest.len()];
    Some(Record {
        number,
        payload,
        encoded,
    })
}

fn wrong_type() -> DecodeError {
    damaged("a protobuf field has the wrong type")
}
