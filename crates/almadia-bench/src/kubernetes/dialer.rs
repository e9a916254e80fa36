//! Opens and probes a connection in the background, so that the load never waits.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use almadia_client::global::Address;
use almadia_proto::internal::ServerError;

use super::objects::PREFIX;
use crate::engine::socket::{Socket, wait};
use crate::message;

/// Probe timeout, after which the member is retried later.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const REDIAL_PAUSE: Duration = Duration::from_millis(200);

/// The request that must succeed before a connection is used.
#[derive(Clone, Copy, Debug)]
pub enum Probe {
    /// A linearizable read.
    Read,
    /// A transaction that could write, but changes nothing.
    Write,
}

/// Makes one connection attempt at a time.
pub struct Dialer {
    probe: Probe,
    streams_count: usize,
    attempt: Option<JoinHandle<Result<Socket, String>>>,
    next_attempt: Instant,
}

impl Dialer {
    /// Creates a dialer for connections that carry up to `streams_count` concurrent calls.
    pub fn new(probe: Probe, streams_count: usize) -> Self {
        Self {
            probe,
            streams_count,
            attempt: None,
            next_attempt: Instant::now(),
        }
    }

    /// Starts an attempt if none is running, and returns the result of one that has ended.
    pub fn poll(&mut self, address: &Address, token: Option<&str>) -> Option<Result<Socket, String>> {
        if let Some(attempt) = self.attempt.take_if(|attempt| attempt.is_finished()) {
            self.next_attempt = Instant::now() + REDIAL_PAUSE;
            return attempt.join().ok();
        }
        if self.attempt.is_none() && Instant::now() >= self.next_attempt {
            let (address, token) = (address.clone(), token.map(str::to_owned));
            let (probe, streams_count) = (self.probe, self.streams_count);
            match std::thread::Builder::new()
                .spawn(move || dial(&address, token.as_deref(), probe, streams_count))
            {
                Ok(attempt) => self.attempt = Some(attempt),
                Err(error) => return Some(Err(format!("cannot start a thread: {error}"))),
            }
        }
        None
    }
}

/// Whether the server has rejected the token, as it does after the token has expired.
pub fn is_unauthenticated(failure: &str) -> bool {
    ServerError::InvalidToken.matches(failure)
}

fn dial(
    address: &Address,
    token: Option<&str>,
    probe: Probe,
    streams_count: usize,
) -> Result<Socket, String> {
    let mut socket = Socket::connect(address, streams_count).map_err(|error| error.to_string())?;
    socket.connection().set_token(token);
    let mut request = Vec::new();
    let method = match probe {
        Probe::Read => {
            message::range(
                &mut request,
                &message::Range {
                    key: PREFIX,
                    ..message::Range::default()
                },
            );
            message::RANGE
        }
        Probe::Write => {
            message::guarded_delete(&mut request, PREFIX, 0);
            message::TXN
        }
    };
    socket.connection().start(0, method, &request);
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut finished = Vec::new();
    while let Some(remaining) = deadline.checked_duration_since(Instant::now()) {
        socket.write().map_err(|error| error.to_string())?;
        wait([Some(&socket)].into_iter(), remaining);
        socket.read().map_err(|error| error.to_string())?;
        socket.connection().take_finished(&mut finished);
        if let Some(response) = finished.pop() {
            // Otherwise a watch would take the probe's response for its first message.
            socket.connection().take_messages(0, |_| {});
            return response.failure.map_or(Ok(socket), Err);
        }
    }
    Err(format!(
        "{} did not respond within {PROBE_TIMEOUT:?}",
        address.authority
    ))
}
