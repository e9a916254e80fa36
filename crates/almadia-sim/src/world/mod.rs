//! Simulates machines, their network and clients on a shared clock.
//!
//! Everything runs on the calling thread. Time advances in steps. Each step runs the machines in a random order, then
//! the network, then the clients. A message arrives no earlier than the step after it was sent.

pub mod calls;
pub mod directory;
pub mod host;
pub mod incarnation;
pub(crate) mod load;
pub mod net;
pub mod set;
pub(crate) mod wall_clock;

use crate::features::RunFeatures;
use crate::pair::{self, SimWitness};
use crate::rng::SeededRng;
use crate::theme::RunProfile;
use crate::trace::Trace;
use almadia_command::GroupId;
use almadia_member::Settings;
use almadia_member::bootstrap::{InitialPeer, InitialState};
use directory::Directory;
use host::{Event, Host, seeded_runtime};
use incarnation::Flags;
use net::Net;
use set::StatefulSet;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::Instant;
use wall_clock::WallClock;

#[doc(hidden)]
pub use self::WorldConfig as Beginning;

#[doc(hidden)]
pub use self::incarnation as life;

/// Duration of one step. Steps have a fixed cost, so shorter ones would slow runs. Order within a step is random.
pub const STEP_MS: u64 = 10;

/// A machine's clock jumps forward when it lags by more than this.
const LEAP_MIN_MS: u64 = 20;

/// A runtime for the network or the clients, which follows simulated time.
struct AuxiliaryRuntime {
    runtime: Runtime,
    base: Instant,
}

impl AuxiliaryRuntime {
    fn new(seed: u64) -> Self {
        let runtime = seeded_runtime(seed);
        let base = runtime.block_on(async { Instant::now() });
        Self { runtime, base }
    }

    fn turn(&self, now_ms: u64) {
        let until = self.base + Duration::from_millis(now_ms);
        self.runtime
            .block_on(async move { tokio::time::sleep_until(until).await });
    }
}

/// The initial configuration of a simulation.
#[derive(Clone, Debug)]
pub struct WorldConfig {
    /// The seed for all random choices.
    pub seed: u64,
    /// Initial number of members.
    pub size: usize,
    /// Number of spare machines that may join later.
    pub spare: usize,
    /// Server-side request timeout.
    pub request_limit: Duration,
    /// The members' timers.
    pub settings: Settings,
    /// Machines that start late, with their start times.
    pub late: Vec<(usize, u64)>,
    /// Whether the members are StatefulSet pods, of which `size` bootstrap the cluster.
    pub is_set: bool,
}

/// A simulated cluster.
pub struct World {
    /// The simulated machines.
    pub hosts: Vec<Host>,
    /// The simulated network.
    pub net: Net,
    /// The running members, for lookup by clients.
    pub directory: Directory,
    /// The event trace.
    pub trace: Trace,
    /// Machines with members that have sent a vote to a peer in the last step.
    pub voted: Vec<usize>,
    /// Time until which the operator's leadership transfer may be retried.
    pub hands_over_until_ms: u64,
    /// The simulated StatefulSet, if the cluster is self-managed.
    pub set: Option<StatefulSet>,
    pub(crate) features: RunFeatures,
    pub(crate) witness: Option<SimWitness>,
    roads: AuxiliaryRuntime,
    clients: AuxiliaryRuntime,
    now_ms: u64,
    rng: SeededRng,
    order: Vec<usize>,
}

