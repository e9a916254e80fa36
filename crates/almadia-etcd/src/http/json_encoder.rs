//! Converts protobuf messages to JSON, at once or incrementally in bounded memory.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use tonic::Status;

/// JSON mapping: proto field names, base64 bytes, 64-bit integers as strings, enums by name, and defaults omitted.
const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(true)
    .skip_default_fields(true);

/// Larger messages and byte strings are converted in parts. A multiple of 3, so that base64 adds no padding in between.
const PART_BYTES: usize = 6 * 1024;

/// Maximum size of a field's tag, together with its length or its numeric value.
const FIELD_HEADER_BYTES_MAX: usize = 15;

/// Converts one message as its bytes arrive. The elements of each repeated field must be adjacent, and the message must
/// have no maps, which is true of all responses.
pub(super) struct JsonEncoder {
    /// The unfinished messages, outermost first.
    open: Vec<OpenMessage>,
    /// The remaining length of an unfinished byte string.
    string_bytes: usize,
}

struct OpenMessage {
    kind: MessageDescriptor,
    /// The size of the fields that have not begun.
    remaining_bytes: usize,
    last_field: Option<FieldDescriptor>,
}

/// Appends the message as JSON.
///
/// # Errors
/// Fails if `bytes` is not a message of this type. That is a bug in this crate, and is reported to the client.
pub(super) fn show(bytes: Bytes, kind: &MessageDescriptor, into: &mut Vec<u8>) -> Result<(), Status> {
    let message = DynamicMessage::decode(kind.clone(), bytes).map_err(invalid)?;
    message
        .serialize_with_options(&mut serde_json::Serializer::new(into), &OPTIONS)
        .map_err(invalid)
}

