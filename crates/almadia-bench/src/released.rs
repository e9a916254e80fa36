//! Adapts the items of earlier releases to the current ones.

use std::process::ExitCode;
use std::time::Duration;

use almadia_client::error::CommandError;
use almadia_client::global::{GlobalOptions, duration};
use almadia_client::login::LoginArguments;

use crate::command::{AFTER_HELP, BenchCommand, BenchSubcommand, rate};
use crate::disturbance::Disturbance;
use crate::engine::load::ArrivalDistribution;
use crate::flags::{WorkloadSelector, WorkloadSpecificFlags, words};
use crate::shape::BenchmarkCase;
use crate::target::MemberSelection;
use crate::watchers::WatchOptions;
use crate::workload::WorkloadSpec;
use crate::workload::kind::WorkloadKind;
use crate::{VALUE_BYTES_MAX, failover};

#[doc(hidden)]
pub use self::SpecialBenchmark as Special;

/// The arguments of `almadia bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, after_help = AFTER_HELP)]
pub struct BenchArguments {
    /// Other measurements.
    #[command(subcommand)]
    pub special: Option<SpecialBenchmark>,
    /// Workloads to run [default: put].
    #[arg(value_name = "LOAD", value_parser = words())]
    pub words: Vec<WorkloadSelector>,
    /// Numbers of concurrent clients to test, each with one request in flight [default: depends on the
    /// workload].
    #[arg(long, value_delimiter = ',', value_name = "N,…", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub clients: Vec<u32>,
    /// Value sizes to test, in bytes.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "N,…",
        default_value = "256",
        value_parser = clap::value_parser!(u64).range(1..=VALUE_BYTES_MAX)
    )]
    pub value_bytes: Vec<u64>,
    /// Number of keys, which are written before the measurement.
    #[arg(long, value_name = "N", default_value = "100000", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub keys: u64,
    /// Skip writing the keys, because an earlier run has created them.
    #[arg(long)]
    pub no_preload: bool,
    /// Delete the benchmark's keys at the end.
    #[arg(long)]
    pub clean_up: bool,
    /// Duration of each measurement.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    pub duration: Duration,
    /// Warm-up time before each measurement.
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration)]
    pub warm_up: Duration,
    /// Number of times to repeat each measurement; the median is reported.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Fixed request rate per second [default: unlimited; for watch: 200, or fewer with many watchers].
    #[arg(long, value_name = "N", value_parser = rate)]
    pub rate: Option<f64>,
    /// Number of connections [default: 1 for 1 client, 4 for up to 64, 8 for up to 256, otherwise 16; with
    /// --target any, rounded up to a multiple of the number of endpoints].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub connections: Option<u16>,
    /// Number of load generator threads.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub threads: u16,
    /// Members to send the requests to.
    #[arg(long, value_enum, default_value = "leader")]
    pub target: MemberSelection,
    /// Process IDs of the members, for measuring their CPU, memory and disk usage.
    #[arg(long, value_delimiter = ',', value_name = "PID,…")]
    pub pids: Vec<u32>,
    /// Block device that holds only this cluster's data, as named in /proc/diskstats, for measuring disk
    /// writes.
    #[arg(long, value_name = "DEVICE")]
    pub disk: Option<String>,
    /// Name of the cluster in the report.
    #[arg(long, value_name = "NAME", default_value = "cluster")]
    pub name: String,
    /// Endpoints of a second cluster to compare with. The two clusters are measured alternately.
    #[arg(long, value_delimiter = ',', value_name = "URL,…")]
    pub versus: Vec<String>,
    /// Process IDs of the second cluster's members.
    #[arg(long, value_delimiter = ',', value_name = "PID,…", requires = "versus")]
    pub versus_pids: Vec<u32>,
    /// Block device that holds the second cluster's data.
    #[arg(long, value_name = "DEVICE", requires = "versus")]
    pub versus_disk: Option<String>,
    /// Name of the second cluster in the report.
    #[arg(long, value_name = "NAME", default_value = "versus", requires = "versus")]
    pub versus_name: String,
    /// Flags for only some loads.
    #[command(flatten)]
    pub single: WorkloadSpecificFlags,
}

/// Measurements that are not a load.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum SpecialBenchmark {
    /// Kill the leader and measure how long writes are unavailable.
    Failover(failover::FailoverArguments),
}

impl BenchArguments {
    /// Returns every selected combination of workload and parameters.
    pub fn shapes(&self) -> Result<Vec<BenchmarkCase>, CommandError> {
        current(self).shapes()
    }

