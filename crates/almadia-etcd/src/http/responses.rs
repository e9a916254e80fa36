//! Converts gRPC responses to the gateway's JSON: an object, or lines for a stream.

use super::json_encoder::{JsonEncoder, show};
use super::routes::Route;
use super::{FullBody, errors};
use crate::transport::activity::Activity;
use crate::transport::chunked_body::{self, PIECE_BYTES, UnsentData};
use crate::transport::response_budget::{ResponseBudget, ResponsePermit};
use crate::transport::single_chunk;
use crate::transport::wire::PREFIX_BYTES;
use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::body::Body;
use tonic::{Code, Status};

/// Size threshold for large messages.
const LONG_BYTES: usize = PIECE_BYTES;

/// A unary response of this size is converted as its client reads it. It then holds a few chunks and its gRPC permit.
const STREAMED_BYTES_MIN: usize = 256 * 1024;

/// A chunk of such a response ends with the first value that reaches this size.
const CHUNK_BYTES: usize = 24 * 1024;

/// Bytes of memory to reserve per message byte. Covers the message, its JSON encoding (mostly base64) and spare buffer
/// capacity.
const TEXT_BYTES: u64 = 4;

/// A gRPC response body to convert to JSON.
pub(super) struct GrpcMessages {
    pub(super) body: Body,
    pub(super) route: &'static Route,
    pub(super) budget: Arc<ResponseBudget>,
    pub(super) connection: Option<Activity>,
    /// Time after which a large response is dropped if the client does not read.
    pub(super) patience: Duration,
    /// The received part of the next message.
    pub(super) gathered: BytesMut,
}

impl GrpcMessages {
    /// Converts a unary response.
    ///
    /// # Errors
    /// The error that the method returned.
    pub(super) async fn one(mut self) -> Result<Body, Status> {
        while self.message_len().is_none() && self.receive().await? {}
        if let Some(len @ STREAMED_BYTES_MIN..) = self.message_len() {
            self.gathered.advance(PREFIX_BYTES);
            let encoder = JsonEncoder::new(self.route.output.clone(), len);
            return Ok(Body::new(self.chunks(encoder).await?));
        }
        let shown = self.next("", "").await?;
        let shown = shown.ok_or_else(|| Status::internal("the gRPC method returned no response"))?;
        // Read to its end, where an error may follow.
        self.next("", "").await?;
        Ok(shown)
    }

    /// Converts a stream to one `{"result":…}` line per message, and a final `{"error":…}` line on failure. Waits for
    /// the first message so that an early error can set the HTTP status, which clients check first.
    ///
    /// # Errors
    /// The error that the method responded with instead of a first message.
    pub(super) async fn lines(mut self) -> Result<Body, Status> {
        let line = self.result().await?;
        Ok(Body::new(self.lines_from(line)))
    }

    /// Returns `line` followed by the rest of the stream.
    fn lines_from(mut self, line: Option<Body>) -> ChainedBody {
        let Some(first) = line else {
            return ChainedBody::default();
        };
        let rest = Box::pin(async move {
            Ok(match self.result().await {
                Ok(line) => self.lines_from(line),
                Err(status) => ChainedBody {
                    first: Body::new(errors::line(&status)),
                    rest: None,
                },
            })
        });
        ChainedBody {
            first,
            rest: Some(rest),
        }
    }

    /// Returns the next chunk of a large message followed by the others.
    fn chunks(mut self, mut encoder: JsonEncoder) -> LaterParts {
        Box::pin(async move {
            let mut json = Vec::new();
            while encoder.encode(&mut self.gathered, &mut json, CHUNK_BYTES)? {
                if !self.receive().await? {
                    return Err(Status::internal("the gRPC response ended early"));
                }
            }
            // Read to its end, so that the call does not count as cancelled.
            while encoder.is_done() && self.receive().await? {}
            let text = UnsentData::of_text(json.into());
            Ok(ChainedBody {
                first: chunked_body::body(text, None, self.connection.clone(), self.patience),
                rest: (!encoder.is_done()).then(|| self.chunks(encoder)),
            })
        })
    }

