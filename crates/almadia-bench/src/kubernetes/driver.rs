//! Runs the load on one thread, sending due requests and handling responses.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::Output;
use almadia_client::output::StdoutState;
use almadia_proto::internal::ServerError;

use super::check::WatchCheck;
use super::dialer::is_unauthenticated;
use super::measurements::{CompletionStatus, Measurements};
use super::pool::ConnectionPool;
use super::requests::{Request, RequestOperation, RequestOutcome, StorageClient};
use super::schedule::Schedule;
use super::setup::ListResult;
use super::watch::ApiServerWatch;
use super::{KubernetesArguments, report};
use crate::engine::socket::wait;
use crate::target::TargetCluster;

/// The thread wakes once per tick instead of once per message, which saves most system calls. A request is sent, and its
/// response is read, up to one tick late.
const TICK: Duration = Duration::from_millis(1);
/// Maximum reads per socket and tick, so that a watch that is catching up does not delay requests.
const READS_MAX: usize = 4;
/// Timeout for establishing the initial connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time that a request may wait to be sent before it is dropped.
pub const BACKLOG_MAX: Duration = Duration::from_secs(10);
/// Time after a request's scheduled start at which retries stop and it counts as failed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Maximum number of pending retries. New requests are paused at this limit.
const RETRIES_MAX: usize = 1024;
/// Time allowed after the last response for watchers to receive the remaining events before the check fails.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum time between two logins.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);
/// Maximum message size, excluding the pod value.
const MESSAGE_OVERHEAD_BYTES: usize = 1024;

/// The connections and the state of a run.
pub struct LoadDriver<'a> {
    arguments: &'a KubernetesArguments,
    target: &'a mut TargetCluster,
    foreground: &'a Foreground,
    next_login: Duration,
    first_stamp: u64,
    schedule: Schedule<'a>,
    pool: ConnectionPool,
    watches: Vec<ApiServerWatch>,
    progress: RunState<'a>,
    message: Vec<u8>,
}

/// The run state that is updated by responses.
struct RunState<'a> {
    storage: StorageClient<'a>,
    /// Requests awaiting a retry, each with its earliest retry time.
    retries: VecDeque<(Request, Duration)>,
    measurements: Measurements,
    check: WatchCheck,
}

impl<'a> LoadDriver<'a> {
    /// Waits until all watches and at least one endpoint are connected.
    pub fn connect(
        arguments: &'a KubernetesArguments,
        target: &'a mut TargetCluster,
        foreground: &'a Foreground,
        listing: &ListResult,
    ) -> Result<Self, CommandError> {
        let first_stamp = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(1, |since| since.as_nanos() as u64);
        let watchers_count = usize::from(arguments.api_servers);
        let mut driver = Self {
            arguments,
            pool: ConnectionPool::new(
                target.addresses.len(),
                arguments.pod_bytes as usize + MESSAGE_OVERHEAD_BYTES,
            ),
            target,
            foreground,
            next_login: Duration::ZERO,
            first_stamp,
            schedule: Schedule::new(arguments, first_stamp),
            watches: (0..watchers_count).map(ApiServerWatch::new).collect(),
            progress: RunState {
                storage: StorageClient::new(arguments, listing.cache.clone(), listing.revision, first_stamp),
                retries: VecDeque::new(),
                measurements: Measurements::new(),
                check: WatchCheck::new(watchers_count, listing.revision, listing.objects_count),
            },
            message: Vec::new(),
        };
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut reason = "timed out".to_owned();
        while driver.pool.available().is_none() || driver.watches.iter().any(|watch| watch.socket().is_none())
        {
            if Instant::now() > deadline {
                return Err(CommandError::failed(format!("cannot start the load: {reason}")));
            }
            std::thread::sleep(TICK);
            reason = driver.reconnect(Duration::ZERO).unwrap_or(reason);
        }
        Ok(driver)
    }

    /// Runs until all requests have completed and the watchers have caught up, printing per-interval statistics.
    pub fn run(mut self, output: Output) -> Result<(Measurements, WatchCheck), CommandError> {
        let start = Instant::now();
        let mut interval_end = self.arguments.interval;
        let mut idle_since = None;
        loop {
            let tick_start = start.elapsed();
            self.reconnect(tick_start);
            self.give_up(tick_start);
            self.send(tick_start);
            self.flush(tick_start);
            self.read(start);

            let now = start.elapsed();
            let RunState {
                retries,
                measurements,
                check,
                ..
            } = &mut self.progress;
            if idle_since.is_none()
                && self.schedule.due().is_none()
                && retries.is_empty()
                && self.pool.is_idle()
            {
                idle_since = Some(now);
                measurements.end_writes(now);
            }
            let is_over =
                idle_since.is_some_and(|since| check.backlog_max() == 0 || now > since + CATCH_UP_TIMEOUT);
            // The last interval includes the wait for the last responses.
            if is_over || (now >= interval_end && interval_end < self.arguments.duration) {
                while interval_end <= now {
                    interval_end += self.arguments.interval;
                }
                let backlog = now.saturating_sub(self.schedule.due().unwrap_or(now));
                if report::print_interval(output, &measurements.end_interval(now), backlog, check)?
                    == StdoutState::Gone
                {
                    return Err(CommandError::failed(
                        "stopped, because standard output was closed",
                    ));
                }
            }
            if is_over {
                return Ok((self.progress.measurements, self.progress.check));
            }
            std::thread::sleep((tick_start + TICK).saturating_sub(start.elapsed()));
        }
    }

