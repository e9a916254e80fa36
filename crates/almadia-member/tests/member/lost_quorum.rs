//! Tests which data survives a quorum loss in snapshots and with `--force-new-cluster`.

use almadia_command::{ClusterId, MemberId, Range};
use almadia_disk::{MemDisk, PowerLossMode};
use almadia_identity::Identity;
use almadia_member::Member;
use almadia_member::node::ForceNewCluster;
use almadia_test_cluster::{TestCluster, TestStorage, delete, get, put};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A member and its data directory, separated from its peers.
#[derive(Clone)]
struct Survivor {
    id: MemberId,
    disk: MemDisk,
}

impl Survivor {
    /// Captures the member's state as if it were killed now.
    fn of(world: &TestCluster, id: MemberId) -> Self {
        let disk = world.disk(id).copy();
        Self { id, disk }
    }

    fn world(&self, earlier: &TestCluster) -> TestCluster {
        earlier.on_disks([(self.id, self.disk.clone())].into())
    }

    /// Starts the member without its peers.
    async fn start(&self, earlier: &TestCluster, force: &ForceNewCluster) -> (TestCluster, Member) {
        let world = self.world(earlier);
        let member = world
            .try_start(self.id, TestStorage::default(), force)
            .await
            .unwrap();
        (world, member)
    }

    fn cluster(&self) -> ClusterId {
        Identity::load(&self.disk).unwrap().unwrap().cluster
    }
}

fn flag(is_set: bool) -> ForceNewCluster {
    let mut force = ForceNewCluster::default();
    force.is_set = is_set;
    force
}

fn from(id: MemberId, cluster: ClusterId) -> ForceNewCluster {
    let mut force = ForceNewCluster::default();
    force.from = Some(format!("m{id}@{cluster}").parse().unwrap());
    force
}

/// Returns the keys in the member's local store, which a snapshot would contain.
fn keys(member: &Member) -> Vec<String> {
    let all = Range {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Range::default()
    };
    let records = member.view().range(&all).unwrap().records;
    let key = |key: &[u8]| String::from_utf8(key.to_vec()).unwrap();
    records.iter().map(|record| key(record.key())).collect()
}

/// Returns a three-member cluster whose leader has an entry that it cannot commit.
async fn lost_quorum() -> (TestCluster, MemberId) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let id = world.leader().await;
    let leader = world.member(id);
    for command in [put("deleted", "v"), put("kept", "v"), delete("deleted")] {
        leader.propose(command).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    world.isolate(id, true);
    let unconfirmed = leader.propose(put("unconfirmed", "v"));
    assert!(timeout(Duration::from_millis(50), unconfirmed).await.is_err());
    (world, id)
}

async fn assert_is_alone(member: &Member, keys_wanted: &[&str]) {
    member.read_barrier().await.unwrap();
    assert_eq!(keys(member), keys_wanted);
    let members: Vec<_> = member.members().iter().map(|one| (one.id, one.votes)).collect();
    assert_eq!(members, [(member.id(), true)]);
}