    async fn result(&mut self) -> Result<Option<Body>, Status> {
        self.next("{\"result\":", "}\n").await
    }

    /// Returns the next message as JSON between `before` and `behind`. A large message first waits for memory.
    async fn next(&mut self, before: &str, behind: &str) -> Result<Option<Body>, Status> {
        let mut permit = None;
        loop {
            let len = self.message_len();
            if permit.is_none()
                && let Some(len @ LONG_BYTES..) = len
            {
                let client = self.connection.as_ref().map(Activity::client).unwrap_or_default();
                permit = Some(
                    self.budget
                        .acquire_for_text(client, len as u64 * TEXT_BYTES)
                        .await,
                );
            }
            if let Some(message) = len.and_then(|len| self.message(len)) {
                let mut json = before.as_bytes().to_vec();
                show(message, &self.route.output, &mut json)?;
                json.extend_from_slice(behind.as_bytes());
                return Ok(Some(match permit {
                    None => Body::new(FullBody::new(json.into())),
                    Some(permit) => self.long_body(json, permit),
                }));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    fn message_len(&self) -> Option<usize> {
        Some(self.gathered.get(1..PREFIX_BYTES)?.get_u32() as usize)
    }

    /// Receives one frame. Returns false at the end of the body.
    async fn receive(&mut self) -> Result<bool, Status> {
        let body = &mut self.body;
        let Some(frame) = std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
        else {
            return Ok(false);
        };
        match frame?.into_data() {
            Ok(data) => self.gathered.extend_from_slice(&data),
            Err(frame) => refused_by(&frame)?,
        }
        Ok(true)
    }

    fn long_body(&self, json: Vec<u8>, permit: ResponsePermit) -> Body {
        match self.connection.clone() {
            Some(connection) if self.route.gives_stream && !connection.is_http2() => {
                let frame = single_chunk::frame(json, permit, self.budget.clone(), connection, self.patience);
                Body::new(FullBody::new(frame))
            }
            connection => chunked_body::body(
                UnsentData::of_text(json.into()),
                Some(permit),
                connection,
                self.patience,
            ),
        }
    }

    /// Returns the next message if it is complete.
    fn message(&mut self, len: usize) -> Option<Bytes> {
        let end = PREFIX_BYTES + len;
        if self.gathered.len() < end {
            return None;
        }
        let message = self.gathered.split_to(end).freeze().slice(PREFIX_BYTES..);
        if len >= LONG_BYTES {
            // Slices of the bytes after it would keep the whole message in memory.
            self.gathered = BytesMut::from(&self.gathered[..]);
        }
        Some(message)
    }
}

/// Returns the error in a response's trailers.
fn refused_by(frame: &Frame<Bytes>) -> Result<(), Status> {
    match frame.trailers_ref().and_then(Status::from_header_map) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

type LaterParts = Pin<Box<dyn Future<Output = Result<ChainedBody, Status>> + Send>>;

/// A body of lines or chunks, each of which is produced once the client has read the previous one.
#[derive(Default)]
struct ChainedBody {
    first: Body,
    rest: Option<LaterParts>,
}

impl HttpBody for ChainedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            match ready!(Pin::new(&mut self.first).poll_frame(context)) {
                // Trailers end a part, not the body.
                Some(Ok(frame)) if frame.is_trailers() => {}
                Some(Ok(frame)) => return Poll::Ready(Some(Ok(frame))),
                Some(Err(status)) => {
                    self.rest = None;
                    return Poll::Ready(Some(Err(status)));
                }
                None => {
                    let Some(rest) = &mut self.rest else {
                        return Poll::Ready(None);
                    };
                    let rest = ready!(rest.as_mut().poll(context));
                    self.rest = None;
                    *self = rest?;
                }
            }
        }
    }
}
