//! Tests that coalescing preserves all bytes in order, with one write per poll.

use super::*;
use crate::limits::Limits;
use crate::metrics::Metrics;
use crate::transport::connection_table::{ConnectionClass, ConnectionTable};
use crate::transport::reset_pause::PAUSE_MIN;
use futures_util::FutureExt as _;
use proptest::prelude::*;
use std::task::Waker;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

/// A fake socket with a configurable write capacity and no input.
#[derive(Debug, Default)]
struct FakeSocket {
    taken: Vec<u8>,
    /// Remaining write capacity in bytes.
    room: usize,
    writes: usize,
    is_shut_down: bool,
}

impl AsyncRead for FakeSocket {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for FakeSocket {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        assert!(!self.is_shut_down, "nothing is written after the end");
        let count = bytes.len().min(self.room);
        if count == 0 {
            return Poll::Pending;
        }
        self.room -= count;
        self.writes += 1;
        self.taken.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_shut_down = true;
        Poll::Ready(Ok(()))
    }
}

type Transport = Coalesced<FakeSocket>;

fn transport(room: usize) -> Transport {
    let socket = FakeSocket {
        room,
        ..FakeSocket::default()
    };
    Coalesced::new(socket, Activity::default())
}

fn write(transport: &mut Transport, bytes: &[u8]) -> Poll<io::Result<usize>> {
    Pin::new(transport).poll_write(&mut Context::from_waker(Waker::noop()), bytes)
}

fn flush(transport: &mut Transport) -> Poll<io::Result<()>> {
    Pin::new(transport).poll_flush(&mut Context::from_waker(Waker::noop()))
}

/// Simulates the start of a poll of the connection's task.
fn turn(transport: &mut Transport) {
    let mut nothing = [0; 1];
    let mut into = ReadBuf::new(&mut nothing);
    let read = Pin::new(transport).poll_read(&mut Context::from_waker(Waker::noop()), &mut into);
    assert!(
        read.is_pending(),
        "there is nothing to read, and the socket does not fail"
    );
}

