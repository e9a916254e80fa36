//! Checks identities: passwords, tokens, and how often a login may fail.
//!
//! Passwords never leave this module. The store decides what users may do. Overview: `docs/internals/auth.md`.

pub(crate) mod base64;
mod login_throttle;
mod password;
mod root;
mod token;

pub use root::RootPassword;
pub use token::{Jwt, JwtError, TokenKind};

use crate::metrics::Bounds;
use almadia_command::AuthEnable;
use login_throttle::LoginThrottle;
use password::Passwords;
use std::time::Duration;
pub(crate) use token::{SECRET_USER, Tokens, now_ms};
use tonic::Status;

/// Bytes of the secret that tokens are signed with, as long as the code it makes.
const TOKEN_SECRET_BYTES: usize = 32;

/// Settings of logins. Defaults are etcd's.
#[derive(Clone, Debug)]
pub struct AuthConfig {
    /// Which tokens are given out and taken (`--auth-token`).
    pub tokens: TokenKind,
    /// bcrypt's cost of new hashes, from 4 to 31 (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
    /// Wrong passwords of one user from one address in a minute (`--max-failed-logins`); 0 is no bound.
    pub failed_logins_max: u32,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            tokens: TokenKind::Simple {
                ttl: Duration::from_secs(300),
            },
            bcrypt_cost: 10,
            failed_logins_max: 10,
        }
    }
}

/// Login state that all connections share.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) tokens: Tokens,
    pub(crate) passwords: Passwords,
    pub(crate) login_throttle: LoginThrottle,
}

impl Access {
    pub(crate) fn new(config: &AuthConfig, wait_max: Duration, metrics: &Bounds) -> Self {
        Self {
            tokens: Tokens::new(config.tokens.clone()),
            passwords: Passwords::new(config.bcrypt_cost, wait_max, metrics.clone()),
            login_throttle: LoginThrottle::new(config.failed_logins_max, metrics.logins_refused.clone()),
        }
    }
}

/// Draws the secret that signs tokens.
pub(crate) fn draw_secret() -> Result<AuthEnable, Status> {
    let mut secret = vec![0; TOKEN_SECRET_BYTES];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| {
        Status::internal(
            "failed to generate the token secret: the system random number generator is unavailable",
        )
    })?;
    Ok(AuthEnable {
        token_secret: secret.into(),
    })
}
