//! Gathers the writes of a connection into one per turn of its task.
//!
//! HTTP/2 hands each larger response to the socket on its own and flushes after it, which costs one system call per
//! response. [`Coalesced`] buffers the bytes instead; a flush only marks them as due and asks the runtime for a wake-up
//! after all other ready tasks (mostly other requests on the same connection: their responses join the buffer). The
//! connection's next turn begins by reading, and there the buffer is written with one call. On a connection that has
//! had one request at a time for a while, a flush writes at once: a lone client must not wait for others that do not
//! exist. A full frame is the exception: the rest of a large response follows it.
//!
//! A write never waits for a timer; reading does, when a client resets many streams. Bytes stay no longer than one turn
//! while the socket takes them, and never more than [`BUFFER_BYTES_MAX`]: at the bound a write goes to the socket at
//! once, and waits when the socket is full. Shutting down writes the rest first.

use crate::transport::activity::Activity;
use crate::transport::request_kind;
use crate::transport::reset_pause::ResetPause;
use crate::transport::resets::Resets;

pub use crate::transport::activity::{InFlightRequests, WorkGuard};
use bytes::BytesMut;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

#[doc(hidden)]
pub use self::{InFlightRequests as UnderWay, WorkGuard as Working};

/// Maximum number of buffered bytes before a write goes to the socket. It fits the responses of one turn, and keeps
/// hundreds of stalled clients cheap.
pub const BUFFER_BYTES_MAX: usize = 256 * 1024;

/// A drained buffer larger than this is given back, so that connections which were busy once do not keep memory.
const BUFFER_BYTES_KEPT: usize = 32 * 1024;

/// HTTP/2's usual largest frame. The library flushes after each, also in the middle of a response.
const FRAME_BYTES: usize = 16 * 1024;

/// After reading this much, a connection lets its requests run. HTTP/2 would otherwise buffer a whole receive window
/// before any request is counted against the memory budget.
const READ_BYTES_PER_TURN: usize = 256 * 1024;

/// Flushes for which a connection counts as busy after two requests were in flight on it at the same time.
const BUSY_FLUSHES: u32 = 64;

/// A transport that gathers writes; see the module's documentation.
#[derive(Debug)]
pub struct Coalesced<IO> {
    io: IO,
    /// Read from the socket and not passed on yet: the first bytes, or those that wait for the end of a pause.
    unread: BytesMut,
    /// Bytes read since the task last yielded for [`READ_BYTES_PER_TURN`].
    read_bytes: usize,
    buffer: Vec<u8>,
    /// Bytes at the front of `buffer` that the socket has already taken.
    written: usize,
    /// A flush was requested and is still to be done.
    due: bool,
    turn: Arc<FlushWaker>,
    activity: Activity,
    /// Flushes for which the connection still counts as busy.
    busy_flushes: u32,
    resets: Resets,
    reset_pause: ResetPause,
}

/// Wakes the task when the runtime has run what was ready at the flush.
#[derive(Debug, Default)]
struct FlushWaker {
    has_come: AtomicBool,
    task: Mutex<Option<Waker>>,
}

