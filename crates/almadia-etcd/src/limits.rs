//! Bounds what clients can make this member hold, one by one and together.
//!
//! What happens at a bound is written where it is applied. `docs/operating/security.md` and
//! `docs/internals/limits.md` list them.

mod leases;

pub(crate) use leases::{LeaseLimit, PendingGrant};

use almadia_metrics::{Counter, Gauge};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bounds of the edge. The defaults are meant for a member of a cluster of some hundred clients.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Connections at the same time (`--max-client-connections`). One more closes the one that has been idle for longest,
    /// and is refused where none is idle.
    pub connections_max: usize,
    /// Requests and streams in flight on one connection (`--max-concurrent-streams`). The client knows the number and waits at it. Some
    /// clients use one stream per watch, and a request that waits here waits until another ends: so the bound is far above any real need.
    pub streams_max: u32,
    /// Requests and streams in flight on all connections together; more are refused.
    pub requests_max: usize,
    /// Time for a request's headers, for the first bytes of a connection, and for what remains after a connection was
    /// asked to end (`--client-header-timeout`).
    pub header_timeout: Duration,
    /// Time for the rest of a message after its beginning has arrived (`--client-body-timeout`).
    pub body_timeout: Duration,
    /// A connection with no request in flight for this long is closed (`--client-idle-timeout`).
    pub idle_timeout: Duration,
    /// Bytes of one request's headers.
    pub header_bytes_max: u32,
    /// Watches on this member (`--max-watches`).
    pub watches_max: usize,
    /// Watches on one stream (`--max-watches-per-stream`).
    pub stream_watches_max: usize,
    /// Leases in the store (`--max-leases`).
    pub leases_max: usize,
    /// Bytes that large responses of all clients may hold together, beside the store (`--max-answer-bytes`).
    pub answer_bytes_max: usize,
    /// Bytes of all messages that have not arrived whole (`--max-unfinished-bytes`).
    pub unfinished_bytes_max: usize,
    /// Requests that a client may cancel per second on one connection, on average (`--max-cancelled-requests`).
    pub cancelled_per_second_max: u32,
}

/// Requests that a client may cancel at the same moment, however few it may cancel per second: their deadlines often
/// pass together.
const CANCELLED_AT_ONCE_MAX: u32 = 10_000;

impl Limits {
    /// The burst of cancellations that a connection allows beside those of a second: no more than there can be
    /// requests.
    pub(crate) fn cancelled_at_once_max(&self) -> u32 {
        self.streams_max.min(CANCELLED_AT_ONCE_MAX)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 16 * 1024,
            streams_max: 100_000,
            requests_max: 150_000,
            header_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(60),
            idle_timeout: Duration::from_secs(10 * 60),
            header_bytes_max: 64 * 1024,
            watches_max: 500_000,
            stream_watches_max: 100_000,
            leases_max: 1_000_000,
            answer_bytes_max: 256 * 1024 * 1024,
            unfinished_bytes_max: 256 * 1024 * 1024,
            cancelled_per_second_max: 2000,
        }
    }
}

/// This fraction of a limit is a reserve, in which a tenant may hold only the same fraction of what is free.
const RESERVE_FRACTION: usize = 8;

fn is_in_reserve(used: usize, max: usize) -> bool {
    used >= max - max / RESERVE_FRACTION
}

/// Whether a tenant that has `held` items may take one more.
fn may_take(held: usize, used: usize, max: usize) -> bool {
    !is_in_reserve(used, max) || held * RESERVE_FRACTION < max.saturating_sub(used)
}

/// Decrements the count of a tenant, and forgets it at zero.
fn release(counts: &mut BTreeMap<u64, usize>, tenant: u64) {
    if let Some(count @ 2..) = counts.remove(&tenant) {
        counts.insert(tenant, count - 1);
    }
}

/// Slots of one kind. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Slots(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    max: usize,
    used: Mutex<UsedSlots>,
    gauge: Gauge,
    refused: Counter,
}

#[derive(Debug, Default)]
struct UsedSlots {
    total: usize,
    by_tenant: BTreeMap<u64, usize>,
}

/// One slot, taken until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Slots,
    tenant: Option<u64>,
}

impl Slots {
    /// At most `max`; how many are taken and how often there was none is shown in the metrics.
    pub(crate) fn new(max: usize, gauge: Gauge, refused: Counter) -> Self {
        Self(Arc::new(Inner {
            max,
            used: Mutex::default(),
            gauge,
            refused,
        }))
    }

    /// One more, if there is one. A `tenant` cannot take all of them.
    pub(crate) fn take(&self, tenant: Option<u64>) -> Option<Slot> {
        let mut used = self.used();
        let held = tenant.and_then(|tenant| used.by_tenant.get(&tenant).copied());
        if !may_take(held.unwrap_or(0), used.total, self.0.max) {
            self.refuse();
            return None;
        }
        used.total += 1;
        if let Some(tenant) = tenant {
            *used.by_tenant.entry(tenant).or_default() += 1;
        }
        self.0.gauge.inc();
        Some(Slot {
            slots: self.clone(),
            tenant,
        })
    }

    fn used(&self) -> MutexGuard<'_, UsedSlots> {
        self.0.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that one was refused for another reason.
    pub(crate) fn refuse(&self) {
        self.0.refused.inc();
    }
}

/// History streams that may be open, for root and for all other users together. One more is rejected.
const HISTORY_STREAMS_MAX: usize = 128;

/// The slots of History streams. Root has its own, so that other users cannot lock out a continuous backup.
#[derive(Debug)]
pub(crate) struct HistorySlots {
    root: Slots,
    others: Slots,
}

impl HistorySlots {
    pub(crate) fn new(open: &Gauge, refused: &Counter) -> Self {
        let slots = || Slots::new(HISTORY_STREAMS_MAX, open.clone(), refused.clone());
        Self {
            root: slots(),
            others: slots(),
        }
    }

    pub(crate) fn take(&self, is_root: bool) -> Option<Slot> {
        if is_root {
            self.root.take(None)
        } else {
            self.others.take(None)
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut used = self.slots.used();
        used.total -= 1;
        if let Some(tenant) = self.tenant {
            release(&mut used.by_tenant, tenant);
        }
        self.slots.0.gauge.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_slot_is_free_again_when_it_is_dropped() {
        let bounds = Metrics::default().bounds;
        let slots = Slots::new(2, bounds.watches.clone(), bounds.watches_refused.clone());
        let taken = [slots.take(None), slots.take(None), slots.take(None)];
        assert_eq!(taken.each_ref().map(Option::is_some), [true, true, false]);
        assert_eq!((bounds.watches.get(), bounds.watches_refused.get()), (2, 1));
        drop(taken);
        assert!(slots.take(None).is_some());
        assert_eq!(bounds.watches.get(), 0);
    }

    #[test]
    fn no_tenant_takes_all_slots() {
        let slots = Slots::new(1000, Gauge::default(), Counter::default());
        let take_all = |tenant| Vec::from_iter(std::iter::from_fn(|| slots.take(tenant)));
        let taken = [Some(1), Some(2), None].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [875, 14, 111]);
        drop(taken);
        assert!(slots.used().by_tenant.is_empty());
    }
}
