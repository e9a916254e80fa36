//! Simulates a machine: a disk, a clock, power, and one process at a time.
//!
//! Each life of a process has a runtime of its own with a clock of its own. The world lets it run up to a moment and goes on
//! to the next machine. So a process can be killed between two awaits, paused while the world goes on, and have a clock that
//! goes fast or slow. The log's writer is driven from here: a write and its sync are two events.

use super::calls::Calls;
use super::life::{Flags, SharedSigns, Surroundings, live_in, look};
use super::load::ProcessLoad;
use super::net::{Net, VoteGiven};
use super::wall_clock::WallClock;
use crate::chance::Chance;
use crate::faults::version_hold;
use crate::features::Features;
use almadia_command::{ClusterVersion, MemberId};
use almadia_disk::{Loss, MemDisk};
use almadia_member::Member;
use almadia_member::node::{Ending, PeerIdentity};
use almadia_wal::{LogId, Vote, Wal, Writer};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;

/// A supervisor starts a process that has ended after this.
const RESTART_MS: u64 = 300;

/// A volume of this size is large enough for everything.
pub const PLENTY_BYTES: u64 = 1 << 40;

/// After a clock jump all timeouts of the process expire at once. It has recovered within this time.
const LEAP_FELT_MS: u64 = 3_000;

/// A pod that is asked to stop is killed after this.
const GRACE_MS: u64 = 10_000;

/// How a disk behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskPace {
    /// A sync takes up to this long.
    pub sync_ms_max: u64,
    /// Of a thousand syncs, this many take `stall_ms`.
    pub stall_per_mille: u64,
    /// How long a slow one takes.
    pub stall_ms: u64,
    /// A job of the keeper, which has the segments, takes up to this long.
    pub keeper_ms_max: u64,
}

impl Default for DiskPace {
    fn default() -> Self {
        Self {
            sync_ms_max: 3,
            stall_per_mille: 2,
            stall_ms: 40,
            keeper_ms_max: 0,
        }
    }
}

/// A process that runs.
struct Life {
    runtime: Runtime,
    signs: SharedSigns,
    /// The runtime's clock when it began.
    base: Instant,
    /// When its clock's rate was set, in the world's time and in its own.
    since_ms: (u64, u64),
    /// How far its clock has come.
    clock_ms: u64,
    /// Added to its clock at the next turn.
    leap_ms: u64,
    /// The signal that asks the process to stop.
    stop: watch::Sender<bool>,
    writer: Option<Writer>,
    /// A written group is being synced until then.
    sync_at_ms: Option<u64>,
    number: u64,
    /// It accepts only the initial cluster version.
    holds_version: bool,
    /// The number of task polls after its last turn.
    polls: u64,
}

impl Life {
    /// Whether any of its tasks was polled since the last call. If not, nothing has changed in it. Only a tokio that takes a seed counts
    /// polls.
    fn has_polled(&mut self) -> bool {
        #[cfg(tokio_unstable)]
        let polls = self.runtime.metrics().worker_poll_count(0);
        #[cfg(not(tokio_unstable))]
        let polls = self.polls + 1;
        std::mem::replace(&mut self.polls, polls) != polls
    }
}

impl Life {
    /// The time that its clock must show.
    fn local_ms(&self, now_ms: u64, ppm: i64) -> u64 {
        let (since_ms, local_ms) = self.since_ms;
        let passed_ms = i128::from(now_ms - since_ms);
        local_ms + (passed_ms + passed_ms * i128::from(ppm) / 1_000_000).max(0) as u64
    }
}

/// Whether and how a machine works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// A process runs, or will be started at that time.
    On {
        /// When it is started, if it is not running.
        start_ms: u64,
    },
    /// Its pod is asked to stop and is not started again; at that time it is killed.
    Ending {
        /// When.
        kill_ms: u64,
    },
    /// Down until it is turned on again.
    Off,
}

/// A disk that can be moved from machine to machine.
#[derive(Clone)]
pub struct Volume {
    /// What is on it.
    pub disk: MemDisk,
    /// Unique in the world: the machine that had the disk first, and the disk's number there.
    pub name: (usize, u64),
}

