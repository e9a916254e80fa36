//! Tests fair queueing, priorities, rate limits and the space reserve in complete clusters.

use almadia_command::{
    ClusterVersion, Command, Compact, Compare, CompareTarget, Control, ControlKind, Kind, LeaseGrant,
    MemberId, Operation, OperationKind, Priority, Quota, Range, Txn,
};
use almadia_member::{AppliedCommand, ClientId, Limits, Member, MemoryBudget, ProposeError, SubmitError};
use almadia_test_cluster::{TestCluster, delete, put};
use almadia_test_support::TestRng;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const MIB: u64 = 1024 * 1024;
const NO_SPACE: Result<(), SubmitError> = Err(SubmitError::Propose(ProposeError::NoSpace));

async fn submit(member: &Member, command: Command, client: ClientId) -> Result<(), SubmitError> {
    let AppliedCommand { outcome, .. } = member.submit(command.into(), client).await?;
    outcome.result.unwrap();
    Ok(())
}

async fn write(member: &Member, command: Command) -> Result<(), SubmitError> {
    submit(member, command, ClientId::default()).await
}

/// Returns all members, starting with the leader.
async fn members(world: &TestCluster) -> Vec<Member> {
    world.start_all().await;
    let leader = world.leader().await;
    let mut members: Vec<_> = world.ids().into_iter().map(|id| world.member(id)).collect();
    members.sort_by_key(|member| member.id() != leader);
    write(&members[0], put("first", "")).await.unwrap();
    assert_eq!(members[0].view().cluster_version(), ClusterVersion::LATEST);
    members
}

async fn set_quota(member: &Member, prefix: &'static str, change: impl FnOnce(&mut Quota)) {
    let mut quota = Quota::default();
    quota.prefix = Bytes::from_static(prefix.as_bytes());
    change(&mut quota);
    let entry = Control::from(ControlKind::SetQuota(quota)).into();
    let applied = member.submit(entry, ClientId::default()).await.unwrap();
    applied.outcome.result.unwrap();
    // Until all members have applied it, and have checked their space again.
    sleep(Duration::from_secs(1)).await;
}

async fn set_priorities(member: &Member) {
    set_quota(member, "high/", |quota| quota.set_priority(Priority::High)).await;
    set_quota(member, "low/", |quota| quota.set_priority(Priority::Low)).await;
    write(member, put("high/lease", "0")).await.unwrap();
    write(member, put("normal", "0")).await.unwrap();
}

/// Builds a conditional transaction like the one that Kubernetes sends for an update.
fn update(puts: &[(&str, &str)]) -> Command {
    let key = Bytes::copy_from_slice(puts[0].0.as_bytes());
    let operation = |kind| Operation { kind: Some(kind) };
    let to_operation = |(key, value): &(&str, &str)| match put(key, value).kind {
        Some(Kind::Put(put)) => operation(OperationKind::Put(put)),
        _ => unreachable!(),
    };
    let compare = Compare {
        key: key.clone(),
        target: Some(CompareTarget::Lease(0)),
        ..Compare::default()
    };
    let get = Range {
        key,
        ..Range::default()
    };
    let txn = Txn {
        compares: vec![compare],
        success: puts.iter().map(to_operation).collect(),
        failure: vec![operation(OperationKind::Range(get))],
    };
    Kind::Txn(txn).into()
}

/// During a flood on any member, a small write takes at most a tenth as long as the flood's writes.
#[tokio::test(start_paused = true)]
async fn small_write_latency_stays_low_under_overload() {
    for (flooded, connections) in [(0, 2000), (1, 4)] {
        let world = TestCluster::new(3);
        let members = members(&world).await;
        world.throttle(50_000);
        let (mut flood, large, started_at) = (
            JoinSet::new(),
            put("flood", &"v".repeat(16 * 1024)),
            Instant::now(),
        );
        for number in 0..2000 {
            let (member, large) = (members[flooded].clone(), large.clone());
            flood.spawn(async move { submit(&member, large, ClientId::new("", number % connections)).await });
        }
        let (mut longest, mut writes) = (Duration::ZERO, 0);
        while !flood.is_empty() {
            let sent_at = Instant::now();
            let small = submit(&members[writes % 3], put("small", "v"), ClientId::new("", 9999));
            small.await.unwrap();
            (longest, writes) = (longest.max(sent_at.elapsed()), writes + 1);
            while let Some(result) = flood.try_join_next() {
                result.unwrap().unwrap();
            }
        }
        let flood_time = started_at.elapsed();
        assert!(longest * 10 <= flood_time, "{longest:?} of {flood_time:?}");
    }
}

/// A full queue rejects the user that has filled it, and a rejected write is not applied.
#[tokio::test(start_paused = true)]
async fn full_queue_rejects_heaviest_user() {
    let world = TestCluster::new(1);
    let member = members(&world).await.remove(0);
    let before = member.view().revision().0;
    let write_as = |user, number| submit(&member, put("key", "v"), ClientId::new(user, number));
    let flood = (0..5100).map(|number| write_as("flood", number));
    let all = flood.chain((0..20).map(|_| write_as("quiet", 9999)));
    // Unconstrained, so that all are queued before the proposer runs.
    let results = tokio::task::unconstrained(futures_util::future::join_all(all)).await;
    assert!(results[5100..].iter().all(Result::is_ok));
    let rejected = results
        .iter()
        .filter(|result| **result == Err(ProposeError::Busy.into()));
    assert_eq!(
        (rejected.count(), member.view().revision().0 - before),
        (120, 5000)
    );
}

