//! Simulates a machine with a disk, a clock, power and one process at a time.
//!
//! Each incarnation of a process has its own runtime and clock. The simulation advances one machine at a time, so a
//! process can be killed between two awaits, be paused, or have a drifting clock. The WAL writer is driven from here,
//! with a write and its sync as separate events.

use super::calls::InFlightCalls;
use super::incarnation::{Flags, LogEnd, ProcessEnvironment, SharedProcessState, live_in, look};
use super::load::ProcessLoad;
use super::net::{GrantedVote, Net};
use super::wall_clock::WallClock;
use crate::faults::version_hold;
use crate::features::RunFeatures;
use crate::pair::SimWitness;
use crate::rng::SeededRng;
use almadia_command::{ClusterVersion, MemberId};
use almadia_disk::{MemDisk, PowerLossMode};
use almadia_member::Member;
use almadia_member::node::{PeerIdentity, StopReason};
use almadia_wal::{Wal, Writer};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;

#[doc(hidden)]
pub use self::PowerState as Power;

#[doc(hidden)]
pub use self::DiskLatency as DiskPace;

/// Delay before the supervisor restarts an exited process.
const RESTART_MS: u64 = 300;

/// A volume size that no run can fill.
pub const PLENTY_BYTES: u64 = 1 << 40;

/// Maximum recovery time after a clock jump, which makes all of the process's timers fire at once.
const LEAP_FELT_MS: u64 = 3_000;

/// Termination grace period, after which a stopping pod is killed.
const GRACE_MS: u64 = 10_000;

/// The latency profile of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLatency {
    /// Maximum latency of a normal sync.
    pub sync_ms_max: u64,
    /// Probability, per mille, that a sync stalls.
    pub stall_per_mille: u64,
    /// Additional latency of a stalled sync.
    pub stall_ms: u64,
    /// Maximum duration of a job on the storage thread.
    pub keeper_ms_max: u64,
}

impl Default for DiskLatency {
    fn default() -> Self {
        Self {
            sync_ms_max: 3,
            stall_per_mille: 2,
            stall_ms: 40,
            keeper_ms_max: 0,
        }
    }
}

/// One incarnation of a running process.
struct Incarnation {
    runtime: Runtime,
    signs: SharedProcessState,
    recovered: Arc<OnceLock<LogEnd>>,
    /// The runtime's clock at startup.
    base: Instant,
    /// Simulated time and local time at the last change of clock rate.
    since_ms: (u64, u64),
    /// Current local time.
    clock_ms: u64,
    /// Clock jump to apply in the next step.
    leap_ms: u64,
    /// The signal that asks the process to stop.
    stop: watch::Sender<bool>,
    writer: Option<Writer>,
    /// Completion time of the sync in progress.
    sync_at_ms: Option<u64>,
    /// The duration of a slow storage job that has begun in this step, or zero.
    slow_job_ms: Arc<AtomicU64>,
    /// Local time at which the last slow storage job ends. The end of its fault does not interrupt it.
    slow_job_until_ms: u64,
    number: u64,
    /// Whether the process accepts only the initial cluster version.
    holds_version: bool,
    /// Number of task polls at the end of the last step.
    polls: u64,
}

impl Incarnation {
    /// Returns whether any task was polled since the last call; otherwise the process is unchanged. Polls are counted
    /// only with `tokio_unstable`.
    fn has_polled(&mut self) -> bool {
        #[cfg(tokio_unstable)]
        let polls = self.runtime.metrics().worker_poll_count(0);
        #[cfg(not(tokio_unstable))]
        let polls = self.polls + 1;
        std::mem::replace(&mut self.polls, polls) != polls
    }
}

impl Incarnation {
    /// Converts simulated time to the process's local time.
    fn local_ms(&self, now_ms: u64, ppm: i64) -> u64 {
        let (since_ms, local_ms) = self.since_ms;
        let passed_ms = i128::from(now_ms - since_ms);
        local_ms + (passed_ms + passed_ms * i128::from(ppm) / 1_000_000).max(0) as u64
    }
}

/// The power state of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerState {
    /// A process is running or scheduled to start.
    On {
        /// Time at which the process starts if it is not running.
        start_ms: u64,
    },
    /// The pod is terminating and will not be restarted.
    Ending {
        /// Time at which the process is killed.
        kill_ms: u64,
    },
    /// The machine is powered off.
    Off,
}

