//! Converts JSON to an encoded message, guided by the message's descriptor.
//!
//! It accepts what etcd's gateways have accepted in all releases: field names as in the proto file or in camel case,
//! 64-bit numbers as strings or numbers, enums by name or number, bytes in either base64 alphabet with or without
//! padding, `oneof` variants either flat or in the wrapper object of the original Go gateway (`"TargetUnion"`,
//! `"Request"`). Unknown fields and enum names are ignored. The conversion is streaming and builds no tree, so memory
//! use is bounded by the length of the JSON.

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeSet;
use std::fmt;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Wire types of protobuf fields.
const VARINT: u32 = 0;
const LENGTH_DELIMITED: u32 = 2;

/// Largest magnitude up to which a 64-bit float represents every integer exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Maximum number of characters of an invalid value to quote in an error.
const SHOWN_CHARACTERS: usize = 40;

/// Converts `json` to an encoded message.
///
/// # Errors
/// Returns a one-line message with the reason and the position.
pub(super) fn message(json: &[u8], kind: &MessageDescriptor) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut reader = serde_json::Deserializer::from_slice(json);
    let seed = MessageSeed {
        kind,
        into: &mut bytes,
    };
    seed.deserialize(&mut reader).map_err(|error| error.to_string())?;
    reader.end().map_err(|error| error.to_string())?;
    Ok(bytes)
}

/// Reads an object as a message.
struct MessageSeed<'a> {
    kind: &'a MessageDescriptor,
    into: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for MessageSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageSeed<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object ({})", self.kind.name())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let mut fields = FieldParser {
            kind: self.kind,
            into: self.into,
            seen: BTreeSet::new(),
        };
        fields.read(map, None)
    }
}

/// Parser state for the fields of one message.
struct FieldParser<'a> {
    kind: &'a MessageDescriptor,
    into: &'a mut Vec<u8>,
    /// Numbers of the fields seen so far.
    seen: BTreeSet<u32>,
}

impl FieldParser<'_> {
    /// Reads an object's fields. Inside a `oneof` wrapper, reads only the variants of that `oneof`.
    fn read<'de, A: MapAccess<'de>>(
        &mut self,
        mut map: A,
        choice: Option<&OneofDescriptor>,
    ) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            let field = match choice {
                Some(choice) => choice.fields().find(|field| same_name(field.name(), &name)),
                None => self
                    .kind
                    .get_field_by_name(&name)
                    .or_else(|| self.kind.get_field_by_json_name(&name)),
            };
            if let Some(field) = field {
                self.note::<A::Error>(&field)?;
                let value = ValueSeed {
                    field: &field,
                    into: self.into,
                    is_element: false,
                };
                map.next_value_seed(value)?;
                continue;
            }
            let around = self.kind.oneofs().find(|oneof| same_name(oneof.name(), &name));
            match around.filter(|_| choice.is_none()) {
                Some(choice) => map.next_value_seed(OneofSeed {
                    fields: self,
                    choice: &choice,
                })?,
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }

    /// Records a field, and rejects duplicate fields and multiple variants of a `oneof`.
    fn note<E: Error>(&mut self, field: &FieldDescriptor) -> Result<(), E> {
        if !self.seen.insert(field.number()) {
            return Err(E::custom(format!("duplicate field \"{}\"", field.name())));
        }
        let Some(choice) = field.containing_oneof() else {
            return Ok(());
        };
        let other = choice
            .fields()
            .find(|other| other.number() != field.number() && self.seen.contains(&other.number()));
        match other {
            Some(other) => Err(E::custom(format!(
                "\"{}\" and \"{}\" are mutually exclusive",
                other.name(),
                field.name()
            ))),
            None => Ok(()),
        }
    }
}

/// Reads the wrapper object of a `oneof`.
struct OneofSeed<'a, 'b> {
    fields: &'a mut FieldParser<'b>,
    choice: &'a OneofDescriptor,
}

impl<'de> DeserializeSeed<'de> for OneofSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for OneofSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "an object with exactly one field of \"{}\"",
            self.choice.name()
        )
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        self.fields.read(map, Some(self.choice))
    }
}

