//! Checks access on the leader, because a follower's auth state may be stale.

use almadia_command::{Actor, Author, Cause};
use almadia_consensus::Consensus;
use almadia_store::{RequiredPermission, View};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time for the leader to apply its committed entries. On timeout it does not respond, and the follower
/// retries.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Identifies an auth state. The auth revision alone is insufficient, because enabling auth does not change it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AuthVersion {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bool, tag = "2")]
    pub(super) is_enabled: bool,
}

impl AuthVersion {
    pub(crate) fn of(view: &View) -> Self {
        Self {
            revision: view.auth().revision(),
            is_enabled: view.auth().is_enabled(),
        }
    }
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
pub(crate) fn is_administrator(view: &View, author: &Bytes) -> bool {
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
