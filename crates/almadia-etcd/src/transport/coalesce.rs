//! Coalesces a connection's writes into one system call per poll of its task.
//!
//! HTTP/2 writes and flushes each larger response separately, which costs one system call per response. [`Coalesced`]
//! buffers the bytes instead. A flush only marks them as due and schedules a wake-up after all other ready tasks, which
//! are mostly requests on the same connection whose responses are added to the buffer. The next poll of the connection
//! starts with a read, which writes the buffer in one call. If the connection has had no concurrent requests recently,
//! a flush writes immediately so that a sequential client is not delayed. A full frame is the exception, because the
//! rest of a large response follows it.
//!
//! Writes never wait for a timer, but reads do during a flood of cancellations. While the socket is writable, bytes
//! are buffered for at most one poll. At [`BUFFER_BYTES_MAX`], a write goes to the socket immediately, and blocks if
//! the socket is full. Shutdown flushes the buffer first.

use crate::metrics::Limit;
use crate::transport::activity::{Activity, PREFACE};
use crate::transport::frame_scanner::{HeaderScanner, ScannedFrame};
use crate::transport::http2::limit_of_sent;
use crate::transport::request_kind;
use crate::transport::reset_pause::{RESETS_AT_ONCE, ResetThrottle};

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

/// Maximum number of buffered bytes before a write goes to the socket. It fits the responses of one poll, and bounds
/// the memory used by hundreds of stalled clients.
pub const BUFFER_BYTES_MAX: usize = 256 * 1024;

/// Maximum capacity retained by a drained buffer, so that formerly busy connections release their memory.
const BUFFER_BYTES_KEPT: usize = 32 * 1024;

/// The default maximum HTTP/2 frame size. The library flushes after each frame, even in the middle of a response.
const FRAME_BYTES: usize = 16 * 1024;

/// Number of bytes read after which a connection yields to its request tasks. HTTP/2 would otherwise buffer a whole
/// receive window before any request is counted against the memory budget.
const READ_BYTES_PER_TURN: usize = 256 * 1024;

/// What a frame adds to the bytes of a turn. h2 thus buffers at most 1024 DATA frames of unfinished requests, and each
/// turn's resets are charged before more are read.
const DATA_COST_BYTES: usize = 256;
const RESET_COST_BYTES: usize = READ_BYTES_PER_TURN / RESETS_AT_ONCE;

/// Number of flushes for which a connection is considered busy after it had concurrent requests.
const BUSY_FLUSHES: u32 = 64;

/// A transport that coalesces writes. See the module documentation.
#[derive(Debug)]
pub struct Coalesced<IO> {
    io: IO,
    /// Bytes read from the socket but not yet delivered, because of protocol detection or the end of a turn.
    unread: BytesMut,
    /// Bytes read since the task last yielded for [`READ_BYTES_PER_TURN`].
    read_bytes: usize,
    /// Set between two turns of reading.
    next_read: Option<Arc<TurnWaker>>,
    buffer: Vec<u8>,
    /// Bytes at the front of `buffer` that have already been written to the socket.
    written: usize,
    /// Whether a flush is pending.
    due: bool,
    turn: Arc<TurnWaker>,
    activity: Activity,
    /// Number of flushes remaining until the connection is no longer considered busy.
    busy_flushes: u32,
    /// Both are set once the connection is known to be HTTP/2.
    incoming: Option<HeaderScanner>,
    outgoing: Option<HeaderScanner>,
    reset_pause: ResetThrottle,
}

/// Wakes the connection's task after the runtime has run the tasks that are ready.
#[derive(Debug, Default)]
struct TurnWaker {
    has_come: AtomicBool,
    task: Mutex<Option<Waker>>,
}