fn shut_down(transport: &mut Transport) -> Poll<io::Result<()>> {
    Pin::new(transport).poll_shutdown(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn responses_of_one_poll_are_coalesced() {
    let mut transport = transport(usize::MAX);
    drop((
        transport.activity.in_flight().begin(),
        transport.activity.in_flight().begin(),
    ));
    for _ in 0..16 {
        assert!(matches!(write(&mut transport, &[7; 300]), Poll::Ready(Ok(300))));
        assert!(flush(&mut transport).is_ready());
    }
    assert_eq!(transport.io.writes, 0);
    turn(&mut transport);
    assert_eq!((transport.io.writes, transport.io.taken.len()), (1, 4800));
    turn(&mut transport);
    assert_eq!(transport.io.writes, 1, "nothing is due any more");
}

#[test]
fn single_response_is_written_immediately() {
    let mut transport = transport(usize::MAX);
    drop(transport.activity.in_flight().begin());
    assert!(write(&mut transport, b"an answer").is_ready());
    assert!(flush(&mut transport).is_ready());
    assert_eq!(transport.io.taken, b"an answer");
}

#[test]
fn frames_of_large_response_are_coalesced() {
    let mut transport = transport(usize::MAX);
    for _ in 0..4 * BUFFER_BYTES_MAX / FRAME_BYTES {
        assert!(write(&mut transport, &[7; FRAME_BYTES]).is_ready());
        assert!(flush(&mut transport).is_ready());
    }
    turn(&mut transport);
    assert_eq!(
        (transport.io.writes, transport.io.taken.len()),
        (4, 4 * BUFFER_BYTES_MAX)
    );
}

#[test]
fn connection_stays_busy_after_concurrent_requests() {
    let mut transport = transport(usize::MAX);
    drop((
        transport.activity.in_flight().begin(),
        transport.activity.in_flight().begin(),
    ));
    for flushes in 1..=BUSY_FLUSHES + 1 {
        let writes = transport.io.writes;
        assert!(write(&mut transport, b"an answer").is_ready());
        assert!(flush(&mut transport).is_ready());
        assert_eq!(
            transport.io.writes > writes,
            flushes > BUSY_FLUSHES,
            "flush {flushes}"
        );
        turn(&mut transport);
    }
}

#[test]
fn blocked_response_is_written_later() {
    let mut transport = transport(2);
    assert!(write(&mut transport, b"an answer").is_ready());
    assert!(flush(&mut transport).is_ready());
    transport.io.room = usize::MAX;
    turn(&mut transport);
    assert_eq!(transport.io.taken, b"an answer");
}

#[test]
fn unflushed_data_stays_buffered() {
    let mut transport = transport(usize::MAX);
    assert!(write(&mut transport, b"half a frame").is_ready());
    turn(&mut transport);
    assert_eq!(transport.io.writes, 0);
}

#[test]
fn full_socket_blocks_writer_at_buffer_limit() {
    let mut transport = transport(0);
    let block = vec![1; 100_000];
    let mut accepted = 0;
    while let Poll::Ready(Ok(count)) = write(&mut transport, &block) {
        accepted += count;
    }
    assert_eq!(accepted, BUFFER_BYTES_MAX);
    transport.io.room = 1000;
    assert!(
        write(&mut transport, &block).is_pending(),
        "it wants the socket to take all of it first"
    );
    transport.io.room = usize::MAX;
    assert!(write(&mut transport, &block).is_ready());
}

#[test]
fn shutdown_flushes_buffer() {
    let mut transport = transport(3);
    assert!(write(&mut transport, b"the last words").is_ready());
    assert!(shut_down(&mut transport).is_pending());
    transport.io.room = usize::MAX;
    assert!(shut_down(&mut transport).is_ready());
    assert_eq!(transport.io.taken, b"the last words");
}

#[test]
fn large_buffer_is_released() {
    let mut transport = transport(usize::MAX);
    assert!(write(&mut transport, &[0; 200_000]).is_ready());
    assert!(flush(&mut transport).is_ready());
    turn(&mut transport);
    assert!(transport.buffer.capacity() <= BUFFER_BYTES_KEPT);
}

/// Operations on a transport.
#[derive(Clone, Debug)]
enum TransportOp {
    Write(usize),
    Flush,
    Turn,
    Room(usize),
    Begin,
    End,
}

fn step() -> impl Strategy<Value = TransportOp> {
    prop_oneof![
        (1usize..90_000).prop_map(TransportOp::Write),
        Just(TransportOp::Flush),
        Just(TransportOp::Turn),
        (0usize..120_000).prop_map(TransportOp::Room),
        Just(TransportOp::Begin),
        Just(TransportOp::End),
    ]
}

proptest! {
    #[test]
    fn order_and_buffer_limit_are_preserved(steps in proptest::collection::vec(step(), 0..60)) {
        let mut transport = transport(0);
        let (mut sent, mut others) = (Vec::new(), Vec::new());
        for step in steps {
            match step {
                TransportOp::Write(len) => {
                    let bytes: Vec<u8> = (sent.len()..sent.len() + len).map(|at| (at % 251) as u8).collect();
                    if let Poll::Ready(Ok(count)) = write(&mut transport, &bytes) {
                        sent.extend_from_slice(&bytes[..count]);
                    }
                }
                TransportOp::Flush => prop_assert!(flush(&mut transport).is_ready()),
                TransportOp::Turn => turn(&mut transport),
                TransportOp::Room(room) => transport.io.room = room,
                TransportOp::Begin => others.push(transport.activity.in_flight().begin()),
                TransportOp::End => drop(others.pop()),
            }
            prop_assert!(transport.buffer.len() <= BUFFER_BYTES_MAX);
            prop_assert!(sent.starts_with(&transport.io.taken));
        }
        transport.io.room = usize::MAX;
        if flush(&mut transport).is_ready() {
            turn(&mut transport);
        }
        prop_assert_eq!(&transport.io.taken, &sent, "a flush and a turn bring everything out");
    }
}

/// This bounds h2's memory for small frames, and for streams that are reset before they are accepted.
#[tokio::test(start_paused = true)]
async fn one_poll_reads_a_bounded_number_of_frames() {
    for (kind, frames_max) in [(0, 1024), (3, RESETS_AT_ONCE)] {
        let frame = [0, 0, 4, kind, 0, 0, 0, 0, 1, 0, 0, 0, 8];
        let sent = [PREFACE, &frame.repeat(5000)].concat();
        let (mut client, socket) = tokio::io::duplex(sent.len());
        client.write_all(&sent).await.unwrap();
        drop(client);
        let (mut connection, mut received) = (Coalesced::new(socket, Activity::default()), Vec::new());
        assert!(connection.detect_http2().await.unwrap());
        for _ in 0..10 {
            assert!(connection.read_to_end(&mut received).now_or_never().is_none());
        }
        assert!(received.len() <= PREFACE.len() + frames_max * frame.len());
        tokio::time::sleep(Duration::from_millis(1)).await;
        connection.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, sent);
    }
}

#[tokio::test(start_paused = true)]
async fn early_cancellations_pause_their_connection_only_beyond_the_allowance() {
    let table = ConnectionTable::new(&Limits::default(), &Metrics::default());
    for (count, pauses) in [(10_000, 0), (10_000, 0), (10_000, 1), (0, 0)] {
        let slot = table.enter(ConnectionClass::Clients, None).unwrap();
        (0..count).for_each(|_| slot.activity().note_early_cancellation());
        let (mut connection, begun) = (
            Coalesced::new(tokio::io::empty(), slot.activity().clone()),
            Instant::now(),
        );
        assert_eq!(connection.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(begun.elapsed(), pauses * PAUSE_MIN);
    }
}
