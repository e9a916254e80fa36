//! Replaces an `:authority` that the HTTP/2 library would reject, before the library reads it.
//!
//! gRPC's C library (Python, Ruby, PHP, C++) sends all hosts of a target as the authority, such as
//! `10.0.0.1:2379,10.0.0.2:2379`. etcd serves such requests. h2 resets every stream whose authority cannot be part of a
//! URI, and has no setting for that. All other bytes, and all of HTTP/1, pass unchanged.

mod fields;
mod frames;

pub(crate) use fields::is_placeholder;

use bytes::{Buf, BytesMut};
use frames::{FrameScanner, ScanAction};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A client connection whose incoming bytes are filtered.
pub(super) struct AuthorityFilter<IO> {
    io: IO,
    scanner: FrameScanner,
    /// Filtered bytes that the library has not read yet. The connection is read only while this is empty.
    output: BytesMut,
    /// The start of a frame header or of a header block, which follows `output`. The scanner bounds its size.
    incomplete: Vec<u8>,
}

impl<IO> AuthorityFilter<IO> {
    /// Wraps a connection from which nothing has been read. `header_bytes_max` is the library's limit on a header list.
    pub(super) fn new(io: IO, header_bytes_max: usize) -> Self {
        Self {
            io,
            scanner: FrameScanner::new(header_bytes_max),
            output: BytesMut::new(),
            incomplete: Vec::new(),
        }
    }

    /// Filters the bytes of one read. Returns the length of the unchanged prefix, which is usually the whole input. The
    /// remaining bytes are moved to `output` and `incomplete`.
    fn filter(&mut self, read: &[u8]) -> usize {
        let mut joined = std::mem::take(&mut self.incomplete);
        let is_joined = !joined.is_empty();
        if is_joined {
            joined.extend_from_slice(read);
        }
        let mut rest = if is_joined { &joined } else { read };
        let mut in_place = 0;
        while !rest.is_empty() {
            let len = match self.scanner.step(rest) {
                ScanAction::Incomplete => break,
                ScanAction::Keep(len) if !is_joined && self.output.is_empty() => {
                    in_place += len;
                    len
                }
                ScanAction::Keep(len) => {
                    self.output.extend_from_slice(&rest[..len]);
                    len
                }
                ScanAction::Replace { len, frames } => {
                    self.output.extend_from_slice(&frames);
                    len
                }
            };
            rest = &rest[len..];
        }
        // A block that arrives byte by byte must not be copied for each of them.
        let is_unscanned = is_joined && rest.len() == joined.len();
        self.incomplete = if is_unscanned { joined } else { rest.to_vec() };
        in_place
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for AuthorityFilter<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = into.filled().len();
        while self.output.is_empty() {
            ready!(Pin::new(&mut self.io).poll_read(cx, into))?;
            let read = &into.filled()[start..];
            if read.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let in_place = self.filter(read);
            into.set_filled(start + in_place);
            if in_place > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let len = self.output.len().min(into.remaining());
        into.put_slice(&self.output[..len]);
        self.output.advance(len);
        if self.output.is_empty() {
            // Idle connections keep no buffer.
            self.output = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for AuthorityFilter<IO> {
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

#[cfg(test)]
mod test_client;
#[cfg(test)]
mod tests;
