//! Adds and removes members under load.

use crate::deployment::{Deployment, PATIENCE};
use crate::identity::with_flag;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_testbed::remote::{Statuses, agreed_leader};
use pb::cluster_client::ClusterClient;
use std::process::Command;
use std::time::{Duration, Instant};
use tonic::transport::Channel;

/// A cluster with additional members that are configured but not part of the bootstrap.
pub struct GrowingCluster {
    /// The processes.
    pub deployment: Deployment,
}

impl GrowingCluster {
    /// Configures `planned` members, and bootstraps the cluster with the first `founders`.
    pub async fn new(founders: usize, planned: usize) -> Self {
        Self::with(founders, planned, &[]).await
    }

    /// Like [`Self::new`], with extra flags.
    pub async fn with(founders: usize, planned: usize, arguments: &[&str]) -> Self {
        let mut growing = Self {
            deployment: Deployment::planned_with(planned, arguments),
        };
        for ordinal in 0..founders {
            let command = growing.founder(ordinal, founders);
            growing.deployment.cluster.start_as(ordinal, command).unwrap();
        }
        growing.deployment.first_serve(founders).await;
        growing
    }

    fn list(&self, ordinals: impl Iterator<Item = usize>) -> String {
        let members = self.deployment.cluster.members();
        let entries: Vec<String> = ordinals
            .map(|ordinal| format!("{}={}", members[ordinal].name, members[ordinal].peer_url))
            .collect();
        entries.join(",")
    }

    fn founder(&self, ordinal: usize, founders: usize) -> Command {
        with_flag(
            &self.deployment,
            ordinal,
            "--initial-cluster",
            &self.list(0..founders),
        )
    }

    /// Starts a member with the settings that etcd prints after `member add`.
    pub fn start_joining(&mut self, ordinal: usize, others: &[usize]) {
        let command = self.joining(ordinal, others);
        self.deployment.cluster.start_as(ordinal, command).unwrap();
    }

    fn joining(&self, ordinal: usize, others: &[usize]) -> Command {
        let list = self.list(others.iter().copied().chain([ordinal]));
        let mut command = with_flag(&self.deployment, ordinal, "--initial-cluster", &list);
        command.args(["--initial-cluster-state", "existing"]);
        command
    }

    pub fn peer_url(&self, ordinal: usize) -> String {
        self.deployment.cluster.members()[ordinal].peer_url.clone()
    }

    async fn cluster(&self, ordinal: usize) -> ClusterClient<Channel> {
        ClusterClient::new(self.deployment.client(ordinal).await.channel())
    }

    /// Polls a member's linearizable member list until it meets the expectation.
    pub async fn lists(
        &self,
        ordinal: usize,
        what: &str,
        is_so: impl Fn(&[pb::Member]) -> bool,
    ) -> Vec<pb::Member> {
        self.deployment.lists(ordinal, what, is_so).await
    }

