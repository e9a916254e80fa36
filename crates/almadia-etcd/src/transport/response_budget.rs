//! Shares a memory budget among all large responses.
//!
//! Large responses queue for it, small ones bypass it. A response costs what it holds beside the store until its client
//! has read it: references to its records, and the evicted ones themselves. Very large ones are built off the request threads, so that small requests do
//! not wait behind them.

use crate::error::ApiError;
use crate::metrics::Bounds;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Responses of up to this many keys need no permit: a client may have as many as requests, and each holds no more than
/// one chunk ([`crate::transport::chunked_body`]).
pub(crate) const SMALL_KEYS_MAX: u64 = 2 * 1024;

/// The same for the bytes of records that a response loads from disk.
const SMALL_LOAD_BYTES_MAX: u64 = 32 * 1024;

/// Responses of up to this many keys are built at once.
const QUICK_KEYS_MAX: u64 = 16 * 1024;

/// Bytes for a reference to a record, with the spare capacity of a growing list.
const KEY_BYTES: u64 = 16;

/// A permit's worth.
const UNIT_BYTES: u64 = 1024;

/// Answers that may wait for their turn; more are refused.
const WAITING_MAX: usize = 4096;

/// The budget of all large responses.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    units: u32,
    free: Arc<Semaphore>,
    /// The same again for responses that are buffered as text. Apart, since they hold a permit of the other while they
    /// wait for this.
    texts: Arc<Semaphore>,
    waiting: Semaphore,
    /// Limits how many large responses are built at the same time.
    building: Arc<Semaphore>,
    metrics: Bounds,
}

/// A part of the budget, until it is dropped.
#[derive(Debug)]
pub(crate) struct ResponsePermit {
    _permit: OwnedSemaphorePermit,
    metrics: Bounds,
}

impl ResponseBudget {
    pub(crate) fn new(bytes_max: usize, metrics: Bounds) -> Self {
        let units = u32::try_from(bytes_max as u64 / UNIT_BYTES)
            .unwrap_or(u32::MAX >> 4)
            .max(1);
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
        Self {
            units,
            free: Arc::new(Semaphore::new(units as usize)),
            texts: Arc::new(Semaphore::new(units as usize)),
            waiting: Semaphore::new(WAITING_MAX),
            building: Arc::new(Semaphore::new((processors / 2).max(1))),
            metrics,
        }
    }

    /// Keys that all large responses may hold together.
    pub(crate) fn keys_max(&self) -> u64 {
        u64::from(self.units) * UNIT_BYTES / KEY_BYTES
    }

    /// A permit for a response of this many keys, if it is a large one; waits for its turn. One that exceeds the whole
    /// budget gets all of it.
    ///
    /// # Errors
    /// Too many wait.
    pub(crate) async fn acquire(&self, keys: u64) -> Result<Option<ResponsePermit>, ApiError> {
        self.acquire_loading(keys, 0).await
    }

    /// The same for a response that also loads this many bytes of evicted records.
    pub(crate) async fn acquire_loading(
        &self,
        keys: u64,
        loaded_bytes: u64,
    ) -> Result<Option<ResponsePermit>, ApiError> {
        if keys <= SMALL_KEYS_MAX && loaded_bytes <= SMALL_LOAD_BYTES_MAX {
            return Ok(None);
        }
        let _place = self.waiting.try_acquire().map_err(|_| {
            self.metrics.answers_refused.inc();
            ApiError::TooManyRequests
        })?;
        let permit = self.take(
            &self.free,
            keys.saturating_mul(KEY_BYTES).saturating_add(loaded_bytes),
        );
        Ok(Some(permit.await?))
    }

    /// A permit for a response that is buffered whole, as JSON is, with this many bytes; waits for its turn. One that
    /// exceeds the whole budget gets all of it.
    pub(crate) async fn acquire_for_text(&self, bytes: u64) -> Result<ResponsePermit, ApiError> {
        self.take(&self.texts, bytes).await
    }

    async fn take(&self, from: &Arc<Semaphore>, bytes: u64) -> Result<ResponsePermit, ApiError> {
        let wanted = (bytes / UNIT_BYTES).min(self.units.into());
        let wanted = u32::try_from(wanted).unwrap_or(self.units).max(1);
        self.metrics.answers_waiting.inc();
        let waited = Waiting(&self.metrics);
        let permit = from.clone().acquire_many_owned(wanted).await;
        drop(waited);
        self.metrics.answers_large.inc();
        Ok(ResponsePermit {
            _permit: permit.expect("the semaphore is never closed"),
            metrics: self.metrics.clone(),
        })
    }

    /// Builds a response of this many keys; a large one off the request threads, a few at a time.
    pub(crate) async fn build<T: Send + 'static>(
        &self,
        keys: u64,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        if keys <= QUICK_KEYS_MAX {
            return Ok(build());
        }
        let slot = self.building.clone().acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");
        let built = tokio::task::spawn_blocking(move || {
            let built = build();
            drop(slot);
            built
        });
        // Only a runtime that goes down gives the work up.
        built.await.map_err(|_| ApiError::Stopped)
    }
}

/// Counts as waiting until it is dropped.
struct Waiting<'a>(&'a Bounds);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.answers_waiting.dec();
    }
}

impl Drop for ResponsePermit {
    fn drop(&mut self) {
        self.metrics.answers_large.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    /// A large response waits until there is room; one that is cancelled while it waits leaves nothing behind.
    #[tokio::test]
    async fn large_answers_take_turns() {
        let budget = Arc::new(ResponseBudget::new(1024 * 1024, Metrics::default().bounds));
        let all = budget.acquire(u64::MAX).await.unwrap();
        let second = {
            let budget = budget.clone();
            tokio::spawn(async move { budget.acquire(SMALL_KEYS_MAX + 1).await })
        };
        while budget.metrics.answers_waiting.get() == 0 {
            tokio::task::yield_now().await;
        }
        let given_up = {
            let budget = budget.clone();
            tokio::spawn(async move { budget.acquire(u64::MAX).await })
        };
        while budget.metrics.answers_waiting.get() < 2 {
            tokio::task::yield_now().await;
        }
        given_up.abort();
        assert!(given_up.await.unwrap_err().is_cancelled());
        assert!(!second.is_finished());
        drop(all);
        let second = second.await.unwrap().unwrap();
        assert_eq!(
            (
                budget.metrics.answers_waiting.get(),
                budget.metrics.answers_large.get()
            ),
            (0, 1)
        );
        drop(second);
        assert_eq!(budget.free.available_permits(), 1024);
    }
}
