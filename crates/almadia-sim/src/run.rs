//! Runs one simulated cluster with its faults, clients and checks, and reports the result.
//!
//! To check liveness, the faults stop at the end and the cluster must recover: it has a leader, all members have
//! applied the same entries, and every member serves requests.

use crate::amplification;
use crate::checks::cluster::{Failure, Observer};
use crate::checks::{Check, LeaseBounds, check_all};
use crate::clients::{Clients, WorkloadConfig};
use crate::distance::{self, UnevenDelays};
use crate::faults::stress::StressScheduler;
use crate::faults::{self, Applier, ScheduledFault};
use crate::history::{Call, History, Outcome, PutRequest, Request, range_of};
use crate::pair::{self, WitnessFaults};
use crate::rng::{SeededRng, mix};
use crate::theme::RunProfile;
use crate::trace::Trace;
use crate::waivers::WaiverTimes;
use crate::watchdog;
use crate::world::host::Event;
use crate::world::set::{PODS_MAX, SPARE};
use crate::world::{World, WorldConfig};
use almadia_command::ClusterVersion;
use almadia_member::Settings;
use std::collections::BTreeMap;
use std::time::Duration;

/// Initial period without faults, for bootstrap.
pub(crate) const QUIET_MS: u64 = 3_000;

/// Deadline for electing a leader after the faults and operator jobs end. A candidate waits for openraft's leader lease
/// (the maximum election timeout) and its own timeout, up to 600 ms each. A candidate whose log is known to be shorter
/// waits two more timeouts, and a split vote costs another.
const LEADER_MS: u64 = 2_400;

/// Duration of the fault-free client traffic at the end of some runs.
const PEACE_MS: u64 = 20_000;

/// One in this many seeds keeps its clients running after the faults.
const PEACEFUL_EVERY: u64 = 4;

/// Deadline for all members, including replacements, to become healthy.
const WELL_MS: u64 = 60_000;

/// Deadline for a healthy cluster to respond to a request.
const ANSWER_MS: u64 = 5_000;

/// Length of the seed cycle.
const ROUND: u64 = 20;

/// The seeds of each cycle that run a self-managed cluster.
const SETS: std::ops::RangeInclusive<u64> = 12..=14;

/// Deadline for a self-managed cluster with a majority to reach its target size. Each ordinal may need one removal and
/// one join, and a new leader waits before its first change.
const WHOLE_MS: u64 = 60_000;

/// The inputs of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed for all random choices.
    pub seed: u64,
    /// Initial number of members.
    pub size: usize,
    /// Whether the members are StatefulSet pods that join and leave automatically.
    pub is_set: bool,
    /// The focus of the run, if it has one.
    pub theme: Option<RunProfile>,
    /// The timers and batch sizes of all members.
    pub settings: Settings,
    /// Machines that start late, with their start times. They are never a majority.
    pub late: Vec<(usize, u64)>,
    /// End of the fault phase.
    pub until_ms: u64,
    /// The faults, sorted by time.
    pub faults: Vec<ScheduledFault>,
}

impl Plan {
    /// Generates the plan for a seed.
    pub fn draw(seed: u64, until_ms: u64) -> Self {
        if amplification::SEEDS.contains(&seed) {
            return amplification::draw_plan(seed, until_ms);
        }
        if pair::SEEDS.contains(&seed) {
            return pair::draw_plan(seed, until_ms);
        }
        if distance::SEEDS.contains(&seed) {
            return distance::draw_plan(seed, until_ms);
        }
        if SETS.contains(&(seed % ROUND)) {
            return Self::draw_for_set(seed, until_ms);
        }
        if let Some(theme) = RunProfile::of(seed) {
            return Self::draw_for_theme(theme, seed, until_ms);
        }
        let mut rng = SeededRng::new(seed, "plan");
        let size = *rng.pick(&[1, 3, 3, 3, 3, 3, 5, 5, 7]);
        let mut faults = faults::draw(seed, size, machines(size), QUIET_MS, until_ms);
        faults::version_hold::add_restarts(&mut faults, seed, machines(size), until_ms);
        Self {
            seed,
            size,
            is_set: false,
            theme: None,
            settings: Settings::default(),
            late: draw_late(seed, size),
            until_ms,
            faults,
        }
    }

