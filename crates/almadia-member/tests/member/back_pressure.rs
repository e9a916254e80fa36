//! Tests memory bounds and recovery while checkpoints are slow, fail or hang.

use almadia_command::{Command, Compact, DeleteRange, Kind, MemberId, Operation, OperationKind, Put, Txn};
use almadia_disk::{Disk, Failure, Fault, MemDisk};
use almadia_member::{ClientId, HealthProblem, Member, ProposeError, SubmitError};
use almadia_store::PagingBudget;
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, drop_log, get, put};
use almadia_test_support::TestRng;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;
const BUDGET_BYTES: u64 = 8 * MIB;
const BACKLOG_BYTES_MAX: u64 = BUDGET_BYTES / 4;
const VALUE_BYTES: usize = 128 * 1024;

/// Members with a small budget and a separate WAL volume.
struct Cluster {
    world: TestCluster,
    job_times: BTreeMap<MemberId, SyncLatency>,
}

impl Cluster {
    async fn new(size: u64) -> (Self, Member) {
        let mut world = TestCluster::new(size);
        world.wal_disks = world.ids().into_iter().map(|id| (id, MemDisk::new())).collect();
        let job_times = world
            .ids()
            .into_iter()
            .map(|id| (id, SyncLatency::default()))
            .collect();
        let cluster = Self { world, job_times };
        for id in cluster.world.ids() {
            cluster.start(id).await;
        }
        let leader = cluster.leader().await;
        (cluster, leader)
    }

    async fn start(&self, id: MemberId) -> Member {
        let storage = TestStorage::paged(PagingBudget::new(BUDGET_BYTES, |work| work()));
        self.world
            .start_with(id, storage.with_job_time(self.job_times[&id].clone()))
            .await
    }

    async fn leader(&self) -> Member {
        self.world.member(self.world.leader().await)
    }

    fn other_than(&self, member: &Member) -> Member {
        self.world.member(
            self.world
                .ids()
                .into_iter()
                .find(|id| *id != member.id())
                .unwrap(),
        )
    }

    fn leave_free(&self, id: MemberId, bytes: u64) {
        let (disk, space) = (self.world.disk(id), self.world.disk(id).space().unwrap());
        disk.set_capacity(space.total_bytes - space.free_bytes + bytes);
    }

    /// Makes segment writes fail, although the volume reports free space.
    fn fail(&self, id: MemberId, failure: Failure) {
        self.world.disk(id).inject(Fault {
            prefix: "seg/".to_owned(),
            forever: true,
            ..Fault::once(almadia_disk::Operation::Write, 0, failure)
        });
    }

