//! Measures how much a disturbance delays writes.
//!
//! A `DisturbanceDriver` sets up, then clients write continuously. After a baseline period, the disturbance runs to
//! completion. Calls are split into those before and during the disturbance. Only the clients' puts are measured;
//! errors that the driver detects are listed separately.

mod compaction;
mod lease_expiry;
mod slow_watcher;
pub mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::engine::load::{self, Load, Plan, Window};
use super::flags::WorkloadSpecificFlags;
use super::slice::{UsageSample, complete, sample_at};
use super::target::TargetCluster;
use super::workload::WorkloadSpec;
use super::workload::plain::SimpleWorkload;
use super::workload::preload::{LimitedWorkload, StoppableWorkload};
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::global::Address;
use almadia_client::output::tell;

/// Timeout for one run, in case something hangs. It exceeds any wait that `--done-max` allows.
const COURSE_MAX: Duration = Duration::from_secs(1200);
/// Minimum length of the disturbed phase, so that it includes immediate after-effects.
const DISTURBED_MIN: Duration = Duration::from_secs(1);
/// Number of clients that write the history.
const HISTORY_CLIENTS: usize = 256;

/// A disturbance of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Disturbance {
    /// Measure writes during a compaction.
    Compaction,
    /// Measure writes while many leases expire at once.
    LeaseExpiry,
    /// Measure writes while a lagging watcher catches up.
    SlowWatcher,
}

impl Disturbance {
    /// Returns the name shown in tables.
    pub fn name(self, flags: &WorkloadSpecificFlags) -> String {
        match self {
            Self::Compaction => format!("compaction of {} revisions", flags.revisions),
            Self::LeaseExpiry => format!("{} of {} leases expire", flags.leases_due, flags.leases),
            Self::SlowWatcher => format!("watcher {} revisions behind", flags.behind),
        }
    }

    /// Creates the driver that runs all rounds against one cluster. `seed` must differ between runs.
    pub fn of(self, flags: &WorkloadSpecificFlags, seed: u64) -> Box<dyn DisturbanceDriver> {
        match self {
            Self::Compaction => Box::new(compaction::Compaction::new(flags.revisions)),
            Self::LeaseExpiry => {
                let due = flags.leases_due.min(flags.leases);
                Box::new(lease_expiry::LeaseExpiry::new(flags.leases, due, seed))
            }
            Self::SlowWatcher => Box::new(slow_watcher::SlowWatcher::new(flags.behind)),
        }
    }
}

/// Runs a disturbance against one cluster.
pub trait DisturbanceDriver {
    /// Performs setup before the writes begin.
    fn prepare(&mut self, course: &DisturbanceRun<'_>) -> Result<(), CommandError>;
    /// Returns the start time, if `prepare` has scheduled one.
    fn begins_at(&self) -> Option<Instant> {
        None
    }
    /// Runs the disturbance to completion.
    fn disturb(&mut self, course: &DisturbanceRun<'_>) -> Result<DisturbanceResult, CommandError>;
    /// Removes the data that the driver created, after the last round.
    fn clean_up(&mut self, _target: &TargetCluster, _places: &[Address]) -> Result<(), CommandError> {
        Ok(())
    }
}

/// The result of a disturbance.
#[derive(Debug)]
pub struct DisturbanceResult {
    /// The end time.
    pub at: Instant,
    /// Whether the disturbance completed, as opposed to being abandoned.
    pub is_complete: bool,
    /// Error counts by message.
    pub failures: BTreeMap<String, u64>,
}

impl DisturbanceResult {
    /// Returns a result for a disturbance that just completed without errors.
    fn now() -> Self {
        Self {
            at: Instant::now(),
            is_complete: true,
            failures: BTreeMap::new(),
        }
    }

    /// Returns a result for a disturbance that was just abandoned.
    fn given_up() -> Self {
        Self {
            is_complete: false,
            ..Self::now()
        }
    }
}

/// The parameters of one disturbance run against one cluster.
pub struct DisturbanceRun<'a> {
    /// The cluster under test.
    pub target: &'a TargetCluster,
    /// The runtime for calls to the cluster.
    pub foreground: &'a Foreground,
    /// The address of each connection of the writing clients.
    pub places: Vec<Address>,
    /// The workload.
    pub spec: WorkloadSpec,
    /// The number of writing clients.
    pub clients: usize,
    /// Writes per second, or `None` for closed-loop load.
    pub rate: Option<f64>,
    /// Warm-up time before the measurement.
    pub warm_up: Duration,
    /// Duration of the baseline measurement.
    pub duration: Duration,
    /// The RNG seed.
    pub seed: u64,
    /// Timeout for the disturbance to complete.
    pub done_max: Duration,
}

/// CPU time samples at the phase boundaries, and the result of the disturbance.
struct PhaseSamples {
    quiet: UsageSample,
    disturbed: UsageSample,
    end: UsageSample,
    done: DisturbanceResult,
}

impl DisturbanceRun<'_> {
    /// Runs the setup, the baseline measurement and the disturbance.
    pub fn run(
        &self,
        disturber: &mut dyn DisturbanceDriver,
    ) -> Result<DisturbanceMeasurements, CommandError> {
        disturber.prepare(self)?;
        let from = Instant::now();
        let plan = Plan {
            connections: self.places.clone(),
            clients: self.clients,
            rate: self.rate,
            window: Window {
                from,
                until: Some(from + COURSE_MAX),
            },
            keep_calls: true,
        };
        let stop = AtomicBool::new(false);
        let mut calls = StoppableWorkload::new(self.puts(self.clients), &stop);
        std::thread::scope(|scope| {
            let running = scope.spawn(|| load::run_as(self.target.token(), &plan, &mut calls));
            let marks = self.observe(disturber);
            stop.store(true, Ordering::Relaxed);
            let load = running
                .join()
                .map_err(|_| CommandError::failed("the load generator panicked"))?;
            Ok(DisturbanceMeasurements::of(&load, &marks?))
        })
    }

