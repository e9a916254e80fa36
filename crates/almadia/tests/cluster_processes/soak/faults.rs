//! Kills and pauses members, and waits until they run again.

use crate::deployment::Deployment;
use almadia_test_support::TestRng;
use std::process::Command;
use std::time::Duration;

/// Maximum downtime of a member.
const AWAY_MS_MAX: u64 = 1500;
/// The longest pause between faults.
const CALM_MS_MAX: u64 = 1500;

/// A fault to inject.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// SIGKILL to one member.
    Kill,
    /// SIGKILL to two members at once.
    KillTwo,
    /// SIGKILL to all members at once.
    KillAll,
    /// SIGSTOP to one member, SIGCONT later.
    Pause,
    /// SIGSTOP to two members, SIGCONT later.
    PauseTwo,
}

/// Injects a fault, recovers from it, and pauses briefly. Returns a description of the fault.
pub async fn inflict(deployment: &mut Deployment, fault: Fault, rng: &mut TestRng) -> String {
    let members = deployment.urls.len();
    let first = rng.below(members as u64) as usize;
    let two = [first, (first + 1) % members];
    match fault {
        Fault::Kill => kill(deployment, &[first], rng).await,
        Fault::KillTwo => kill(deployment, &two, rng).await,
        Fault::KillAll => kill(deployment, &(0..members).collect::<Vec<_>>(), rng).await,
        Fault::Pause => pause(deployment, &[first], rng).await,
        Fault::PauseTwo => pause(deployment, &two, rng).await,
    }
    nap(rng, CALM_MS_MAX).await;
    format!("{fault:?} from member {first} on")
}

async fn kill(deployment: &mut Deployment, ordinals: &[usize], rng: &mut TestRng) {
    deployment.cluster.kill(ordinals);
    nap(rng, AWAY_MS_MAX).await;
    deployment.cluster.start_all().unwrap();
}

async fn pause(deployment: &mut Deployment, ordinals: &[usize], rng: &mut TestRng) {
    let pids: Vec<String> = ordinals
        .iter()
        .filter_map(|ordinal| deployment.cluster.pid(*ordinal))
        .map(|pid| pid.to_string())
        .collect();
    signal("-STOP", &pids);
    nap(rng, AWAY_MS_MAX).await;
    signal("-CONT", &pids);
}

fn signal(name: &str, pids: &[String]) {
    let sent = Command::new("kill").arg(name).args(pids).status().unwrap();
    assert!(sent.success(), "kill {name} {pids:?}");
}

/// Sleeps for a random duration.
pub async fn nap(rng: &mut TestRng, ms_max: u64) {
    tokio::time::sleep(Duration::from_millis(rng.below(ms_max))).await;
}
