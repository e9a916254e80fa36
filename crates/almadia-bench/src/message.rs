//! Encodes requests and reads the few needed fields of responses.
//!
//! This is the load generator's hot path. It hard-codes the protobuf wire format and etcd's field numbers, which a test
//! checks against the generated types. It allocates nothing per request beyond the given buffer.

use super::engine::method::Method;

/// The `KV.Put` method.
pub const PUT: Method = Method::unary("/etcdserverpb.KV/Put");
/// The `KV.Range` method.
pub const RANGE: Method = Method::unary("/etcdserverpb.KV/Range");
/// The `KV.Txn` method.
pub const TXN: Method = Method::unary("/etcdserverpb.KV/Txn");
/// The `KV.Compact` method.
pub const COMPACT: Method = Method::unary("/etcdserverpb.KV/Compact");
/// The `Watch.Watch` method.
pub const WATCH: Method = Method::subscription("/etcdserverpb.Watch/Watch");
/// Grants a lease.
pub const LEASE_GRANT: Method = Method::unary("/etcdserverpb.Lease/LeaseGrant");
/// Revokes a lease.
pub const LEASE_REVOKE: Method = Method::unary("/etcdserverpb.Lease/LeaseRevoke");
/// Renews leases.
pub const LEASE_KEEP_ALIVE: Method = Method::exchange("/etcdserverpb.Lease/LeaseKeepAlive");

const VARINT: u64 = 0;
const LEN: u64 = 2;

/// A read request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Range<'a> {
    /// First key.
    pub key: &'a [u8],
    /// End of the range; empty for one key.
    pub end: &'a [u8],
    /// Maximum number of keys, or 0 for no limit.
    pub limit: u64,
    /// Whether the member may serve stale local data.
    pub serializable: bool,
    /// Whether to return only the number of keys.
    pub count_only: bool,
}

/// Appends a `PutRequest`.
pub fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    bytes(out, 1, key);
    bytes(out, 2, value);
}

/// Appends a `RangeRequest`.
pub fn range(out: &mut Vec<u8>, range: &Range<'_>) {
    bytes(out, 1, range.key);
    if !range.end.is_empty() {
        bytes(out, 2, range.end);
    }
    for (field, value) in [
        (3, range.limit),
        (7, u64::from(range.serializable)),
        (9, u64::from(range.count_only)),
    ] {
        if value != 0 {
            number(out, field, value);
        }
    }
}

/// Appends a `PutRequest` for a key with a lease.
pub fn put_with_lease(out: &mut Vec<u8>, key: &[u8], value: &[u8], lease: u64) {
    put(out, key, value);
    number(out, 3, lease);
}

/// Appends a `TxnRequest` that writes the key if its mod revision is `revision` (0 for a missing key), and otherwise
/// reads it. A `lease` of 0 means no lease.
pub fn guarded_put(out: &mut Vec<u8>, key: &[u8], revision: u64, value: &[u8], lease: u64) {
    put_if(out, key, revision, value, lease);
    otherwise_read(out, key);
}

/// Like [`guarded_put`], but reads nothing if the guard fails.
pub fn put_if(out: &mut Vec<u8>, key: &[u8], revision: u64, value: &[u8], lease: u64) {
    guarded(out, key, revision, |operation| {
        nested(operation, 2, |request| match lease {
            0 => put(request, key, value),
            lease => put_with_lease(request, key, value, lease),
        });
    });
}

/// Appends a `TxnRequest` that deletes the key if its mod revision is `revision`, and otherwise reads it.
pub fn guarded_delete(out: &mut Vec<u8>, key: &[u8], revision: u64) {
    guarded(out, key, revision, |operation| {
        nested(operation, 3, |request| bytes(request, 1, key));
    });
    otherwise_read(out, key);
}

fn guarded(out: &mut Vec<u8>, key: &[u8], revision: u64, then: impl FnOnce(&mut Vec<u8>)) {
    const TARGET_MOD: u64 = 2;
    nested(out, 1, |compare| {
        number(compare, 2, TARGET_MOD);
        bytes(compare, 3, key);
        number(compare, 6, revision);
    });
    nested(out, 2, then);
}

