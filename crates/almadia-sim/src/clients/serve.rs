//! Has a member in this process serve requests, through its edge as the product does.

use super::call::call;
use crate::history::{Outcome, Refusal, Request, Response};
use crate::world::directory::Entry;
use almadia_command::{Author, Command, Kind, LeaseGrant, LeaseRevoke, LogIndex, Term};
use almadia_etcd::{ApiError, CertificateName, ClientConnection, Config, Edge, translate};
use almadia_member::{ClientId, Member};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tonic::service::interceptor::InterceptedService;

/// A run has few keys, so each stands for hundreds.
const READ_TIME_PER_KEY: Duration = Duration::from_micros(500);

/// What went through the log, to be compared with it.
#[derive(Clone, Debug)]
pub struct Applied {
    /// Where it stands.
    pub index: LogIndex,
    /// The term of its entry.
    pub term: Term,
    /// What was proposed: the command and its author, without a time.
    pub command: Bytes,
    /// The store's revision after it, as the client was told.
    pub revision: i64,
}

/// The edge of a member.
pub fn edge(member: &Member) -> Edge<Member> {
    let config = Config {
        // Requests take as long as they take: only clients lose patience.
        slow_request_threshold: None,
        ..Config::default()
    };
    Edge::new(Arc::new(member.clone()), config)
}

/// Carries a request out at a member.
pub async fn serve(entry: Entry, request: Request) -> (Outcome, Option<Applied>) {
    serve_as(0, None, entry, request).await
}

/// Like [`serve`], for a client with a connection, an address and a certificate of its own. These make it an author, and give it a
/// share in the scheduler. With a `user`, the certificate has that name.
pub(super) async fn serve_as(
    client: u64,
    user: Option<&str>,
    entry: Entry,
    request: Request,
) -> (Outcome, Option<Applied>) {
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
        // The leader may have renewed it, and its answer may have been lost.
        Err(_) if matches!(request, Request::LeaseKeepAlive(_)) => return (Outcome::Unknown, None),
        Err(status) if is_undecided(&request, status.message()) => return (Outcome::Unknown, None),
        Err(status) => return (Outcome::Refused(Refusal::of(status.message())), None),
    };
    if matches!(&request, Request::Range(range) if range.serializable) && !entry.member.has_recovered() {
        // There is no leader. Such reads go on then, and what they show may be older than what the member showed before it stopped:
        // it is not compared with anything.
        let refusal = Refusal::Other("answered without a leader, right after a start".to_owned());
        return (Outcome::Refused(refusal), None);
    }
    if let Response::Range(range) = &answered.answer.response {
        tokio::time::sleep(READ_TIME_PER_KEY * range.kvs.len() as u32).await;
    }
    let applied = answered.entry.map(|(index, term)| Applied {
        index,
        term,
        command: (almadia_command::Entry::from(command_of(&request)).with_author(author)).encode_bytes(),
        revision: answered.answer.revision,
    });
    (Outcome::Done(answered.answer), applied)
}

/// Whether an error leaves open what became of the request.
fn is_undecided(request: &Request, text: &str) -> bool {
    let is_read = matches!(request, Request::Range(_) | Request::LeaseTimeToLive(_));
    let (_, timed_out) = ApiError::TimedOut.code_and_text();
    !is_read && text == timed_out
}

/// Proposes, as an administrator, an entry that no request of a client stands for.
pub(super) async fn propose(member: &Member, entry: almadia_command::Entry) -> Option<Applied> {
    let entry = entry.with_author(Author::client("admin", "", "").encode_bytes());
    let bytes = entry.encode_bytes();
    let applied = member.submit(entry, ClientId::new("admin", 0)).await.ok()?;
    Some(Applied {
        index: applied.index,
        term: applied.term,
        command: bytes,
        revision: applied.outcome.revision.0,
    })
}

/// The command that stands in the log for a request that writes.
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
