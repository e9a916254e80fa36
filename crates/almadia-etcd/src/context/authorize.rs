//! Authorizes requests through [`almadia_member::access`] and returns views and permits to handlers.

use super::{Caller, ServiceContext};
use crate::backend::{ApiBackend, FaultSwitch, IsolatedPeers, ReadError};
use crate::error::ApiError;
use crate::slow::{SlowLog, request_trace};
use crate::usage::RecentRequests;
use almadia_command::{Actor, LeaseId};
use almadia_member::access::{
    self, AuthorizedView, Credentials, Freshness, LeaderAuth, Permit, Requirement, ViewSource,
};
use almadia_member::internal::renewal_condition;
use almadia_store::{AuthRefusal, RequiredPermission, View};
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Maximum time that a queued request holds its view. After that, it continues with a newer view.
const VIEW_HOLD_MAX: Duration = Duration::from_secs(1);

/// Proves that the caller has the role `root`, or that authentication is disabled.
#[derive(Clone, Debug)]
pub(crate) struct RootPermit {
    permit: Permit,
    author: Bytes,
}

impl RootPermit {
    fn new(caller: &Caller, view: AuthorizedView) -> Self {
        let permit = view.into_permit();
        let author = caller.principal(permit.actor()).author.clone();
        Self { permit, author }
    }

    pub(crate) fn permit(&self) -> &Permit {
        &self.permit
    }

    /// Returns the encoded author, which the leader checks again.
    pub(super) fn author(&self) -> Bytes {
        self.author.clone()
    }
}

impl<B: ApiBackend> ServiceContext<B> {
    /// See [`access::authorize`].
    pub(crate) async fn authorize<'a>(
        &self,
        caller: &Caller,
        freshness: Freshness,
        requirement: impl Into<Requirement<'a>>,
    ) -> Result<AuthorizedView, ApiError> {
        access::authorize(
            &TracedSource(self),
            &CallerCredentials(self, caller),
            freshness,
            requirement.into(),
        )
        .await
    }

    /// Authorizes a request that reads nothing from the view.
    pub(crate) async fn permit(
        &self,
        caller: &Caller,
        freshness: Freshness,
        need: RequiredPermission<'_>,
    ) -> Result<Permit, ApiError> {
        Ok(self.authorize(caller, freshness, need).await?.into_permit())
    }

    /// Authorizes an administrative request.
    pub(crate) async fn root_permit(
        &self,
        caller: &Caller,
        freshness: Freshness,
    ) -> Result<RootPermit, ApiError> {
        Ok(RootPermit::new(
            caller,
            self.authorize(caller, freshness, RequiredPermission::Root)
                .await?,
        ))
    }

    /// See [`access::authorize_if_open`].
    pub(crate) fn authorize_if_open(&self) -> Option<AuthorizedView> {
        access::authorize_if_open(&TracedSource(self))
    }

    /// Renews a lease if both this member and the leader find that the caller may. `None` decides nothing.
    pub(crate) async fn renew_if_permitted(
        &self,
        caller: &Caller,
        lease: LeaseId,
    ) -> Result<Option<i64>, ApiError> {
        match renewal_condition(&TracedSource(self), &CallerCredentials(self, caller), lease) {
            Some(condition) => Ok(self
                .backend
                .unchecked
                .keep_lease_alive_if(lease, condition)
                .await?),
            None => Ok(None),
        }
    }

    /// See [`Permit::reauthorize`].
    pub(crate) fn reauthorize<'a>(
        &self,
        caller: &Caller,
        permit: &Permit,
        requirement: impl Into<Requirement<'a>>,
    ) -> Result<AuthorizedView, ApiError> {
        permit.reauthorize(
            &TracedSource(self),
            &CallerCredentials(self, caller),
            requirement.into(),
        )
    }

    /// Checks that the caller of an authorized request currently has the `root` role.
    pub(crate) fn reauthorize_root(&self, caller: &Caller, permit: &Permit) -> Result<RootPermit, ApiError> {
        Ok(RootPermit::new(
            caller,
            self.reauthorize(caller, permit, RequiredPermission::Root)?,
        ))
    }

    /// Awaits a future that other clients can delay indefinitely. Returns its result with `view` or, after
    /// [`VIEW_HOLD_MAX`], with a newer view that meets the same requirement.
    pub(crate) async fn wait_with_view<T>(
        &self,
        caller: &Caller,
        view: AuthorizedView,
        requirement: Requirement<'_>,
        wait: impl Future<Output = T>,
    ) -> Result<(T, AuthorizedView), ApiError> {
        let mut wait = pin!(wait);
        if let Ok(result) = tokio::time::timeout(VIEW_HOLD_MAX, &mut wait).await {
            return Ok((result, view));
        }
        let permit = view.into_permit();
        let result = wait.await;
        Ok((result, self.reauthorize(caller, &permit, requirement)?))
    }

    pub(crate) fn slow_log(&self, _: &RootPermit) -> &SlowLog {
        &self.slow
    }

    pub(crate) fn recent_requests(&self, _: &RootPermit) -> &RecentRequests {
        &self.recent
    }

    /// Returns the fault injector, if fault injection is enabled.
    pub(crate) fn fault_switch(&self, _: &RootPermit) -> Option<&dyn FaultSwitch> {
        self.faults.as_deref()
    }

    /// Returns the peers that the member is isolated from; `None` unless fault injection is enabled.
    pub(crate) fn cut_off(&self) -> Option<IsolatedPeers> {
        self.faults.as_deref().map(FaultSwitch::cut_off)
    }
}

