//! Hashes and verifies passwords with bcrypt on dedicated threads.
//!
//! Hashing uses at most half of the CPUs, and never the threads that apply commands or serve requests.

use crate::error::ApiError;
use crate::metrics::LimitMetrics;
use crate::slow::request_trace;
use almadia_metrics::Gauge;
use almadia_proto::password::PASSWORD_BYTES_MAX;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of queued hashing jobs; further ones are rejected immediately.
const WAITING_MAX: usize = 256;

/// Maximum queueing time for a password check, in request timeouts (etcd has no limit). It is enough for one CPU to
/// drain a full queue. A cancelled request frees its slot.
const TURNS: u32 = 8;

/// Maximum cost of a client-supplied hash, unless the configured cost is higher. A higher cost would keep a CPU busy
/// for minutes per login (for days at cost 31).
const FOREIGN_COST_MAX: u32 = 16;

/// The bcrypt prefix used by earlier releases. They also hashed an empty password in a password change, which must lock
/// the account. That hash is indistinguishable from one for a user created with an empty password, so both are
/// rejected. etcd and this release hash empty passwords with `$2a$`.
const EARLIER_VARIANT: &[u8] = b"$2b$";

/// Returns whether bcrypt treats the password as empty: it appends a zero byte and repeats the result.
fn is_blank(password: &str) -> bool {
    password.bytes().take(PASSWORD_BYTES_MAX).all(|byte| byte == 0)
}

/// Hashes and verifies passwords.
#[derive(Debug)]
pub(crate) struct PasswordHasher {
    cost: u32,
    /// Dummy hash that is checked for unknown users, so that timing does not reveal whether a user exists.
    decoy: Bytes,
    waiting: Semaphore,
    at_work: Arc<Semaphore>,
    metrics: LimitMetrics,
    /// Maximum queueing time, after which a request is rejected without being processed.
    wait_max: Duration,
}

impl PasswordHasher {
    /// Creates a hasher with a bcrypt `cost` from 4 to 31. Each increment doubles the work.
    pub(crate) fn new(cost: u32, wait_max: Duration, metrics: LimitMetrics) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
        Self {
            cost,
            decoy: format!("$2b${cost:02}${}", ".".repeat(53)).into(),
            waiting: Semaphore::new(WAITING_MAX),
            at_work: Arc::new(Semaphore::new((processors / 2).max(1))),
            metrics,
            wait_max: wait_max * TURNS,
        }
    }

    /// Hashes a new password.
    pub(crate) async fn hash(&self, password: String) -> Result<Bytes, ApiError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(ApiError::PasswordTooLong);
        }
        let cost = self.cost;
        let variant = if is_blank(&password) {
            bcrypt::Version::TwoA
        } else {
            bcrypt::Version::TwoB
        };
        let hash = self.work(|| Ok(()), move || bcrypt::hash_with_result(password, cost));
        let hash = request_trace::on_password(hash)
            .await?
            .expect("the cost has been checked and the system has randomness");
        Ok(hash.format_for_version(variant).into())
    }

    /// Returns whether the password matches the hash. Without a hash, returns false after the same delay. `permit` is
    /// called when the request leaves the queue, because other logins may have failed while it waited.
    pub(crate) async fn verify(
        &self,
        password: String,
        hash: Option<Bytes>,
        permit: impl FnOnce() -> Result<(), ApiError>,
    ) -> Result<bool, ApiError> {
        let cost_max = self.cost.max(FOREIGN_COST_MAX);
        let is_hash = |hash: &Bytes| {
            let parts = std::str::from_utf8(hash).ok().and_then(|text| text.parse().ok());
            parts.is_some_and(|parts: bcrypt::HashParts| parts.get_cost() <= cost_max)
        };
        let is_locked = |hash: &Bytes| is_blank(&password) && hash.starts_with(EARLIER_VARIANT);
        let hash = hash.filter(|hash| is_hash(hash) && !is_locked(hash));
        let decoy = hash.is_none();
        let hash = hash.unwrap_or_else(|| self.decoy.clone());
        let same = self.work(permit, move || {
            let hash = std::str::from_utf8(&hash).expect("a hash is text");
            bcrypt::verify(password, hash).unwrap_or(false)
        });
        Ok(request_trace::on_password(same).await? && !decoy)
    }

    async fn work<T: Send + 'static>(
        &self,
        permit: impl FnOnce() -> Result<(), ApiError>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let _place = self.waiting.try_acquire().map_err(|_| {
            self.metrics.passwords_refused.inc();
            ApiError::TooManyRequests
        })?;
        let _counted = JobGuard::new(&self.metrics.passwords);
        let slot = tokio::time::timeout(self.wait_max, Arc::clone(&self.at_work).acquire_owned());
        let slot = slot
            .await
            .map_err(|_| ApiError::TooManyRequests)?
            .expect("the semaphore is never closed");
        permit()?;
        let done = tokio::task::spawn_blocking(move || {
            let done = work();
            drop(slot);
            done
        });
        // The task is cancelled only when the runtime shuts down.
        request_trace::hashing(done).await.map_err(|_| ApiError::Stopped)
    }
}