/// A disk that can be moved from machine to machine.
#[derive(Clone)]
pub struct Volume {
    /// The contents of the volume.
    pub disk: MemDisk,
    /// Unique ID: the disk's original machine and its sequence number there.
    pub name: (usize, u64),
}

/// A simulated machine.
pub struct Host {
    /// Index of the machine.
    pub index: usize,
    /// Startup flags of the process.
    pub flags: Flags,
    /// The current disk, which is replaced when the machine is wiped.
    pub disk: MemDisk,
    /// The volume of `--wal-dir`, if there is one.
    pub(crate) wal_disk: Option<MemDisk>,
    /// `--memory-budget-bytes`.
    pub(crate) budget_bytes: Option<u64>,
    /// Current power state.
    pub power: PowerState,
    /// Time until which the process is paused.
    pub paused_until_ms: u64,
    /// Clock drift in parts per million.
    clock_ppm: i64,
    /// Time until which the last clock jump has effects.
    leapt_until_ms: u64,
    /// The machine's wall clock.
    pub(crate) wall_clock: WallClock,
    /// Current disk latency.
    pub pace: DiskLatency,
    /// The data loss to apply when a power loss scheduled inside a disk operation occurs.
    pub dies_inside: Option<PowerLossMode>,
    /// Whether the disk has been full or has returned errors during this run.
    pub(crate) has_had_disk_errors: bool,
    pub(super) features: RunFeatures,
    pub(crate) witness: Option<SimWitness>,
    /// Whether the member joins as a read replica.
    pub(crate) is_replica: bool,
    /// The simulated CPU and memory load of the current process.
    pub(crate) load: ProcessLoad,
    life: Option<Incarnation>,
    lives: u64,
    disks: u64,
    /// ID of the current disk; see [`Volume`].
    volume: (usize, u64),
    /// Durable state that the next process must recover.
    owed: DurableState,
    rng: SeededRng,
    seed: u64,
    /// Whether anything may have changed during or since the last step.
    has_acted: bool,
    /// Incarnation number at the last step.
    last_number: u64,
}

/// Durable state that the next process must find on the disk.
#[derive(Clone, Copy, Debug, Default)]
struct DurableState {
    /// The last entry and the vote in the log, if everything was synced when the last process ended.
    kept: Option<LogEnd>,
    /// The latest vote that the member has sent to a peer.
    given: Option<GrantedVote>,
}

impl DurableState {
    /// Checks a newly opened log against the expected state.
    fn check(&self, (last, vote): LogEnd) -> Result<(), String> {
        if let Some(kept) = self.kept.filter(|kept| *kept != (last, vote)) {
            return Err(format!(
                "everything was synced up to {kept:?}, and now its log ends with {:?}",
                (last, vote)
            ));
        }
        let Some(given) = self.given else { return Ok(()) };
        let is_there = vote.is_some_and(|vote| {
            vote.term > given.term
                || vote.term == given.term && (vote.committed || vote.member == given.member)
        });
        match is_there {
            true => Ok(()),
            false => Err(format!("it had given its vote, {given:?}, and now has {vote:?}")),
        }
    }
}

/// An event that occurred on a machine during a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The process exited, normally or with an error.
    Ended(Result<StopReason, String>),
    /// The log could not be written; the process aborted.
    LogFailed(String),
    /// The machine lost power during a disk operation.
    DiedInside,
    /// The process panicked, which is always a bug.
    Panicked(String),
    /// Durable state is missing from the disk.
    Forgot(String),
    /// The process started.
    Started,
}

impl Host {
    /// Creates a machine with an empty disk. Its process starts immediately.
    pub fn new(flags: Flags, seed: u64) -> Self {
        let host = flags.host;
        Self {
            index: host,
            rng: SeededRng::new(seed, &format!("host {}", flags.host)),
            flags,
            disk: MemDisk::new(),
            wal_disk: None,
            budget_bytes: None,
            power: PowerState::On { start_ms: 0 },
            paused_until_ms: 0,
            clock_ppm: 0,
            leapt_until_ms: 0,
            wall_clock: WallClock::default(),
            pace: DiskLatency::default(),
            dies_inside: None,
            has_had_disk_errors: false,
            features: RunFeatures::default(),
            witness: None,
            is_replica: false,
            load: ProcessLoad::default(),
            life: None,
            lives: 0,
            disks: 1,
            volume: (host, 1),
            owed: DurableState::default(),
            seed,
            has_acted: true,
            last_number: 0,
        }
    }

