//! Tests every waiting call against every event that may end it.
//!
//! The caller either gets its response, or gets the right error and leaves no key and no lease behind.

use super::cluster::Cluster;
use super::routes::{RequiredPrivilege, rpc};
use super::transport::send;
use crate::raw::RawCodec;
use almadia_command::{
    AuthChangeKind, DeleteRange, Kind, LeaseGrant, LeaseRevoke, MemberId, Range, RoleName, UserRole,
};
use almadia_etcd::internal::MemberBackend;
use almadia_etcd::proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use almadia_etcd::{ApiService, Jwt, TokenKind};
use bytes::Bytes;
use futures_util::{StreamExt, future::join_all, stream};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Request, Status};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than the request timeout.
const OUTAGE: Duration = Duration::from_secs(8);

/// The waiter's lease. The holders have another one.
const LEASE: i64 = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum WaitingCall {
    Lock(i64),
    Campaign(i64),
    Observe,
    Watch,
    KeepAlive,
}
use WaitingCall::{Campaign, KeepAlive, Lock, Observe, Watch};

const QUEUED: [WaitingCall; 4] = [Lock(LEASE), Lock(0), Campaign(LEASE), Campaign(0)];
const STREAMS: [WaitingCall; 3] = [Observe, Watch, KeepAlive];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Deadline,
    Cancellation,
    /// A JWT is outdated by any change of roles. Unlike an expiry, that needs no wall clock.
    OutdatedToken,
    CancellationWithOutdatedToken,
    RevokedPermission,
    Shutdown,
    LeaderChange,
    Partition,
    PartitionWithRequiredLeader,
    CancellationDuringPartition,
}

const SERVED: &str = "served";
const CANCELLED: &str = "cancelled";

/// Defines a test for each ending, with the text that the outcome of every call must contain.
macro_rules! endings {
    ($($name:ident: $ending:ident => $expected:expr,)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            check(Ending::$ending, $expected).await;
        }
    )*};
}

endings! {
    deadline_ends_calls: Deadline => "DeadlineExceeded",
    cancellation_leaves_nothing: Cancellation => CANCELLED,
    calls_outlive_their_token: OutdatedToken => SERVED,
    cleanup_needs_no_token: CancellationWithOutdatedToken => CANCELLED,
    revocation_ends_calls: RevokedPermission => "permission denied",
    shutdown_ends_calls: Shutdown => "Unavailable etcdserver: server stopped",
    calls_outlive_the_leader: LeaderChange => SERVED,
    calls_outlast_a_partition: Partition => SERVED,
    calls_may_require_a_leader: PartitionWithRequiredLeader => "Unavailable etcdserver: no leader",
    cleanup_outlasts_a_partition: CancellationDuringPartition => CANCELLED,
}

impl WaitingCall {
    /// Each call that enters a queue has its own.
    fn name(self) -> &'static str {
        match self {
            Lock(0) => "i",
            Campaign(0) => "j",
            Campaign(_) => "k",
            _ => "l",
        }
    }

    fn request(self) -> (&'static str, Vec<u8>) {
        let (name, value) = (Bytes::from(self.name()), Bytes::from("v"));
        let watch = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "l/holder".into(),
            ..Default::default()
        });
        let request_union = Some(watch);
        match self {
            Lock(lease) => (
                "/v3lockpb.Lock/Lock",
                v3lockpb::LockRequest { name, lease }.encode_to_vec(),
            ),
            Campaign(lease) => (
                "/v3electionpb.Election/Campaign",
                v3electionpb::CampaignRequest { name, lease, value }.encode_to_vec(),
            ),
            Observe => (
                "/v3electionpb.Election/Observe",
                v3electionpb::LeaderRequest { name }.encode_to_vec(),
            ),
            Watch => (
                "/etcdserverpb.Watch/Watch",
                pb::WatchRequest { request_union }.encode_to_vec(),
            ),
            KeepAlive => (
                "/etcdserverpb.Lease/LeaseKeepAlive",
                pb::LeaseKeepAliveRequest { id: 5 }.encode_to_vec(),
            ),
        }
    }
}

/// A cluster in which all locks are held, and a token that permits their use.
struct Fixture {
    cluster: Cluster,
    token: String,
}

impl Fixture {
    async fn new() -> Self {
        let cluster = Cluster::start().await;
        cluster.permit_ann("a", "m").await;
        cluster
            .apply(Kind::LeaseGrant(LeaseGrant { id: LEASE, ttl: 9000 }))
            .await;
        let holders = QUEUED.map(|call| format!("{}/holder", call.name()));
        join_all(holders.iter().map(|key| cluster.put(key, 1))).await;
        cluster.enable().await;
        let login = pb::AuthenticateRequest {
            name: "ann".into(),
            password: "a".into(),
        };
        let login = rpc(
            "etcdserverpb.Auth/Authenticate",
            login.encode_to_vec(),
            RequiredPrivilege::Public,
        );
        let response = send(&api(&cluster, cluster.follower), &login, None).await;
        let token = pb::AuthenticateResponse::decode(response.unwrap()).unwrap().token;
        Self { cluster, token }
    }

