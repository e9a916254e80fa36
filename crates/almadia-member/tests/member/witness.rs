//! Tests pairs with a witness. The simulator and the model checker cover the interleavings.

use crate::membership::{add, join, until};
use almadia_command::MemberId;
use almadia_disk::{Disk, PowerLossMode};
use almadia_member::node::ForceNewCluster;
use almadia_member::{Member, WitnessState};
use almadia_test_cluster::{PodCluster, SyncLatency, TestCluster, TestStorage, drop_log, get, put};
use almadia_witness::MemoryStore;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

struct Pair {
    world: TestCluster,
    store: MemoryStore,
    syncs: BTreeMap<MemberId, SyncLatency>,
}

impl Pair {
    fn new() -> Self {
        let (mut world, store) = (TestCluster::new(2), MemoryStore::new("memory://one"));
        world.witnesses = world.ids().into_iter().map(|id| (id, store.clone())).collect();
        let syncs = world
            .ids()
            .into_iter()
            .map(|id| (id, SyncLatency::default()))
            .collect();
        Self { world, store, syncs }
    }

    /// Returns a protected pair with its leader and follower, or in the opposite order.
    async fn start(is_leader_first: bool) -> (Self, Member, Member) {
        let pair = Self::new();
        for (id, sync) in &pair.syncs {
            pair.world
                .start_with(*id, TestStorage::with_sync_time(sync.clone()))
                .await;
        }
        pair.is_protected().await;
        let (leader, mut ids) = (pair.world.leader().await, pair.world.ids());
        ids.sort_by_key(|id| (*id == leader) != is_leader_first);
        let (first, second) = (pair.world.member(ids[0]), pair.world.member(ids[1]));
        first.propose(put("before", "v")).await.unwrap();
        (pair, first, second)
    }

    /// Stops a member gracefully. Its peer can dial it until it has resigned.
    async fn stop(&self, id: MemberId) {
        self.world.member(id).resign().await;
        self.world.crash(id).await;
    }

    async fn is_protected(&self) {
        for id in self.syncs.keys() {
            reports(&self.world.member(*id), "protected").await;
        }
    }
}

fn state(member: &Member) -> WitnessState {
    member.witness_status().unwrap().state
}

async fn reports(member: &Member, words: &str) {
    until(words, || state(member).to_string().contains(words)).await;
}

async fn writes_within(member: &Member, limit: Duration) {
    let started_at = Instant::now();
    member.propose(put("after", "v")).await.unwrap();
    assert!(started_at.elapsed() < limit, "{:?}", started_at.elapsed());
    assert!(get(member, "before").await.is_some());
}

