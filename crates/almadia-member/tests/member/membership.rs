//! Tests adding, promoting, updating and removing members in in-process clusters.

use almadia_command::MemberId;
use almadia_member::bootstrap::{Admission, AdmissionResult, MembershipQuery};
use almadia_member::{
    ChangeResult, ClusterMember, Member, MemberChangeError, MembershipRefusal, MoveLeaderError,
};
use almadia_test_cluster::{TestCluster, get, put};
use almadia_test_support::TestRng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(20);

fn url(number: u64) -> Vec<String> {
    vec![format!("http://new-{number}:2380")]
}

fn ask(instance: MemberId, number: u64) -> MembershipQuery {
    MembershipQuery {
        member: instance,
        name: format!("new-{number}"),
        peer_urls: url(number),
    }
}

pub async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let so = async {
        while !is_so() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, so)
        .await
        .unwrap_or_else(|_| panic!("waited in vain: {what}"));
}

fn listed(member: &Member, id: MemberId) -> Option<ClusterMember> {
    member.members().into_iter().find(|one| one.id == id)
}

/// Adds a member, retrying while the members are still connecting to each other.
pub async fn add(member: &Member, number: u64, is_learner: bool) -> ChangeResult {
    member.add_member(url(number), is_learner).await.unwrap()
}

/// Admits and starts a member with an empty disk.
pub async fn join(world: &mut TestCluster, through: &Member, added: MemberId, number: u64) -> Member {
    let instance = MemberId(number + 7_000_000);
    let admitted = through.admit(ask(instance, number)).await;
    assert_eq!(
        admitted,
        AdmissionResult::Given(added),
        "the address was given this id"
    );
    world.admit(added);
    world.start(added).await
}

async fn of_three() -> (TestCluster, Member, Vec<MemberId>) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let followers = world.ids().into_iter().filter(|id| *id != leader).collect();
    let leader = world.member(leader);
    leader.propose(put("before", "1")).await.unwrap();
    (world, leader, followers)
}

/// A learner is added through a follower and listed without a name. It then starts, publishes its name, is promoted,
/// and is removed.
#[tokio::test(start_paused = true)]
async fn learner_can_be_added_promoted_and_removed() {
    let (mut world, leader, followers) = of_three().await;
    let follower = world.member(followers[0]);
    let added = add(&follower, 1, true).await;
    let new = added.members.iter().find(|one| one.id == added.member).unwrap();
    assert!(new.is_learner && !new.votes && new.info.name.is_empty());
    assert_eq!(new.info.peer_urls, url(1));
    let early = follower.promote_member(added.member).await;
    assert_eq!(early, Err(MembershipRefusal::LearnerNotReady.into()));
    let learner = join(&mut world, &follower, added.member, 1).await;
    until("the learner has its name", || {
        listed(&follower, added.member).is_some_and(|one| one.info.name == format!("m{}", added.member))
    })
    .await;
    until("the learner knows that it is one", || learner.is_learner()).await;
    assert_eq!(get(&learner, "before").await.as_deref(), Some(&b"1"[..]));
    let promoted = follower.promote_member(added.member).await.unwrap();
    assert!(promoted.members.iter().all(|one| one.votes && !one.is_learner));
    assert!(!learner.is_learner(), "it knows by then, and serves everything");
    let again = leader.promote_member(added.member).await;
    assert_eq!(again, Err(MembershipRefusal::NotLearner.into()));
    let gone = learner.remove_member(added.member).await.unwrap();
    assert_eq!(gone.members.len(), 3);
    assert!(leader.is_removed(added.member) && !leader.is_removed(leader.id()));
    let again = leader.remove_member(added.member).await;
    assert_eq!(again, Err(MembershipRefusal::MemberNotFound.into()));
    let admittance = leader.admit(ask(MemberId(7_000_001), 1)).await;
    assert!(
        matches!(admittance, AdmissionResult::Waits(_)),
        "it does not come back: {admittance:?}"
    );
}

/// A new voter is listed as one immediately, but counts towards the quorum only after it has caught up. From then on,
/// the quorum needs both members.
#[tokio::test(start_paused = true)]
async fn new_voter_counts_only_after_catching_up() {
    let mut world = TestCluster::new(1);
    world.start_all().await;
    let first = world.member(world.leader().await);
    let added = add(&first, 1, false).await;
    let new = listed(&first, added.member).unwrap();
    assert!(!new.is_learner && !new.votes);
    first
        .propose(put("k", "one member is the majority"))
        .await
        .unwrap();
    let refused = first.add_member(url(2), false).await;
    assert_eq!(refused, Err(MembershipRefusal::NotEnoughStarted.into()));
    first.checkpoint_and_purge_all().await.unwrap();
    let second = join(&mut world, &first, added.member, 1).await;
    until("it votes", || {
        listed(&first, added.member).is_some_and(|one| one.votes)
    })
    .await;
    assert!(get(&second, "k").await.is_some(), "it came by a snapshot");
    world.crash(added.member).await;
    assert!(
        timeout(Duration::from_secs(3), first.propose(put("k", "2")))
            .await
            .is_err()
    );
    world.start(added.member).await;
    first.propose(put("k", "3")).await.unwrap();
}

