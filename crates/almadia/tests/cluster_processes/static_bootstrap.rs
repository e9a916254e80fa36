//! Starts a cluster with a majority of the listed members; the others join later.

use crate::deployment::{Deployment, PATIENCE, almadia_at, succeeded};
use crate::membership::GrowingCluster;
use crate::metrics::fetch_or_error;
use std::time::Instant;

/// Configures a static cluster of `listed` members, and starts only those in `ordinals`.
fn started(ordinals: &[usize], listed: usize) -> GrowingCluster {
    let mut deployment = Deployment::planned(listed);
    for ordinal in ordinals {
        deployment.cluster.start(*ordinal).unwrap();
    }
    GrowingCluster { deployment }
}

impl GrowingCluster {
    /// Puts through one member until a write is acknowledged.
    async fn acknowledges(&self, ordinal: usize, key: &str) {
        let url = &self.deployment.urls[ordinal..=ordinal];
        let deadline = Instant::now() + PATIENCE;
        loop {
            let put = almadia_at(url, &["put", key, "v"]);
            if put.status.success() {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{put:?}\n{}",
                self.deployment.log_tails()
            );
        }
    }

    fn holds(&self, ordinal: usize, keys: &[&str]) {
        for key in keys {
            let got = almadia_at(&self.deployment.urls[ordinal..=ordinal], &["get", key]);
            assert!(succeeded(&got).contains('v'), "{key} is at almadia-{ordinal}");
        }
    }
}

/// Installers start machines one at a time. The third member must become a voter that counts toward the quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_members_serve_and_third_joins() {
    let mut growing = started(&[1], 3);
    let deployment = &growing.deployment;
    deployment.says_all(1, &["waiting", "2 of the 3 members"]).await;
    let probe = || fetch_or_error(&deployment.urls[1], "/readyz");
    deployment
        .until_contains(&["HTTP/1.1 503", "almadia-0"], probe)
        .await;
    growing.deployment.cluster.start(2).unwrap();
    growing.acknowledges(2, "with two").await;
    let members = growing
        .lists(1, "all are listed", |members| members.len() == 3)
        .await;
    let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["almadia-0", "almadia-1", "almadia-2"]);
    assert!(members.iter().all(|member| !member.is_learner));
    growing.deployment.cluster.start(0).unwrap();
    growing.deployment.caught_up().await;
    growing.deployment.cluster.kill(&[1]);
    growing.acknowledges(0, "with the third").await;
    growing.holds(0, &["with two", "with the third"]);
}

/// As in etcd, the third member becomes a voter regardless of which other member is running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn third_member_joins_while_bootstrap_member_is_down() {
    let mut growing = started(&[0, 1], 3);
    growing.acknowledges(0, "before").await;
    growing.deployment.cluster.kill(&[0]);
    growing.deployment.cluster.start(2).unwrap();
    growing.acknowledges(2, "without the first").await;
    growing.holds(2, &["before"]);
    growing.deployment.cluster.start(0).unwrap();
    growing.deployment.caught_up().await;
    growing.holds(0, &["before", "without the first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_of_five_members_bootstrap_cluster() {
    let mut growing = started(&[4, 0, 2], 5);
    growing.acknowledges(4, "with three").await;
    for late in [1, 3] {
        growing.deployment.cluster.start(late).unwrap();
    }
    growing.deployment.caught_up().await;
    growing.deployment.cluster.kill(&[0, 2]);
    growing.acknowledges(1, "with two founders less").await;
}
