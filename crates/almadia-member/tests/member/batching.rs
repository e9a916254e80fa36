//! Tests the batching of concurrent writes and the latency that it adds.

use almadia_consensus::Lane;
use almadia_member::Member;
use almadia_test_cluster::{TestCluster, put};
use futures_util::future::join_all;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;
use tokio::time::{Instant, sleep};

async fn cluster() -> (TestCluster, Vec<Member>) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let members: Vec<_> = world.ids().into_iter().map(|id| world.member(id)).collect();
    for member in &members {
        write(member).await;
    }
    world.record_frames();
    (world, members)
}

/// Writes a key and returns the latency.
async fn write(member: &Member) -> Duration {
    let started_at = Instant::now();
    member.propose(put("k", &"v".repeat(500))).await.unwrap();
    started_at.elapsed()
}

/// Returns the number of non-empty append requests per follower.
fn rounds(world: &TestCluster) -> usize {
    let frames = world.recorded_frames().into_iter();
    frames
        .filter(|frame| frame.lane == Lane::Append && frame.bytes > 500)
        .count()
        / 2
}

#[tokio::test(start_paused = true)]
async fn independent_clients_do_not_wait_for_each_other() {
    let (world, members) = cluster().await;
    world.set_round_trip(Duration::from_millis(2));

    let alone = join_all(members.iter().map(write))
        .await
        .into_iter()
        .max()
        .unwrap();
    let writes = (0..6000_u64)
        .zip(members.iter().cycle())
        .map(async |(number, member)| {
            let random = BuildHasherDefault::<DefaultHasher>::new().hash_one(number);
            sleep(Duration::from_millis(random % 1000)).await;
            write(member).await
        });
    let mut latencies = join_all(writes).await;
    latencies.sort();
    assert!(
        latencies[3000] <= alone + Duration::from_millis(2),
        "{:?} {alone:?}",
        latencies[3000]
    );
}

/// The batch is sent as soon as the last client's write arrives, without waiting for the full delay.
#[tokio::test(start_paused = true)]
async fn closed_loop_clients_match_single_client_latency() {
    const WRITES_EACH: usize = 50;
    let (world, members) = cluster().await;
    let run = async |clients: usize| {
        let started_at = Instant::now();
        let client = async |member| {
            for _ in 0..WRITES_EACH {
                write(member).await;
            }
        };
        join_all(members.iter().cycle().take(clients).map(client)).await;
        started_at.elapsed()
    };
    let many = run(48).await;
    assert!(rounds(&world) <= WRITES_EACH + 5, "{}", rounds(&world));
    let one = run(1).await;
    assert!(many <= one + Duration::from_millis(20), "{many:?} {one:?}");
    assert!(one < Duration::from_millis(3) * WRITES_EACH as u32, "{one:?}");
}

#[tokio::test(start_paused = true)]
async fn clients_that_also_read_do_not_wait_between_zones() {
    let mut p90s = Vec::new();
    for clients in [1, 63] {
        let world = TestCluster::new(3);
        world.set_round_trip(Duration::from_millis(2));
        world.start_all().await;
        let leader = world.leader().await;
        sleep(Duration::from_secs(2)).await;
        let mut ids = world.ids();
        ids.sort_by_key(|id| *id == leader);
        let client = async |(number, id): (usize, _)| {
            let (member, mut latencies) = (world.member(id), Vec::new());
            for round in 0..100 {
                match BuildHasherDefault::<DefaultHasher>::new().hash_one((number, round)) % 2 {
                    0 => member.read_barrier().await.unwrap(),
                    _ => latencies.push(write(&member).await),
                }
            }
            latencies
        };
        let each = ids.into_iter().cycle().take(clients).enumerate().map(client);
        let mut latencies = join_all(each).await.concat();
        latencies.sort();
        p90s.push(latencies[latencies.len() * 9 / 10]);
    }
    assert!(p90s[1] <= p90s[0] + Duration::from_millis(2), "{p90s:?}");
}
