//! Tests how many round trips a request takes, and which members a read needs.

use almadia_command::MemberId;
use almadia_consensus::{Lane, Pipe};
use almadia_member::Member;
use almadia_test_cluster::{TestCluster, put};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Starts a cluster, and returns it with its leader and followers.
async fn cluster(size: u64, round_trip: Duration) -> (TestCluster, MemberId, Vec<MemberId>) {
    let world = TestCluster::new(size);
    world.set_round_trip(round_trip);
    world.start_all().await;
    let leader = world.leader().await;
    for id in world.ids() {
        world.member(id).propose(put("k", "v")).await.unwrap();
        world.member(id).read_barrier().await.unwrap();
    }
    let others = world.ids().into_iter().filter(|id| *id != leader).collect();
    (world, leader, others)
}

/// Starts a request every millisecond. Returns the maximum latency in round trips, ignoring the first 100 requests.
async fn slowest<F>(member: Member, request: impl Fn(Member) -> F) -> f64
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut requests = Vec::new();
    for _ in 0..300 {
        let (begun, request) = (Instant::now(), request(member.clone()));
        requests.push(tokio::spawn(async move {
            request.await;
            begun.elapsed()
        }));
        sleep(Duration::from_millis(1)).await;
    }
    let times = futures_util::future::try_join_all(requests).await.unwrap();
    times[100..].iter().max().unwrap().div_duration_f64(ROUND_TRIP)
}

#[tokio::test(start_paused = true)]
async fn write_does_not_wait_for_earlier_rounds() {
    let (world, leader, others) = cluster(3, ROUND_TRIP).await;
    // The leader measures the round trip before it lets followers commit.
    sleep(Duration::from_secs(2)).await;
    let write = |member: Member| async move { drop(member.propose(put("k", "v")).await.unwrap()) };
    let (at_leader, at_follower) = tokio::join!(
        slowest(world.member(leader), write),
        slowest(world.member(others[0]), write)
    );
    assert!((1.0..1.3).contains(&at_leader), "{at_leader}");
    assert!((1.0..1.3).contains(&at_follower), "{at_follower}");
}

#[tokio::test(start_paused = true)]
async fn read_takes_one_round_trip_on_each_of_three_members() {
    let (world, ..) = cluster(3, ROUND_TRIP).await;
    let read = |member: Member| async move { member.read_barrier().await.unwrap() };
    for id in world.ids() {
        let round_trips = slowest(world.member(id), read).await;
        assert!((1.0..1.3).contains(&round_trips), "{round_trips} at {id}");
    }
}

/// Reads require a quorum even while the leader lease is still valid.
#[tokio::test(start_paused = true)]
async fn read_is_not_confirmed_by_two_of_five_members() {
    let (world, leader, others) = cluster(5, Duration::ZERO).await;
    for id in &others[1..] {
        world.part(leader, *id, true);
        world.part(others[0], *id, true);
    }
    let (leader, follower) = (world.member(leader), world.member(others[0]));
    let (at_leader, at_follower) = tokio::join!(leader.read_barrier(), follower.read_barrier());
    assert!(at_leader.is_err() && at_follower.is_err());
}

/// Sends one frame as a peer, and returns the response.
async fn ask(member: &Member, lane: Lane, from: MemberId, frame: &[u8]) -> Bytes {
    let (mut near, far) = Pipe::pair();
    member.accept(lane, from, far);
    near.send.send(Bytes::copy_from_slice(frame)).await.unwrap();
    near.receive.recv().await.unwrap()
}

fn term(member: &Member) -> u8 {
    member.standing().borrow().term.0.try_into().unwrap()
}

/// Also covers followers on older releases, which send no term.
#[tokio::test(start_paused = true)]
async fn requester_counts_towards_read_quorum_only_in_same_term() {
    const REFUSED: &[u8] = b"\x18\x07";
    let (world, id, others) = cluster(3, Duration::ZERO).await;
    world.isolate(id, true);
    let leader = world.member(id);
    let answer = async |frame: &[u8]| ask(&leader, Lane::Forward, others[0], frame).await;
    assert_eq!(answer(&[0x10, 7]).await, REFUSED);
    assert_eq!(answer(&[0x10, 7, 0x20, term(&leader) + 1]).await, REFUSED);
    assert_ne!(answer(&[0x10, 7, 0x20, term(&leader)]).await, REFUSED);
}

/// Encodes a ReadIndex heartbeat from member 1 in the given term.
fn question(term: u8) -> Vec<u8> {
    [
        b"\x08\x01\x22\x0e\x0a\x06\x08".as_slice(),
        &[term],
        b"\x10\x01\x18\x01\x12\0\x1a\0\x20\x01",
    ]
    .concat()
}

const CONFIRMED: &[u8] = b"\x08\x01\x1a\x00";

/// The voter may restart in the same process and vote in a later term while the old connection is still open.
#[tokio::test(start_paused = true)]
async fn stopped_voter_does_not_confirm_reads() {
    let (world, leader, others) = cluster(3, Duration::ZERO).await;
    let (voter, (mut near, far)) = (world.member(others[0]), Pipe::pair());
    voter.accept(Lane::Control, leader, far);
    let question = Bytes::from(question(term(&voter)));
    let mut answer = async || {
        near.send.send(question.clone()).await.unwrap();
        near.receive.recv().await.unwrap()
    };
    assert_eq!(answer().await, CONFIRMED);
    world.crash(others[0]).await;
    assert_ne!(answer().await, CONFIRMED);
}

#[tokio::test(start_paused = true)]
async fn voter_does_not_confirm_reads_from_earlier_term() {
    let (world, old, others) = cluster(3, Duration::ZERO).await;
    let answer = async |term| ask(&world.member(others[0]), Lane::Control, old, &question(term)).await;
    let earlier = term(&world.member(old));
    assert_eq!(answer(earlier).await, CONFIRMED);
    world.crash(old).await;
    world.leader().await;
    assert_ne!(answer(earlier).await, CONFIRMED);
    world.crash(others[0]).await;
    world.start(others[0]).await;
    assert_ne!(answer(earlier).await, CONFIRMED, "nor after a restart");
}