    async fn expect_alarms(&self, expected: &[MemberId]) {
        sleep(SECOND).await;
        for id in self.world.ids() {
            assert_eq!(self.world.member(id).members_unable_to_write().await, expected);
        }
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let polling = async {
        while !holds() {
            sleep(SECOND / 20).await;
        }
    };
    timeout(60 * SECOND, polling).await.expect(what);
}

async fn fill(member: &Member, keys: u64) {
    let value = TestRng::new(1).text(VALUE_BYTES);
    for number in 0..keys {
        member.propose(put(&format!("k{number}"), &value)).await.unwrap();
    }
}

/// A small transaction that copies the values of the first `keys` keys.
fn copy(keys: u64) -> Command {
    let keep = |number| Operation {
        kind: Some(OperationKind::Put(Put {
            key: format!("k{number}").into(),
            ignore_value: true,
            ..Put::default()
        })),
    };
    Kind::Txn(Txn {
        success: (0..keys).map(keep).collect(),
        ..Txn::default()
    })
    .into()
}

async fn delete_and_compact(member: &Member) {
    let all = DeleteRange {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    };
    let deleted = member.propose(Kind::DeleteRange(all).into()).await.unwrap();
    let compact = Compact {
        revision: deleted.outcome.revision.0,
        physical: false,
    };
    member.propose(Kind::Compact(compact).into()).await.unwrap();
}

#[track_caller]
fn assert_bounded(member: &Member) {
    let (backlog_bytes, memory) = (member.view().backlog_bytes(), member.view().memory());
    assert!(
        backlog_bytes <= BACKLOG_BYTES_MAX && memory.record_bytes <= BUDGET_BYTES,
        "{backlog_bytes}, {memory:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn slow_disk_only_delays_small_writes_that_copy_large_values() {
    let (cluster, member) = Cluster::new(1).await;
    fill(&member, 10).await;
    cluster.job_times[&member.id()].set(SECOND / 20);
    let mut writers = JoinSet::new();
    for member in vec![member; 12] {
        writers.spawn(async move {
            assert!(member.propose(copy(10)).await.unwrap().outcome.result.is_ok());
            assert_bounded(&member);
            assert_eq!(member.health().problem, None);
        });
    }
    writers.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn copy_that_never_fits_is_refused_with_the_limit() {
    let (_cluster, member) = Cluster::new(1).await;
    fill(&member, 130).await;
    let refused = member
        .submit(copy(130).into(), ClientId::default())
        .await
        .unwrap_err();
    assert_eq!(refused, SubmitError::CopiesTooMuch { bytes_max: 16 * MIB });
    assert!(refused.to_string().contains("--memory-budget-bytes"));
    assert!(
        member.propose(copy(30)).await.unwrap().outcome.result.is_ok(),
        "it exceeds only the backlog"
    );
}

#[tokio::test(start_paused = true)]
async fn follower_with_full_data_volume_stays_bounded_and_replays_within_its_budget() {
    let (cluster, leader) = Cluster::new(3).await;
    let full = cluster.other_than(&leader);
    cluster.leave_free(full.id(), 0);
    fill(&leader, 170).await;
    until("unready", || {
        full.health().problem == Some(HealthProblem::DataVolumeFull)
    })
    .await;
    cluster.expect_alarms(&[full.id()]).await;
    assert_bounded(&full);
    assert!(
        full.status().last_log < leader.status().last_log,
        "it accepts no more entries"
    );

    cluster.world.stop(full.id()).await;
    cluster.world.disk(full.id()).set_capacity(u64::MAX);
    let restarted = cluster.start(full.id()).await;
    assert!(restarted.view().applied() > full.view().applied());
    assert_bounded(&restarted);
    assert!(get(&restarted, "k169").await.is_some());
}

#[tokio::test(start_paused = true)]
async fn member_starts_although_its_replay_does_not_fit() {
    let (cluster, leader) = Cluster::new(3).await;
    let id = cluster.other_than(&leader).id();
    cluster.fail(id, Failure::NoSpace);
    fill(&leader, 10).await;
    for _ in 0..35 {
        leader.propose(copy(10)).await.unwrap();
    }
    sleep(SECOND).await;
    cluster.world.crash(id).await;
    let full = cluster.start(id).await;
    until("unready", || !full.health().is_ready()).await;
    assert!(full.view().backlog_bytes() <= full.view().emergency_backlog_bytes_max());
    assert!(full.view().revision() < leader.view().revision());
    cluster.world.disk(id).clear_faults();
    let revision = leader.view().revision();
    until("caught up", || full.view().revision() == revision).await;
    assert_eq!(full.view().hash_at(revision), leader.view().hash_at(revision));
}

#[tokio::test(start_paused = true)]
async fn leader_that_cannot_checkpoint_hands_over_and_recovers() {
    use HealthProblem::{CheckpointFailed, CheckpointStalled, DataVolumeFull};
    for problem in [DataVolumeFull, CheckpointFailed, CheckpointStalled] {
        let (cluster, sick) = Cluster::new(3).await;
        let id = sick.id();
        match problem {
            DataVolumeFull => cluster.fail(id, Failure::NoSpace),
            CheckpointFailed => cluster.fail(id, Failure::Io),
            _ => cluster.job_times[&id].set(20 * SECOND),
        }
        fill(&cluster.other_than(&sick), 20).await;
        until("handed over", || !sick.status().is_leader).await;
        cluster.expect_alarms(&[id]).await;
        assert_eq!(
            (sick.health().problem, sick.health().is_ready()),
            (Some(problem), false)
        );

        cluster.world.disk(id).clear_faults();
        cluster.job_times[&id].set(Duration::ZERO);
        until("healthy", || sick.health().problem.is_none()).await;
        cluster.expect_alarms(&[]).await;
        sick.propose(put("after", "1")).await.unwrap();
    }
}

/// The deletion follows puts that exceed the backlog. It must also be applied if only the leader is healthy.
#[tokio::test(start_paused = true)]
async fn deletion_is_applied_while_the_majority_cannot_checkpoint() {
    for (size, spares_leader, restarts) in [
        (1, false, true),
        (3, false, false),
        (3, false, true),
        (3, true, false),
    ] {
        let (cluster, leader) = Cluster::new(size).await;
        let mut full = cluster.world.ids();
        full.retain(|id| !spares_leader || *id != leader.id());
        full.iter().for_each(|id| cluster.fail(*id, Failure::NoSpace));
        fill(&leader, 10).await;
        leader.propose(copy(10)).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(leader.propose(copy(10)).await.unwrap_err(), ProposeError::NoSpace);
        for id in full.iter().filter(|_| restarts) {
            cluster.world.crash(*id).await;
            cluster.start(*id).await;
        }
        delete_and_compact(&cluster.leader().await).await;
        for member in full.iter().map(|id| cluster.world.member(*id)) {
            assert_eq!(get(&member, "k0").await, None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_replaces_entries_whose_checkpoint_never_fits() {
    let (cluster, leader) = Cluster::new(3).await;
    let full = cluster.other_than(&leader);
    cluster.leave_free(full.id(), MIB);
    fill(&leader, 170).await;
    delete_and_compact(&leader).await;
    leader.defragment().await.unwrap();
    assert!(full.view().sizes().keys > 0);
    drop_log(&leader).await;
    leader.propose(put("after", "1")).await.unwrap();
    until("caught up", || full.view().revision() == leader.view().revision()).await;
    until("ready", || full.health().is_ready()).await;
}
