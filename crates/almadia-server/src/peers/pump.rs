//! Forwards frames between a connection and a pipe until either is closed.
//!
//! Each connection has one task, which reads and writes concurrently. Queued frames are batched into one write. A full
//! pipe suspends reading, which applies backpressure to the peer. Frame contents are never logged.

use super::duplicates::{self, VerdictReceiver};
use super::frame::{FrameError, FrameReader, put_header};
use super::offload::Offload;
use super::socket::{PeerStream, RemoteAddress};
use super::{PeerIsolation, STALL_MAX};
use crate::metrics::ConnectionGuard;
use crate::transport::Socket;
use almadia_command::MemberId;
use almadia_consensus::{Lane, PIPE_FRAMES_MAX, Pipe};
use bytes::{Buf, Bytes};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tracing::{debug, warn};

/// Maximum number of bytes per write.
const WRITE_BYTES_MAX: usize = 256 * 1024;

/// Frames of at least this size are written directly instead of being copied.
const COPY_BYTES_MAX: usize = 32 * 1024;

/// Writes of at least this size leave the Raft thread. They take several times as long as the two thread switches.
const OFFLOAD_BYTES_MIN: usize = 64 * 1024;

/// Queue capacity in each direction of a snapshot connection. The sender blocks when the queue is full, which is the
/// only limit on the number of 512 KiB chunks in memory.
const SNAPSHOT_FRAMES_MAX: usize = 4;

/// A resource held for the lifetime of a connection, such as an inbound connection's permit.
pub(super) type ConnectionResource = Box<dyn std::any::Any + Send>;

/// Signals that a connection must close because its peer is isolated or is a duplicate.
pub(super) struct IsolationWatch {
    pub(super) cuts: watch::Receiver<PeerIsolation>,
    pub(super) peer: MemberId,
    pub(super) verdict: Option<VerdictReceiver>,
}

impl IsolationWatch {
    /// Waits until the member is isolated from this peer.
    async fn begun(mut self) {
        if self.cuts.wait_for(|cut| cut.is_from(self.peer)).await.is_err() {
            // The sender is gone: no isolation can follow.
            std::future::pending().await
        }
    }
}

/// The frames to write, and the means to write them on another thread.
struct Outgoing {
    queue: mpsc::Receiver<Bytes>,
    offload: Offload,
}

/// Creates the pipe for an established connection. The connection closes when the pipe is dropped, the peer
/// disconnects, or the member is isolated from the peer.
pub(super) fn start(
    stream: PeerStream,
    peer: RemoteAddress,
    lane: Lane,
    mut cut: IsolationWatch,
    counted: ConnectionGuard,
    ballast: ConnectionResource,
) -> Pipe {
    let frames_max = match lane {
        Lane::Snapshot => SNAPSHOT_FRAMES_MAX,
        _ => PIPE_FRAMES_MAX,
    };
    let (send, outgoing) = mpsc::channel(frames_max);
    let (incoming, receive) = mpsc::channel(frames_max);
    let offload = Offload::default();
    tokio::spawn(offload.clone().run(async move {
        let (_ballast, outgoing) = (ballast, Outgoing { queue: outgoing, offload });
        tokio::select! {
            biased;
            () = duplicates::exposed(cut.verdict.take()) => debug!(%peer, "closed the connection to a duplicate member"),
            () = cut.begun() => debug!(%peer, "peer connection closed by fault injection"),
            end = run(stream, outgoing, incoming, &counted) => report(end, &peer),
        }
    }));
    Pipe { send, receive }
}

fn report(end: Result<(), FrameError>, peer: &RemoteAddress) {
    match end {
        Ok(()) => debug!(%peer, "peer connection closed"),
        Err(error) if error.is_garbage() => {
            warn!(%peer, %error, "received invalid data from peer; closed the connection")
        }
        Err(error) => debug!(%peer, %error, "peer connection failed"),
    }
}