/// Guard that counts a job as in progress until it is dropped, even if the request is cancelled.
struct JobGuard<'a>(&'a Gauge);

impl<'a> JobGuard<'a> {
    fn new(gauge: &'a Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for JobGuard<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    fn passwords() -> PasswordHasher {
        PasswordHasher::new(4, Duration::from_secs(60), Metrics::default().bounds)
    }

    #[tokio::test]
    async fn verifies_own_and_externally_generated_hashes() {
        let passwords = passwords();
        for password in ["", "secret", "ünïcödé", &"x".repeat(72)] {
            let hash = passwords.hash(password.to_owned()).await.unwrap();
            assert!(hash.starts_with(if password.is_empty() {
                b"$2a$04$"
            } else {
                b"$2b$04$"
            }));
            let is = async |password: &str| {
                passwords
                    .verify(password.to_owned(), Some(hash.clone()), || Ok(()))
                    .await
                    .unwrap()
            };
            assert!(is(password).await, "{password}");
            assert!(!is(&format!("a{password}")).await, "{password}");
        }
        // From the test vectors of crypt_blowfish.
        let other = Bytes::from_static(b"$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW");
        for (password, expected) in [("U*U", true), ("U*V", false)] {
            let same = passwords
                .verify(password.to_owned(), Some(other.clone()), || Ok(()))
                .await
                .unwrap();
            assert_eq!(same, expected);
        }
    }

    /// An empty password stored by an earlier release must not authenticate, in any form that bcrypt treats as empty.
    #[tokio::test]
    async fn legacy_empty_password_locks_account() {
        let stored = bcrypt::hash("", 4).unwrap();
        for password in ["", "\0", &format!("{}x", "\0".repeat(72))] {
            assert!(bcrypt::verify(password, &stored).unwrap(), "{password:?}");
            let hash = Some(stored.clone().into());
            let is_right = passwords().verify(password.to_owned(), hash, || Ok(())).await;
            assert_eq!(is_right, Ok(false), "{password:?}");
        }
    }

    /// A hash whose verification would take days.
    const DEAR: &str = "$2a$31$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

    #[tokio::test]
    async fn invalid_hashes_never_match() {
        for hash in [
            None,
            Some(""),
            Some("x"),
            Some("$2b$99$"),
            Some("\u{0}"),
            Some(DEAR),
        ] {
            let hash = hash.map(|hash| Bytes::from_static(hash.as_bytes()));
            for password in ["", "x"] {
                let let_in = passwords()
                    .verify(password.to_owned(), hash.clone(), || Ok(()))
                    .await
                    .unwrap();
                assert!(!let_in, "{password:?} for {hash:?}");
            }
        }
        let decoy = passwords().decoy;
        assert!(
            std::str::from_utf8(&decoy)
                .unwrap()
                .parse::<bcrypt::HashParts>()
                .is_ok()
        );
    }

    #[tokio::test]
    async fn rejects_overlong_password() {
        let refused = passwords().hash("x".repeat(73)).await;
        assert_eq!(refused, Err(ApiError::PasswordTooLong));
    }

    /// Uses a single-threaded runtime. Logins are rejected immediately if the queue is full, and those that time out in
    /// the queue are rejected rather than reported with an unknown outcome.
    #[tokio::test(start_paused = true)]
    async fn hashing_does_not_block_requests() {
        let passwords = Arc::new(passwords());
        let slots = passwords.at_work.available_permits();
        let all = Arc::clone(&passwords.at_work)
            .acquire_many_owned(slots as u32)
            .await
            .unwrap();
        let ask = || {
            let passwords = Arc::clone(&passwords);
            tokio::spawn(async move { passwords.hash("x".to_owned()).await })
        };
        let waiting: Vec<_> = (0..WAITING_MAX).map(|_| ask()).collect();
        while passwords.waiting.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(ask().await.unwrap(), Err(ApiError::TooManyRequests));
        let metrics = &passwords.metrics;
        assert_eq!(metrics.passwords.get(), WAITING_MAX as u64);
        assert_eq!(metrics.passwords_refused.get(), 1);
        for asked in waiting {
            assert_eq!(asked.await.unwrap(), Err(ApiError::TooManyRequests));
        }
        drop(all);
        assert!(ask().await.unwrap().is_ok());
        assert_eq!(passwords.at_work.available_permits(), slots);
        assert_eq!(metrics.passwords.get(), 0);
    }
}
