//! Runs one workload on one cluster for a few seconds and measures its cost.
//!
//! CPU time is sampled at the start and end of the measurement window. With watchers, the load starts once all watches
//! are created, and ends once they have received every event.

use std::time::{Duration, Instant};

use super::engine::load::{self, ArrivalDistribution, Load, Plan, Window, Workload};
use super::process::{ResourceUsage, disks_written_bytes};
use super::revision_digest::RevisionDigest;
use super::target::TargetCluster;
use super::watchers::{self, ExpectedEvents, SharedWatchState, WatchOptions};
use super::workload::{self, WorkloadSpec};
use almadia_client::error::CommandError;
use almadia_client::global::Address;

/// Timeout for creating all watches.
const WATCHING_MAX: Duration = Duration::from_secs(30);

/// The parameters of a slice, which is one timed run of a workload against one cluster.
#[derive(Clone, Debug)]
pub struct SliceConfig {
    /// The workload.
    pub spec: WorkloadSpec,
    /// Total number of clients across all threads.
    pub clients: usize,
    /// Operations per second, or `None` for closed-loop load.
    pub rate: Option<f64>,
    /// The arrival distribution in fixed-rate mode.
    pub arrivals: ArrivalDistribution,
    /// Number of load generator threads.
    pub threads: usize,
    /// Warm-up time before the measurement.
    pub warm_up: Duration,
    /// Duration of the measurement.
    pub duration: Duration,
    /// The options and connection addresses of the watchers, if any.
    pub watching: Option<(WatchOptions, Vec<Address>)>,
}

/// The result of a slice.
pub struct SliceResult {
    /// The operation count, latencies and failures.
    pub load: Load,
    /// The watchers' events, if any. Their failures are also included in `load`.
    pub events: Option<Load>,
    /// Duration of the measurement.
    pub seconds: f64,
    /// CPU time of the members, if their PIDs are known.
    pub server_cpu: Option<Duration>,
    /// Bytes written to the cluster's disk, or to all disks of this machine.
    pub disk_bytes: Option<u64>,
    /// Bytes written by the members, if their PIDs are known.
    pub written_bytes: Option<u64>,
    /// CPU time of the load generator, if only this workload used it.
    pub generator_cpu: Option<Duration>,
}

impl SliceResult {
    /// Operations per second.
    pub fn per_second(&self) -> f64 {
        self.load.operations as f64 / self.seconds
    }

    /// Microseconds per operation.
    pub fn microseconds_per_operation(&self, time: Duration) -> f64 {
        time.as_secs_f64() * 1e6 / self.load.operations as f64
    }
}

/// Runs one slice, opening a connection to each address in `connections`.
pub fn run(
    slice: &SliceConfig,
    target: &TargetCluster,
    connections: &[Address],
    seed: u64,
) -> Result<SliceResult, CommandError> {
    let Some((watching, places)) = &slice.watching else {
        return Ok(calls(slice, target, connections, seed, None)?.0);
    };
    let board = SharedWatchState::default();
    let (mut result, events) = std::thread::scope(|scope| {
        let listening =
            scope.spawn(|| watchers::run(watching, target.token(), places, slice.spec.stamps_from, &board));
        let outcome = wait_for_watchers(watching, &board)
            .and_then(|()| calls(slice, target, connections, seed, Some(&board)));
        let expected = match &outcome {
            Ok((result, written)) => ExpectedEvents::Written(written.clone(), result.load.uncertain),
            Err(_) => ExpectedEvents::Nothing,
        };
        board.expected.set(expected).expect("set nowhere else");
        let events = listening.join().map_err(|_| panicked())?;
        match (outcome, events.failures.keys().next()) {
            (Ok((result, _)), _) => Ok((result, events)),
            (Err(_), Some(reason)) => Err(CommandError::failed(format!("{}: {reason}", target.name))),
            (Err(error), None) => Err(error),
        }
    })?;
    for (reason, count) in &events.failures {
        result.load.note_failure(reason, *count);
    }
    result.events = Some(events);
    Ok(result)
}

fn wait_for_watchers(watching: &WatchOptions, board: &SharedWatchState) -> Result<(), CommandError> {
    let until = Instant::now() + WATCHING_MAX;
    while board.created() < watching.watchers {
        if board.is_broken() || Instant::now() > until {
            return Err(CommandError::failed(format!(
                "only {} of {} watches were created",
                board.created(),
                watching.watchers
            )));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Runs the calls of a slice, and returns the result and digests of the watched writes.
fn calls(
    slice: &SliceConfig,
    target: &TargetCluster,
    connections: &[Address],
    seed: u64,
    board: Option<&SharedWatchState>,
) -> Result<(SliceResult, Vec<RevisionDigest>), CommandError> {
    let from = Instant::now() + slice.warm_up;
    let window = Window {
        from,
        until: Some(from + slice.duration),
    };
    if let Some(board) = board {
        board.window.set(window).expect("set nowhere else");
    }
    let threads = slice.threads.min(connections.len()).min(slice.clients).max(1);
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|thread| {
                let plan = part_of(slice, connections, window, thread, threads);
                let first_client = (0..thread)
                    .map(|earlier| share(slice.clients, earlier, threads))
                    .sum();
                scope.spawn(move || {
                    let mut calls = workload::calls(slice.spec.clone(), first_client, plan.clients, seed);
                    let load = load::run_with_arrivals(
                        target.token(),
                        &plan,
                        &mut *calls,
                        slice.arrivals,
                        !seed ^ thread as u64,
                    );
                    (load, calls.written())
                })
            })
            .collect();
        let before = sample_at(from, target)?;
        let after = sample_at(from + slice.duration, target)?;
        let mut load = Load::empty();
        let mut written: Vec<RevisionDigest> = Vec::new();
        for thread in running {
            let (part, digests) = thread.join().map_err(|_| panicked())?;
            load.add(&part);
            written.resize(digests.len(), RevisionDigest::default());
            for (sum, digest) in written.iter_mut().zip(digests) {
                sum.add_all(digest);
            }
        }
        Ok((result(slice, load, &before, &after), written))
    })
}

