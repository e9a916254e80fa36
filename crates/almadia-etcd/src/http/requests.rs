//! Splits a gateway request's body into JSON objects and converts each to a gRPC message.
//!
//! The body is read on demand. The gRPC limits on message size, receive time and memory for partial messages apply to
//! each object.

use super::read;
use super::routes::Route;
use crate::transport::message_reader::MessageReader;
use crate::transport::wire::PREFIX_BYTES;
use bytes::{Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// Reads JSON objects from a request body.
pub(super) struct JsonObjectReader {
    reader: MessageReader,
    route: &'static Route,
    bytes_max: usize,
    scan: JsonObjectScanner,
    /// Called for partially received objects, because unauthenticated clients have a lower buffer limit.
    is_unauthenticated: Box<dyn Fn() -> bool + Send>,
}

impl JsonObjectReader {
    /// Creates a reader for JSON objects of up to `bytes_max` bytes each.
    pub(super) fn new(
        reader: MessageReader,
        route: &'static Route,
        bytes_max: usize,
        is_unauthenticated: Box<dyn Fn() -> bool + Send>,
    ) -> Self {
        Self {
            reader,
            route,
            bytes_max,
            scan: JsonObjectScanner::default(),
            is_unauthenticated,
        }
    }

    /// Returns the next object as a framed gRPC message; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let (scan, bytes_max) = (&mut self.scan, self.bytes_max);
        let cut = self
            .reader
            .poll_cut(context, &self.is_unauthenticated, bytes_max, |bytes| {
                scan.end(bytes)
            });
        match ready!(cut)? {
            Some(json) => {
                self.scan = JsonObjectScanner::default();
                Poll::Ready(frame(&json, self.route).map(Some))
            }
            None if self.scan.has_begun() => {
                Poll::Ready(Err(Status::invalid_argument("unexpected end of JSON input")))
            }
            None => Poll::Ready(Ok(None)),
        }
    }
}

/// Converts a JSON object to a framed gRPC message.
///
/// # Errors
/// Fails if the object is not a valid request for the route.
pub(super) fn frame(json: &[u8], route: &Route) -> Result<Bytes, Status> {
    let message = read::message(json, &route.input).map_err(Status::invalid_argument)?;
    let len =
        u32::try_from(message.len()).map_err(|_| Status::resource_exhausted("the request is too large"))?;
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    bytes.extend_from_slice(&[0]);
    bytes.extend_from_slice(&len.to_be_bytes());
    bytes.extend_from_slice(&message);
    Ok(bytes.freeze())
}

/// A streaming request body that yields the already validated first message, and then the rest.
pub(super) struct StreamingRequestBody {
    pub(super) first: Option<Bytes>,
    pub(super) others: JsonObjectReader,
}

impl HttpBody for StreamingRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let next = ready!(self.others.poll_next(context));
        Poll::Ready(next.map(|message| message.map(Frame::data)).transpose())
    }
}

/// Finds the end of the first JSON object by tracking brackets and strings. The object is validated only once it is
/// complete. The scan is resumable, so each byte is scanned once.
#[derive(Default)]
struct JsonObjectScanner {
    looked: usize,
    /// Bracket nesting depth, which is 0 before the object starts.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl JsonObjectScanner {
    fn has_begun(&self) -> bool {
        self.depth > 0
    }

    fn end(&mut self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        while let Some(byte) = bytes.get(self.looked) {
            self.looked += 1;
            if self.in_string {
                self.inside_string(*byte);
                continue;
            }
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' if self.depth == 0 => {}
                b'{' => self.depth += 1,
                _ if self.depth == 0 => {
                    return Err(Status::invalid_argument("the request body is not a JSON object"));
                }
                b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(self.looked));
                    }
                }
                b'"' => self.in_string = true,
                _ => {}
            }
        }
        Ok(None)
    }

    fn inside_string(&mut self, byte: u8) {
        if self.is_escaped {
            self.is_escaped = false;
        } else if byte == b'\\' {
            self.is_escaped = true;
        } else if byte == b'"' {
            self.in_string = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the objects parsed from `text` when it arrives in chunks of `piece` bytes.
    fn found(text: &str, piece: usize) -> Result<Vec<String>, String> {
        let (mut gathered, mut scan, mut objects) =
            (BytesMut::new(), JsonObjectScanner::default(), Vec::new());
        for chunk in text.as_bytes().chunks(piece) {
            gathered.extend_from_slice(chunk);
            while let Some(end) = scan
                .end(&gathered)
                .map_err(|status| status.message().to_owned())?
            {
                objects.push(String::from_utf8_lossy(&gathered.split_to(end)).into_owned());
                scan = JsonObjectScanner::default();
            }
        }
        if scan.has_begun() {
            objects.push("…".to_owned());
        }
        Ok(objects)
    }

    #[test]
    fn objects_are_split_regardless_of_chunking() {
        let text = "{} \n{\"a\":{\"b\":[1,2,\"}\"]}}\t{\"c\":\"\\\\\\\"}\"}{\"d\":";
        let expected = [
            "{}",
            " \n{\"a\":{\"b\":[1,2,\"}\"]}}",
            "\t{\"c\":\"\\\\\\\"}\"}",
            "…",
        ];
        for piece in 1..=text.len() {
            assert_eq!(found(text, piece).unwrap(), expected, "in pieces of {piece}");
        }
        assert_eq!(found("  ", 1).unwrap(), [""; 0]);
        for wrong in ["x", "[]", "null", "{} x", "\"{}\"", ","] {
            assert!(found(wrong, 1).is_err(), "{wrong}");
        }
    }
}
