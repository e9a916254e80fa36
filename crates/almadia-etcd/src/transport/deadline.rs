//! Ends a call at the deadline in its `grpc-timeout` header.
//!
//! gRPC libraries also cancel the call themselves, but HTTP clients and clients that have become unreachable do not.

use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderName, Response};

pub(crate) const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// Longer timeouts are shortened to a century, which cannot overflow the clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Returns the timeout of a request, if it has one.
///
/// # Errors
/// The header is malformed.
pub(crate) fn timeout_of(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(TIMEOUT).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    parse(&text)
        .map(Some)
        .ok_or_else(|| Status::invalid_argument(format!("invalid grpc-timeout: {text}")))
}

/// Runs `work` until the deadline.
///
/// # Errors
/// The deadline has passed.
pub(crate) async fn run_until<T>(deadline: Instant, work: impl Future<Output = T>) -> Result<T, Status> {
    timeout_at(deadline, work).await.map_err(|_| exceeded())
}

/// Ends a streaming response at the deadline.
pub(crate) fn stream_until(deadline: Instant, response: Response<Body>) -> Response<Body> {
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return response;
    }
    response.map(|body| Body::new(DeadlineBody(Some((body, Box::pin(sleep_until(deadline)))))))
}

fn parse(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = count.parse().ok()?;
    let timeout = match unit {
        "H" => Duration::from_secs(count.saturating_mul(3600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    };
    Some(timeout.min(TIMEOUT_MAX))
}

fn exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// A response body and its timer, until the timer has fired.
struct DeadlineBody(Option<(Body, Pin<Box<Sleep>>)>);

impl http_body::Body for DeadlineBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some((body, timer)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        if timer.as_mut().poll(context).is_pending() {
            return Pin::new(body).poll_frame(context);
        }
        self.0 = None;
        let mut trailers = HeaderMap::new();
        exceeded().add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_a_number_and_a_unit() {
        for text in ["1H", "60M", "3600S", "3600000m", "3600000000u", "3600000000000n"] {
            assert_eq!(parse(text), Some(Duration::from_secs(3600)), "{text}");
        }
        assert_eq!(parse("18446744073709551615H"), Some(TIMEOUT_MAX));
        for text in ["", "S", "2", "2s", "-2S", "1.5S", "2é"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