    fn draw_for_theme(theme: RunProfile, seed: u64, until_ms: u64) -> Self {
        let mut rng = SeededRng::new(seed, "theme plan");
        let size = *rng.pick(&[3, 3, 3, 5]);
        Self {
            seed,
            size,
            is_set: false,
            theme: Some(theme),
            settings: Settings::default(),
            late: Vec::new(),
            until_ms,
            faults: faults::draw_for_theme(theme, seed, size, QUIET_MS, until_ms),
        }
    }

    /// Generates the plan for a StatefulSet, with faults from time zero.
    fn draw_for_set(seed: u64, until_ms: u64) -> Self {
        let mut rng = SeededRng::new(seed, "set plan");
        let size = *rng.pick(&[1, 3, 3, 3, 5]);
        Self {
            seed,
            size,
            is_set: true,
            theme: None,
            settings: Settings::default(),
            late: Vec::new(),
            until_ms,
            faults: faults::draw_for_set(seed, size, until_ms),
        }
    }

    /// Returns the number of machines that initially have no member.
    fn spare(&self) -> usize {
        match self.is_set {
            true => PODS_MAX + SPARE - self.size,
            false => machines(self.size) - self.size,
        }
    }
}

/// Picks machines that start late, during or long after bootstrap. A third of the runs have them.
fn draw_late(seed: u64, size: usize) -> Vec<(usize, u64)> {
    let mut rng = SeededRng::new(seed, "late");
    if !rng.per_mille(333) {
        return Vec::new();
    }
    let count = rng.below(size.div_ceil(2) as u64) as usize;
    let first = rng.below(size as u64) as usize;
    let mut late = |place| ((first + place) % size, *rng.pick(&[500, 2_000, 5_000, 12_000]));
    (0..count).map(&mut late).collect()
}

/// Returns the number of machines for `size` members, including any spares for growth.
pub(crate) fn machines(size: usize) -> usize {
    if size == 1 { 1 } else { size + 2 }
}

/// The results of a run.
pub struct Report {
    /// The hash of all trace events.
    pub hash: u64,
    /// The number of events.
    pub events: u64,
    /// The simulated time at the end.
    pub simulated_ms: u64,
    /// Number of injected faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Maximum number of concurrent faults.
    pub faults_at_once: usize,
    /// The client-visible history.
    pub history: History,
    /// The number of checks made.
    pub checked: u64,
    /// The time from the end of the faults to the first leader.
    pub leader_after_ms: Option<u64>,
    /// Number of terms that had a leader.
    pub terms: u64,
    /// Number of committed entries.
    pub entries: u64,
    /// The invariant violations.
    pub failures: Vec<Failure>,
    /// Human-readable events with their times.
    pub timeline: Vec<(u64, String)>,
}

/// A run in progress.
struct SimulationRun {
    world: World,
    clients: Clients,
    applier: Applier,
    stress: StressScheduler,
    witness_faults: WitnessFaults,
    uneven_delays: Option<UnevenDelays>,
    observer: Observer,
    /// Final target size of a self-managed cluster.
    last_size: u32,
    failures: Vec<Failure>,
    /// Whether clients keep running after the fault phase.
    is_peaceful: bool,
    /// The time from the end of the faults to the first leader.
    leader_after_ms: Option<u64>,
}

/// Runs a plan.
pub fn run(plan: &Plan) -> Report {
    run_with_waivers(plan).0
}

/// Like [`run`], and also returns the time for which the checks demanded less.
pub fn run_with_waivers(plan: &Plan) -> (Report, WaiverTimes) {
    run_into(plan, Trace::default())
}

/// Checks determinism by running a plan again. If the hash differs, two more runs locate the first divergent event.
pub fn is_same_again(plan: &Plan, report: &Report) -> Result<(), String> {
    let again = run(plan);
    if again.hash == report.hash {
        return Ok(());
    }
    let traces = [Trace::keeping_all(), Trace::keeping_all()];
    for trace in &traces {
        run_into(plan, trace.clone());
    }
    let [one, other] = traces;
    let parting = one
        .parting(&other)
        .unwrap_or_else(|| "but not at the third and fourth".to_owned());
    Err(format!(
        "hash {:016x}, and again {:016x}: {parting}",
        report.hash, again.hash
    ))
}

