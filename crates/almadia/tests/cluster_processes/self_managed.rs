//! Scales, disrupts and restarts a self-managed cluster as Kubernetes does.
//!
//! The tests start, kill and stop pods, wipe volumes, and change the target size.

use crate::deployment::{Deployment, PATIENCE, STABLE_LEADER, almadia_at};
use crate::metrics::{fetch, value, wait_for_value, wait_until_ready};
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_testbed::writers::{WriteHistory, Writers};
use std::time::{Duration, Instant};

/// Maximum duration of a graceful shutdown.
const STOP_MAX: Duration = Duration::from_secs(8);

/// The time limit of Kubernetes' probes.
const PROBE_MAX: Duration = Duration::from_secs(4);

/// A simulated StatefulSet, with its pods and volumes.
pub struct StatefulSet {
    /// The pods' processes.
    pub deployment: Deployment,
}

impl StatefulSet {
    /// Bootstraps a self-managed cluster with this many members, and waits for a leader.
    pub async fn of(founders: usize, pods: usize) -> Self {
        Self::with(founders, pods, &[]).await
    }

    /// Like [`Self::of`], with extra flags.
    async fn with(founders: usize, pods: usize, arguments: &[&str]) -> Self {
        let mut set = Self {
            deployment: Deployment::of_set_with(founders, pods, arguments),
        };
        for ordinal in 0..founders {
            set.start(ordinal);
        }
        set.size_is(founders).await;
        set.deployment.first_serve(founders).await;
        set
    }

    fn target(&self, size: usize) {
        self.deployment.cluster.set_size(size).unwrap();
    }

    fn start(&mut self, ordinal: usize) {
        self.deployment.cluster.start(ordinal).unwrap();
    }

    /// Executes a platform action: `kill 1`, `stop 1`, `start 1`, `wipe 1`, `scale 5`, `wish 2` or `lead 2`.
    pub async fn does(&mut self, errand: &str) {
        let (what, number) = errand.trim().split_once(' ').unwrap();
        let number: usize = number.parse().unwrap();
        match what {
            "kill" => self.deployment.cluster.kill(&[number]),
            "stop" => drop(self.stop(&[number]).await),
            "start" => self.start(number),
            "wipe" => {
                self.wipe(number);
                self.start(number);
            }
            "scale" => {
                self.target(number);
                let pods = self.deployment.cluster.members().len();
                let runs = |ordinal: &usize| self.deployment.cluster.is_running(*ordinal);
                let (running, resting): (Vec<usize>, Vec<usize>) = (0..pods).partition(runs);
                for ordinal in resting.into_iter().filter(|ordinal| *ordinal < number) {
                    self.start(ordinal);
                }
                let going: Vec<usize> = running.into_iter().filter(|ordinal| *ordinal >= number).collect();
                self.stop(&going).await;
            }
            "lead" => self.lead(number).await,
            // Only the target size changes: members beyond it leave by themselves.
            "wish" => {
                self.target(number);
                let pods = 0..self.deployment.cluster.members().len();
                self.have_ended(&pods.skip(number).collect::<Vec<_>>()).await;
            }
            _ => panic!("there is no errand `{errand}`"),
        }
    }

    /// Transfers leadership to a member, unless it leads already.
    async fn lead(&self, ordinal: usize) {
        // This is set-up: on a busy machine a transfer may time out, or another election may follow it.
        let (name, deadline) = (format!("almadia-{ordinal}"), Instant::now() + PATIENCE);
        while self.deployment.all_serve().await.ordinal != ordinal {
            let moved = self.deployment.almadia(&["move-leader", &name]);
            assert!(Instant::now() < deadline, "{moved:?}");
        }
    }

    /// Kills a pod and empties its volume.
    fn wipe(&mut self, ordinal: usize) {
        self.deployment.cluster.wipe(ordinal).unwrap();
    }

    /// Sends SIGTERM to the pods simultaneously, as Kubernetes does. Each must exit successfully before the timeout.
    async fn stop(&mut self, ordinals: &[usize]) -> Duration {
        let asked = Instant::now();
        let stopped = self.deployment.cluster.stop_well(ordinals, STOP_MAX).await;
        assert_eq!(stopped, Ok(()), "{}", self.deployment.log_tails());
        asked.elapsed()
    }

