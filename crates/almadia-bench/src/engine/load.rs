//! Runs calls against servers and counts the responses.
//!
//! In closed-loop mode, each client sends its next call when the previous one completes. At a fixed rate, latency is
//! measured from each call's scheduled time, to avoid coordinated omission. The `Workload` generates the calls.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::connection::CallEvent;
use super::method::Method;
use super::socket::{Socket, SocketError, wait};
use crate::workload::values::SplitMix64;
use almadia_client::global::Address;

pub use crate::released::load::run;

#[doc(hidden)]
pub use self::ResponseClass as Verdict;

/// Maximum time to wait for outstanding responses after the run ends.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// Delay before reconnecting a lost connection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum sleep, which bounds how late the end of a run is detected.
const SLEEP_MAX: Duration = Duration::from_millis(20);
/// Maximum recorded latency. Longer ones are clamped.
const LATENCY_NS_MAX: u64 = 120_000_000_000;
/// Maximum number of distinct error messages. Further ones are counted as "other".
const FAILURE_KINDS_MAX: usize = 32;

/// The classification of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseClass {
    /// A successful operation, which is included in the results.
    Counted,
    /// A setup call, which is not counted.
    Prepared,
    /// An invalid response, which a healthy server would not send.
    Wrong(&'static str),
}

/// Generates the clients' calls. All clients on a thread share one instance.
pub trait Workload: Send {
    /// Appends the next message of `client` to `message` and returns its method. Latency is measured from `began`.
    /// Returns `None` when there are no more calls.
    fn request(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> Option<Method>;
    /// Checks the response to the last request of `client`.
    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass;
    /// Returns the maximum request size.
    fn message_bytes_max(&self) -> usize;
}

/// The measurement window of a run.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The start of the window. Calls that begin earlier are not measured.
    pub from: Instant,
    /// The deadline for starting calls. With `None`, the run lasts until the workload is exhausted.
    pub until: Option<Instant>,
}

/// The load parameters for one thread.
pub struct Plan {
    /// The address of each connection.
    pub connections: Vec<Address>,
    /// Number of clients, which are assigned to connections round-robin.
    pub clients: usize,
    /// Calls per second, or `None` for closed-loop load.
    pub rate: Option<f64>,
    /// The measurement window.
    pub window: Window,
    /// Whether to record the start and end time of each call.
    pub keep_calls: bool,
}

/// The result of a run.
pub struct Load {
    /// Number of operations completed within the window.
    pub operations: u64,
    /// Latencies in nanoseconds of the operations that began within the window.
    pub latencies_ns: Histogram<u64>,
    /// Failed calls by reason.
    pub failures: BTreeMap<String, u64>,
    /// Calls with an unknown outcome, within the window or not.
    pub uncertain: u64,
    /// Start and end time of each successful call, if requested.
    pub calls: Vec<(Instant, Instant)>,
}

impl Load {
    /// An empty result.
    pub fn empty() -> Self {
        let latencies_ns = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("the bounds are valid");
        Self {
            operations: 0,
            latencies_ns,
            failures: BTreeMap::new(),
            uncertain: 0,
            calls: Vec::new(),
        }
    }

    /// Merges the result of another thread or slice.
    pub fn add(&mut self, other: &Load) {
        self.operations += other.operations;
        self.uncertain += other.uncertain;
        self.latencies_ns
            .add(&other.latencies_ns)
            .expect("the bounds are the same");
        self.calls.extend_from_slice(&other.calls);
        for (reason, count) in &other.failures {
            self.note_failure(reason, *count);
        }
    }

    /// Returns the total number of failed calls.
    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    /// Records failed calls under the given reason. Does nothing if the count is 0.
    pub fn note_failure(&mut self, reason: &str, count: u64) {
        if count == 0 {
            return;
        }
        let is_known = self.failures.contains_key(reason) || self.failures.len() < FAILURE_KINDS_MAX;
        *self
            .failures
            .entry(if is_known { reason } else { "other" }.to_owned())
            .or_default() += count;
    }
}

/// How the calls of a fixed rate are distributed over time.
#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
pub(crate) enum ArrivalDistribution {
    /// At equal intervals.
    #[default]
    Even,
    /// At random intervals, like those of many independent clients.
    Poisson,
}

/// Runs `plan` on this thread, with the auth token in every call.
pub(crate) fn run_as(token: Option<&str>, plan: &Plan, workload: &mut dyn Workload) -> Load {
    LoadRunner::new(token, plan, workload).run()
}

/// Like [`run_as`], with the given arrival distribution. `seed` determines the random inter-arrival times.
pub(crate) fn run_with_arrivals(
    token: Option<&str>,
    plan: &Plan,
    workload: &mut dyn Workload,
    arrivals: ArrivalDistribution,
    seed: u64,
) -> Load {
    let poisson = matches!(arrivals, ArrivalDistribution::Poisson).then_some(SplitMix64(seed));
    LoadRunner {
        poisson,
        ..LoadRunner::new(token, plan, workload)
    }
    .run()
}

