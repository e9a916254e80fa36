//! Authorizes client requests, and provides store views only to authorized callers.
//!
//! [`authorize`] waits until the member knows the cluster's authentication state, and then checks the caller against
//! the view that it returns. Commands are not checked here: the store does that when it applies them.
//! `docs/internals/auth.md` has the rules.

pub(crate) mod auth_state;
mod leader_auth;
pub(crate) mod leader_check;
mod requirement;
pub(crate) mod unapplied;

pub use leader_auth::LeaderAuth;
pub use requirement::Requirement;

use crate::member::{Member, ReadError};
use almadia_command::Actor;
use almadia_store::{Refusal, RequiredPermission, View};
use std::ops::Deref;
use std::sync::Arc;

/// How recent the view that authorizes a request must be. Every level implies [`Freshness::Local`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// The member knows the cluster's authentication state, but may lag.
    Local,
    /// The leader's users and roles apply, if the leader responds. For requests that act on the member or
    /// read something other than the view, and that must work without a quorum.
    CurrentAuth,
    /// The view is at least as new as any that the member served before its restart.
    Serializable,
    /// The view includes every write acknowledged before the request.
    Linearizable,
}

/// The member operations that [`authorize`] depends on.
pub trait ViewSource: Sync {
    /// See [`Member::view`].
    fn view(&self) -> Arc<View>;
    /// See [`Member::knows_auth_state`].
    fn knows_auth_state(&self) -> bool;
    /// See [`Member::wait_for_auth_state`].
    fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    /// See [`Member::confirm_auth_state`].
    fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    /// See [`Member::newer_leader_auth`].
    fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send {
        async { self.confirm_auth_state().await.map(|()| None) }
    }
    /// See [`Member::recovered`].
    fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    /// See [`Member::read_barrier`].
    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
}

/// The token or the certificate of a request.
pub trait Credentials: Sync {
    /// The error that the client receives.
    type Error: From<Refusal> + From<ReadError> + Send;

    /// Returns the caller's user in `view`; `None` for an anonymous caller, and while authentication is disabled.
    ///
    /// # Errors
    /// The credentials are invalid in `view`.
    fn actor(&self, view: &View) -> Result<Option<Actor>, Self::Error>;

    /// Returns whether credentials that failed with `error` may be valid in a newer view.
    fn may_be_newer(_error: &Self::Error) -> bool {
        false
    }

    /// Checks that an earlier result of [`Credentials::actor`] is still trusted in `view`.
    ///
    /// # Errors
    /// The caller must authenticate again.
    fn check_still_trusted(&self, _actor: &Actor, _view: &View) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// Proves that a request was authorized. It holds no view, so a stream or a waiting request may keep it.
#[derive(Clone, Debug)]
pub struct Permit {
    actor: Option<Actor>,
}

/// A view in which the caller meets a [`Requirement`].
#[derive(Clone, Debug)]
pub struct AuthorizedView {
    view: Arc<View>,
    permit: Permit,
}

/// Returns a view of this freshness in which the caller meets `requirement`.
///
/// # Errors
/// The wait for the view times out, the credentials are invalid, or the caller lacks the permission.
pub async fn authorize<C: Credentials>(
    source: &impl ViewSource,
    credentials: &C,
    mut freshness: Freshness,
    requirement: Requirement<'_>,
) -> Result<AuthorizedView, C::Error> {
    loop {
        wait_until_fresh(source, freshness).await?;
        if freshness == Freshness::CurrentAuth
            && let Some(permit) = Box::pin(permit_if_lagging(source, credentials, requirement)).await?
        {
            let view = source.view();
            return Ok(AuthorizedView { view, permit });
        }
        let view = source.view();
        match credentials.actor(&view) {
            // Another member may have issued the token a moment ago.
            Err(error) if C::may_be_newer(&error) && freshness != Freshness::Linearizable => {
                freshness = Freshness::Linearizable;
            }
            actor => {
                let permit = Permit { actor: actor? };
                requirement.check(&view, permit.actor())?;
                return Ok(AuthorizedView { view, permit });
            }
        }
    }
}

/// Returns the current view without waiting, if the member knows that authentication is disabled.
pub fn authorize_if_open(source: &impl ViewSource) -> Option<AuthorizedView> {
    // In this order: a view from before the member knew may be the empty one.
    let view = source.knows_auth_state().then(|| source.view())?;
    let permit = Permit { actor: None };
    (!view.auth().is_enabled()).then_some(AuthorizedView { view, permit })
}

impl Permit {
    /// Returns the caller's user when the request was authorized; `None` if authentication was disabled.
    pub fn actor(&self) -> Option<&Actor> {
        self.actor.as_ref()
    }

    /// Returns the current view, if the caller meets `requirement` in it. The user need not authenticate again, so a
    /// stream outlives its token.
    ///
    /// # Errors
    /// The caller lacks the permission now.
    pub fn reauthorize<C: Credentials>(
        &self,
        source: &impl ViewSource,
        credentials: &C,
        requirement: Requirement<'_>,
    ) -> Result<AuthorizedView, C::Error> {
        let view = source.view();
        let actor = match &self.actor {
            Some(actor) => {
                credentials.check_still_trusted(actor, &view)?;
                let auth_revision = view.auth().revision();
                Some(Actor {
                    auth_revision,
                    ..actor.clone()
                })
            }
            // Authentication may have been enabled since.
            None => credentials.actor(&view)?,
        };
        requirement.check(&view, actor.as_ref())?;
        let permit = Self { actor };
        Ok(AuthorizedView { view, permit })
    }
}

impl AuthorizedView {
    /// Returns the proof of the authorization.
    pub fn permit(&self) -> &Permit {
        &self.permit
    }

    /// Releases the view, which must not be held across a long wait.
    pub fn into_permit(self) -> Permit {
        self.permit
    }
}

impl Deref for AuthorizedView {
    type Target = Arc<View>;

    fn deref(&self) -> &Arc<View> {
        &self.view
    }
}

/// Waits until the view meets `freshness`. Rarely used futures are boxed to keep the future of every read small.
async fn wait_until_fresh(source: &impl ViewSource, freshness: Freshness) -> Result<(), ReadError> {
    match freshness {
        Freshness::Linearizable => return source.read_barrier().await,
        Freshness::Serializable => source.recovered().await?,
        Freshness::Local | Freshness::CurrentAuth => {}
    }
    if !source.knows_auth_state() {
        Box::pin(source.wait_for_auth_state()).await?;
    }
    Ok(())
}

/// Authorizes a request with the leader's users and roles. Returns `None` if the member's own are current.
async fn permit_if_lagging<C: Credentials>(
    source: &impl ViewSource,
    credentials: &C,
    requirement: Requirement<'_>,
) -> Result<Option<Permit>, C::Error> {
    use RequiredPermission::{Root, User, WriteLease};
    let Requirement::Need(need @ (Root | User | WriteLease(_))) = requirement else {
        source.confirm_auth_state().await?;
        return Ok(None);
    };
    let Some(newer) = source.newer_leader_auth().await? else {
        return Ok(None);
    };
    newer.permit(credentials, need).await.map(Some)
}

impl ViewSource for Member {
    fn view(&self) -> Arc<View> {
        Self::view(self)
    }

    fn knows_auth_state(&self) -> bool {
        Self::knows_auth_state(self)
    }

    fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::wait_for_auth_state(self)
    }

    fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::confirm_auth_state(self)
    }

    fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send {
        Self::newer_leader_auth(self)
    }

    fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::recovered(self)
    }

    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::read_barrier(self)
    }
}
