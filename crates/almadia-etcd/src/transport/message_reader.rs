//! Reads the messages of one request, enforcing size, time and memory limits.
//!
//! A message that arrives in one piece is not copied. Otherwise its buffer grows as bytes arrive, and is never
//! preallocated from the declared length. The body is read on demand, so HTTP/2 flow control bounds the rest.

use crate::error::ApiError;
use crate::metrics::{Limit, LimitMetrics};
use crate::transport::activity::{Activity, InFlightRequests};
use crate::transport::wire::PREFIX_BYTES;
use almadia_store::{MemoryConsumer, MemoryPlan, PagingBudget};
use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use prost::Message;
use std::future::poll_fn;
use std::io::Read;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Body as _;
use tonic::codegen::http::{HeaderMap, HeaderName};

/// Limits shared by the messages of all requests.
#[derive(Debug)]
pub(crate) struct MessageBounds {
    /// Maximum message size, both before and after decompression.
    pub(crate) message_bytes_max: usize,
    /// Timeout for receiving the rest of a partial message.
    pub(crate) body_timeout: Duration,
    /// Maximum total size of partial messages, unless their share of the memory budget is lower.
    pub(crate) unfinished_bytes_max: usize,
    pub(crate) paging: Option<Arc<PagingBudget>>,
    pub(crate) unfinished_bytes: AtomicUsize,
    pub(crate) metrics: LimitMetrics,
}

/// The message compression declared in the request headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
    Unknown(String),
}

impl Encoding {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
        let name = headers.get(ENCODING).and_then(|value| value.to_str().ok());
        match name.unwrap_or("") {
            "" | "identity" => Self::Identity,
            "gzip" => Self::Gzip,
            other => Self::Unknown(other.to_owned()),
        }
    }
}

/// Reads the undecoded messages of one request.
pub(crate) struct MessageReader {
    body: Body,
    encoding: Encoding,
    bounds: Arc<MessageBounds>,
    connection: Option<Activity>,
    gathered: BytesMut,
    held: PartialMessageGuard,
    /// Deadline for the rest of the current message.
    patience: Option<Pin<Box<Sleep>>>,
    /// Whether the timeout applies even before the first byte of a message.
    is_awaited: bool,
}

/// Guard that counts bytes towards the limit on partial messages.
struct PartialMessageGuard {
    bounds: Arc<MessageBounds>,
    /// Set if the per-connection limit applies.
    connection: Option<InFlightRequests>,
    bytes: usize,
}

impl MessageReader {
    /// Creates a reader for a request body. With `is_awaited`, the timeout for the first message starts immediately.
    pub(crate) fn new(
        encoding: Encoding,
        body: Body,
        bounds: Arc<MessageBounds>,
        connection: Option<Activity>,
        is_awaited: bool,
    ) -> Self {
        Self {
            body,
            encoding,
            held: PartialMessageGuard {
                bounds: bounds.clone(),
                connection: None,
                bytes: 0,
            },
            bounds,
            connection,
            gathered: BytesMut::new(),
            patience: None,
            is_awaited,
        }
    }

