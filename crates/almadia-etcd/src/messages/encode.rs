//! Encodes outcomes as etcd's responses, without building messages.
//!
//! A record is already an encoded `mvccpb.KeyValue`, so a response consists of a header and copied records. Sizes are
//! computed first because messages are length-prefixed.

use crate::proto::etcdserverpb::{self as pb, ResponseHeader};
use crate::transport::response_budget::ResponsePermit;
use crate::transport::wire::EncodeResponse as Reply;
use crate::transport::wire::{EncodeBuffer, Segment};
use almadia_store::{CommandResponse, OpResult, RangeResult, Record, TxnResult};
use bytes::BufMut;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use std::collections::VecDeque;

/// The header is field 1 of every response.
const HEADER: u32 = 1;

/// The response to a read.
#[derive(Debug)]
pub struct RangeReply {
    /// The response header.
    pub header: ResponseHeader,
    /// The records found.
    pub answer: RangeResult,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Memory reserved for a large response.
    pub permit: Option<ResponsePermit>,
}

/// The response to a put.
#[derive(Debug)]
pub struct PutReply {
    /// The response header.
    pub header: ResponseHeader,
    /// The previous record, if requested.
    pub prev: Option<Record>,
    /// Memory reserved for a large response.
    pub permit: Option<ResponsePermit>,
}

/// The response to a deletion.
#[derive(Debug)]
pub struct DeleteRangeReply {
    /// The response header.
    pub header: ResponseHeader,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted records, if requested.
    pub prev: Vec<Record>,
    /// Memory reserved for a large response.
    pub permit: Option<ResponsePermit>,
}

/// The response to a transaction.
#[derive(Debug)]
pub struct TxnReply {
    /// The response header.
    pub header: ResponseHeader,
    /// The outcome.
    pub answer: TxnResult,
    /// The `keys_only` flags of the transaction's reads.
    pub values: KeysOnlyFlags,
    /// Memory reserved for a large response.
    pub permit: Option<ResponsePermit>,
}

/// The `keys_only` flags of a transaction's reads, which the outcome does not record.
#[derive(Debug, Default)]
pub struct KeysOnlyFlags {
    /// `None` in the common case that no read is `keys_only`.
    branches: Option<Box<[Vec<RequestedValues>; 2]>>,
}

/// The values that one operation of a transaction requested.
#[derive(Debug)]
enum RequestedValues {
    Values,
    KeysOnly,
    Nested(KeysOnlyFlags),
}

impl KeysOnlyFlags {
    /// Extracts the flags from a request.
    pub fn of(request: &pb::TxnRequest) -> Self {
        let [success, failure] = [&request.success, &request.failure].map(|list| {
            let requests: Vec<RequestedValues> = list.iter().map(RequestedValues::of).collect();
            requests
        });
        let all_want_values = success.iter().chain(&failure).all(RequestedValues::wants_values);
        Self {
            branches: (!all_want_values).then(|| Box::new([success, failure])),
        }
    }

    fn requested(&self, succeeded: bool, position: usize) -> Option<&RequestedValues> {
        self.branches.as_ref()?[usize::from(!succeeded)].get(position)
    }
}

impl RequestedValues {
    fn of(operation: &pb::RequestOp) -> Self {
        match &operation.request {
            Some(pb::request_op::Request::RequestRange(range)) if range.keys_only => Self::KeysOnly,
            Some(pb::request_op::Request::RequestTxn(nested)) => Self::Nested(KeysOnlyFlags::of(nested)),
            _ => Self::Values,
        }
    }

    fn wants_values(&self) -> bool {
        match self {
            Self::Values => true,
            Self::KeysOnly => false,
            Self::Nested(nested) => nested.branches.is_none(),
        }
    }
}

impl Reply for RangeReply {
    fn encoded_len(&self) -> usize {
        header_len(&self.header) + range_len(&self.answer, self.keys_only)
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_header(&self.header, into);
        put_range(&self.answer, self.keys_only, into);
    }

    fn take_permit(&mut self) -> Option<ResponsePermit> {
        self.permit.take()
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        put_header(&self.header, &mut segments.bytes);
        segments.range(self.answer, self.keys_only);
        segments.finish()
    }
}

impl Reply for PutReply {
    fn encoded_len(&self) -> usize {
        header_len(&self.header) + records_len(self.prev.as_slice(), false)
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_header(&self.header, into);
        put_records(2, self.prev.as_slice(), false, into);
    }

    fn take_permit(&mut self) -> Option<ResponsePermit> {
        self.permit.take()
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        put_header(&self.header, &mut segments.bytes);
        segments.records(2, self.prev, false);
        segments.finish()
    }
}

