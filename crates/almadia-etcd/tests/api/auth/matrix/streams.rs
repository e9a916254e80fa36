//! Tests that open streams end when permission is revoked, and hold no view.

use super::DENIALS;
use super::cluster::Cluster;
use super::routes::{self, RequiredPrivilege, Route, rpc};
use super::transport::{next, open};
use crate::auth::methods;
use almadia_command::{AuthChangeKind, UserRole};
use almadia_etcd::proto::{almadia_v1, etcdserverpb as pb, v3electionpb};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

/// Maximum number of messages that may already be buffered when permission is revoked.
const BUFFERED_MAX: usize = 8;

/// Starts a cluster with enough data that a range and a snapshot take many messages.
async fn filled() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.put("b/first", 1).await;
    for number in 0..12 {
        cluster.put(&format!("c{number}"), 64 * 1024).await;
    }
    cluster
}

fn streams() -> Vec<Route> {
    let mut changes = almadia_v1::ChangesRequest::default();
    changes.follow = true;
    let observe = v3electionpb::LeaderRequest { name: "b".into() };
    let range = methods::range_stream("c", "d");
    vec![
        routes::watch(),
        rpc(range.method, range.request, RequiredPrivilege::KeyOwner),
        rpc(
            "almadia.v1.History/Changes",
            changes.encode_to_vec(),
            RequiredPrivilege::KeyOwner,
        ),
        rpc(
            "v3electionpb.Election/Observe",
            observe.encode_to_vec(),
            RequiredPrivilege::KeyOwner,
        ),
    ]
}

async fn open_all(
    cluster: &Cluster,
    routes: Vec<Route>,
    token: Option<&str>,
) -> Vec<(Route, Streaming<Bytes>)> {
    let mut opened = Vec::new();
    for route in routes {
        let mut messages = open(&cluster.edge(cluster.follower), &route, token)
            .await
            .unwrap();
        next(&route, &mut messages).await.unwrap();
        opened.push((route, messages));
    }
    opened
}

async fn check_ended_by(cluster: &Cluster, token: Option<&str>, change: impl Future) {
    let snapshot = rpc(
        "etcdserverpb.Maintenance/Snapshot",
        Vec::new(),
        RequiredPrivilege::Root,
    );
    let opened = open_all(cluster, [vec![snapshot], streams()].concat(), token).await;
    change.await;
    cluster.put("a", 2).await;
    cluster.put("b/first", 2).await;
    for (route, mut messages) in opened {
        let mut result = next(&route, &mut messages).await;
        for _ in 0..BUFFERED_MAX {
            if result.is_ok() && route.level == RequiredPrivilege::Root {
                result = next(&route, &mut messages).await;
            }
        }
        let error = result.map(drop).expect_err(&route.path);
        assert!(
            DENIALS.iter().any(|text| error.contains(text)),
            "{}: {error}",
            route.path
        );
    }
}

#[tokio::test(start_paused = true)]
async fn enabling_authentication_ends_anonymous_streams() {
    let cluster = filled().await;
    check_ended_by(&cluster, None, cluster.enable()).await;
}

#[tokio::test(start_paused = true)]
async fn revoking_role_ends_its_streams() {
    let cluster = filled().await;
    let tokens = cluster.enable().await;
    let revoke = AuthChangeKind::UserRevokeRole(UserRole {
        user: "eve".into(),
        role: "root".into(),
    });
    check_ended_by(&cluster, Some(&tokens.revoked), cluster.change(revoke)).await;
}

#[tokio::test(start_paused = true)]
async fn unread_streams_and_waiting_campaign_hold_no_view() {
    let cluster = filled().await;
    let member = cluster.world.member(cluster.follower);
    let (edge, campaign) = (cluster.edge(cluster.follower), methods::campaign("b", 5));
    let campaign = rpc(campaign.method, campaign.request, RequiredPrivilege::KeyOwner);
    let mut waiting = Box::pin(open(&edge, &campaign, None));
    assert!(timeout(Duration::from_millis(500), &mut waiting).await.is_err());
    let view = Arc::downgrade(&member.view());
    let _opened = open_all(&cluster, streams(), None).await;
    cluster.put("x", 1).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(view.strong_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn secret_rotation_ends_streams_and_rejects_forged_tokens() {
    let cluster = filled().await;
    let tokens = cluster.enable().await;
    // The same secret, at the auth revision that the replacement will make.
    let copy = Cluster::start().await;
    copy.enable().await;
    copy.revoke().await;
    let forged = copy.log_in("root").await;

    let edge = cluster.edge(cluster.leader.id());
    let add = pb::AuthUserAddRequest {
        name: "almadia-token-secret".into(),
        ..Default::default()
    };
    let add = rpc(
        "etcdserverpb.Auth/UserAdd",
        add.encode_to_vec(),
        RequiredPrivilege::Root,
    );
    check_ended_by(
        &cluster,
        Some(&tokens.root),
        open(&edge, &add, Some(&tokens.root)),
    )
    .await;
    let refused = open(&edge, &add, Some(&forged)).await.map(drop);
    assert_eq!(refused.unwrap_err(), "etcdserver: invalid auth token");
}
