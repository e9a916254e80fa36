//! Runs one incarnation of the production [`Node`] on a simulated machine.
//!
//! Its disk, network, clock and random numbers come from the simulation.

use super::calls::InFlightCalls;
use super::load::ProcessLoad;
use super::net::{HostIndex, Net, SimDialer, SimListener};
use super::set::SetFlags;
use crate::features::{RunFeatures, SHORT_CHECKPOINT_BYTES};
use crate::pair::SimWitness;
use crate::rng::SeededRng;
use almadia_command::{ClusterVersion, GroupId};
use almadia_consensus::{ApplyPace, StorageHandle};
use almadia_disk::{Disk, MemDisk, SplitDisk};
use almadia_member::bootstrap::{InitialPeer, InitialState};
use almadia_member::node::{
    Node, NodeError, NodeOptions, PeerIdentity, Random, StopReason, StorageDriver, TargetSize, WalExitFuture,
};
use almadia_member::{Limits, Member, Settings, WallClock};
use almadia_store::disk::DiskStore;
use almadia_store::{PagingBudget, Store};
use almadia_wal::{LogId, Options, Vote, Wal, Writer};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

#[doc(hidden)]
pub use self::{ProcessState as Signs, SharedProcessState as SharedSigns};

/// WAL file sizes, small enough for short runs to create many files.
const LOG_FILE_BYTES: (u64, u64) = (64 * 1024, 256 * 1024);

/// Block size, small enough for short runs to create many blocks.
const BLOCK_BYTES: usize = 512;

/// The startup flags of a member.
#[derive(Clone, Debug)]
pub struct Flags {
    /// Index of the member's machine.
    pub host: HostIndex,
    /// Member name.
    pub name: String,
    /// Deployment ID.
    pub group: GroupId,
    /// `--initial-cluster`.
    pub initial: Vec<InitialPeer>,
    /// `--initial-cluster-state`.
    pub state: InitialState,
    /// Raft timers and batch sizes.
    pub settings: Settings,
    /// Server-side request timeout.
    pub request_limit: Duration,
    /// Settings for a member of a self-managed cluster.
    pub set: Option<SetFlags>,
    /// Bytes of recent records to keep in memory. `None` uses the production behavior, under which a run is too small
    /// to cause eviction.
    pub recent_bytes: Option<u64>,
}

/// The environment of a process, in addition to its [`Flags`].
#[derive(Default)]
pub(super) struct ProcessEnvironment {
    pub(super) wal_disk: Option<MemDisk>,
    /// `--memory-budget-bytes`. It overrides [`Flags::recent_bytes`], and selects the production store options.
    pub(super) budget_bytes: Option<u64>,
    pub(super) features: RunFeatures,
    pub(super) witness: Option<SimWitness>,
    pub(super) is_replica: bool,
    pub(super) load: ProcessLoad,
    pub(super) wall_clock: Option<WallClock>,
    /// `--max-cluster-version`.
    pub(super) version_max: Option<ClusterVersion>,
    /// Receives the end of the log when it is opened, before the member can campaign.
    pub(super) recovered: Arc<OnceLock<LogEnd>>,
    /// Receives the duration of each slow storage job when it begins.
    pub(super) slow_job_ms: Arc<AtomicU64>,
}

/// The last entry and the vote of a log.
pub(super) type LogEnd = (Option<LogId>, Option<Vote>);

/// Process state that is shared between its tasks and the simulation.
#[derive(Default)]
pub struct ProcessState {
    /// The peer identity, once it is known.
    pub identity: Option<PeerIdentity>,
    /// The log, for inspection by the checks.
    pub wal: Option<Wal>,
    /// The WAL writer, held here until the simulated machine takes ownership of it.
    pub writer: Option<Writer>,
    /// Notifies a process that has closed its log once everything is written.
    pub log_end: Option<oneshot::Sender<()>>,
    /// The member, once it has started.
    pub member: Option<Member>,
    /// In-flight client calls.
    pub calls: InFlightCalls,
    /// The exit status, once the process has ended.
    pub ended: Option<Result<StopReason, String>>,
    /// Maximum duration of a storage job, set by the machine.
    pub keeper_ms_max: u64,
}