fn run_into(plan: &Plan, trace: Trace) -> (Report, WaiverTimes) {
    watchdog::watch(plan, || match amplification::SEEDS.contains(&plan.seed) {
        true => amplification::simulate(plan, trace),
        false => simulate(plan, trace),
    })
}

fn simulate(plan: &Plan, trace: Trace) -> (Report, WaiverTimes) {
    let mut rng = SeededRng::new(plan.seed, "manner");
    let beginning = WorldConfig {
        seed: plan.seed,
        size: plan.size,
        spare: plan.spare(),
        is_set: plan.is_set,
        request_limit: Duration::from_millis(*rng.pick(&[1_500, 3_000, 7_000])),
        settings: plan.settings,
        late: plan.late.clone(),
    };
    let world = World::new(&beginning, trace);
    let manner = WorkloadConfig::draw(&mut rng);
    let manner = plan.theme.map_or(manner, |theme| manner.for_theme(theme));
    let clients = Clients::start(&world, plan.seed, manner);
    let applier = Applier::new(&world, plan.faults.clone(), mix(plan.seed));
    let mut run = SimulationRun {
        world,
        clients,
        applier,
        stress: StressScheduler::new(plan.seed, plan.until_ms),
        witness_faults: WitnessFaults::new(plan.seed, plan.until_ms),
        uneven_delays: UnevenDelays::of(plan),
        observer: Observer::new(plan.is_set),
        last_size: *rng.pick(&[1, 3, 5]),
        failures: Vec::new(),
        is_peaceful: plan.seed.is_multiple_of(PEACEFUL_EVERY),
        leader_after_ms: None,
    };
    run.until(plan.until_ms);
    run.become_well();
    let waivers = std::mem::take(&mut run.observer.waivers).finish(plan.seed);
    (run.report(), waivers)
}

impl SimulationRun {
    /// Advances the simulation by one step.
    fn step(&mut self) {
        watchdog::note_time(self.world.now_ms());
        self.applier.members.update(&self.observer);
        self.witness_faults
            .turn(&self.world, &mut self.applier, &mut self.clients);
        self.applier.turn(&mut self.world);
        if let Some(kind) = self.stress.turn(&mut self.world, &mut self.clients) {
            *self.applier.done.entry(kind).or_default() += 1;
        }
        let has_new_delays = self
            .uneven_delays
            .as_mut()
            .is_some_and(|delays| delays.turn(&self.world));
        if has_new_delays
            || self.applier.last_fault_ms() == Some(self.world.now_ms())
            || !self.applier.is_idle()
        {
            self.observer.note_disturbance();
        }
        let events = self.world.step();
        self.applier.hear(&mut self.world, &events);
        for (machine, event) in &events {
            match event {
                Event::Panicked(text) => self.fail(Check::NoPanic, format!("m{machine}: {text}")),
                Event::Forgot(text) => self.fail(Check::Kept, format!("m{machine}: {text}")),
                _ => {}
            }
        }
        if let Some(text) = self.clients.breach() {
            self.fail(Check::Permission, text);
        }
        for text in crate::panics::take() {
            self.fail(Check::NoPanic, text);
        }
        self.observer.observe(&self.world);
        if let Some(machine) = self.observer.take_probe() {
            self.clients.probe(&self.world, machine);
        }
    }

    fn has_failed(&self) -> bool {
        !self.failures.is_empty() || !self.observer.failures().is_empty()
    }

    fn fail(&mut self, check: Check, text: String) {
        let at_ms = self.world.now_ms();
        self.failures.push(check.failure(at_ms, text));
    }

    fn until(&mut self, end_ms: u64) {
        while self.world.now_ms() < end_ms && !self.has_failed() {
            self.step();
        }
    }