fn otherwise_read(out: &mut Vec<u8>, key: &[u8]) {
    nested(out, 3, |operation| {
        nested(operation, 1, |request| bytes(request, 1, key));
    });
}

/// Appends a put operation to a write-only `TxnRequest`.
pub fn put_in_txn(out: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    nested(out, 2, |operation| {
        nested(operation, 2, |request| put(request, key, value))
    });
}

/// Appends a `CompactionRequest` that does not wait for the physical compaction.
pub fn compact(out: &mut Vec<u8>, revision: u64) {
    number(out, 1, revision);
}

/// Appends a `LeaseGrantRequest`; `id` 0 lets the server choose.
pub fn lease_grant(out: &mut Vec<u8>, id: u64, ttl_seconds: u64) {
    number(out, 1, ttl_seconds);
    number(out, 2, id);
}

/// Appends a `LeaseKeepAliveRequest` or a `LeaseRevokeRequest`.
pub fn lease_id(out: &mut Vec<u8>, id: u64) {
    number(out, 1, id);
}

/// A watch request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch<'a> {
    /// First key.
    pub key: &'a [u8],
    /// End of the range.
    pub end: &'a [u8],
    /// The first revision to send, or 0 to watch only future changes.
    pub start_revision: u64,
    /// Whether to send periodic progress notifications.
    pub progress_notify: bool,
    /// Whether to include the previous key-value pair.
    pub prev_kv: bool,
}

/// Appends a `WatchRequest` that creates a watch.
pub fn watch(out: &mut Vec<u8>, watch: &Watch<'_>) {
    nested(out, 1, |create| {
        bytes(create, 1, watch.key);
        bytes(create, 2, watch.end);
        for (field, value) in [
            (3, watch.start_revision),
            (4, u64::from(watch.progress_notify)),
            (6, u64::from(watch.prev_kv)),
        ] {
            if value != 0 {
                number(create, field, value);
            }
        }
    });
}

/// A `WatchResponse` without its events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchResponseSummary<'a> {
    /// The watch ID.
    pub watch_id: u64,
    /// The watch was created.
    pub is_created: bool,
    /// The watch has ended.
    pub is_canceled: bool,
    /// The revision up to which history was compacted, if that ended the watch.
    pub compact_revision: u64,
    /// The reason for the cancellation.
    pub cancel_reason: &'a [u8],
}

/// Reads a `WatchResponse` except for its events.
pub fn watch_answer(answer: &[u8]) -> WatchResponseSummary<'_> {
    let mut read = WatchResponseSummary::default();
    for field in fields(answer) {
        match field {
            (2, FieldValue::Number(id)) => read.watch_id = id,
            (3, FieldValue::Number(yes)) => read.is_created = yes != 0,
            (4, FieldValue::Number(yes)) => read.is_canceled = yes != 0,
            (5, FieldValue::Number(revision)) => read.compact_revision = revision,
            (6, FieldValue::Bytes(reason)) => read.cancel_reason = reason,
            _ => {}
        }
    }
    read
}

/// An event of a `WatchResponse`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The revision of the change.
    pub revision: u64,
    /// The written value; empty for a deletion.
    pub value: &'a [u8],
}

/// Iterates over the events of a `WatchResponse` in order.
pub fn events(answer: &[u8]) -> impl Iterator<Item = Event<'_>> {
    all_bytes(answer, 11).map(|event| {
        let pair = find_bytes(event, 2);
        Event {
            revision: find_number(pair, 3),
            value: find_bytes(pair, 5),
        }
    })
}

/// The fields of a `KeyValue` that the benchmark needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValueRef<'a> {
    pub key: &'a [u8],
    pub mod_revision: u64,
    pub value: &'a [u8],
}

impl<'a> KeyValueRef<'a> {
    fn read(message: &'a [u8]) -> Self {
        let mut pair = Self::default();
        for field in fields(message) {
            match field {
                (1, FieldValue::Bytes(key)) => pair.key = key,
                (3, FieldValue::Number(revision)) => pair.mod_revision = revision,
                (5, FieldValue::Bytes(value)) => pair.value = value,
                _ => {}
            }
        }
        pair
    }
}