    /// Polls for the next message and decompresses it; `None` at the end. `is_unauthenticated` is called for partial
    /// messages, because unauthenticated clients have a lower buffer limit.
    ///
    /// # Errors
    /// Fails for an oversized message (as soon as its length is known), an unknown compression, a truncated or late
    /// message, or a lack of buffer memory.
    pub(crate) fn poll_message(
        &mut self,
        context: &mut Context<'_>,
        is_unauthenticated: impl Fn() -> bool,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            let wanted = self.wanted_len(&self.gathered)?;
            if self.gathered.len() >= PREFIX_BYTES && self.gathered.len() >= wanted {
                let whole = self.gathered.split_to(wanted).freeze();
                self.held.release_to(self.gathered.len());
                return Poll::Ready(self.finish(whole).map(Some));
            }
            match ready!(self.poll_data(context))? {
                None if self.gathered.is_empty() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(Status::internal("unexpected EOF"))),
                Some(mut data) => {
                    if self.gathered.is_empty() {
                        let wanted = self.wanted_len(&data)?;
                        if data.len() >= PREFIX_BYTES && data.len() >= wanted {
                            let whole = data.split_to(wanted);
                            self.gather(&data, is_unauthenticated)?;
                            return Poll::Ready(self.finish(whole).map(Some));
                        }
                    }
                    self.gather(&data, &is_unauthenticated)?;
                }
            }
        }
    }

    /// Polls for a message without gRPC framing, whose end `cut` finds; `None` at the end of the body, even within a
    /// message. The limits are those of [`MessageReader::poll_message`], except that the maximum size is `bytes_max`.
    ///
    /// # Errors
    /// Fails if `cut` fails or a limit is exceeded.
    pub(crate) fn poll_cut(
        &mut self,
        context: &mut Context<'_>,
        is_unauthenticated: impl Fn() -> bool,
        bytes_max: usize,
        mut cut: impl FnMut(&[u8]) -> Result<Option<usize>, Status>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(end) = cut(&self.gathered)? {
                let whole = self.gathered.split_to(end).freeze();
                self.held.release_to(self.gathered.len());
                self.patience = None;
                self.is_awaited = false;
                return Poll::Ready(Ok(Some(whole)));
            }
            if self.gathered.len() > bytes_max {
                self.note_limit(Limit::MessageSize);
                let text = format!("the request is larger than {bytes_max} bytes");
                return Poll::Ready(Err(Status::resource_exhausted(text)));
            }
            match ready!(self.poll_data(context))? {
                None => return Poll::Ready(Ok(None)),
                Some(data) => self.gather(&data, &is_unauthenticated)?,
            }
        }
    }

    /// Polls for the end of the request.
    ///
    /// # Errors
    /// Fails if another message follows.
    pub(crate) fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.is_awaited = true;
        if self.gathered.is_empty() && ready!(self.poll_data(context))?.is_none() {
            return Poll::Ready(Ok(()));
        }
        Poll::Ready(Err(Status::internal(
            "received more than one request message for a method that accepts only one",
        )))
    }

    fn note_limit(&self, limit: Limit) {
        if let Some(connection) = &self.connection {
            connection.note_limit(limit);
        }
    }

    fn gather(&mut self, data: &[u8], is_unauthenticated: impl Fn() -> bool) -> Result<(), Status> {
        if data.is_empty() {
            return Ok(());
        }
        if self.held.connection.is_none() && is_unauthenticated() {
            self.held.connection = self.connection.as_ref().map(Activity::in_flight).cloned();
        }
        self.held
            .hold(data.len())
            .inspect_err(|_| self.note_limit(Limit::PartialMessages))?;
        self.gathered.extend_from_slice(data);
        Ok(())
    }

    /// Returns the next non-empty bytes, or none at the end.
    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(None) => return Poll::Ready(Ok(None)),
                Poll::Ready(Some(Err(status))) => return Poll::Ready(Err(status)),
                Poll::Ready(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data()
                        && !data.is_empty()
                    {
                        return Poll::Ready(Ok(Some(data)));
                    }
                }
                Poll::Pending => {
                    ready!(self.poll_patience(context));
                    self.bounds.metrics.messages_late.inc();
                    self.note_limit(Limit::MessageTimeout);
                    return Poll::Ready(Err(ApiError::MessageLate.into()));
                }
            }
        }
    }

    /// Polls the body timeout.
    fn poll_patience(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.gathered.is_empty() && !self.is_awaited {
            self.patience = None;
            return Poll::Pending;
        }
        let timeout = self.bounds.body_timeout;
        let patience = self
            .patience
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        patience.as_mut().poll(context)
    }

    /// Returns the length of the framed message, or of the prefix while that is incomplete.
    fn wanted_len(&self, start: &[u8]) -> Result<usize, Status> {
        let Some((&flag, mut rest)) = start.split_first() else {
            return Ok(PREFIX_BYTES);
        };
        match (flag, &self.encoding) {
            (0, _) | (1, Encoding::Gzip) => {}
            (1, Encoding::Identity) => {
                let text = "grpc: compressed flag set with identity or empty encoding";
                return Err(Status::internal(text));
            }
            (1, Encoding::Unknown(encoding)) => {
                let text = format!("grpc: Decompressor is not installed for grpc-encoding \"{encoding}\"");
                return Err(Status::unimplemented(text));
            }
            (flag, _) => {
                return Err(Status::internal(format!(
                    "grpc: received unexpected payload format {flag}"
                )));
            }
        }
        if rest.len() < PREFIX_BYTES - 1 {
            return Ok(PREFIX_BYTES);
        }
        let (len, bytes_max) = (rest.get_u32() as usize, self.bounds.message_bytes_max);
        if len > bytes_max {
            self.note_limit(Limit::MessageSize);
            let text = format!("grpc: received message larger than max ({len} vs. {bytes_max})");
            return Err(Status::resource_exhausted(text));
        }
        Ok(PREFIX_BYTES + len)
    }

    /// Strips the prefix from a complete message and decompresses it.
    fn finish(&mut self, whole: Bytes) -> Result<Bytes, Status> {
        self.patience = None;
        self.is_awaited = false;
        let is_packed = whole[0] != 0;
        let message = whole.slice(PREFIX_BYTES..);
        if is_packed {
            unpack(&message, self.bounds.message_bytes_max).inspect_err(|status| {
                if status.code() == tonic::Code::ResourceExhausted {
                    self.note_limit(Limit::MessageSize);
                }
            })
        } else {
            Ok(message)
        }
    }
}