/// The leader is removed after another member has taken over, and learns of its removal.
#[tokio::test(start_paused = true)]
async fn removing_the_leader_moves_leadership_first() {
    let (world, leader, followers) = of_three().await;
    let changed = leader.remove_member(leader.id()).await;
    // The removed member may stop before it gets the response, but not before the removal.
    let other = world.member(followers[0]);
    until("it is removed", || other.is_removed(leader.id())).await;
    if let Ok(changed) = changed {
        assert_eq!(changed.member, leader.id());
    }
    assert_eq!(other.members().len(), 2);
    other.propose(put("k", "v")).await.unwrap();
    assert_eq!(
        get(&world.member(followers[1]), "k").await.as_deref(),
        Some(&b"v"[..])
    );
}

/// With one of three members down, only that member may be removed.
#[tokio::test(start_paused = true)]
async fn removal_that_would_lose_quorum_is_rejected() {
    let (world, leader, followers) = of_three().await;
    world.crash(followers[0]).await;
    let unhealthy = Err(MemberChangeError::Refused(MembershipRefusal::Unhealthy));
    assert_eq!(
        leader.remove_member(followers[1]).await,
        unhealthy,
        "right after the crash"
    );
    sleep(Duration::from_secs(2)).await;
    assert_eq!(leader.remove_member(followers[1]).await, unhealthy);
    assert_eq!(leader.add_member(url(1), false).await, unhealthy);
    leader.remove_member(followers[0]).await.unwrap();
    add(&leader, 1, false).await;
}

/// An updated learner stays a learner, and is reached at its new address without a leader change (etcd#21694).
#[tokio::test(start_paused = true)]
async fn updated_learner_is_reachable_and_stays_a_learner() {
    let (mut world, leader, followers) = of_three().await;
    let added = add(&leader, 1, true).await.member;
    let learner = join(&mut world, &leader, added, 1).await;
    until("it has started", || {
        listed(&leader, added).is_some_and(|one| !one.info.name.is_empty())
    })
    .await;
    let term = leader.term();
    world.move_to(added, "http://moved:2380");
    leader
        .propose(put("k", "while it cannot be found"))
        .await
        .unwrap();
    let other = world.member(followers[0]);
    let changed = other
        .update_member(added, vec!["http://moved:2380".to_owned()])
        .await
        .unwrap();
    let moved = changed.members.iter().find(|one| one.id == added).unwrap();
    assert!(moved.is_learner && !moved.info.name.is_empty());
    until("it has caught up", || {
        learner.view().revision() == leader.view().revision()
    })
    .await;
    assert_eq!(leader.term(), term, "no election had to help");
    let taken = other.update_member(added, url(1)).await;
    assert!(taken.is_ok(), "its own old address is free");
    let refused = leader.add_member(url(1), true).await;
    assert_eq!(refused, Err(MembershipRefusal::PeerUrlTaken.into()));
}

/// Only the leader can transfer leadership, and only to a voter. The transfer is immediate.
#[tokio::test(start_paused = true)]
async fn move_leader_transfers_leadership_to_a_voter() {
    let (_world, leader, followers) = of_three().await;
    assert_eq!(
        leader.move_leader(MemberId(1234)).await,
        Err(MoveLeaderError::BadTransferee)
    );
    let learner = add(&leader, 1, true).await.member;
    assert_eq!(
        leader.move_leader(learner).await,
        Err(MoveLeaderError::BadTransferee)
    );
    assert_eq!(leader.move_leader(leader.id()).await, Ok(()));
    assert_eq!(leader.move_leader(followers[1]).await, Ok(()));
    assert_eq!(leader.status().leader, Some(followers[1]));
    assert_eq!(
        leader.move_leader(followers[0]).await,
        Err(MoveLeaderError::NotLeader)
    );
}

/// A cluster with random membership changes.
struct ChurnCluster {
    world: TestCluster,
    rng: TestRng,
    /// The running members.
    up: BTreeSet<MemberId>,
    /// Every member that ever belonged to the cluster, and whether it was missing from a later list.
    ever: BTreeMap<MemberId, bool>,
    next_url: u64,
    puts: u64,
}

