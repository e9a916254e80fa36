//! Distributes requests round-robin across healthy endpoints, as etcd's client does.

use std::time::Duration;

use super::dialer::{Dialer, Probe, is_unauthenticated};
use super::requests::Request;
use crate::engine::connection::CallEvent;
use crate::engine::method::Method;
use crate::engine::socket::Socket;
use crate::target::TargetCluster;

/// Maximum in-flight requests per connection. Others go to another endpoint or wait, which counts as latency.
const IN_FLIGHT_MAX: usize = 1024;
/// Response timeout, after which the connection is closed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between checks for timed-out requests.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One connection to each endpoint.
pub struct ConnectionPool {
    endpoints: Vec<Endpoint>,
    last_used: usize,
    message_bytes_max: usize,
    next_timeout_check: Duration,
    finished: Vec<CallEvent>,
}

struct Endpoint {
    dialer: Dialer,
    socket: Option<Socket>,
    /// Why the connection is about to be closed.
    failure: Option<String>,
    /// The request in each slot of the connection, and when it was sent.
    in_flight: Vec<Option<(Request, Duration)>>,
    free_slots: Vec<usize>,
}

impl ConnectionPool {
    /// Creates a disconnected pool. Call `reconnect` to open the connections.
    pub fn new(endpoints_count: usize, message_bytes_max: usize) -> Self {
        let endpoint = |_| Endpoint {
            dialer: Dialer::new(Probe::Write, IN_FLIGHT_MAX),
            socket: None,
            failure: None,
            in_flight: vec![None; IN_FLIGHT_MAX],
            free_slots: (0..IN_FLIGHT_MAX).collect(),
        };
        Self {
            endpoints: (0..endpoints_count).map(endpoint).collect(),
            last_used: 0,
            message_bytes_max,
            next_timeout_check: Duration::ZERO,
            finished: Vec::new(),
        }
    }

    /// The socket of each endpoint, in order; `None` while it is disconnected.
    pub fn sockets(&self) -> impl Iterator<Item = Option<&Socket>> {
        self.endpoints.iter().map(|endpoint| endpoint.socket.as_ref())
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        self.endpoints
            .iter()
            .all(|endpoint| endpoint.free_slots.len() == IN_FLIGHT_MAX)
    }

    /// Opens the missing connections, and collects connection errors.
    pub fn reconnect(&mut self, target: &TargetCluster, failures: &mut Vec<String>) {
        let all = self.endpoints.iter_mut().zip(&target.addresses);
        for (endpoint, address) in all.filter(|(endpoint, _)| endpoint.socket.is_none()) {
            match endpoint.dialer.poll(address, target.token()) {
                Some(Ok(socket)) => endpoint.socket = Some(socket),
                Some(Err(reason)) => failures.push(reason),
                None => {}
            }
        }
    }

    /// The next endpoint that can take a request now.
    pub fn available(&mut self) -> Option<usize> {
        let count = self.endpoints.len();
        (1..=count)
            .map(|step| (self.last_used + step) % count)
            .find(|at| {
                let Endpoint {
                    socket,
                    failure,
                    free_slots,
                    ..
                } = &mut self.endpoints[*at];
                let can_start = |socket: &mut Socket| socket.connection().can_start(self.message_bytes_max);
                failure.is_none() && !free_slots.is_empty() && socket.as_mut().is_some_and(can_start)
            })
    }

    /// Queues a request on the endpoint that `available` has returned.
    pub fn send(&mut self, at: usize, request: Request, method: Method, message: &[u8], now: Duration) {
        self.last_used = at;
        let endpoint = &mut self.endpoints[at];
        let slot = endpoint.free_slots.pop().expect("the endpoint is available");
        endpoint.in_flight[slot] = Some((request, now));
        let socket = endpoint.socket.as_mut().expect("the endpoint is available");
        socket.connection().start(slot, method, message);
    }

    /// Writes the queued requests. Closes the failed connections, and passes their requests to `lose`.
    pub fn flush(&mut self, now: Duration, mut lose: impl FnMut(Request, &str)) {
        let checks_timeouts = now >= self.next_timeout_check;
        if checks_timeouts {
            self.next_timeout_check = now + TIMEOUT_CHECK_INTERVAL;
        }
        for endpoint in &mut self.endpoints {
            if let Some(Err(error)) = endpoint.socket.as_mut().map(Socket::write) {
                endpoint.failure.get_or_insert(error.to_string());
            }
            if checks_timeouts
                && endpoint
                    .in_flight
                    .iter()
                    .flatten()
                    .any(|(_, sent)| *sent + RESPONSE_TIMEOUT < now)
            {
                endpoint.failure = Some("timed out waiting for a response".to_owned());
            }
            if let Some(reason) = endpoint.failure.take() {
                endpoint.socket = None;
                endpoint.free_slots = (0..IN_FLIGHT_MAX).collect();
                for (request, _) in endpoint.in_flight.iter_mut().filter_map(Option::take) {
                    lose(request, &reason);
                }
            }
        }
    }

    /// Reads from an endpoint, and passes each finished request to `finish` with its response or failure.
    pub fn read(&mut self, at: usize, mut finish: impl FnMut(Request, Result<&[u8], &str>)) {
        let endpoint = &mut self.endpoints[at];
        let (Some(socket), None) = (&mut endpoint.socket, &endpoint.failure) else {
            return;
        };
        endpoint.failure = socket.read().err().map(|error| error.to_string());
        socket.connection().take_finished(&mut self.finished);
        for CallEvent {
            client: slot,
            failure,
        } in self.finished.drain(..)
        {
            let (request, _) = endpoint.in_flight[slot].take().expect("a call finishes once");
            endpoint.free_slots.push(slot);
            finish(
                request,
                failure
                    .as_deref()
                    .map_or(Ok(socket.connection().answer(slot)), Err),
            );
            // A connection keeps the token that it was opened with.
            if failure.as_deref().is_some_and(is_unauthenticated) {
                endpoint.failure = failure;
            }
        }
    }
}
