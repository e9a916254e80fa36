//! Reads many open streams in one thread.
//!
//! Lost connections are not reopened, because missed messages cannot be recovered. The subscriber reports the loss.
//! This module does not parse messages.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::connection::CallEvent;
use super::method::Method;
use super::socket::{Socket, SocketError, wait};
use almadia_client::global::Address;

pub use crate::released::subscription::run;

/// Maximum sleep, which bounds how late `is_over` is checked.
const SLEEP_MAX: Duration = Duration::from_millis(20);

/// Handles the messages of the streams.
pub trait Subscriber {
    /// Returns the initial messages to send on a stream.
    fn open(&mut self, stream: usize) -> Vec<Vec<u8>>;
    /// Handles a received message.
    fn message(&mut self, stream: usize, message: &[u8], now: Instant);
    /// Handles the end of a stream.
    fn ended(&mut self, stream: usize, reason: &str);
    /// Returns true to stop reading. Called after each event loop iteration.
    fn is_over(&mut self, now: Instant) -> bool;
}

/// Opens `streams` streams of `method`, round-robin across `connections`, and reads them until the subscriber stops.
pub(crate) fn run_as(
    token: Option<&str>,
    connections: &[Address],
    streams: usize,
    method: Method,
    subscriber: &mut dyn Subscriber,
) {
    assert!(!connections.is_empty(), "streams need a connection");
    let count = connections.len();
    let mut lines: Vec<SubscriptionConnection> = (0..count)
        .map(|at| SubscriptionConnection::new(at, count, streams, subscriber))
        .collect();
    for (line, address) in lines.iter_mut().zip(connections) {
        match Socket::connect(address, line.streams.len()) {
            Ok(socket) => line.socket.insert(socket).connection().set_token(token),
            Err(error) => line.lose(&error, subscriber),
        }
    }
    let mut finished = Vec::new();
    while !subscriber.is_over(Instant::now()) {
        for line in &mut lines {
            line.write(method, subscriber);
        }
        if lines.iter().all(|line| line.socket.is_none()) {
            std::thread::sleep(SLEEP_MAX);
            continue;
        }
        for at in wait(lines.iter().map(|line| line.socket.as_ref()), SLEEP_MAX) {
            lines[at].read(&mut finished, subscriber);
        }
    }
}

/// A connection and its streams.
struct SubscriptionConnection {
    socket: Option<Socket>,
    /// The index by which the subscriber identifies each stream.
    streams: Vec<usize>,
    /// Queued messages, each with the index of its stream.
    unsent: VecDeque<(usize, Vec<u8>)>,
}

impl SubscriptionConnection {
    fn new(at: usize, count: usize, streams: usize, subscriber: &mut dyn Subscriber) -> Self {
        let streams: Vec<usize> = (at..streams).step_by(count).collect();
        let mut unsent = VecDeque::new();
        for (place, stream) in streams.iter().enumerate() {
            let messages = subscriber.open(*stream);
            unsent.extend(messages.into_iter().map(|message| (place, message)));
        }
        Self {
            socket: None,
            streams,
            unsent,
        }
    }

    fn write(&mut self, method: Method, subscriber: &mut dyn Subscriber) {
        let Some(socket) = &mut self.socket else { return };
        while let Some((place, message)) = self.unsent.front() {
            if !socket.connection().can_start(message.len()) {
                break;
            }
            socket.connection().start(*place, method, message);
            self.unsent.pop_front();
        }
        if let Err(error) = socket.write() {
            self.lose(&error, subscriber);
        }
    }

    fn read(&mut self, finished: &mut Vec<CallEvent>, subscriber: &mut dyn Subscriber) {
        let Some(socket) = &mut self.socket else { return };
        let outcome = socket.read();
        let now = Instant::now();
        socket.connection().take_finished(finished);
        for CallEvent { client, failure } in finished.drain(..) {
            let stream = self.streams[client];
            socket
                .connection()
                .take_messages(client, |message| subscriber.message(stream, message, now));
            if let Some(reason) = failure {
                subscriber.ended(stream, &reason);
            }
        }
        if let Err(error) = outcome {
            self.lose(&error, subscriber);
        }
    }

    fn lose(&mut self, error: &SocketError, subscriber: &mut dyn Subscriber) {
        self.socket = None;
        let reason = error.to_string();
        for stream in &self.streams {
            subscriber.ended(*stream, &reason);
        }
    }
}
