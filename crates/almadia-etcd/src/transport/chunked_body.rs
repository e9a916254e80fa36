//! Sends large responses in chunks, encoded as the client reads them.
//!
//! A response is never buffered whole: small records are copied into chunks, large ones are sent from the store's
//! memory. If the client stops reading, the response is dropped after a timeout. If the whole connection has stalled,
//! it is closed.

use crate::metrics::Limit;
use crate::transport::activity::{Activity, CloseReason};
use crate::transport::response_budget::ResponsePermit;
use crate::transport::wire::{
    EncodeBuffer, EncodeResponse, FRAMES_BYTES, PREFIX_BYTES, Segment, grpc_response, success,
};
use bytes::{BufMut, Bytes, BytesMut};
use http_body::Frame;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::AbortHandle;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Size above which a response is chunked. The HTTP/2 library buffers one chunk per stream regardless of flow control.
/// Backup messages (32 KiB plus framing) are just below this size.
pub(crate) const PIECE_BYTES: usize = 33 * 1024;

/// Encoded messages that wait to be sent, and segments still to encode.
#[derive(Default)]
pub(crate) struct UnsentData {
    encoded: EncodeBuffer,
    /// Segments to send after `encoded`.
    segments: VecDeque<Segment>,
}

/// A large response that the client has not fully read.
struct UnreadResponse {
    rest: UnsentData,
    /// Reserved until the response ends.
    _permit: Option<ResponsePermit>,
}

/// The body of a large response.
struct ChunkedBody {
    /// The unread remainder, or `None` once the response is complete or dropped.
    untaken: Arc<Mutex<Option<UnreadResponse>>>,
    taken: Arc<AtomicU64>,
    is_over: bool,
    /// Handle to the [`watch_over`] timeout task.
    timer: AbortHandle,
}

impl Drop for ChunkedBody {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

/// Returns the HTTP response for a large message. It is aborted if the client reads nothing for `patience`.
pub(crate) fn respond(
    mut answer: impl EncodeResponse,
    connection: Option<Activity>,
    patience: Duration,
) -> Response<Body> {
    let len = answer.encoded_len();
    if u32::try_from(len).is_err() {
        return Status::resource_exhausted(format!(
            "almadia: the response has {len} bytes, which exceeds the maximum gRPC message size; paginate with a limit"
        ))
        .into_http();
    }
    let permit = answer.take_permit();
    let mut rest = UnsentData::default();
    rest.add(answer);
    grpc_response(body(rest, permit, connection, patience))
}

/// Returns a body that is encoded as its client reads it, and aborted if the client reads nothing for `patience`.
pub(crate) fn body(
    rest: UnsentData,
    permit: Option<ResponsePermit>,
    connection: Option<Activity>,
    patience: Duration,
) -> Body {
    let untaken = Arc::new(Mutex::new(Some(UnreadResponse {
        rest,
        _permit: permit,
    })));
    let taken = Arc::new(AtomicU64::new(0));
    let timer = tokio::spawn(watch_over(
        Arc::downgrade(&untaken),
        taken.clone(),
        connection,
        patience,
    ));
    Body::new(ChunkedBody {
        untaken,
        taken,
        is_over: false,
        timer: timer.abort_handle(),
    })
}

/// Drops a response that the client has stopped reading. Also closes the connection if nothing was written to it during
/// the timeout, which is the only way to free the HTTP/2 library's buffers.
async fn watch_over(
    untaken: Weak<Mutex<Option<UnreadResponse>>>,
    taken: Arc<AtomicU64>,
    connection: Option<Activity>,
    patience: Duration,
) {
    let mut last = (0, None);
    loop {
        tokio::time::sleep(patience).await;
        let Some(untaken) = untaken.upgrade() else { return };
        let written = connection.as_ref().map(Activity::written);
        let now = (taken.load(Ordering::Relaxed), written);
        if now.0 == last.0
            && untaken
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take()
                .is_some()
            && let Some(connection) = &connection
        {
            connection.note_limit(Limit::UnreadResponse);
        }
        if let Some(connection) = connection.as_ref().filter(|_| now == last) {
            connection.end(CloseReason::Untaken);
        }
        last = now;
    }
}

impl http_body::Body for ChunkedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        self.taken.fetch_add(1, Ordering::Relaxed);
        let mut guard = self.untaken.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(untaken) = guard.as_mut() else {
            drop(guard);
            self.is_over = true;
            let status = Status::resource_exhausted(
                "almadia: the client did not read the response in time (--client-body-timeout)",
            );
            return Poll::Ready(Some(Err(status)));
        };
        if let Some(piece) = untaken.rest.next_piece() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        *guard = None;
        drop(guard);
        self.is_over = true;
        Poll::Ready(Some(Ok(success())))
    }
}

