//! Defines the command-line arguments for workloads and disturbances.

use std::time::Duration;

use clap::ValueEnum;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};

use super::disturbance::Disturbance;
use super::workload::kind::WorkloadKind;
use almadia_client::global::duration;

/// Maximum timeout for a disturbance, because all writes are kept in memory until it ends.
const DONE_MAX: Duration = Duration::from_secs(600);

/// A positional argument, which selects one workload, all workloads, or one disturbance.
#[derive(Clone, Debug)]
pub enum WorkloadSelector {
    /// One or more workloads.
    Loads(Vec<WorkloadKind>),
    /// A disturbance of writes.
    Disturbance(Disturbance),
}

/// Returns the parser for workload and disturbance names.
pub fn words() -> impl TypedValueParser<Value = WorkloadSelector> {
    let kinds = possible_values::<WorkloadKind>();
    let all = PossibleValue::new("all").help("All of the workloads above, in sequence");
    let disturbances = possible_values::<Disturbance>();
    PossibleValuesParser::new(kinds.chain([all]).chain(disturbances)).map(|word| {
        let disturbance = Disturbance::from_str(&word, false).map(WorkloadSelector::Disturbance);
        disturbance.unwrap_or_else(|_| {
            let kind = WorkloadKind::from_str(&word, false);
            WorkloadSelector::Loads(kind.map_or_else(|_| WorkloadKind::ALL.to_vec(), |kind| vec![kind]))
        })
    })
}

fn possible_values<T: ValueEnum + 'static>() -> impl Iterator<Item = PossibleValue> {
    T::value_variants()
        .iter()
        .filter_map(ValueEnum::to_possible_value)
}

/// Flags for only some loads and disturbances.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Workload options")]
pub struct WorkloadSpecificFlags {
    /// For watch and kube: numbers of watchers to test [default: 1,100,1000; for kube: 6].
    #[arg(long, value_delimiter = ',', value_name = "N,…", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub watchers: Vec<u32>,
    /// For watch and kube: number of watches per stream.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub watches_per_stream: u16,
    /// For watch and kube: number of connections for the watchers [default: as for --connections].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub watch_connections: Option<u16>,
    /// Generate compressible values instead of random ones.
    #[arg(long)]
    pub compressible: bool,
    /// For compaction: number of revisions to write and then compact.
    #[arg(long, value_name = "N", default_value = "100000", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub revisions: u64,
    /// For slow-watcher: number of revisions that the watcher starts behind.
    #[arg(long, value_name = "N", default_value = "50000", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub behind: u64,
    /// For lease-expiry: total number of leases.
    #[arg(long, value_name = "N", default_value = "10000", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub leases: u64,
    /// For lease-expiry: number of leases that expire at the same time.
    #[arg(long, value_name = "N", default_value = "1000", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub leases_due: u64,
    /// For compaction, lease-expiry and slow-watcher: maximum time to wait for completion (at most 10m).
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = done_max)]
    pub done_max: Duration,
}

fn done_max(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    match limit <= DONE_MAX {
        true => Ok(limit),
        false => Err("must be at most 10m".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_workload_and_disturbance_names() {
        let read = |word: &str| {
            let command = clap::Command::new("x").arg(clap::Arg::new("word").value_parser(words()));
            let mut matches = command.try_get_matches_from(["x", word]).ok()?;
            matches.remove_one::<WorkloadSelector>("word")
        };
        assert!(
            matches!(read("keepalive"), Some(WorkloadSelector::Loads(kinds)) if kinds == [WorkloadKind::Keepalive])
        );
        assert!(matches!(read("all"), Some(WorkloadSelector::Loads(kinds)) if kinds == WorkloadKind::ALL));
        assert!(matches!(
            read("slow-watcher"),
            Some(WorkloadSelector::Disturbance(Disturbance::SlowWatcher))
        ));
        assert!(read("fly").is_none());
    }
}
