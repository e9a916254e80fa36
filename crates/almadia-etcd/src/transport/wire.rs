//! Encodes responses with gRPC framing into a single, exactly sized buffer.
//!
//! The framing is implemented here for speed and to match etcd's errors. It is independent of the message types.

use crate::transport::response_budget::ResponsePermit;
use almadia_store::Record;
use bytes::{BufMut, Bytes, BytesMut};
use http_body::Frame;
use prost::Message;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;

/// The gRPC status, which is in the headers of an error-only response and otherwise in the trailers.
pub(crate) const STATUS: http::HeaderName = http::HeaderName::from_static("grpc-status");

/// Size of the gRPC message prefix: a compression flag and a length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Chunk size for large responses, equal to two full HTTP/2 frames.
pub(super) const FRAMES_BYTES: usize = 32 * 1024;

/// Maximum size of a record that is copied. A larger record fills a frame and is sent without copying.
const COPIED_BYTES_MAX: usize = 16 * 1024;

/// A message that encodes itself into a response's buffer.
pub trait EncodeResponse: Send + 'static {
    /// Returns the number of bytes that [`EncodeResponse::encode`] writes.
    fn encoded_len(&self) -> usize;

    /// Writes the message.
    fn encode(&self, into: &mut impl BufMut);

    /// Returns the memory reserved for a large response, to be held until it ends.
    fn take_permit(&mut self) -> Option<ResponsePermit> {
        None
    }

    /// Splits the encoding of a large message into segments.
    fn into_segments(self) -> VecDeque<Segment>
    where
        Self: Sized,
    {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        VecDeque::from([Segment::Bytes(bytes.into())])
    }
}

/// A part of a message's encoding.
pub(crate) enum Segment {
    /// Already encoded bytes.
    Bytes(Bytes),
    /// A closure that encodes the next item, and returns false when none are left.
    Each(Box<dyn FnMut(&mut EncodeBuffer) -> bool + Send>),
}

/// Encoded bytes that are not sent yet.
#[derive(Default)]
pub(crate) struct EncodeBuffer {
    /// Complete chunks, which are sent first.
    pub(super) whole: VecDeque<Bytes>,
    /// The bytes that follow `whole`.
    pub(crate) bytes: BytesMut,
}

impl EncodeBuffer {
    /// Adds a record.
    pub(crate) fn record(&mut self, record: Record) {
        let encoded = record.encoded();
        if encoded.len() <= COPIED_BYTES_MAX {
            if self.bytes.capacity() - self.bytes.len() < encoded.len() {
                self.bytes.reserve(FRAMES_BYTES + encoded.len());
            }
            self.bytes.extend_from_slice(encoded);
            return;
        }
        let before = self.split(usize::MAX);
        self.whole.extend(before);
        self.whole.push_back(Bytes::from_owner(RecordBytes(record)));
    }

    /// Splits off up to `bytes_max` bytes from `bytes`.
    pub(super) fn split(&mut self, bytes_max: usize) -> Option<Bytes> {
        let bytes = self.bytes.len().min(bytes_max);
        (bytes > 0).then(|| self.bytes.split_to(bytes).freeze())
    }
}

/// Exposes a record's bytes without copying them.
struct RecordBytes(Record);

impl AsRef<[u8]> for RecordBytes {
    fn as_ref(&self) -> &[u8] {
        self.0.encoded()
    }
}

/// Wraps a prost-generated message as a response.
#[derive(Debug)]
pub struct ProstResponse<M>(pub M);

impl<M: Message + 'static> EncodeResponse for ProstResponse<M> {
    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn encode(&self, into: &mut impl BufMut) {
        self.0.encode_raw(into);
    }
}

/// A response body with one small message. As usual in gRPC, it declares no content length.
struct UnaryBody {
    message: Option<Bytes>,
    is_over: bool,
}

impl http_body::Body for UnaryBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match self.message.take() {
            Some(message) => Frame::data(message),
            None if std::mem::replace(&mut self.is_over, true) => return Poll::Ready(None),
            None => success(),
        };
        Poll::Ready(Some(Ok(frame)))
    }
}

/// Returns the trailers of a successful response.
pub(super) fn success() -> Frame<Bytes> {
    let mut trailers = http::HeaderMap::with_capacity(1);
    trailers.insert(STATUS, const { http::HeaderValue::from_static("0") });
    Frame::trailers(trailers)
}

/// Returns the HTTP response for one message, which must be shorter than 4 GiB.
pub fn respond<A: EncodeResponse>(answer: A) -> http::Response<Body> {
    let len = answer.encoded_len();
    let mut message = Vec::with_capacity(PREFIX_BYTES + len);
    message.put_u8(0);
    message.put_u32(u32::try_from(len).expect("large responses are chunked"));
    answer.encode(&mut message);
    grpc_response(Body::new(UnaryBody {
        message: Some(message.into()),
        is_over: false,
    }))
}

/// Returns a response that carries gRPC messages.
pub fn grpc_response(body: Body) -> http::Response<Body> {
    let mut response = http::Response::new(body);
    let grpc = const { http::HeaderValue::from_static("application/grpc") };
    response.headers_mut().insert(http::header::CONTENT_TYPE, grpc);
    response
}

/// Returns whether a request is unambiguously gRPC. No other request may reach a service, because a web page could make
/// a browser send it.
pub(crate) fn is_grpc<T>(request: &http::Request<T>) -> bool {
    request.version() == http::Version::HTTP_2
        && request
            .headers()
            .get(http::header::CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