impl Reply for DeleteRangeReply {
    fn encoded_len(&self) -> usize {
        header_len(&self.header) + delete_range_len(self.deleted, &self.prev)
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_header(&self.header, into);
        put_delete_range(self.deleted, &self.prev, into);
    }

    fn take_permit(&mut self) -> Option<ResponsePermit> {
        self.permit.take()
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        put_header(&self.header, &mut segments.bytes);
        segments.delete_range(self.deleted, self.prev);
        segments.finish()
    }
}

impl Reply for TxnReply {
    fn encoded_len(&self) -> usize {
        header_len(&self.header) + txn_len(&self.answer, &self.values)
    }

    fn encode(&self, into: &mut impl BufMut) {
        put_header(&self.header, into);
        put_txn(&self.answer, &self.values, into);
    }

    fn take_permit(&mut self) -> Option<ResponsePermit> {
        self.permit.take()
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        put_header(&self.header, &mut segments.bytes);
        segments.txn(self.answer, &self.values);
        segments.finish()
    }
}

/// The segments of a large response. Records are referenced, and only the bytes between them are encoded.
#[derive(Default)]
pub(crate) struct SegmentBuilder {
    done: VecDeque<Segment>,
    /// Encoded bytes that follow the last segment.
    pub(crate) bytes: Vec<u8>,
}

impl SegmentBuilder {
    fn records(
        &mut self,
        field: u32,
        records: impl IntoIterator<Item = Record, IntoIter: ExactSizeIterator + Send + 'static>,
        keys_only: bool,
    ) {
        let records = records.into_iter();
        if records.len() == 0 {
            return;
        }
        self.each(records, move |record, laid| {
            if keys_only {
                put_record(field, &record, keys_only, &mut laid.bytes);
            } else {
                put_message(field, record.encoded().len(), &mut laid.bytes);
                laid.record(record);
            }
        });
    }

    /// Appends items that are encoded lazily, as the client reads them.
    pub(crate) fn each<T>(
        &mut self,
        mut things: impl Iterator<Item = T> + Send + 'static,
        lay_down: impl Fn(T, &mut EncodeBuffer) + Send + 'static,
    ) {
        let bytes = std::mem::take(&mut self.bytes);
        self.done.push_back(Segment::Bytes(bytes.into()));
        self.done.push_back(Segment::Each(Box::new(move |laid| {
            things.next().map(|thing| lay_down(thing, laid)).is_some()
        })));
    }

    pub(crate) fn range(&mut self, answer: RangeResult, keys_only: bool) {
        self.records(2, answer.records, keys_only);
        put_bool(3, answer.more, &mut self.bytes);
        put_number(4, answer.count, &mut self.bytes);
    }

    fn delete_range(&mut self, deleted: i64, prev: Vec<Record>) {
        put_number(2, deleted, &mut self.bytes);
        self.records(3, prev, false);
    }

    fn txn(&mut self, answer: TxnResult, values: &KeysOnlyFlags) {
        put_bool(2, answer.succeeded, &mut self.bytes);
        for (position, operation) in answer.responses.into_iter().enumerate() {
            let requested = values.requested(answer.succeeded, position);
            put_message(3, operation_len(&operation, requested), &mut self.bytes);
            put_operation_head(&operation, requested, &mut self.bytes);
            match operation.answer {
                CommandResponse::Range(answer) => {
                    self.range(answer, matches!(requested, Some(RequestedValues::KeysOnly)))
                }
                CommandResponse::Put { prev } => self.records(2, prev, false),
                CommandResponse::DeleteRange { deleted, prev } => self.delete_range(deleted, prev),
                CommandResponse::Txn(nested) => with_nested(requested, |values| self.txn(nested, values)),
                _ => {}
            }
        }
    }

    pub(crate) fn finish(mut self) -> VecDeque<Segment> {
        self.done.push_back(Segment::Bytes(self.bytes.into()));
        self.done
    }
}

/// Returns the encoded length of a `RangeResponse` without its header (fields: kvs = 2, more = 3, count = 4).
pub(crate) fn range_len(answer: &RangeResult, keys_only: bool) -> usize {
    records_len(&answer.records, keys_only) + bool_len(answer.more) + number_len(answer.count)
}

pub(crate) fn put_range(answer: &RangeResult, keys_only: bool, into: &mut impl BufMut) {
    put_records(2, &answer.records, keys_only, into);
    put_bool(3, answer.more, into);
    put_number(4, answer.count, into);
}

/// Returns the encoded length of a `DeleteRangeResponse` without its header (fields: deleted = 2, prev_kvs = 3).
fn delete_range_len(deleted: i64, prev: &[Record]) -> usize {
    number_len(deleted) + records_len(prev, false)
}

