//! Shares a limited resource fairly among clients, so that no client starves the others.
//!
//! A client may acquire more only while the remaining free capacity is at least a multiple of its current allocation
//! (dynamic thresholds, as in the shared buffers of network switches). Shares therefore shrink as more clients become
//! active, and some capacity always remains for a new client. Waiters are served in [`FairQueue`] order, and in FIFO
//! order within a connection.
//!
//! [`FairAllocator`] implements the policy without clocks, locks or tasks. [`FairPool`] is its async wrapper.

use almadia_command::Priority;
use almadia_member::ClientId;
use almadia_member::fair_queue::FairQueue;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// A named user is limited to this multiple of the free capacity, across all connections.
const USER_FREE_FACTOR: u64 = 7;

/// Minimum queueing cost of a request. It keeps a connection's requests in one size class, which preserves their order.
const COST_MIN: u64 = 96 * 1024;

/// An amount of capacity allocated to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PoolAllocation {
    client: ClientId,
    amount: u64,
    /// Whether the grant overtook a waiting client that held nothing.
    has_overtaken: bool,
}

/// Each connection's share, and the waiting requests. `W` identifies a waiting request.
#[derive(Debug)]
struct FairAllocator<W> {
    capacity: u64,
    /// A client that holds `n` gets more only if `n * reserve_factor` stays free.
    reserve_factor: u64,
    used: u64,
    /// The portion of `used` held by grants that overtook a waiting client.
    overtaken: u64,
    /// The amount held by each connection and each user, if non-zero.
    held: BTreeMap<ClientId, u64>,
    held_by_user: BTreeMap<u64, u64>,
    waiting: FairQueue<PoolRequest<W>>,
    next_ticket: u64,
}

#[derive(Debug)]
struct PoolRequest<W> {
    ticket: u64,
    amount: u64,
    waiter: W,
}

impl<W> FairAllocator<W> {
    fn new(capacity: u64, reserve_factor: u64) -> Self {
        Self {
            capacity,
            reserve_factor,
            used: 0,
            overtaken: 0,
            held: BTreeMap::new(),
            held_by_user: BTreeMap::new(),
            waiting: FairQueue::new(0),
            next_ticket: 0,
        }
    }

    /// Queues a request and returns its ticket.
    fn request(&mut self, client: ClientId, amount: u64, waiter: W) -> u64 {
        self.next_ticket += 1;
        let (ticket, cost) = (self.next_ticket, amount.min(self.capacity).max(COST_MIN));
        self.waiting.push(
            Priority::Normal,
            client,
            cost,
            PoolRequest {
                ticket,
                amount,
                waiter,
            },
        );
        ticket
    }

    /// Withdraws a request, unless it has been granted.
    fn withdraw(&mut self, client: ClientId, ticket: u64) {
        self.waiting
            .withdraw(Priority::Normal, client, COST_MIN, |request| {
                request.ticket == ticket
            });
    }

    fn release(&mut self, grant: PoolAllocation) {
        self.used -= grant.amount;
        if grant.has_overtaken {
            self.overtaken -= grant.amount;
        }
        subtract(&mut self.held, grant.client, grant.amount);
        subtract(&mut self.held_by_user, grant.client.user, grant.amount);
    }

    /// Grants the next request that may proceed. The requested amount is clamped to the capacity.
    fn grant_next(&mut self) -> Option<(PoolAllocation, W)> {
        let free = self.capacity.saturating_sub(self.used);
        // The first client that holds nothing and must wait is passed only by what leaves its amount: it cannot starve.
        let (mut passed, mut amount) = (None::<u64>, 0);
        let head = self.waiting.find(|head, request| {
            if self.has_taken_its_share(head.client.user, free) {
                return false;
            }
            amount = request.amount.clamp(1, self.capacity);
            let held = self.held.get(&head.client).copied().unwrap_or(0);
            if amount.saturating_add(held.saturating_mul(self.reserve_factor)) > free {
                passed = passed.or((held == 0).then_some(amount));
                return false;
            }
            passed.is_none_or(|passed| self.overtaken + amount <= self.capacity - passed)
        })?;
        let grant = PoolAllocation {
            client: head.client,
            amount,
            has_overtaken: passed.is_some(),
        };
        let request = self.waiting.serve(head)?;
        *self.held.entry(grant.client).or_default() += amount;
        *self.held_by_user.entry(grant.client.user).or_default() += amount;
        self.used += amount;
        if grant.has_overtaken {
            self.overtaken += amount;
        }
        Some((grant, request.waiter))
    }