    /// Steps until a condition holds; returns false after the time limit.
    fn until_holds(&mut self, limit_ms: u64, holds: impl Fn(&SimulationRun) -> bool) -> bool {
        let end_ms = self.world.now_ms() + limit_ms;
        while !self.has_failed() {
            if holds(self) {
                return true;
            }
            if self.world.now_ms() >= end_ms {
                return false;
            }
            self.step();
        }
        true
    }

    fn become_well(&mut self) {
        self.applier.stop(&mut self.world);
        let now_ms = self.world.now_ms();
        self.world.trace.tell(now_ms, "the faults stop".to_owned());
        if self.world.set.is_some() {
            // Expect a leader only if enough voters are running; otherwise the cluster must be scaled up first.
            if self.can_commit() && !self.has_leader_in_time() {
                return self.fail(
                    Check::Liveness,
                    format!("no leader of a set in time: {}", self.standings()),
                );
            }
            self.become_whole();
        }
        if !self.has_leader_in_time() {
            return self.fail(
                Check::Liveness,
                format!("no leader in time: {}", self.standings()),
            );
        }
        if !self.until_holds(WELL_MS, |run| run.applier.is_idle() && run.are_all_members_up()) {
            return self.fail(
                Check::Liveness,
                format!("not everybody is up: {}", self.standings()),
            );
        }
        if !self.until_holds(LEADER_MS, Self::has_leader) {
            return self.fail(
                Check::Liveness,
                format!("the leader is gone: {}", self.standings()),
            );
        }
        if self.world.set.is_none() && self.is_peaceful {
            // Timing guarantees must hold now that the faults have stopped.
            let end_ms = self.world.now_ms() + PEACE_MS;
            self.until(end_ms);
        }
        self.clients.stop();
        self.observer.stop_expecting_writes();
        if !self.until_holds(WELL_MS, |run| run.clients.have_finished() && run.is_together()) {
            if let Some(silence) = self.clients.recorder().silence() {
                return self.fail(Check::WatchSilent, silence);
            }
            return self.fail(Check::Liveness, format!("not together: {}", self.standings()));
        }
        self.ask_all_members();
        self.observer.compare_all(&self.world);
        if !self.has_failed() {
            self.check_history();
        }
    }

    /// Checks what the clients have observed against the committed log.
    fn check_history(&mut self) {
        let now_ms = self.world.now_ms();
        let recorder = self.clients.recorder().clone();
        let mut recorded = recorder.lock();
        self.observer.finish(&recorded, now_ms);
        recorded.history.changes = self.observer.reference().changes().to_vec();
        let watched = recorded.watched_changes();
        recorded.history.changes.extend(watched);
        let bounds = LeaseBounds {
            // Client and member clocks advance in steps.
            early_us: 4 * crate::world::STEP_MS * 1000,
            early_ppm: self.clock_error_ppm(),
            ..LeaseBounds::default()
        };
        let leaps = self.applier.clock_leaps();
        recorded.history.disturbances = self.observer.outages().iter().cloned().chain(leaps).collect();
        for finding in check_all(&recorded.history, bounds) {
            self.fail(Check::History(finding.promise), finding.what);
        }
    }

    /// Waits for a leader and records the elapsed time. Time with pending operator jobs is excluded, because the
    /// majority may depend on members that have yet to start.
    fn has_leader_in_time(&mut self) -> bool {
        let (stopped_ms, mut quiet_ms) = (self.world.now_ms(), self.world.now_ms());
        while !self.has_failed() {
            let now_ms = self.world.now_ms();
            if self.has_leader() {
                self.leader_after_ms = self.leader_after_ms.max(Some(now_ms - quiet_ms));
                return true;
            }
            if !self.applier.is_idle() || pair::awaits_witness(&self.world) || self.is_replaying() {
                quiet_ms = now_ms;
            }
            if now_ms - quiet_ms > LEADER_MS || now_ms - stopped_ms > WELL_MS {
                return false;
            }
            self.step();
        }
        true
    }