    /// Returns whether a process is running.
    pub fn is_up(&self) -> bool {
        self.life.is_some()
    }

    /// Returns whether anything may have changed in the last step. The checks skip unchanged machines.
    pub fn has_acted(&self) -> bool {
        self.has_acted
    }

    /// Returns whether the process is running and not paused.
    pub fn is_awake(&self, now_ms: u64) -> bool {
        self.is_up() && self.paused_until_ms <= now_ms
    }

    /// Returns whether the machine is healthy: it has no disk or clock fault and is not shutting down.
    pub fn is_sound(&self, now_ms: u64) -> bool {
        self.is_intact(now_ms) && !self.has_slow_disk() && !self.load.state().is_busy
    }

    fn has_slow_disk(&self) -> bool {
        let is_in_slow_job = |life: &Incarnation| life.clock_ms < life.slow_job_until_ms;
        self.pace != DiskLatency::default() || self.life.as_ref().is_some_and(is_in_slow_job)
    }

    /// Like `is_sound`, but allows a slow disk and expensive entries.
    pub(crate) fn is_intact(&self, now_ms: u64) -> bool {
        self.is_undamaged(now_ms) && !self.load.has_fault()
    }

    /// Like `is_intact`, but allows the process to hang or run out of memory.
    pub(crate) fn is_undamaged(&self, now_ms: u64) -> bool {
        self.clock_ppm == 0
            && !self.has_leapt(now_ms)
            && matches!(self.power, PowerState::On { .. })
            && !self.is_stopping()
            && self.dies_inside.is_none()
            && self.disk.is_free_of_faults()
            && self.disk.capacity() >= PLENTY_BYTES
            && !self.member().is_some_and(|member| member.view().has_damage())
    }

    /// Returns whether the process is shutting down gracefully and rejecting new requests.
    pub(crate) fn is_stopping(&self) -> bool {
        self.life.as_ref().is_some_and(|life| *life.stop.borrow())
    }

    /// Returns whether the member is beyond the target size that it knows.
    pub(crate) fn is_surplus(&self) -> bool {
        self.member().is_some_and(|member| member.is_surplus())
    }

    /// Returns whether the clock has jumped recently.
    pub(crate) fn has_leapt(&self, now_ms: u64) -> bool {
        now_ms < self.leapt_until_ms
    }

    /// Returns whether the running process accepts only the initial cluster version.
    pub(crate) fn holds_version(&self) -> bool {
        self.life.as_ref().is_some_and(|life| life.holds_version)
    }

    /// Returns the current maximum sync latency.
    pub(crate) fn sync_ms_max(&self) -> u64 {
        self.pace.sync_ms_max + self.pace.stall_ms
    }

    /// Restores normal disk latency. The sync in progress completes immediately.
    pub(crate) fn restore_pace(&mut self) {
        self.pace = DiskLatency::default();
        if let Some(at_ms) = self.life.as_mut().and_then(|life| life.sync_at_ms.as_mut()) {
            *at_ms = 0;
        }
    }

    /// Returns the member once it has started.
    pub fn member(&self) -> Option<Member> {
        self.life
            .as_ref()
            .and_then(|life| look(&life.signs).member.clone())
    }

    /// Returns the tracker of in-flight client calls.
    pub fn calls(&self) -> InFlightCalls {
        let life = self.life.as_ref();
        life.map_or_else(InFlightCalls::default, |life| look(&life.signs).calls.clone())
    }

    /// Returns the log once it is open.
    pub fn wal(&self) -> Option<Wal> {
        self.life.as_ref().and_then(|life| look(&life.signs).wal.clone())
    }

    /// Returns the member ID once it is assigned.
    pub fn member_id(&self) -> Option<MemberId> {
        let identity = self.identity()?;
        (identity.cluster().get() != 0).then(|| identity.member())
    }

    /// Returns the incarnation number of the process, or 0 if none is running.
    pub fn life_number(&self) -> u64 {
        self.life.as_ref().map_or(0, |life| life.number)
    }