/// A machine.
pub struct Host {
    /// Which.
    pub index: usize,
    /// How its process is started.
    pub flags: Flags,
    /// Its disk; a wiped machine gets another one.
    pub disk: MemDisk,
    /// Whether it works.
    pub power: Power,
    /// It gets no processor before that time.
    pub paused_until_ms: u64,
    /// Its clock gains this many millionths.
    clock_ppm: i64,
    /// Its clock has jumped, and the effects last until then.
    leapt_until_ms: u64,
    /// Its time of day.
    pub(crate) wall_clock: WallClock,
    /// Its disk's speed.
    pub pace: DiskPace,
    /// The disk stops working after this many more calls, as in a power loss; then the power goes.
    pub dies_inside: Option<Loss>,
    /// Its disk has been full or has returned errors at some time in this run.
    pub(crate) has_had_disk_errors: bool,
    pub(super) features: Features,
    /// Its member joins as a read replica.
    pub(crate) is_replica: bool,
    /// The load of its current process.
    pub(crate) load: ProcessLoad,
    life: Option<Life>,
    lives: u64,
    disks: u64,
    /// The name of its disk; see [`Volume`].
    volume: (usize, u64),
    /// What must be on the disk when the next process begins.
    owed: Owed,
    chance: Chance,
    seed: u64,
    /// Whether something may have changed in its last turn, or since.
    has_acted: bool,
    /// The life in it.
    last_number: u64,
}

/// What the next process must find on a disk.
#[derive(Clone, Copy, Debug, Default)]
struct Owed {
    /// The last entry and the vote in the log, if everything was synced when the last process ended.
    kept: Option<(Option<LogId>, Option<Vote>)>,
    /// The newest vote that its member has sent to a peer.
    given: Option<VoteGiven>,
}

impl Owed {
    /// Compares it with a log that was just opened.
    fn check(&self, wal: &Wal) -> Result<(), String> {
        let (last, vote) = (wal.last(), wal.vote());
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

/// An event in a machine's turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The process ended of its own accord, or with this error.
    Ended(Result<Ending, String>),
    /// The log could not be written; the process aborted.
    LogFailed(String),
    /// The power went while the disk was working.
    DiedInside,
    /// A bug: the process has panicked.
    Panicked(String),
    /// What must be on its disk is not there.
    Forgot(String),
    /// It was started.
    Started,
}

impl Host {
    /// A machine with an empty disk that is started at once.
    pub fn new(flags: Flags, seed: u64) -> Self {
        let host = flags.host;
        Self {
            index: host,
            chance: Chance::new(seed, &format!("host {}", flags.host)),
            flags,
            disk: MemDisk::new(),
            power: Power::On { start_ms: 0 },
            paused_until_ms: 0,
            clock_ppm: 0,
            leapt_until_ms: 0,
            wall_clock: WallClock::default(),
            pace: DiskPace::default(),
            dies_inside: None,
            has_had_disk_errors: false,
            features: Features::default(),
            is_replica: false,
            load: ProcessLoad::default(),
            life: None,
            lives: 0,
            disks: 1,
            volume: (host, 1),
            owed: Owed::default(),
            seed,
            has_acted: true,
            last_number: 0,
        }
    }

    /// Whether a process runs.
    pub fn is_up(&self) -> bool {
        self.life.is_some()
    }

    /// Whether anything may have changed here in its last turn. If not, the checks skip it.
    pub fn has_acted(&self) -> bool {
        self.has_acted
    }

    /// Whether it runs and has the processor.
    pub fn is_awake(&self, now_ms: u64) -> bool {
        self.is_up() && self.paused_until_ms <= now_ms
    }

    /// Whether its disk and its clock have no fault, and its process is not asked to stop.
    pub fn is_sound(&self, now_ms: u64) -> bool {
        self.is_intact(now_ms) && self.pace == DiskPace::default() && !self.load.state().is_busy
    }

    /// Whether it is sound, except that its disk may be slow and an entry may be costly.
    pub(crate) fn is_intact(&self, now_ms: u64) -> bool {
        self.is_undamaged(now_ms) && !self.load.has_fault()
    }

    /// Whether it is intact, except that its process may hang or lack memory.
    pub(crate) fn is_undamaged(&self, now_ms: u64) -> bool {
        self.clock_ppm == 0
            && !self.has_leapt(now_ms)
            && matches!(self.power, Power::On { .. })
            && !self.is_stopping()
            && self.dies_inside.is_none()
            && self.disk.is_free_of_faults()
            && self.disk.capacity() >= PLENTY_BYTES
            && !self.member().is_some_and(|member| member.view().has_damage())
    }

    /// Whether its process is shutting down gracefully, and accepts no more requests.
    pub(crate) fn is_stopping(&self) -> bool {
        self.life.as_ref().is_some_and(|life| *life.stop.borrow())
    }

    /// Whether its clock has jumped lately.
    pub(crate) fn has_leapt(&self, now_ms: u64) -> bool {
        now_ms < self.leapt_until_ms
    }

    /// Whether a process runs that accepts only the initial cluster version.
    pub(crate) fn holds_version(&self) -> bool {
        self.life.as_ref().is_some_and(|life| life.holds_version)
    }

