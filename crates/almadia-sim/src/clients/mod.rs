//! Runs clients that read, write, watch, compact, hold leases, and retry on other members.
//!
//! There are only ten keys, because etcd's robustness tests found that few keys and frequent compaction expose bugs.

mod admin;
pub(crate) mod authentication;
pub mod call;
pub(crate) mod heavy;
mod holder;
mod hopper;
mod intruder;
mod locker;
mod quota_admin;
mod reader;
pub mod recorder;
mod retention_admin;
mod saver;
pub mod serve;
mod traffic;
mod watcher;

use crate::history::{Call, Outcome, PutRequest, Refusal, Request};
use crate::rng::{SeededRng, mix};
use crate::theme::RunProfile;
use crate::trace::Trace;
use crate::world::World;
use crate::world::directory::{Directory, ServingMember};
use crate::world::net::Net;
use recorder::Recorder;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

#[doc(hidden)]
pub use self::WorkloadConfig as Manner;

/// First client ID used for probes.
const PROBE_CLIENTS: u64 = 1 << 48;

/// The client workload of a run, generated from the seed.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadConfig {
    /// Number of clients that send mixed requests.
    pub callers: u64,
    /// Number of watch clients.
    pub watchers: u64,
    /// Maximum think time between a client's calls.
    pub think_ms_max: u64,
    /// Client request timeout.
    pub patience: Duration,
    /// Number of clients that each keep a lease alive.
    pub holders: u64,
    /// Number of clients that continuously read from one machine.
    pub readers: u64,
    /// Number of clients that contend for one lock.
    pub lockers: u64,
    /// Whether a client changes users and roles.
    pub has_admin: bool,
    /// Whether a client takes backups.
    pub has_saver: bool,
    /// Probability, per mille, that a write with an unknown outcome is retried.
    pub retries_per_mille: u64,
    /// Whether readers use linearizable reads.
    pub readers_confirm: bool,
    /// Probability, per mille, that a value is larger than an atomic disk write.
    pub large_per_mille: u64,
    /// Whether watchers request progress periodically and often start at the oldest revision.
    pub watchers_ask: bool,
    /// Whether transactions compare values, and compactions leave a long history.
    pub reads_back: bool,
}

impl WorkloadConfig {
    /// Generates a random workload.
    pub fn draw(rng: &mut SeededRng) -> Self {
        Self {
            callers: rng.between(4, 8),
            watchers: rng.between(2, 5),
            think_ms_max: *rng.pick(&[100, 300, 800, 1_500]),
            patience: Duration::from_millis(*rng.pick(&[500, 2_000, 6_000])),
            holders: 0,
            readers: 0,
            readers_confirm: false,
            lockers: *rng.pick(&[0, 0, 0, 3]),
            has_admin: rng.per_mille(350),
            has_saver: rng.per_mille(350),
            retries_per_mille: *rng.pick(&[0, 300, 800]),
            large_per_mille: *rng.pick(&[0, 0, 100]),
            watchers_ask: false,
            reads_back: false,
        }
    }

    /// Adjusts the workload for a theme.
    pub fn for_theme(mut self, theme: RunProfile) -> Self {
        match theme {
            RunProfile::Votes | RunProfile::SegmentRot => {}
            RunProfile::LogRot => self.think_ms_max = 100,
            RunProfile::Leases => {
                self.think_ms_max = 200;
                self.holders = 6;
                self.readers = 3;
                self.readers_confirm = true;
            }
            RunProfile::Watches => {
                self.think_ms_max = 200;
                self.watchers = 6;
                self.watchers_ask = true;
            }
            RunProfile::Eviction => {
                self.think_ms_max = 300;
                self.watchers = 8;
                self.watchers_ask = true;
                self.reads_back = true;
            }
            RunProfile::Restarts => {
                self.think_ms_max = 200;
                self.readers = 3;
            }
        }
        self
    }
}

