//! Runs real processes under faults, and checks the clients' histories as the simulator does.
//!
//! The checks cover linearizability, the nine watch guarantees, leases, locks and compaction.
//!
//! Each test runs for `ALMADIA_SOAK_SECONDS` (default: 4; CI: 20, `FULL=1`: 600). A history with a violation is saved
//! as `almadia-soak-*.jsonl` in the temporary directory for later analysis. Tests are reported as skipped if the
//! machine does not permit the mounts or network namespaces that they need.

mod disks;
mod faults;
mod harness;
mod links;
mod recorder;
mod watchers;
mod workload;

use faults::Fault;
use harness::SoakHarness;

/// Includes killing all members at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_survive_kills_and_pauses() {
    let soak = SoakHarness::planned(3);
    soak.run(&[Fault::Kill, Fault::KillAll, Fault::Pause]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_members_survive_two_concurrent_failures() {
    let soak = SoakHarness::planned(5);
    soak.run(&[Fault::KillTwo, Fault::PauseTwo, Fault::Kill]).await;
}