    /// Returns whether a user exceeds its share. Anonymous clients may be unrelated, so only connection limits apply.
    fn has_taken_its_share(&self, user: u64, free: u64) -> bool {
        let held = self.held_by_user.get(&user).copied().unwrap_or(0);
        user != ClientId::default().user && held > free.saturating_mul(USER_FREE_FACTOR)
    }
}

fn subtract<K: Ord>(amounts: &mut BTreeMap<K, u64>, key: K, amount: u64) {
    if let Some(left) = amounts
        .remove(&key)
        .map(|held| held - amount)
        .filter(|left| *left > 0)
    {
        amounts.insert(key, left);
    }
}

/// A weighted semaphore that is fair across clients. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct FairPool(Arc<Mutex<FairAllocator<oneshot::Sender<PoolPermit>>>>);

/// A share of a pool, which is released on drop.
#[derive(Debug)]
pub(crate) struct PoolPermit {
    pool: FairPool,
    /// `None` once released.
    grant: Option<PoolAllocation>,
}

/// A queued request, which is withdrawn on drop.
struct QueuedRequestGuard<'a> {
    pool: &'a FairPool,
    client: ClientId,
    ticket: u64,
}

impl FairPool {
    /// Creates a pool. A client gets about `1 / (1 + reserve_factor)` of the capacity, or one grant of any size.
    pub(crate) fn new(capacity: u64, reserve_factor: u64) -> Self {
        Self(Arc::new(Mutex::new(FairAllocator::new(
            capacity.max(1),
            reserve_factor,
        ))))
    }

    /// Changes the capacity. Existing shares are not affected.
    pub(crate) fn resize(&self, capacity: u64) {
        self.ledger().capacity = capacity.max(1);
    }

    /// Returns whether at least `count` requests are queued, `client` has one, and its user has the largest demand.
    pub(crate) fn is_crowded_by(&self, client: ClientId, count: usize) -> bool {
        let ledger = self.ledger();
        ledger.waiting.len() >= count
            && ledger.waiting.contains(Priority::Normal, client)
            && ledger
                .waiting
                .heaviest()
                .is_some_and(|heaviest| heaviest.user == client.user)
    }

    /// Waits for a share. Cancel safe.
    pub(crate) async fn acquire(&self, client: ClientId, amount: u64) -> PoolPermit {
        let (tx, rx) = oneshot::channel();
        let ticket = self.update(|ledger| ledger.request(client, amount, tx));
        let _queued = QueuedRequestGuard {
            pool: self,
            client,
            ticket,
        };
        rx.await.expect("a request stays queued until it is granted")
    }

    /// Updates the ledger, then grants the requests that can proceed.
    fn update<T>(&self, change: impl FnOnce(&mut FairAllocator<oneshot::Sender<PoolPermit>>) -> T) -> T {
        let mut ledger = self.ledger();
        let result = change(&mut ledger);
        while let Some((grant, tx)) = ledger.grant_next() {
            let share = PoolPermit {
                pool: self.clone(),
                grant: Some(grant),
            };
            // Its caller has just given up. Dropping the share as it is would take the lock again.
            if let Err(mut share) = tx.send(share) {
                share.grant = None;
                ledger.release(grant);
            }
        }
        result
    }

