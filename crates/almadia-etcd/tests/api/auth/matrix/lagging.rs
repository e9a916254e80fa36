//! Tests lease renewals through a member that reaches the leader, but applies no changes.

use super::cluster::Cluster;
use super::routes::{RequiredPrivilege, rpc};
use super::transport::send;
use almadia_command::{AuthChangeKind, RoleName, UserRole};
use almadia_etcd::proto::etcdserverpb as pb;
use prost::Message;
use std::time::Duration;
use tokio::time::sleep;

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

    let (edge, request) = (cluster.edge(id), pb::LeaseKeepAliveRequest { id: 5 });
    let route = rpc(
        "etcdserverpb.Lease/LeaseKeepAlive",
        request.encode_to_vec(),
        RequiredPrivilege::KeyOwner,
    );
    let renew = async |token: &str| send(&edge, &route, Some(token)).await.map(drop);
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