    /// Whether a process is still starting, because it applies the entries of its log, and a majority needs it.
    fn is_replaying(&self) -> bool {
        let mut starting = self
            .world
            .hosts
            .iter()
            .filter(|host| host.is_up() && host.member().is_none());
        starting.any(|host| host.load.state().is_applying) && !self.observer.has_running_majority(&self.world)
    }

    /// Waits until a self-managed cluster reaches its target size, and then scales it once more without faults.
    fn become_whole(&mut self) {
        let is_whole = |run: &SimulationRun| {
            let set = run.world.set.as_ref();
            set.is_some_and(|set| set.is_whole(&run.world.hosts))
        };
        if !self.until_holds(WHOLE_MS, is_whole) {
            // Pods that stopped before they could leave are still voters. As documented, a cluster without a majority
            // then waits until it is scaled up again.
            if self.has_leader() && self.can_commit() {
                return self.fail(Check::Whole, format!("it has a leader: {}", self.standings()));
            }
            faults::scale(&mut self.world, PODS_MAX as u32);
            if !self.until_holds(WHOLE_MS, is_whole) {
                return self.fail(Check::Whole, format!("all are there: {}", self.standings()));
            }
        }
        // A member that learns of the leader late may get requests that it cannot serve yet.
        self.until_holds(LEADER_MS, Self::has_leader);
        // A member that still lags from the faults may need a snapshot, like a new one.
        let committed = self.observer.committed_len();
        let has_caught_up = |member: almadia_member::Member| member.view().applied().0.0 >= committed;
        if !self.until_holds(WELL_MS, |run| run.members().all(has_caught_up)) {
            return self.fail(Check::Liveness, format!("a member lags: {}", self.standings()));
        }
        let (since_ms, before) = (
            self.world.now_ms(),
            self.world.set.as_ref().map(|set| set.api.size()),
        );
        faults::scale(&mut self.world, self.last_size);
        if !self.until_holds(WHOLE_MS, is_whole) {
            return self.fail(
                Check::Whole,
                format!("the target size is {}: {}", self.last_size, self.standings()),
            );
        }
        // A new member serves while it receives a snapshot, and the snapshot may replace the outcome of a request.
        let only_leave = before >= Some(self.last_size);
        if let Some(call) = self.cut_off_since(since_ms).filter(|_| only_leave) {
            self.fail(Check::FinishedCalls, call);
        }
    }

    /// Finds a call after `since_ms` that ended with an unknown outcome before its timeout. This must not happen while
    /// a healthy cluster scales down.
    fn cut_off_since(&self, since_ms: u64) -> Option<String> {
        let recorded = self.clients.recorder().lock();
        let mut calls = recorded.history.calls.iter();
        let patience_us = self.clients.patience().as_micros() as u64;
        let is_cut_off = |call: &&Call| {
            call.invoked_us >= since_ms * 1000
                && call.returned_us < call.invoked_us + patience_us
                && matches!(call.outcome, Outcome::Unknown)
        };
        calls.find(is_cut_off).map(|call| format!("{call:?}"))
    }

    /// Returns whether enough voters are running to commit, since a leader without a majority still reports itself as
    /// leader. Until bootstrap finishes, all initial members must be running.
    fn can_commit(&self) -> bool {
        self.observer.committed_len() > 0 && self.observer.has_running_majority(&self.world)
    }

    /// Returns how early the fastest clock may expire a lease, in parts per million of its TTL. Clock jumps are
    /// recorded as disturbances instead.
    fn clock_error_ppm(&self) -> u64 {
        match self.applier.fastest_ppm {
            0 => 0,
            // Convert the drift to a fraction of simulated time, and add one for rounding.
            fastest => fastest * 1_000_000 / (1_000_000 + fastest) + 1,
        }
    }

    fn are_all_members_up(&self) -> bool {
        let on = |host: &&crate::world::host::Host| host.power != crate::world::host::PowerState::Off;
        let mut hosts = self.world.hosts.iter().filter(on);
        hosts.all(|host| host.member().is_some() && !host.is_stopping())
    }

    fn members(&self) -> impl Iterator<Item = almadia_member::Member> {
        self.world.hosts.iter().filter_map(|host| host.member())
    }

