//! Runs a fake member in the background of a synchronous client test.

use crate::interceptor::{Interceptor, InterceptorState, server_stopped};
use crate::{FakeApi, FakeBackend, FakeBehavior, MEMBER, listen};
use almadia_command::{
    Actor, AlarmChange, AlarmKind, AuthChange, AuthChangeKind, AuthEnable, Command, Compact, DeleteRange,
    Kind, LeaseRevoke, Put, UserAdd, UserChangePassword, UserRole,
};
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::{Backend, Config};
use aws_lc_rs::digest::{SHA256, digest};
use futures_util::StreamExt;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// The longest time that a test waits for another process.
const WAIT_MAX: Duration = Duration::from_secs(20);

const BCRYPT_COST: u32 = 4;

/// A member named `almadia-1` that serves until it is dropped. Its first write has log index 17 and revision 2.
pub struct FakeMember {
    /// The client address, as `host:port`.
    pub address: String,
    server_runtime: Option<Runtime>,
    /// The runtime that delivers watch events. It keeps running when an individual member stops.
    backend_runtime: Arc<Runtime>,
    /// The store that the members of the cluster share.
    pub backend: Arc<FakeBackend>,
    state: Arc<Mutex<InterceptorState>>,
}

impl FakeMember {
    /// Starts a healthy single-member cluster on a free port.
    pub fn start() -> Self {
        Self::with(FakeBehavior::Serving)
    }

    /// Starts a single-member cluster with the given behavior.
    pub fn with(behavior: FakeBehavior) -> Self {
        let runtime = Arc::new(runtime());
        let backend = runtime.block_on(async { FakeBackend::at_index(16) });
        let member = Self::serve(behavior, backend, runtime, Arc::default());
        member.backend.cluster.set_only_member(&member.address);
        member
    }

    /// Starts another member of the same cluster.
    pub fn start_peer(&self) -> Self {
        let (backend, runtime) = (self.backend.clone(), self.backend_runtime.clone());
        Self::serve(FakeBehavior::Serving, backend, runtime, self.state.clone())
    }

