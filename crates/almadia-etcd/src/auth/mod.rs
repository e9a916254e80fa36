//! Authenticates clients with passwords and tokens, and rate-limits failed logins.
//!
//! Passwords never leave this module. The store decides what users may do. Overview: `docs/internals/auth.md`.

pub(crate) mod base64;
mod login_throttle;
mod password;
mod root;
mod token;

pub use root::RootPassword;
pub use token::{Jwt, JwtError, TokenKind};

use crate::metrics::LimitMetrics;
use almadia_command::AuthEnable;
use login_throttle::LoginThrottle;
use password::PasswordHasher;
use std::time::Duration;
pub(crate) use token::{SECRET_USER, TokenProvider, now_ms};
use tonic::Status;

/// Length of the token signing secret, equal to the length of the MAC.
const TOKEN_SECRET_BYTES: usize = 32;

/// Authentication settings. The defaults match etcd's.
#[derive(Clone, Debug)]
pub struct AuthConfig {
    /// The type of tokens to issue and accept (`--auth-token`).
    pub tokens: TokenKind,
    /// The bcrypt cost for new hashes, from 4 to 31 (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
    /// Maximum failed logins per minute, user and address (`--max-failed-logins`); 0 disables the limit.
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
pub(crate) struct LoginState {
    pub(crate) tokens: TokenProvider,
    pub(crate) passwords: PasswordHasher,
    pub(crate) login_throttle: LoginThrottle,
}

impl LoginState {
    pub(crate) fn new(config: &AuthConfig, wait_max: Duration, metrics: &LimitMetrics) -> Self {
        Self {
            tokens: TokenProvider::new(config.tokens.clone()),
            passwords: PasswordHasher::new(config.bcrypt_cost, wait_max, metrics.clone()),
            login_throttle: LoginThrottle::new(config.failed_logins_max, metrics.logins_refused.clone()),
        }
    }
}

/// Generates a random token signing secret.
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
