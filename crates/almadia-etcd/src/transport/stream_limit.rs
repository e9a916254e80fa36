//! Limits the total number of HTTP/2 streams across connections, and each tenant's share.
//!
//! A stream counts until its response has been read. As in etcd, one connection may have many streams, so this limit is
//! what bounds memory use.

use crate::limits::{may_take, release};
use crate::metrics::LimitMetrics;
use futures_util::FutureExt as _;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Number of additional streams over the limit that are reserved for probes. Further streams are refused.
const PROBE_STREAMS_MAX: usize = 256;

/// The global stream limit. It spawns the stream tasks in order to track their completion. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct StreamLimit(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    max: usize,
    open: AtomicUsize,
    /// The number of streaming calls of each tenant.
    by_tenant: Mutex<BTreeMap<u64, usize>>,
    metrics: LimitMetrics,
}

/// Guard for an open stream.
struct StreamPermit(StreamLimit);

/// Guard for a streaming call that counts towards its tenant's share.
pub(crate) struct TenantStream {
    limit: StreamLimit,
    tenant: u64,
}

impl StreamLimit {
    /// Creates a limit of `max` streams.
    pub(crate) fn new(max: usize, metrics: LimitMetrics) -> Self {
        Self(Arc::new(Inner {
            max,
            open: AtomicUsize::new(0),
            by_tenant: Mutex::default(),
            metrics,
        }))
    }

    /// Returns whether a new stream must be rejected, and counts the rejection.
    pub(super) fn refuses(&self, is_probe: impl FnOnce() -> bool) -> bool {
        let inner = &self.0;
        let open = inner.open.load(Ordering::Relaxed);
        if open < inner.max || (open - inner.max < PROBE_STREAMS_MAX && is_probe()) {
            return false;
        }
        inner.metrics.requests_refused.inc();
        true
    }

    /// Attributes an open stream to `tenant`. Returns `None` if the tenant has used up its share of the reserve.
    pub(crate) fn attribute(&self, tenant: u64) -> Option<TenantStream> {
        let mut by_tenant = self.by_tenant();
        let held = by_tenant.get(&tenant).copied().unwrap_or(0);
        // `open` includes this stream, and lacks the tenant's HTTP/1 streams.
        let used = self.0.open.load(Ordering::Relaxed).saturating_sub(1).max(held);
        if !may_take(held, used, self.0.max) {
            self.0.metrics.requests_refused.inc();
            return None;
        }
        by_tenant.insert(tenant, held + 1);
        Some(TenantStream {
            limit: self.clone(),
            tenant,
        })
    }

    /// Runs a stream's task, and counts the stream until the task ends.
    pub(super) fn spawn(&self, stream: impl Future<Output = ()> + Send + 'static) {
        let open = self.enter();
        // An async block would store the stream twice.
        tokio::spawn(stream.map(move |()| drop(open)));
    }

    fn by_tenant(&self) -> MutexGuard<'_, BTreeMap<u64, usize>> {
        self.0.by_tenant.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter(&self) -> StreamPermit {
        self.0.open.fetch_add(1, Ordering::Relaxed);
        StreamPermit(self.clone())
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for TenantStream {
    fn drop(&mut self) {
        release(&mut self.limit.by_tenant(), self.tenant);
    }
}