/// Decompresses gzip, allocating only for the actual output and stopping at the limit.
fn unpack(packed: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    let mut unpacked = Vec::new();
    let mut decoder = GzDecoder::new(packed).take(bytes_max as u64 + 1);
    if let Err(error) = decoder.read_to_end(&mut unpacked) {
        let text = format!("grpc: failed to decompress the received message: {error}");
        return Err(Status::internal(text));
    }
    if unpacked.len() > bytes_max {
        let text = format!(
            "grpc: received message after decompression larger than max ({} vs. {bytes_max})",
            unpacked.len()
        );
        return Err(Status::resource_exhausted(text));
    }
    Ok(unpacked.into())
}

impl PartialMessageGuard {
    fn hold(&mut self, bytes: usize) -> Result<(), ApiError> {
        let held = self.bounds.unfinished_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let connection = self
            .connection
            .as_ref()
            .map_or(0, |connection| connection.hold(bytes));
        self.bytes += bytes;
        if held > self.bounds.unfinished_bytes_max
            || held as u64
                > MemoryPlan::of(self.bounds.paging.as_deref()).bytes(MemoryConsumer::PartialRequests)
            || connection > self.bounds.message_bytes_max + PREFIX_BYTES
        {
            self.bounds.metrics.messages_refused.inc();
            return Err(ApiError::TooMuchUnfinished);
        }
        Ok(())
    }

    fn release_to(&mut self, bytes: usize) {
        let given_back = self.bytes.saturating_sub(bytes);
        self.bytes -= given_back;
        self.bounds
            .unfinished_bytes
            .fetch_sub(given_back, Ordering::Relaxed);
        if let Some(connection) = &self.connection {
            connection.release(given_back);
        }
    }
}

impl Drop for PartialMessageGuard {
    fn drop(&mut self) {
        self.release_to(0);
    }
}

/// Reads the message of a unary request.
///
/// # Errors
/// As [`MessageReader::poll_message`], or if the body is not exactly one valid message.
pub(crate) async fn read_one<M: Message + Default>(
    reader: &mut MessageReader,
    is_unauthenticated: impl Fn() -> bool,
) -> Result<M, Status> {
    let message = poll_fn(|context| reader.poll_message(context, &is_unauthenticated)).await?;
    let message = message.ok_or_else(|| Status::internal("unexpected EOF"))?;
    poll_fn(|context| reader.poll_end(context)).await?;
    decode(message)
}

/// Decodes a message, whose bytes fields are slices of `bytes`.
///
/// # Errors
/// Returns grpc-go's error for a malformed message.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| {
        let text = error.to_string();
        if text.contains("recursion limit") {
            // Only transactions nest without bound: etcd's error beyond its own limit.
            return ApiError::TooManyOperations.into();
        }
        Status::internal(format!("grpc: error unmarshalling request: {text}"))
    })
}

/// A stream of the decoded messages of a request.
pub struct Messages<M> {
    reader: MessageReader,
    /// Called when a message is only partially received.
    is_unauthenticated: Box<dyn Fn() -> bool + Send + Sync>,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Messages<M> {
    /// Creates a stream that decodes the messages of `reader`.
    pub fn new(reader: MessageReader, is_unauthenticated: Box<dyn Fn() -> bool + Send + Sync>) -> Self {
        Self {
            reader,
            is_unauthenticated,
            message: PhantomData,
        }
    }

    /// Returns the next message, or `None` at the end. Cancel safe.
    ///
    /// # Errors
    /// As [`MessageReader::poll_message`], or if the message is malformed.
    pub async fn next(&mut self) -> Result<Option<M>, Status> {
        let next = poll_fn(|context| self.reader.poll_message(context, &self.is_unauthenticated));
        next.await?.map(decode).transpose()
    }
}
