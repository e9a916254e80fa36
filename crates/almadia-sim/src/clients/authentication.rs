//! Enables authentication in some runs, and gives their clients an identity.
//!
//! Clients log in by certificate, because tokens depend on the wall clock.

use super::SharedClientState;
use crate::rng::SeededRng;
use almadia_command::{
    Actor, AuthChange, AuthChangeKind, AuthEnable, Author, Command, Entry, Kind, LogIndex, UserAdd, UserRole,
};
use almadia_etcd::internal::MemberBackend;
use almadia_etcd::{ApiService, CertificateName};
use almadia_member::ClientId;
use almadia_member::internal::propose;
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;

/// The user of the regular clients.
pub(super) const ROOT: &str = "root";

/// A user without a role.
pub(super) const GUEST: &str = "guest";

/// Returns whether this seed enables authentication. Two in nine seeds do.
pub(super) fn is_in_run(seed: u64) -> bool {
    matches!(seed % 9, 5 | 7)
}

/// Adds the users and enables authentication. Returns a log index at which it is enabled, or `None` if the run ends.
pub(super) async fn enable(common: &SharedClientState, rng: &mut SeededRng) -> Option<LogIndex> {
    // With the longer delays, some members are down or partitioned and miss the change.
    sleep(Duration::from_secs(*rng.pick(&[0, 0, 5, 12]))).await;
    for name in [ROOT, GUEST] {
        let add = UserAdd {
            name: name.to_owned(),
            password_hash: Bytes::new(),
            no_password: true,
        };
        apply(common, rng, AuthChangeKind::UserAdd(add)).await?;
    }
    let grant = UserRole {
        user: ROOT.to_owned(),
        role: ROOT.to_owned(),
    };
    apply(common, rng, AuthChangeKind::UserGrantRole(grant)).await?;
    let token_secret = Bytes::from_static(b"simulated");
    apply(common, rng, AuthChangeKind::Enable(AuthEnable { token_secret })).await
}

/// Returns the actor for administrative commands, which is independent of the auth revision.
pub(super) fn root_actor() -> Actor {
    Actor {
        user: ROOT.to_owned(),
        ..Actor::default()
    }
}

/// Opens a connection, authenticated with the certificate of `user` if one is given.
pub(super) fn connect(
    edge: ApiService<MemberBackend>,
    user: Option<&'static str>,
) -> InterceptedService<ApiService<MemberBackend>, impl Interceptor> {
    InterceptedService::new(edge, move |mut request: tonic::Request<()>| {
        if let Some(user) = user {
            request.extensions_mut().insert(CertificateName(user.to_owned()));
        }
        Ok(request)
    })
}

/// Normalizes an entry to its form with authentication disabled, because a client cannot know whether its request is
/// processed before or after authentication is enabled.
pub(crate) fn as_if_disabled(mut entry: Entry) -> Entry {
    let author = Author::decode(entry.author.clone()).unwrap_or_default();
    if author.user == ROOT && entry.command.actor.take().is_some() {
        entry.author = Author::client("", ROOT, &author.address).encode_bytes();
    }
    entry
}

/// Retries an auth change until it is acknowledged.
async fn apply(common: &SharedClientState, rng: &mut SeededRng, kind: AuthChangeKind) -> Option<LogIndex> {
    let command = Command {
        kind: Some(Kind::Auth(AuthChange { kind: Some(kind) })),
        actor: Some(root_actor()),
    };
    while !common.stops() {
        sleep(Duration::from_millis(50)).await;
        let Some(entry) = common.directory.find(rng.below(common.machines as u64) as usize) else {
            continue;
        };
        let command = command.clone();
        let proposed = entry
            .process
            .spawn(async move { propose(&entry.member, command.into(), ClientId::default(), None).await });
        if let Ok(Ok(Ok(applied))) = timeout(common.manner.patience, proposed).await {
            return Some(applied.index);
        }
    }
    None
}