impl JsonEncoder {
    pub(super) fn new(kind: MessageDescriptor, len: usize) -> Self {
        Self {
            open: vec![OpenMessage::new(kind, len)],
            string_bytes: 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Consumes `input` until the message ends or `json` has `json_bytes`. Returns true if it needs more input for that.
    ///
    /// # Errors
    /// As for [`show`].
    pub(super) fn encode(
        &mut self,
        input: &mut BytesMut,
        json: &mut Vec<u8>,
        json_bytes: usize,
    ) -> Result<bool, Status> {
        while json.len() < json_bytes && !self.is_done() {
            let has_advanced = match self.string_bytes {
                0 => self.continue_message(input, json)?,
                _ => self.continue_string(input, json),
            };
            if !has_advanced {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Converts or begins the next field, or ends the innermost message. Returns false if the input is too short.
    fn continue_message(&mut self, input: &mut BytesMut, json: &mut Vec<u8>) -> Result<bool, Status> {
        let message = self.open.last_mut().expect("the encoder is not done");
        if message.remaining_bytes == 0 {
            message.end_field(json);
            json.push(b'}');
            self.open.pop();
            return Ok(true);
        }
        let Some(header) = input.get(..FIELD_HEADER_BYTES_MAX.min(message.remaining_bytes)) else {
            return Ok(false);
        };
        let (number, header_len, len) = decode_header(header).map_err(invalid)?;
        let field = (message.kind.get_field(number))
            .filter(|_| len <= message.remaining_bytes - header_len)
            .ok_or_else(|| invalid(format_args!("field {number} is unknown or too long")))?;
        let is_split = len > PART_BYTES && matches!(field.kind(), Kind::Message(_) | Kind::Bytes);
        let needed_bytes = if is_split { header_len } else { header_len + len };
        if input.len() < needed_bytes {
            return Ok(false);
        }
        let encoded = input.split_to(needed_bytes).freeze();
        message.remaining_bytes -= header_len + len;
        match field.kind() {
            Kind::Message(kind) if is_split => {
                message.begin_value(field, json);
                self.open.push(OpenMessage::new(kind, len));
            }
            Kind::Message(kind) => {
                message.begin_value(field, json);
                show(encoded.slice(header_len..), &kind, json)?;
            }
            Kind::Bytes if is_split => {
                message.begin_value(field, json);
                json.push(b'"');
                self.string_bytes = len;
            }
            _ => message.put_scalar(field, encoded, json)?,
        }
        Ok(true)
    }

    /// Converts the next part of a byte string. Returns false if the input is too short.
    fn continue_string(&mut self, input: &mut BytesMut, json: &mut Vec<u8>) -> bool {
        let len = self.string_bytes.min(PART_BYTES);
        let Some(part) = input.get(..len) else {
            return false;
        };
        json.extend_from_slice(STANDARD.encode(part).as_bytes());
        input.advance(len);
        self.string_bytes -= len;
        json.extend((self.string_bytes == 0).then_some(b'"'));
        true
    }
}

impl OpenMessage {
    fn new(kind: MessageDescriptor, remaining_bytes: usize) -> Self {
        Self {
            kind,
            remaining_bytes,
            last_field: None,
        }
    }

    /// Converts the field as a message of its own and copies the value, so that [`show`] defines the mapping.
    fn put_scalar(
        &mut self,
        field: FieldDescriptor,
        encoded: Bytes,
        json: &mut Vec<u8>,
    ) -> Result<(), Status> {
        let mut object = Vec::new();
        show(encoded, &self.kind, &mut object)?;
        // A default value is omitted.
        if let Some(colon) = object.iter().position(|byte| *byte == b':') {
            let punctuation = 1 + usize::from(field.is_list());
            self.begin_value(field, json);
            json.extend_from_slice(&object[colon + punctuation..object.len() - punctuation]);
        }
        Ok(())
    }

    /// Writes everything between the previous value and the next one.
    fn begin_value(&mut self, field: FieldDescriptor, json: &mut Vec<u8>) {
        if field.is_list() && self.last_field.as_ref() == Some(&field) {
            return json.push(b',');
        }
        self.end_field(json);
        json.extend(self.last_field.is_some().then_some(b','));
        json.extend_from_slice(format!("\"{}\":", field.name()).as_bytes());
        json.extend(field.is_list().then_some(b'['));
        self.last_field = Some(field);
    }

    /// Ends the last field, or opens the object if there is none.
    fn end_field(&self, json: &mut Vec<u8>) {
        match &self.last_field {
            Some(field) => json.extend(field.is_list().then_some(b']')),
            None => json.push(b'{'),
        }
    }
}

/// Returns a field's number, the size of its header, and the size of the rest. A varint value is part of the header.
fn decode_header(bytes: &[u8]) -> Result<(u32, usize, usize), prost::DecodeError> {
    let mut rest = bytes;
    let (number, wire_type) = decode_key(&mut rest)?;
    let len = match wire_type {
        WireType::LengthDelimited => decode_varint(&mut rest)? as usize,
        WireType::Varint => decode_varint(&mut rest).map(|_| 0)?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => 0,
    };
    Ok((number, bytes.len() - rest.len(), len))
}

fn invalid(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("failed to encode the response as JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::super::routes;
    use super::*;
    use prost::Message;
    use serde_json::{Value, json};

    /// Checks that the incremental conversion gives the same text, and buffers little, however the input is divided.
    fn check(path: &str, response: Value) {
        let kind = &routes::find(path).unwrap().output;
        let encoded = DynamicMessage::deserialize(kind.clone(), response)
            .unwrap()
            .encode_to_vec();
        let mut expected = Vec::new();
        show(encoded.clone().into(), kind, &mut expected).unwrap();
        for frame_bytes in [1, 1000] {
            let mut encoder = JsonEncoder::new(kind.clone(), encoded.len());
            let mut frames = encoded.chunks(frame_bytes);
            let (mut input, mut chunk, mut text) = (BytesMut::new(), Vec::new(), Vec::new());
            while !encoder.is_done() {
                while encoder.encode(&mut input, &mut chunk, 100).unwrap() {
                    input.extend_from_slice(frames.next().unwrap());
                    assert!(input.len() < 2 * PART_BYTES);
                }
                assert!(chunk.len() < 2 * PART_BYTES);
                text.append(&mut chunk);
            }
            assert_eq!(str::from_utf8(&text), str::from_utf8(&expected));
        }
    }

    #[test]
    fn incremental_conversion_matches_whole_conversion() {
        let values =
            [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES].map(|len| STANDARD.encode(vec![251; len]));
        let kvs = values
            .each_ref()
            .map(|value| json!({"key": "YQ==", "value": value, "lease": "-1"}));
        let range = json!({"header": {}, "kvs": kvs, "more": true, "count": "5"});
        let nested = json!({"responses": [{"response_range": range}, {"response_put": {}}]});
        check(
            "kv/txn",
            json!({"succeeded": true, "responses": [{}, {"response_txn": nested}]}),
        );
        check("lease/timetolive", json!({"ID": "7", "keys": values}));
        check("auth/user/list", json!({"users": ["a:\"b", ""]}));
        check("kv/range", json!({}));
    }
}