impl ChurnCluster {
    async fn new(seed: u64) -> Self {
        let world = TestCluster::new(3);
        world.start_all().await;
        let up: BTreeSet<MemberId> = world.ids().into_iter().collect();
        Self {
            rng: TestRng::new(seed),
            ever: up.iter().map(|id| (*id, false)).collect(),
            up,
            world,
            next_url: 0,
            puts: 0,
        }
    }

    fn any_up(&mut self) -> Member {
        let number = self.rng.index(self.up.len());
        self.world.member(*self.up.iter().nth(number).unwrap())
    }

    fn any_listed(&mut self, through: &Member) -> MemberId {
        let members = through.members();
        // A member that has just joined may not know any other yet.
        let known = members
            .len()
            .checked_sub(1)
            .map(|last| members[self.rng.index(last + 1)].id);
        known.unwrap_or(through.id())
    }

    async fn step(&mut self) {
        let through = self.any_up();
        match self.rng.index(9) {
            0 | 1 => self.add(&through).await,
            2 => {
                let id = self.any_listed(&through);
                let _ = through.promote_member(id).await;
            }
            3 => self.remove(&through).await,
            4 => {
                let id = self.any_listed(&through);
                self.next_url += 1;
                let _ = through.update_member(id, url(self.next_url)).await;
            }
            5 | 6 => self.crash_and_start(&through).await,
            7 => {
                let _ = timeout(Duration::from_secs(5), through.checkpoint_and_purge_all()).await;
            }
            _ => {
                let key = format!("k{}", self.puts);
                if through.propose(put(&key, "v")).await.is_ok() {
                    self.puts += 1;
                }
            }
        }
        self.look();
    }

    async fn add(&mut self, through: &Member) {
        let (is_learner, starts) = (self.rng.index(2) == 0, self.rng.index(4) > 0);
        self.next_url += 1;
        let number = self.next_url;
        let Ok(added) = through.add_member(url(number), is_learner).await else {
            return;
        };
        let before = self.ever.insert(added.member, false);
        assert_eq!(before, None, "an id was given twice");
        if starts {
            let instance = MemberId(number + 7_000_000);
            if through.admit(ask(instance, number)).await == AdmissionResult::Given(added.member) {
                self.world.admit(added.member);
                self.world.start(added.member).await;
                self.up.insert(added.member);
            }
        }
    }

    async fn remove(&mut self, through: &Member) {
        let id = self.any_listed(through);
        let removed = through.remove_member(id).await;
        let is_gone = removed.is_ok()
            || self
                .up
                .iter()
                .any(|other| self.world.member(*other).is_removed(id));
        if is_gone && self.up.remove(&id) {
            self.world.crash(id).await;
        }
    }

    async fn crash_and_start(&mut self, victim: &Member) {
        let id = victim.id();
        self.world.crash(id).await;
        sleep(Duration::from_millis(self.rng.below(1500))).await;
        self.world.start(id).await;
    }

    /// Asserts that a removed member never reappears in a member list.
    fn look(&mut self) {
        for id in &self.up {
            let member = self.world.member(*id);
            for (one, gone) in &mut self.ever {
                let is_removed = member.is_removed(*one);
                assert!(
                    !(is_removed && listed(&member, *one).is_some()),
                    "{one} is in and out"
                );
                *gone |= is_removed;
            }
        }
    }

    /// Checks that running members agree on a member list without removed members, and have all acknowledged puts.
    async fn settle(&mut self) {
        let leader = self.world.member(self.world.leader().await);
        leader.propose(put("last", "v")).await.unwrap();
        let mut all = Vec::new();
        for id in &self.up {
            let member = self.world.member(*id);
            if leader.is_removed(*id) {
                continue;
            }
            let same =
                || member.view().applied() == leader.view().applied() && member.members() == leader.members();
            until(&format!("{id} has the leader's list"), same).await;
            all.push(member);
        }
        for (id, gone) in &self.ever {
            assert!(
                !gone || (leader.is_removed(*id) && listed(&leader, *id).is_none()),
                "{id} came back"
            );
        }
        for member in all {
            for number in 0..self.puts {
                assert!(
                    get(&member, &format!("k{number}")).await.is_some(),
                    "k{number} is lost"
                );
            }
        }
    }
}

/// Adds, promotes, updates and removes members at random, with crashes and snapshots. All member lists converge, no
/// removed member reappears, and no acknowledged write is lost. A failure prints its seed.
#[test]
fn random_membership_changes_converge() {
    let seeds: u64 = std::env::var("ALMADIA_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        println!("seed {seed}");
        runtime.block_on(async {
            let mut churn = ChurnCluster::new(seed).await;
            for _ in 0..25 {
                churn.step().await;
            }
            churn.settle().await;
        });
    }
}
