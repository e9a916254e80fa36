//! Tests that concurrent changes of a setting lose no update.

use almadia_command::{Control, ControlKind, Quota};
use almadia_member::Member;
use almadia_member::internal::{ExpectedSetting, SettingChange, change_setting};
use almadia_test_cluster::TestCluster;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

fn quota(member: &Member) -> Quota {
    let view = member.view();
    view.quotas()
        .get(b"")
        .map(|status| status.quota.clone())
        .unwrap_or_default()
}

/// Adds a bit to the key limit, and returns whether that was acknowledged.
async fn try_set_bit(member: Member, bit: usize) -> bool {
    let earlier = quota(&member);
    let mut changed = earlier.clone();
    changed.keys = Some(earlier.keys() | 1 << bit);
    let change = SettingChange {
        entry: Control::from(ControlKind::SetQuota(changed)).into(),
        expected: Some(ExpectedSetting::Quota(earlier)),
    };
    matches!(change_setting(&member, change).await, Ok(Some(applied)) if applied.outcome.result.is_ok())
}

async fn cluster() -> TestCluster {
    let world = TestCluster::new(3);
    world.start_all().await;
    world.leader().await;
    world.set_round_trip(Duration::from_millis(4));
    sleep(Duration::from_secs(2)).await;
    world
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_on_all_members_are_kept() {
    let (world, mut clients) = (cluster().await, JoinSet::new());
    for bit in 0..12 {
        let member = world.member(world.ids()[bit % 3]);
        clients.spawn(async move { while !try_set_bit(member.clone(), bit).await {} });
    }
    tokio::time::timeout(Duration::from_secs(10), clients.join_all())
        .await
        .unwrap();
    assert_eq!(quota(&world.member(world.leader().await)).keys(), 0xfff);
}

/// The leader is cut off before, between and after its read and its append.
#[tokio::test(start_paused = true)]
async fn deposed_leader_does_not_overwrite_a_later_change() {
    let world = cluster().await;
    for round in 0..8 {
        let leader = world.leader().await;
        let other = world.member(world.ids().into_iter().find(|id| *id != leader).unwrap());
        let stale = tokio::spawn(try_set_bit(world.member(leader), 32 + round));
        sleep(Duration::from_millis(round as u64)).await;
        world.isolate(leader, true);
        sleep(Duration::from_secs(4)).await;
        assert!(try_set_bit(other.clone(), round).await);
        world.isolate(leader, false);
        stale.await.unwrap();
        sleep(Duration::from_secs(4)).await;
        assert_ne!(quota(&other).keys() & 1 << round, 0, "{round}");
    }
}
