//! Completes the response to an HTTP/1 client that has closed only its sending side.
//!
//! hyper abandons a request when it reads the end of file. With its `half_close` option it never notices that a client
//! has left, so an abandoned lock request would still get the lock. This module instead withholds the end of file while
//! a response is pending.

use super::activity::Activity;
use crate::metrics::Limit;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http_body::{Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

/// The responses of one connection that must be completed after an end of file.
#[derive(Default)]
pub(super) struct PendingResponses {
    count: AtomicUsize,
    reader: AtomicWaker,
}

/// Guard that marks a response as pending.
pub(super) struct PendingResponse(Arc<PendingResponses>);

/// A connection that reports the end of file only when no response is pending.
pub(super) struct HalfClosable<IO> {
    io: IO,
    pending: Arc<PendingResponses>,
    activity: Activity,
    /// Time without writes after which EOF is reported regardless, because the request may be truncated.
    timeout: Duration,
    /// The timer that starts at EOF, and the number of bytes written when it started.
    timer: Option<(Pin<Box<Sleep>>, u64)>,
}

struct PendingBody {
    body: Body,
    _pending: PendingResponse,
}

impl PendingResponses {
    pub(super) fn begin(self: &Arc<Self>) -> PendingResponse {
        self.count.fetch_add(1, SeqCst);
        PendingResponse(self.clone())
    }
}

impl PendingResponse {
    /// Keeps the response pending until hyper has consumed its body.
    pub(super) fn until_end_of(self, body: Body) -> Body {
        Body::new(PendingBody { body, _pending: self })
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, SeqCst);
        self.0.reader.wake();
    }
}

impl http_body::Body for PendingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<IO> HalfClosable<IO> {
    pub(super) fn new(io: IO, pending: Arc<PendingResponses>, activity: Activity, timeout: Duration) -> Self {
        Self {
            io,
            pending,
            activity,
            timeout,
            timer: None,
        }
    }

    fn poll_responses(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.pending.reader.register(cx.waker());
        if self.pending.count.load(SeqCst) == 0 {
            return Poll::Ready(());
        }
        let written = self.activity.written();
        self.timer.take_if(|(_, before)| *before != written);
        let (timer, _) = self
            .timer
            .get_or_insert_with(|| (Box::pin(sleep(self.timeout)), written));
        timer
            .as_mut()
            .poll(cx)
            .map(|()| self.activity.note_limit(Limit::HalfCloseTimeout))
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for HalfClosable<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        // Also after the end of file, because a read sends the coalesced writes.
        ready!(Pin::new(&mut self.io).poll_read(cx, into))?;
        if into.filled().len() == before {
            ready!(self.poll_responses(cx));
        }
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for HalfClosable<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
