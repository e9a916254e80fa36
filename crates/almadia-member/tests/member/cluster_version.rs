//! Tests cluster version upgrades and their effect on older releases.

use almadia_command::{ClusterVersion, DowngradeChange, Kind, MemberId};
use almadia_consensus::Lane;
use almadia_member::Member;
use almadia_member::handshake::{Hello, HelloRefusal, check};
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;
use tokio::time::sleep;

const LATEST: u32 = ClusterVersion::LATEST.0;
const A_WHILE: Duration = Duration::from_secs(5);

/// Waits for the cluster to settle, and returns its version and the reason that blocks an upgrade.
async fn settled(world: &TestCluster) -> (u32, String) {
    sleep(A_WHILE).await;
    let status = world.member(world.leader().await).cluster_version_status();
    (status.version.0, status.hold.unwrap_or_default())
}

async fn restart(world: &TestCluster, id: MemberId) -> Member {
    world.crash(id).await;
    world.start(id).await
}

/// Starts a three-member cluster, and returns it with the member that blocks the version upgrade.
async fn held_back() -> (TestCluster, MemberId) {
    let world = TestCluster::new(3);
    let holder = world.ids()[1];
    world.hold_version(holder);
    world.start_all().await;
    let reason = format!("member m{holder} has --max-cluster-version 2");
    assert_eq!(settled(&world).await, (2, reason));
    (world, holder)
}

#[tokio::test(start_paused = true)]
async fn new_cluster_has_latest_version_before_first_write() {
    for (size, writer) in [(1, 0), (3, 0), (3, 1), (3, 2)] {
        let world = TestCluster::new(size);
        world.set_round_trip(Duration::from_millis(40));
        world.start_all().await;
        let member = world.member(world.ids()[writer]);
        let applied = member.propose(put("k", "v")).await.unwrap();
        let rows = member.log(almadia_command::LogIndex(1), 0).await.unwrap().rows;
        let is_raise = |description: &str| description.starts_with("raise the cluster version to 8");
        let raise = rows.iter().find(|row| is_raise(&row.description)).unwrap();
        assert!(raise.index < applied.index, "{rows:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unreachable_member_blocks_upgrade_but_not_writes() {
    let world = TestCluster::new(3);
    let ids = world.ids();
    let member = world.start(ids[0]).await;
    world.start(ids[1]).await;
    member.propose(put("k", "v")).await.unwrap();
    assert_eq!(
        settled(&world).await,
        (2, format!("member m{} is not reachable", ids[2]))
    );
    world.start(ids[2]).await;
    assert_eq!(settled(&world).await, (LATEST, String::new()));
}

#[tokio::test(start_paused = true)]
async fn learner_blocks_upgrade_before_and_after_start() {
    let (mut world, holder) = held_back().await;
    let member = world.member(holder);
    let added = member.add_member(vec!["http://new:1".to_owned()], true).await;
    let learner = added.unwrap().member;
    restart(&world, holder).await;
    assert_eq!(
        settled(&world).await,
        (2, format!("member {learner} has not started"))
    );
    world.admit(learner);
    world.hold_version(learner);
    world.start(learner).await;
    let reason = format!("member m{learner} has --max-cluster-version 2");
    assert_eq!(settled(&world).await, (2, reason));
    restart(&world, learner).await;
    assert_eq!(settled(&world).await.0, LATEST);
}

#[tokio::test(start_paused = true)]
async fn enabled_downgrade_blocks_upgrade() {
    let (world, holder) = held_back().await;
    let downgrade = |target: &str| {
        let target = target.to_owned();
        Kind::Downgrade(DowngradeChange { target }).into()
    };
    world.member(holder).propose(downgrade("3.6.0")).await.unwrap();
    let member = restart(&world, holder).await;
    let (version, reason) = settled(&world).await;
    assert!(version == 2 && reason.contains("downgrade"), "{version} {reason}");
    member.propose(downgrade("")).await.unwrap();
    assert_eq!(settled(&world).await.0, LATEST);
}

#[tokio::test(start_paused = true)]
async fn version_limit_has_no_effect_after_upgrade() {
    let world = TestCluster::new(3);
    world.start_all().await;
    assert_eq!(settled(&world).await.0, LATEST);
    let late = world.ids()[0];
    world.hold_version(late);
    let member = restart(&world, late).await;
    member.propose(put("k", "v")).await.unwrap();
    assert_eq!(member.view().cluster_version(), ClusterVersion::LATEST);
}

#[tokio::test(start_paused = true)]
async fn handshake_rejects_older_release_after_upgrade() {
    let (world, holder) = held_back().await;
    let (own, lane) = (world.ids()[0], Lane::Append as u8);
    let earlier = Hello {
        version: 2,
        version_min: 1,
        ..world.peer_identity(holder).hello(own, "", lane)
    };
    let ours = || world.peer_identity(own).hello(MemberId(0), "", lane);
    assert_eq!(check(&ours(), &earlier), Ok(()));
    restart(&world, holder).await;
    assert_eq!(settled(&world).await.0, LATEST);
    for result in [check(&ours(), &earlier), check(&earlier, &ours())] {
        assert!(matches!(result, Err(HelloRefusal::Version { .. })), "{result:?}");
    }

    // Otherwise empty members would take the cluster for absent, and bootstrap another.
    let lane = Lane::Founding as u8;
    let ours = world.peer_identity(own).hello(MemberId(0), "", lane);
    assert_eq!(check(&ours, &Hello { lane, ..earlier }), Ok(()));
}

/// A new member is either added after the upgrade, or blocks the upgrade because it has not started.
#[tokio::test(start_paused = true)]
async fn concurrent_member_add_never_precedes_upgrade_in_log() {
    let mut versions = Vec::new();
    for pause_ms in (0..600).step_by(25) {
        let world = TestCluster::new(2);
        world.set_round_trip(Duration::from_millis(40));
        world.start_all().await;
        let member = world.member(world.leader().await);
        sleep(Duration::from_millis(pause_ms)).await;
        member
            .add_member(vec!["http://new:1".to_owned()], true)
            .await
            .unwrap();
        versions.push(settled(&world).await.0);
        let rows = member.log(almadia_command::LogIndex(2), 0).await.unwrap().rows;
        let position = |text: &str| rows.iter().position(|row| row.description.starts_with(text));
        assert!(
            position("raise the cluster") < position("membership change"),
            "{rows:?}"
        );
    }
    assert!(versions.contains(&LATEST), "{versions:?}");
}
