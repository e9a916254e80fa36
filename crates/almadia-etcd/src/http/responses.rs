//! Converts gRPC responses to the gateway's JSON: an object, or lines for a stream.

use super::routes::Route;
use super::{FullBody, errors};
use crate::transport::activity::Activity;
use crate::transport::chunked_body::{self, PIECE_BYTES, UnsentData};
use crate::transport::response_budget::{ResponseBudget, ResponsePermit};
use crate::transport::single_chunk;
use crate::transport::wire::PREFIX_BYTES;
use bytes::{Buf, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::body::Body;
use tonic::{Code, Status};

/// Size threshold for large messages.
const LONG_BYTES: usize = PIECE_BYTES;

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
        let next = line.is_some().then(|| Box::pin(self.line()) as NextLine);
        Ok(Body::new(JsonLinesBody {
            line: line.unwrap_or_default(),
            next,
        }))
    }

    /// Returns the next line and the rest of the stream.
    async fn line(mut self) -> Option<(Body, Option<Self>)> {
        match self.result().await {
            Ok(shown) => shown.map(|line| (line, Some(self))),
            Err(status) => Some((Body::new(errors::line(&status)), None)),
        }
    }

    async fn result(&mut self) -> Result<Option<Body>, Status> {
        self.next("{\"result\":", "}\n").await
    }

    /// Returns the next message as JSON between `before` and `behind`. A large message first waits for memory.
    async fn next(&mut self, before: &str, behind: &str) -> Result<Option<Body>, Status> {
        let mut permit = None;
        loop {
            let len = self.gathered.get(1..PREFIX_BYTES);
            let len = len.map(|mut len| len.get_u32() as usize);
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
            let body = &mut self.body;
            let Some(frame) = std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
            else {
                return Ok(None);
            };
            match frame?.into_data() {
                Ok(data) => self.gathered.extend_from_slice(&data),
                Err(frame) => refused_by(&frame)?,
            }
        }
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

type NextLine = Pin<Box<dyn Future<Output = Option<(Body, Option<GrpcMessages>)>> + Send>>;

/// A response body of newline-delimited JSON.
struct JsonLinesBody {
    line: Body,
    /// `None` after the last line.
    next: Option<NextLine>,
}

impl HttpBody for JsonLinesBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            match ready!(Pin::new(&mut self.line).poll_frame(context)) {
                // Trailers end a line, not the stream.
                Some(Ok(frame)) if frame.is_trailers() => {}
                Some(Ok(frame)) => return Poll::Ready(Some(Ok(frame))),
                Some(Err(status)) => {
                    self.next = None;
                    return Poll::Ready(Some(Err(status)));
                }
                None => {
                    let Some(next) = &mut self.next else {
                        return Poll::Ready(None);
                    };
                    let next = ready!(next.as_mut().poll(context));
                    let (line, answers) = next.unwrap_or_default();
                    self.line = line;
                    self.next = answers.map(|answers| Box::pin(answers.line()) as NextLine);
                }
            }
        }
    }
}

/// JSON mapping: proto field names, base64 bytes, 64-bit integers as strings, enums by name, and defaults omitted.
const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(true)
    .skip_default_fields(true);

/// Appends the message as JSON.
///
/// # Errors
/// Fails if `bytes` is not a message of this type. That is a bug in this crate, and is reported to the client.
fn show(bytes: Bytes, kind: &MessageDescriptor, into: &mut Vec<u8>) -> Result<(), Status> {
    let wrong = |error: &dyn std::fmt::Display| {
        Status::internal(format!("failed to encode the response as JSON: {error}"))
    };
    let message = DynamicMessage::decode(kind.clone(), bytes).map_err(|error| wrong(&error))?;
    let mut writer = serde_json::Serializer::new(into);
    message
        .serialize_with_options(&mut writer, &OPTIONS)
        .map_err(|error| wrong(&error))
}
