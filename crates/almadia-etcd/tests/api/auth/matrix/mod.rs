//! Tries every route as anonymous, ordinary and revoked users, on members in every state.

mod cluster;
mod distant;
mod endings;
mod lagging;
mod routes;
mod streams;
mod transport;

use almadia_command::{AuthChangeKind, Author, MemberId, RoleName};
use almadia_member::MemberChangeError;
use almadia_member::internal::{MembershipChange, RequestError, change_membership};
use cluster::{Cluster, Tokens};
use futures_util::future::join_all;
use routes::{RequiredPrivilege, Route, rpc};
use std::time::Duration;
use tokio::time::sleep;
use transport::send;

const DENIALS: [&str; 3] = ["permission denied", "user name is empty", "invalid auth token"];
const UNAVAILABLE: [&str; 3] = ["no leader", "timed out", "catching up"];

/// Whether the member must return an authorization decision, or may report that it is unavailable.
#[derive(Clone, Copy, PartialEq)]
enum ExpectedOutcome {
    Decisions,
    DenialsOrUnavailable,
}

/// The change that a member has missed.
#[derive(Clone, Copy, PartialEq)]
enum MissedChange {
    Enabling,
    Revocation,
}

/// Sends all requests concurrently, so that they all see the same member state.
async fn check(cluster: &Cluster, id: MemberId, tokens: &Tokens, routes: &[Route], expect: ExpectedOutcome) {
    let edge = &cluster.edge(id);
    let state = || {
        let view = cluster.leader.view();
        (
            view.revision(),
            view.compacted(),
            view.auth().clone(),
            view.alarms().raised().count(),
            cluster.leader.members().len(),
        )
    };
    let before = state();
    let callers = [
        ("anonymous", None, RequiredPrivilege::Public),
        (
            "ordinary",
            Some(tokens.ordinary.as_str()),
            RequiredPrivilege::AnyUser,
        ),
        (
            "revoked",
            Some(tokens.revoked.as_str()),
            RequiredPrivilege::Public,
        ),
    ];
    let attempts = routes
        .iter()
        .flat_map(|route| callers.map(|caller| (route, caller)));
    let attempts = attempts.map(|(route, (name, token, level))| async move {
        let result = send(edge, route, token).await.map(drop);
        let is_any = |texts: [&str; 3]| {
            texts
                .iter()
                .any(|text| result.as_ref().is_err_and(|error| error.contains(text)))
        };
        let is_right = match (level >= route.level, expect) {
            (false, ExpectedOutcome::Decisions) => is_any(DENIALS),
            (false, ExpectedOutcome::DenialsOrUnavailable) => is_any(DENIALS) || is_any(UNAVAILABLE),
            (true, ExpectedOutcome::Decisions) if name != "revoked" => {
                !is_any(DENIALS) && !is_any(UNAVAILABLE)
            }
            (true, _) => true,
        };
        (!is_right).then(|| format!("{} as {name}: {result:?}", route.path))
    });
    let wrong: Vec<String> = join_all(attempts).await.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(state(), before, "a request that failed has had an effect");
}

/// Starts a member that reaches its peers only after the requests have arrived, and catches up while they wait.
async fn check_while_catching_up(cluster: &Cluster, id: MemberId, tokens: &Tokens) {
    cluster.world.isolate(id, true);
    cluster.world.start(id).await;
    let heal = async {
        sleep(Duration::from_millis(500)).await;
        cluster.world.isolate(id, false);
    };
    let routes = routes::all();
    tokio::join!(
        check(
            cluster,
            id,
            tokens,
            &routes,
            ExpectedOutcome::DenialsOrUnavailable
        ),
        heal
    );
    snapshot(cluster, id, Some(&tokens.root)).await.unwrap();
}

async fn check_all(cluster: &Cluster, id: MemberId, tokens: &Tokens) {
    check(
        cluster,
        id,
        tokens,
        &routes::all(),
        ExpectedOutcome::DenialsOrUnavailable,
    )
    .await;
}

async fn snapshot(cluster: &Cluster, id: MemberId, token: Option<&str>) -> Result<(), String> {
    let route = rpc(
        "etcdserverpb.Maintenance/Snapshot",
        Vec::new(),
        RequiredPrivilege::Root,
    );
    transport::open(&cluster.edge(id), &route, token).await.map(drop)
}