    /// Returns the ID of the current volume.
    pub fn volume_name(&self) -> (usize, u64) {
        self.volume
    }

    /// Replaces the volume and returns the old one. No process may be running.
    pub fn exchange(&mut self, volume: Volume) -> Volume {
        assert!(self.life.is_none(), "a disk is not taken from under a process");
        // Faults stay with the machine, not with the disk.
        self.disk.clear_faults();
        self.disk.set_capacity(PLENTY_BYTES);
        self.dies_inside = None;
        self.owed = DurableState::default();
        let name = std::mem::replace(&mut self.volume, volume.name);
        let disk = std::mem::replace(&mut self.disk, volume.disk);
        Volume { disk, name }
    }

    /// Creates an empty volume.
    pub fn fresh_volume(&mut self) -> Volume {
        self.disks += 1;
        let name = (self.index, self.disks);
        let disk = MemDisk::new();
        Volume { disk, name }
    }

    /// Returns the process's identity once it is known, even if it has not joined a cluster.
    pub fn identity(&self) -> Option<PeerIdentity> {
        let life = self.life.as_ref()?;
        look(&life.signs).identity.clone()
    }

    /// Whether everything appended to the log is on the disk, as far as the writer knows.
    pub fn is_log_settled(&self) -> bool {
        let Some(life) = &self.life else { return false };
        life.sync_at_ms.is_none() && life.writer.as_ref().is_some_and(|writer| !writer.has_work())
    }

    /// Records a vote that the member has sent to a peer.
    pub fn has_given(&mut self, vote: GrantedVote) {
        if self.flags.set.is_none() && self.owed.given.is_none_or(|given| given.term <= vote.term) {
            self.owed.given = Some(vote);
        }
    }

