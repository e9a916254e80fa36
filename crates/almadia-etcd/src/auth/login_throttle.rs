//! Slows down password guessing by limiting failed logins per user and per address.
//!
//! A throttled login is rejected without hashing. The failure table is bounded and evicts its oldest entries first.
//!
//! Only distinct passwords count as guesses. Retrying an outdated password reveals nothing, so such retries have a
//! separate limit and do not lock out other clients at the same address.

use crate::error::ApiError;
use almadia_metrics::Counter;
use almadia_pacing::TokenBucket;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Time window in which failures count towards the limits.
const WINDOW: Duration = Duration::from_secs(60);

/// Maximum number of tracked user names and addresses.
const REMEMBERED_MAX: usize = 16 * 1024;

/// Multiplier for the failure limit of one address across all users, because clients may share an address.
const PER_ADDRESS: u32 = 10;

/// Multiplier for the failure limit of one user across all addresses. A lower one would let any client lock the user
/// out.
const PER_USER: u32 = 100;

/// Tracks recent failed logins.
#[derive(Debug)]
pub(crate) struct LoginThrottle {
    /// Maximum failures per minute for one user from one address; 0 disables the limit.
    failures_max: u32,
    refused: Counter,
    recent: Mutex<BTreeMap<ThrottleKey, FailureCounter>>,
    fingerprint_key: OnceLock<hmac::Key>,
}

pub(crate) struct LoginAttempt<'a> {
    user: &'a str,
    address: Option<IpAddr>,
    /// Identifies repeated attempts from one address, which must have the same result.
    fingerprint: [u8; 16],
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ThrottleKey {
    Pair(String, Option<IpAddr>),
    Address(IpAddr),
    User(String),
    /// The fingerprint of a login that has failed.
    Repeated([u8; 16]),
}

/// A failure count that decays over time.
#[derive(Debug)]
struct FailureCounter {
    allowed: TokenBucket,
    since: Instant,
}

impl LoginThrottle {
    pub(crate) fn new(failures_max: u32, refused: Counter) -> Self {
        Self {
            failures_max,
            refused,
            recent: Mutex::default(),
            fingerprint_key: OnceLock::new(),
        }
    }

    /// Creates an attempt. `stored_hash` is part of its fingerprint, because a password change may make it valid.
    pub(crate) fn attempt<'a>(
        &self,
        user: &'a str,
        address: Option<IpAddr>,
        password: &str,
        stored_hash: &[u8],
    ) -> LoginAttempt<'a> {
        let generate = || hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        let key = self
            .fingerprint_key
            .get_or_init(|| generate().expect("the system has randomness"));
        let mut context = hmac::Context::with_key(key);
        let address_text = address.map(|address| address.to_string()).unwrap_or_default();
        for part in [
            user.as_bytes(),
            address_text.as_bytes(),
            password.as_bytes(),
            stored_hash,
        ] {
            context.update(&part.len().to_be_bytes());
            context.update(part);
        }
        let fingerprint = *context
            .sign()
            .as_ref()
            .first_chunk()
            .expect("SHA-256 has 32 bytes");
        LoginAttempt {
            user,
            address,
            fingerprint,
        }
    }

    /// Checks whether the attempt may proceed to password verification.
    ///
    /// # Errors
    /// Too many recent failures, or the password is known to be wrong.
    pub(crate) fn permit(&self, attempt: &LoginAttempt<'_>, now: Instant) -> Result<(), ApiError> {
        if self.failures_max == 0 {
            return Ok(());
        }
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_limits(&recent, attempt, now)?;
        if let Some(repeated) = recent.get_mut(&ThrottleKey::Repeated(attempt.fingerprint)) {
            repeated.add(self.failures_max, now);
            return Err(ApiError::AuthenticationFailed);
        }
        Ok(())
    }

    /// Returns the result of a verified attempt, and records it if it has failed.
    ///
    /// # Errors
    /// The password is wrong, or other attempts have reached a limit during its verification. The latter error hides
    /// whether the password was correct, so concurrent guesses reveal no more than sequential ones.
    pub(crate) fn finish(
        &self,
        attempt: &LoginAttempt<'_>,
        is_correct: bool,
        now: Instant,
    ) -> Result<(), ApiError> {
        let result = is_correct.then_some(()).ok_or(ApiError::AuthenticationFailed);
        if self.failures_max == 0 {
            return result;
        }
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_limits(&recent, attempt, now)?;
        // A login that was verified twice at the same time counts once.
        if is_correct || recent.contains_key(&ThrottleKey::Repeated(attempt.fingerprint)) {
            return result;
        }
        for (key, max) in self.keys(attempt) {
            if recent.len() >= REMEMBERED_MAX && !recent.contains_key(&key) {
                forget(&mut recent, now);
            }
            let failures = recent.entry(key).or_insert(FailureCounter {
                allowed: TokenBucket::full(WINDOW, now.into()),
                since: now,
            });
            failures.add(max, now);
        }
        result
    }

    fn check_limits(
        &self,
        recent: &BTreeMap<ThrottleKey, FailureCounter>,
        attempt: &LoginAttempt<'_>,
        now: Instant,
    ) -> Result<(), ApiError> {
        for (key, max) in self.keys(attempt) {
            if recent
                .get(&key)
                .is_some_and(|failures| !failures.allowed.has(WINDOW / max, now.into()))
            {
                self.refused.inc();
                return Err(ApiError::TooManyLogins);
            }
        }
        Ok(())
    }

    fn keys(&self, attempt: &LoginAttempt<'_>) -> impl Iterator<Item = (ThrottleKey, u32)> {
        // Long made-up names must not fill the memory.
        let user: String = attempt.user.chars().take(128).collect();
        let (address, max) = (attempt.address, self.failures_max);
        let by_address =
            address.map(|address| (ThrottleKey::Address(address), max.saturating_mul(PER_ADDRESS)));
        [
            (ThrottleKey::Pair(user.clone(), address), max),
            (ThrottleKey::Repeated(attempt.fingerprint), max),
            (ThrottleKey::User(user), max.saturating_mul(PER_USER)),
        ]
        .into_iter()
        .chain(by_address)
    }
}