async fn protected() -> (Cluster, Tokens) {
    let cluster = Cluster::start().await;
    let tokens = cluster.enable().await;
    cluster.revoke().await;
    (cluster, tokens)
}

async fn with_stopped_follower(missed: MissedChange) -> (Cluster, Tokens) {
    let cluster = Cluster::start().await;
    if missed == MissedChange::Enabling {
        cluster.world.crash(cluster.follower).await;
    }
    let tokens = cluster.enable().await;
    cluster.world.crash(cluster.follower).await;
    cluster.revoke().await;
    (cluster, tokens)
}

async fn add_member(cluster: &mut Cluster) -> MemberId {
    let added = cluster
        .leader
        .add_member(vec!["http://new:2380".into()], false)
        .await;
    let id = added.unwrap().member;
    cluster.world.admit(id);
    id
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_on_leader_and_follower() {
    let (cluster, tokens) = protected().await;
    for id in [cluster.leader.id(), cluster.follower] {
        check(&cluster, id, &tokens, &routes::all(), ExpectedOutcome::Decisions).await;
    }
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_while_joining() {
    let (mut cluster, tokens) = protected().await;
    let id = add_member(&mut cluster).await;
    check_while_catching_up(&cluster, id, &tokens).await;
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_during_leaderless_join_and_snapshot() {
    let (mut cluster, tokens) = protected().await;
    let id = add_member(&mut cluster).await;
    cluster.stall_catching_up().await;
    cluster.world.isolate(id, true);
    let member = cluster.world.start(id).await;
    check_all(&cluster, id, &tokens).await;
    cluster.world.isolate(id, false);
    check_all(&cluster, id, &tokens).await;
    assert!(member.has_leader() && !member.view().auth().is_enabled());
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_after_restart_with_stale_data() {
    for missed in [MissedChange::Enabling, MissedChange::Revocation] {
        let (cluster, tokens) = with_stopped_follower(missed).await;
        check_while_catching_up(&cluster, cluster.follower, &tokens).await;
    }
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_during_snapshot_after_restart() {
    for missed in [MissedChange::Enabling, MissedChange::Revocation] {
        let (cluster, tokens) = with_stopped_follower(missed).await;
        cluster.stall_catching_up().await;
        let member = cluster.world.start(cluster.follower).await;
        check_all(&cluster, cluster.follower, &tokens).await;
        assert_ne!(member.view().auth(), cluster.leader.view().auth());
    }
}

/// A lagging member authorizes reads of its stale keys with its stale permissions, but never admin requests.
#[tokio::test(start_paused = true)]
async fn auth_is_enforced_during_snapshot_after_partition() {
    let cluster = Cluster::start().await;
    let (tokens, id) = (cluster.enable().await, cluster.follower);
    cluster.world.isolate(id, true);
    cluster.revoke().await;
    cluster.stall_catching_up().await;
    cluster.world.isolate(id, false);
    sleep(Duration::from_secs(2)).await;
    let mut routes = routes::all();
    routes.retain(|route| route.level == RequiredPrivilege::Root);
    check(
        &cluster,
        id,
        &tokens,
        &routes,
        ExpectedOutcome::DenialsOrUnavailable,
    )
    .await;
    assert_ne!(
        cluster.world.member(id).view().auth(),
        cluster.leader.view().auth()
    );
}

/// Recovery from quorum loss needs a snapshot from a partitioned member, even after the member restarts.
#[tokio::test(start_paused = true)]
async fn partitioned_member_enforces_auth_and_serves_snapshots() {
    let (cluster, tokens) = protected().await;
    let id = cluster.follower;
    cluster.world.isolate(id, true);
    for restarts in [false, true] {
        if restarts {
            cluster.world.crash(id).await;
            cluster.world.start(id).await;
        }
        snapshot(&cluster, id, Some(&tokens.root)).await.unwrap();
        check_all(&cluster, id, &tokens).await;
    }
}

/// Restarts the follower without its peers, and without the record that its last entry is committed.
async fn restart_alone_after_power_loss(cluster: &Cluster) {
    let (world, id) = (&cluster.world, cluster.follower);
    world.isolate(id, true);
    world.crash(id).await;
    world.disk(id).flip_bit("wal/COMMITTED", 0, 0);
    let member = world.start(id).await;
    sleep(Duration::from_secs(3)).await;
    assert_ne!(member.view().auth(), cluster.leader.view().auth());
}

#[tokio::test(start_paused = true)]
async fn auth_is_enforced_after_power_loss_without_quorum() {
    for missed in [MissedChange::Enabling, MissedChange::Revocation] {
        let cluster = Cluster::start().await;
        let (tokens, id) = (cluster.enable().await, cluster.follower);
        if missed == MissedChange::Revocation {
            cluster.revoke().await;
        }
        restart_alone_after_power_loss(&cluster).await;
        check_all(&cluster, id, &tokens).await;
        cluster.world.isolate(id, false);
        snapshot(&cluster, id, Some(&tokens.root)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn unapplied_change_that_withdraws_no_access_allows_snapshots() {
    let (cluster, tokens) = protected().await;
    cluster
        .change(AuthChangeKind::RoleAdd(RoleName { name: "y".into() }))
        .await;
    restart_alone_after_power_loss(&cluster).await;
    snapshot(&cluster, cluster.follower, Some(&tokens.root))
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn lagging_member_can_be_inspected_without_auth() {
    let cluster = Cluster::start().await;
    let id = cluster.follower;
    cluster.world.crash(id).await;
    cluster.stall_catching_up().await;
    let member = cluster.world.start(id).await;
    let health = rpc(
        "almadia.v1.MemberHealth/Get",
        Vec::new(),
        RequiredPrivilege::AnyUser,
    );
    send(&cluster.edge(id), &health, None).await.unwrap();
    assert!(!member.has_recovered());
}

/// Sends the requests that a joining member of an earlier release would forward.
#[tokio::test(start_paused = true)]
async fn leader_authorizes_forwarded_membership_change() {
    let (cluster, _) = protected().await;
    let follower = cluster.world.member(cluster.follower);
    for (user, certificate, is_permitted) in [
        ("", "", false),
        ("ann", "", false),
        ("", "ann", false),
        ("gone", "", false),
        ("root", "", true),
        ("", "root", true),
    ] {
        let author = Author::client(user, certificate, "10.0.0.1:7").encode_bytes();
        let urls = vec![format!("http://{user}-{certificate}:2380")];
        let change = MembershipChange::Update(follower.id(), urls.clone());
        let result = change_membership(&follower, author.clone(), change.clone()).await;
        // The released method has no error for it, and its adapter to the services restores that.
        let released = follower
            .update_member_by(author.clone(), follower.id(), urls.clone())
            .await;
        assert_eq!(
            released.err(),
            (!is_permitted).then_some(MemberChangeError::TimedOut)
        );
        let adapted = almadia_etcd::internal::ApiBackend::change_membership(&follower, author, change);
        assert_eq!(adapted.await.err(), result.clone().err());
        let is_changed = cluster
            .leader
            .members()
            .iter()
            .any(|member| member.info.peer_urls == urls);
        assert_eq!(
            (result.err(), is_changed),
            (
                (!is_permitted).then_some(RequestError::PermissionDenied),
                is_permitted
            ),
            "{urls:?}"
        );
    }
}

/// A leader that cannot commit, for example because all disks are full, never catches up.
#[tokio::test(start_paused = true)]
async fn restarted_leader_that_cannot_commit_uses_last_auth_state() {
    let (cluster, tokens) = protected().await;
    let world = &cluster.world;
    for id in world.ids() {
        world.crash(id).await;
    }
    world.slow_down(almadia_consensus::Lane::Append, Duration::from_secs(3600));
    for id in world.ids().into_iter().filter(|id| *id != cluster.leader.id()) {
        world.start(id).await;
    }
    let id = world.leader().await;
    snapshot(&cluster, id, Some(&tokens.root)).await.unwrap();
    assert!(snapshot(&cluster, id, None).await.is_err());
    assert!(world.member(id).has_leader() && !world.member(id).has_recovered());
}
