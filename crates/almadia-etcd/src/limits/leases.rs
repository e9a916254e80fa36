//! Enforces `--max-leases`, and prevents a single user from exhausting the reserved capacity.
//!
//! The store does not record lease owners, so each member tracks the leases that it has granted from the reserve.

use super::{is_in_reserve, may_take};
use almadia_command::LeaseId;
use almadia_store::LeaseTable;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of a user's tracked leases that each grant checks for expiry.
const CHECKS_PER_GRANT: usize = 64;

/// Enforces the lease limit on this member. Concurrent grants on several members can exceed the limit.
#[derive(Debug)]
pub(crate) struct LeaseLimit {
    max: usize,
    ledger: Mutex<LeaseAccounting>,
}

#[derive(Debug, Default)]
struct LeaseAccounting {
    pending_count: usize,
    /// The leases granted from the reserve, by user. Empty while the reserve is unused.
    users: BTreeMap<u64, VecDeque<LeaseId>>,
    /// Number of pending grants from the reserve, by user.
    pending: BTreeMap<u64, usize>,
}

/// Guard that counts an in-flight grant towards the lease limit.
#[derive(Debug)]
pub(crate) struct PendingGrant<'a> {
    limit: &'a LeaseLimit,
    id: LeaseId,
    /// The user, if the lease is taken from the reserve.
    charged: Option<u64>,
}

impl LeaseLimit {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            ledger: Mutex::default(),
        }
    }

    /// Admits a grant, or returns `None` to reject it. Without a `tenant`, only the global limit applies.
    pub(crate) fn admit(
        &self,
        leases: &LeaseTable,
        tenant: Option<u64>,
        id: LeaseId,
    ) -> Option<PendingGrant<'_>> {
        if leases.len() >= self.max {
            return None;
        }
        let mut ledger = self.ledger();
        let used = leases.len() + ledger.pending_count;
        let is_short = is_in_reserve(used, self.max);
        if !is_short {
            ledger.users.clear();
        }
        let charged = tenant.filter(|_| is_short);
        if let Some(user) = charged {
            if !may_take(ledger.held_by(user, leases), used, self.max) {
                return None;
            }
            *ledger.pending.entry(user).or_default() += 1;
        }
        ledger.pending_count += 1;
        Some(PendingGrant {
            limit: self,
            id,
            charged,
        })
    }

    fn ledger(&self) -> MutexGuard<'_, LeaseAccounting> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LeaseAccounting {
    fn held_by(&mut self, user: u64, leases: &LeaseTable) -> usize {
        let ids = self.users.entry(user).or_default();
        for _ in 0..ids.len().min(CHECKS_PER_GRANT) {
            let live = ids.pop_front().filter(|id| leases.contains(*id));
            ids.extend(live);
        }
        ids.len() + self.pending.get(&user).unwrap_or(&0)
    }
}

/// A grant that was cancelled or has timed out may be applied anyway, so its lease is tracked too.
impl Drop for PendingGrant<'_> {
    fn drop(&mut self) {
        let mut ledger = self.limit.ledger();
        ledger.pending_count -= 1;
        if let Some(user) = self.charged {
            super::release(&mut ledger.pending, user);
            ledger.users.entry(user).or_default().push_back(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{Kind, LeaseGrant, LeaseRevoke, LogIndex, Term};
    use almadia_store::Store;

    fn apply(store: &mut Store, kind: Kind) {
        let index = LogIndex(store.publish().applied().0.0 + 1);
        assert!(store.apply_unheard(index, Term(1), &kind.into()));
    }

    /// Grants leases with IDs starting at `first` until one is rejected. Returns the number granted.
    fn leak(store: &mut Store, limit: &LeaseLimit, tenant: Option<u64>, first: i64) -> usize {
        let grant = |id| {
            let _pending = limit.admit(store.publish().leases(), tenant, LeaseId(id))?;
            apply(store, Kind::LeaseGrant(LeaseGrant { id, ttl: 60 }));
            Some(())
        };
        (first..).map_while(grant).count()
    }

    #[test]
    fn one_user_cannot_exhaust_lease_limit() {
        let (store, limit) = (&mut Store::empty(), &LeaseLimit::new(1000));
        assert_eq!(leak(store, limit, Some(1), 1), 889);
        assert_eq!(leak(store, limit, Some(2), 1000), 13);
        apply(
            store,
            Kind::LeaseRevoke(LeaseRevoke {
                id: 1000,
                ..LeaseRevoke::default()
            }),
        );
        assert_eq!(leak(store, limit, Some(1), 2000), 0);
        assert_eq!(leak(store, limit, Some(2), 2000), 1);
        assert_eq!(leak(store, limit, None, 3000), 98);
    }

    #[test]
    fn pending_grants_count_towards_limit() {
        let (view, limit) = (Store::empty().publish(), LeaseLimit::new(1000));
        let pending =
            Vec::from_iter((1..2000).map_while(|id| limit.admit(view.leases(), Some(1), LeaseId(id))));
        assert_eq!(pending.len(), 889);
    }
}
