//! Moves DATA frames out of h2, and opens the window as handlers read them.
//!
//! h2 needs about 256 bytes for each buffered frame, and grpc-go sends each 15-byte renewal in a frame of its own. The
//! connection's task therefore empties h2's buffers after each turn of reading, even if the handlers are busy. A client
//! that is faster than its handler waits for the window, and is never disconnected.

use super::frame_queue::FrameQueue;
use bytes::Bytes;
use h2::RecvStream;
use http_body::Frame;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use tonic::Status;
use tonic::body::Body;

/// Collects the frames of all unfinished request bodies of a connection.
#[derive(Default)]
pub(super) struct BodyCollector {
    ready: Arc<ReadyBodies>,
    /// An empty list that is swapped with `ready`, to keep its allocation.
    spare: Vec<Arc<BodyWaker>>,
}

/// The bodies for which h2 has something new. Each is listed once, because h2 uses a waker only once.
type ReadyBodies = Mutex<Vec<Arc<BodyWaker>>>;

/// Lists a body as ready. It wakes no task, because h2 receives frames only on the collector's task.
struct BodyWaker {
    body: Weak<Mutex<ReceivedBody>>,
    ready: Weak<ReadyBodies>,
}

/// The received and unread part of a request body, which the stream's window bounds.
struct ReceivedBody {
    stream: RecvStream,
    frames: FrameQueue,
    end: Option<Result<(), h2::Error>>,
    reader: Option<Waker>,
}

/// A body that is still arriving.
struct SharedBody(Arc<Mutex<ReceivedBody>>);

impl BodyCollector {
    /// Returns the body of a new request.
    pub(super) fn open(&self, stream: RecvStream) -> Body {
        let mut body = ReceivedBody {
            stream,
            frames: FrameQueue::default(),
            end: None,
            reader: None,
        };
        body.receive(Waker::noop());
        if body.end.is_some() {
            return Body::new(body);
        }
        let body = Arc::new(Mutex::new(body));
        let waker = Arc::new(BodyWaker {
            body: Arc::downgrade(&body),
            ready: Arc::downgrade(&self.ready),
        });
        lock(&body).receive(&waker.into());
        Body::new(SharedBody(body))
    }

    /// Takes all new frames from h2, and wakes their readers.
    pub(super) fn collect(&mut self) {
        std::mem::swap(&mut self.spare, &mut lock(&self.ready));
        for waker in self.spare.drain(..) {
            let Some(body) = waker.body.upgrade() else {
                continue;
            };
            let reader = lock(&body).receive(&waker.into());
            reader.into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for BodyCollector {
    fn drop(&mut self) {
        self.collect();
    }
}

impl Wake for BodyWaker {
    /// Runs under h2's lock, so it must not lock or drop the body.
    fn wake(self: Arc<Self>) {
        if let Some(ready) = self.ready.upgrade() {
            lock(&ready).push(self);
        }
    }
}

impl ReceivedBody {
    /// Takes what h2 has received, and registers `waker` for the rest. Returns the reader to wake.
    fn receive(&mut self, waker: &Waker) -> Option<Waker> {
        while self.end.is_none()
            && let Poll::Ready(next) = self.stream.poll_data(&mut Context::from_waker(waker))
        {
            match next {
                Some(Ok(payload)) if payload.is_empty() => {}
                Some(Ok(payload)) => self.frames.push(payload),
                Some(Err(error)) => self.end = Some(Err(error)),
                None => self.end = Some(Ok(())),
            }
        }
        self.reader.take()
    }
}

impl http_body::Body for ReceivedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(payload) = self.frames.pop() {
            // It fails only for more bytes than were received.
            let _ = self.stream.flow_control().release_capacity(payload.len());
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        match &self.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(Status::cancelled(error.to_string())))),
            None => {
                self.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty() && matches!(self.end, Some(Ok(())))
    }
}

/// Unread frames would otherwise occupy the connection's window until the response ends.
impl Drop for ReceivedBody {
    fn drop(&mut self) {
        if !self.frames.is_empty() {
            let window = self.stream.flow_control();
            let _ = window.release_capacity(window.used_capacity());
        }
    }
}

impl http_body::Body for SharedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut *lock(&self.0)).poll_frame(context)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