/// Converts etcd's `serializable` flag to a freshness requirement.
pub(crate) fn read_freshness(serializable: bool) -> Freshness {
    match serializable {
        true => Freshness::Serializable,
        false => Freshness::Linearizable,
    }
}

/// Wraps the member and records wait times in the request's trace.
struct TracedSource<'a, B>(&'a ServiceContext<B>);

impl<B: ApiBackend> ViewSource for TracedSource<'_, B> {
    fn view(&self) -> Arc<View> {
        self.0.backend.unchecked.view()
    }

    fn knows_auth_state(&self) -> bool {
        self.0.backend.unchecked.knows_auth_state()
    }

    async fn wait_for_auth_state(&self) -> Result<(), ReadError> {
        request_trace::queued(pin!(self.0.backend.unchecked.wait_for_auth_state())).await
    }

    async fn confirm_auth_state(&self) -> Result<(), ReadError> {
        request_trace::on_leader(self.0.backend.unchecked.confirm_auth_state()).await
    }

    async fn newer_leader_auth(&self) -> Result<Option<LeaderAuth>, ReadError> {
        request_trace::on_leader(self.0.backend.unchecked.newer_leader_auth()).await
    }

    async fn recovered(&self) -> Result<(), ReadError> {
        request_trace::queued(pin!(self.0.backend.unchecked.recovered())).await
    }

    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        self.0.traced_read_barrier()
    }
}

struct CallerCredentials<'a, B>(&'a ServiceContext<B>, &'a Caller);

impl<B: ApiBackend> Credentials for CallerCredentials<'_, B> {
    type Error = ApiError;

    fn actor(&self, view: &View) -> Result<Option<Actor>, ApiError> {
        self.0.actor(self.1, view)
    }

    fn check_still_trusted(&self, actor: &Actor, view: &View) -> Result<(), ApiError> {
        let Self(shared, caller) = self;
        if caller.has_token()
            && shared
                .access
                .tokens
                .is_distrusted(view.auth(), actor.auth_revision)
        {
            return Err(ApiError::InvalidToken);
        }
        Ok(())
    }

    fn may_be_newer(error: &ApiError) -> bool {
        *error == ApiError::Auth(AuthRefusal::OldRevision)
    }
}