impl FailureCounter {
    fn add(&mut self, max: u32, now: Instant) {
        self.allowed.take_up_to(WINDOW / max, now.into());
        self.since = now;
    }
}

/// Evicts failures older than a minute, or else the oldest quarter.
fn forget(recent: &mut BTreeMap<ThrottleKey, FailureCounter>, now: Instant) {
    let age = |failures: &FailureCounter| now.saturating_duration_since(failures.since);
    recent.retain(|_, failures| age(failures) < WINDOW);
    if recent.len() < REMEMBERED_MAX {
        return;
    }
    let mut ages: Vec<Duration> = recent.values().map(age).collect();
    ages.sort_unstable();
    let oldest = ages[ages.len() / 4 * 3];
    recent.retain(|_, failures| age(failures) < oldest);
    // The remaining entries have the same age, so any of them can be evicted.
    while recent.len() >= REMEMBERED_MAX {
        recent.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn throttle(failures_max: u32) -> LoginThrottle {
        LoginThrottle::new(failures_max, Metrics::default().bounds.logins_refused)
    }

    /// Returns a login with a password that was never tried.
    fn guess(user: &str, address: Option<IpAddr>) -> LoginAttempt<'_> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let fingerprint = u128::from(NEXT.fetch_add(1, Ordering::Relaxed)).to_be_bytes();
        LoginAttempt {
            user,
            address,
            fingerprint,
        }
    }

    fn fail(throttle: &LoginThrottle, user: &str, address: Option<IpAddr>, now: Instant) {
        assert!(throttle.finish(&guess(user, address), false, now).is_err());
    }

    /// Returns the number of wrong passwords that are checked before logins are throttled.
    fn wrong_until_refused(
        throttle: &LoginThrottle,
        user: &str,
        address: Option<IpAddr>,
        now: Instant,
    ) -> usize {
        (0..100_000)
            .find(|_| {
                let refused = throttle.permit(&guess(user, address), now).is_err();
                if !refused {
                    fail(throttle, user, address, now);
                }
                refused
            })
            .expect("there is an end")
    }

    #[test]
    fn throttles_guessing_without_affecting_other_clients() {
        let (throttle, start) = (throttle(10), Instant::now());
        let address = |last: u8| Some(IpAddr::from([10, 0, 0, last]));
        assert_eq!(wrong_until_refused(&throttle, "root", address(1), start), 10);
        assert!(
            throttle.permit(&guess("root", address(2)), start).is_ok(),
            "from elsewhere"
        );
        assert!(
            throttle.permit(&guess("ann", address(1)), start).is_ok(),
            "another user"
        );
        let later = start + Duration::from_secs(6);
        assert_eq!(
            wrong_until_refused(&throttle, "root", address(1), later),
            1,
            "one is forgiven"
        );
        let much_later = start + Duration::from_secs(120);
        assert_eq!(wrong_until_refused(&throttle, "root", address(1), much_later), 10);
        assert!(throttle.refused.get() > 2);
    }

    #[test]
    fn result_is_hidden_if_the_limit_was_reached_during_verification() {
        let (throttle, now) = (throttle(1), Instant::now());
        let attempts = [true, true, false, false, true].map(|is_correct| (guess("root", None), is_correct));
        for (attempt, _) in &attempts {
            throttle.permit(attempt, now).unwrap();
        }
        let results = attempts.map(|(attempt, is_correct)| throttle.finish(&attempt, is_correct, now));
        assert!(matches!(
            results,
            [
                Ok(()),
                Ok(()),
                Err(ApiError::AuthenticationFailed),
                Err(ApiError::TooManyLogins),
                Err(ApiError::TooManyLogins)
            ]
        ));
    }

    #[test]
    fn throttles_per_address_and_per_user() {
        let (throttle, start) = (throttle(10), Instant::now());
        let address = Some(IpAddr::from([10, 0, 0, 1]));
        let names = (0..1000).take_while(|name| {
            let name = format!("user{name}");
            fail(&throttle, &name, address, start);
            throttle.permit(&guess(&name, address), start).is_ok()
        });
        assert_eq!(names.count(), 99);
        let from = |number: u32| Some(IpAddr::from(number.to_be_bytes()));
        let addresses = (1000..10_000).take_while(|number| {
            fail(&throttle, "root", from(*number), start);
            throttle.permit(&guess("root", from(*number)), start).is_ok()
        });
        assert_eq!(addresses.count(), 999);
    }

    #[test]
    fn failure_table_is_bounded() {
        let (throttle, start) = (throttle(10), Instant::now());
        for number in 0..40_000u32 {
            let address = Some(IpAddr::from(number.to_be_bytes()));
            fail(&throttle, &number.to_string(), address, start);
        }
        assert!(throttle.recent.lock().unwrap().len() <= REMEMBERED_MAX);
        let off = super::tests::throttle(0);
        fail(&off, "root", None, start);
        assert!(off.recent.lock().unwrap().is_empty());
    }
}