    /// Waits until these members have exited successfully on their own.
    async fn have_ended(&mut self, ordinals: &[usize]) {
        for ordinal in ordinals {
            let status = self.deployment.cluster.end_of(*ordinal, PATIENCE).await;
            let is_well = status.as_ref().is_ok_and(std::process::ExitStatus::success);
            assert!(is_well, "{status:?}\n{}", self.deployment.log_tails());
        }
    }

    /// Waits until every member reports that the cluster consists of the first `size` ordinals, all as voters.
    pub async fn size_is(&self, size: usize) {
        let mut expected: Vec<String> = (0..size).map(|ordinal| format!("almadia-{ordinal}")).collect();
        expected.sort_unstable();
        let is_complete = |members: &[pb::Member]| {
            let mut names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            names.sort_unstable();
            names == expected && members.iter().all(|member| !member.is_learner)
        };
        for ordinal in 0..size {
            let what = format!("{size} voters at almadia-{ordinal}");
            self.deployment.lists(ordinal, &what, is_complete).await;
        }
    }

    fn pids(&mut self, size: usize) -> Vec<Option<u32>> {
        (0..size)
            .map(|ordinal| self.deployment.cluster.pid(ordinal))
            .collect()
    }

    /// Checks that no acknowledged write is lost, and that clients saw no error except unknown outcomes.
    async fn holds(&self, history: &WriteHistory, size: usize) {
        assert!(history.refused.is_empty(), "{:?}", history.refused);
        self.deployment.holds(history, "w/", size).await;
    }
}

