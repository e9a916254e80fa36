//! Defines the flags of `almadia bench kubernetes`.

use std::time::Duration;

use almadia_client::global::duration;
use clap::value_parser;

use crate::VALUE_BYTES_MAX;

/// The arguments of `almadia bench kubernetes`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Every 100 nodes cause 13 guarded writes per second: 10 for node leases, 1.5 for pods and 1.5 for events. Requests go to
all endpoints, and latency is measured from the time at which a request was due. The keys have the prefix
almadia-bench-kubernetes/ and are reused by later runs. The benchmark compacts the history of the whole cluster. It
exits with code 1 if the watch check fails or no write succeeds.

Examples:
  almadia bench kubernetes --nodes 5000
  almadia bench kubernetes --nodes 100000 --objects 10000000 --duration 1h -o json")]
pub struct KubernetesArguments {
    /// Number of Kubernetes nodes. Each has one lease and two pods that change.
    #[arg(long, value_name = "N", default_value = "5000", value_parser = value_parser!(u64).range(1..=10_000_000))]
    pub nodes: u64,
    /// Minimum number of stored objects. Filler objects make up the difference to the node leases and pods.
    #[arg(long, value_name = "N", default_value = "0", value_parser = value_parser!(u64).range(..=1_000_000_000))]
    pub objects: u64,
    /// Size of a filler object, in bytes.
    #[arg(long, value_name = "N", default_value = "400", value_parser = value_parser!(u64).range(16..=VALUE_BYTES_MAX))]
    pub object_bytes: u64,
    /// Size of a pod, in bytes.
    #[arg(long, value_name = "N", default_value = "2048", value_parser = value_parser!(u64).range(16..=VALUE_BYTES_MAX))]
    pub pod_bytes: u64,
    /// Generate values that compress almost 2:1 instead of random ones.
    #[arg(long)]
    pub compressible: bool,
    /// Number of API servers. Each lists all objects and then watches them.
    #[arg(long, value_name = "N", default_value = "3", value_parser = value_parser!(u16).range(1..=64))]
    pub api_servers: u16,
    /// Duration of the load, after the preload and the lists.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    pub duration: Duration,
    /// Time between two lines of the timeline.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub interval: Duration,
    /// Time between compactions. Each discards the history from before the previous one.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration)]
    pub compaction_interval: Duration,
    /// Time after which a Kubernetes event expires.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration)]
    pub event_ttl: Duration,
}

#[cfg(test)]
impl KubernetesArguments {
    pub fn with_nodes(nodes: u64) -> Self {
        use clap::{Args, FromArgMatches};
        let matches = Self::augment_args(clap::Command::new("kubernetes")).get_matches_from(["kubernetes"]);
        Self {
            nodes,
            ..Self::from_arg_matches(&matches).expect("the defaults are valid")
        }
    }
}
