//! Counts the round trips and syncs of requests when followers commit by themselves.

use almadia_command::{Actor, Kind, LeaseGrant, LeaseId, LeaseRevoke, MemberId, Put};
use almadia_member::Member;
use almadia_member::access::Credentials;
use almadia_member::internal::{keep_lease_alive_if, renewal_condition};
use almadia_store::View;
use almadia_test_cluster::{SyncLatency, TestCluster, TestStorage, get, put};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const R: Duration = Duration::from_millis(120);
const S: Duration = Duration::from_millis(20);
const MS: Duration = Duration::from_millis(1);

struct Regions {
    world: TestCluster,
    leader: Member,
    followers: Vec<Member>,
    disks: BTreeMap<MemberId, SyncLatency>,
}

impl Regions {
    async fn start(world: TestCluster, round_trip: Duration) -> Self {
        world.set_round_trip(round_trip);
        let disks = BTreeMap::from_iter(world.ids().into_iter().map(|id| (id, SyncLatency::default())));
        for (id, disk) in &disks {
            disk.set(S);
            world
                .start_with(*id, TestStorage::with_sync_time(disk.clone()))
                .await;
        }
        let leader = world.member(world.leader().await);
        let others = world.ids().into_iter().filter(|id| *id != leader.id());
        let followers = Vec::from_iter(others.map(|id| world.member(id)));
        for (member, lease) in followers.iter().chain([&leader]).zip(1..) {
            grant(member, lease).await;
            member.read_barrier().await.unwrap();
        }
        sleep(Duration::from_secs(7)).await;
        Self {
            world,
            leader,
            followers,
            disks,
        }
    }

    async fn of_three() -> Self {
        Self::start(TestCluster::new(3), R).await
    }

    /// Puts a key through each member every 50 ms. Never returns.
    async fn keep_busy(&self) -> Duration {
        loop {
            for member in self.followers.iter().chain([&self.leader]) {
                let member = member.clone();
                tokio::spawn(async move { write(&member).await });
            }
            sleep(50 * MS).await;
        }
    }

    /// Returns the longest latency of 100 requests that overlap each other and the puts of all members.
    async fn slowest_when_busy<F: Future>(&self, request: impl Fn() -> F) -> Duration {
        let requests = (0..100).map(async |number| {
            sleep(6 * R + 13 * MS * number).await;
            time(request()).await
        });
        tokio::select! {
            never = self.keep_busy() => never,
            times = futures_util::future::join_all(requests) => times.into_iter().skip(20).max().unwrap(),
        }
    }
}

async fn write(member: &Member) {
    member.propose(put("k", "v")).await.unwrap();
}

async fn grant(member: &Member, id: i64) {
    let granted = member.propose(Kind::LeaseGrant(LeaseGrant { id, ttl: 3600 }).into());
    granted.await.unwrap().outcome.result.unwrap();
}

async fn time(request: impl Future) -> Duration {
    let started_at = Instant::now();
    request.await;
    started_at.elapsed()
}