/// An event of a watch with `prev_kv`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DetailedEvent<'a> {
    pub is_delete: bool,
    pub pair: KeyValueRef<'a>,
    /// The mod revision of the previous pair; 0 if the key was created.
    pub previous_revision: u64,
}

/// Like [`events`], with their types, keys and previous revisions.
pub fn changes(answer: &[u8]) -> impl Iterator<Item = DetailedEvent<'_>> {
    all_bytes(answer, 11).map(|event| {
        let mut change = DetailedEvent::default();
        for field in fields(event) {
            match field {
                (1, FieldValue::Number(kind)) => change.is_delete = kind == 1,
                (2, FieldValue::Bytes(pair)) => change.pair = KeyValueRef::read(pair),
                (3, FieldValue::Bytes(previous)) => change.previous_revision = find_number(previous, 3),
                _ => {}
            }
        }
        change
    })
}

/// Returns the pair read by a guarded transaction's failure branch, or an empty pair.
pub fn found_pair(answer: &[u8]) -> KeyValueRef<'_> {
    KeyValueRef::read(find_bytes(find_bytes(find_bytes(answer, 3), 1), 2))
}

/// Returns the mod revision of the pair read by a guarded transaction's failure branch, or 0.
pub fn found_revision(answer: &[u8]) -> u64 {
    found_pair(answer).mod_revision
}

/// `header.revision` of any response; 0 when it is missing.
pub fn revision(answer: &[u8]) -> u64 {
    find_number(find_bytes(answer, 1), 3)
}

/// Returns the first length-delimited field with this number, or an empty slice.
fn find_bytes(message: &[u8], number: u64) -> &[u8] {
    all_bytes(message, number).next().unwrap_or_default()
}

fn all_bytes(message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |field| match field {
        (found, FieldValue::Bytes(content)) if found == number => Some(content),
        _ => None,
    })
}

/// Returns the value of a numeric field, which defaults to 0 as in protobuf.
pub fn find_number(message: &[u8], number: u64) -> u64 {
    fields(message)
        .find_map(|field| match field {
            (found, FieldValue::Number(value)) if found == number => Some(value),
            _ => None,
        })
        .unwrap_or(0)
}

/// Counts the occurrences of a length-delimited field.
pub fn count_of(message: &[u8], number: u64) -> usize {
    all_bytes(message, number).count()
}

/// The content of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Iterates over the fields of a message, stopping at the first malformed one.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u64, FieldValue<'_>)> {
    std::iter::from_fn(move || {
        let tag = read_varint(&mut message)?;
        let field = match tag & 7 {
            VARINT => FieldValue::Number(read_varint(&mut message)?),
            LEN => {
                let len = usize::try_from(read_varint(&mut message)?).ok()?;
                let content = message.get(..len)?;
                message = &message[len..];
                FieldValue::Bytes(content)
            }
            _ => return None,
        };
        Some((tag >> 3, field))
    })
}

fn number(out: &mut Vec<u8>, field: u64, value: u64) {
    write_varint(out, field << 3 | VARINT);
    write_varint(out, value);
}

fn bytes(out: &mut Vec<u8>, field: u64, content: &[u8]) {
    write_varint(out, field << 3 | LEN);
    write_varint(out, content.len() as u64);
    out.extend_from_slice(content);
}

/// Writes the content first and then inserts its length before it: cheaper than encoding twice to learn the length.
fn nested(out: &mut Vec<u8>, field: u64, content: impl FnOnce(&mut Vec<u8>)) {
    write_varint(out, field << 3 | LEN);
    let start = out.len();
    content(out);
    let len = out.len() - start;
    let before = out.len();
    write_varint(out, len as u64);
    let prefix_len = out.len() - before;
    out[start..].rotate_right(prefix_len);
}

fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn read_varint(message: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first()?;
        *message = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
#[path = "message_tests.rs"]
mod tests;