impl UnsentData {
    /// Releases the buffer of data that has been sent.
    pub(crate) fn give_back(&mut self) {
        if self.encoded.bytes.is_empty() {
            self.encoded.bytes = BytesMut::new();
        }
    }

    /// Wraps already encoded text.
    pub(crate) fn of_text(text: Bytes) -> Self {
        Self {
            segments: [Segment::Bytes(text)].into(),
            ..Self::default()
        }
    }

    /// Appends a message. A small one is encoded immediately and a large one is queued as segments. Must not be called
    /// while a large message is still unsent.
    pub(crate) fn add(&mut self, answer: impl EncodeResponse) {
        assert!(self.segments.is_empty(), "a large answer is under way");
        let len = answer.encoded_len();
        let bytes = &mut self.encoded.bytes;
        bytes.reserve(PREFIX_BYTES + len.min(PIECE_BYTES));
        bytes.put_u8(0);
        bytes.put_u32(u32::try_from(len).expect("longer answers are refused or cut"));
        if len <= PIECE_BYTES {
            answer.encode(bytes);
        } else {
            self.segments = answer.into_segments();
        }
    }

    /// Returns whether at least `bytes` bytes are ready or a large response is pending.
    pub(crate) fn has(&self, bytes: usize) -> bool {
        self.encoded.bytes.len() >= bytes || !self.encoded.whole.is_empty() || !self.segments.is_empty()
    }

    /// Returns the next chunk, or `None` at the end.
    pub(crate) fn next_piece(&mut self) -> Option<Bytes> {
        let encoded = &mut self.encoded;
        while encoded.whole.is_empty() && encoded.bytes.len() < FRAMES_BYTES {
            let is_over = match self.segments.front_mut() {
                None => break,
                Some(Segment::Bytes(bytes)) => {
                    // Copied, so that a slice that the connection holds does not pin the whole buffer.
                    let room = FRAMES_BYTES - encoded.bytes.len();
                    let part = bytes.split_to(bytes.len().min(room));
                    encoded.bytes.extend_from_slice(&part);
                    bytes.is_empty()
                }
                Some(Segment::Each(lay_down)) => !lay_down(encoded),
            };
            if is_over {
                self.segments.pop_front();
            }
        }
        let Some(whole) = encoded.whole.front_mut() else {
            return encoded.split(FRAMES_BYTES);
        };
        let piece = whole.split_to(whole.len().min(FRAMES_BYTES));
        if whole.is_empty() {
            encoded.whole.pop_front();
        }
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body::Body as _;

    #[tokio::test(start_paused = true)]
    async fn response_does_not_leak_timer_task() {
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let text = || UnsentData::of_text(vec![0; 3 * PIECE_BYTES].into());
        let [mut read, unread] = [(); 2].map(|()| body(text(), None, None, Duration::from_secs(60)));
        while std::future::poll_fn(|context| Pin::new(&mut read).poll_frame(context))
            .await
            .is_some()
        {}
        assert_eq!(tasks(), 2);
        drop((read, unread));
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(tasks(), 0);
    }
}
