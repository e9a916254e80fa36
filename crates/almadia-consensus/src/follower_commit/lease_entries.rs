//! Finds the announced entries that the renewal of a lease must wait for.

use almadia_command::{Entry, Kind, LeaseId, LogIndex, Proposal};
use almadia_store::internal::for_each_put;
use almadia_wal::{EntryKind, Wal};
use std::collections::BTreeMap;

/// Maximum number of leases with an index of their own, because each announcement copies them. Beyond it, all renewals
/// wait for the last entry.
const LEASES_MAX: usize = 512;

/// The last entries that can change a lease, or take away the permission to renew it, which covers its keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseEntries {
    /// Concerns every lease.
    shared: LogIndex,
    by_lease: BTreeMap<LeaseId, LogIndex>,
}

impl LeaseEntries {
    /// The index that renewals of `leases` need. `None` stands for all leases.
    pub(crate) fn index_for(&self, leases: Option<&[LeaseId]>) -> LogIndex {
        let own = match leases {
            Some(leases) => leases.iter().filter_map(|lease| self.by_lease.get(lease)).max(),
            None => self.by_lease.values().max(),
        };
        own.map_or(self.shared, |own| self.shared.max(*own))
    }

    /// Adds the entries after `searched` and up to `last`. In doubt, they concern every lease.
    pub(super) fn extend(&mut self, wal: &Wal, committed: LogIndex, searched: LogIndex, last: LogIndex) {
        self.shared = self.shared.max(committed);
        let first = searched.max(committed).next();
        match wal
            .is_in_memory(first)
            .then(|| wal.read(first, last.next(), usize::MAX))
        {
            Some(Ok(entries)) => entries.into_iter().for_each(|entry| self.add(entry)),
            _ => self.shared = last,
        }
        self.by_lease.retain(|_, index| *index > self.shared);
        if self.by_lease.len() > LEASES_MAX {
            self.shared = last;
            self.by_lease.clear();
        }
    }

    fn add(&mut self, entry: almadia_wal::Entry) {
        if entry.kind != EntryKind::Command {
            return;
        }
        let proposal = Proposal::from_verified_parts(entry.data, entry.checksum).ok();
        let decoded = proposal.and_then(|proposal| Entry::decode_bytes(proposal.command()).ok());
        let mut record = |lease| {
            if lease != 0 {
                self.by_lease.insert(LeaseId(lease), entry.index);
            }
        };
        match decoded.map(|decoded| decoded.command.kind) {
            Some(Some(Kind::LeaseGrant(grant))) => record(grant.id),
            Some(Some(Kind::LeaseRevoke(revoke))) => record(revoke.id),
            Some(Some(kind @ (Kind::Put(_) | Kind::Txn(_)))) => {
                for_each_put(&kind, &mut |put| record(put.lease))
            }
            Some(Some(Kind::Auth(_) | Kind::Import(_))) | None => self.shared = entry.index,
            Some(
                Some(
                    Kind::DeleteRange(_)
                    | Kind::Compact(_)
                    | Kind::LeaseCheckpoint(_)
                    | Kind::Alarm(_)
                    | Kind::Downgrade(_),
                )
                | None,
            ) => {}
        }
    }
}
