//! Preloads keys, measures each workload on one or two clusters, and prints the results.
//!
//! Two clusters are measured in the order A B B A A B …, so that background noise on the machine affects both.

use std::time::{SystemTime, UNIX_EPOCH};

use super::BenchCommand;
use super::disturbance::{self, Disturbance};
use super::engine::load::Load;
use super::process::ResourceUsage;
use super::report::{self, ClusterMemoryUsage, WorkloadReport};
use super::shape::{BenchmarkCase, counted};
use super::slice::{self, SliceConfig, SliceResult};
use super::summary::{WorkloadSummary, ratios};
use super::target::TargetCluster;
use super::workload::kind::WorkloadKind;
use super::workload::preload::PreloadWorkload;
use almadia_client::error::{CommandError, EXIT_FAILED};
use almadia_client::foreground::Foreground;
use almadia_client::global::{Address, GlobalOptions};
use almadia_client::login::LoginArguments;
use almadia_client::output::{Report, tell};

/// Number of clients that preload the keys.
const PRELOAD_CLIENTS: usize = 8;

/// Runs all selected benchmarks.
pub fn run(
    arguments: &BenchCommand,
    global: &GlobalOptions,
    login: &LoginArguments,
) -> Result<Report, CommandError> {
    let mut bench = BenchmarkRunner {
        arguments,
        targets: targets(arguments, global, login)?,
        foreground: Foreground::new()?,
        // Differs in each run, so that no run writes the values of an earlier one.
        seed: SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(1, |since| since.as_nanos() as u64),
    };
    let shapes = arguments.shapes()?;
    if !arguments.no_preload {
        bench.log_in()?;
        bench
            .targets
            .iter()
            .try_for_each(|target| bench.preload(target))?;
    }
    let mut cells = Vec::new();
    for shape in shapes {
        cells.extend(bench.measure(shape)?);
    }
    let mut disturbed = Vec::new();
    for disturbance in arguments.disturbances() {
        for clients in arguments.client_counts(&[64]) {
            disturbed.push(bench.disturb(disturbance, clients)?);
        }
    }
    let memory = bench.memory()?;
    if arguments.clean_up {
        bench
            .targets
            .iter()
            .try_for_each(|target| bench.foreground.block_on(target.clear()))?;
    }
    Ok(render(&cells, &disturbed, &memory))
}

fn render(
    cells: &[WorkloadReport],
    disturbed: &[disturbance::table::DisturbanceReport],
    memory: &[ClusterMemoryUsage],
) -> Report {
    let mut parts = Vec::new();
    if !cells.is_empty() {
        parts.push(report::table(cells));
    }
    if !disturbed.is_empty() {
        parts.push(disturbance::table::table(disturbed));
    }
    let failures = report::failures(cells) + &disturbance::table::failures(disturbed);
    parts.push(report::memory(memory) + &failures);
    let mut json = report::json(cells, memory);
    json["disturbances"] = disturbance::table::json(disturbed);
    let mut report = Report::new(parts.join("\n"), json);
    // A run fails if it has no measurements or incorrect events. Individual failed calls are only reported.
    let has_failed = |cell: &WorkloadReport| {
        let mut sides = cell.sides.iter().map(|(_, side)| side);
        sides.any(|side| side.operations == 0 || side.is_wrong)
    };
    if cells.iter().any(has_failed) || disturbed.iter().any(|cell| cell.is_wrong()) {
        report.exit_code = EXIT_FAILED;
    }
    report
}

fn targets(
    arguments: &BenchCommand,
    global: &GlobalOptions,
    login: &LoginArguments,
) -> Result<Vec<TargetCluster>, CommandError> {
    let mut targets = vec![
        TargetCluster::new(&arguments.name, &global.endpoints, &arguments.pids, global, login)?
            .on_disk(arguments.disk.as_deref())?,
    ];
    if !arguments.versus.is_empty() {
        let other = TargetCluster::new(
            &arguments.versus_name,
            &arguments.versus,
            &arguments.versus_pids,
            global,
            login,
        )?;
        targets.push(other.on_disk(arguments.versus_disk.as_deref())?);
    }
    Ok(targets)
}