impl World {
    /// Creates a simulation with all machines on except the spares. Events are recorded in `trace`.
    pub fn new(beginning: &WorldConfig, trace: Trace) -> Self {
        let WorldConfig { seed, size, .. } = *beginning;
        almadia_consensus::seed_rng(crate::rng::mix(seed));
        align_task_ids();
        let roads = AuxiliaryRuntime::new(crate::rng::mix(seed ^ 1));
        let clients = AuxiliaryRuntime::new(crate::rng::mix(seed ^ 2));
        let net = Net::new(
            (roads.runtime.handle().clone(), roads.base),
            SeededRng::new(seed, "net"),
            trace.clone(),
        );
        let initial: Vec<InitialPeer> = (0..size).map(peer).collect();
        let features = RunFeatures::of(seed);
        let witness = pair::SEEDS.contains(&seed).then(|| SimWitness::new(seed));
        let replica = (features.has_replica && !beginning.is_set && beginning.spare > 0)
            .then(|| size + beginning.spare - 1);
        let hosts = (0..size + beginning.spare).map(|index| {
            let flags = Flags {
                recent_bytes: recent_bytes(seed),
                host: index,
                name: peer(index).name,
                group: GroupId([7; 16]),
                initial: initial.clone(),
                state: InitialState::New,
                settings: beginning.settings,
                request_limit: beginning.request_limit,
                set: None,
            };
            let mut host = Host::new(flags, seed);
            host.witness = witness.as_ref().map(|witness| witness.seen_from(index));
            host.wall_clock = WallClock::draw(seed, size, index);
            (host.features, host.is_replica) = (features, replica == Some(index));
            host
        });
        let mut hosts: Vec<Host> = hosts.collect();
        for host in &mut hosts[size..] {
            host.power = host::PowerState::Off;
        }
        for (machine, start_ms) in &beginning.late {
            hosts[*machine].power = host::PowerState::On { start_ms: *start_ms };
        }
        let set = beginning
            .is_set
            .then(|| StatefulSet::new(&mut hosts, size, &net, seed));
        Self {
            set,
            features,
            witness,
            voted: Vec::new(),
            hands_over_until_ms: 0,
            order: (0..hosts.len()).collect(),
            hosts,
            net,
            directory: Directory::default(),
            trace,
            roads,
            clients,
            now_ms: 0,
            rng: SeededRng::new(seed, "world"),
        }
    }

    /// Returns the simulated time.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the clients' runtime, which follows simulated time, and its start instant.
    pub fn clients(&self) -> (&Runtime, Instant) {
        (&self.clients.runtime, self.clients.base)
    }

    /// Advances by one step and returns the machines' events.
    pub fn step(&mut self) -> Vec<(usize, Event)> {
        self.now_ms += STEP_MS;
        if let Some(set) = &mut self.set {
            set.turn(&mut self.hosts, self.now_ms);
        }
        let mut events = Vec::new();
        self.rng.shuffle(&mut self.order);
        for index in &self.order {
            let host = &mut self.hosts[*index];
            if let Some(event) = host.turn(self.now_ms, &self.net) {
                self.trace
                    .tell(self.now_ms, format!("m{index} {}", words(&event)));
                events.push((*index, event));
            }
            if host.has_acted() {
                self.directory.set(*index, host);
            }
        }
        self.roads.turn(self.now_ms);
        if let Some(witness) = &self.witness {
            witness.turn(self.now_ms);
        }
        self.voted.clear();
        for vote in self.net.take_given() {
            self.hosts[vote.host].has_given(vote);
            self.voted.push(vote.host);
        }
        self.clients.turn(self.now_ms);
        events
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Clear the directory first, because it holds members. Then break the reference cycle from listeners to members
        // to the network, which would leak every simulation.
        self.directory.clear();
        self.net.close();
    }
}

/// Aligns tokio's process-wide task ID counter, for determinism. A dropped runtime cancels tasks in an order that
/// depends on their IDs modulo 4, which decides which peer first notices that a process has died. This works as long as
/// only one simulation runs at a time.
fn align_task_ids() {
    const STRIDE: u64 = 64;
    let aside = seeded_runtime(0);
    let next = || aside.spawn(async {}).id().to_string().parse::<u64>();
    while !next()
        .expect("a task's id is shown as its number")
        .is_multiple_of(STRIDE)
    {}
}

/// Returns the `--initial-cluster` entry for a machine.
pub fn peer(index: usize) -> InitialPeer {
    InitialPeer {
        name: format!("m{index}"),
        peer_urls: vec![Net::url(index)],
    }
}

fn words(event: &Event) -> String {
    match event {
        Event::Ended(Ok(ending)) => format!("has ended: {ending:?}"),
        Event::Ended(Err(error)) => format!("has ended: {error}"),
        Event::LogFailed(error) => format!("has aborted: {error}"),
        Event::DiedInside => "lost power in the midst of a write".to_owned(),
        Event::Panicked(text) => format!("PANICKED: {text}"),
        Event::Forgot(text) => format!("FORGOT: {text}"),
        Event::Started => "starts".to_owned(),
    }
}

/// Returns the memory limit for recent records. It forces eviction in a third of runs, and is lowest in eviction runs.
fn recent_bytes(seed: u64) -> Option<u64> {
    match RunProfile::of(seed) {
        Some(RunProfile::Eviction) => Some(512),
        _ => (seed % 3 == 2).then_some(2048),
    }
}
