//! Authorizes requests on a lagging member with a copy of the leader's users and roles.
//!
//! Otherwise any change of users would make lease renewals wait for this member's disk.

use super::auth_state::LEADER_TIMEOUT;
use super::leader_check::{AuthVersion, RenewalCheck, RenewalCondition};
use super::{Credentials, Permit};
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::{Member, ReadError};
use almadia_store::{AuthRefusal, AuthTable, Refusal, RequiredPermission};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

/// Time to wait for a read barrier before querying the leader. The barrier usually completes first.
const BARRIER_HEAD_START: Duration = Duration::from_millis(50);

/// The leader's users and roles, on a member that lags.
#[non_exhaustive]
pub struct LeaderAuth {
    member: Member,
    pub(super) table: AuthTable,
}

/// The newest table that was fetched from a leader.
#[derive(Debug)]
pub(super) struct LeaderAuthCache {
    table: watch::Sender<AuthTable>,
    /// Allows one fetch at a time. The other requests wait for its result.
    fetching: Semaphore,
}

impl Default for LeaderAuthCache {
    fn default() -> Self {
        Self {
            table: watch::Sender::new(AuthTable::default()),
            fetching: Semaphore::new(1),
        }
    }
}

impl Member {
    /// Returns the leader's users and roles if this member lags. Unlike [`Member::confirm_auth_state`], it does not
    /// wait until the member has applied them.
    ///
    /// # Errors
    /// The leader has newer users and roles but does not send them, and this member does not apply them in time.
    pub async fn newer_leader_auth(&self) -> Result<Option<LeaderAuth>, ReadError> {
        let mut confirmed = None;
        if self.has_leader() {
            let refreshed = async {
                sleep(BARRIER_HEAD_START).await;
                confirmed = self.leader_auth_version().await;
                match confirmed {
                    Some(version) => self.fetch_leader_auth(version).await,
                    None => true,
                }
            };
            let is_refreshed = tokio::select! {
                biased;
                Ok(()) = self.read_barrier() => return Ok(None),
                is_refreshed = refreshed => is_refreshed,
            };
            if !is_refreshed {
                return self.read_barrier().await.map(|()| None);
            }
        }
        let (view, fetched) = (
            self.view(),
            self.inner.auth_state.leader_auth.table.borrow().clone(),
        );
        let table = match AuthVersion::of(view.auth()) {
            // Also without a leader, so that a known revocation stays in force.
            own if own < AuthVersion::of(&fetched) => fetched,
            // The users are current, but the keys of a lease may not be.
            own if confirmed == Some(own) => view.auth().clone(),
            _ => return Ok(None),
        };
        let member = self.clone();
        Ok(Some(LeaderAuth { member, table }))
    }

    /// Whether a leader has sent newer users and roles than `condition` is based on. They apply even without a leader.
    pub(crate) fn is_outdated(&self, condition: &RenewalCondition) -> bool {
        AuthVersion::of(&self.inner.auth_state.leader_auth.table.borrow()) > condition.auth
    }

    /// Returns whether this member's table, or the fetched one, is now no more permissive than `version`.
    async fn fetch_leader_auth(&self, version: AuthVersion) -> bool {
        let cache = &self.inner.auth_state.leader_auth;
        let fetch = async {
            let _fetching = cache.fetching.acquire().await;
            if AuthVersion::of(&cache.table.borrow()) < version {
                let response = self.ask_leader(LeaderRequestKind::AuthTable(true).into()).await;
                let LeaderResponseKind::AuthTable(encoded) = response.ok()?.kind? else {
                    return None;
                };
                cache.table.send_replace(encoded.into_table()?);
            }
            Some(())
        };
        let is_applied = AuthVersion::of(self.view().auth()) == version;
        is_applied || timeout(LEADER_TIMEOUT, fetch).await == Ok(Some(())) || !version.is_enabled
    }

    /// Asks the leader, because this member may not know all keys of the lease. A leader of an earlier release does not
    /// respond, so the member also tries to catch up.
    async fn may_renew(&self, check: RenewalCheck) -> Result<bool, ReadError> {
        let response = self.ask_leader(LeaderRequestKind::MayRenew(check.clone()).into());
        tokio::select! {
            biased;
            response = response => match response.ok().and_then(|response| response.kind) {
                Some(LeaderResponseKind::MayRenew(is_permitted)) => Ok(is_permitted),
                _ => Err(ReadError::TimedOut),
            },
            Ok(()) = self.read_barrier() => Ok(check.passes(&self.view())),
        }
    }
}

impl LeaderAuth {
    pub(super) async fn permit<C: Credentials>(
        self,
        credentials: &C,
        need: RequiredPermission<'_>,
    ) -> Result<Permit, C::Error> {
        let actor = {
            let view = self.member.view().with_auth(self.table);
            let actor = credentials.actor(&view)?;
            view.permits(actor.as_ref(), need)?;
            actor
        };
        if let (RequiredPermission::WriteLease(lease), Some(actor)) = (need, &actor) {
            let (user, lease) = (actor.user.clone(), lease.0);
            if !self.member.may_renew(RenewalCheck { user, lease }).await? {
                return Err(Refusal::Auth(AuthRefusal::PermissionDenied).into());
            }
        }
        Ok(Permit { actor })
    }
}