struct BenchmarkRunner<'a> {
    arguments: &'a BenchCommand,
    /// One or two clusters.
    targets: Vec<TargetCluster>,
    foreground: Foreground,
    /// The RNG seed, which is incremented for each measurement.
    seed: u64,
}

impl BenchmarkRunner<'_> {
    fn log_in(&mut self) -> Result<(), CommandError> {
        let mut targets = self.targets.iter_mut();
        targets.try_for_each(|target| self.foreground.block_on(target.log_in()))
    }

    fn connections_of(&self, clients: usize) -> usize {
        self.arguments
            .even_connections_of(clients, self.targets[0].addresses.len())
    }

    /// Returns the address of each connection needed for `clients` clients.
    fn places(&self, target: &TargetCluster, clients: usize) -> Result<Vec<Address>, CommandError> {
        let connections = target.connections(self.arguments.target, self.connections_of(clients));
        self.foreground.block_on(connections)
    }

    /// Writes the keys, unless they exist already.
    fn preload(&self, target: &TargetCluster) -> Result<(), CommandError> {
        let value_bytes = self.arguments.value_bytes[0] as usize;
        let wanted = (self.arguments.keys, value_bytes);
        let found = self.foreground.block_on(target.keys())?;
        if found == wanted {
            return Ok(());
        }
        tell(format_args!(
            "{}: writing {} keys of {value_bytes} bytes",
            target.name, wanted.0
        ));
        if found.0 > wanted.0 {
            self.foreground.block_on(target.clear())?;
        }
        let connections = target.connections(self.arguments.target, PRELOAD_CLIENTS);
        let connections = self.foreground.block_on(connections)?;
        let mut preload = PreloadWorkload::new(self.arguments.spec(WorkloadKind::Put, value_bytes));
        let load = slice::complete(&mut preload, target, &connections, PRELOAD_CLIENTS);
        if let Some((reason, count)) = load.failures.iter().next() {
            return Err(CommandError::failed(format!(
                "cannot preload the keys on {}: {count} × {reason}",
                target.name
            )));
        }
        Ok(())
    }

    /// Measures one workload on all targets, round by round.
    fn measure(&mut self, shape: BenchmarkCase) -> Result<Vec<WorkloadReport>, CommandError> {
        let mut results: Vec<Vec<SliceResult>> = self.targets.iter().map(|_| Vec::new()).collect();
        for round in 0..self.arguments.rounds {
            self.seed = self.seed.wrapping_add(1 << 40);
            self.log_in()?;
            for at in order(self.targets.len(), round) {
                let target = &self.targets[at];
                let slice = self.slice(shape, target)?;
                let places = self.places(target, shape.clients)?;
                let result = slice::run(&slice, target, &places, self.seed)?;
                let result = shown(shape.kind, result);
                tell(format_args!(
                    "{}, {} clients, round {}: {}: {:.0}/s",
                    self.arguments.name_of(shape),
                    shape.clients,
                    round + 1,
                    target.name,
                    result.per_second()
                ));
                results[at].push(result);
            }
        }
        let mut cells = vec![self.cell(self.arguments.name_of(shape), shape.clients, &results)];
        if shape.kind == WorkloadKind::Kube {
            let events: Vec<Vec<SliceResult>> = results
                .iter()
                .map(|slices| slices.iter().filter_map(of_events).collect())
                .collect();
            let name = format!("kube, its events at {}", counted(shape.watchers));
            cells.push(self.cell(name, shape.clients, &events));
        }
        Ok(cells)
    }

    fn slice(&self, shape: BenchmarkCase, target: &TargetCluster) -> Result<SliceConfig, CommandError> {
        let watching = match shape.watchers {
            0 => None,
            watchers => {
                let connections = self.arguments.watch_connections_of(watchers);
                let places = target.connections(self.arguments.target, connections);
                Some((self.arguments.watching(shape), self.foreground.block_on(places)?))
            }
        };
        Ok(SliceConfig {
            spec: self.arguments.spec(shape.kind, shape.value_bytes),
            clients: shape.clients,
            rate: self.arguments.rate_of(shape),
            arrivals: self.arguments.arrivals,
            threads: usize::from(self.arguments.threads),
            warm_up: self.arguments.warm_up,
            duration: self.arguments.duration,
            watching,
        })
    }

    fn cell(&self, workload: String, clients: usize, results: &[Vec<SliceResult>]) -> WorkloadReport {
        let sides = self
            .targets
            .iter()
            .zip(results)
            .map(|(target, slices)| (target.name.clone(), WorkloadSummary::of(slices)));
        let ratios = match results {
            [subject, reference] => Some(ratios(subject, reference)),
            _ => None,
        };
        WorkloadReport {
            workload,
            clients,
            connections: self.connections_of(clients),
            sides: sides.collect(),
            ratios,
        }
    }

    /// Measures writes before and during a disturbance on all targets, round by round.
    fn disturb(
        &mut self,
        disturbance: Disturbance,
        clients: usize,
    ) -> Result<disturbance::table::DisturbanceReport, CommandError> {
        let spec = self
            .arguments
            .spec(WorkloadKind::Put, self.arguments.value_bytes[0] as usize);
        let flags = &self.arguments.single;
        let name = disturbance.name(flags);
        let one = |_| disturbance.of(flags, self.seed);
        let mut disturbers: Vec<_> = self.targets.iter().map(one).collect();
        let mut results: Vec<Vec<disturbance::DisturbanceMeasurements>> =
            self.targets.iter().map(|_| Vec::new()).collect();
        for round in 0..self.arguments.rounds {
            self.seed = self.seed.wrapping_add(1 << 40);
            self.log_in()?;
            for at in order(self.targets.len(), round) {
                let target = &self.targets[at];
                let course = disturbance::DisturbanceRun {
                    target,
                    foreground: &self.foreground,
                    places: self.places(target, clients)?,
                    spec: spec.clone(),
                    clients,
                    rate: self.arguments.rate,
                    warm_up: self.arguments.warm_up,
                    duration: self.arguments.duration,
                    seed: self.seed,
                    done_max: self.arguments.single.done_max,
                };
                let outcome = course.run(&mut *disturbers[at])?;
                tell(format_args!(
                    "{name}, round {}: {}: {outcome}",
                    round + 1,
                    target.name
                ));
                results[at].push(outcome);
            }
        }
        for (disturber, target) in disturbers.iter_mut().zip(&self.targets) {
            disturber.clean_up(target, &self.places(target, clients)?)?;
        }
        let names = self.targets.iter().map(|target| target.name.clone());
        let outcomes = names.zip(results).collect();
        Ok(disturbance::table::DisturbanceReport::new(
            name, clients, outcomes,
        ))
    }

    fn memory(&self) -> Result<Vec<ClusterMemoryUsage>, CommandError> {
        let known = self.targets.iter().filter(|target| !target.pids.is_empty());
        known
            .map(|target| {
                let usage = ResourceUsage::of_all(&target.pids).map_err(CommandError::failed)?;
                Ok(ClusterMemoryUsage {
                    name: target.name.clone(),
                    usage,
                })
            })
            .collect()
    }
}

