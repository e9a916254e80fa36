//! Keeps the watch of one API server open, and resumes it after a failure.
//!
//! A watch moves back to its preferred endpoint once that recovers, to keep the load balanced after a restart.

use std::time::Duration;

use super::check::WatchCheck;
use super::dialer::{Dialer, Probe};
use super::measurements::Measurements;
use super::objects::{PREFIX, PREFIX_END, stamp_of};
use crate::engine::socket::Socket;
use crate::message;
use crate::target::TargetCluster;

/// Time without data after which a watch with outstanding events is reopened.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A watch on all objects, over a dedicated connection.
pub struct ApiServerWatch {
    number: usize,
    socket: Option<Socket>,
    is_at_home: bool,
    home_dialer: Dialer,
    /// The fallback endpoint and its dialer, used while the preferred endpoint is down.
    fallback: Option<(usize, Dialer)>,
    /// When the watch last received data or had no backlog.
    progress_at: Duration,
}

impl ApiServerWatch {
    /// Creates an unopened watch. `number` selects its preferred endpoint and its watcher index in the check.
    pub fn new(number: usize) -> Self {
        Self {
            number,
            socket: None,
            is_at_home: false,
            home_dialer: Dialer::new(Probe::Read, 1),
            fallback: None,
            progress_at: Duration::ZERO,
        }
    }

    /// Returns the socket, or `None` while the watch is closed.
    pub fn socket(&self) -> Option<&Socket> {
        self.socket.as_ref()
    }

    /// Opens or moves the watch if necessary, and collects connection errors.
    pub fn reconnect(
        &mut self,
        target: &TargetCluster,
        check: &WatchCheck,
        now: Duration,
        failures: &mut Vec<String>,
    ) {
        let Some(mut socket) = self.dial(target, failures) else {
            return;
        };
        let watch = message::Watch {
            key: PREFIX,
            end: PREFIX_END,
            start_revision: check.next_revision(self.number),
            progress_notify: true,
            prev_kv: true,
        };
        let mut request = Vec::new();
        message::watch(&mut request, &watch);
        self.fallback = None;
        self.progress_at = now;
        self.socket = socket.connection().can_start(request.len()).then(|| {
            socket.connection().start(0, message::WATCH, &request);
            socket
        });
    }

    /// Writes queued data, and closes the watch if it has stalled.
    pub fn flush(&mut self, check: &WatchCheck, now: Duration, measurements: &mut Measurements) {
        let Some(socket) = &mut self.socket else { return };
        if check.backlog(self.number) == 0 {
            self.progress_at = now;
        }
        if let Err(error) = socket.write() {
            self.close(&error.to_string(), measurements);
        } else if now > self.progress_at + STALL_TIMEOUT {
            self.close("timed out waiting for events", measurements);
        }
    }

    /// Checks the received events and records their lag. `first_stamp` is the start time of the load.
    pub fn read(
        &mut self,
        check: &mut WatchCheck,
        first_stamp: u64,
        now: Duration,
        measurements: &mut Measurements,
    ) {
        let Some(socket) = &mut self.socket else { return };
        self.progress_at = now;
        let mut failure = socket.read().err().map(|error| error.to_string());
        socket.connection().take_messages(0, |response| {
            let changes = message::changes(response).inspect(|change| {
                let due = stamp_of(change.pair.value)
                    .checked_sub(first_stamp)
                    .map(Duration::from_nanos);
                measurements.record_event(due.and_then(|due| now.checked_sub(due)));
            });
            check.receive(self.number, changes);
            let answer = message::watch_answer(response);
            if answer.compact_revision != 0 {
                check.overtake(self.number, answer.compact_revision);
                failure = Some("compacted".to_owned());
            } else if answer.is_canceled {
                failure = Some(format!("canceled: {}", answer.cancel_reason.escape_ascii()));
            }
        });
        let mut finished = Vec::new();
        socket.connection().take_finished(&mut finished);
        if let Some(reason) = finished.into_iter().find_map(|call| call.failure).or(failure) {
            self.close(&reason, measurements);
        }
    }

    fn dial(&mut self, target: &TargetCluster, failures: &mut Vec<String>) -> Option<Socket> {
        if self.socket.is_some() && self.is_at_home {
            return None;
        }
        let address = |at: usize| &target.addresses[at % target.addresses.len()];
        match self.home_dialer.poll(address(self.number), target.token()) {
            Some(Ok(socket)) => {
                self.is_at_home = true;
                return Some(socket);
            }
            Some(Err(reason)) if self.socket.is_none() && self.fallback.is_none() => {
                failures.push(reason);
                self.fallback = Some((self.number + 1, Dialer::new(Probe::Read, 1)));
            }
            Some(Err(reason)) => failures.push(reason),
            None => {}
        }
        self.is_at_home = false;
        let (at, dialer) = self.fallback.as_mut()?;
        let outcome = dialer.poll(address(*at), target.token())?;
        *at += 1;
        outcome.map_err(|reason| failures.push(reason)).ok()
    }

    fn close(&mut self, reason: &str, measurements: &mut Measurements) {
        self.socket = None;
        measurements.record_error(&format!("watch: {reason}"));
    }
}
