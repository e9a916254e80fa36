//! Checks access on the leader, because a follower's auth state may be stale.

use super::{Credentials, ViewSource};
use almadia_command::{Actor, Author, Cause, ClusterVersion, LeaseId};
use almadia_consensus::Consensus;
use almadia_store::{AuthTable, RequiredPermission, View};
use bytes::Bytes;
use prost::Message;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time for the leader to apply its committed entries. On timeout it does not respond, and the follower
/// retries.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Maximum size of an auth table that is sent in one frame. A follower gets a larger one only through the log.
const TABLE_BYTES_MAX: usize = 4_000_000;

/// Identifies and orders auth states. The auth revision is insufficient, because enabling auth does not change it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct AuthVersion {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bool, tag = "2")]
    pub(super) is_enabled: bool,
}

impl AuthVersion {
    pub(crate) fn of(table: &AuthTable) -> Self {
        Self {
            revision: table.revision(),
            is_enabled: table.is_enabled(),
        }
    }
}

/// The leader's users and roles, unless they exceed [`TABLE_BYTES_MAX`].
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct EncodedAuthTable {
    #[prost(bytes = "bytes", optional, tag = "1")]
    table: Option<Bytes>,
}

/// Implemented manually to keep password hashes and the token secret out of logs.
impl fmt::Debug for EncodedAuthTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("EncodedAuthTable").finish_non_exhaustive()
    }
}

impl EncodedAuthTable {
    pub(crate) fn of(view: &View) -> Self {
        let table = Some(view.auth().to_bytes()).filter(|bytes| bytes.len() <= TABLE_BYTES_MAX);
        Self { table }
    }

    pub(super) fn into_table(self) -> Option<AuthTable> {
        AuthTable::from_bytes(self.table?).ok()
    }
}

/// A lease, and the authenticated user that wants to renew it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenewalCheck {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    #[prost(sfixed64, tag = "2")]
    pub(super) lease: i64,
}

impl RenewalCheck {
    pub(crate) fn passes(self, view: &View) -> bool {
        may_renew(view, self.user, LeaseId(self.lease))
    }
}

/// The user that a member has authenticated for a renewal, and the users and roles with which it did so.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RenewalCondition {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(message, required, tag = "2")]
    pub(super) auth: AuthVersion,
}

impl RenewalCondition {
    /// Whether the user's credentials are still valid in `view`, and allow the renewal there.
    pub(crate) fn holds(&self, view: &View, lease: LeaseId) -> bool {
        self.auth == AuthVersion::of(view.auth()) && may_renew(view, self.user.clone(), lease)
    }
}

/// Checks a renewal in this member's view, which may lag, and returns what the leader must confirm before it renews.
/// Returns `None` if the caller needs [`authorize`](super::authorize) instead.
pub fn renewal_condition(
    source: &impl ViewSource,
    credentials: &impl Credentials,
    lease: LeaseId,
) -> Option<RenewalCondition> {
    let view = source.knows_auth_state().then(|| source.view())?;
    let actor = credentials.actor(&view).ok()??;
    view.permits(Some(&actor), RequiredPermission::WriteLease(lease))
        .ok()?;
    (view.cluster_version() >= ClusterVersion::FOLLOWER_COMMIT).then(|| RenewalCondition {
        user: actor.user,
        auth: AuthVersion::of(view.auth()),
    })
}

fn may_renew(view: &View, user: String, lease: LeaseId) -> bool {
    let actor = Actor {
        user,
        auth_revision: view.auth().revision(),
        internal: false,
    };
    view.permits(Some(&actor), RequiredPermission::WriteLease(lease))
        .is_ok()
}

/// Returns a view that includes every entry committed before the call, or `None` if this member is not the leader.
pub(crate) async fn confirmed_view(consensus: &Consensus) -> Option<Arc<View>> {
    let index = consensus.read_index().await.ok()?;
    let applied = async {
        while consensus.view().applied().0 < index {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(APPLY_WAIT_MAX, applied).await.ok()?;
    Some(consensus.view())
}

/// Returns whether the encoded `author` of a forwarded request has the role `root`. The forwarding member has verified
/// the user's token or certificate; if it considered authentication disabled, the author has no user.
pub fn is_administrator(view: &View, author: &Bytes) -> bool {
    let Ok(author) = Author::decode(author.clone()) else {
        return false;
    };
    let internal = author.cause() != Cause::Request;
    let user = if author.user.is_empty() {
        author.certificate
    } else {
        author.user
    };
    let actor = Actor {
        user,
        auth_revision: view.auth().revision(),
        internal,
    };
    view.permits(Some(&actor), RequiredPermission::Root).is_ok()
}