/// Selects the operations to report: events for the watch workload, otherwise calls.
fn shown(kind: WorkloadKind, mut result: SliceResult) -> SliceResult {
    if kind == WorkloadKind::Watch
        && let Some(events) = &result.events
    {
        let puts = std::mem::replace(&mut result.load, Load::empty());
        result.load.operations = events.operations;
        result.load.latencies_ns = events.latencies_ns.clone();
        result.load.failures = puts.failures;
    }
    result
}

/// Extracts a slice's watch events as a separate result. Their resource usage stays attributed to the slice.
fn of_events(slice: &SliceResult) -> Option<SliceResult> {
    let mut load = Load::empty();
    load.add(slice.events.as_ref()?);
    Some(SliceResult {
        load,
        events: None,
        seconds: slice.seconds,
        server_cpu: None,
        disk_bytes: None,
        written_bytes: None,
        generator_cpu: None,
    })
}

/// The order of the clusters in a round; every second round is reversed.
fn order(targets: usize, round: u32) -> Vec<usize> {
    let forward = 0..targets;
    if round.is_multiple_of(2) {
        forward.collect()
    } else {
        forward.rev().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_order_alternates_between_rounds() {
        assert_eq!(
            (order(2, 0), order(2, 1), order(2, 2)),
            (vec![0, 1], vec![1, 0], vec![0, 1])
        );
        assert_eq!(order(1, 1), [0]);
    }
}