/// Timers and the polling of the test's disks add a few milliseconds.
#[track_caller]
fn assert_takes(time: Duration, expected: Duration) {
    assert!(
        (expected..=expected + S / 2).contains(&time),
        "{time:?}, not {expected:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn put_takes_one_round_trip_and_one_sync_at_any_of_three_members() {
    let regions = Regions::of_three().await;
    for member in regions.followers.iter().chain([&regions.leader]) {
        sleep(2 * R).await;
        assert_takes(time(write(member)).await, R + S);
        sleep(2 * R).await;
        let update = async { (member.read_barrier().await.unwrap(), write(member).await) };
        assert_takes(time(update).await, 2 * R + S);
    }
}

#[tokio::test(start_paused = true)]
async fn follower_shows_a_put_at_the_leader_after_half_a_round_trip() {
    let regions = Regions::of_three().await;
    let revision = || regions.followers[0].view().revision();
    let before = revision();
    let shown = time(async {
        while revision() == before {
            sleep(MS).await;
        }
    });
    assert_takes(tokio::join!(shown, write(&regions.leader)).0, R / 2 + S);
}

#[tokio::test(start_paused = true)]
async fn other_clusters_commit_only_on_the_leader() {
    let held = TestCluster::new(3);
    held.hold_version(held.ids()[0]);
    for world in [TestCluster::new(2), TestCluster::new(5), held] {
        let regions = Regions::start(world, R).await;
        assert_takes(time(write(&regions.followers[0])).await, 2 * R + S);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_and_renewals_do_not_wait_for_puts() {
    let regions = Regions::of_three().await;
    let (leader, follower) = (&regions.leader, &regions.followers[0]);
    for (member, round_trips) in [(leader, 0), (follower, 1)] {
        let renew = async || assert_eq!(member.keep_lease_alive(LeaseId(1)).await, Ok(3600));
        assert_takes(regions.slowest_when_busy(renew).await, round_trips * R);
        let read = regions
            .slowest_when_busy(async || member.read_barrier().await.unwrap())
            .await;
        assert!(read <= R + S + S / 2, "{read:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_waits_only_for_entries_of_its_own_lease() {
    let regions = Regions::of_three().await;
    let (leader, follower) = (&regions.leader, &regions.followers[0]);
    let attach = async |lease| {
        let (key, value) = ("leased".into(), "v".into());
        let put = Put {
            key,
            value,
            lease,
            ..Put::default()
        };
        follower.propose(Kind::Put(put).into()).await.unwrap();
    };
    let is_prompt = |lease| leader.renew_lease_at_once(LeaseId(lease)).is_some();
    tokio::join!(attach(2), grant(follower, 9));
    assert_eq!([1, 2, 9].map(is_prompt), [true, false, false]);
    sleep(2 * R).await;
    futures_util::future::join_all((100..1000).map(|lease| grant(follower, lease))).await;
    assert!(!is_prompt(1), "too many leases for an index each");
}

#[tokio::test(start_paused = true)]
async fn reads_do_not_wait_for_large_entries_on_a_narrow_link() {
    let regions = Regions::of_three().await;
    regions.world.throttle(6_250);
    let read = async {
        sleep(R / 2).await;
        time(regions.leader.read_barrier()).await
    };
    let large = regions.leader.propose(put("k", &"v".repeat(1_000_000)));
    assert_takes(tokio::join!(read, large).0, R);
}

/// A read must not wait for a sync that takes longer than the round trip which a put saves.
#[tokio::test(start_paused = true)]
async fn reads_do_not_wait_for_slow_disks() {
    for (round_trip, slow_count) in [(R, 1), (R, 2), (S / 2, 0)] {
        let regions = Regions::start(TestCluster::new(3), round_trip).await;
        for follower in &regions.followers[..slow_count] {
            regions.disks[&follower.id()].set(3 * R);
        }
        for member in [&regions.followers[0], &regions.leader] {
            let read = regions.slowest_when_busy(async || member.read_barrier().await.unwrap());
            assert_takes(read.await, round_trip);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leader_serves_what_only_a_follower_has_committed() {
    let regions = Regions::of_three().await;
    let (leader, follower) = (&regions.leader, &regions.followers[0]);
    // The follower responds when its acknowledgement leaves, half a round trip before the leader has it.
    grant(follower, 9).await;
    assert!(leader.committed() < follower.view().applied().0);
    assert_eq!(leader.keep_lease_alive(LeaseId(9)).await, Ok(3600));
    let revoke = LeaseRevoke {
        id: 9,
        ..LeaseRevoke::default()
    };
    follower.propose(Kind::LeaseRevoke(revoke).into()).await.unwrap();
    assert_eq!(leader.renew_lease_at_once(LeaseId(9)), None);
    assert_eq!(leader.keep_lease_alive(LeaseId(9)).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn reads_and_renewals_continue_while_an_announced_entry_cannot_commit() {
    let regions = Regions::of_three().await;
    write(&regions.leader).await;
    for follower in &regions.followers {
        regions.disks[&follower.id()].set(Duration::from_secs(3600));
    }
    assert!(timeout(R / 2, grant(&regions.leader, 1)).await.is_err());
    let served = regions.world.ids().into_iter().map(async |id| {
        let member = regions.world.member(id);
        let (value, ttl) = tokio::join!(get(&member, "k"), member.keep_lease_alive(LeaseId(1)));
        assert_eq!((value.as_deref(), ttl), (Some(&b"v"[..]), Ok(3600)));
    });
    let took = time(futures_util::future::join_all(served)).await;
    assert!((2 * R..8 * R).contains(&took), "{took:?}");
}

/// The follower that is down may have committed the entry, and the other one cannot vouch for it.
#[tokio::test(start_paused = true)]
async fn reads_wait_and_no_lease_expires_while_an_announced_entry_is_in_doubt() {
    let regions = Regions::of_three().await;
    let (leader, stalled) = (&regions.leader, &regions.disks[&regions.followers[1].id()]);
    let short = Kind::LeaseGrant(LeaseGrant { id: 8, ttl: 5 });
    leader.propose(short.into()).await.unwrap();
    regions.world.silence(regions.followers[0].id(), true);
    stalled.set(Duration::from_secs(3600));
    assert!(timeout(R, grant(leader, 1)).await.is_err());
    let condition = renewal_condition(leader, &AnyUser, LeaseId(1)).unwrap();
    let renewal = keep_lease_alive_if(leader, LeaseId(1), condition);
    assert!(matches!(
        tokio::join!(leader.read_barrier(), renewal),
        (Err(_), Err(_))
    ));
    sleep(Duration::from_secs(10)).await;
    stalled.set(S);
    sleep(4 * R).await;
    assert_eq!(leader.keep_lease_alive(LeaseId(8)).await, Ok(5));
    let left = leader.lease_time_left(LeaseId(1)).await.unwrap().unwrap().left;
    assert!(
        left.as_secs() >= 3598,
        "the renewal counts although it has timed out: {left:?}"
    );
}

struct AnyUser;

impl Credentials for AnyUser {
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn actor(&self, _: &View) -> Result<Option<Actor>, Self::Error> {
        Ok(Some(Actor::default()))
    }
}