    fn ledger(&self) -> MutexGuard<'_, FairAllocator<oneshot::Sender<PoolPermit>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        if let Some(grant) = self.grant.take() {
            self.pool.update(|ledger| ledger.release(grant));
        }
    }
}

impl Drop for QueuedRequestGuard<'_> {
    fn drop(&mut self) {
        self.pool
            .update(|ledger| ledger.withdraw(self.client, self.ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues (client, amount) requests and returns the resulting grants.
    fn ask(ledger: &mut FairAllocator<()>, requests: &[(u64, u64)]) -> Vec<PoolAllocation> {
        for (client, amount) in requests {
            ledger.request(ClientId::new("", *client), *amount, ());
        }
        std::iter::from_fn(|| ledger.grant_next().map(|(grant, ())| grant)).collect()
    }

    fn clients(grants: &[PoolAllocation]) -> Vec<u64> {
        grants.iter().map(|grant| grant.client.connection).collect()
    }

    #[test]
    fn clients_cannot_exhaust_pool() {
        let mut ledger = FairAllocator::new(100, 1);
        assert_eq!(ask(&mut ledger, &[(1, 10); 20]).len(), 5);
        assert_eq!(ask(&mut ledger, &[(2, 10); 20]).len(), 3);
        assert_eq!(clients(&ask(&mut ledger, &[(3, 10)])), [3]);
    }

    #[test]
    fn clients_alternate_regardless_of_queue_length() {
        let mut ledger = FairAllocator::new(10, 1);
        let mut held = ask(&mut ledger, &[(1, 10), (1, 10), (1, 10), (2, 10), (3, u64::MAX)]);
        let mut order = Vec::new();
        while let Some(grant) = held.pop() {
            order.push(grant.client.connection);
            ledger.release(grant);
            held.extend(ask(&mut ledger, &[]));
        }
        assert_eq!(order, [1, 2, 3, 1, 1]);
        assert!(ledger.held.is_empty() && (ledger.used, ledger.waiting.len()) == (0, 0));
    }

    #[test]
    fn small_requests_overtake_large_one_without_starving_it() {
        let mut ledger = FairAllocator::new(100, 1);
        let first = ask(&mut ledger, &[(1, 50)]);
        let passing = ask(&mut ledger, &[(2, 80), (3, 10), (4, 10), (5, 10)]);
        assert_eq!(clients(&passing), [3, 4]);
        ledger.release(first[0]);
        assert_eq!(clients(&ask(&mut ledger, &[])), [2]);
    }

    #[test]
    fn user_with_many_connections_gets_only_its_share() {
        let mut ledger = FairAllocator::new(100, 1);
        for connection in 0..100 {
            ledger.request(ClientId::new("flood", connection), 5, ());
        }
        let held = ask(&mut ledger, &[]);
        assert_eq!(held.len(), 18);
        ledger.request(ClientId::new("other", 500), 15, ());
        assert!(ask(&mut ledger, &[]).is_empty());
        ledger.release(held[0]);
        assert_eq!(clients(&ask(&mut ledger, &[])), [500]);
    }

    #[tokio::test]
    async fn cancelled_acquire_does_not_leak() {
        use futures_util::FutureExt;
        let pool = FairPool::new(10, 1);
        let all = pool.acquire(ClientId::new("", 1), 10).await;
        let mut granted_unseen = Box::pin(pool.acquire(ClientId::new("", 2), 10));
        assert!((&mut granted_unseen).now_or_never().is_none());
        assert!(pool.acquire(ClientId::new("", 3), 10).now_or_never().is_none());
        assert!(pool.is_crowded_by(ClientId::new("", 2), 1) && !pool.is_crowded_by(ClientId::new("", 3), 1));
        drop(all);
        drop(granted_unseen);
        let ledger = pool.ledger();
        assert!(ledger.held_by_user.is_empty() && ledger.waiting.is_empty() && ledger.used == 0);
    }
}
