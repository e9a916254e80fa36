//! Checks that a lease survives every fault while its holder keeps trying to renew it.

use crate::clients::heavy::PERSISTENT_LEASE;
use almadia_store::View;

#[derive(Default)]
pub(super) struct LeaseRenewalChecker {
    exists: bool,
}

impl LeaseRenewalChecker {
    /// Checks the lease in `committed`, the state after the last committed entry.
    pub(super) fn check(&mut self, committed: &View) -> Result<(), String> {
        let existed = std::mem::replace(&mut self.exists, committed.leases().contains(PERSISTENT_LEASE));
        match existed && !self.exists {
            true => Err("the lease was revoked, although its holder never stopped renewing it".to_owned()),
            false => Ok(()),
        }
    }
}
