//! Encodes one response of a watch stream.
//!
//! Records are already encoded as `mvccpb.KeyValue`, so they are copied without building an intermediate message.

use crate::messages::encode::{
    bool_len, header_len, message_len, number_len, put_bool, put_header, put_message, put_number,
};
use crate::proto::etcdserverpb::ResponseHeader;
use crate::transport::wire::PREFIX_BYTES;
use almadia_store::watch::{Event, EventSize};
use bytes::BufMut;
use prost::encoding::WireType::{self, LengthDelimited, Varint};
use std::ops::Range;
use tonic::Status;

/// Field numbers of `etcdserverpb.WatchResponse`; the header is field 1.
pub(super) const WATCH_ID: u32 = 2;
const CREATED: u32 = 3;
const CANCELED: u32 = 4;
const COMPACT_REVISION: u32 = 5;
const CANCEL_REASON: u32 = 6;
const FRAGMENT: u32 = 7;
const EVENTS: u32 = 11;

/// Field numbers of `mvccpb.Event`, which has type 0 for a put.
const TYPE: u32 = 1;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
const DELETE: i64 = 1;

/// Upper bound on the size of the tags and lengths that precede an event's record.
const RECORD_HEAD_BYTES_MAX: usize = 32;

/// A `WatchResponse` without its events.
#[derive(Debug, Default)]
pub(crate) struct WatchReply {
    pub(crate) header: ResponseHeader,
    pub(crate) watch_id: i64,
    pub(crate) created: bool,
    pub(crate) canceled: bool,
    pub(crate) compact_revision: i64,
    pub(crate) cancel_reason: String,
    pub(crate) fragment: bool,
    /// Whether events include the previous key-value pair.
    pub(crate) with_prev: bool,
}

impl WatchReply {
    /// Writes a gRPC message without events.
    pub(super) fn put_message(&self, into: &mut Vec<u8>) -> Result<(), Status> {
        into.reserve(PREFIX_BYTES + self.head_len());
        self.put_prefix_and_head(0, into)
    }

    /// Writes everything before the events, which will take `events_len` bytes.
    ///
    /// # Errors
    /// The message would be longer than gRPC allows.
    pub(super) fn put_prefix_and_head(&self, events_len: usize, into: &mut Vec<u8>) -> Result<(), Status> {
        let len = self.head_len() + events_len;
        let len = u32::try_from(len).map_err(|_| {
            Status::resource_exhausted(format!(
                "almadia: the events of one revision total {len} bytes, which exceeds the maximum gRPC message size; enable fragment or disable prev_kv on the watch"
            ))
        })?;
        into.put_u8(0);
        into.put_u32(len);
        put_header(&self.header, into);
        put_number(WATCH_ID, self.watch_id, into);
        put_bool(CREATED, self.created, into);
        put_bool(CANCELED, self.canceled, into);
        put_number(COMPACT_REVISION, self.compact_revision, into);
        if !self.cancel_reason.is_empty() {
            put_message(CANCEL_REASON, self.cancel_reason.len(), into);
            into.put_slice(self.cancel_reason.as_bytes());
        }
        put_bool(FRAGMENT, self.fragment, into);
        Ok(())
    }

    /// Returns the length of the fields before the events.
    pub(super) fn head_len(&self) -> usize {
        let reason = match self.cancel_reason.len() {
            0 => 0,
            len => message_len(len),
        };
        header_len(&self.header)
            + number_len(self.watch_id)
            + bool_len(self.created)
            + bool_len(self.canceled)
            + number_len(self.compact_revision)
            + reason
            + bool_len(self.fragment)
    }
}

/// Returns the length of an event as a field of a response.
pub(super) fn event_field_len(size: EventSize) -> usize {
    message_len(event_len(size))
}

/// Writes the byte range `part` of an encoded event.
pub(super) fn put_event_part(event: &Event, with_prev: bool, part: Range<usize>, into: &mut Vec<u8>) {
    let size = event.size(with_prev);
    if part.len() == event_field_len(size) {
        return put_event(event, with_prev, into);
    }
    let [mut head, mut prev_head] = [(); 2].map(|()| Vec::with_capacity(RECORD_HEAD_BYTES_MAX));
    put_event_head(size, &mut head);
    let prev = event.prev.as_ref().filter(|_| with_prev).map_or(&[][..], |prev| {
        put_message(PREV_KV, prev.encoded().len(), &mut prev_head);
        prev.encoded()
    });
    let mut start = 0;
    for bytes in [&head, event.record.encoded(), &prev_head, prev] {
        let within = |at: usize| at.saturating_sub(start).min(bytes.len());
        into.put_slice(&bytes[within(part.start)..within(part.end)]);
        start += bytes.len();
    }
}

fn event_type(size: EventSize) -> i64 {
    if size.is_delete { DELETE } else { 0 }
}

fn event_len(size: EventSize) -> usize {
    number_len(event_type(size)) + message_len(size.record_bytes) + size.prev_bytes.map_or(0, message_len)
}

/// Writes the tags, lengths and event type that precede an event's record.
fn put_event_head(size: EventSize, into: &mut Vec<u8>) {
    push_field(EVENTS, LengthDelimited, event_len(size) as u64, into);
    push_field(TYPE, Varint, event_type(size) as u64, into);
    push_field(KV, LengthDelimited, size.record_bytes as u64, into);
}

/// Writes a one-byte tag and a number or length, unless that is 0. It runs several times for each event and watcher.
#[inline]
pub(super) fn push_field(field: u32, wire_type: WireType, mut value: u64, into: &mut Vec<u8>) {
    if value == 0 {
        return;
    }
    into.push((field << 3) as u8 | wire_type as u8);
    while value >= 0x80 {
        into.push(value as u8 | 0x80);
        value >>= 7;
    }
    into.push(value as u8);
}

pub(super) fn put_event(event: &Event, with_prev: bool, into: &mut Vec<u8>) {
    put_event_head(event.size(with_prev), into);
    into.put_slice(event.record.encoded());
    if let Some(prev) = event.prev.as_ref().filter(|_| with_prev) {
        put_message(PREV_KV, prev.encoded().len(), into);
        into.put_slice(prev.encoded());
    }
}
