//! Runs an in-memory cluster of three real members, with users and a leased key.

use super::routes::{RequiredPrivilege, rpc};
use super::transport::send;
use almadia_command::{
    Actor, AuthChange, AuthChangeKind, AuthEnable, Command, Kind, LeaseGrant, MemberId, Permission, Put,
    RoleGrantPermission, RoleName, UserAdd, UserChangePassword, UserRole,
};
use almadia_etcd::internal::MemberBackend;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::{ApiService, Member};
use almadia_test_cluster::TestCluster;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub struct Cluster {
    pub world: TestCluster,
    pub leader: Member,
    pub follower: MemberId,
}

pub struct Tokens {
    pub root: String,
    /// The token of a user whose only permission is for a key that no request uses.
    pub ordinary: String,
    /// The token of `eve`, a user with the root role. [`Cluster::revoke`] invalidates it.
    pub revoked: String,
}

impl Cluster {
    /// Starts the cluster with authentication disabled.
    pub async fn start() -> Self {
        Self::with_round_trip(Duration::ZERO).await
    }

    pub async fn with_round_trip(round_trip: Duration) -> Self {
        let world = TestCluster::new(3);
        world.set_round_trip(round_trip);
        world.start_all().await;
        let leader = world.member(world.leader().await);
        let follower = world.ids().into_iter().find(|id| *id != leader.id()).unwrap();
        let cluster = Self {
            world,
            leader,
            follower,
        };
        cluster
            .change(AuthChangeKind::RoleAdd(RoleName { name: "x".into() }))
            .await;
        cluster.permit_ann("x", "").await;
        for (user, role) in [("root", "root"), ("eve", "root"), ("ann", "x")] {
            let add = UserAdd {
                name: user.into(),
                password_hash: bcrypt::hash("a", 4).unwrap().into(),
                no_password: false,
            };
            cluster.change(AuthChangeKind::UserAdd(add)).await;
            let grant = UserRole {
                user: user.into(),
                role: role.into(),
            };
            cluster.change(AuthChangeKind::UserGrantRole(grant)).await;
        }
        cluster
            .apply(Kind::LeaseGrant(LeaseGrant { id: 5, ttl: 100_000 }))
            .await;
        cluster.put("a", 1).await;
        cluster
    }

    /// Lets `ann` read and write a range.
    pub async fn permit_ann(&self, key: &'static str, range_end: &'static str) {
        let permission = Some(Permission {
            kind: 2,
            key: key.into(),
            range_end: range_end.into(),
        });
        let grant = RoleGrantPermission {
            role: "x".into(),
            permission,
        };
        self.change(AuthChangeKind::RoleGrantPermission(grant)).await;
    }

    pub async fn enable(&self) -> Tokens {
        let token_secret = Bytes::from_static(&[7; 32]);
        self.change(AuthChangeKind::Enable(AuthEnable { token_secret }))
            .await;
        Tokens {
            root: self.log_in("root").await,
            ordinary: self.log_in("ann").await,
            revoked: self.log_in("eve").await,
        }
    }

    /// Changes the password of `eve`. The user keeps the role, so only token validation can reject requests.
    pub async fn revoke(&self) {
        let change = UserChangePassword {
            name: "eve".into(),
            password_hash: Bytes::new(),
        };
        self.change(AuthChangeKind::UserChangePassword(change)).await;
    }

    pub async fn log_in(&self, name: &str) -> String {
        let login = pb::AuthenticateRequest {
            name: name.into(),
            password: "a".into(),
        };
        let route = rpc(
            "etcdserverpb.Auth/Authenticate",
            login.encode_to_vec(),
            RequiredPrivilege::Public,
        );
        let response = send(&self.edge(self.leader.id()), &route, None).await;
        pb::AuthenticateResponse::decode(response.unwrap()).unwrap().token
    }

    /// Forces a lagging member to need a snapshot, and stalls the transfer.
    pub async fn stall_catching_up(&self) {
        self.world
            .slow_down(almadia_consensus::Lane::Snapshot, Duration::from_secs(3600));
        almadia_test_cluster::drop_log(&self.leader).await;
    }

    pub fn edge(&self, id: MemberId) -> ApiService<MemberBackend> {
        ApiService::new(
            Arc::new(MemberBackend(self.world.member(id))),
            crate::auth::config(),
        )
    }

    pub async fn put(&self, key: &str, value_bytes: usize) {
        let put = Put {
            key: key.to_owned().into(),
            value: vec![1; value_bytes].into(),
            lease: 5,
            ..Put::default()
        };
        self.apply(Kind::Put(put)).await;
    }

    pub async fn change(&self, kind: AuthChangeKind) {
        self.apply(Kind::Auth(AuthChange { kind: Some(kind) })).await;
    }

    /// Applies a command, and waits until all connected followers have applied it.
    pub async fn apply(&self, kind: Kind) {
        let command = Command {
            kind: Some(kind),
            actor: Some(Actor::internal()),
        };
        self.leader
            .propose(command)
            .await
            .unwrap()
            .outcome
            .result
            .unwrap();
        sleep(Duration::from_millis(500)).await;
    }
}