    /// Returns the selected disturbances.
    pub fn disturbances(&self) -> Vec<Disturbance> {
        current(self).disturbances()
    }

    /// Returns the client counts from the command line, or the defaults.
    pub fn client_counts(&self, default: &[usize]) -> Vec<usize> {
        current(self).client_counts(default)
    }

    /// Returns the number of connections for `clients` clients.
    pub fn connections_of(&self, clients: usize) -> usize {
        current(self).connections_of(clients)
    }

    /// Returns the number of connections for `watchers` watchers.
    pub fn watch_connections_of(&self, watchers: usize) -> usize {
        current(self).watch_connections_of(watchers)
    }

    /// Returns the calls per second, or `None` for closed-loop load.
    pub fn rate_of(&self, shape: BenchmarkCase) -> Option<f64> {
        current(self).rate_of(shape)
    }

    /// Builds the workload specification.
    pub fn spec(&self, kind: WorkloadKind, value_bytes: usize) -> WorkloadSpec {
        current(self).spec(kind, value_bytes)
    }

    /// Returns the options for the watchers that run alongside the workload.
    pub fn watching(&self, shape: BenchmarkCase) -> WatchOptions {
        current(self).watching(shape)
    }

    /// Returns the name shown in tables.
    pub fn name_of(&self, shape: BenchmarkCase) -> String {
        current(self).name_of(shape)
    }
}

/// Runs the benchmark.
pub fn run(arguments: &BenchArguments, global: &GlobalOptions) -> ExitCode {
    run_as(arguments, global, &LoginArguments::default())
}

/// Runs the benchmark as the given user. It requires read and write permission for the prefix `almadia-bench`.
pub fn run_as(arguments: &BenchArguments, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
    current(arguments).run(global, login)
}

fn current(arguments: &BenchArguments) -> BenchCommand {
    let arguments = arguments.clone();
    BenchCommand {
        subcommand: arguments
            .special
            .map(|SpecialBenchmark::Failover(failover)| BenchSubcommand::Failover(failover)),
        words: arguments.words,
        clients: arguments.clients,
        value_bytes: arguments.value_bytes,
        keys: arguments.keys,
        no_preload: arguments.no_preload,
        clean_up: arguments.clean_up,
        duration: arguments.duration,
        warm_up: arguments.warm_up,
        rounds: arguments.rounds,
        rate: arguments.rate,
        connections: arguments.connections,
        threads: arguments.threads,
        target: arguments.target,
        pids: arguments.pids,
        disk: arguments.disk,
        name: arguments.name,
        versus: arguments.versus,
        versus_pids: arguments.versus_pids,
        versus_disk: arguments.versus_disk,
        versus_name: arguments.versus_name,
        single: arguments.single,
        arrivals: ArrivalDistribution::Even,
    }
}

pub mod load {
    use crate::engine::load::{Load, Plan, Workload, run_as};

    /// Runs `plan` on this thread.
    pub fn run(plan: &Plan, workload: &mut dyn Workload) -> Load {
        run_as(None, plan, workload)
    }
}

pub mod subscription {
    use crate::engine::method::Method;
    use crate::engine::subscription::{Subscriber, run_as};
    use almadia_client::global::Address;

    /// Opens `streams` streams of `method`, round-robin across `connections`, and reads them until the subscriber stops.
    pub fn run(connections: &[Address], streams: usize, method: Method, subscriber: &mut dyn Subscriber) {
        run_as(None, connections, streams, method, subscriber);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: clap::Args>(line: &str) -> T {
        let matches = T::augment_args(clap::Command::new("bench")).try_get_matches_from(line.split(' '));
        T::from_arg_matches(&matches.unwrap()).unwrap()
    }

    #[test]
    fn released_arguments_select_the_same_benchmark() {
        for line in [
            "bench",
            "bench failover --pids 1,2,3",
            "bench get watch --clients 2,3 --value-bytes 4 --keys 5 --no-preload --rate 6 --watchers 7",
            "bench --clean-up --pids 1 --disk a --versus b:1 --versus-pids 2 --versus-disk c --connections 3",
        ] {
            let (released, command): (BenchArguments, BenchCommand) = (parse(line), parse(line));
            assert_eq!(format!("{:?}", current(&released)), format!("{command:?}"));
            let case = released.shapes().unwrap()[0];
            assert_eq!(released.name_of(case), command.name_of(case));
        }
    }
}