/// The target size goes through 1, 3, 5, 3 and 1. No other pod restarts, each removed member leaves before it exits,
/// and no acknowledged write is lost. A pod that returns with its old volume joins as a new member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_scales_up_and_down_under_load() {
    let mut set = StatefulSet::of(1, 5).await;
    let writers = Writers::start(&set.deployment.urls[..1], "w/", 2).unwrap();
    let first = set.pids(1);
    for (from, to) in [(1, 3), (3, 5), (5, 3), (3, 1), (1, 3)] {
        let staying = set.pids(from.min(to));
        set.target(to);
        for ordinal in from..to {
            set.start(ordinal);
        }
        let going: Vec<usize> = (to..from).collect();
        set.stop(&going).await;
        set.size_is(to).await;
        assert_eq!(set.pids(from.min(to)), staying, "no other pod was restarted");
        for ordinal in to..from {
            set.deployment
                .says(ordinal, "was removed from the cluster by a scale-down")
                .await;
        }
    }
    assert_eq!(set.pids(1), first);
    let history = writers.stop().await;
    set.holds(&history, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_leadership_before_leaving() {
    let mut set = StatefulSet::of(3, 3).await;
    set.does("lead 2").await;
    set.target(2);
    set.deployment
        .says(2, "was removed from the cluster by a scale-down")
        .await;
    set.size_is(2).await;
    for ordinal in 0..2 {
        wait_for_value(&set.deployment, ordinal, "almadia_cluster_wished_size ", 2.0).await;
    }
    let reported_once = || {
        let shown = [0, 1].map(|ordinal| fetch(&set.deployment.urls[ordinal], "/metrics"));
        let changes = shown
            .iter()
            .map(|text| value(text, "almadia_membership_changes_total "));
        let leaders = shown
            .iter()
            .filter(|text| text.contains("\nalmadia_membership_waiting "));
        match (changes.sum::<f64>(), leaders.count()) {
            (changes, 1) if changes >= 1.0 => Ok(()),
            (changes, leaders) => Err(format!(
                "{changes} changes, {leaders} members report as the leader"
            )),
        }
    };
    set.deployment.until(reported_once).await;
    set.deployment.client(0).await.put("k", "v").await.unwrap();
    set.have_ended(&[2]).await;
}

/// Clients write meanwhile. The old member ID is never reused, and the status explains each step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_lost_disk_is_replaced_automatically() {
    let mut set = StatefulSet::of(3, 4).await;
    let writers = Writers::start(&set.deployment.urls[..1], "w/", 2).unwrap();
    let before = set.deployment.members(0).await.unwrap();
    let old = before
        .iter()
        .find(|member| member.name == "almadia-2")
        .unwrap()
        .id;
    set.wipe(2);
    let wiped = Instant::now();
    set.start(2);
    loop {
        let members = set.deployment.members(0).await.unwrap_or_default();
        let namesakes: Vec<&pb::Member> = members.iter().filter(|one| one.name == "almadia-2").collect();
        let is_healed =
            members.len() == 3 && matches!(namesakes[..], [one] if one.id != old && !one.is_learner);
        if is_healed {
            break;
        }
        assert!(
            wiped.elapsed() < PATIENCE,
            "{members:?}\n{}",
            set.deployment.log_tails()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("healed {:?} after its start", wiped.elapsed());
    assert!(wiped.elapsed() < Duration::from_secs(30));
    // Until it has applied its own promotion, it responds as a learner does.
    set.size_is(3).await;
    let history = writers.stop().await;
    set.holds(&history, 3).await;
    let status_of_leader = || {
        let output = set.deployment.almadia(&["status", "--cluster", "-o", "json"]);
        let reported: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match reported["cluster"]["wished_size"] == 3 && reported["cluster"]["voters"] == 3 {
            true => Ok(reported),
            false => Err(format!("{output:?}")),
        }
    };
    let reported = set.deployment.until(status_of_leader).await;
    assert_eq!(
        reported["members"][0]["ordinal"]
            .as_u64()
            .map(|ordinal| ordinal < 3),
        Some(true),
        "{reported}"
    );
    check_status_output(set, old).await;
}

/// Checks that `almadia status` reports bootstrap, replacement, rejection and join events, even after a leader change
/// or without a leader. `replaced` is the ID of the member that lost its disk.
async fn check_status_output(mut set: StatefulSet, replaced: u64) {
    set.start(3);
    let rests = "in progress: idle: no membership change is needed\n";
    let refused = "recent event: rejected join request: almadia-3 cannot join: the target size is 3\n";
    let before = [
        "recent event: the cluster was bootstrapped by almadia-0, almadia-1, almadia-2\n".to_owned(),
        format!("replaced member {replaced:x}, which was removed\n"),
    ];
    let urls = set.deployment.urls.clone();
    let reported = tells(&urls[..3], &[rests, refused, &before[0], &before[1]]).await;
    assert!(!reported.contains("serve yet"), "{reported}");
    // A rejected member reports that itself, also to a client that knows only its address.
    let status = || almadia_at(&urls[3..], &["status", "--cluster"]);
    let rejection = [
        "does not serve yet: waiting to bootstrap or join a cluster; this member has an empty data directory, and almadia-",
        "almadia-3 cannot join: the target size is 3\n",
    ];
    let printed = || String::from_utf8(status().stdout).unwrap();
    set.deployment.until_contains(&rejection, printed).await;
    assert_eq!(status().status.code(), Some(1));
    let leader = set.deployment.leader_above(0).await.ordinal;
    set.deployment.cluster.kill(&[leader]);
    set.target(4);
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let joined = ["recent event: almadia-3 (member ", ") joined as a learner"];
    let left = [urls[one].clone(), urls[other].clone()];
    tells(&left, &[&before[0], &before[1], joined[0], joined[1]]).await;
    set.deployment.cluster.kill(&[one]);
    tells(
        &left[1..],
        &["\nin progress: waiting for a leader: ", &before[0], &before[1]],
    )
    .await;
}

/// Waits until the output of `almadia status` contains all `lines`.
async fn tells(urls: &[String], lines: &[&str]) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let reported = String::from_utf8(almadia_at(urls, &["status"]).stdout).unwrap();
        if lines.iter().all(|line| reported.contains(line)) {
            return reported;
        }
        assert!(
            Instant::now() < deadline,
            "timed out waiting for {lines:?}\n{reported}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A majority of the machines is lost, and one returns with an empty disk. It must stay live but not ready, and must
/// not bootstrap a new cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_member_waits_while_quorum_is_lost() {
    let mut set = StatefulSet::of(3, 3).await;
    set.deployment.client(0).await.put("k", "v").await.unwrap();
    let cluster = set
        .deployment
        .client(0)
        .await
        .status()
        .await
        .unwrap()
        .header
        .unwrap()
        .cluster_id;
    set.deployment.cluster.kill_all();
    set.wipe(2);
    set.deployment.clear_log(2);
    set.start(2);
    set.start(0);
    set.deployment.says(2, "waiting to be added").await;
    assert_eq!(probe(&set, 2, "/livez"), 200, "waiting must not cause a restart");
    assert_eq!(probe(&set, 2, "/readyz"), 503);
    let state = |ordinal: usize| {
        let reported = fetch(&set.deployment.urls[ordinal], "/metrics");
        let states = reported
            .lines()
            .filter(|line| line.starts_with("almadia_member_state{"));
        let now: Vec<String> = states
            .filter_map(|line| line.strip_suffix(" 1"))
            .map(str::to_owned)
            .collect();
        now.join(" ")
    };
    for (ordinal, expected) in [(2, "admission"), (0, "member")] {
        let expected = format!(r#"almadia_member_state{{state="{expected}"}}"#);
        wait_for_value(&set.deployment, ordinal, &expected, 1.0).await;
        assert_eq!(state(ordinal), expected);
    }
    assert_eq!(probe(&set, 0, "/livez"), 200, "nor who lacks a majority");
    set.start(1);
    set.size_is(3).await;
    let client = set.deployment.client(2).await;
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "v");
    assert_eq!(client.status().await.unwrap().header.unwrap().cluster_id, cluster);
    wait_until_ready(&set.deployment, 2).await;
    let reported = fetch(&set.deployment.urls[2], "/metrics");
    assert_eq!(value(&reported, r#"almadia_member_state{state="member"}"#), 1.0);
    assert_eq!(
        value(&reported, r#"almadia_member_state{state="admission"}"#),
        0.0
    );
}

/// Returns the status code of a probe, which must arrive within Kubernetes' time limit.
fn probe(set: &StatefulSet, ordinal: usize, path: &str) -> u16 {
    let asked = Instant::now();
    let answer = fetch(&set.deployment.urls[ordinal], path);
    assert!(asked.elapsed() < PROBE_MAX, "{:?}", asked.elapsed());
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Five members restart in turn while clients write to all running ones. Leadership may move only when the leader
/// restarts, never through an election timeout. The test allows one extra term for a busy machine; `roll_five` in
/// `scripts/containers/run.sh` checks default timers, a gap of 300 ms, and no extra term.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_does_not_disrupt_clients() {
    // With these timers, the gap after a leader that exits without a transfer: its lease.
    const GAP_WITHOUT_TRANSFER: Duration = Duration::from_secs(3);
    let mut set = StatefulSet::with(5, 5, &[STABLE_LEADER]).await;
    let before = set.deployment.leader_above(0).await;
    let writers = Writers::start(&set.deployment.urls, "w/", 3).unwrap();
    let began = Instant::now();
    let (mut slowest, mut led) = (Duration::ZERO, 0);
    for ordinal in (0..5).rev() {
        led += u64::from(set.deployment.leader_above(0).await.ordinal == ordinal);
        slowest = slowest.max(set.stop(&[ordinal]).await);
        set.start(ordinal);
        wait_until_ready(&set.deployment, ordinal).await;
    }
    let after = set.deployment.leader_above(0).await;
    let history = writers.stop().await;
    let gap = history.longest_silence_after(began).expect("writes went on");
    println!(
        "rolling restart of five: longest gap in writes {gap:?}, slowest stop {slowest:?}, {led} leaders restarted, terms {} to {}",
        before.term, after.term
    );
    assert!(
        gap < GAP_WITHOUT_TRANSFER,
        "{gap:?}\n{}",
        set.deployment.log_tails()
    );
    assert!(
        after.term - before.term <= led + 1,
        "{led} leaders were restarted, and terms went from {} to {}\n{}",
        before.term,
        after.term,
        set.deployment.log_tails()
    );
    assert!(slowest < STOP_MAX, "{slowest:?}");
    set.holds(&history, 5).await;
}
