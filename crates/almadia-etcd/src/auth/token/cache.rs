//! Caches verified tokens, so that each use extends a token's lifetime, as in etcd.
//!
//! The cache is local to this member. After a restart, or when the cache is full, a token is valid until its encoded
//! expiry time. Every request still checks that the user exists.

use super::Claims;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

/// Maximum number of cached tokens. Further tokens are verified on every use and are not renewed.
pub(super) const SEEN_MAX: usize = 16 * 1024;

/// Minimum interval between sweeps for expired tokens while the cache is full.
const SWEEP_PAUSE_MS: u64 = 1000;

#[derive(Debug)]
struct CachedToken {
    claims: Arc<Claims>,
    until_ms: AtomicU64,
}

/// Cache of verified tokens that are in use.
#[derive(Default)]
pub(super) struct TokenCache {
    by_token: RwLock<BTreeMap<Box<str>, CachedToken>>,
    swept_ms: AtomicU64,
}

/// Implemented manually to keep tokens out of logs.
impl fmt::Debug for TokenCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TokenCache").finish_non_exhaustive()
    }
}

impl TokenCache {
    /// Extends the lifetime of a cached, unexpired token and returns its claims.
    pub(super) fn renew(&self, token: &str, now_ms: u64, ttl_ms: u64) -> Option<Arc<Claims>> {
        let by_token = self.by_token.read().expect("no panic holds it");
        let seen = by_token.get(token)?;
        if now_ms >= seen.until_ms.load(Ordering::Relaxed) {
            return None;
        }
        seen.until_ms
            .fetch_max(now_ms.saturating_add(ttl_ms), Ordering::Relaxed);
        Some(Arc::clone(&seen.claims))
    }

    pub(super) fn remember(&self, token: &str, claims: Arc<Claims>, now_ms: u64, ttl_ms: u64) {
        let until_ms = now_ms.saturating_add(ttl_ms);
        let mut by_token = self.by_token.write().expect("no panic holds it");
        if by_token.len() >= SEEN_MAX && now_ms >= self.swept_ms.load(Ordering::Relaxed) {
            self.swept_ms
                .store(now_ms.saturating_add(SWEEP_PAUSE_MS), Ordering::Relaxed);
            by_token.retain(|_, seen| now_ms < seen.until_ms.load(Ordering::Relaxed));
        }
        if by_token.len() < SEEN_MAX {
            let until_ms = AtomicU64::new(until_ms);
            by_token.insert(token.into(), CachedToken { claims, until_ms });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Arc<Claims> {
        Arc::new(Claims {
            user: "ann".to_owned(),
            revision: 1,
            until_ms: None,
        })
    }

    #[test]
    fn token_is_renewed_on_use_and_expires_otherwise() {
        let seen = TokenCache::default();
        seen.remember("t", claims(), 0, 10);
        for now in [9, 18, 27] {
            assert_eq!(seen.renew("t", now, 10), Some(claims()), "at {now}");
        }
        assert_eq!(seen.renew("t", 37, 10), None);
        assert_eq!(seen.renew("other", 0, 10), None);
    }

    /// A full cache evicts expired tokens. If there are none, new tokens are not cached.
    #[test]
    fn cache_is_bounded() {
        let seen = TokenCache::default();
        for number in 0..SEEN_MAX + 10 {
            seen.remember(&number.to_string(), claims(), 0, 10);
        }
        assert_eq!(seen.by_token.read().unwrap().len(), SEEN_MAX);
        seen.remember("late", claims(), 2000, 10);
        assert_eq!(seen.by_token.read().unwrap().len(), 1);
        assert!(seen.renew("late", 2001, 10).is_some());
    }
}