/// A rate limit applies only to its prefix, and cluster-wide, regardless of which members the clients use.
#[tokio::test(start_paused = true)]
async fn rate_limit_is_cluster_wide() {
    let world = TestCluster::new(3);
    let members = members(&world).await;
    set_quota(&members[0], "slow/", |quota| quota.writes_per_second = Some(10)).await;
    let limited = SubmitError::RateLimited {
        prefix: Bytes::from_static(b"slow/"),
        writes_per_second: 10,
    };
    for targets in [&members[..], &members[1..2]] {
        let (started_at, mut accepted) = (Instant::now(), 0);
        while started_at.elapsed() < Duration::from_secs(3) {
            for member in targets {
                match write(member, put("slow/key", "v")).await {
                    Ok(()) => accepted += 1,
                    Err(error) => assert_eq!(error, limited),
                }
                write(member, put("other", "v")).await.unwrap();
            }
            sleep(Duration::from_millis(20)).await;
        }
        assert!((37..=41).contains(&accepted), "{accepted}");
        sleep(Duration::from_secs(2)).await;
    }
}

/// The follower has tokens for both prefixes, so only the leader knows which limit is exceeded.
#[tokio::test(start_paused = true)]
async fn rejection_by_the_leader_names_the_exceeded_rate_limit() {
    let world = TestCluster::new(3);
    let members = members(&world).await;
    set_quota(&members[0], "a/", |quota| quota.writes_per_second = Some(3)).await;
    set_quota(&members[0], "a/b/", |quota| quota.writes_per_second = Some(2)).await;
    write(&members[0], update(&[("a/1", ""), ("a/2", ""), ("a/3", "")]))
        .await
        .unwrap();
    let exceeded = SubmitError::RateLimited {
        prefix: Bytes::from_static(b"a/"),
        writes_per_second: 3,
    };
    for member in &members[..2] {
        assert_eq!(write(member, put("a/b/key", "")).await, Err(exceeded.clone()));
    }
}

fn limit_memory(world: &TestCluster, ids: &[MemberId]) -> Arc<AtomicU64> {
    let used_mib = Arc::new(AtomicU64::new(0));
    for id in ids {
        let used_mib = used_mib.clone();
        let memory = Some(MemoryBudget {
            bytes_max: 100 * MIB,
            used: Box::new(move || Some(used_mib.load(Ordering::Relaxed) * MIB)),
        });
        world.limit(
            *id,
            Limits {
                memory,
                ..Limits::default()
            },
        );
    }
    used_mib
}

/// Rejection order: low-priority writes, normal and size-increasing writes, high-priority overwrites. Deletes succeed.
#[tokio::test(start_paused = true)]
async fn writes_are_rejected_in_priority_order() {
    let world = TestCluster::new(3);
    let used_mib = limit_memory(&world, &world.ids());
    let members = members(&world).await;
    set_priorities(&members[0]).await;
    let low = Err(SubmitError::LowPriority {
        prefix: Bytes::from_static(b"low/"),
    });
    let large = "v".repeat(10_000);
    for used in [80, 86, 94] {
        used_mib.store(used, Ordering::Relaxed);
        sleep(Duration::from_secs(1)).await;
        let until = |mib| if used < mib { Ok(()) } else { NO_SPACE };
        for member in &members[..2] {
            let new_key = format!("high/{used}-{}", member.id());
            let cases = [
                (put("low/event", "v"), low.clone()),
                (update(&[("high/lease", "1"), ("low/event", "v")]), low.clone()),
                (put("normal", "1"), until(85)),
                (update(&[("high/lease", "1"), ("normal", "1")]), until(85)),
                (put(&new_key, "v"), until(85)),
                (put("high/lease", &large), until(85)),
                (update(&[("high/lease", "a longer holder")]), until(93)),
                (delete("low/event"), Ok(())),
            ];
            for (number, (command, expected)) in cases.into_iter().enumerate() {
                assert_eq!(
                    write(member, command).await,
                    expected,
                    "case {number} at {used} MiB"
                );
            }
        }
    }
}

/// Renewals continue while overwrites fill the volume with history, and a compaction then frees space.
#[tokio::test(start_paused = true)]
async fn reserve_keeps_renewals_working_on_full_volume() {
    let world = TestCluster::new(1);
    world.disk(world.ids()[0]).set_capacity(40 * MIB);
    let member = members(&world).await.remove(0);
    set_priorities(&member).await;
    // Segments are compressed, so the value must not compress.
    let mut rng = TestRng::new(1);
    let mut rejected_in_a_row = 0;
    while rejected_in_a_row < 100 {
        let bytes = if rejected_in_a_row == 0 { 64 * 1024 } else { 1024 };
        let value = rng.text(bytes);
        let result = write(&member, put("normal", &value)).await;
        assert!(result.is_ok() || result == NO_SPACE, "{result:?}");
        rejected_in_a_row = if result.is_ok() { 0 } else { rejected_in_a_row + 1 };
        write(&member, update(&[("high/lease", "renewed")]))
            .await
            .unwrap();
        sleep(Duration::from_millis(20)).await;
    }
    let mut granted = 0;
    for id in 1..=30 {
        let grant = Kind::LeaseGrant(LeaseGrant { id, ttl: 600 });
        granted += u32::from(write(&member, grant.into()).await.is_ok());
    }
    assert!((10..15).contains(&granted), "{granted} leases");
    let (revision, physical) = (member.view().revision().0, true);
    write(&member, Kind::Compact(Compact { revision, physical }).into())
        .await
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(200);
    while write(&member, put("normal", "again")).await.is_err() {
        write(&member, update(&[("high/lease", "renewed")]))
            .await
            .unwrap();
        assert!(Instant::now() < deadline, "the compaction has freed no space");
        sleep(Duration::from_millis(500)).await;
    }
}