    /// The longest time that a sync takes now.
    pub(crate) fn sync_ms_max(&self) -> u64 {
        self.pace.sync_ms_max + self.pace.stall_ms
    }

    /// Ends a slow or hung disk. The sync in progress completes at once.
    pub(crate) fn restore_pace(&mut self) {
        self.pace = DiskPace::default();
        if let Some(at_ms) = self.life.as_mut().and_then(|life| life.sync_at_ms.as_mut()) {
            *at_ms = 0;
        }
    }

    /// The member, when the process has come that far.
    pub fn member(&self) -> Option<Member> {
        self.life
            .as_ref()
            .and_then(|life| look(&life.signs).member.clone())
    }

    /// Its clients' calls.
    pub fn calls(&self) -> Calls {
        let life = self.life.as_ref();
        life.map_or_else(Calls::default, |life| look(&life.signs).calls.clone())
    }

    /// The log, when the process has come that far.
    pub fn wal(&self) -> Option<Wal> {
        self.life.as_ref().and_then(|life| look(&life.signs).wal.clone())
    }

    /// The member's id, when the process has come that far.
    pub fn member_id(&self) -> Option<MemberId> {
        let identity = self.identity()?;
        (identity.cluster().get() != 0).then(|| identity.member())
    }

    /// Which life this is; 0 before the first.
    pub fn life_number(&self) -> u64 {
        self.life.as_ref().map_or(0, |life| life.number)
    }

    /// The name of its disk.
    pub fn volume_name(&self) -> (usize, u64) {
        self.volume
    }

    /// Takes its disk out and puts another one in. No process may be running.
    pub fn exchange(&mut self, volume: Volume) -> Volume {
        assert!(self.life.is_none(), "a disk is not taken from under a process");
        // Faults stay with the machine, not with the disk.
        self.disk.clear_faults();
        self.disk.set_capacity(PLENTY_BYTES);
        self.dies_inside = None;
        self.owed = Owed::default();
        let name = std::mem::replace(&mut self.volume, volume.name);
        let disk = std::mem::replace(&mut self.disk, volume.disk);
        Volume { disk, name }
    }

    /// An empty disk.
    pub fn fresh_volume(&mut self) -> Volume {
        self.disks += 1;
        let name = (self.index, self.disks);
        let disk = MemDisk::new();
        Volume { disk, name }
    }

    /// The identity of its process, once it is known; also of one that belongs to no cluster.
    pub fn identity(&self) -> Option<PeerIdentity> {
        let life = self.life.as_ref()?;
        look(&life.signs).identity.clone()
    }

    /// Whether everything appended to the log is on the disk, as far as the writer knows.
    pub fn is_log_settled(&self) -> bool {
        let Some(life) = &self.life else { return false };
        life.sync_at_ms.is_none() && life.writer.as_ref().is_some_and(|writer| !writer.has_work())
    }

    /// Notes a vote that its member has sent to a peer.
    pub fn has_given(&mut self, vote: VoteGiven) {
        if self.flags.set.is_none() && self.owed.given.is_none_or(|given| given.term <= vote.term) {
            self.owed.given = Some(vote);
        }
    }

    /// Where its tasks run.
    pub fn runtime(&self) -> Option<tokio::runtime::Handle> {
        self.life.as_ref().map(|life| life.runtime.handle().clone())
    }

    fn start(&mut self, now_ms: u64, net: &Net) {
        self.lives += 1;
        let seed = crate::chance::mix(self.seed ^ (self.index as u64) << 32 ^ self.lives);
        let runtime = seeded_runtime(seed);
        let signs = SharedSigns::default();
        look(&signs).keeper_ms_max = self.pace.keeper_ms_max;
        let chance = Chance::new(seed, "life");
        let base = runtime.block_on(async { Instant::now() });
        let stop = watch::Sender::new(false);
        let holds_version = now_ms < version_hold::released_at_ms(self.seed);
        let surroundings = Surroundings {
            features: self.features,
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
            chance,
            Arc::clone(&signs),
            stop.subscribe(),
        ));
        self.life = Some(Life {
            runtime,
            signs,
            base,
            since_ms: (now_ms, 0),
            clock_ms: 0,
            leap_ms: 0,
            stop,
            writer: None,
            sync_at_ms: None,
            number: self.lives,
            holds_version,
            polls: 0,
        });
    }

    /// Makes its clock gain this many millionths from now on.
    pub fn set_clock(&mut self, now_ms: u64, ppm: i64) {
        let before = std::mem::replace(&mut self.clock_ppm, ppm);
        if let Some(life) = &mut self.life {
            life.since_ms = (now_ms, life.local_ms(now_ms, before));
        }
    }

