//! Encodes a `ChangesResponse`. Records and authors are copied in their stored encoding.

use crate::messages::encode::{
    bool_len, message_len, number_len, put_bool, put_message, put_number, put_record, record_len,
};
use crate::proto::almadia_v1 as pb;
use crate::transport::wire::{EncodeResponse, Segment};
use almadia_command::Revision;
use almadia_proto::message;
use almadia_store::{Change, JournalEvent, Provenance};
use bytes::{BufMut, Bytes};
use prost::Message;
use std::collections::VecDeque;

/// An encoded `ChangesResponse`.
#[derive(Debug)]
pub(super) struct EncodedResponse(Bytes);

/// A `RevisionChanges`: one revision, or a part of it.
pub(super) struct RevisionPart<'a> {
    pub(super) revision: Revision,
    pub(super) provenance: &'a Provenance,
    pub(super) changes: &'a [Change],
    /// If set, `sub` is renumbered from this value, because the original positions would reveal changes to other keys.
    pub(super) renumbered_from: Option<u32>,
    pub(super) is_partial: bool,
}

impl EncodedResponse {
    /// Encodes a response. `other_fields` must contain no revisions. Field order is irrelevant in protobuf.
    pub(super) fn new(
        parts: &[RevisionPart<'_>],
        keys_only: bool,
        other_fields: &pb::ChangesResponse,
    ) -> Self {
        let lens: Vec<usize> = parts.iter().map(|part| part.encoded_len(keys_only)).collect();
        let parts_len: usize = lens.iter().copied().map(message_len).sum();
        let mut bytes = Vec::with_capacity(parts_len + other_fields.encoded_len());
        for (part, len) in parts.iter().zip(lens) {
            put_message(2, len, &mut bytes);
            part.encode(keys_only, &mut bytes);
        }
        other_fields.encode_raw(&mut bytes);
        Self(bytes.into())
    }
}

impl EncodeResponse for EncodedResponse {
    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn encode(&self, into: &mut impl BufMut) {
        into.put_slice(&self.0);
    }

    fn into_segments(self) -> VecDeque<Segment> {
        [Segment::Bytes(self.0)].into()
    }
}

impl RevisionPart<'_> {
    /// Returns each change with its sub-revision.
    fn numbered(&self) -> impl Iterator<Item = (&Change, i64)> {
        self.changes.iter().zip(0..).map(|(change, index)| {
            let sub = (self.renumbered_from).map_or(change.record.sub(), |first| first + index);
            (change, i64::from(sub))
        })
    }

    fn encoded_len(&self, keys_only: bool) -> usize {
        let Provenance { time_ms, author, .. } = self.provenance;
        let author_len = if author.is_empty() {
            0
        } else {
            message_len(author.len())
        };
        let changes = self
            .numbered()
            .map(|(change, sub)| message_len(change_len(change, sub, keys_only)));
        number_len(self.revision.get())
            + number_len(time_ms.cast_signed())
            + author_len
            + changes.sum::<usize>()
            + bool_len(self.is_partial)
    }

    fn encode(&self, keys_only: bool, into: &mut Vec<u8>) {
        let Provenance { time_ms, author, .. } = self.provenance;
        put_number(1, self.revision.get(), into);
        put_number(2, time_ms.cast_signed(), into);
        if !author.is_empty() {
            put_message(3, author.len(), into);
            into.put_slice(author);
        }
        for (change, sub) in self.numbered() {
            put_message(4, change_len(change, sub, keys_only), into);
            put_record(1, &change.record, keys_only, into);
            if let Some(previous) = &change.previous {
                put_record(2, previous, keys_only, into);
            }
            put_number(3, sub, into);
            put_number(4, value_size(change), into);
        }
        put_bool(5, self.is_partial, into);
    }
}

fn change_len(change: &Change, sub: i64, keys_only: bool) -> usize {
    let records = std::iter::once(&change.record).chain(&change.previous);
    let records_len: usize = records
        .map(|record| message_len(record_len(record, keys_only)))
        .sum();
    records_len + number_len(sub) + number_len(value_size(change))
}

fn value_size(change: &Change) -> i64 {
    (change.record.value().len() as u64).cast_signed()
}

pub(super) fn event(event: &JournalEvent, with_payload: bool) -> pb::JournalEvent {
    let author = Some(&event.provenance.author[..]).filter(|author| !author.is_empty());
    message!(pb::JournalEvent {
        sequence: event.sequence,
        revision: event.revision.get(),
        time_ms: event.provenance.time_ms,
        author: author.and_then(|author| pb::Author::decode(author).ok()),
        kind: event.kind as i32,
        description: event.description(),
        payload: if with_payload {
            event.payload.clone()
        } else {
            Bytes::new()
        },
    })
}
