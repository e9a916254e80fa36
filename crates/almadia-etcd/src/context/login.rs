//! Serves login and auth status requests, which require no permission.

use super::{Caller, ServiceContext};
use crate::auth::{draw_secret, now_ms};
use crate::backend::{ApiBackend, HealthProblem};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use almadia_command::{Actor, AuthChange, AuthChangeKind, Command, Kind};
use almadia_member::ClientId;
use almadia_store::{AuthRefusal, AuthTable};
use std::time::Instant;
use tonic::Status;

impl<B: ApiBackend> ServiceContext<B> {
    /// Returns whether auth is enabled. As in etcd 3.7, no login is required, but an invalid token is rejected.
    pub(crate) async fn auth_status(&self, caller: &Caller) -> Result<pb::AuthStatusResponse, ApiError> {
        self.read_barrier().await?;
        let view = self.backend.unchecked.view();
        self.actor(caller, &view)?;
        Ok(pb::AuthStatusResponse {
            header: Some(self.read_header(&view)),
            enabled: view.auth().is_enabled(),
            auth_revision: view.auth().revision(),
        })
    }

    /// Issues a token after checking the password against the latest state, so an outdated password is rejected.
    ///
    /// If the password changes during the check, the token is invalid from the start, because it carries the revision
    /// at which the password was correct.
    pub(crate) async fn log_in(
        &self,
        caller: &Caller,
        name: &str,
        password: String,
    ) -> Result<String, Status> {
        if !self.logs_in_without_quorum() {
            self.read_barrier().await?;
        }
        self.ensure_token_secret().await?;
        let auth = self.auth_table();
        if !auth.is_enabled() {
            return Err(ApiError::Auth(AuthRefusal::NotEnabled).into());
        }
        let throttle = &self.access.login_throttle;
        let user = auth.user(name);
        let hash = user.map(|user| user.password_hash().clone());
        let attempt = throttle.attempt(
            name,
            caller.address(),
            &password,
            hash.as_deref().unwrap_or_default(),
        );
        let permit = || throttle.permit(&attempt, Instant::now());
        permit()?;
        if user.is_some_and(|user| user.has_no_password()) {
            return Err(ApiError::NoPasswordUser.into());
        }
        let is_correct = self.access.passwords.verify(password, hash, permit).await?;
        throttle.finish(&attempt, is_correct, Instant::now())?;
        // Concurrent changes to other users must not invalidate a new JWT immediately.
        let now = self.auth_table();
        let is_same = now.is_enabled() && now.honours(name, auth.revision());
        let auth = if is_same { now } else { auth };
        Ok(self.access.tokens.issue(&auth, name, now_ms())?)
    }

    /// A member without its files never has a quorum again, and root must be able to save what it holds.
    pub(crate) fn logs_in_without_quorum(&self) -> bool {
        self.backend.health().problem == Some(HealthProblem::FilesLost)
            && self.backend.unchecked.knows_auth_state()
    }

    /// Proposes a token secret if there is none. Members restoring an etcd snapshot cannot agree on one without a log.
    async fn ensure_token_secret(&self) -> Result<(), Status> {
        while self.auth_table().lacks_secret() {
            let change = AuthChange {
                kind: Some(AuthChangeKind::FirstSecret(draw_secret()?)),
            };
            let command = Command {
                kind: Some(Kind::Auth(change)),
                actor: Some(Actor::internal()),
            };
            let applied = self
                .backend
                .unchecked
                .propose(command.into(), ClientId::default(), None)
                .await
                .map_err(ApiError::from)?;
            applied.outcome.result.map_err(ApiError::from)?;
        }
        Ok(())
    }

    /// Returns the auth table without holding a view, because a login may wait long for a CPU.
    fn auth_table(&self) -> AuthTable {
        self.backend.unchecked.view().auth().clone()
    }
}