    fn observe(&self, disturber: &mut dyn DisturbanceDriver) -> Result<PhaseSamples, CommandError> {
        let from = Instant::now() + self.warm_up;
        let quiet = sample_at(from, self.target)?;
        let begin = disturber.begins_at().unwrap_or(from + self.duration);
        let disturbed = sample_at(begin, self.target)?;
        let done = disturber.disturb(self)?;
        let end = sample_at(done.at.max(disturbed.at + DISTURBED_MIN), self.target)?;
        Ok(PhaseSamples {
            quiet,
            disturbed,
            end,
            done,
        })
    }

    /// Builds up revision history by writing the benchmark's keys.
    fn write_history(&self, revisions: u64) -> Result<(), CommandError> {
        tell(format_args!(
            "{}: writing {revisions} revisions",
            self.target.name
        ));
        let mut puts = LimitedWorkload::new(self.puts(HISTORY_CLIENTS), revisions);
        let load = complete(&mut puts, self.target, &self.places, HISTORY_CLIENTS);
        match load.failures.iter().next() {
            None => Ok(()),
            Some((reason, count)) => Err(CommandError::failed(format!(
                "cannot write history on {}: {count} × {reason}",
                self.target.name
            ))),
        }
    }

    fn puts(&self, clients: usize) -> SimpleWorkload {
        SimpleWorkload::new(self.spec.clone(), 0, clients, self.seed)
    }
}

/// Write statistics for one phase.
#[derive(Clone, Debug)]
pub struct PhaseStatistics {
    /// Number of writes acknowledged during the phase.
    pub operations: u64,
    /// Write latencies in nanoseconds.
    pub latencies_ns: Histogram<u64>,
    /// Duration of the phase.
    pub seconds: f64,
    /// CPU time of the members, if their PIDs are known.
    pub server_cpu: Option<Duration>,
}

/// The measurements of one disturbance run.
#[derive(Clone, Debug)]
pub struct DisturbanceMeasurements {
    /// The baseline phase.
    pub before: PhaseStatistics,
    /// The disturbed phase.
    pub during: PhaseStatistics,
    /// Duration of the disturbance, or `None` if it was abandoned.
    pub done_after: Option<Duration>,
    /// CPU time of the load generator per write, in microseconds.
    pub generator_us: f64,
    /// Counts of failed writes and of errors detected by the disturbance driver.
    pub failures: BTreeMap<String, u64>,
    /// Whether the disturbance driver detected an error.
    pub is_wrong: bool,
}

