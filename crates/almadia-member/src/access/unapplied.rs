//! Finds unapplied log entries that would withdraw a client's access.
//!
//! The commit index is not durable, and a follower learns it late. Without a leader, a member therefore cannot tell
//! whether the last entries of its log were acknowledged.

use almadia_command::{AuthChangeKind, Entry, Kind, LogIndex, Proposal};
use almadia_wal::{EntryKind, Wal};
use std::error::Error;

/// Maximum size of the entries that are read at once.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Returns the first entry after `applied` that may withdraw access. Blocks on file I/O.
pub(crate) fn find_restriction(
    wal: &Wal,
    applied: LogIndex,
    is_auth_enabled: bool,
) -> Result<Option<LogIndex>, Box<dyn Error>> {
    let Some((first, last)) = wal.first_last() else {
        return Ok(None);
    };
    let mut from = first.max(applied.next());
    while from <= last {
        let page = wal.read(from, last.next(), PAGE_BYTES_MAX)?;
        from = page.last().ok_or("the log was truncated")?.index.next();
        for entry in page.into_iter().filter(|entry| entry.kind == EntryKind::Command) {
            let proposal = Proposal::from_verified_parts(entry.data, entry.checksum)?;
            let kind = Entry::decode_bytes(proposal.command())?.command.kind;
            if kind.is_some_and(|kind| may_withdraw_access(&kind, is_auth_enabled)) {
                return Ok(Some(entry.index));
            }
        }
    }
    Ok(None)
}

fn may_withdraw_access(kind: &Kind, is_auth_enabled: bool) -> bool {
    let change = match kind {
        Kind::Auth(change) => change.kind.as_ref(),
        // The completed batch may replace all users and roles.
        Kind::Import(import) => return import.is_last_part,
        _ => None,
    };
    change.is_some_and(|change| match change {
        AuthChangeKind::Enable(_) => !is_auth_enabled,
        AuthChangeKind::UserAdd(_)
        | AuthChangeKind::UserGrantRole(_)
        | AuthChangeKind::RoleAdd(_)
        | AuthChangeKind::FirstSecret(_) => false,
        // Disabling invalidates all tokens, and a granted permission may replace a wider one.
        AuthChangeKind::Disable(_)
        | AuthChangeKind::RoleGrantPermission(_)
        | AuthChangeKind::UserDelete(_)
        | AuthChangeKind::UserChangePassword(_)
        | AuthChangeKind::UserRevokeRole(_)
        | AuthChangeKind::RoleDelete(_)
        | AuthChangeKind::RoleRevokePermission(_) => is_auth_enabled,
    })
}