/// Runs the read and write halves of a connection. Only TLS connections need a lock between the halves.
async fn run(
    stream: PeerStream,
    outgoing: Outgoing,
    incoming: mpsc::Sender<Bytes>,
    counted: &ConnectionGuard,
) -> Result<(), FrameError> {
    match stream {
        PeerStream::Plain(Socket::Tcp(mut stream)) => {
            let (read_half, write_half) = stream.split();
            move_frames(read_half, write_half, outgoing, incoming, counted).await
        }
        PeerStream::Plain(Socket::Unix(mut stream)) => {
            let (read_half, write_half) = stream.split();
            move_frames(read_half, write_half, outgoing, incoming, counted).await
        }
        PeerStream::Accepted(stream) => {
            let (read_half, write_half) = tokio::io::split(*stream);
            move_frames(read_half, write_half, outgoing, incoming, counted).await
        }
        PeerStream::Dialed(stream) => {
            let (read_half, write_half) = tokio::io::split(*stream);
            move_frames(read_half, write_half, outgoing, incoming, counted).await
        }
    }
}

async fn move_frames(
    read_half: impl AsyncRead + Unpin,
    write_half: impl AsyncWrite + Unpin,
    outgoing: Outgoing,
    incoming: mpsc::Sender<Bytes>,
    counted: &ConnectionGuard,
) -> Result<(), FrameError> {
    let (wanted, gone) = (incoming.clone(), Notify::new());
    let reading = read_frames(read_half, incoming, counted);
    let writing = write_frames(write_half, outgoing, &gone, counted);
    tokio::pin!(reading, writing);
    tokio::select! {
        end = &mut reading => {
            end?;
            // The other side is gone: our sender learns it, and the queued frames are still written.
            gone.notify_one();
            drop(wanted);
            Ok(writing.await?)
        }
        end = &mut writing => {
            end?;
            // Our sender is gone and the other side knows it; frames from there still arrive, as long as a task receives them.
            tokio::select! {
                end = reading => end,
                () = wanted.closed() => Ok(()),
            }
        }
    }
}

/// Reads frames until the peer closes the stream. Frames are discarded if the receiver was dropped.
async fn read_frames(
    reader: impl AsyncRead + Unpin,
    incoming: mpsc::Sender<Bytes>,
    counted: &ConnectionGuard,
) -> Result<(), FrameError> {
    let mut reader = FrameReader::new(reader);
    while let Some(frame) = reader.next().await? {
        counted.note_received(frame.len());
        let _ = incoming.send(frame).await;
    }
    Ok(())
}

/// Writes frames until the sender is dropped or the peer disconnects, then drains the queue and shuts down the writer.
async fn write_frames(
    mut writer: impl AsyncWrite + Unpin,
    mut outgoing: Outgoing,
    gone: &Notify,
    counted: &ConnectionGuard,
) -> io::Result<()> {
    let mut frames = Vec::new();
    let mut buffer = Vec::new();
    loop {
        tokio::select! {
            biased;
            count = outgoing.queue.recv_many(&mut frames, PIPE_FRAMES_MAX) => {
                if count == 0 {
                    break;
                }
            }
            () = gone.notified() => outgoing.queue.close(),
        }
        let bytes = frames.iter().map(Bytes::len).sum();
        if bytes >= OFFLOAD_BYTES_MIN {
            outgoing.offload.leave_thread().await;
        }
        write_batch(&mut writer, &mut frames, &mut buffer).await?;
        counted.note_sent(bytes);
    }
    timeout(STALL_MAX, writer.shutdown()).await?
}

/// Writes frames with as few system calls as possible.
async fn write_batch(
    writer: &mut (impl AsyncWrite + Unpin),
    frames: &mut Vec<Bytes>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    for frame in frames.drain(..) {
        if let Err(error) = put_header(buffer, &frame) {
            tracing::error!(%error, "failed to send a message to a peer; closing the connection");
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
        if frame.len() > COPY_BYTES_MAX {
            flush(writer, buffer, &frame).await?;
            continue;
        }
        buffer.extend_from_slice(&frame);
        if buffer.len() >= WRITE_BYTES_MAX {
            flush(writer, buffer, &[]).await?;
        }
    }
    flush(writer, buffer, &[]).await?;
    // TLS buffers the bytes that the socket did not take at once; on a plain connection this does nothing.
    timeout(STALL_MAX, writer.flush()).await?
}

/// Empties `buffer`, and writes `tail` with the same system call.
async fn flush(writer: &mut (impl AsyncWrite + Unpin), buffer: &mut Vec<u8>, tail: &[u8]) -> io::Result<()> {
    timeout(
        STALL_MAX,
        writer.write_all_buf(&mut Buf::chain(&buffer[..], tail)),
    )
    .await??;
    buffer.clear();
    Ok(())
}
