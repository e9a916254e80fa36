//! Holds the state that the lock and campaign calls of one member share.

use super::QueueOrder;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// Maximum time that a response or a shutdown waits for the deletion of a waiter's key.
pub(crate) const CLEANUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Maximum number of remembered grants. Repeating the call of an older one costs a write.
const GRANTS_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct LockWaiters {
    /// Has one receiver for each waiter.
    running: watch::Sender<()>,
    /// The mod revisions of the keys that were last granted, oldest first.
    grants: Mutex<VecDeque<i64>>,
    orders: Arc<OrdersByPrefix>,
}

type OrdersByPrefix = Mutex<BTreeMap<Bytes, Weak<SharedQueueOrder>>>;

/// The order of a queue, for as long as any call on this member uses it.
pub(crate) struct SharedQueueOrder {
    prefix: Bytes,
    order: Mutex<QueueOrder>,
    orders: Arc<OrdersByPrefix>,
}

impl SharedQueueOrder {
    pub(crate) fn lock(&self) -> MutexGuard<'_, QueueOrder> {
        self.order.lock().expect("no task panics while holding the order")
    }
}

impl Drop for SharedQueueOrder {
    fn drop(&mut self) {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        // Another call may have replaced the entry already.
        if orders
            .get(&self.prefix)
            .is_some_and(|order| order.strong_count() == 0)
        {
            orders.remove(&self.prefix);
        }
    }
}

impl LockWaiters {
    pub(crate) fn order(&self, prefix: &Bytes) -> Arc<SharedQueueOrder> {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = orders.entry(prefix.clone()).or_default();
        let order = entry.upgrade().unwrap_or_else(|| {
            Arc::new(SharedQueueOrder {
                prefix: prefix.clone(),
                order: Mutex::new(QueueOrder::new(prefix.clone())),
                orders: self.orders.clone(),
            })
        });
        *entry = Arc::downgrade(&order);
        order
    }

    /// Counts a waiter until the result is dropped.
    pub(crate) fn register(&self) -> watch::Receiver<()> {
        self.running.subscribe()
    }

    /// Gives the waiters of a stopping member time to delete their keys.
    pub(crate) async fn drain(&self) {
        let _ = tokio::time::timeout(CLEANUP_WAIT_MAX, self.running.closed()).await;
    }

    pub(crate) fn note_grant(&self, mod_revision: i64) {
        let mut grants = self.grants();
        if grants.len() == GRANTS_MAX {
            grants.pop_front();
        }
        grants.push_back(mod_revision);
    }

    /// Returns true only if the call that wrote this revision has succeeded, so that it never deletes its key.
    pub(crate) fn was_granted(&self, mod_revision: i64) -> bool {
        self.grants().contains(&mod_revision)
    }

    fn grants(&self) -> MutexGuard<'_, VecDeque<i64>> {
        self.grants
            .lock()
            .expect("no task panics while holding the grants")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_share_an_order_until_the_last_one_ends() {
        let waiters = LockWaiters::default();
        let orders = ["a/", "a/", "b/"].map(|prefix| waiters.order(&prefix.into()));
        assert!(Arc::ptr_eq(&orders[0], &orders[1]) && !Arc::ptr_eq(&orders[0], &orders[2]));
        drop(orders);
        assert!(waiters.orders.lock().unwrap().is_empty());
    }
}
