//! Delays the close of an HTTP/2 connection at shutdown until the client has closed it.
//!
//! An HTTP/2 client sends frames such as WINDOW_UPDATE while it reads its last responses. If they reach a closed
//! socket, the kernel resets the connection and discards the response bytes that it has not delivered yet.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Maximum time to wait for the client to close the connection. After that the socket is closed anyway.
const LINGER_MAX: Duration = Duration::from_millis(500);

/// A connection whose `poll_shutdown` can wait for the client's end of file, discarding its input.
pub(super) struct LingeringStream<IO> {
    io: IO,
    is_enabled: Arc<AtomicBool>,
    /// Set once the write side is shut down.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<IO> LingeringStream<IO> {
    /// Lingers only if `is_enabled` is set by the time of the shutdown.
    pub(super) fn new(io: IO, is_enabled: Arc<AtomicBool>) -> Self {
        Self {
            io,
            is_enabled,
            deadline: None,
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for LingeringStream<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, into)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringStream<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.deadline.is_none() {
            ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
            if !this.is_enabled.load(Ordering::Relaxed) {
                return Poll::Ready(Ok(()));
            }
        }
        let deadline = this.deadline.get_or_insert_with(|| Box::pin(sleep(LINGER_MAX)));
        let mut discarded = [0; 4096];
        while deadline.as_mut().poll(cx).is_pending() {
            let mut input = ReadBuf::new(&mut discarded);
            let result = ready!(Pin::new(&mut this.io).poll_read(cx, &mut input));
            // An error also means that the client is gone.
            if result.is_err() || input.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::task::JoinHandle;
    use tokio::time::Instant;

    /// Returns a client that has read the end of file, and the task that closes the server's side.
    async fn closing(is_enabled: bool) -> (DuplexStream, JoinHandle<()>) {
        let (mut client, server) = duplex(16);
        let mut server = LingeringStream::new(server, Arc::new(is_enabled.into()));
        let closed = tokio::spawn(async move { server.shutdown().await.unwrap() });
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        (client, closed)
    }

    #[tokio::test(start_paused = true)]
    async fn late_input_is_discarded_until_client_closes() {
        let start = Instant::now();
        let (mut client, closed) = closing(true).await;
        client.write_all(&[0; 1000]).await.unwrap();
        drop(client);
        closed.await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);

        let (mut client, _) = closing(false).await;
        assert!(client.write_all(&[0; 1000]).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_keeps_sending_does_not_extend_deadline() {
        let start = Instant::now();
        let (mut client, _) = closing(true).await;
        while client.write_all(&[0]).await.is_ok() {
            assert!(start.elapsed() <= 2 * LINGER_MAX);
            sleep(LINGER_MAX / 10).await;
        }
        assert!(start.elapsed() >= LINGER_MAX);
    }
}