/// Adds a second voter to a single-member cluster.
async fn grow(world: &mut TestCluster, member: &Member) {
    let added = member.add_member(vec!["http://new:2380".to_owned()], false).await;
    let id = added.unwrap().member;
    world.admit(id);
    let joined = world.start(id).await;
    assert!(get(&joined, "kept").await.is_some());
    while !member.members().iter().all(|one| one.votes) {
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_survivor_keeps_served_data_and_omits_uncommitted() {
    let (world, leader) = lost_quorum().await;
    for id in world.ids() {
        let (_world, member) = Survivor::of(&world, id).start(&world, &flag(false)).await;
        assert_eq!(keys(&member), ["kept"]);
        let warning = member.confirm_snapshot().await.unwrap_err().to_string();
        assert!(warning.contains("may be incomplete"), "{warning}");
        assert_eq!(warning.contains("--force-new-cluster"), id == leader, "{warning}");
    }
}

#[tokio::test(start_paused = true)]
async fn confirmed_snapshot_has_every_acknowledged_write() {
    let world = TestCluster::new(3);
    world.slow_down(almadia_consensus::Lane::Append, Duration::from_millis(100));
    world.start_all().await;
    let leader = world.leader().await;
    world.member(leader).propose(put("kept", "v")).await.unwrap();
    for id in world.ids() {
        assert_eq!(world.member(id).confirm_snapshot().await, Ok(()));
        assert_eq!(keys(&world.member(id)), ["kept"]);
    }
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_keeps_log_and_changes_cluster_id() {
    let (world, id) = lost_quorum().await;
    let survivor = Survivor::of(&world, id);
    let old = survivor.cluster();
    let (mut world, member) = survivor.start(&world, &flag(true)).await;
    assert_is_alone(&member, &["kept", "unconfirmed"]).await;
    assert!(member.cluster() != old && member.cluster() == survivor.cluster());
    assert_eq!(member.id(), id);
    grow(&mut world, &member).await;
    member.propose(put("later", "v")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn learner_can_force_new_cluster() {
    let mut world = TestCluster::new(1);
    world.start_all().await;
    let first = world.member(world.leader().await);
    let urls = vec!["http://learner:2380".to_owned()];
    let id = first.add_member(urls.clone(), true).await.unwrap().member;
    world.admit(id);
    first.propose(put("kept", "v")).await.unwrap();
    assert!(get(&world.start(id).await, "kept").await.is_some());
    sleep(Duration::from_secs(1)).await;
    let (_world, member) = Survivor::of(&world, id).start(&world, &flag(true)).await;
    assert_is_alone(&member, &["kept"]).await;
    assert_eq!(member.members()[0].info.peer_urls, urls);
}

/// Leaving the flag in a manifest must not split the cluster. Also tests both ways to force a second recovery.
#[tokio::test(start_paused = true)]
async fn force_new_cluster_applies_only_once() {
    let (world, id) = lost_quorum().await;
    for request in [flag(true), from(id, world.member(id).cluster())] {
        let (mut grown, member) = Survivor::of(&world, id).start(&world, &request).await;
        grow(&mut grown, &member).await;
        sleep(Duration::from_secs(1)).await;
        let cluster = member.cluster();
        let mut starts = vec![
            (request.clone(), false),
            (request.clone(), false),
            (from(id, cluster), true),
        ];
        starts.extend([
            (from(MemberId(1), cluster), false),
            (flag(false), false),
            (flag(true), true),
        ]);
        let mut survivor = Survivor::of(&grown, id);
        for (request, acts) in starts {
            let before = survivor.disk.copy();
            let (after, member) = survivor.start(&world, &request).await;
            let outcome = (member.cluster() != cluster, member.members().len());
            assert_eq!(outcome, (acts, if acts { 1 } else { 2 }), "{request:?}");
            survivor.disk = if acts { before } else { after.disk(id).copy() };
        }
    }
}

/// New members are often started with the survivor's command line, including the flag.
#[tokio::test(start_paused = true)]
async fn force_flag_on_empty_directory_has_no_later_effect() {
    let world = TestCluster::new(3);
    let (id, disk) = (world.ids()[0], MemDisk::new());
    let options = almadia_member::node::NodeOptions::new(almadia_test_cluster::GROUP, format!("m{id}"));
    let shared = std::sync::Arc::new(disk.clone());
    almadia_member::node::Node::open_with(options, shared, almadia_test_cluster::random(), &flag(true))
        .unwrap();
    // As if it had joined.
    let joined = Identity::load(world.disk(id)).unwrap().unwrap();
    joined.save(&disk).unwrap();
    let (_world, member) = Survivor { id, disk }.start(&world, &flag(true)).await;
    assert_eq!(member.cluster(), joined.cluster);
}

#[tokio::test(start_paused = true)]
async fn member_without_data_cannot_force_a_cluster() {
    let mut world = TestCluster::new(1);
    let id = MemberId(99);
    world.admit(id);
    let before = Identity::load(world.disk(id)).unwrap();
    for _ in 0..2 {
        let error = world
            .try_start(id, TestStorage::default(), &flag(true))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("never received data"), "{error}");
        assert_eq!(Identity::load(world.disk(id)).unwrap(), before);
    }
}

/// After a crash or power loss between any two disk operations, the member is either in its old cluster or the only
/// member of a new one. A second run completes the recovery.
#[tokio::test(start_paused = true)]
async fn recovery_survives_interruption_at_any_point() {
    let (world, id) = lost_quorum().await;
    let survivor = Survivor::of(&world, id);
    let old = survivor.cluster();
    survivor.disk.start_recording();
    let _first = survivor.start(&world, &flag(true)).await;
    let recording = survivor.disk.recording().unwrap();
    let mut decided_count = 0;
    for step in 0..=recording.steps() {
        for loss in [
            PowerLossMode::KeepAll,
            PowerLossMode::DropUnsynced,
            PowerLossMode::Seeded(step as u64),
        ] {
            for is_set in [true, false] {
                let disk = recording.image_at_step(step, loss);
                let survivor = Survivor { id, disk };
                let decided = Some(survivor.cluster()).filter(|cluster| *cluster != old);
                let (again, member) = survivor.start(&world, &flag(is_set)).await;
                if is_set || decided.is_some() {
                    assert_is_alone(&member, &["kept", "unconfirmed"]).await;
                    assert!(member.cluster() != old && decided.is_none_or(|id| id == member.cluster()));
                } else {
                    assert_eq!((member.cluster(), member.members().len()), (old, 3));
                }
                decided_count += usize::from(decided.is_some());
                again.crash(id).await;
            }
        }
    }
    assert!(decided_count > 0 && decided_count < 6 * recording.steps());
}
