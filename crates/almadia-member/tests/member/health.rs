//! Tests leadership, readiness and logging with faulty disks and high latency.

use crate::captured_log::CapturedLog;
use almadia_command::{MemberId, Term};
use almadia_disk::Disk;
use almadia_member::{HealthProblem, Member};
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, get, put};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HUNG: Duration = Duration::from_secs(3600);

struct Cluster {
    world: TestCluster,
    sync_times: BTreeMap<MemberId, SyncLatency>,
    leader: MemberId,
    followers: Vec<MemberId>,
    term: Term,
}

impl Cluster {
    async fn start(size: u64, round_trip: Duration) -> Self {
        let (world, mut sync_times) = (TestCluster::new(size), BTreeMap::new());
        world.set_round_trip(round_trip);
        for id in world.ids() {
            let sync_time: &SyncLatency = sync_times.entry(id).or_default();
            world
                .start_with(id, TestStorage::with_sync_time(sync_time.clone()))
                .await;
        }
        let leader = world.leader().await;
        world.member(leader).propose(put("k", "v")).await.unwrap();
        sleep(2 * SECOND).await;
        Self {
            followers: world.ids().into_iter().filter(|id| *id != leader).collect(),
            term: world.member(leader).term(),
            world,
            sync_times,
            leader,
        }
    }

    fn follower(&self) -> Member {
        self.world.member(self.followers[0])
    }

    fn slow_all(&self, time: Duration) {
        self.sync_times.values().for_each(|one| one.set(time));
    }
}

/// Waits until the condition holds, and returns the elapsed time.
async fn until(limit: Duration, what: &str, holds: impl Fn() -> bool) -> Duration {
    let started_at = Instant::now();
    while !holds() {
        assert!(started_at.elapsed() <= limit, "not within {limit:?}: {what}");
        sleep(10 * MS).await;
    }
    started_at.elapsed()
}

/// Proposes a put of `bytes` every `pause`, without waiting for outcomes, until the returned set is dropped.
fn write_continuously(member: Member, bytes: usize, pause: Duration) -> JoinSet<()> {
    let mut writer = JoinSet::new();
    writer.spawn(async move {
        let mut puts = JoinSet::new();
        loop {
            let member = member.clone();
            puts.spawn(async move { member.propose(put("load", &"x".repeat(bytes))).await });
            sleep(pause).await;
        }
    });
    writer
}

