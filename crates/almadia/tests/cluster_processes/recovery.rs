//! Repeatedly kills all members at once under load.
//!
//! No acknowledged write may be lost, and the term, commit index and revision must never decrease.

use crate::deployment::Deployment;
use almadia_testbed::remote::{Statuses, agreed_leader};
use almadia_testbed::writers::Writers;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// Returns the number of kill rounds, which is ten times higher in a full run (`FULL=1 .ci/run`).
fn rounds() -> usize {
    if std::env::var_os("ALMADIA_TEST_FULL").is_some() {
        500
    } else {
        50
    }
}

/// Maximum duration of a round, measured from member startup or from the first election.
const ROUND_MS_MAX: u64 = 700;

/// Minimum number of acknowledged writes per round, which ensures that members are killed under load.
const ACKNOWLEDGED_PER_ROUND_MIN: usize = 10;

/// The cluster's position, from its members' statuses.
#[derive(Debug, Default, Clone, Copy)]
struct ClusterPosition {
    term: u64,
    committed: u64,
    revision: i64,
}

impl ClusterPosition {
    fn of(statuses: &Statuses) -> Self {
        statuses
            .iter()
            .flatten()
            .fold(Self::default(), |mark, status| Self {
                term: mark.term.max(status.raft_term),
                committed: mark.committed.max(status.raft_index),
                revision: mark
                    .revision
                    .max(status.header.as_ref().map_or(0, |header| header.revision)),
            })
    }

    /// Waits for a leader that has caught up, and checks that the position has not decreased; returns the new one.
    async fn not_behind(self, deployment: &Deployment) -> Self {
        let of_recovered = |statuses: &Statuses| {
            let leader = statuses[agreed_leader(statuses)?.ordinal].as_ref().ok()?;
            leader.errors.is_empty().then(|| Self::of(statuses))
        };
        let now = deployment.wait("a leader that has caught up", of_recovered).await;
        let went_back =
            now.term < self.term || now.committed < self.committed || now.revision < self.revision;
        assert!(!went_back, "{now:?} after {self:?}");
        now
    }
}

/// Returns a random number. There is no fixed seed, because runs of real processes are not reproducible.
fn rng(below: u64) -> u64 {
    RandomState::new().hash_one(0) % below
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_repeated_cluster_kills() {
    let mut deployment = Deployment::planned(3);
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;
    let writers = Writers::start(&deployment.urls, "w", 6).unwrap();
    let mut mark = ClusterPosition::default();
    let rounds = rounds();
    for round in 0..rounds {
        // Half of the kills hit members during recovery or election, the others a working cluster.
        if round % 2 == 0 {
            mark = mark.not_behind(&deployment).await;
        }
        tokio::time::sleep(Duration::from_millis(rng(ROUND_MS_MAX))).await;
        deployment.cluster.kill_all();
        deployment.cluster.start_all().unwrap();
    }
    deployment.leader_above(0).await;
    let history = writers.stop().await;
    deployment.caught_up().await;
    mark.not_behind(&deployment).await;
    println!(
        "{rounds} kills of all members: {} writes acknowledged, {} of unknown fate, {} refused",
        history.acknowledged.len(),
        history.unknown.len(),
        history.refused.values().sum::<usize>()
    );
    assert!(
        history.acknowledged.len() > rounds * ACKNOWLEDGED_PER_ROUND_MIN,
        "too little was written to prove anything"
    );
    deployment.holds(&history, "w/", 3).await;
}