    /// Returns the runtime of the current process.
    pub fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.life.as_ref().map(|life| life.runtime.handle().clone())
    }

    fn start(&mut self, now_ms: u64, net: &Net) {
        self.lives += 1;
        let seed = crate::rng::mix(self.seed ^ (self.index as u64) << 32 ^ self.lives);
        let runtime = seeded_runtime(seed);
        let signs = SharedProcessState::default();
        look(&signs).keeper_ms_max = self.pace.keeper_ms_max;
        let rng = SeededRng::new(seed, "life");
        let base = runtime.block_on(async { Instant::now() });
        let stop = watch::Sender::new(false);
        let holds_version = now_ms < version_hold::released_at_ms(self.seed);
        let (recovered, slow_job_ms) = (Arc::default(), Arc::default());
        let surroundings = ProcessEnvironment {
            recovered: Arc::clone(&recovered),
            slow_job_ms: Arc::clone(&slow_job_ms),
            wal_disk: self.wal_disk.clone(),
            budget_bytes: self.budget_bytes,
            features: self.features,
            witness: self.witness.clone(),
            is_replica: self.is_replica,
            load: self.load.clone(),
            wall_clock: Some(self.wall_clock.reader()),
            version_max: holds_version.then_some(ClusterVersion::INITIAL),
        };
        runtime.spawn(live_in(
            surroundings,
            self.flags.clone(),
            self.disk.clone(),
            net.clone(),
            rng,
            Arc::clone(&signs),
            stop.subscribe(),
        ));
        self.life = Some(Incarnation {
            runtime,
            signs,
            recovered,
            base,
            since_ms: (now_ms, 0),
            clock_ms: 0,
            leap_ms: 0,
            stop,
            writer: None,
            sync_at_ms: None,
            slow_job_ms,
            slow_job_until_ms: 0,
            number: self.lives,
            holds_version,
            polls: 0,
        });
    }

    /// Sets the clock drift in parts per million.
    pub fn set_clock(&mut self, now_ms: u64, ppm: i64) {
        let before = std::mem::replace(&mut self.clock_ppm, ppm);
        if let Some(life) = &mut self.life {
            life.since_ms = (now_ms, life.local_ms(now_ms, before));
        }
    }

    /// Makes the clock jump forward. Returns false if no process is running.
    pub fn leap(&mut self, now_ms: u64, by_ms: u64) -> bool {
        let Some(life) = &mut self.life else { return false };
        life.leap_ms += by_ms;
        self.leapt_until_ms = now_ms + LEAP_FELT_MS;
        true
    }

    /// Requests a graceful shutdown and schedules a restart after `down_ms`.
    pub fn stop_gracefully(&mut self, now_ms: u64, down_ms: u64) -> bool {
        let Some(life) = &self.life else { return false };
        life.stop.send_replace(true);
        self.start_again(now_ms + down_ms);
        true
    }

    /// Terminates the pod without a restart, killing it after the grace period.
    pub fn end_pod(&mut self, now_ms: u64) {
        match &self.life {
            Some(life) => {
                life.stop.send_replace(true);
                self.power = PowerState::Ending {
                    kill_ms: now_ms + GRACE_MS,
                };
            }
            None => self.power = PowerState::Off,
        }
    }

    /// Schedules a restart at `start_ms`, unless the pod is terminating or off.
    pub fn start_again(&mut self, start_ms: u64) {
        if let PowerState::On { .. } = self.power {
            self.power = PowerState::On { start_ms };
        }
    }

    /// Kills the process immediately. The disk's cache survives.
    pub fn kill(&mut self, net: &Net) {
        self.end_life(net, false);
    }

    fn end_life(&mut self, net: &Net, is_silent: bool) {
        // A failed disk has stopped persisting writes, and pods that leave permanently wipe their disks.
        let is_settled = self.is_log_settled() && !self.disk.is_dead() && self.flags.set.is_none();
        self.owed.kept = self
            .wal()
            .filter(|_| is_settled)
            .map(|wal| (wal.last(), wal.vote()));
        self.drop_life(net, is_silent);
    }

    fn drop_life(&mut self, net: &Net, is_silent: bool) {
        let Some(life) = self.life.take() else { return };
        net.leave(self.index, is_silent);
        self.load = ProcessLoad::default();
        // The world's handles to the member must not outlive its runtime's clock.
        let signs = std::mem::take(&mut *look(&life.signs));
        drop(life.writer);
        drop(signs);
        drop(life.runtime);
    }

    /// Cuts the power. `loss` determines which unsynced bytes are lost.
    pub fn lose_power(&mut self, net: &Net, loss: PowerLossMode) {
        self.end_life(net, true);
        self.disk.power_loss(loss);
        if let Some(disk) = &self.wal_disk {
            disk.power_loss(loss);
        }
        self.dies_inside = None;
    }

    /// Kills the process and replaces the disk with an empty one.
    pub fn wipe(&mut self, net: &Net) {
        self.end_life(net, false);
        let fresh = self.fresh_volume();
        self.exchange(fresh);
        net.has_other_disk(self.index);
    }

    /// Runs the machine up to simulated time `now_ms`.
    pub fn turn(&mut self, now_ms: u64, net: &Net) -> Option<Event> {
        self.wall_clock.advance(now_ms);
        let before = self.life.as_ref().map(|life| (life.number, life.sync_at_ms));
        let event = self.take_turn(now_ms, net);
        let after = self.life.as_ref().map(|life| (life.number, life.sync_at_ms));
        let has_polled = self.life.as_mut().is_some_and(Incarnation::has_polled);
        // Comparing incarnations detects a process that ended between two steps.
        self.has_acted =
            event.is_some() || has_polled || before != after || self.last_number != self.life_number();
        self.last_number = self.life_number();
        event
    }

    fn take_turn(&mut self, now_ms: u64, net: &Net) -> Option<Event> {
        if let PowerState::On { start_ms } = self.power
            && self.life.is_none()
            && start_ms <= now_ms
        {
            self.start(now_ms, net);
            return Some(Event::Started);
        }
        if let PowerState::Ending { kill_ms } = self.power
            && (self.life.is_none() || kill_ms <= now_ms)
        {
            self.kill(net);
            self.power = PowerState::Off;
            return None;
        }
        if !self.is_awake(now_ms) {
            return None;
        }
        let ran = catch_unwind(AssertUnwindSafe(|| self.run(now_ms)));
        let event = match ran {
            Ok(event) => event,
            Err(panic) => Some(Event::Panicked(panic_words(&*panic))),
        };
        match &event {
            Some(Event::DiedInside) => {
                let loss = self.dies_inside.unwrap_or(PowerLossMode::DropUnsynced);
                self.lose_power(net, loss);
                self.start_again(now_ms + RESTART_MS);
            }
            Some(Event::Ended(Ok(StopReason::Removed))) if self.flags.set.is_none() => {
                self.end_life(net, false);
                self.power = PowerState::Off;
            }
            Some(Event::Ended(_)) => {
                self.end_life(net, false);
                if let PowerState::On { start_ms } = &mut self.power {
                    *start_ms = (*start_ms).max(now_ms + RESTART_MS);
                }
            }
            Some(Event::LogFailed(_) | Event::Panicked(_) | Event::Forgot(_)) => {
                // The outcome of the last write is unknown.
                self.owed.kept = None;
                self.drop_life(net, false);
                self.start_again(now_ms + RESTART_MS);
            }
            Some(Event::Started) | None => {}
        }
        event
    }

    fn run(&mut self, now_ms: u64) -> Option<Event> {
        let ppm = self.clock_ppm;
        let life = self.life.as_mut()?;
        life.since_ms.1 += std::mem::take(&mut life.leap_ms);
        let wanted_ms = life.local_ms(now_ms, ppm);
        if wanted_ms > life.clock_ms {
            // For a process that was paused, all the missed time passes at once.
            let leap_ms = (wanted_ms - life.clock_ms).saturating_sub(super::LEAP_MIN_MS);
            let until = life.base + Duration::from_millis(wanted_ms);
            life.runtime.block_on(async {
                if leap_ms > 0 {
                    tokio::time::advance(Duration::from_millis(leap_ms)).await;
                }
                tokio::time::sleep_until(until).await;
            });
            life.clock_ms = wanted_ms;
        }
        if let job_ms @ 1.. = life.slow_job_ms.swap(0, Ordering::Relaxed) {
            life.slow_job_until_ms = life.clock_ms + job_ms;
        }
        let mut signs = look(&life.signs);
        signs.keeper_ms_max = self.pace.keeper_ms_max;
        let mut forgot = None;
        if life.writer.is_none() {
            life.writer = signs.writer.take();
            if life.writer.is_some()
                && let Some(recovered) = life.recovered.get()
            {
                forgot = self.owed.check(*recovered).err();
                self.owed.kept = None;
            }
        }
        let ended = signs.ended.clone();
        drop(signs);
        if let Some(text) = forgot {
            return Some(Event::Forgot(text));
        }
        if self.dies_inside.is_some() && self.disk.is_dead() {
            return Some(Event::DiedInside);
        }
        if let Some(ending) = ended {
            return Some(Event::Ended(ending));
        }
        let failed = self.drive_log(now_ms);
        if self.dies_inside.is_some() && self.disk.is_dead() {
            return Some(Event::DiedInside);
        }
        failed.map(Event::LogFailed)
    }

    /// Simulates the WAL thread, syncing each write after a delay.
    fn drive_log(&mut self, now_ms: u64) -> Option<String> {
        let pace = self.pace;
        let life = self.life.as_mut()?;
        let writer = life.writer.as_mut()?;
        loop {
            if let Some(at_ms) = life.sync_at_ms {
                if at_ms > now_ms {
                    return None;
                }
                life.sync_at_ms = None;
                if let Err(error) = writer.step_sync() {
                    return Some(error.to_string());
                }
            }
            let is_written = match writer.has_work() {
                true => writer.step_write(),
                false => Ok(false),
            };
            match is_written {
                Ok(true) => {}
                // Everything is written, or the disk is full.
                Ok(false) => {
                    if let Some(tell) = look(&life.signs).log_end.take() {
                        let _ = tell.send(());
                    }
                    return None;
                }
                Err(error) => return Some(error.to_string()),
            }
            let mut wait_ms = self.rng.between(0, pace.sync_ms_max);
            if self.rng.per_mille(pace.stall_per_mille) {
                wait_ms += pace.stall_ms;
            }
            life.sync_at_ms = Some(now_ms + wait_ms);
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(life) = self.life.take() {
            drop(std::mem::take(&mut *look(&life.signs)));
        }
    }
}

fn panic_words(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("a panic without words")
        .to_owned()
}

/// Creates a runtime with a paused clock and an RNG seeded from `seed`.
pub fn seeded_runtime(seed: u64) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    #[cfg(not(tokio_unstable))]
    let _ = seed;
    builder
        .build()
        .expect("a runtime without IO needs nothing of the system")
}