#[tokio::test(start_paused = true)]
async fn one_election_replaces_a_dead_leader_on_slow_disks() {
    for (size, sync) in [(3, 320 * MS), (3, SECOND), (3, 3 * SECOND), (5, 3 * SECOND)] {
        let cluster = Cluster::start(size, Duration::ZERO).await;
        cluster.slow_all(sync);
        cluster.world.crash(cluster.leader).await;
        let follower = cluster.follower();
        let revision = follower.view().revision();
        let _writer = write_continuously(follower.clone(), 1, 100 * MS);
        // Two votes, the leader's first entry and the write.
        until(SECOND + 4 * sync, "a write", || {
            follower.view().revision() > revision
        })
        .await;
        assert_eq!(follower.term().0, cluster.term.0 + 1, "{size} members, {sync:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_round_trip_causes_no_election() {
    for round_trip in [120 * MS, 300 * MS] {
        let cluster = Cluster::start(3, round_trip).await;
        sleep(30 * SECOND).await;
        for id in cluster.world.ids() {
            let member = cluster.world.member(id);
            member.propose(put("k", "w")).await.unwrap();
            assert_eq!(get(&member, "k").await.as_deref(), Some(&b"w"[..]));
            assert_eq!(member.term(), cluster.term, "{round_trip:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn equally_slow_members_keep_their_leader_and_stay_ready() {
    let cluster = Cluster::start(3, Duration::ZERO).await;
    let _writer = write_continuously(cluster.follower(), 1, 100 * MS);
    for sync in [3 * SECOND, Duration::ZERO, 1500 * MS] {
        cluster.slow_all(sync);
        for _ in 0..150 {
            sleep(100 * MS).await;
            for member in cluster.world.ids().into_iter().map(|id| cluster.world.member(id)) {
                assert_eq!((member.health().problem, member.term()), (None, cluster.term));
                assert!(member.has_leader());
            }
        }
        cluster.follower().propose(put("k", "w")).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn leader_with_hung_disk_steps_down_and_rejoins() {
    const VALUE_BYTES: usize = 512 * 1024;
    let cluster = Cluster::start(3, Duration::ZERO).await;
    let (hung, follower) = (cluster.world.member(cluster.leader), cluster.follower());
    let synced = hung.status().last_log.0;
    cluster.sync_times[&cluster.leader].set(HUNG);
    let writer = write_continuously(follower.clone(), VALUE_BYTES, 20 * MS);
    let is_replaced = || follower.term() > cluster.term && follower.has_leader();
    until(3 * SECOND, "another leader", is_replaced).await;
    sleep(SECOND).await;
    drop(writer);
    sleep(30 * SECOND).await;
    follower.propose(put("k", "w")).await.unwrap();
    assert_eq!(hung.health().problem, Some(HealthProblem::DiskStalled));
    assert!(!hung.health().is_ready() && !hung.status().is_leader && follower.health().is_ready());
    let unsynced_mib = ((hung.status().last_log.0 - synced) as usize * VALUE_BYTES) >> 20;
    assert!(unsynced_mib <= 20, "{unsynced_mib} MiB");

    cluster.sync_times[&cluster.leader].set(Duration::ZERO);
    until(5 * SECOND, "ready again", || hung.health().is_ready()).await;
    assert_eq!(get(&hung, "k").await.as_deref(), Some(&b"w"[..]));
    assert_eq!(hung.term().0, cluster.term.0 + 1);
}

/// Stepping down would also stop reads, because the election would block on the hung disk.
#[tokio::test(start_paused = true)]
async fn hung_leader_keeps_leadership_if_required_for_quorum() {
    let cluster = Cluster::start(3, Duration::ZERO).await;
    cluster.world.crash(cluster.followers[1]).await;
    cluster.sync_times[&cluster.leader].set(HUNG);
    let _writer = write_continuously(cluster.follower(), 1, SECOND);
    sleep(25 * SECOND).await;
    assert!(!cluster.world.member(cluster.leader).health().is_ready());
    assert!(get(&cluster.follower(), "k").await.is_some());
    assert_eq!(cluster.follower().term(), cluster.term);
}

#[tokio::test(start_paused = true)]
async fn leader_with_full_volume_steps_down_and_forwards_writes() {
    let cluster = Cluster::start(3, Duration::ZERO).await;
    let (full, disk) = (
        cluster.world.member(cluster.leader),
        cluster.world.disk(cluster.leader),
    );
    let space = disk.space().unwrap();
    disk.set_capacity(space.total_bytes - space.free_bytes);
    sleep(2 * SECOND).await;
    assert_eq!(full.health().problem, Some(HealthProblem::LowOnSpace));
    for member in [cluster.follower(), full.clone()] {
        member.propose(put("k", "w")).await.unwrap();
    }
    disk.set_capacity(u64::MAX);
    until(2 * SECOND, "healthy", || full.health().problem.is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn healthy_member_with_highest_priority_leads() {
    let cluster = Cluster::start(3, Duration::ZERO).await;
    let preferred = cluster.follower();
    let _writer = write_continuously(cluster.world.member(cluster.leader), 1, 100 * MS);
    preferred.set_leader_priority(5);
    until(11 * SECOND, "it leads", || preferred.status().is_leader).await;
    cluster.sync_times[&preferred.id()].set(2 * SECOND);
    until(4 * SECOND, "it hands over", || !preferred.status().is_leader).await;
    sleep(60 * SECOND).await;
    assert_eq!(preferred.term().0, cluster.term.0 + 2);
    cluster.sync_times[&preferred.id()].set(Duration::ZERO);
    until(20 * SECOND, "it leads again", || preferred.status().is_leader).await;
}

#[tokio::test(start_paused = true)]
async fn small_writes_overtake_flood_of_large_writes() {
    let cluster = Cluster::start(3, Duration::ZERO).await;
    cluster.slow_all(100 * MS);
    let follower = cluster.follower();
    let mut flood = JoinSet::new();
    for _ in 0..64 {
        let member = follower.clone();
        flood.spawn(async move { member.propose(put("large", &"x".repeat(1 << 20))).await });
    }
    sleep(100 * MS).await;
    let started_at = Instant::now();
    follower.propose(put("k", "w")).await.unwrap();
    assert!(started_at.elapsed() < SECOND, "{:?}", started_at.elapsed());
    assert_eq!(follower.term(), cluster.term);
}

#[tokio::test(start_paused = true)]
async fn log_reports_clock_skew_elections_and_a_lost_quorum() {
    let log = CapturedLog::start();
    let cluster = Cluster::start(3, Duration::ZERO).await;
    cluster.world.member(cluster.leader).set_wall_clock(|| 1_000_000);
    cluster.follower().set_wall_clock(|| 1_360_000);
    sleep(SECOND).await;
    log.expect_line(&["high clock drift", "skew_ms=360000"]);

    cluster.world.crash(cluster.leader).await;
    sleep(5 * SECOND).await;
    let (old, new) = (format!("m{}", cluster.leader), cluster.world.leader().await);
    log.expect_line(&["lost leader", &old, "closed its connection"]);
    log.expect_line(&[
        "elected leader",
        &format!("m{new}"),
        &format!("term={}", cluster.term.0 + 1),
    ]);
    log.expect_line(&["peer became inactive", &old]);

    cluster.world.isolate(new, true);
    sleep(10 * SECOND).await;
    log.expect_line(&["lost leader", "no majority responds"]);
    log.expect_line(&["no leader: quorum is not active", "unreachable=", &old]);
}
