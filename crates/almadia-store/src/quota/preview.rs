//! Checks whether a quota would reject a command, without changing the store.

use super::QuotaExceeded;
use crate::apply::{self, ResponseMode};
use crate::view::View;
use almadia_command::{Command, Kind, OperationKind, Txn};

impl View {
    /// Returns the quota that would reject `command` on this view. Always returns `None` for a transaction that
    /// contains a range, because a dry run could be slow.
    pub fn quota_exceeded_by(&self, command: &Command) -> Option<QuotaExceeded> {
        let kind = command.kind.as_ref()?;
        if self.quotas.at_risk(kind).is_empty() || matches!(kind, Kind::Txn(txn) if has_range(txn)) {
            return None;
        }
        let mut trial = self.clone();
        trial.quotas.rejections = Default::default();
        apply::apply_command(&mut trial, self.applied.1, command, &[], ResponseMode::Yes).err()?;
        trial.quotas.rejections.pop_back().map(|(_, exceeded)| exceeded)
    }
}

pub(super) fn has_range(txn: &Txn) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compares.iter().any(|compare| !compare.range_end.is_empty())
        || operations.any(|operation| match &operation.kind {
            Some(OperationKind::Range(range)) => !range.range_end.is_empty(),
            Some(OperationKind::DeleteRange(delete)) => !delete.range_end.is_empty(),
            Some(OperationKind::Txn(nested)) => has_range(nested),
            Some(OperationKind::Put(_)) | None => false,
        })
}