    /// Its clock leaps ahead; false when no process runs.
    pub fn leap(&mut self, now_ms: u64, by_ms: u64) -> bool {
        let Some(life) = &mut self.life else { return false };
        life.leap_ms += by_ms;
        self.leapt_until_ms = now_ms + LEAP_FELT_MS;
        true
    }

    /// Asks the process to stop in good order; it is started again some time later.
    pub fn stop_gracefully(&mut self, now_ms: u64, down_ms: u64) -> bool {
        let Some(life) = &self.life else { return false };
        life.stop.send_replace(true);
        self.start_again(now_ms + down_ms);
        true
    }

    /// Asks its pod to stop, and kills it when that takes too long. It is not started again.
    pub fn end_pod(&mut self, now_ms: u64) {
        match &self.life {
            Some(life) => {
                life.stop.send_replace(true);
                self.power = Power::Ending {
                    kill_ms: now_ms + GRACE_MS,
                };
            }
            None => self.power = Power::Off,
        }
    }

    /// Starts an ended process again at that time, unless its pod must go.
    pub fn start_again(&mut self, start_ms: u64) {
        if let Power::On { .. } = self.power {
            self.power = Power::On { start_ms };
        }
    }

    /// Ends the process at once, wherever it is. Its disk's cache survives.
    pub fn kill(&mut self, net: &Net) {
        self.end_life(net, false);
    }

    fn end_life(&mut self, net: &Net, is_silent: bool) {
        // A dead disk has stored nothing more, and pods that leave for good empty their disks.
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

    /// Takes the power away: unsynced bytes go as `loss` says.
    pub fn lose_power(&mut self, net: &Net, loss: Loss) {
        self.end_life(net, true);
        self.disk.power_loss(loss);
        self.dies_inside = None;
    }

    /// An empty disk takes the place of the old one.
    pub fn wipe(&mut self, net: &Net) {
        self.end_life(net, false);
        let fresh = self.fresh_volume();
        self.exchange(fresh);
        net.has_other_disk(self.index);
    }

    /// Lets the machine run up to `now_ms` of the world's time.
    pub fn turn(&mut self, now_ms: u64, net: &Net) -> Option<Event> {
        self.wall_clock.advance(now_ms);
        let before = self.life.as_ref().map(|life| (life.number, life.sync_at_ms));
        let event = self.take_turn(now_ms, net);
        let after = self.life.as_ref().map(|life| (life.number, life.sync_at_ms));
        let has_polled = self.life.as_mut().is_some_and(Life::has_polled);
        // A process that ended between two turns was there in the last one.
        self.has_acted =
            event.is_some() || has_polled || before != after || self.last_number != self.life_number();
        self.last_number = self.life_number();
        event
    }

    fn take_turn(&mut self, now_ms: u64, net: &Net) -> Option<Event> {
        if let Power::On { start_ms } = self.power
            && self.life.is_none()
            && start_ms <= now_ms
        {
            self.start(now_ms, net);
            return Some(Event::Started);
        }
        if let Power::Ending { kill_ms } = self.power
            && (self.life.is_none() || kill_ms <= now_ms)
        {
            self.kill(net);
            self.power = Power::Off;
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
                let loss = self.dies_inside.unwrap_or(Loss::DropUnsynced);
                self.lose_power(net, loss);
                self.start_again(now_ms + RESTART_MS);
            }
            Some(Event::Ended(Ok(Ending::Removed))) if self.flags.set.is_none() => {
                self.end_life(net, false);
                self.power = Power::Off;
            }
            Some(Event::Ended(_)) => {
                self.end_life(net, false);
                if let Power::On { start_ms } = &mut self.power {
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
        let mut signs = look(&life.signs);
        signs.keeper_ms_max = self.pace.keeper_ms_max;
        let mut forgot = None;
        if life.writer.is_none() {
            life.writer = signs.writer.take();
            if life.writer.is_some()
                && let Some(wal) = &signs.wal
            {
                forgot = self.owed.check(wal).err();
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

    /// The log's thread: what is written is synced a while later.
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
                // All is written, or there is no room for more.
                Ok(false) => {
                    if let Some(tell) = look(&life.signs).log_end.take() {
                        let _ = tell.send(());
                    }
                    return None;
                }
                Err(error) => return Some(error.to_string()),
            }
            let mut wait_ms = self.chance.between(0, pace.sync_ms_max);
            if self.chance.per_mille(pace.stall_per_mille) {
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

/// A runtime with a clock that stands still until it is advanced, and with random numbers from `seed`.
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