    /// Opens the missing connections, and returns the reason if an attempt has failed.
    fn reconnect(&mut self, now: Duration) -> Option<String> {
        let mut failures = Vec::new();
        self.pool.reconnect(self.target, &mut failures);
        for watch in &mut self.watches {
            watch.reconnect(self.target, &self.progress.check, now, &mut failures);
        }
        if now >= self.next_login && failures.iter().any(|reason| is_unauthenticated(reason)) {
            self.next_login = now + LOGIN_PAUSE;
            if let Err(error) = self.foreground.block_on(self.target.log_in()) {
                self.progress.measurements.record_error(&error.to_string());
            }
        }
        failures.pop()
    }

    fn give_up(&mut self, now: Duration) {
        let RunState {
            retries,
            measurements,
            ..
        } = &mut self.progress;
        while let Some(request) = now
            .checked_sub(BACKLOG_MAX)
            .and_then(|time| self.schedule.pop(time))
        {
            measurements.record_request(request.kind(), CompletionStatus::Dropped, request.due, now);
        }
        retries.retain(|(request, _)| {
            let has_expired = now > request.due + RETRY_TIMEOUT;
            if has_expired {
                measurements.record_request(request.kind(), CompletionStatus::Failed, request.due, now);
            }
            !has_expired
        });
    }

    fn send(&mut self, now: Duration) {
        while let Some(endpoint) = self.pool.available()
            && let Some(mut request) = self.next_request(now)
        {
            self.message.clear();
            match self.progress.storage.encode(&mut request, &mut self.message) {
                Some(method) => self.pool.send(endpoint, request, method, &self.message, now),
                None => self.progress.retries.push_back((request, now + TICK)),
            }
        }
    }

    fn next_request(&mut self, now: Duration) -> Option<Request> {
        let RunState {
            storage,
            retries,
            check,
            ..
        } = &mut self.progress;
        // Before the retries, which may be waiting for a new lease.
        if self.schedule.due().is_some()
            && let Some(request) = storage.maintenance(now, check.acknowledged_revision())
        {
            return Some(request);
        }
        if retries.front().is_some_and(|(_, time)| *time <= now) {
            return retries.pop_front().map(|(request, _)| request);
        }
        if retries.len() >= RETRIES_MAX {
            return None;
        }
        self.schedule.pop(now)
    }

    fn flush(&mut self, now: Duration) {
        self.pool.flush(now, |request, reason| {
            self.progress.handle(request, Err(reason), now)
        });
        for watch in &mut self.watches {
            watch.flush(&self.progress.check, now, &mut self.progress.measurements);
        }
    }

    fn read(&mut self, start: Instant) {
        let progress = &mut self.progress;
        for _ in 0..READS_MAX {
            let sockets = self
                .pool
                .sockets()
                .chain(self.watches.iter().map(ApiServerWatch::socket));
            let readable = wait(sockets, Duration::ZERO);
            if readable.is_empty() {
                return;
            }
            for at in readable {
                let now = start.elapsed();
                match at.checked_sub(self.target.addresses.len()) {
                    None => self
                        .pool
                        .read(at, |request, response| progress.handle(request, response, now)),
                    Some(at) => self.watches[at].read(
                        &mut progress.check,
                        self.first_stamp,
                        now,
                        &mut progress.measurements,
                    ),
                }
            }
        }
    }
}

impl RunState<'_> {
    fn handle(&mut self, mut request: Request, response: Result<&[u8], &str>, now: Duration) {
        match response.map(|response| self.storage.interpret(&mut request, response)) {
            Ok(RequestOutcome::Written {
                revision,
                fingerprint,
            }) => self.check.acknowledge(revision, fingerprint),
            Ok(RequestOutcome::Done) => {}
            Ok(RequestOutcome::Conflict) => {
                self.measurements.record_conflict();
                self.retries.push_front((request, now));
                return;
            }
            // An earlier attempt, or the cluster itself, has compacted the revision.
            Err(reason)
                if matches!(request.action, RequestOperation::Compact { .. })
                    && ServerError::Compacted.matches(reason) => {}
            Err(reason) => {
                self.measurements.record_error(reason);
                self.retries.push_back((request, now + RETRY_PAUSE));
                return;
            }
        }
        self.measurements
            .record_request(request.kind(), CompletionStatus::Succeeded, request.due, now);
    }
}