/// Shared [`ProcessState`].
pub type SharedProcessState = Arc<Mutex<ProcessState>>;

pub(super) fn look(signs: &SharedProcessState) -> MutexGuard<'_, ProcessState> {
    signs
        .lock()
        .expect("nobody panics while holding the signs of a life")
}

/// Runs the member on the machine's runtime until the process exits.
pub async fn live(
    flags: Flags,
    disk: MemDisk,
    net: Net,
    rng: SeededRng,
    signs: SharedProcessState,
    stop: watch::Receiver<bool>,
) {
    live_in(ProcessEnvironment::default(), flags, disk, net, rng, signs, stop).await;
}

pub(super) async fn live_in(
    surroundings: ProcessEnvironment,
    flags: Flags,
    disk: MemDisk,
    net: Net,
    rng: SeededRng,
    signs: SharedProcessState,
    stop: watch::Receiver<bool>,
) {
    let mut stopped = stop.clone();
    let started = tokio::select! {
        biased;
        started = start(surroundings, flags, disk, net, rng, &signs) => started,
        _ = stopped.wait_for(|stops| *stops) => return look(&signs).ended = Some(Ok(StopReason::Stopped)),
    };
    let calls = look(&signs).calls.clone();
    let serve = |mut closing: watch::Receiver<bool>| async move {
        // The sender lives as long as the node.
        let _ = closing.wait_for(|closes| *closes).await;
        calls.finish().await;
    };
    let ending = match started {
        Ok(node) => node.run(stop, serve).await,
        Err(error) => Err(error),
    };
    look(&signs).ended = Some(ending.map_err(|error| error.to_string()));
}

async fn start(
    surroundings: ProcessEnvironment,
    flags: Flags,
    disk: MemDisk,
    net: Net,
    rng: SeededRng,
    signs: &SharedProcessState,
) -> Result<Node, NodeError> {
    let rng = Mutex::new(rng);
    let random: Random = Arc::new(move || rng.lock().expect("drawing a number does not panic").draw());
    let target_size: Box<dyn TargetSize> = match &flags.set {
        Some(set) => Box::new(set.api.follow()),
        None => Box::new(watch::channel(Some(flags.initial.len() as u32)).1),
    };
    let options = NodeOptions {
        state: flags.state,
        initial: flags.initial,
        is_unattended: flags.set.is_some(),
        set: flags.set.map(|set| set.naming),
        client_urls: vec![format!("client://{}", flags.name)],
        settings: flags.settings,
        request_limit: flags.request_limit,
        limits: Limits {
            memory: Some(surroundings.load.memory_budget()),
            ..Limits::default()
        },
        ..NodeOptions::new(flags.group, flags.name)
    };
    let mut opened = Node::open(options, mount(disk, surroundings.wal_disk), random.clone())?
        .with_read_replica(surroundings.is_replica);
    if let Some(wall_clock) = surroundings.wall_clock {
        opened = opened.with_wall_clock(wall_clock);
    }
    if let Some(version) = surroundings.version_max {
        opened = opened.with_max_cluster_version(version);
    }
    if let Some(witness) = surroundings.witness {
        opened = opened.with_witness(Arc::new(witness));
    }
    let identity = opened.peer_identity().clone();
    look(signs).identity = Some(identity.clone());
    let joining = opened.connect(Arc::new(SimDialer {
        host: flags.host,
        identity: identity.clone(),
        net: net.clone(),
    }))?;
    net.listen(
        flags.host,
        SimListener {
            identity,
            acceptor: joining.acceptor().clone(),
        },
    );
    let machine = SimStorageDriver {
        load: surroundings.load,
        has_short_log: surroundings.features.has_stress,
        budget_bytes: surroundings.budget_bytes,
        recent_bytes: flags.recent_bytes,
        recovered: surroundings.recovered,
        signs: Arc::clone(signs),
        slow_job_ms: surroundings.slow_job_ms,
        random,
    };
    let node = joining.start(target_size, Box::new(machine)).await?;
    node.member()
        .set_leader_priority(surroundings.features.leader_priority(flags.host));
    look(signs).member = Some(node.member().clone());
    Ok(node)
}

