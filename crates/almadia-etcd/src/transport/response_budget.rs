//! Shares a memory budget among the responses of all clients.
//!
//! Until it is read, a response is charged for the memory it holds outside the store: record references, and evicted
//! records loaded from disk. Tiny responses need no permit. Small and large ones have a pool each, so that a get never
//! waits behind a list, and each pool is shared fairly among users and their connections ([`FairPool`]). Very large
//! responses are built off the request threads, so that small requests do not wait behind them.

use crate::error::ApiError;
use crate::metrics::LimitMetrics;
use crate::slow::request_trace;
use crate::transport::fair_pool::{FairPool, PoolPermit};
use almadia_member::ClientId;
use almadia_store::{MemoryConsumer, MemoryPlan, PagingBudget};
use std::pin::pin;
use std::sync::Arc;

/// Maximum number of keys in a response that needs no permit. The request limit bounds the number of such responses,
/// and each buffers at most one chunk ([`crate::transport::chunked_body`]).
pub(crate) const SMALL_KEYS_MAX: u64 = 2 * 1024;

/// Responses that load up to this many bytes from disk need no permit.
pub(crate) const TINY_LOAD_BYTES_MAX: u64 = 32 * 1024;

/// Maximum size of a small response. A response of any size is also small if it has at most `SINGLE_KEYS_MAX` keys,
/// which covers a transaction that reads one key in each branch.
const SMALL_BYTES_MAX: u64 = 256 * 1024;
const SINGLE_KEYS_MAX: u64 = 2;

/// Maximum size of a small response that is buffered as text, which takes four times the size of its message.
const SMALL_TEXT_BYTES_MAX: u64 = 384 * 1024;

/// The small pool is capped by the memory plan, and by the larger of `--max-answer-bytes` / 4 and a fixed minimum.
const SMALL_POOL_SHARE: u64 = 4;
const SMALL_POOL_BYTES_MIN: u64 = 8 << 20;

/// One connection gets half of the pool for large responses, and an eighth of that for small ones.
const LARGE_RESERVE_FACTOR: u64 = 1;
const SMALL_RESERVE_FACTOR: u64 = 7;

/// One response may load up to a third of the memory budget from disk. The limit is at least the maximum value size and
/// at most the maximum gRPC message size.
const LOAD_BUDGET_SHARE: u64 = 3;
const LOAD_BYTES: (u64, u64) = (16 << 20, u32::MAX as u64);

/// Maximum number of keys in a response that is built inline on the request thread.
const QUICK_KEYS_MAX: u64 = 16 * 1024;

/// Memory per record reference, including spare vector capacity.
const KEY_BYTES: u64 = 16;

/// Maximum number of waiting responses per pool. Further ones are rejected, but only for the user with the largest
/// demand, on connections that already have one waiting.
const WAITING_MAX: usize = 4096;

/// The memory budget shared by all responses.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    /// The value of `--max-answer-bytes`.
    bytes_max: u64,
    /// The member's memory budget, which can change at runtime and may impose a lower limit.
    paging: Option<Arc<PagingBudget>>,
    messages: SizeClassPools,
    /// Pools for responses that are buffered as text. They are separate because such a response already holds a permit
    /// from the other pools.
    texts: SizeClassPools,
    /// Limits how many large responses are built at the same time.
    building: FairPool,
    metrics: LimitMetrics,
}

#[derive(Debug)]
struct SizeClassPools {
    small: FairPool,
    large: FairPool,
}

/// A reservation from the budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct ResponsePermit {
    _share: PoolPermit,
    metrics: LimitMetrics,
}

impl SizeClassPools {
    /// Creates the pools, which are sized on use.
    fn new() -> Self {
        Self {
            small: FairPool::new(0, SMALL_RESERVE_FACTOR),
            large: FairPool::new(0, LARGE_RESERVE_FACTOR),
        }
    }
}

