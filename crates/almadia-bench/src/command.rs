//! Defines and dispatches the command line of `almadia bench`.

use std::process::ExitCode;
use std::time::Duration;

use almadia_client::global::{GlobalOptions, duration};
use almadia_client::login::LoginArguments;

use crate::engine::load::ArrivalDistribution;
use crate::flags::{WorkloadSelector, WorkloadSpecificFlags, words};
use crate::target::MemberSelection;
use crate::{VALUE_BYTES_MAX, failover, kubernetes};

pub(crate) const AFTER_HELP: &str = "\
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
  almadia bench failover --pids 11,12,13                write outage after the leader is killed";

/// The arguments of `almadia bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, after_help = AFTER_HELP)]
#[non_exhaustive]
pub struct BenchCommand {
    /// Other measurements.
    #[command(subcommand)]
    pub(crate) subcommand: Option<BenchSubcommand>,
    /// Workloads to run [default: put].
    #[arg(value_name = "LOAD", value_parser = words())]
    pub(crate) words: Vec<WorkloadSelector>,
    /// Numbers of concurrent clients to test, each with one request in flight [default: depends on the
    /// workload].
    #[arg(long, value_delimiter = ',', value_name = "N,…", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) clients: Vec<u32>,
    /// Value sizes to test, in bytes.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "N,…",
        default_value = "256",
        value_parser = clap::value_parser!(u64).range(1..=VALUE_BYTES_MAX)
    )]
    pub(crate) value_bytes: Vec<u64>,
    /// Number of keys, which are written before the measurement.
    #[arg(long, value_name = "N", default_value = "100000", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub(crate) keys: u64,
    /// Skip writing the keys, because an earlier run has created them.
    #[arg(long)]
    pub(crate) no_preload: bool,
    /// Delete the benchmark's keys at the end.
    #[arg(long)]
    pub(crate) clean_up: bool,
    /// Duration of each measurement.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    pub(crate) duration: Duration,
    /// Warm-up time before each measurement.
    #[arg(long, value_name = "TIME", default_value = "500ms", value_parser = duration)]
    pub(crate) warm_up: Duration,
    /// Number of times to repeat each measurement; the median is reported.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
    /// Fixed request rate per second [default: unlimited; for watch: 200, or fewer with many watchers].
    #[arg(long, value_name = "N", value_parser = rate)]
    pub(crate) rate: Option<f64>,
    /// Number of connections [default: 1 for 1 client, 4 for up to 64, 8 for up to 256, otherwise 16; with
    /// --target any, rounded up to a multiple of the number of endpoints].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) connections: Option<u16>,
    /// Number of load generator threads.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) threads: u16,
    /// Members to send the requests to.
    #[arg(long, value_enum, default_value = "leader")]
    pub(crate) target: MemberSelection,
    /// Process IDs of the members, for measuring their CPU, memory and disk usage.
    #[arg(long, value_delimiter = ',', value_name = "PID,…")]
    pub(crate) pids: Vec<u32>,
    /// Block device that holds only this cluster's data, as named in /proc/diskstats, for measuring disk
    /// writes.
    #[arg(long, value_name = "DEVICE")]
    pub(crate) disk: Option<String>,
    /// Name of the cluster in the report.
    #[arg(long, value_name = "NAME", default_value = "cluster")]
    pub(crate) name: String,
    /// Endpoints of a second cluster to compare with. The two clusters are measured alternately.
    #[arg(long, value_delimiter = ',', value_name = "URL,…")]
    pub(crate) versus: Vec<String>,
    /// Process IDs of the second cluster's members.
    #[arg(long, value_delimiter = ',', value_name = "PID,…", requires = "versus")]
    pub(crate) versus_pids: Vec<u32>,
    /// Block device that holds the second cluster's data.
    #[arg(long, value_name = "DEVICE", requires = "versus")]
    pub(crate) versus_disk: Option<String>,
    /// Name of the second cluster in the report.
    #[arg(long, value_name = "NAME", default_value = "versus", requires = "versus")]
    pub(crate) versus_name: String,
    /// Flags for only some loads.
    #[command(flatten)]
    pub(crate) single: WorkloadSpecificFlags,
    /// Distribution of the requests of a fixed rate; not for compaction, lease-expiry and slow-watcher.
    #[arg(
        long,
        value_enum,
        default_value_t,
        ignore_case = true,
        help_heading = "Workload options"
    )]
    pub(crate) arrivals: ArrivalDistribution,
}

/// Measurements that are not a load.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum BenchSubcommand {
    /// Kill the leader and measure how long writes are unavailable.
    Failover(failover::FailoverArguments),
    /// Simulate the API servers of a Kubernetes cluster, and check that their watches miss no event.
    Kubernetes(kubernetes::KubernetesArguments),
}

impl BenchCommand {
    /// Runs the benchmark. The user needs read and write permission for the prefix `almadia-bench`.
    pub fn run(&self, global: &GlobalOptions, login: &LoginArguments) -> ExitCode {
        let report = match &self.subcommand {
            Some(BenchSubcommand::Failover(arguments)) => failover::run(arguments, global, login),
            Some(BenchSubcommand::Kubernetes(arguments)) => kubernetes::run(arguments, global, login),
            None => crate::run::run(self, global, login),
        };
        almadia_client::finish(
            report.and_then(|report| report.print(global.output).map(|()| report.exit_code)),
        )
    }
}

pub(crate) fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text
        .parse()
        .map_err(|_| "expected a number of requests per second".to_owned())?;
    if (0.01..=10e6).contains(&rate) {
        Ok(rate)
    } else {
        Err("the rate must be between 0.01 and 10 million".to_owned())
    }
}