fn mount(data: MemDisk, wal: Option<MemDisk>) -> Arc<dyn Disk> {
    match wal {
        Some(wal) => Arc::new(SplitDisk::new(Arc::new(data), Arc::new(wal))),
        None => Arc::new(data),
    }
}

/// Returns the WAL options for simulated members.
pub(crate) fn log_options(life: Box<dyn FnMut() -> u64 + Send>) -> Options {
    let (segment_bytes_min, segment_bytes_max) = LOG_FILE_BYTES;
    Options {
        segment_bytes_min,
        segment_bytes_max,
        ..Options::new(life, Box::new(|_| {}))
    }
}

/// Simulated storage driver. [`super::host::Host`] drives the log's I/O, and a task drives the store's.
struct SimStorageDriver {
    load: ProcessLoad,
    has_short_log: bool,
    budget_bytes: Option<u64>,
    recent_bytes: Option<u64>,
    recovered: Arc<OnceLock<LogEnd>>,
    slow_job_ms: Arc<AtomicU64>,
    signs: SharedProcessState,
    random: Random,
}

impl StorageDriver for SimStorageDriver {
    fn log_options(&mut self, life: Box<dyn FnMut() -> u64 + Send>) -> Options {
        log_options(life)
    }

    fn store_options(&self) -> almadia_store::disk::Options {
        if self.budget_bytes.is_some() {
            return almadia_store::disk::Options {
                load_threads: 1,
                ..Default::default()
            };
        }
        almadia_store::disk::Options {
            block_bytes: BLOCK_BYTES,
            ..almadia_store::disk::Options::deterministic()
        }
    }

    fn paging(&self) -> Option<Arc<PagingBudget>> {
        Some(match (self.budget_bytes, self.recent_bytes) {
            (None, Some(bytes)) => PagingBudget::eager(bytes),
            (bytes, _) => PagingBudget::new(bytes.unwrap_or(u64::MAX), |work| work()),
        })
    }

    fn observe_store(&self, store: &Store) {
        self.load.state().views = self.budget_bytes.map(|_| store.views());
    }

    fn checkpoint_bytes(&self) -> Option<u64> {
        self.has_short_log.then_some(SHORT_CHECKPOINT_BYTES)
    }

    fn apply_pace(&self) -> Option<ApplyPace> {
        Some(self.load.apply_pace())
    }

    fn drive_log(&mut self, wal: &Wal, writer: Writer) -> io::Result<()> {
        self.recovered.get_or_init(|| (wal.last(), wal.vote()));
        let mut signs = look(&self.signs);
        (signs.wal, signs.writer) = (Some(wal.clone()), Some(writer));
        Ok(())
    }

    /// Runs storage jobs with simulated latency. A fast disk consumes no random numbers.
    fn drive_store(&mut self, keeper: DiskStore) -> io::Result<StorageHandle> {
        let (signs, random) = (Arc::clone(&self.signs), self.random.clone());
        let slow_job_ms = Arc::clone(&self.slow_job_ms);
        let pace = move || match look(&signs).keeper_ms_max {
            0 => Duration::ZERO,
            most => {
                let ms = random() % (most + 1);
                slow_job_ms.store(ms, Ordering::Relaxed);
                Duration::from_millis(ms)
            }
        };
        Ok(StorageHandle::spawn_slow(keeper, pace))
    }

    fn log_end(&mut self) -> WalExitFuture {
        let (tell, told) = oneshot::channel();
        look(&self.signs).log_end = Some(tell);
        Box::pin(async {
            // The machine lives longer than its process.
            let _ = told.await;
            Ok(())
        })
    }
}
