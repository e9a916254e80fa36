//! Tracks whether this member knows the cluster's authentication state.
//!
//! An empty store has authentication disabled, and an old one may have users that were deleted since. After its start,
//! a member therefore trusts its own users and roles only if one of these holds:
//!
//! - It has caught up with the leader.
//! - The leader has the same users and roles, or has authentication disabled.
//! - It has joined the cluster before and finds no leader, or leads but cannot commit. Recovery from a lost quorum
//!   needs its snapshot. Its log must have no unapplied entry that withdraws access.

use super::leader_auth::LeaderAuthCache;
use super::leader_check::AuthVersion;
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::{Member, ReadError};
use almadia_command::planted::Mutant;
use almadia_consensus::ClusterMember;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time without a leader after which a member falls back to its last known auth state.
const LEADERLESS_MIN: Duration = Duration::from_secs(2);

/// Maximum time that a request waits for the auth state. Clients commonly time out after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Maximum time to wait for the leader's [`AuthVersion`]. A leader of an earlier release never sends it.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Tracks whether a member that has not caught up may trust its local users and roles.
#[derive(Debug, Default)]
pub(crate) struct AuthState {
    /// Whether the auth state has matched the leader's. Never reset, because any later lag is ordinary follower lag.
    matched_leader: AtomicBool,
    is_isolated_with_data: AtomicBool,
    pub(super) leader_auth: LeaderAuthCache,
}

impl Member {
    /// Returns whether views that are loaded after this call may authorize requests.
    pub fn knows_auth_state(&self) -> bool {
        let state = &self.inner.auth_state;
        state.matched_leader.load(Ordering::Acquire)
            || self.has_recovered()
            || state.is_isolated_with_data.load(Ordering::Acquire) && !self.can_catch_up()
            || Mutant::JoiningMemberOpen.is_planted()
    }

    /// Waits up to a few seconds for [`Member::knows_auth_state`].
    ///
    /// # Errors
    /// [`ReadError::TimedOut`] if the member is still catching up; [`ReadError::NoLeader`] if it cannot.
    pub async fn wait_for_auth_state(&self) -> Result<(), ReadError> {
        let known = async {
            while !self.knows_auth_state() {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(WAIT_MAX, known)
            .await
            .map_err(|_| match self.has_leader() {
                true => ReadError::TimedOut,
                false => ReadError::NoLeader,
            })
    }

    /// Waits until this member has the leader's users and roles. Unlike a read barrier, it succeeds without a quorum,
    /// and on a member that lags only in other respects.
    ///
    /// # Errors
    /// The leader has newer users and roles, and this member does not apply them in time.
    pub async fn confirm_auth_state(&self) -> Result<(), ReadError> {
        match self.newer_leader_auth().await? {
            Some(newer) if newer.table.is_enabled() => self.read_barrier().await,
            _ => Ok(()),
        }
    }

    /// Returns whether the local auth state is no more permissive than the leader's, or `None` if there is no response.
    async fn matches_leader(&self) -> Option<bool> {
        let version = self.leader_auth_version().await?;
        Some(!version.is_enabled || version == AuthVersion::of(self.view().auth()))
    }

    pub(super) async fn leader_auth_version(&self) -> Option<AuthVersion> {
        let response = self.ask_leader(LeaderRequestKind::AuthVersion(true).into());
        match timeout(LEADER_TIMEOUT, response).await.ok()?.ok()?.kind? {
            LeaderResponseKind::AuthVersion(version) => Some(version),
            _ => None,
        }
    }

    /// Returns whether a newer state is available, either from another member that is the leader or from locally
    /// committed entries.
    fn can_catch_up(&self) -> bool {
        let leads = self.standing().borrow().leading;
        self.has_leader() && (!leads || self.view().applied().0 < self.committed())
    }

    fn has_applied_own_join(&self) -> bool {
        let applied = self.consensus().applied_membership();
        let mut members = applied.iter().flat_map(|applied| &applied.members);
        members.any(|member| member.id == self.id() && has_started(member))
    }

    /// Returns whether the log may have an unapplied entry that withdraws access, and logs the reason if so.
    async fn may_lack_restriction(&self) -> bool {
        let view = self.view();
        let found = self
            .inner
            .storage
            .find_restriction(view.applied().0, view.auth().is_enabled());
        match found.await {
            Ok(None) => return false,
            Ok(Some(index)) => tracing::warn!(
                %index,
                "the log has an unconfirmed change of authentication; rejecting requests that need a permission. \
                 Restore the quorum to confirm it"
            ),
            Err(error) => tracing::warn!(
                %error,
                "failed to read the unapplied log entries; rejecting requests that need a permission"
            ),
        }
        true
    }
}

/// Updates the [`AuthState`] from the member's start until it has matched the leader.
pub(crate) async fn track(member: Member) {
    let state = &member.inner.auth_state;
    let matched = async {
        let mut leader_seen_at = Instant::now();
        // The applied index at which the log was searched. Entries that this member appends itself are not acknowledged
        // before it commits them, and all others come from a leader.
        let mut checked_at = None;
        while !member.has_recovered() {
            let applied = member.view().applied().0;
            if member.can_catch_up() {
                state.is_isolated_with_data.store(false, Ordering::Release);
                if member.matches_leader().await == Some(true) {
                    return;
                }
                (leader_seen_at, checked_at) = (Instant::now(), None);
            } else if leader_seen_at.elapsed() >= LEADERLESS_MIN && checked_at != Some(applied) {
                checked_at = Some(applied);
                let is_trusted = member.has_applied_own_join() && !member.may_lack_restriction().await;
                state.is_isolated_with_data.store(is_trusted, Ordering::Release);
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        _ = member.ended() => {}
        () = matched => state.matched_leader.store(true, Ordering::Release),
    }
}

/// Returns whether the member has ever started. Being listed, after `member add` or a bootstrap that it missed, is not
/// enough, because authentication may be enabled between that entry and the member's first start.
fn has_started(member: &ClusterMember) -> bool {
    let info = &member.info;
    info.instance != 0 || !info.client_urls.is_empty() || member.votes && !info.voter_to_be
}
