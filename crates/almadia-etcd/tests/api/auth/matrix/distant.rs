//! Counts the round trips of the API's operations that consist of several requests.

use super::cluster::Cluster;
use super::routes::{RequiredPrivilege, rpc};
use super::transport::send;
use almadia_command::{Kind, LeaseGrant, MemberId};
use almadia_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUND_TRIP: Duration = Duration::from_millis(120);

#[tokio::test(start_paused = true)]
async fn lock_passes_between_followers_in_two_round_trips() {
    let cluster = Cluster::with_round_trip(ROUND_TRIP).await;
    cluster
        .apply(Kind::LeaseGrant(LeaseGrant { id: 6, ttl: 100_000 }))
        .await;
    let mut followers = cluster.world.ids();
    followers.retain(|id| *id != cluster.leader.id());
    let call = async |member: MemberId, method: &str, request: Vec<u8>| {
        let route = rpc(
            &format!("v3lockpb.Lock/{method}"),
            request,
            RequiredPrivilege::KeyOwner,
        );
        send(&cluster.edge(member), &route, None).await.unwrap()
    };
    let lock = async |member, lease| {
        let name = "lock".into();
        let response = call(member, "Lock", LockRequest { name, lease }.encode_to_vec()).await;
        (LockResponse::decode(response).unwrap().key, Instant::now())
    };
    let (key, _) = lock(followers[0], 5).await;
    let unlock = async {
        sleep(10 * ROUND_TRIP).await;
        let released_at = Instant::now();
        call(followers[0], "Unlock", UnlockRequest { key }.encode_to_vec()).await;
        released_at
    };
    let ((_, acquired_at), released_at) = tokio::join!(lock(followers[1], 6), unlock);
    let round_trips = (acquired_at - released_at).div_duration_f64(ROUND_TRIP);
    assert!((2.0..2.2).contains(&round_trips), "{round_trips}");
}