/// Reads the value of a field, or an element of it.
struct ValueSeed<'a> {
    field: &'a FieldDescriptor,
    into: &'a mut Vec<u8>,
    is_element: bool,
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl ValueSeed<'_> {
    fn takes_list(&self) -> bool {
        self.field.is_list() && !self.is_element
    }

    fn wrong<E: Error>(&self, value: impl fmt::Display) -> E {
        let value: String = value.to_string().chars().take(SHOWN_CHARACTERS).collect();
        E::custom(format!(
            "invalid value for field \"{}\": {value}",
            self.field.name()
        ))
    }

    fn key(&mut self, wire_type: u32) {
        put_varint(self.into, u64::from(self.field.number() << 3 | wire_type));
    }

    fn put_number<E: Error>(mut self, number: i128) -> Result<(), E> {
        let bits = match self.field.kind() {
            _ if self.takes_list() => None,
            Kind::Int64 => i64::try_from(number).ok().map(i64::cast_unsigned),
            Kind::Uint64 => u64::try_from(number).ok(),
            Kind::Uint32 => u32::try_from(number).ok().map(u64::from),
            // Negative numbers are encoded as 64-bit ones.
            Kind::Int32 | Kind::Enum(_) => i32::try_from(number)
                .ok()
                .map(|number| i64::from(number).cast_unsigned()),
            _ => None,
        };
        let bits = bits.ok_or_else(|| self.wrong(number))?;
        self.key(VARINT);
        put_varint(self.into, bits);
        Ok(())
    }

    fn put_bytes(mut self, bytes: &[u8]) {
        self.key(LENGTH_DELIMITED);
        put_varint(self.into, bytes.len() as u64);
        self.into.extend_from_slice(bytes);
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.field.kind() {
            _ if self.takes_list() => "a list",
            Kind::Bool => "true or false",
            Kind::String => "a string",
            Kind::Bytes => "a base64 string",
            Kind::Message(_) => "an object",
            Kind::Enum(_) => "a name or number",
            _ => "a number",
        };
        write!(formatter, "{what} for field \"{}\"", self.field.name())
    }

    /// `null` means an absent field, and is invalid as a list element.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.is_element {
            return Err(self.wrong("null"));
        }
        Ok(())
    }

    fn visit_bool<E: Error>(mut self, value: bool) -> Result<(), E> {
        if self.takes_list() || self.field.kind() != Kind::Bool {
            return Err(self.wrong(value));
        }
        self.key(VARINT);
        self.into.push(u8::from(value));
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.put_number(i128::from(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.put_number(i128::from(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        if !is_whole(value) {
            return Err(self.wrong(value));
        }
        self.put_number(value as i128)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        match self.field.kind() {
            _ if self.takes_list() => Err(self.wrong(format_args!("\"{value}\""))),
            Kind::String => {
                self.put_bytes(value.as_bytes());
                Ok(())
            }
            Kind::Bytes => {
                let bytes = from_base64(value).ok_or_else(|| self.wrong(format_args!("\"{value}\"")))?;
                self.put_bytes(&bytes);
                Ok(())
            }
            // Unknown names are ignored, like unknown fields.
            Kind::Enum(kind) => {
                enum_number(&kind, value).map_or(Ok(()), |number| self.put_number(i128::from(number)))
            }
            _ => match (value.parse::<i128>(), value.parse::<f64>()) {
                (Ok(number), _) => self.put_number(number),
                (_, Ok(number)) if is_whole(number) => self.put_number(number as i128),
                _ => Err(self.wrong(format_args!("\"{value}\""))),
            },
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if !self.takes_list() {
            return Err(self.wrong("a list"));
        }
        loop {
            let element = ValueSeed {
                field: self.field,
                into: &mut *self.into,
                is_element: true,
            };
            if list.next_element_seed(element)?.is_none() {
                return Ok(());
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Kind::Message(kind) = self.field.kind() else {
            return Err(self.wrong("an object"));
        };
        if self.takes_list() {
            return Err(self.wrong("an object"));
        }
        let mut bytes = Vec::new();
        let message = MessageSeed {
            kind: &kind,
            into: &mut bytes,
        };
        message.visit_map(map)?;
        self.put_bytes(&bytes);
        Ok(())
    }
}

/// Returns whether `value` is an integer that an `f64` represents exactly.
fn is_whole(value: f64) -> bool {
    value.fract() == 0.0 && value.abs() <= EXACT_MAX
}

fn enum_number(kind: &EnumDescriptor, name: &str) -> Option<i32> {
    kind.get_value_by_name(name).map(|value| value.number())
}

/// Decodes either base64 alphabet. Like Go's decoder, ignores line breaks, which tools such as `base64` insert.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    if text.contains(['\r', '\n']) {
        return from_base64(&text.replace(['\r', '\n'], ""));
    }
    let engine = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &STANDARD
    };
    engine.decode(text).ok()
}

fn put_varint(into: &mut Vec<u8>, mut bits: u64) {
    while bits >= 0x80 {
        into.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    into.push(bits as u8);
}

/// Returns whether two names refer to the same `oneof` or variant, in snake case (`request_put`), camel case
/// (`requestPut`) or Go's Pascal case (`RequestPut`).
fn same_name(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other))
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes()
        .filter(|byte| *byte != b'_')
        .map(|byte| byte.to_ascii_lowercase())
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