impl ResponseBudget {
    pub(crate) fn new(bytes_max: usize, paging: Option<Arc<PagingBudget>>, metrics: LimitMetrics) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
        Self {
            bytes_max: bytes_max as u64,
            paging,
            messages: SizeClassPools::new(),
            texts: SizeClassPools::new(),
            building: FairPool::new(processors as u64 / 2, 0),
            metrics,
        }
    }

    /// Returns the shares of the current memory budget.
    pub(crate) fn plan(&self) -> MemoryPlan {
        MemoryPlan::of(self.paging.as_deref())
    }

    /// Returns whether any response is waiting for a permit.
    pub(crate) fn has_waiters(&self) -> bool {
        self.metrics.answers_waiting.get() > 0
    }

    /// Returns the maximum total number of keys in large responses.
    pub(crate) fn keys_max(&self) -> u64 {
        self.bytes_max / KEY_BYTES
    }

    /// Returns the maximum size of evicted records that one response may load from disk.
    pub(crate) fn load_bytes_max(&self) -> u64 {
        (self.plan().budget_bytes() / LOAD_BUDGET_SHARE).clamp(LOAD_BYTES.0, LOAD_BYTES.1)
    }

    /// Waits for a permit for a response with this many keys and `loaded_bytes`. A tiny response needs none, and one
    /// that exceeds its pool gets the whole pool.
    ///
    /// # Errors
    /// Fails if too many responses are waiting.
    pub(crate) async fn acquire(
        &self,
        client: ClientId,
        keys: u64,
        loaded_bytes: u64,
    ) -> Result<Option<ResponsePermit>, ApiError> {
        if keys <= SMALL_KEYS_MAX && loaded_bytes <= TINY_LOAD_BYTES_MAX {
            return Ok(None);
        }
        let bytes = keys.saturating_mul(KEY_BYTES).saturating_add(loaded_bytes);
        let is_small = keys <= SINGLE_KEYS_MAX || keys <= SMALL_KEYS_MAX && bytes <= SMALL_BYTES_MAX;
        let share = if is_small {
            MemoryConsumer::SmallResponses
        } else {
            MemoryConsumer::LargeResponses
        };
        let (pool, bytes) = self.pool(&self.messages, is_small, self.plan().bytes(share), bytes);
        if pool.is_crowded_by(client, WAITING_MAX) {
            self.metrics.answers_refused.inc();
            return Err(ApiError::TooManyRequests);
        }
        Ok(Some(self.take(pool, client, bytes).await))
    }

    /// Waits for a permit for a fully buffered response of `bytes` bytes, such as JSON. The amount is clamped to the
    /// pool's capacity.
    pub(crate) async fn acquire_for_text(&self, client: ClientId, bytes: u64) -> ResponsePermit {
        let share_bytes = self.plan().bytes(MemoryConsumer::JsonResponses) / 2;
        let (pool, bytes) = self.pool(&self.texts, bytes <= SMALL_TEXT_BYTES_MAX, share_bytes, bytes);
        self.take(pool, client, bytes).await
    }

    /// Selects and resizes the pool for a response of `bytes`, and returns it with the amount to reserve.
    fn pool<'a>(
        &self,
        pools: &'a SizeClassPools,
        is_small: bool,
        share_bytes: u64,
        bytes: u64,
    ) -> (&'a FairPool, u64) {
        let (pool, bytes_max) = match is_small {
            true => (
                &pools.small,
                SMALL_POOL_BYTES_MIN.max(self.bytes_max / SMALL_POOL_SHARE),
            ),
            false => (&pools.large, self.bytes_max),
        };
        pool.resize(bytes_max.min(share_bytes));
        // Two responses may exceed the share, or one client that does not read would block the lists of all others.
        let two_may_run = !is_small && bytes <= self.load_bytes_max().min(bytes_max / 2);
        (
            pool,
            if two_may_run {
                bytes.min(share_bytes / 2)
            } else {
                bytes
            },
        )
    }

    async fn take(&self, pool: &FairPool, client: ClientId, bytes: u64) -> ResponsePermit {
        self.metrics.answers_waiting.inc();
        let waited = WaiterGuard(&self.metrics);
        let share = request_trace::queued(pin!(pool.acquire(client, bytes))).await;
        drop(waited);
        self.metrics.answers_large.inc();
        ResponsePermit {
            _share: share,
            metrics: self.metrics.clone(),
        }
    }

    /// Like [`ResponseBudget::build_for`], for rare requests, which are all scheduled as a single client.
    pub(crate) async fn build<T: Send + 'static>(
        &self,
        keys: u64,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.build_for(ClientId::default(), keys, build).await
    }

    /// Builds a response of `keys` keys. Large ones are built off the request threads, with limited concurrency.
    pub(crate) async fn build_for<T: Send + 'static>(
        &self,
        client: ClientId,
        keys: u64,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        if keys <= QUICK_KEYS_MAX {
            return Ok(build());
        }
        let slot = request_trace::queued(pin!(self.building.acquire(client, 1))).await;
        let built = tokio::task::spawn_blocking(move || {
            let built = build();
            drop(slot);
            built
        });
        // The task is cancelled only when the runtime shuts down.
        built.await.map_err(|_| ApiError::Stopped)
    }
}

/// Guard that counts a response as waiting for a permit.
struct WaiterGuard<'a>(&'a LimitMetrics);

impl Drop for WaiterGuard<'_> {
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

    use futures_util::FutureExt;

    const MIB: u64 = 1 << 20;

    fn budget(memory_bytes: u64) -> ResponseBudget {
        let paging = PagingBudget::new(memory_bytes, |work| work());
        ResponseBudget::new(256 << 20, Some(paging), Metrics::default().bounds)
    }

    /// Requests 100 permits for a client, and returns those that are granted immediately.
    fn take_all(budget: &ResponseBudget, client: u64, keys: u64, bytes: u64) -> Vec<ResponsePermit> {
        let take = |_| {
            budget
                .acquire(ClientId::new("", client), keys, bytes)
                .now_or_never()?
                .ok()?
        };
        (0..100).map_while(take).collect()
    }

    /// Clients that do not read their lists must not delay other gets. A single such client must not delay other lists.
    #[test]
    fn unread_list_responses_do_not_starve_other_clients() {
        let budget = budget(64 * MIB);
        let pages = [1, 2, 3].map(|client| take_all(&budget, client, 40, 20 * MIB));
        assert_eq!(pages.each_ref().map(Vec::len), [1, 1, 0]);
        for client in [1, 3] {
            assert!(!take_all(&budget, client, 1, MIB).is_empty());
        }
        drop(pages);
        let metrics = &budget.metrics;
        assert_eq!(
            (metrics.answers_waiting.get(), metrics.answers_large.get()),
            (0, 0)
        );
    }

    #[test]
    fn unread_get_responses_do_not_starve_other_clients() {
        let budget = budget(64 * MIB);
        let unread: Vec<_> = (0..20)
            .map(|client| take_all(&budget, client, 1, 64 * 1024))
            .collect();
        assert!(unread.iter().all(|permits| (1..100).contains(&permits.len())));
    }
}
