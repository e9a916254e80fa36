//! Recognizes the requests that a connection treats specially.

use super::activity::PREFACE;
use tonic::codegen::http::{Method, Request};

/// HTTP/2 framing (RFC 9113, sections 4.1 and 6.2).
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;

/// A client that sends more than this before its first request is treated as a gRPC client.
const READ_AHEAD_BYTES_MAX: usize = 1024;

/// Returns whether a connection that begins with these bytes may carry gRPC; `None` until that is known. It does not if
/// it is HTTP/1, or if its first request has no body, like the probes that curl and Go send over HTTP/2.
pub(super) fn may_be_grpc(first: &[u8]) -> Option<bool> {
    let Some(mut frames) = first.strip_prefix(PREFACE) else {
        return (!PREFACE.starts_with(first)).then_some(false);
    };
    while let [high, middle, low, kind, flags, ..] = *frames {
        if kind == HEADERS {
            return Some(flags & END_STREAM == 0);
        }
        let len = u32::from_be_bytes([0, high, middle, low]) as usize;
        frames = frames.get(FRAME_HEADER_BYTES + len..).unwrap_or_default();
    }
    (first.len() > READ_AHEAD_BYTES_MAX).then_some(true)
}

/// Returns whether the request is a health probe or a metrics scrape. These are exempt from the client limits.
pub(super) fn is_probe<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    match *request.method() {
        Method::GET | Method::HEAD => matches!(
            path.split('/').nth(1),
            Some("livez" | "readyz" | "health" | "metrics" | "version")
        ),
        _ => path == "/grpc.health.v1.Health/Check",
    }
}

/// Returns whether an HTTP/1 request can block on other clients. Closing the connection cancels such a request.
pub(super) fn is_open_ended<B>(request: &Request<B>) -> bool {
    ["/watch", "/lock/lock", "/election/campaign", "/election/observe"]
        .iter()
        .any(|end| request.uri().path().ends_with(end))
}
