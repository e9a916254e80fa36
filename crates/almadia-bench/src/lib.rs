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
mod released;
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

pub use command::BenchCommand;
pub use released::{BenchArguments, Special, SpecialBenchmark, run, run_as};

/// Maximum value size, so that a message fits in the initial window of an HTTP/2 stream.
const VALUE_BYTES_MAX: u64 = 60_000;