    fn has_leader(&self) -> bool {
        let standings: Vec<_> = self.members().map(|member| *member.standing().borrow()).collect();
        let newest = standings.iter().map(|standing| standing.term).max();
        let leads = standings
            .iter()
            .any(|standing| standing.leading && Some(standing.term) == newest);
        let known = standings
            .iter()
            .filter(|standing| standing.leader.is_some() && Some(standing.term) == newest)
            .count();
        leads && known * 2 > standings.len()
    }

    /// Returns whether the cluster has converged: all members have applied all committed entries and agree on the
    /// membership, none awaits its vote, and the cluster version is the latest unless it is pinned.
    fn is_together(&self) -> bool {
        let end = self.observer.committed_len();
        let members: Vec<_> = self.members().collect();
        let ids: Vec<_> = members
            .first()
            .map(|member| member.members().iter().map(|one| (one.id, one.votes)).collect())
            .unwrap_or_default();
        let is_held = self.world.hosts.iter().any(|host| host.holds_version());
        self.has_leader()
            && pair::is_protected(&self.world)
            && members.len() == ids.len()
            && members.iter().all(|member| {
                let (view, status) = (member.view(), member.status());
                // A member checks free space only periodically, and may reject writes until the next check.
                let takes_writes = !status.no_space;
                view.applied().0.0 == end
                    && !view.compaction_pending()
                    && status.last_log.0 == end
                    && takes_writes
                    && !member.awaits_vote()
                    && (is_held || view.cluster_version() == ClusterVersion::LATEST)
            })
    }

    fn standings(&self) -> String {
        let words = self.world.hosts.iter().map(|host| match host.member() {
            None => format!("m{} {:?}", host.index, host.power),
            Some(member) => {
                let status = member.status();
                format!(
                    "m{} id {} term {} leader {:?} log {} committed {} applied {} members {:?}",
                    host.index,
                    status.member,
                    status.term,
                    status.leader.map(|id| id.to_string()),
                    status.last_log,
                    status.committed,
                    status.applied,
                    status
                        .members
                        .iter()
                        .map(|one| (one.id.to_string(), one.votes))
                        .collect::<Vec<_>>()
                )
            }
        });
        words.collect::<Vec<_>>().join("; ")
    }

    /// Writes and reads through every voter and read replica.
    fn ask_all_members(&mut self) {
        let serves = |member: almadia_member::Member| !member.is_restricted_learner();
        let up: Vec<usize> = (0..self.world.hosts.len())
            .filter(|index| self.world.hosts[*index].member().is_some_and(serves))
            .collect();
        for machine in up {
            let put = PutRequest {
                key: "end".into(),
                value: format!("m{machine}").into(),
                ..PutRequest::default()
            };
            for request in [Request::from(put), range_of("\0", "\0").into()] {
                if self.has_failed() {
                    return;
                }
                let asked = self.clients.ask(&self.world, machine, request.clone());
                self.until_holds(ANSWER_MS, |_| asked.is_finished());
                let recorded = self.clients.recorder().lock();
                let outcome = recorded.history.calls.last().map(|call| call.outcome.clone());
                drop(recorded);
                if !asked.is_finished() || !matches!(outcome, Some(Outcome::Done(_))) {
                    self.fail(
                        Check::Liveness,
                        format!("m{machine} answers {request:?} with {outcome:?}"),
                    );
                }
            }
        }
    }

    fn report(mut self) -> Report {
        let mut failures = std::mem::take(&mut self.failures);
        failures.extend_from_slice(self.observer.failures());
        let mut history = std::mem::take(&mut self.clients.recorder().lock().history);
        history.changes = self.observer.reference().changes().to_vec();
        let trace = self.world.trace.clone();
        Report {
            hash: trace.hash(),
            events: trace.events(),
            simulated_ms: self.world.now_ms(),
            faults: std::mem::take(&mut self.applier.done),
            faults_at_once: self.applier.at_once_max,
            history,
            checked: self.observer.asked,
            leader_after_ms: self.leader_after_ms,
            terms: self.observer.terms_with_leader(),
            entries: self.observer.committed_len(),
            failures,
            timeline: trace.lines(),
        }
    }
}
