//! Tests lease renewals through a member that reaches the leader, but applies changes late.

use super::cluster::Cluster;
use super::routes::{RequiredPrivilege, rpc};
use super::transport::send;
use almadia_command::{Actor, AuthChangeKind, LeaseId, RoleName, UserRole};
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_member::access::Credentials;
use almadia_member::internal::{keep_lease_alive_if, renewal_condition};
use almadia_store::View;
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The credentials of the ordinary user.
struct Ann;

impl Credentials for Ann {
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn actor(&self, view: &View) -> Result<Option<Actor>, Self::Error> {
        Ok(Some(Actor {
            user: "ann".into(),
            auth_revision: view.auth().revision(),
            internal: false,
        }))
    }
}

/// Renews the cluster's lease through its follower.
async fn renew(cluster: &Cluster, token: &str) -> Result<(), String> {
    let route = rpc(
        "etcdserverpb.Lease/LeaseKeepAlive",
        pb::LeaseKeepAliveRequest { id: 5 }.encode_to_vec(),
        RequiredPrivilege::KeyOwner,
    );
    send(&cluster.edge(cluster.follower), &route, Some(token))
        .await
        .map(drop)
}

#[tokio::test(start_paused = true)]
async fn renewal_follows_the_permissions_of_the_leader() {
    let cluster = Cluster::start().await;
    cluster.permit_ann("a", "b").await;
    let (tokens, id) = (cluster.enable().await, cluster.follower);
    cluster.world.isolate(id, true);
    cluster
        .change(AuthChangeKind::RoleAdd(RoleName { name: "y".into() }))
        .await;
    cluster.stall_catching_up().await;
    cluster.world.isolate(id, false);
    sleep(Duration::from_secs(2)).await;

    let renew = async |token: &str| renew(&cluster, token).await;
    let denied = Err("etcdserver: permission denied".to_owned());
    for token in [&tokens.ordinary, &tokens.revoked, &cluster.log_in("ann").await] {
        assert_eq!(renew(token).await, Ok(()));
    }
    cluster.revoke().await;
    assert_eq!(
        renew(&tokens.revoked).await.unwrap_err(),
        "etcdserver: invalid auth token"
    );
    // Only the leader knows that the lease has this key.
    cluster.put("c", 1).await;
    assert_eq!(renew(&tokens.ordinary).await, denied);
    cluster.permit_ann("c", "d").await;
    assert_eq!(renew(&tokens.ordinary).await, Ok(()));
    let (user, role) = ("ann".into(), "x".into());
    cluster
        .change(AuthChangeKind::UserRevokeRole(UserRole { user, role }))
        .await;
    assert_eq!(renew(&tokens.ordinary).await, denied);
    cluster.world.isolate(id, true);
    assert_eq!(renew(&tokens.ordinary).await, denied);
    assert!(cluster.world.member(id).view().auth().role("y").is_none());
}

#[tokio::test(start_paused = true)]
async fn renewal_follows_the_keys_of_the_leader() {
    let cluster = Cluster::start().await;
    cluster.permit_ann("a", "b").await;
    let (tokens, id) = (cluster.enable().await, cluster.follower);
    cluster.world.isolate(id, true);
    cluster.put("c", 1).await;
    cluster.stall_catching_up().await;
    cluster.world.isolate(id, false);
    sleep(Duration::from_secs(2)).await;

    let denied = Err("etcdserver: permission denied".to_owned());
    assert_eq!(renew(&cluster, &tokens.ordinary).await, denied);
    assert_eq!(renew(&cluster, &tokens.root).await, Ok(()));
    assert!(cluster.world.member(id).view().get(b"c").is_none());
}

#[tokio::test(start_paused = true)]
async fn renewal_takes_one_round_trip_and_is_still_checked_by_the_leader() {
    const ROUND_TRIP: Duration = Duration::from_millis(40);
    let cluster = Cluster::with_round_trip(ROUND_TRIP).await;
    cluster.permit_ann("a", "b").await;
    let tokens = cluster.enable().await;
    let started_at = Instant::now();
    assert_eq!(renew(&cluster, &tokens.ordinary).await, Ok(()));
    assert!(
        started_at.elapsed() < ROUND_TRIP * 11 / 10,
        "{:?}",
        started_at.elapsed()
    );

    // The condition is what a follower would send that has missed each of the changes.
    let (follower, lease) = (cluster.world.member(cluster.follower), LeaseId(5));
    let condition = renewal_condition(&follower, &Ann, lease).unwrap();
    let renew = || keep_lease_alive_if(&follower, lease, condition.clone());
    assert_eq!(renew().await, Ok(Some(100_000)));
    cluster.put("c", 1).await;
    assert_eq!(renew().await, Ok(None), "the lease has a key of another user");
    cluster.permit_ann("c", "d").await;
    assert_eq!(renew().await, Ok(None), "the roles have changed");
}