impl Wake for TurnWaker {
    fn wake(self: Arc<Self>) {
        self.has_come.store(true, Ordering::Release);
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl TurnWaker {
    /// Schedules a wake-up of the current task, with `has_come` set, after all other ready tasks have run.
    ///
    /// Polling tokio's yield future once achieves this without notifying another worker thread, which would cost a
    /// system call. Outside a tokio runtime, the task is woken immediately.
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
    /// Wraps a transport and records its traffic in `activity`.
    pub fn new(io: IO, activity: Activity) -> Self {
        Self {
            io,
            unread: BytesMut::new(),
            read_bytes: 0,
            next_read: None,
            buffer: Vec::new(),
            written: 0,
            due: false,
            turn: Arc::default(),
            busy_flushes: 0,
            incoming: None,
            outgoing: None,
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

    /// Reads ahead until the protocol is known, and returns whether it is HTTP/2. Call it before any read or write.
    pub(super) async fn detect_http2(&mut self) -> io::Result<bool> {
        while !self.unread.starts_with(PREFACE) {
            if !PREFACE.starts_with(&self.unread) || self.io.read_buf(&mut self.unread).await? == 0 {
                return Ok(false);
            }
        }
        self.incoming = Some(HeaderScanner::after(PREFACE.len()));
        self.outgoing = Some(HeaderScanner::after(0));
        Ok(true)
    }

    /// Polls until the connection may read. After a full turn, the task must really have yielded: h2 reads again for
    /// each stream that it accepts.
    fn poll_read_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.read_bytes >= READ_BYTES_PER_TURN {
            self.read_bytes = 0;
            self.next_read.insert(Arc::default()).ask(cx);
            return Poll::Pending;
        }
        self.next_read
            .take_if(|turn| turn.has_come.load(Ordering::Acquire));
        if self.next_read.is_some() {
            return Poll::Pending;
        }
        ready!(self.reset_pause.poll_allowed(cx));
        if self.reset_pause.note(self.activity.take_excess_resets()) {
            self.activity.note_limit(Limit::TotalCancellations);
        }
        self.reset_pause.poll_allowed(cx)
    }

    /// Charges the frames in `read` to the current turn, and returns the bytes that must wait for the next one.
    fn charge_frames<'a>(&mut self, mut read: &'a [u8]) -> &'a [u8] {
        let Some(scanner) = &mut self.incoming else {
            return &[];
        };
        while self.read_bytes < READ_BYTES_PER_TURN
            && let Some(frame) = scanner.scan(&mut read)
        {
            self.read_bytes += match frame {
                ScannedFrame::Data => DATA_COST_BYTES,
                ScannedFrame::Reset(_) => RESET_COST_BYTES,
                ScannedFrame::GoAway(..) | ScannedFrame::Malformed => 0,
            };
        }
        read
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
    /// Writes until the buffer is empty or the socket would block, in which case the task is woken once it is writable.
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

    /// Reports the streams and connections that h2 ends by itself.
    fn note_sent_errors(&mut self, mut sent: &[u8]) {
        while let Some(frame) = self.outgoing.as_mut().and_then(|scanner| scanner.scan(&mut sent)) {
            if let Some(limit) = limit_of_sent(frame) {
                self.activity.note_limit(limit);
            }
        }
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
        ready!(self.poll_read_turn(cx));
        let before = into.filled().len();
        ready!(self.poll_io(cx, into))?;
        let later = self.charge_frames(&into.filled()[before..]);
        if !later.is_empty() {
            let rest = std::mem::replace(&mut self.unread, later.into());
            self.unread.extend_from_slice(&rest);
            into.set_filled(into.filled().len() - later.len());
        }
        self.activity.note_read(&into.filled()[before..]);
        self.read_bytes += into.filled().len() - before;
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
        self.note_sent_errors(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    /// Writes immediately if no further responses are expected. Otherwise defers the flush to the next poll.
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

    /// Returns false, so that HTTP/2 copies responses of up to 1 KiB into its own buffer and issues fewer writes.
    fn is_write_vectored(&self) -> bool {
        false
    }
}

#[cfg(test)]
#[path = "coalesce_tests.rs"]
mod tests;
