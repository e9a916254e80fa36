//! Generates random messages from the proto files.
//!
//! Most are well formed, with a mix of typical and boundary values. Some are corrupted.

use almadia_test_support::TestRng;
use prost_reflect::DescriptorPool;
use std::collections::BTreeMap;

/// Maximum nesting depth of messages. The server's decoder allows 100.
const DEPTH_MAX: u32 = 12;

/// Percentage of corrupted messages.
const DAMAGED_PERCENT: u64 = 10;

/// The numbers of protobuf's field types, as in its descriptors.
mod kind {
    pub const DOUBLE: i32 = 1;
    pub const FLOAT: i32 = 2;
    pub const FIXED64: i32 = 6;
    pub const FIXED32: i32 = 7;
    pub const BOOL: i32 = 8;
    pub const STRING: i32 = 9;
    pub const MESSAGE: i32 = 11;
    pub const BYTES: i32 = 12;
    pub const SFIXED32: i32 = 15;
    pub const SFIXED64: i32 = 16;
}

/// The descriptor label of repeated fields.
const REPEATED: i32 = 3;

/// Boundary values and other numbers with special handling.
const NUMBERS: [i64; 19] = [
    0,
    1,
    2,
    3,
    4,
    5,
    7,
    10,
    // The id of the member in some targets.
    11,
    100,
    127,
    128,
    1 << 31,
    (1 << 31) - 1,
    -1,
    -2,
    i64::MAX,
    i64::MIN,
    9_000_000_001,
];

/// A small set of keys, so that requests conflict. Includes edge cases.
const KEYS: [&[u8]; 15] = [
    b"",
    b"\0",
    b"a",
    b"b",
    b"c",
    b"k",
    b"k/1",
    b"root",
    b"3.6.0",
    b"http://127.0.0.1:1",
    b"\xff\xff",
    b"a\0b",
    b"etcdserverpb.KV",
    b"etcdserverpb.KV.Range",
    b"etcdserverpb/rpc.proto",
];

/// A gRPC method.
#[derive(Clone)]
pub struct Method {
    pub path: String,
    pub input: String,
    pub takes_stream: bool,
}

struct Field {
    number: u64,
    kind: i32,
    is_repeated: bool,
    /// The name of the field's message type.
    message: String,
}

/// The methods and messages defined in the proto files.
pub struct ProtoSchema {
    messages: BTreeMap<String, Vec<Field>>,
    methods: BTreeMap<String, Vec<Method>>,
}

/// Returns the descriptors of all proto files.
pub fn pool() -> DescriptorPool {
    let mut pool = DescriptorPool::new();
    for file in almadia_proto::descriptors::FILES {
        pool.decode_file_descriptor_proto(file.bytes).expect(file.name);
    }
    pool
}

impl ProtoSchema {
    pub fn read() -> Self {
        let pool = pool();
        let (mut messages, mut methods) = (BTreeMap::new(), BTreeMap::new());
        for file in pool.file_descriptor_protos() {
            let package = file.package();
            for message in &file.message_type {
                let fields = message.field.iter().map(|field| Field {
                    number: u64::try_from(field.number()).expect("field numbers are positive"),
                    kind: field.r#type.unwrap_or(0),
                    is_repeated: field.label == Some(REPEATED),
                    message: field.type_name().trim_start_matches('.').to_owned(),
                });
                messages.insert(format!("{package}.{}", message.name()), fields.collect());
            }
            for service in &file.service {
                let name = format!("{package}.{}", service.name());
                let of_service = service.method.iter().map(|method| Method {
                    path: format!("/{name}/{}", method.name()),
                    input: method.input_type().trim_start_matches('.').to_owned(),
                    takes_stream: method.client_streaming(),
                });
                methods.insert(name.clone(), of_service.collect());
            }
        }
        Self { messages, methods }
    }

    pub fn methods_of(&self, service: &str) -> Vec<Method> {
        self.methods.get(service).cloned().unwrap_or_default()
    }

    /// Generates a random message of the named type.
    pub fn message(&self, name: &str, rng: &mut TestRng) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(name, rng, 0, &mut bytes);
        if rng.below(100) < DAMAGED_PERCENT {
            damage(&mut bytes, rng);
        }
        bytes
    }

    fn put(&self, name: &str, rng: &mut TestRng, depth: u32, into: &mut Vec<u8>) {
        let fields = self.messages.get(name).map_or(&[][..], Vec::as_slice);
        // Small messages find as much as full ones.
        let filled = [15, 40, 80][rng.below(3) as usize];
        for field in fields {
            let count = match field.is_repeated {
                true => rng.below(4),
                false => 1,
            };
            for _ in 0..count {
                if rng.below(100) < filled {
                    self.put_field(field, rng, depth, into);
                }
            }
        }
    }

    fn put_field(&self, field: &Field, rng: &mut TestRng, depth: u32, into: &mut Vec<u8>) {
        match field.kind {
            kind::MESSAGE if depth >= DEPTH_MAX => {}
            kind::MESSAGE => {
                let mut inner = Vec::new();
                self.put(&field.message, rng, depth + 1, &mut inner);
                put_bytes(field.number, &inner, into);
            }
            kind::BYTES | kind::STRING => {
                let mut key = KEYS[rng.below(KEYS.len() as u64) as usize];
                if field.kind == kind::STRING && std::str::from_utf8(key).is_err() && rng.below(100) >= 5 {
                    key = b"a";
                }
                put_bytes(field.number, key, into);
            }
            kind::FIXED64 | kind::SFIXED64 | kind::DOUBLE => {
                put_varint(field.number << 3 | 1, into);
                into.extend_from_slice(&number(rng).to_le_bytes());
            }
            kind::FIXED32 | kind::SFIXED32 | kind::FLOAT => {
                put_varint(field.number << 3 | 5, into);
                into.extend_from_slice(&number(rng).to_le_bytes()[..4]);
            }
            kind::BOOL => {
                put_varint(field.number << 3, into);
                put_varint(rng.below(2), into);
            }
            _ => {
                put_varint(field.number << 3, into);
                put_varint(number(rng), into);
            }
        }
    }
}

fn number(rng: &mut TestRng) -> u64 {
    if rng.below(100) < 3 {
        return rng.next_u64();
    }
    NUMBERS[rng.below(NUMBERS.len() as u64) as usize].cast_unsigned()
}

fn put_bytes(number: u64, bytes: &[u8], into: &mut Vec<u8>) {
    put_varint(number << 3 | 2, into);
    put_varint(bytes.len() as u64, into);
    into.extend_from_slice(bytes);
}

fn put_varint(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn damage(bytes: &mut Vec<u8>, rng: &mut TestRng) {
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        match rng.below(4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, rng.next_u64() as u8),
            2 if at < bytes.len() => bytes[at] ^= 1 << rng.below(8),
            2 => {}
            _ => bytes.splice(at..at, [0xff; 11]).for_each(drop),
        }
    }
}
