//! Describes sampled requests as the spans of a distributed trace.
//!
//! Spans are built after a request, from the timestamps that [`crate::slow`] records anyway. Sampling, trace IDs and
//! the export are the job of a [`Tracer`], so that this crate does not depend on OpenTelemetry.

mod operation;
mod recording;
mod tree;

pub(crate) use operation::describe;
pub(crate) use recording::{RequestObserver, SpanRecorder};

use std::borrow::Cow;
use std::fmt::Debug;
use std::time::SystemTime;
use tonic::codegen::http::HeaderMap;

/// Decides which requests are traced. It is called on the path of every request, and must not block.
pub trait Tracer: Debug + Send + Sync {
    /// Returns the destination for the spans of a request with this metadata, or `None` if it is not sampled.
    fn sample(&self, metadata: &HeaderMap) -> Option<Box<dyn SpanSink>>;
}

/// The destination for the spans of one request. It is called on the path of the request, and must not block.
pub trait SpanSink: Send {
    /// Receives the spans of a completed or cancelled request. The first span is the gRPC call.
    fn submit(self: Box<Self>, spans: Vec<Span>);
}

/// One timed step of a request. It may contain keys, but never a value, a password or a token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// The gRPC method, the operation or the stage.
    pub name: Cow<'static, str>,
    /// Index of the parent span, which precedes this one. `None` for the span of the gRPC call.
    pub parent: Option<usize>,
    /// Start time.
    pub start: SystemTime,
    /// End time, which is never before `start`.
    pub end: SystemTime,
    /// The span's attributes, using etcd's names where they exist.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// The error message, if the call failed with a server error.
    pub error: Option<String>,
}

impl Span {
    /// Returns a span without attributes or an error.
    pub fn new(
        name: impl Into<Cow<'static, str>>,
        parent: Option<usize>,
        start: SystemTime,
        end: SystemTime,
    ) -> Self {
        Self {
            name: name.into(),
            parent,
            start,
            end: end.max(start),
            attributes: Vec::new(),
            error: None,
        }
    }
}

/// The value of an attribute of a [`Span`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttributeValue {
    /// A string.
    Text(Cow<'static, str>),
    /// An integer.
    Number(i64),
    /// A boolean.
    Flag(bool),
}

impl AttributeValue {
    fn count(count: impl TryInto<i64>) -> Self {
        Self::Number(count.try_into().unwrap_or(i64::MAX))
    }
}

/// Maximum length of a key or error message in a span, to bound memory use. The excess is replaced by `…`.
const TEXT_BYTES_MAX: usize = 512;

/// Truncates a string and escapes invalid UTF-8, which OTLP does not allow.
fn bounded_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes[..bytes.len().min(TEXT_BYTES_MAX)].utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    if bytes.len() > TEXT_BYTES_MAX {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_and_truncated() {
        assert_eq!(bounded_text("/größe".as_bytes()), "/größe");
        assert_eq!(bounded_text(b"a\xff\xc3"), "a\\xff\\xc3");
        let longest = "k".repeat(TEXT_BYTES_MAX);
        assert_eq!(bounded_text(longest.as_bytes()), longest);
        assert_eq!(bounded_text(&vec![b'k'; 1 << 20]), longest + "…");
    }
}
