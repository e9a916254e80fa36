//! Serves requests on an in-process member through the production API layer.

use super::call::call;
use crate::history::{Outcome, Refusal, Request, Response};
use crate::world::directory::ServingMember;
use almadia_command::{Author, Command, Kind, LeaseGrant, LeaseRevoke, LogIndex, Term};
use almadia_etcd::internal::ApiBackend;
use almadia_etcd::{ApiError, ApiService, CertificateName, ClientConnection, Config, translate};
use almadia_member::{ClientId, Member, internal};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::service::interceptor::InterceptedService;

#[doc(hidden)]
pub use self::AcknowledgedCommand as Applied;
pub use crate::released::{edge, serve};

/// Simulated read time per key. A run has few keys, so each represents hundreds.
const READ_TIME_PER_KEY: Duration = Duration::from_micros(500);

/// An acknowledged command, for comparison with the committed log.
#[derive(Clone, Debug)]
pub struct AcknowledgedCommand {
    /// Index of the log entry.
    pub index: LogIndex,
    /// Term of the log entry.
    pub term: Term,
    /// The proposed command and its author, without a timestamp.
    pub command: Bytes,
    /// The revision returned to the client.
    pub revision: i64,
}

/// Creates the API layer for a member.
pub(crate) fn api_service<B: ApiBackend>(backend: B) -> ApiService<B> {
    let config = Config {
        // Slow requests are expected here; clients apply their own timeouts.
        slow_request_threshold: None,
        ..Config::default()
    };
    ApiService::new(Arc::new(backend), config)
}

/// Executes a request of a client with its own connection, address and certificate, which identify it as an author and
/// to the scheduler. `user` overrides the name in the certificate.
pub(crate) async fn serve_as<B: ApiBackend>(
    client: u64,
    user: Option<&str>,
    entry: ServingMember<B>,
    request: Request,
) -> (Outcome, Option<AcknowledgedCommand>) {
    let name = user.map_or_else(|| format!("client {client}"), str::to_owned);
    let address = SocketAddr::from(([10, 0, 0, 1], client as u16));
    let author = Author::client("", &name, &address.to_string()).encode_bytes();
    let connection = ClientConnection::new(client, Some(address));
    let channel = InterceptedService::new(entry.edge, move |mut request: tonic::Request<()>| {
        request.extensions_mut().insert(CertificateName(name.clone()));
        request.extensions_mut().insert(connection.clone());
        Ok(request)
    });
    let answered = match call(channel, &request).await {
        Ok(answered) => answered,
        // The leader may have renewed the lease even though the response was lost.
        Err(_) if matches!(request, Request::LeaseKeepAlive(_)) => return (Outcome::Unknown, None),
        Err(status) if is_undecided(&request, status.message()) => return (Outcome::Unknown, None),
        Err(status) => return (Outcome::Refused(Refusal::of(status.message())), None),
    };
    if matches!(&request, Request::Range(range) if range.serializable) && !entry.member.has_recovered() {
        // Serializable reads are served without a leader, and may then be older than reads before the restart. Exclude
        // them from the checks.
        let refusal = Refusal::Other("answered without a leader, right after a start".to_owned());
        return (Outcome::Refused(refusal), None);
    }
    if let Response::Range(range) = &answered.answer.response {
        tokio::time::sleep(READ_TIME_PER_KEY * range.kvs.len() as u32).await;
    }
    let applied = answered.entry.map(|(index, term)| AcknowledgedCommand {
        index,
        term,
        command: (almadia_command::Entry::from(command_of(&request)).with_author(author)).encode_bytes(),
        revision: answered.answer.revision,
    });
    (Outcome::Done(answered.answer), applied)
}

/// Returns whether an error leaves the outcome of the request unknown.
fn is_undecided(request: &Request, text: &str) -> bool {
    let is_read = matches!(request, Request::Range(_) | Request::LeaseTimeToLive(_));
    let (_, timed_out) = ApiError::TimedOut.code_and_text();
    !is_read && text == timed_out
}

/// Proposes an administrative entry that corresponds to no client request.
pub(super) async fn propose(member: &Member, entry: almadia_command::Entry) -> Option<AcknowledgedCommand> {
    let entry = entry.with_author(Author::client("admin", "", "").encode_bytes());
    let bytes = entry.encode_bytes();
    let applied = internal::propose(member, entry, ClientId::new("admin", 0), None)
        .await
        .ok()?;
    Some(AcknowledgedCommand {
        index: applied.index,
        term: applied.term,
        command: bytes,
        revision: applied.outcome.revision.0,
    })
}

/// Returns the log command for a write request.
pub fn command_of(request: &Request) -> Command {
    let kind = match request.clone() {
        Request::Put(put) => Kind::Put(translate::put(put)),
        Request::DeleteRange(delete) => Kind::DeleteRange(translate::delete_range(delete)),
        Request::Txn(txn) => Kind::Txn(translate::txn(txn)),
        Request::Compact(compact) => Kind::Compact(translate::compact(&compact)),
        Request::LeaseGrant(grant) => Kind::LeaseGrant(LeaseGrant {
            id: grant.id,
            ttl: grant.ttl,
        }),
        Request::LeaseRevoke(revoke) => Kind::LeaseRevoke(LeaseRevoke {
            id: revoke.id,
            expired_in_term: 0,
            granted: 0,
        }),
        other => unreachable!("no command stands for {other:?}"),
    };
    kind.into()
}