fn panicked() -> CommandError {
    CommandError::failed("a load generator thread panicked")
}

/// Runs a finite workload to completion. The result includes the failure counts by reason.
pub fn complete(
    workload: &mut dyn Workload,
    target: &TargetCluster,
    connections: &[Address],
    clients: usize,
) -> Load {
    let window = Window {
        from: Instant::now(),
        until: None,
    };
    let plan = Plan {
        connections: connections.to_vec(),
        clients,
        rate: None,
        window,
        keep_calls: false,
    };
    load::run_as(target.token(), &plan, workload)
}

/// A sample of cumulative resource usage.
pub struct UsageSample {
    /// The time of the sample.
    pub at: Instant,
    /// The members' resource usage, if their PIDs are known.
    pub servers: Option<ResourceUsage>,
    /// The load generator's resource usage.
    pub generator: ResourceUsage,
    disk_bytes: Option<u64>,
}

#[cfg(test)]
impl UsageSample {
    /// Returns a sample with zero usage.
    pub fn idle(at: Instant) -> Self {
        Self {
            at,
            servers: None,
            generator: ResourceUsage::default(),
            disk_bytes: None,
        }
    }
}

/// Sleeps until `moment`, then samples the cumulative resource usage.
pub fn sample_at(moment: Instant, target: &TargetCluster) -> Result<UsageSample, CommandError> {
    std::thread::sleep(moment.saturating_duration_since(Instant::now()));
    let servers = match &target.pids[..] {
        [] => None,
        pids => Some(ResourceUsage::of_all(pids).map_err(CommandError::failed)?),
    };
    let generator = ResourceUsage::of(std::process::id()).unwrap_or_default();
    Ok(UsageSample {
        at: Instant::now(),
        servers,
        generator,
        disk_bytes: disks_written_bytes(target.disk.as_deref()),
    })
}

fn result(slice: &SliceConfig, load: Load, before: &UsageSample, after: &UsageSample) -> SliceResult {
    // On a busy machine the samples are a little late: scale them to the counted time.
    let sampled = after
        .at
        .saturating_duration_since(before.at)
        .as_secs_f64()
        .max(1e-9);
    let scale = slice.duration.as_secs_f64() / sampled;
    let used = before.servers.zip(after.servers);
    let bytes = |before: Option<u64>, after: Option<u64>| {
        let (before, after) = before.zip(after)?;
        Some((after.saturating_sub(before) as f64 * scale) as u64)
    };
    let generator_cpu = after.generator.cpu.saturating_sub(before.generator.cpu);
    SliceResult {
        load,
        events: None,
        seconds: slice.duration.as_secs_f64(),
        server_cpu: used.map(|(before, after)| after.cpu.saturating_sub(before.cpu).mul_f64(scale)),
        disk_bytes: bytes(before.disk_bytes, after.disk_bytes),
        written_bytes: used.and_then(|(before, after)| bytes(before.written_bytes, after.written_bytes)),
        generator_cpu: Some(generator_cpu.mul_f64(scale)),
    }
}

fn part_of(
    slice: &SliceConfig,
    connections: &[Address],
    window: Window,
    thread: usize,
    threads: usize,
) -> Plan {
    Plan {
        connections: connections
            .iter()
            .skip(thread)
            .step_by(threads)
            .cloned()
            .collect(),
        clients: share(slice.clients, thread, threads),
        rate: slice.rate.map(|rate| rate / threads as f64),
        window,
        keep_calls: false,
    }
}

/// Returns the size of one share when `whole` is split evenly into `parts`. Shares differ by at most one.
fn share(whole: usize, part: usize, parts: usize) -> usize {
    whole / parts + usize::from(part < whole % parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_split_preserves_total() {
        for (whole, parts) in [(10, 3), (1, 2), (64, 4), (0, 2)] {
            let shares: Vec<usize> = (0..parts).map(|part| share(whole, part, parts)).collect();
            assert_eq!(shares.iter().sum::<usize>(), whole);
            assert!(shares.iter().max().expect("some") - shares.iter().min().expect("some") <= 1);
        }
    }
}