fn put_delete_range(deleted: i64, prev: &[Record], into: &mut impl BufMut) {
    put_number(2, deleted, into);
    put_records(3, prev, false, into);
}

/// Returns the encoded length of a `TxnResponse` without its header (fields: succeeded = 2, responses = 3).
fn txn_len(answer: &TxnResult, values: &KeysOnlyFlags) -> usize {
    let responses: usize = operations(answer, values)
        .map(|(operation, requested)| message_len(operation_len(operation, requested)))
        .sum();
    bool_len(answer.succeeded) + responses
}

fn put_txn(answer: &TxnResult, values: &KeysOnlyFlags, into: &mut impl BufMut) {
    put_bool(2, answer.succeeded, into);
    for (operation, requested) in operations(answer, values) {
        put_message(3, operation_len(operation, requested), into);
        put_operation(operation, requested, into);
    }
}

fn operations<'a>(
    answer: &'a TxnResult,
    values: &'a KeysOnlyFlags,
) -> impl Iterator<Item = (&'a OpResult, Option<&'a RequestedValues>)> {
    let with_position = answer.responses.iter().enumerate();
    with_position.map(|(position, operation)| (operation, values.requested(answer.succeeded, position)))
}

/// Returns the encoded length of a `ResponseOp` (fields: range = 1, put = 2, delete_range = 3, txn = 4). Each response
/// header contains only the revision, except that a nested transaction has an empty header.
fn operation_len(operation: &OpResult, requested: Option<&RequestedValues>) -> usize {
    message_len(
        operation_header(operation).map_or(message_len(0), |header| header_len(&header))
            + operation_body_len(operation, requested),
    )
}

fn operation_body_len(operation: &OpResult, requested: Option<&RequestedValues>) -> usize {
    match &operation.answer {
        CommandResponse::Range(answer) => {
            range_len(answer, matches!(requested, Some(RequestedValues::KeysOnly)))
        }
        CommandResponse::Put { prev } => records_len(prev.as_slice(), false),
        CommandResponse::DeleteRange { deleted, prev } => delete_range_len(*deleted, prev),
        CommandResponse::Txn(nested) => with_nested(requested, |values| txn_len(nested, values)),
        _ => 0,
    }
}

/// Encodes the part of an operation's response that precedes its content.
fn put_operation_head(operation: &OpResult, requested: Option<&RequestedValues>, into: &mut impl BufMut) {
    let header = operation_header(operation);
    let field = match &operation.answer {
        CommandResponse::Range(_) => 1,
        CommandResponse::Put { .. } => 2,
        CommandResponse::DeleteRange { .. } => 3,
        CommandResponse::Txn(_) => 4,
        other => unreachable!("no operation of a transaction answers {other:?}"),
    };
    let header_len = header.as_ref().map_or(message_len(0), header_len);
    put_message(field, header_len + operation_body_len(operation, requested), into);
    match header {
        Some(header) => put_header(&header, into),
        None => put_message(HEADER, 0, into),
    }
}

fn put_operation(operation: &OpResult, requested: Option<&RequestedValues>, into: &mut impl BufMut) {
    put_operation_head(operation, requested, into);
    match &operation.answer {
        CommandResponse::Range(answer) => {
            put_range(answer, matches!(requested, Some(RequestedValues::KeysOnly)), into)
        }
        CommandResponse::Put { prev } => put_records(2, prev.as_slice(), false, into),
        CommandResponse::DeleteRange { deleted, prev } => put_delete_range(*deleted, prev, into),
        CommandResponse::Txn(nested) => with_nested(requested, |values| put_txn(nested, values, into)),
        _ => {}
    }
}

fn operation_header(operation: &OpResult) -> Option<ResponseHeader> {
    let nested = matches!(operation.answer, CommandResponse::Txn(_));
    (!nested).then(|| ResponseHeader {
        revision: operation.revision.get(),
        ..ResponseHeader::default()
    })
}

fn with_nested<T>(requested: Option<&RequestedValues>, run: impl FnOnce(&KeysOnlyFlags) -> T) -> T {
    match requested {
        Some(RequestedValues::Nested(values)) => run(values),
        _ => run(&KeysOnlyFlags::default()),
    }
}

fn records_len(records: &[Record], keys_only: bool) -> usize {
    records
        .iter()
        .map(|record| message_len(record_len(record, keys_only)))
        .sum()
}

fn put_records(field: u32, records: &[Record], keys_only: bool, into: &mut impl BufMut) {
    for record in records {
        put_record(field, record, keys_only, into);
    }
}

