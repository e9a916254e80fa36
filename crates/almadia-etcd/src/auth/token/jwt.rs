//! Signs and checks JSON Web Tokens (RFC 7519) with etcd's claims.
//!
//! The claims are `username`, `revision` (the auth revision at issue time) and `exp`. With only a public key, tokens
//! can be verified but not issued. The configured signing method is always used, regardless of the token header.

use super::Claims;
use super::keys::JwtKeys;
use crate::auth::base64;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Maximum token length. Longer tokens are rejected without parsing.
const TOKEN_CHARACTERS_MAX: usize = 16 * 1024;

/// An error in the JWT key configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// The signing method is unknown.
    #[error(
        "sign-method must be one of HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512 and EdDSA"
    )]
    Method,
    /// No key was given, or an HS method has no private key.
    #[error("missing JWT key: HS methods require priv-key; other methods require priv-key, pub-key or both")]
    MissingKey,
    /// The key type does not match the signing method.
    #[error("{0} is not a PEM key for this sign-method")]
    Key(&'static str),
    /// The public key does not match the private key.
    #[error("pub-key does not match priv-key")]
    Mismatch,
}

/// The key, method and lifetime of JSON Web Tokens. Cheap to clone.
#[derive(Clone)]
pub struct Jwt {
    keys: Arc<JwtKeys>,
    ttl: Duration,
}

/// Implemented manually to keep keys out of logs.
impl fmt::Debug for Jwt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Jwt")
            .field("method", &self.keys.method())
            .field("signs", &self.keys.can_sign())
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

impl Jwt {
    /// Creates the configuration from a method name and the key files' contents (PEM, or the raw secret for HS).
    ///
    /// # Errors
    /// [`JwtError`] if the keys are invalid or do not match.
    pub fn new(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, JwtError> {
        let keys = Arc::new(JwtKeys::new(method, private, public)?);
        Ok(Self { keys, ttl })
    }

    /// Returns the lifetime of issued tokens.
    pub(super) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Signs claims; `None` with only a public key.
    pub(super) fn seal(&self, claims: &Claims) -> Option<String> {
        let header = json!({"alg": self.keys.method(), "typ": "JWT"});
        let mut body = json!({"username": claims.user, "revision": claims.revision});
        if let Some(until_ms) = claims.until_ms {
            // Other verifiers expect whole seconds. Round down so that the lifetime is never extended.
            body["exp"] = (until_ms / 1000).into();
        }
        let part = |value: &Value| base64::encode_url(value.to_string().as_bytes());
        let mut token = format!("{}.{}", part(&header), part(&body));
        let signature = self.keys.sign(token.as_bytes())?;
        token.push('.');
        token.push_str(&base64::encode_url(&signature));
        Some(token)
    }

    /// Returns the claims of a token, if it was signed with this key and method and is valid at `now_ms`.
    pub(super) fn open(&self, token: &str, now_ms: u64) -> Option<Claims> {
        if token.len() > TOKEN_CHARACTERS_MAX {
            return None;
        }
        let (message, signature) = token.rsplit_once('.')?;
        let (header, body) = message.split_once('.')?;
        let part = |text: &str| -> Option<Value> { serde_json::from_slice(&base64::decode_url(text)?).ok() };
        let header = part(header)?;
        // A recipient must understand the headers declared critical (RFC 7515, 4.1.11), and this one understands none.
        if header.get("alg")?.as_str()? != self.keys.method() || header.get("crit").is_some() {
            return None;
        }
        if !self
            .keys
            .verify(message.as_bytes(), &base64::decode_url(signature)?)
        {
            return None;
        }
        let body = part(body)?;
        let time = |name: &str| body.get(name).map(milliseconds);
        let until_ms = match time("exp") {
            Some(until) => Some(until?),
            None => None,
        };
        let claims = Claims {
            user: body.get("username")?.as_str()?.to_owned(),
            revision: whole(body.get("revision")?)?,
            until_ms,
        };
        let from_ms = time("nbf").unwrap_or(Some(0))?;
        (from_ms <= now_ms && claims.holds_at(now_ms)).then_some(claims)
    }
}

/// Converts a Unix time in seconds, possibly fractional, to milliseconds.
fn milliseconds(seconds: &Value) -> Option<u64> {
    if let Some(seconds) = seconds.as_u64() {
        return Some(seconds.saturating_mul(1000));
    }
    let seconds = seconds.as_f64().filter(|seconds| *seconds >= 0.0)?;
    Some((seconds * 1000.0) as u64)
}

/// Parses an integer, which other signers may encode as a float such as 7.0.
fn whole(value: &Value) -> Option<u64> {
    let float = || {
        value
            .as_f64()
            .filter(|number| *number >= 0.0)
            .map(|number| number as u64)
    };
    value.as_u64().or_else(float)
}
