//! Finds the entries that would have to expand much of a pending deletion.

use super::ITEMIZED_KEYS_MAX;
use crate::bounds::{KeyBounds, prefix_end};
use crate::view::View;
use almadia_command::{ControlKind, DeleteRange, Entry, Kind, LeaseId, OperationKind, Txn};

impl View {
    /// Returns true if `entry` would delay other writes until a [pending deletion](View::deletion_pending) is expanded.
    pub fn overlaps_pending_deletion(&self, entry: &Entry) -> bool {
        if !self.deletion_pending() {
            return false;
        }
        let control = entry.control.as_ref().and_then(|control| control.kind.as_ref());
        let keys = match (&entry.command.kind, control) {
            (Some(Kind::DeleteRange(delete)), _) => self.expanded_by(delete),
            (Some(Kind::Txn(txn)), _) => self.expanded_by_txn(txn),
            (Some(Kind::LeaseRevoke(revoke)), _) => {
                let parts = self.pending_in_lease(LeaseId(revoke.id)).into_iter();
                parts.map(|(_, ranks)| ranks.end - ranks.start).sum()
            }
            (_, Some(ControlKind::SetQuota(quota))) => {
                (self.index).pending_count(KeyBounds::new(&quota.prefix, &prefix_end(&quota.prefix)))
            }
            _ => 0,
        };
        keys > ITEMIZED_KEYS_MAX
    }

    fn expanded_by(&self, delete: &DeleteRange) -> u64 {
        let bounds = KeyBounds::new(&delete.key, &delete.range_end);
        match self.index.span(bounds).inside.live {
            0 => 0,
            _ => self.index.pending_count(bounds),
        }
    }

    fn expanded_by_txn(&self, txn: &Txn) -> u64 {
        let counts = (txn.success.iter().chain(&txn.failure)).map(|operation| match &operation.kind {
            Some(OperationKind::DeleteRange(delete)) => self.expanded_by(delete),
            Some(OperationKind::Txn(nested)) => self.expanded_by_txn(nested),
            Some(OperationKind::Put(_) | OperationKind::Range(_)) | None => 0,
        });
        counts.sum()
    }
}