/// A connection and its clients.
struct LoadConnection {
    address: Address,
    socket: Option<Socket>,
    reconnect_at: Instant,
    /// Idle clients, with the time at which each became idle.
    free: VecDeque<(usize, Instant)>,
    /// The actual or scheduled start time of each client's call.
    began: Vec<Instant>,
}

struct LoadRunner<'a> {
    token: Option<&'a str>,
    plan: &'a Plan,
    workload: &'a mut dyn Workload,
    links: Vec<LoadConnection>,
    /// The next call's scheduled time and the interval between calls, in fixed-rate mode.
    due: Instant,
    interval: Duration,
    /// The RNG for Poisson arrivals.
    poisson: Option<SplitMix64>,
    next_link: usize,
    is_exhausted: bool,
    message: Vec<u8>,
    finished: Vec<CallEvent>,
    load: Load,
}

impl<'a> LoadRunner<'a> {
    fn new(token: Option<&'a str>, plan: &'a Plan, workload: &'a mut dyn Workload) -> Self {
        assert!(!plan.connections.is_empty(), "a run needs a connection");
        let now = Instant::now();
        let mut links: Vec<LoadConnection> = plan
            .connections
            .iter()
            .map(|address| LoadConnection::new(address, now))
            .collect();
        let links_count = links.len();
        for client in 0..plan.clients {
            let link = &mut links[client % links_count];
            link.free.push_back((client / links_count, now));
            link.began.push(now);
        }
        Self {
            token,
            plan,
            workload,
            links,
            due: now,
            interval: plan
                .rate
                .map_or(Duration::ZERO, |rate| Duration::from_secs_f64(1.0 / rate)),
            poisson: None,
            next_link: 0,
            is_exhausted: false,
            message: Vec::new(),
            finished: Vec::new(),
            load: Load::empty(),
        }
    }

    fn run(mut self) -> Load {
        let drain_until = self.plan.window.until.map(|until| until + DRAIN_MAX);
        loop {
            let now = Instant::now();
            self.reconnect(now);
            if !self.is_over(now) {
                self.issue(now);
            }
            self.write();
            let outstanding = self.links.iter().map(LoadConnection::outstanding).sum::<usize>();
            if outstanding == 0 && self.is_over(now) {
                break;
            }
            if drain_until.is_some_and(|until| now >= until) {
                self.load.note_failure(
                    "timed out waiting for a response",
                    outstanding as u64 + self.not_begun(),
                );
                self.load.uncertain += outstanding as u64;
                break;
            }
            self.wait(now);
        }
        self.load
    }

    /// Returns true if no more calls will start. At a fixed rate, calls scheduled within the window are still sent
    /// after it ends, because omitting them would make a slow server look faster.
    fn is_over(&self, now: Instant) -> bool {
        let is_past = |until| now >= until && (self.plan.rate.is_none() || self.due >= until);
        self.is_exhausted || self.plan.window.until.is_some_and(is_past)
    }

    /// Returns the number of overdue calls that have not started, in fixed-rate mode.
    fn not_begun(&self) -> u64 {
        let late = self
            .plan
            .window
            .until
            .map_or(Duration::ZERO, |until| until.saturating_duration_since(self.due));
        late.as_nanos().checked_div(self.interval.as_nanos()).unwrap_or(0) as u64
    }

    /// Starts all calls that are ready.
    fn issue(&mut self, now: Instant) {
        if self.plan.rate.is_some() {
            let until = self.plan.window.until;
            while self.due <= now && !self.is_exhausted && until.is_none_or(|until| self.due < until) {
                let Some(link) = self.next_free_link() else { return };
                let due = self.due;
                self.begin(link, due);
                self.due += self
                    .interval
                    .mul_f64(self.poisson.as_mut().map_or(1.0, SplitMix64::exponential));
            }
            return;
        }
        for link in 0..self.links.len() {
            while !self.is_exhausted && self.links[link].can_begin(self.workload.message_bytes_max()) {
                let since = self.links[link].free.front().expect("can_begin").1;
                self.begin(link, since);
            }
        }
    }

    fn next_free_link(&mut self) -> Option<usize> {
        let bytes_max = self.workload.message_bytes_max();
        let count = self.links.len();
        let link = (0..count).map(|step| (self.next_link + step) % count);
        let found = link
            .into_iter()
            .find(|link| self.links[*link].can_begin(bytes_max))?;
        self.next_link = (found + 1) % count;
        Some(found)
    }

