//! Tests that power losses never lose acknowledged writes or roll back revisions.
//!
//! The test records all file operations. For each sync, it builds the disk image that a power loss right after that
//! sync would leave, without unsynced data, and starts a member on it. A write acknowledged after `n` syncs must be
//! present in image `n` and all later images.

use almadia_command::{Command, Compact, Kind, MemberId, Range, Revision};
use almadia_disk::{Disk, MemDisk};
use almadia_member::Member;
use almadia_store::disk::DiskStore;
use almadia_test_cluster::{TestCluster, get, put};
use almadia_wal::Wal;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The writes that had been acknowledged at a given sync count.
struct AcknowledgedWrites {
    key: String,
    revision: Revision,
    syncs: BTreeMap<MemberId, usize>,
}

/// Runs writes, compactions and checkpoints, and records when each write was acknowledged.
async fn run(world: &TestCluster, writes: usize) -> Vec<AcknowledgedWrites> {
    for id in world.ids() {
        world.disk(id).start_recording();
    }
    world.start_all().await;
    let leader = world.member(world.leader().await);
    let mut acknowledged = Vec::new();
    for number in 0..writes {
        let key = format!("key-{number}");
        let applied = leader
            .propose(put(&key, "value"))
            .await
            .expect("a put is carried out");
        let syncs = world
            .ids()
            .into_iter()
            .map(|id| (id, world.disk(id).recorded_syncs()))
            .collect();
        acknowledged.push(AcknowledgedWrites {
            key,
            revision: applied.outcome.revision,
            syncs,
        });
        if number % 16 == 15 {
            leader
                .checkpoint_and_purge_all()
                .await
                .expect("a checkpoint is made");
        }
        if number % 20 == 19 {
            let revision = applied.outcome.revision.get() - 5;
            let compact: Command = Kind::Compact(Compact {
                revision,
                physical: true,
            })
            .into();
            leader
                .propose(compact)
                .await
                .expect("a compaction is carried out");
        }
    }
    acknowledged
}

async fn check(world: &TestCluster, expected: &[&AcknowledgedWrites], moment: &str) {
    world.start_all().await;
    let member = world.member(world.leader().await);
    for write in expected {
        let found = get(&member, &write.key).await;
        assert_eq!(
            found.as_deref(),
            Some(b"value".as_slice()),
            "{} after {moment}",
            write.key
        );
        let revision = member.view().revision();
        assert!(
            revision >= write.revision,
            "revision {revision} after {moment}, before it {}",
            write.revision
        );
    }
    for id in world.ids() {
        world.crash(id).await;
    }
}

/// Simulates a power loss on a single member after each sync (etcd#14370 lost writes in this case).
#[tokio::test(start_paused = true)]
async fn single_member_survives_power_loss_after_every_sync() {
    let world = TestCluster::new(1);
    let acknowledged = run(&world, 48).await;
    let id = world.ids()[0];
    let recording = world.disk(id).recording().expect("it was started");
    let syncs = recording.syncs();
    assert!(
        syncs > acknowledged.len(),
        "every write was synced: {syncs} syncs"
    );
    for sync in 0..=syncs {
        let image = recording.image_at_sync(sync);
        let expected: Vec<_> = acknowledged
            .iter()
            .filter(|write| write.syncs[&id] <= sync)
            .collect();
        check(
            &world.on_disks(BTreeMap::from([(id, image)])),
            &expected,
            &format!("sync {sync}"),
        )
        .await;
    }
}

/// All three members lose power simultaneously after each acknowledged write.
#[tokio::test(start_paused = true)]
async fn cluster_survives_simultaneous_power_loss() {
    let world = TestCluster::new(3);
    let acknowledged = run(&world, 48).await;
    for last in 0..acknowledged.len() {
        let image =
            |id: &MemberId| -> MemDisk { world.disk(*id).image_at_sync(acknowledged[last].syncs[id]) };
        let disks = world.ids().iter().map(|id| (*id, image(id))).collect();
        let expected: Vec<_> = acknowledged[..=last].iter().collect();
        check(&world.on_disks(disks), &expected, &format!("write {last}")).await;
    }
}

/// A new member loses power at any point of a snapshot installation. After the store has the snapshot and before the
/// log records its start, the log is empty, and must not be treated as lost.
#[tokio::test(start_paused = true)]
async fn snapshot_install_survives_power_loss() {
    let mut world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.member(world.leader().await);
    for number in 0..20 {
        let put = leader.propose(put(&format!("key-{number}"), "value"));
        put.await.expect("a put is carried out");
    }
    leader
        .checkpoint_and_purge_all()
        .await
        .expect("a checkpoint is made");
    let added = leader.add_member(vec!["http://new:2380".to_owned()], true).await;
    let new = added.expect("a member is added").member;
    world.admit(new);
    world.disk(new).start_recording();
    let member = world.start(new).await;
    has_the_last(&member).await;
    let recording = world.disk(new).recording().expect("it was started");
    for id in world.ids() {
        world.crash(id).await;
    }
    let mut with_empty_log = 0;
    for sync in 0..=recording.syncs() {
        let image = recording.image_at_sync(sync);
        let disk: Arc<dyn Disk> = Arc::new(image.clone());
        let options = almadia_wal::Options::new(Box::new(|| 1), Box::new(|_| {}));
        let log_is_empty = Wal::open(disk.clone(), options).unwrap().2.last.is_none();
        let (_, store) = DiskStore::open(disk, almadia_store::disk::Options::deterministic()).unwrap();
        let has_state = store.views().load().applied().0.get() > 0;
        with_empty_log += usize::from(log_is_empty && has_state);
        let mut disks: BTreeMap<MemberId, MemDisk> = BTreeMap::from([(new, image)]);
        for id in world.ids().into_iter().filter(|id| *id != new) {
            disks.insert(id, world.disk(id).clone());
        }
        let again = world.on_disks(disks);
        again.start_all().await;
        has_the_last(&again.member(new)).await;
        for id in again.ids() {
            again.crash(id).await;
        }
    }
    assert!(with_empty_log > 0, "the moment in question is among them");
}

async fn has_the_last(member: &Member) {
    let found = async {
        while member.view().revision() < Revision(21) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(30), found).await;
    found.expect("it gets the state");
    let range = Range {
        key: "key-19".into(),
        ..Range::default()
    };
    let read = member.view().range(&range).expect("it can be read");
    assert_eq!(read.records[0].value(), b"value");
}