/// Encodes a record as a message field.
pub(crate) fn put_record(field: u32, record: &Record, keys_only: bool, into: &mut impl BufMut) {
    put_message(field, record_len(record, keys_only), into);
    if keys_only {
        let (head, tail) = without_value(record);
        into.put_slice(head);
        into.put_slice(tail);
    } else {
        into.put_slice(record.encoded());
    }
}

pub(crate) fn record_len(record: &Record, keys_only: bool) -> usize {
    if keys_only {
        let (head, tail) = without_value(record);
        head.len() + tail.len()
    } else {
        record.encoded().len()
    }
}

/// Returns a record's bytes before and after its value. Only the lease field follows the value.
fn without_value(record: &Record) -> (&[u8], &[u8]) {
    let encoded = record.encoded();
    let value = record.value().len();
    let value_field = if value == 0 {
        0
    } else {
        1 + encoded_len_varint(value as u64) + value
    };
    let lease_field = number_len(record.lease().get());
    let lease_at = encoded.len() - lease_field;
    (&encoded[..lease_at - value_field], &encoded[lease_at..])
}

pub(crate) fn header_len(header: &ResponseHeader) -> usize {
    message_len(header.encoded_len())
}

pub(crate) fn put_header(header: &ResponseHeader, into: &mut impl BufMut) {
    put_message(HEADER, header.encoded_len(), into);
    header.encode_raw(into);
}

/// Returns the encoded length of an embedded message, including its length prefix and one-byte tag.
pub(crate) fn message_len(content: usize) -> usize {
    1 + encoded_len_varint(content as u64) + content
}

#[inline]
pub(crate) fn put_message(field: u32, content: usize, into: &mut impl BufMut) {
    if let (..16, 0x80..0x4000) = (field, content) {
        // One write instead of three for a typical record.
        let key = (field << 3) as u8 | WireType::LengthDelimited as u8;
        return into.put_slice(&[key, content as u8 | 0x80, (content >> 7) as u8]);
    }
    encode_key(field, WireType::LengthDelimited, into);
    encode_varint(content as u64, into);
}

/// Returns the encoded length of an integer or boolean field. Default values are not encoded.
pub(crate) fn number_len(number: i64) -> usize {
    if number == 0 {
        0
    } else {
        key_len(1) + encoded_len_varint(number as u64)
    }
}

pub(crate) fn put_number(field: u32, number: i64, into: &mut impl BufMut) {
    if number != 0 {
        encode_key(field, WireType::Varint, into);
        encode_varint(number as u64, into);
    }
}

pub(crate) fn bool_len(flag: bool) -> usize {
    if flag { 2 } else { 0 }
}

pub(crate) fn put_bool(field: u32, flag: bool, into: &mut impl BufMut) {
    put_number(field, i64::from(flag), into);
}

/// An element of a repeated protobuf field.
pub trait RepeatedElement: Send + 'static {
    /// Returns the number of bytes that [`RepeatedElement::encode`] writes.
    fn encoded_len(&self) -> usize;

    /// Writes the field.
    fn encode(&self, into: &mut impl BufMut);
}

/// A repeated field that may be very long.
pub struct RepeatedField<T> {
    items: Vec<T>,
    encoded_len: usize,
}

/// A message whose repeated field is encoded separately.
pub struct ListMessage<M, T> {
    pub(crate) message: M,
    pub(crate) list: RepeatedField<T>,
    /// Memory reserved for a large response.
    pub(crate) permit: Option<ResponsePermit>,
}

impl<T: RepeatedElement> RepeatedField<T> {
    pub(crate) fn of(items: impl IntoIterator<Item = T>) -> Self {
        let items: Vec<T> = items.into_iter().collect();
        let encoded_len = items.iter().map(RepeatedElement::encoded_len).sum();
        Self { items, encoded_len }
    }
}

impl<M: Message + 'static, T: RepeatedElement> Reply for ListMessage<M, T> {
    fn encoded_len(&self) -> usize {
        self.message.encoded_len() + self.list.encoded_len
    }

    fn encode(&self, into: &mut impl BufMut) {
        self.message.encode_raw(into);
        for item in &self.list.items {
            item.encode(into);
        }
    }

    fn take_permit(&mut self) -> Option<ResponsePermit> {
        self.permit.take()
    }

    fn into_segments(self) -> VecDeque<Segment> {
        let mut segments = SegmentBuilder::default();
        self.message.encode_raw(&mut segments.bytes);
        segments.each(self.list.items.into_iter(), |item, laid| {
            item.encode(&mut laid.bytes)
        });
        segments.finish()
    }
}