    /// Starts a call. A stream counts as served with its second message.
    async fn begin(
        &self,
        api: &ApiService<MemberBackend>,
        call: WaitingCall,
        header: Option<(&'static str, &str)>,
    ) -> JoinHandle<Result<(), Status>> {
        let (path, message) = call.request();
        let message = Bytes::from(message);
        let renewal = stream::iter((call == KeepAlive).then(|| message.clone()));
        let renewal = renewal.then(|message: Bytes| async {
            sleep(OUTAGE + 3 * SECOND).await;
            message
        });
        let mut request = Request::new(stream::iter([message]).chain(renewal));
        for (name, value) in header.into_iter().chain([("token", self.token.as_str())]) {
            request.metadata_mut().insert(name, value.parse().unwrap());
        }
        let mut client = tonic::client::Grpc::new(api.clone());
        let task = tokio::spawn(async move {
            let mut messages = client
                .streaming(request, path.parse().unwrap(), RawCodec)
                .await?
                .into_inner();
            for _ in 0..=usize::from(STREAMS.contains(&call)) {
                let message = messages.message().await?.unwrap();
                match pb::WatchResponse::decode(message) {
                    Ok(response) if call == Watch && response.canceled => {
                        return Err(Status::unknown(response.cancel_reason));
                    }
                    _ => {}
                }
            }
            Ok(())
        });
        sleep(SECOND).await;
        task
    }

    async fn release(&self) {
        let keys = QUEUED.map(|call| format!("{}/holder", call.name()).into());
        let deletions = keys.map(|key| {
            Kind::DeleteRange(DeleteRange {
                key,
                ..DeleteRange::default()
            })
        });
        join_all(deletions.map(|deletion| self.cluster.apply(deletion))).await;
    }

    /// Returns the numbers of keys and of leases that calls have created.
    fn created(&self) -> (usize, usize) {
        let view = self.cluster.leader.view();
        let queues = Range {
            key: "i".into(),
            range_end: "m".into(),
            ..Range::default()
        };
        let records = view.range(&queues).unwrap().records;
        let waiters = records.iter().filter(|record| !record.key().ends_with(b"holder"));
        (waiters.count(), view.leases().len() - 2)
    }
}

fn api(cluster: &Cluster, id: MemberId) -> ApiService<MemberBackend> {
    let mut config = crate::auth::config();
    config.auth.tokens = TokenKind::Jwt(Jwt::new("HS256", Some(&[7; 32]), None, 3600 * SECOND).unwrap());
    ApiService::new(Arc::new(MemberBackend(cluster.world.member(id))), config)
}

async fn outcome(task: JoinHandle<Result<(), Status>>) -> String {
    match timeout(2 * OUTAGE, task).await {
        Ok(Ok(Ok(()))) => SERVED.into(),
        Ok(Ok(Err(status))) => format!("{:?} {}", status.code(), status.message()),
        Ok(Err(error)) if error.is_cancelled() => CANCELLED.into(),
        other => format!("{other:?}"),
    }
}

async fn check(ending: Ending, expected: &str) {
    use Ending::*;
    let mut fixture = Fixture::new().await;
    let follower = fixture.cluster.follower;
    let api = api(&fixture.cluster, follower);
    let header = match ending {
        Deadline => Some(("grpc-timeout", "2S")),
        PartitionWithRequiredLeader => Some(("hasleader", "true")),
        _ => None,
    };
    let calls = [&QUEUED[..], &STREAMS].concat();
    let tasks = join_all(calls.iter().map(|call| fixture.begin(&api, *call, header))).await;
    assert!(!tasks.iter().any(JoinHandle::is_finished));
    let cluster = &mut fixture.cluster;
    match ending {
        Deadline | Cancellation => {}
        OutdatedToken | CancellationWithOutdatedToken => {
            cluster
                .change(AuthChangeKind::RoleAdd(RoleName { name: "y".into() }))
                .await;
        }
        RevokedPermission => {
            let (user, role) = ("ann".into(), "x".into());
            cluster
                .change(AuthChangeKind::UserRevokeRole(UserRole { user, role }))
                .await;
        }
        Shutdown => api.end_streams(),
        LeaderChange => {
            cluster.world.crash(cluster.leader.id()).await;
            cluster.leader = cluster.world.member(cluster.world.leader().await);
        }
        Partition | PartitionWithRequiredLeader | CancellationDuringPartition => {
            cluster.world.isolate(follower, true)
        }
    }
    if expected == CANCELLED {
        tasks.iter().for_each(JoinHandle::abort);
    }
    if matches!(
        ending,
        Partition | PartitionWithRequiredLeader | CancellationDuringPartition
    ) {
        sleep(OUTAGE).await;
        cluster.world.isolate(follower, false);
    }
    sleep(2 * SECOND).await;
    if expected == SERVED {
        fixture.release().await;
    }
    for (call, found) in calls.iter().zip(join_all(tasks.into_iter().map(outcome)).await) {
        assert!(found.contains(expected), "{call:?}: {found}");
    }
    assert_eq!(
        fixture.created(),
        if expected == SERVED { (4, 2) } else { (0, 0) }
    );
}

#[tokio::test(start_paused = true)]
async fn waiter_fails_as_soon_as_its_lease_ends() {
    for (call, expected) in [
        (Lock(LEASE), "mutex: session is expired"),
        (Campaign(LEASE), "election: not leader"),
    ] {
        let fixture = Fixture::new().await;
        let cluster = &fixture.cluster;
        let task = fixture.begin(&api(cluster, cluster.follower), call, None).await;
        cluster
            .apply(Kind::LeaseRevoke(LeaseRevoke {
                id: LEASE,
                ..LeaseRevoke::default()
            }))
            .await;
        assert_eq!(outcome(task).await, format!("Unknown {expected}"));
    }
}

/// The leader has appended the key, and commits it only after the call has timed out.
#[tokio::test(start_paused = true)]
async fn key_that_is_committed_after_timeout_is_deleted() {
    let fixture = Fixture::new().await;
    fixture.release().await;
    let Cluster {
        world,
        leader,
        follower,
    } = &fixture.cluster;
    let before = leader.view().revision().0;
    for id in world.ids().into_iter().filter(|id| *id != leader.id()) {
        world.crash(id).await;
    }
    let task = fixture
        .begin(&api(&fixture.cluster, leader.id()), Lock(LEASE), None)
        .await;
    let outcome = outcome(task).await;
    world.start(*follower).await;
    sleep(OUTAGE).await;
    assert_eq!(
        (fixture.created(), leader.view().revision().0),
        ((0, 0), before + 2)
    );
    assert_eq!(outcome, "Unavailable etcdserver: request timed out");
}

/// A client leaves a partitioned member and repeats its call on another. The first member deletes the key late.
#[tokio::test(start_paused = true)]
async fn late_deletion_spares_key_of_repeated_call() {
    for is_free in [false, true] {
        let fixture = Fixture::new().await;
        let cluster = &fixture.cluster;
        let first = fixture
            .begin(&api(cluster, cluster.follower), Lock(LEASE), None)
            .await;
        cluster.world.isolate(cluster.follower, true);
        if is_free {
            fixture.release().await;
        }
        let second = fixture
            .begin(&api(cluster, cluster.leader.id()), Lock(LEASE), None)
            .await;
        first.abort();
        sleep(SECOND).await;
        cluster.world.isolate(cluster.follower, false);
        sleep(OUTAGE).await;
        fixture.release().await;
        assert_eq!(
            (outcome(second).await.as_str(), fixture.created()),
            (SERVED, (1, 0))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_call_deletes_key_that_crashed_member_left() {
    let fixture = Fixture::new().await;
    let cluster = &fixture.cluster;
    fixture
        .begin(&api(cluster, cluster.follower), Lock(LEASE), None)
        .await;
    cluster.world.crash(cluster.follower).await;
    fixture
        .begin(&api(cluster, cluster.leader.id()), Lock(LEASE), None)
        .await
        .abort();
    sleep(SECOND).await;
    assert_eq!(fixture.created(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn gateway_honours_and_validates_timeout() {
    let fixture = Fixture::new().await;
    let mut api = api(&fixture.cluster, fixture.cluster.follower);
    fixture.cluster.world.isolate(fixture.cluster.follower, true);
    let cases = [
        ("lock/lock", "2S", 504),
        ("election/observe", "500m", 504),
        ("kv/put", "2S", 504),
        ("kv/range", "1n", 504),
        ("kv/put", "0S", 503),
        ("kv/put", "2s", 400),
    ];
    let responses = cases.map(|(path, timeout, _)| {
        let request = http::Request::post(format!("/v3/{path}"))
            .header("authorization", &fixture.token)
            .header("grpc-timeout", timeout);
        api.call(
            request
                .body(Body::new(r#"{"name":"bA==","key":"bA==","lease":6}"#.to_owned()))
                .unwrap(),
        )
    });
    for (response, (path, timeout, status)) in join_all(responses).await.into_iter().zip(cases) {
        assert_eq!(response.unwrap().status(), status, "{path} within {timeout}");
    }
}