    /// Removes a member, retrying while the cluster is unhealthy. Returns the remaining members.
    async fn remove(&self, through: usize, id: u64) -> Vec<pb::Member> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self
                .cluster(through)
                .await
                .member_remove(pb::MemberRemoveRequest { id })
                .await
            {
                Ok(removed) => return removed.into_inner().members,
                Err(error) if error.message().contains("unhealthy cluster") => {
                    assert!(Instant::now() < deadline, "{error}");
                }
                Err(error) => panic!("{error}\n{}", self.deployment.log_tails()),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Adds a member, retrying while the cluster is unhealthy, as it may be after a membership change.
    async fn add(&self, through: usize, ordinal: usize, is_learner: bool) -> pb::MemberAddResponse {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let request = pb::MemberAddRequest {
                peer_ur_ls: vec![self.peer_url(ordinal)],
                is_learner,
            };
            match self.cluster(through).await.member_add(request).await {
                Ok(added) => return added.into_inner(),
                Err(refused) => assert!(Instant::now() < deadline, "{refused}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn put(&self, ordinal: usize, key: &str) {
        self.deployment.client(ordinal).await.put(key, "v").await.unwrap();
    }

    /// Waits until a member's process has ended.
    async fn ends(&mut self, ordinal: usize) {
        let status = self.deployment.cluster.end_of(ordinal, PATIENCE).await;
        let is_failure = status.as_ref().is_ok_and(|status| !status.success());
        assert!(is_failure, "{status:?}\n{}", self.deployment.log_tails());
    }
}

fn named(members: &[pb::Member], id: u64) -> Option<&pb::Member> {
    members.iter().find(|member| member.id == id)
}

/// A learner is added, started and promoted while the leader is killed. It later detects its own removal, and its
/// machine rejoins as a new member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_changes_survive_leader_kill() {
    let mut growing = GrowingCluster::new(3, 4).await;
    growing.put(0, "before").await;
    let added = growing.add(1, 3, true).await;
    let id = added.member.unwrap().id;
    let unstarted = named(&added.members, id).unwrap();
    assert!(unstarted.is_learner && unstarted.name.is_empty() && unstarted.client_ur_ls.is_empty());
    growing.start_joining(3, &[0, 1, 2]);
    // The leader is killed while the new member catches up.
    let of_founders = |statuses: &Statuses| agreed_leader(&statuses[..3].to_vec());
    let killed = growing.deployment.wait("a leader", of_founders).await.ordinal;
    growing.deployment.cluster.kill(&[killed]);
    let through = (killed + 1) % 3;
    let has_started = |members: &[pb::Member]| named(members, id).is_some_and(|one| one.name == "almadia-3");
    let members = growing
        .lists(through, "the learner has started", has_started)
        .await;
    assert_eq!(
        named(&members, id).unwrap().client_ur_ls,
        [growing.deployment.urls[3].clone()]
    );
    let restarted = growing.founder(killed, 3);
    growing.deployment.cluster.start_as(killed, restarted).unwrap();
    growing.lists(killed, "the killed one is back", |_| true).await;
    let refused = growing
        .cluster(3)
        .await
        .member_list(pb::MemberListRequest::default())
        .await;
    assert_eq!(
        refused.unwrap_err().message(),
        "etcdserver: rpc not supported for learner"
    );
    let deadline = Instant::now() + PATIENCE;
    while let Err(refused) = growing
        .cluster(through)
        .await
        .member_promote(pb::MemberPromoteRequest { id })
        .await
    {
        // After a timeout, the request may still have been executed.
        if refused.message().ends_with("can only promote a learner member") {
            break;
        }
        assert!(Instant::now() < deadline, "{refused}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let members = growing.lists(3, "it serves as a voter", |_| true).await;
    assert!(members.iter().all(|member| !member.is_learner) && members.len() == 4);
    growing.put(3, "after").await;
    assert_eq!(growing.remove(through, id).await.len(), 3);
    growing.ends(3).await;
    growing.deployment.says(3, "was removed from cluster").await;
    growing.comes_back_as_another(id, through).await;
}

impl GrowingCluster {
    /// Checks that a removed member exits if it has its old data, and joins as a new member without it.
    async fn comes_back_as_another(&mut self, removed: u64, through: usize) {
        self.start_joining(3, &[0, 1, 2]);
        self.ends(3).await;
        std::fs::remove_dir_all(&self.deployment.cluster.members()[3].data_dir).unwrap();
        self.deployment.clear_log(3);
        self.start_joining(3, &[0, 1, 2]);
        self.deployment.says(3, "waiting to be added").await;
        let id = self.add(through, 3, false).await.member.unwrap().id;
        assert_ne!(id, removed);
        self.lists(3, "it belongs again", |members| {
            named(members, id).is_some_and(|one| one.name == "almadia-3" && !one.is_learner)
        })
        .await;
        self.put(3, "as another").await;
    }
}

/// As in etcd, a member can restart with another name, a new token and an outdated member list. A member that is added
/// later can also join with different settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_settings_are_ignored_on_restart() {
    let mut growing = GrowingCluster::new(3, 4).await;
    growing.put(0, "before").await;
    growing.deployment.cluster.kill(&[0]);
    let mut command = growing.founder(0, 3);
    command.args(["--name", "renamed", "--initial-cluster-token", "later"]);
    growing.deployment.cluster.start_as(0, command).unwrap();
    let is_renamed = |members: &[pb::Member]| {
        let names = members.iter().map(|member| member.name.as_str());
        names.collect::<std::collections::BTreeSet<_>>() == ["almadia-1", "almadia-2", "renamed"].into()
    };
    growing.lists(1, "the others know its new name", is_renamed).await;
    growing
        .deployment
        .says(0, "ignoring --initial-cluster-token (or --group)")
        .await;
    growing.deployment.says(0, "ignoring --initial-cluster:").await;

    let id = growing.add(1, 3, false).await.member.unwrap().id;
    let mut command = growing.joining(3, &[0]);
    command.args(["--initial-cluster-token", "later"]);
    growing.deployment.cluster.start_as(3, command).unwrap();
    let has_started = |members: &[pb::Member]| named(members, id).is_some_and(|one| !one.name.is_empty());
    growing.lists(3, "the new member serves", has_started).await;
    growing.put(3, "after").await;
}

/// Follows kubeadm's steps for each control plane (list, add, start, list by peer URL, status), then reverses them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubeadm_adds_and_removes_control_planes() {
    let mut growing = GrowingCluster::new(1, 3).await;
    for ordinal in 1..3 {
        let url = growing.peer_url(ordinal);
        let added = growing.add(0, ordinal, false).await;
        let new = added
            .members
            .iter()
            .find(|member| member.peer_ur_ls[0] == url)
            .unwrap();
        assert!(new.name.is_empty(), "kubeadm writes its own name for it");
        assert_eq!(new.id, added.member.unwrap().id);
        let others: Vec<usize> = (0..ordinal).collect();
        growing.start_joining(ordinal, &others);
        let count = ordinal + 1;
        let all_started = |members: &[pb::Member]| {
            members.len() == count
                && members
                    .iter()
                    .all(|member| !member.name.is_empty() && !member.is_learner)
        };
        growing
            .lists(ordinal, "the new control plane serves", all_started)
            .await;
        // Like kubeadm, it polls the status of each member until none reports an error.
        growing.deployment.first_serve(count).await;
    }
    growing.put(2, "k").await;
    let url = growing.peer_url(0);
    let members = growing
        .lists(1, "all are there", |members| members.len() == 3)
        .await;
    let first = members
        .iter()
        .find(|member| member.peer_ur_ls[0] == url)
        .unwrap()
        .id;
    // The first member is removed like any other, whichever member leads.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let removed = growing
            .cluster(1)
            .await
            .member_remove(pb::MemberRemoveRequest { id: first })
            .await;
        match removed {
            Ok(_) => break,
            Err(refused) if refused.message().ends_with("member not found") => break,
            Err(refused) => assert!(Instant::now() < deadline, "{refused}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    growing.ends(0).await;
    growing
        .lists(2, "two are left", |members| members.len() == 2)
        .await;
    growing.put(1, "goes on").await;
}