    fn serve(
        behavior: FakeBehavior,
        backend: Arc<FakeBackend>,
        backend_runtime: Arc<Runtime>,
        state: Arc<Mutex<InterceptorState>>,
    ) -> Self {
        let mut config = Config {
            progress_interval: Duration::from_millis(100),
            ..Config::default()
        };
        config.auth.bcrypt_cost = BCRYPT_COST;
        let runtime = runtime();
        let (address, mut incoming) = runtime.block_on(listen());
        let api = runtime.block_on(async { FakeApi::new(backend.clone(), config) });
        let interceptor = Interceptor {
            api,
            behavior,
            state: state.clone(),
        };
        runtime.spawn(async move {
            while let Some(Ok(connection)) = incoming.next().await {
                let interceptor = interceptor.clone();
                let service = hyper::service::service_fn(move |request| interceptor.clone().handle(request));
                let server = http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(connection), service));
            }
        });
        Self {
            address: address.to_string(),
            server_runtime: Some(runtime),
            backend_runtime,
            backend,
            state,
        }
    }

    /// Stops the member: connections break, and the port closes.
    pub fn stop(&mut self) {
        self.server_runtime = None;
    }

    /// Polls until another process has made the condition true.
    #[track_caller]
    pub fn wait_until(&self, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting for the condition");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the request messages that the cluster has received for a method.
    pub fn requests<M: prost::Message + Default>(&self, method: &str) -> Vec<M> {
        let (state, mut messages) = (self.state.lock().unwrap(), Vec::new());
        for (_, body) in state.calls.iter().filter(|(name, _)| name == method) {
            let mut body = &body[..];
            while let Some(([_, len @ ..], rest)) = body.split_first_chunk::<5>()
                && let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)
            {
                messages.push(M::decode(message).unwrap());
                body = rest;
            }
        }
        messages
    }

    /// Returns the number of request messages that the cluster has received for a method.
    pub fn count(&self, method: &str) -> usize {
        self.requests::<()>(method).len()
    }

    /// Fails one watch stream once this many more events have been delivered.
    pub fn break_watch_after(&self, events: usize) {
        self.state.lock().unwrap().break_after = Some(events);
    }

    /// Enables RangeStream support, as in etcd 3.7.
    pub fn stream_ranges(&self) {
        self.state.lock().unwrap().streams_ranges = true;
    }

    /// Serves `content` as the snapshot, followed by the checksum of `checksum_of`, or by an error if that is `None`.
    pub fn set_snapshot(&self, content: &[u8], checksum_of: Option<&[u8]>) {
        let response = |blob: &[u8]| pb::SnapshotResponse {
            blob: blob.to_vec().into(),
            ..Default::default()
        };
        let checksum = checksum_of.map(|bytes| response(digest(&SHA256, bytes).as_ref()));
        let chunks = content.chunks(1000).map(response).map(Ok);
        self.state.lock().unwrap().snapshot = chunks.chain([checksum.ok_or_else(server_stopped)]).collect();
    }

    /// Writes a key, as another client would.
    pub fn put(&self, key: &str, value: &str) {
        self.apply(Kind::Put(Put {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Put::default()
        }));
    }

    /// Deletes a key, as another client would.
    pub fn delete(&self, key: &str) {
        self.apply(Kind::DeleteRange(DeleteRange {
            key: key.to_owned().into(),
            ..DeleteRange::default()
        }));
    }

    /// Compacts the history up to a revision.
    pub fn compact(&self, revision: i64) {
        self.apply(Kind::Compact(Compact {
            revision,
            physical: false,
        }));
    }

    /// Returns the IDs of all leases, in ascending order.
    pub fn leases(&self) -> Vec<i64> {
        let view = self.backend.view();
        let mut ids: Vec<i64> = view.leases().iter().map(|(id, _)| id.get()).collect();
        ids.sort_unstable();
        ids
    }

    /// Ends a lease, as if it had expired.
    pub fn end_lease(&self, id: i64) {
        self.apply(Kind::LeaseRevoke(LeaseRevoke {
            id,
            ..LeaseRevoke::default()
        }));
    }

    /// Raises the NOSPACE alarm.
    pub fn raise_alarm(&self) {
        self.apply(Kind::Alarm(AlarmChange {
            raise: true,
            member: MEMBER.get(),
            kind: AlarmKind::NoSpace as i32,
        }));
    }

    /// Enables authentication with this user as an administrator, and invalidates the user's existing tokens.
    pub fn require_login(&self, name: &str, password: &str) {
        let change = |kind| self.apply(Kind::Auth(AuthChange { kind: Some(kind) }));
        for user in ["root", name] {
            if self.backend.view().auth().user(user).is_none() {
                change(AuthChangeKind::UserAdd(UserAdd {
                    name: user.to_owned(),
                    ..UserAdd::default()
                }));
            }
            let (user, role) = (user.to_owned(), "root".to_owned());
            change(AuthChangeKind::UserGrantRole(UserRole { user, role }));
        }
        change(AuthChangeKind::UserChangePassword(UserChangePassword {
            name: name.to_owned(),
            password_hash: bcrypt::hash(password, BCRYPT_COST).unwrap().into(),
        }));
        let token_secret = vec![7; 32].into();
        change(AuthChangeKind::Enable(AuthEnable { token_secret }));
    }

    /// Returns the last password that a client has set for a user.
    pub fn password(&self, user: &str) -> String {
        let added = self.requests::<pb::AuthUserAddRequest>("UserAdd");
        let changed = self.requests::<pb::AuthUserChangePasswordRequest>("UserChangePassword");
        let added = added.into_iter().map(|request| (request.name, request.password));
        let changed = changed
            .into_iter()
            .map(|request| (request.name, request.password));
        added.chain(changed).rfind(|(name, _)| name == user).unwrap().1
    }

    fn apply(&self, kind: Kind) {
        let _context = self.backend_runtime.enter();
        let (kind, actor) = (Some(kind), Some(Actor::internal()));
        let applied = self.backend.apply(Command { kind, actor }.into());
        applied.outcome.result.unwrap();
    }
}

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}