/// State shared by all clients of a run.
#[derive(Clone)]
struct SharedClientState {
    directory: Directory,
    net: Net,
    recorder: Recorder,
    trace: Trace,
    base: Instant,
    machines: usize,
    manner: WorkloadConfig,
    has_quotas: bool,
    has_authentication: bool,
    /// The first unauthorized request that was served.
    breach: Arc<OnceLock<String>>,
    stops: Arc<AtomicBool>,
    /// The newest revision that any client has seen.
    newest: Arc<AtomicI64>,
    /// The newest compacted revision that any client has received.
    compacted: Arc<AtomicI64>,
    ids: Arc<AtomicU64>,
}

/// The clients of a run.
pub struct Clients {
    common: SharedClientState,
    tasks: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts the clients.
    pub fn start(world: &World, seed: u64, manner: WorkloadConfig) -> Self {
        let (runtime, base) = world.clients();
        let common = SharedClientState {
            directory: world.directory.clone(),
            net: world.net.clone(),
            recorder: Recorder::default(),
            trace: world.trace.clone(),
            base,
            machines: world.hosts.len(),
            manner,
            has_quotas: quota_admin::is_in_run(seed),
            has_authentication: authentication::is_in_run(seed),
            breach: Arc::default(),
            stops: Arc::default(),
            newest: Arc::new(AtomicI64::new(1)),
            compacted: Arc::default(),
            ids: Arc::new(AtomicU64::new(1)),
        };
        let callers = (0..manner.callers).map(|number| {
            let rng = SeededRng::new(seed, &format!("caller {number}"));
            runtime.spawn(traffic::call_on(common.clone(), number, rng))
        });
        let watchers = (0..manner.watchers).map(|number| {
            let rng = SeededRng::new(seed, &format!("watcher {number}"));
            runtime.spawn(watcher::watch_on(common.clone(), rng))
        });
        let holders = (0..manner.holders).map(|number| {
            let rng = SeededRng::new(seed, &format!("holder {number}"));
            runtime.spawn(holder::hold_on(common.clone(), number, rng))
        });
        let readers = (0..manner.readers).map(|number| {
            let rng = SeededRng::new(seed, &format!("reader {number}"));
            runtime.spawn(reader::read_on(common.clone(), number, rng))
        });
        let lockers = (0..manner.lockers).map(|number| {
            let rng = SeededRng::new(seed, &format!("locker {number}"));
            runtime.spawn(locker::lock_on(common.clone(), number, rng))
        });
        let mut tasks: Vec<_> = callers.chain(watchers).chain(holders).chain(readers).collect();
        tasks.extend(lockers);
        // With authentication, constant changes of users would make writes on slow disks fail as outdated.
        if common.has_authentication {
            tasks.push(runtime.spawn(intruder::run(common.clone(), SeededRng::new(seed, "intruder"))));
        } else if manner.has_admin {
            tasks.push(runtime.spawn(admin::administer(common.clone(), SeededRng::new(seed, "admin"))));
        }
        if common.has_quotas {
            let rng = SeededRng::new(seed, "quotas");
            tasks.push(runtime.spawn(quota_admin::administer(common.clone(), rng)));
        }
        if world.features.has_stress {
            tasks.push(runtime.spawn(heavy::hold_persistently(common.clone())));
        }
        if world.features.has_retention {
            let rng = SeededRng::new(seed, "retention");
            tasks.push(runtime.spawn(retention_admin::administer(common.clone(), rng)));
        }
        if crate::distance::SEEDS.contains(&seed) {
            tasks.push(runtime.spawn(hopper::hop_on(common.clone(), SeededRng::new(seed, "hopper"))));
        }
        if manner.has_saver {
            tasks.push(runtime.spawn(saver::save_on(common.clone(), SeededRng::new(seed, "saver"))));
        }
        Self { common, tasks }
    }

    /// Signals the clients to stop after their current calls.
    pub fn stop(&self) {
        self.common.stops.store(true, Ordering::Relaxed);
    }

    /// Returns whether all clients have finished.
    pub fn have_finished(&self) -> bool {
        self.tasks.iter().all(JoinHandle::is_finished)
    }

    /// Returns the client request timeout.
    pub fn patience(&self) -> Duration {
        self.common.manner.patience
    }

    /// Returns the first unauthorized request that was served, if any.
    pub(crate) fn breach(&self) -> Option<String> {
        self.common.breach.get().cloned()
    }

