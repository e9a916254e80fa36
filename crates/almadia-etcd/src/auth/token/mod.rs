//! Issues tokens at login and verifies them on later requests.
//!
//! A token contains the user name and the auth revision at which it was issued. The store checks its validity on each
//! request: changing the password or deleting the user invalidates all earlier tokens.

mod cache;
mod jwt;
#[cfg(test)]
mod jwt_tests;
mod keys;
mod secret;
mod simple;

pub use jwt::{Jwt, JwtError};
pub(crate) use secret::SECRET_USER;

use crate::error::ApiError;
use almadia_command::Actor;
use almadia_store::{AuthRefusal, AuthTable};
use cache::TokenCache;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Which tokens are issued and accepted (`--auth-token`).
#[derive(Clone, Debug)]
pub enum TokenKind {
    /// Signed by a secret that the cluster generates.
    Simple {
        /// The lifetime of an unused token (`--auth-token-ttl`).
        ttl: Duration,
    },
    /// JSON Web Tokens, signed by keys that an operator provides.
    Jwt(Jwt),
}

/// The content of a verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Claims {
    user: String,
    /// The auth revision at which the token was issued.
    revision: u64,
    /// Expiry time; `None` if the token never expires.
    until_ms: Option<u64>,
}

impl Claims {
    fn holds_at(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// Issues and verifies tokens.
#[derive(Debug)]
pub(crate) struct TokenProvider {
    kind: TokenKind,
    seen: TokenCache,
}

impl TokenProvider {
    pub(crate) fn new(kind: TokenKind) -> Self {
        Self {
            kind,
            seen: TokenCache::default(),
        }
    }

    /// Issues a token for a user, after `auth` has confirmed the password.
    pub(crate) fn issue(&self, auth: &AuthTable, user: &str, now_ms: u64) -> Result<String, ApiError> {
        let ttl = match &self.kind {
            TokenKind::Simple { ttl } => *ttl,
            TokenKind::Jwt(jwt) => jwt.ttl(),
        };
        let claims = Claims {
            user: user.to_owned(),
            revision: auth.revision(),
            until_ms: Some(now_ms.saturating_add(milliseconds(ttl))),
        };
        match &self.kind {
            TokenKind::Simple { .. } => Ok(simple::seal(&secret::signing_key(auth), &claims)),
            TokenKind::Jwt(jwt) => jwt.seal(&claims).ok_or(ApiError::VerifyOnly),
        }
    }

    /// Verifies a token against `auth` and returns its user.
    ///
    /// A simple token identifies the user at the current auth revision. A JWT identifies the user at its own revision,
    /// which the store may reject as outdated.
    ///
    /// # Errors
    /// [`ApiError::InvalidToken`]; [`AuthRefusal::OldRevision`] for a token that is newer than `auth`, and for a JWT
    /// issued before its user's last password change.
    pub(crate) fn verify(&self, auth: &AuthTable, token: &str, now_ms: u64) -> Result<Actor, ApiError> {
        match &self.kind {
            TokenKind::Simple { ttl } => self.verify_simple(auth, token, now_ms, milliseconds(*ttl)),
            TokenKind::Jwt(jwt) => verify_jwt(jwt, auth, token, now_ms),
        }
    }

    /// Returns whether a token verified at this auth revision is untrusted because the secret has since been rotated.
    pub(crate) fn is_distrusted(&self, auth: &AuthTable, revision: u64) -> bool {
        auth.is_enabled()
            && matches!(self.kind, TokenKind::Simple { .. })
            && secret::is_replaced_since(auth, revision)
    }

    fn verify_simple(
        &self,
        auth: &AuthTable,
        token: &str,
        now_ms: u64,
        ttl_ms: u64,
    ) -> Result<Actor, ApiError> {
        let seen = self.seen.renew(token, now_ms, ttl_ms);
        let is_new = seen.is_none();
        let open = || simple::open(&secret::signing_key(auth), token, now_ms).map(Arc::new);
        let claims = seen.or_else(open).ok_or(ApiError::InvalidToken)?;
        if claims.revision > auth.revision() {
            return Err(ApiError::Auth(AuthRefusal::OldRevision));
        }
        if !auth.honours(&claims.user, claims.revision) || secret::is_replaced_since(auth, claims.revision) {
            return Err(ApiError::InvalidToken);
        }
        let actor = Actor {
            user: claims.user.clone(),
            auth_revision: auth.revision(),
            internal: false,
        };
        if is_new {
            self.seen.remember(token, claims, now_ms, ttl_ms);
        }
        Ok(actor)
    }
}

fn verify_jwt(jwt: &Jwt, auth: &AuthTable, token: &str, now_ms: u64) -> Result<Actor, ApiError> {
    let claims = jwt.open(token, now_ms).ok_or(ApiError::InvalidToken)?;
    // etcd accepts old tokens of a user with a new password wherever it does not check the revision.
    let is_ended = auth.user(&claims.user).is_some() && !auth.honours(&claims.user, claims.revision);
    if is_ended || claims.revision > auth.revision() {
        return Err(ApiError::Auth(AuthRefusal::OldRevision));
    }
    Ok(Actor {
        user: claims.user,
        auth_revision: claims.revision,
        internal: false,
    })
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the wall-clock time. Token expiry uses it because members have no other common clock.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, milliseconds)
}