impl Wake for FlushWaker {
    fn wake(self: Arc<Self>) {
        self.has_come.store(true, Ordering::Release);
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl FlushWaker {
    /// Has the current task woken, with `has_come` set, once what else is ready has run.
    ///
    /// Polling tokio's own yield once does that without telling another thread that there is work, which would cost a
    /// system call each time; outside a tokio runtime it wakes the task at once.
    fn ask(self: &Arc<Self>, cx: &Context<'_>) {
        self.has_come.store(false, Ordering::Release);
        *self.task.lock().unwrap_or_else(PoisonError::into_inner) = Some(cx.waker().clone());
        let waker = Waker::from(Arc::clone(self));
        let mut others = std::pin::pin!(tokio::task::yield_now());
        if others.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
    }
}

impl<IO> Coalesced<IO> {
    /// Wraps a transport and notes its traffic in `activity`.
    pub fn new(io: IO, activity: Activity) -> Self {
        Self {
            io,
            unread: BytesMut::new(),
            read_bytes: 0,
            buffer: Vec::new(),
            written: 0,
            due: false,
            turn: Arc::default(),
            busy_flushes: 0,
            resets: Resets::default(),
            reset_pause: activity.reset_pause(),
            activity,
        }
    }
}

impl<IO: AsyncRead + Unpin> Coalesced<IO> {
    /// Reads ahead until the first bytes show whether the client may be a gRPC client. Cancel safe.
    pub(crate) async fn may_be_grpc(&mut self) -> io::Result<bool> {
        loop {
            if let Some(may_be_grpc) = request_kind::may_be_grpc(&self.unread) {
                return Ok(may_be_grpc);
            }
            if self.io.read_buf(&mut self.unread).await? == 0 {
                return Ok(false);
            }
        }
    }

    fn poll_io(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, into);
        }
        let len = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> Coalesced<IO> {
    /// Writes until the buffer is empty or the socket takes no more (then the task is woken when it does).
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_make_room(cx))?;
        if self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer = Vec::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Drains the buffer but keeps its allocation, for a writer that has more data.
    fn poll_make_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            let count = ready!(Pin::new(&mut self.io).poll_write(cx, &self.buffer[self.written..]))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
            self.activity.note_written(count);
        }
        self.written = 0;
        self.due = false;
        self.buffer.clear();
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn has_room(&self) -> bool {
        self.buffer.len() < BUFFER_BYTES_MAX
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.due && self.turn.has_come.load(Ordering::Acquire) {
            // A socket that accepts no more has registered the task; reading must continue meanwhile.
            if let Poll::Ready(Err(error)) = self.poll_drain(cx) {
                return Poll::Ready(Err(error));
            }
        }
        if self.read_bytes >= READ_BYTES_PER_TURN {
            self.read_bytes = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let resets_max = ready!(self.reset_pause.poll_allowed(cx));
        let before = into.filled().len();
        ready!(self.poll_io(cx, into))?;
        // One read may hold hundreds of resets, each of which costs a task: those beyond the bound wait for the pause.
        let mut later = &into.filled()[before..];
        let resets = self.resets.count(&mut later, resets_max);
        if !later.is_empty() {
            let rest = std::mem::replace(&mut self.unread, later.into());
            self.unread.extend_from_slice(&rest);
            into.set_filled(into.filled().len() - later.len());
        }
        self.activity.note_read(&into.filled()[before..]);
        self.read_bytes += into.filled().len() - before;
        self.reset_pause.note(resets);
        self.activity.note_resets(resets);
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Coalesced<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if !self.has_room() {
            ready!(self.poll_make_room(cx))?;
        }
        let room = BUFFER_BYTES_MAX - self.buffer.len();
        let count = bytes.len().min(room);
        if self.buffer.len() + count > BUFFER_BYTES_KEPT {
            // In one step: doubling would copy a large response again.
            self.buffer.reserve_exact(room);
        }
        self.buffer.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    /// Writes at once when nothing is likely to join; else marks the buffer as due and asks for another turn.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() || self.due {
            return Poll::Ready(Ok(()));
        }
        self.due = true;
        if self.activity.in_flight().have_met() {
            self.busy_flushes = BUSY_FLUSHES;
        }
        if self.busy_flushes == 0 && self.buffer.len() < FRAME_BYTES {
            self.turn.has_come.store(true, Ordering::Release);
            // A socket that accepts no more has registered the task; its next turn continues writing.
            if let Poll::Ready(result) = self.poll_drain(cx) {
                return Poll::Ready(result);
            }
        } else {
            self.busy_flushes = self.busy_flushes.saturating_sub(1);
            self.turn.ask(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    /// Not vectored: HTTP/2 then copies responses of up to a kilobyte itself and calls less often.
    fn is_write_vectored(&self) -> bool {
        false
    }
}

#[cfg(test)]
#[path = "coalesce_tests.rs"]
mod tests;
