//! Encodes requests in all the ways that HTTP/2 allows, for the filter's tests.

use super::AuthorityFilter;
use super::fields::push_integer;
use super::frames::{CONTINUATION, END_HEADERS, HEADERS, PADDED, PRIORITY, push_frame};
use crate::transport::activity::PREFACE;
use proptest::prelude::*;
use std::collections::VecDeque;

pub(super) const DATA: u8 = 0;
const SETTINGS: u8 = 4;
pub(super) const END_STREAM: u8 = 1;
pub(super) const HEADER_BYTES_MAX: usize = 64 * 1024;

/// The entries of the static table that the tests use.
const STATIC_TABLE: [(&str, &str); 4] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
];

/// How one field is encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldStyle {
    /// Refer to a table entry with the same name and value, if there is one.
    pub(super) indexed: bool,
    /// Refer to the oldest table entry with the same name, which exposes an incorrect eviction soonest.
    pub(super) dynamic_name: bool,
    pub(super) static_name: bool,
    /// The first bits of a literal: 0x40 adds it to the table, 0x00 and 0x10 do not.
    pub(super) literal: u8,
    pub(super) huffman: bool,
}

pub(super) fn field_styles() -> impl Strategy<Value = FieldStyle> {
    let literals = prop::sample::select(&[0x40, 0x40, 0x40, 0x00, 0x10][..]);
    (any::<[bool; 4]>(), literals).prop_map(|([indexed, dynamic_name, static_name, huffman], literal)| {
        FieldStyle {
            indexed,
            dynamic_name,
            static_name,
            literal,
            huffman,
        }
    })
}

/// How one header block is framed.
#[derive(Clone, Debug, Default)]
pub(super) struct Framing {
    pub(super) padding: Option<u8>,
    pub(super) priority: bool,
    /// The sizes of the fragments before the last.
    pub(super) fragments: Vec<usize>,
}

pub(super) fn framings() -> impl Strategy<Value = Framing> {
    let fragments = prop::collection::vec(0..60usize, 0..4);
    (any::<(Option<u8>, bool)>(), fragments).prop_map(|((padding, priority), fragments)| Framing {
        padding,
        priority,
        fragments,
    })
}

/// The sending side of a connection, with a complete model of the dynamic table.
pub(super) struct TestClient {
    pub(super) sent: Vec<u8>,
    block: Vec<u8>,
    table: VecDeque<(String, String)>,
    table_bytes_max: usize,
    stream: u32,
}

impl TestClient {
    pub(super) fn new() -> Self {
        let mut sent = PREFACE.to_vec();
        push_frame(&mut sent, SETTINGS, 0, 0, &[]);
        Self {
            sent,
            block: Vec::new(),
            table: VecDeque::new(),
            table_bytes_max: 4096,
            stream: 1,
        }
    }

    pub(super) fn resize_table(&mut self, bytes: usize) {
        push_integer(&mut self.block, 0x20, 5, bytes);
        self.table_bytes_max = bytes;
        self.evict();
    }

    pub(super) fn field(&mut self, name: &str, value: &str, style: FieldStyle) {
        let dynamic = self
            .table
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let entries = || (1..5).zip(STATIC_TABLE).chain((62..200).zip(dynamic.clone()));
        let same = entries().find(|(_, entry)| *entry == (name, value));
        if let Some((index, _)) = same.filter(|_| style.indexed) {
            return push_integer(&mut self.block, 0x80, 7, index);
        }
        let usable = |index: usize| {
            if index < 62 {
                style.static_name
            } else {
                style.dynamic_name
            }
        };
        let named = entries().rfind(|(index, entry)| entry.0 == name && usable(*index));
        let index = named.map_or(0, |(index, _)| index);
        let enters_table = style.literal == 0x40;
        push_integer(
            &mut self.block,
            style.literal,
            if enters_table { 6 } else { 4 },
            index,
        );
        if index == 0 {
            self.string(name, style.huffman);
        }
        self.string(value, style.huffman);
        if enters_table {
            self.table.push_front((name.to_owned(), value.to_owned()));
            self.evict();
        }
    }

    /// Sends the fields added so far, and a body.
    pub(super) fn send(&mut self, framing: &Framing, body: &[u8]) {
        let block = std::mem::take(&mut self.block);
        let mut rest = block.as_slice();
        let mut fragments = Vec::new();
        for &len in &framing.fragments {
            fragments.extend(rest.split_off(..len.min(rest.len())));
        }
        fragments.extend(rest.chunks(16_000));
        for (number, fragment) in fragments.iter().enumerate() {
            let mut flags = if number + 1 == fragments.len() {
                END_HEADERS
            } else {
                0
            };
            if number > 0 {
                push_frame(&mut self.sent, CONTINUATION, flags, self.stream, fragment);
                continue;
            }
            let mut payload = Vec::from_iter(framing.padding);
            if framing.priority {
                flags |= PRIORITY;
                payload.extend([0, 0, 0, 0, 15]);
            }
            payload.extend(*fragment);
            if let Some(padding) = framing.padding {
                flags |= PADDED;
                payload.resize(payload.len() + usize::from(padding), 0);
            }
            if body.is_empty() {
                flags |= END_STREAM;
            }
            push_frame(&mut self.sent, HEADERS, flags, self.stream, &payload);
        }
        if !body.is_empty() {
            push_frame(&mut self.sent, DATA, END_STREAM, self.stream, body);
        }
        self.stream += 2;
    }

    fn string(&mut self, text: &str, huffman: bool) {
        let mut bytes = Vec::new();
        if huffman {
            httlib_huffman::encode(text.as_bytes(), &mut bytes).unwrap();
        } else {
            bytes.extend(text.as_bytes());
        }
        push_integer(&mut self.block, u8::from(huffman) << 7, 7, bytes.len());
        self.block.extend(bytes);
    }

    fn evict(&mut self) {
        let size = |(name, value): &(String, String)| name.len() + value.len() + 32;
        while self.table.iter().map(size).sum::<usize>() > self.table_bytes_max {
            self.table.pop_back();
        }
    }
}

/// Returns a filter without a connection.
pub(super) fn new_filter() -> AuthorityFilter<()> {
    AuthorityFilter::new((), HEADER_BYTES_MAX)
}