async fn refuses(member: &Member) {
    assert!(member.propose(put("refused", "v")).await.is_err() && member.read_barrier().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn either_member_continues_alone_and_the_stale_one_waits() {
    for leader_fails in [true, false] {
        let (pair, failed, survivor) = Pair::start(leader_fails).await;
        let (world, name) = (&pair.world, survivor.status().name);
        world.crash(failed.id()).await;
        writes_within(&survivor, SECOND * 5 / 4).await;
        assert_eq!(state(&survivor), WitnessState::Degraded(name.clone()));
        drop_log(&survivor).await;

        world.crash(survivor.id()).await;
        let stale = world.start(failed.id()).await;
        refuses(&stale).await;
        assert_eq!(state(&stale), WitnessState::Waiting(name));

        world.start(survivor.id()).await;
        pair.is_protected().await;
        world.crash(survivor.id()).await;
        assert!(get(&stale, "after").await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn hung_disk_is_left_behind_until_it_recovers() {
    for leader_hangs in [true, false] {
        let (pair, hung, survivor) = Pair::start(leader_hangs).await;
        pair.syncs[&hung.id()].set(600 * SECOND);
        writes_within(&survivor, 6 * SECOND).await;
        sleep(20 * SECOND).await;
        assert_eq!(survivor.witness_status().unwrap().takeovers, 1);
        pair.syncs[&hung.id()].set(Duration::ZERO);
        pair.is_protected().await;
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_member_gives_up_its_vote_first() {
    let faults: [fn(&MemoryStore); 3] = [
        |_| {},
        |store| store.set_down(true),
        |store| _ = store.set_read_only(true),
    ];
    for (leader_stops, fault) in [true, false]
        .into_iter()
        .flat_map(|leads| faults.map(|fault| (leads, fault)))
    {
        let (pair, stopped, survivor) = Pair::start(leader_stops).await;
        fault(&pair.store);
        assert!(!stopped.awaits_vote());
        stopped.resign().await;
        sleep(SECOND).await;
        assert!(stopped.awaits_vote());
        pair.stop(stopped.id()).await;
        writes_within(&survivor, SECOND / 10).await;
        assert_eq!(state(&survivor).name(), "degraded");

        pair.world.crash(survivor.id()).await;
        pair.store.set_down(false);
        pair.store.set_read_only(false);
        let stale = pair.world.start(stopped.id()).await;
        refuses(&stale).await;
        assert_eq!(state(&stale).name(), "waiting");
        pair.world.start(survivor.id()).await;
        pair.is_protected().await;
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_member_waits_for_a_peer_that_is_briefly_silent() {
    for leader_stops in [true, false] {
        let (pair, stopped, survivor) = Pair::start(leader_stops).await;
        pair.store.set_down(true);
        pair.world.isolate(survivor.id(), true);
        sleep(SECOND).await;
        let reconnect = async {
            sleep(SECOND / 5).await;
            pair.world.isolate(survivor.id(), false);
        };
        tokio::join!(pair.stop(stopped.id()), reconnect);
        writes_within(&survivor, SECOND / 10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reachability_is_observed_without_a_record() {
    let (mut world, store) = (TestCluster::new(1), MemoryStore::new("memory://one"));
    let id = world.ids()[0];
    world.witnesses.insert(id, store.clone());
    let member = world.start(id).await;
    for is_reachable in [true, false, true] {
        store.set_down(!is_reachable);
        sleep(10 * SECOND).await;
        assert_eq!(member.witness_status().unwrap().is_reachable, is_reachable);
    }
}

#[tokio::test(start_paused = true)]
async fn witness_is_changed_without_an_outage() {
    let (mut pair, one, other) = Pair::start(true).await;
    let store = MemoryStore::new("memory://two");
    for (restarted, serving) in [(one.id(), other.id()), (other.id(), one.id())] {
        pair.stop(restarted).await;
        writes_within(&pair.world.member(serving), SECOND / 10).await;
        pair.world.witnesses.insert(restarted, store.clone());
        pair.world.start(restarted).await;
        sleep(2 * SECOND).await;
    }
    pair.is_protected().await;
}

#[tokio::test(start_paused = true)]
async fn witness_that_refuses_writes_gives_no_protection_and_is_spared() {
    let (pair, leader, follower) = Pair::start(true).await;
    pair.store.set_read_only(true);
    sleep(11 * SECOND).await;
    assert_eq!(
        [&leader, &follower].map(|member| state(member).name()),
        ["no_failover"; 2]
    );
    for (is_read_only, expected) in [(false, "protected"), (true, "no_failover")] {
        pair.store.set_read_only(is_read_only);
        for member in [&leader, &follower] {
            member.inspector().test_witness(SECOND).await;
        }
        sleep(SECOND / 2).await;
        assert_eq!(state(&leader).name(), expected);
    }
    // One member repeats its probe, and the other its self-test.
    pair.stop(follower.id()).await;
    pair.world.start(follower.id()).await;
    sleep(240 * SECOND).await;
    let refused = pair.store.set_read_only(true);
    sleep(120 * SECOND).await;
    assert!(pair.store.set_read_only(false) - refused <= 3);
    sleep(120 * SECOND).await;
    pair.is_protected().await;
}

#[tokio::test(start_paused = true)]
async fn restored_record_is_not_trusted() {
    for stale_member_has_seen_it in [true, false] {
        let (pair, stale, holder) = Pair::start(true).await;
        let (world, backup) = (&pair.world, pair.store.values());
        world.crash(stale.id()).await;
        writes_within(&holder, 2 * SECOND).await;
        if stale_member_has_seen_it {
            world.crash(holder.id()).await;
            refuses(&world.start(stale.id()).await).await;
            world.crash(stale.id()).await;
            pair.store.restore(backup);
        } else {
            pair.store.restore(backup);
            sleep(6 * SECOND).await;
            world.crash(holder.id()).await;
        }
        let stale = world.start(stale.id()).await;
        refuses(&stale).await;
        world.start(holder.id()).await;
        pair.is_protected().await;
        assert!(get(&stale, "after").await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn forced_cluster_stops_the_former_sole_voter() {
    for is_witness_down in [false, true] {
        let (pair, forced, former) = Pair::start(true).await;
        let (world, mut force) = (&pair.world, ForceNewCluster::default());
        sleep(SECOND).await;
        pair.store.set_down(is_witness_down);
        pair.stop(forced.id()).await;
        writes_within(&former, SECOND).await;
        world.crash(former.id()).await;
        force.is_set = true;
        world
            .try_start(forced.id(), TestStorage::default(), &force)
            .await
            .unwrap();
        world.crash(forced.id()).await;
        let forced = world.start(forced.id()).await;
        sleep(SECOND).await;
        assert_eq!(
            state(&forced).to_string().contains("would serve too"),
            is_witness_down
        );
        pair.store.set_down(false);
        sleep(5 * SECOND).await;
        pair.store.restore(BTreeMap::new());
        sleep(6 * SECOND).await;
        force.is_set = false;
        for is_down_at_start in [false, true] {
            pair.store.set_down(is_down_at_start);
            let started = world.try_start(former.id(), TestStorage::default(), &force).await;
            assert!(
                started
                    .err()
                    .unwrap()
                    .to_string()
                    .contains("has replaced this cluster")
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn site_that_is_restored_from_images_becomes_protected() {
    let (mut pair, one, other) = Pair::start(true).await;
    let images = [one.id(), other.id()].map(|id| (id, pair.world.disk(id).copy()));
    for id in [one.id(), other.id()] {
        pair.stop(id).await;
        pair.world.start(id).await;
        pair.is_protected().await;
    }
    for (id, image) in images {
        pair.world.crash(id).await;
        pair.world.replace_disk(id, image);
    }
    pair.world.start_all().await;
    pair.is_protected().await;
    pair.world.crash(one.id()).await;
    writes_within(&pair.world.member(other.id()), 2 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn flapping_peer_is_promoted_ever_later() {
    let (pair, leader, follower) = Pair::start(true).await;
    let mut waits = Vec::new();
    for _ in 0..4 {
        pair.world.isolate(follower.id(), true);
        reports(&leader, "degraded").await;
        pair.world.isolate(follower.id(), false);
        let healed_at = Instant::now();
        pair.is_protected().await;
        waits.push(healed_at.elapsed().as_secs());
    }
    assert_eq!(waits, [0, 0, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn peer_that_keeps_up_with_large_writes_is_promoted() {
    let (pair, leader, follower) = Pair::start(true).await;
    pair.syncs[&follower.id()].set(SECOND / 10);
    pair.world.isolate(follower.id(), true);
    reports(&leader, "degraded").await;
    pair.world.isolate(follower.id(), false);
    let (healed_at, value) = (Instant::now(), "v".repeat(50_000));
    while matches!(state(&leader), WitnessState::Degraded(_)) {
        assert!(healed_at.elapsed() < 3 * SECOND, "the peer is not promoted");
        leader.propose(put("large", &value)).await.unwrap();
        sleep(SECOND / 50).await;
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_pair_needs_no_witness_and_replaces_a_lost_record() {
    let (pair, leader, follower) = Pair::start(true).await;
    pair.store.set_down(true);
    leader.inspector().test_witness(SECOND).await;
    assert_eq!(state(&leader).name(), "no_failover");
    reports(&follower, "cannot use the witness memory://one: no response").await;
    leader.move_leader(follower.id()).await.unwrap();
    writes_within(&leader, SECOND / 4).await;

    pair.world.crash(follower.id()).await;
    pair.store.restore(BTreeMap::new());
    pair.store.set_down(false);
    refuses(&leader).await;
    reports(&leader, "the record is missing").await;
    pair.world.start(follower.id()).await;
    pair.is_protected().await;
    assert_eq!(pair.store.values().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn idle_member_stays_eligible_after_power_loss() {
    let (mut pair, holder, other) = Pair::start(true).await;
    pair.stop(other.id()).await;
    pair.world.start(other.id()).await;
    pair.is_protected().await;
    let image = pair
        .world
        .disk(other.id())
        .after_power_loss(PowerLossMode::DropUnsynced);
    pair.world.crash(holder.id()).await;
    pair.world.crash(other.id()).await;
    pair.world.replace_disk(other.id(), image);
    writes_within(&pair.world.start(other.id()).await, 2 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn old_copies_of_a_data_directory_do_not_serve() {
    let (mut pair, one, other) = Pair::start(true).await;
    let as_voter = pair.world.disk(one.id()).copy();
    pair.stop(other.id()).await;
    sleep(6 * SECOND).await;
    let as_sole_voter = pair.world.disk(one.id()).copy();
    pair.world.crash(one.id()).await;
    pair.world.replace_disk(one.id(), as_voter);
    refuses(&pair.world.start(one.id()).await).await;

    pair.world.crash(one.id()).await;
    pair.world.replace_disk(one.id(), as_sole_voter.copy());
    pair.world.start_all().await;
    pair.is_protected().await;
    pair.stop(one.id()).await;
    pair.world.crash(other.id()).await;
    pair.world.replace_disk(one.id(), as_sole_voter.copy());
    let force = ForceNewCluster::default();
    let started = pair
        .world
        .try_start(one.id(), TestStorage::default(), &force)
        .await;
    assert!(started.err().unwrap().to_string().contains("an old copy"));

    pair.world.replace_disk(one.id(), as_sole_voter);
    pair.store.set_down(true);
    let running = pair.world.start(one.id()).await;
    pair.store.set_down(false);
    let ended = tokio::time::timeout(10 * SECOND, running.ended()).await.unwrap();
    assert!(ended.to_string().contains("an old copy"));
}

#[tokio::test(start_paused = true)]
async fn unusable_settings_are_named_and_attach_nothing() {
    const PEER: MemberId = MemberId(22);
    type Misconfiguration = fn(&mut Pair);
    let cases: [(Misconfiguration, &str); 4] = [
        (
            |pair| drop(pair.world.witnesses.remove(&PEER)),
            "m16 has no --witness",
        ),
        (
            |pair| drop(pair.world.witnesses.insert(PEER, MemoryStore::new("two"))),
            "has another --witness",
        ),
        (
            |pair| pair.store.ignore_conditions(),
            "no atomic conditional writes",
        ),
        (|pair| pair.world.hold_version(PEER), "needs cluster version 7"),
    ];
    for (misconfigure, words) in cases {
        let mut pair = Pair::new();
        misconfigure(&mut pair);
        pair.world.start_all().await;
        sleep(3 * SECOND).await;
        reports(&pair.world.member(MemberId(11)), words).await;
        assert!(pair.store.values().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn removing_a_failing_peer_does_not_prevent_the_takeover() {
    let (pair, leader, hung) = Pair::start(true).await;
    pair.syncs[&hung.id()].set(600 * SECOND);
    let remove = async {
        sleep(SECOND / 10).await;
        leader.remove_member(hung.id()).await.unwrap();
    };
    tokio::join!(writes_within(&leader, 3 * SECOND), remove);
}

#[tokio::test(start_paused = true)]
async fn removed_member_cannot_take_over() {
    let (_pair, leader, removed) = Pair::start(true).await;
    leader.remove_member(removed.id()).await.unwrap();
    refuses(&removed).await;
    reports(&leader, "the cluster has one").await;
}

#[tokio::test(start_paused = true)]
async fn pair_grows_to_three_and_gets_a_new_record_when_it_shrinks() {
    let (mut pair, leader, follower) = Pair::start(true).await;
    let id = add(&leader, 1, false).await.member;
    join(&mut pair.world, &leader, id, 1).await;
    reports(
        &follower,
        "unused: a witness needs two voters, and the cluster has 3",
    )
    .await;
    leader.remove_member(id).await.unwrap();
    pair.is_protected().await;
    assert_eq!(pair.store.values().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn self_managed_pair_grows_from_one_and_replaces_a_lost_volume() {
    let mut pods = PodCluster::new(1);
    pods.witness = Some(MemoryStore::new("memory://one"));
    pods.start(0);
    pods.put("k", "v").await;
    pods.set_target_size(2);
    let is_protected =
        |member: Member| state(&member) == WitnessState::Protected && member.members().len() == 2;
    for (started, lost) in [(1, 0), (0, 1), (1, 0)] {
        pods.start(started);
        pods.until("protected", |pods| pods.member(started).is_some_and(is_protected))
            .await;
        pods.kill(lost).await;
        pods.wipe(lost);
        assert!(get(&pods.member(started).unwrap(), "k").await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn peer_takes_over_from_a_member_without_files() {
    for is_leader in [true, false] {
        let (pair, lost, peer) = Pair::start(is_leader).await;
        pair.world.disk(lost.id()).remove("IDENT").unwrap();
        sleep(SECOND).await;
        assert!(lost.propose(put("late", "v")).await.is_err());
        writes_within(&peer, 3 * SECOND).await;
    }
}