    /// Returns the recorder of client calls.
    pub fn recorder(&self) -> &Recorder {
        &self.common.recorder
    }

    /// Sends an additional request to one machine and records it in the history.
    pub fn ask(&self, world: &World, machine: usize, request: Request) -> JoinHandle<Outcome> {
        let common = self.common.clone();
        let (runtime, _) = world.clients();
        runtime.spawn(async move { common.call(u64::MAX >> 12, machine, request).await })
    }

    /// Sends a put to one machine under a new client ID.
    pub(crate) fn probe(&mut self, world: &World, machine: usize) {
        let (common, now_ms) = (self.common.clone(), world.now_ms());
        let put = PutRequest {
            key: "probe".into(),
            value: now_ms.to_string().into(),
            ..PutRequest::default()
        };
        let call = async move { drop(common.call(PROBE_CLIENTS + now_ms, machine, put).await) };
        self.tasks.push(world.clients().0.spawn(call));
    }
}

impl SharedClientState {
    fn now_us(&self) -> u64 {
        self.base.elapsed().as_micros() as u64
    }

    fn stops(&self) -> bool {
        self.stops.load(Ordering::Relaxed)
    }

    fn saw(&self, revision: i64) {
        self.newest.fetch_max(revision, Ordering::Relaxed);
    }

    fn newest(&self) -> i64 {
        self.newest.load(Ordering::Relaxed)
    }

    fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Relaxed)
    }

    /// Sends a command to one machine without recording it in the history. Its log entry is still checked.
    async fn beside(&self, machine: usize, mut command: almadia_command::Entry) {
        command.command.actor = self.has_authentication.then(authentication::root_actor);
        let invoked_us = self.now_us();
        sleep(self.net.client_delay()).await;
        let Some(entry) = self.directory.find(machine) else {
            return;
        };
        let ServingMember { member, process, .. } = entry;
        let asked = process.spawn(async move { serve::propose(&member, command).await });
        let answered = timeout(self.manner.patience, asked).await;
        sleep(self.net.client_delay()).await;
        let returned_us = self.now_us();
        self.trace.note(&[machine as u64, invoked_us, returned_us]);
        if let Ok(Ok(Some(applied))) = answered {
            self.recorder.applied(invoked_us, returned_us, applied);
        }
    }

    /// Sends a request to one machine, waits for the outcome and records the call.
    async fn call(&self, client: u64, machine: usize, request: impl Into<Request>) -> Outcome {
        let request = request.into();
        let invoked_us = self.now_us();
        sleep(self.net.client_delay()).await;
        let entry = self.directory.find(machine);
        let taken = entry.and_then(|entry| Some((entry.calls.begin()?, entry)));
        let (outcome, applied) = match taken {
            None => (
                Outcome::Refused(Refusal::Other("connection refused".to_owned())),
                None,
            ),
            Some((in_flight, entry)) => {
                let request = request.clone();
                let process = entry.process.clone();
                let user = self.has_authentication.then_some(authentication::ROOT);
                let served = process.spawn(async move {
                    let _in_flight = in_flight;
                    serve::serve_as(client, user, entry, request).await
                });
                match timeout(self.manner.patience, served).await {
                    Ok(Ok(answer)) => answer,
                    // The request timed out, or the process died.
                    Err(_) | Ok(Err(_)) => (Outcome::Unknown, None),
                }
            }
        };
        sleep(self.net.client_delay()).await;
        if let Outcome::Done(answer) = &outcome {
            self.saw(answer.revision);
            if let Request::Compact(compact) = &request {
                self.compacted.fetch_max(compact.revision, Ordering::Relaxed);
            }
        }
        let returned_us = self.now_us();
        let (kind, revision) = match &outcome {
            Outcome::Done(answer) => (0, answer.revision),
            Outcome::Refused(_) => (1, 0),
            Outcome::Unknown => (2, 0),
        };
        self.trace
            .note(&[client, invoked_us, returned_us, kind, mix(revision as u64)]);
        let call = Call {
            client,
            member: Some(machine as u64),
            invoked_us,
            returned_us,
            request,
            outcome: outcome.clone(),
        };
        self.recorder.call(call, applied);
        outcome
    }
}