    fn begin(&mut self, at: usize, began: Instant) {
        let count = self.links.len();
        let link = &mut self.links[at];
        let (client, _) = *link.free.front().expect("can_begin");
        self.message.clear();
        let request = self
            .workload
            .request(client * count + at, began, &mut self.message);
        let Some(method) = request else {
            self.is_exhausted = true;
            return;
        };
        link.free.pop_front();
        link.began[client] = began;
        let socket = link.socket.as_mut().expect("can_begin");
        socket.connection().start(client, method, &self.message);
    }

    fn write(&mut self) {
        for at in 0..self.links.len() {
            let Some(socket) = &mut self.links[at].socket else {
                continue;
            };
            if let Err(error) = socket.write() {
                self.lose(at, &error);
            }
        }
    }

    /// Sleeps until bytes arrive or a call is due, then handles what has arrived.
    fn wait(&mut self, now: Instant) {
        let mut sleep = SLEEP_MAX;
        if self.plan.rate.is_some() && self.due > now {
            sleep = sleep.min(self.due - now);
        }
        let ready = wait(self.links.iter().map(|link| link.socket.as_ref()), sleep);
        let now = Instant::now();
        for at in ready {
            self.read(at, now);
        }
    }

    fn read(&mut self, at: usize, now: Instant) {
        let Some(socket) = &mut self.links[at].socket else {
            return;
        };
        let outcome = socket.read();
        socket.connection().take_finished(&mut self.finished);
        let mut all = std::mem::take(&mut self.finished);
        for finished in all.drain(..) {
            self.note(at, &finished, now);
        }
        self.finished = all;
        if let Err(error) = outcome {
            self.lose(at, &error);
        }
    }

    fn note(&mut self, at: usize, finished: &CallEvent, now: Instant) {
        let count = self.links.len();
        let link = &mut self.links[at];
        link.free.push_back((finished.client, now));
        let began = link.began[finished.client];
        let is_counted = began >= self.plan.window.from;
        if let Some(failure) = &finished.failure {
            self.load.uncertain += 1;
            if is_counted {
                self.load.note_failure(failure, 1);
            }
            return;
        }
        let socket = link.socket.as_mut().expect("an answer came from it");
        let answer = socket.connection().answer(finished.client);
        match self.workload.answer(finished.client * count + at, answer) {
            ResponseClass::Counted => self.count(began, now),
            ResponseClass::Prepared => {}
            ResponseClass::Wrong(reason) => self.load.note_failure(reason, u64::from(is_counted)),
        }
    }

    fn count(&mut self, began: Instant, now: Instant) {
        let window = self.plan.window;
        if now >= window.from && window.until.is_none_or(|until| now < until) {
            self.load.operations += 1;
        }
        if began >= window.from {
            self.load
                .latencies_ns
                .saturating_record((now - began).as_nanos() as u64);
        }
        if self.plan.keep_calls {
            self.load.calls.push((began, now));
        }
    }

    /// Closes a connection and fails its outstanding calls.
    fn lose(&mut self, at: usize, error: &SocketError) {
        let now = Instant::now();
        let link = &mut self.links[at];
        let Some(mut socket) = link.socket.take() else {
            return;
        };
        let waiting: Vec<usize> = socket.connection().waiting_clients().collect();
        self.load.note_failure(&error.to_string(), waiting.len() as u64);
        self.load.uncertain += waiting.len() as u64;
        link.free.extend(waiting.into_iter().map(|client| (client, now)));
        link.reconnect_at = now + RECONNECT_PAUSE;
    }

    fn reconnect(&mut self, now: Instant) {
        for link in &mut self.links {
            if link.socket.is_some() || now < link.reconnect_at {
                continue;
            }
            match Socket::connect(&link.address, link.began.len()) {
                Ok(socket) => link.socket.insert(socket).connection().set_token(self.token),
                Err(error) => {
                    self.load.note_failure(&error.to_string(), 1);
                    link.reconnect_at = now + RECONNECT_PAUSE;
                }
            }
        }
    }
}

impl LoadConnection {
    fn new(address: &Address, now: Instant) -> Self {
        Self {
            address: address.clone(),
            socket: None,
            reconnect_at: now,
            free: VecDeque::new(),
            began: Vec::new(),
        }
    }

    fn outstanding(&self) -> usize {
        self.began.len() - self.free.len()
    }

    fn can_begin(&mut self, message_bytes: usize) -> bool {
        !self.free.is_empty()
            && self
                .socket
                .as_mut()
                .is_some_and(|socket| socket.connection().can_start(message_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_merge_and_failure_kinds_are_bounded() {
        let mut sum = Load::empty();
        for number in 0..100 {
            let mut part = Load::empty();
            part.operations = 2;
            part.latencies_ns.saturating_record(1_000);
            part.note_failure(&format!("reason {number}"), 3);
            sum.add(&part);
        }
        assert_eq!(
            (sum.operations, sum.latencies_ns.len(), sum.failed()),
            (200, 100, 300)
        );
        assert_eq!(sum.failures.len(), FAILURE_KINDS_MAX + 1);
    }
}