impl DisturbanceMeasurements {
    fn of(load: &Load, marks: &PhaseSamples) -> Self {
        let moments = [marks.quiet.at, marks.disturbed.at, marks.end.at];
        let [mut before, mut during] = split(&load.calls, moments);
        before.server_cpu = used(&marks.quiet, &marks.disturbed);
        during.server_cpu = used(&marks.disturbed, &marks.end);
        let generator = marks.end.generator.cpu.saturating_sub(marks.quiet.generator.cpu);
        let done_after = marks.done.at.saturating_duration_since(marks.disturbed.at);
        let mut failures = load.failures.clone();
        if !marks.done.is_complete {
            failures.insert("did not finish within --done-max".to_owned(), 1);
        }
        for (reason, count) in &marks.done.failures {
            *failures.entry(reason.clone()).or_default() += count;
        }
        Self {
            done_after: marks.done.is_complete.then_some(done_after),
            generator_us: generator.as_secs_f64() * 1e6 / (before.operations + during.operations) as f64,
            failures,
            is_wrong: !marks.done.failures.is_empty(),
            before,
            during,
        }
    }
}

impl fmt::Display for DisturbanceMeasurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let p99_ms = |phase: &PhaseStatistics| phase.latencies_ns.value_at_quantile(0.99) as f64 / 1e6;
        write!(
            f,
            "p99 {:.2} ms before, {:.2} ms during, ",
            p99_ms(&self.before),
            p99_ms(&self.during)
        )?;
        match self.done_after {
            Some(time) => write!(f, "done after {:.2} s", time.as_secs_f64()),
            None => f.write_str("did not finish within --done-max"),
        }
    }
}

/// Splits calls, given as start and end times, into those before and during the disturbance. A call in flight when the
/// disturbance begins counts as disturbed, because it may be delayed by it.
fn split(calls: &[(Instant, Instant)], [from, begin, end]: [Instant; 3]) -> [PhaseStatistics; 2] {
    let phase = |from: Instant, until: Instant, belongs: &dyn Fn(Instant, Instant) -> bool| {
        let mut latencies_ns = Load::empty().latencies_ns;
        let mut operations = 0;
        for (began, ended) in calls {
            operations += u64::from((from..until).contains(ended));
            if belongs(*began, *ended) {
                latencies_ns.saturating_record((*ended - *began).as_nanos() as u64);
            }
        }
        PhaseStatistics {
            operations,
            latencies_ns,
            seconds: until.saturating_duration_since(from).as_secs_f64(),
            server_cpu: None,
        }
    };
    [
        phase(from, begin, &|began, ended| began >= from && ended < begin),
        phase(begin, end, &|began, ended| began < end && ended >= begin),
    ]
}

fn used(before: &UsageSample, after: &UsageSample) -> Option<Duration> {
    let (before, after) = before.servers.zip(after.servers)?;
    Some(after.cpu.saturating_sub(before.cpu))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write that overlaps the disturbance counts as disturbed, and one that ended earlier as undisturbed. Writes
    /// that began before the measurement or after its end are ignored.
    #[test]
    fn calls_are_split_at_the_disturbance() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let calls = [
            (at(0), at(15)),
            (at(20), at(22)),
            (at(90), at(95)),
            (at(95), at(180)),
            (at(100), at(101)),
            (at(190), at(260)),
            (at(200), at(201)),
        ];
        let [before, during] = split(&calls, [at(10), at(100), at(200)]);
        assert_eq!((before.operations, before.latencies_ns.len()), (3, 2));
        assert_eq!((during.operations, during.latencies_ns.len()), (2, 3));
        let ms = |value: u64| (value as f64 / 1e6).round();
        assert_eq!(
            (ms(before.latencies_ns.max()), ms(during.latencies_ns.max())),
            (5.0, 85.0)
        );
        assert_eq!(ms(during.latencies_ns.value_at_quantile(0.5)), 70.0);
        assert!((before.seconds - 0.09).abs() < 1e-9 && (during.seconds - 0.1).abs() < 1e-9);
    }

    #[test]
    fn abandoned_disturbance_is_reported_without_duration() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let outcome = |is_complete| {
            let marks = PhaseSamples {
                quiet: UsageSample::idle(at(0)),
                disturbed: UsageSample::idle(at(10)),
                end: UsageSample::idle(at(50)),
                done: DisturbanceResult {
                    at: at(30),
                    is_complete,
                    failures: BTreeMap::new(),
                },
            };
            DisturbanceMeasurements::of(&Load::empty(), &marks)
        };
        let (done, given_up) = (outcome(true), outcome(false));
        assert_eq!(done.done_after, Some(Duration::from_millis(20)));
        assert!(done.failures.is_empty() && !done.is_wrong);
        assert_eq!(given_up.done_after, None);
        assert_eq!(given_up.failures.len(), 1);
        assert!(!given_up.is_wrong && given_up.to_string().ends_with("did not finish within --done-max"));
    }
}
