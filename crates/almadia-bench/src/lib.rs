//! Benchmarks any etcd v3 cluster, or compares two: `almadia bench`.
//!
//! Each workload runs in slices against a `TargetCluster`. Slices are aggregated into a `WorkloadSummary`, and summaries
//! into a table. A `DisturbanceRun` measures writes before and during a disturbance. `engine` generates the load. The
//! benchmark reports measurements without applying thresholds.

mod command;
mod disturbance;
pub mod engine;
mod failover;
mod flags;
mod kubernetes;
mod message;
mod process;
mod report;
mod revision_digest;
mod run;
mod shape;
mod slice;
mod statistics;
mod summary;
mod target;
mod watchers;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

pub use self::command::BenchCommand;
use self::engine::load::ArrivalDistribution;
use self::flags::{WorkloadSelector, WorkloadSpecificFlags, words};
use self::target::MemberSelection;
use almadia_client::error::CommandError;
use almadia_client::global::{GlobalOptions, duration};
use almadia_client::login::LoginArguments;
use almadia_client::output::Report;

#[doc(hidden)]
pub use self::SpecialBenchmark as Special;

/// Maximum value size, so that a message fits in the initial window of an HTTP/2 stream.
const VALUE_BYTES_MAX: u64 = 60_000;

/// The arguments of `almadia bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
The benchmark writes keys with the prefix almadia-bench. Latency is measured from the time at which a request was
scheduled to start. CPU and memory are totals for the processes in --pids. The column 'written' shows the bytes that
those processes wrote, and 'disk' the bytes written to the device in --disk (by default, to all disks). The column
'generator' shows the CPU time of the benchmark itself.

Examples:
  almadia bench                                         writes with 1, 64, 256 and 1024 clients
  almadia bench get txn --clients 64 --duration 10s
  almadia bench put --rate 5000 --clients 256           latency at a fixed request rate
  almadia bench all --endpoints $A --pids 11,12,13 --name almadia \\
      --versus $B --versus-pids 21,22,23 --versus-name etcd
  almadia bench watch --watchers 100 --rate 200 --pids 11,12,13
  almadia bench compaction --revisions 1000000          write latency during a compaction
  almadia bench put --target any                        clients on all members
  almadia bench kubernetes --nodes 5000                 the load of a Kubernetes cluster
  almadia bench failover --pids 11,12,13                write outage after the leader is killed"
)]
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

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text
        .parse()
        .map_err(|_| "expected a number of requests per second".to_owned())?;
    if (0.01..=10e6).contains(&rate) {
        Ok(rate)
    } else {
        Err("the rate must be between 0.01 and 10 million".to_owned())
    }
}

/// Runs the benchmark.
pub fn run(arguments: &BenchArguments, global: &GlobalOptions) -> ExitCode {
    run_as(arguments, global, &LoginArguments::default())
}

/// Runs the benchmark as the given user. It requires read and write permission for the prefix `almadia-bench`.
pub fn run_as(arguments: &BenchArguments, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
    run_with_arrivals(arguments, ArrivalDistribution::Even, global, login)
}

fn run_with_arrivals(
    arguments: &BenchArguments,
    arrivals: ArrivalDistribution,
    global: &GlobalOptions,
    login: &LoginArguments,
) -> ExitCode {
    let outcome = match &arguments.special {
        Some(SpecialBenchmark::Failover(arguments)) => failover::run(arguments, global, login),
        None => run::run(arguments, arrivals, global, login),
    };
    finish(outcome, global)
}

fn finish(outcome: Result<Report, CommandError>, global: &GlobalOptions) -> ExitCode {
    let printed = outcome.and_then(|report| {
        report.print(global.output)?;
        Ok::<u8, CommandError>(report.exit_code)
    });
    almadia_client::finish(printed)
}
