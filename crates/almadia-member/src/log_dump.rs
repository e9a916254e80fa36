//! Formats log entries as human-readable one-line summaries.
//!
//! The output is used only for inspecting and comparing logs.

use almadia_command::{
    AuthChange, AuthChangeKind, Author, Cause, Command, ControlKind, Kind, LogIndex, Operation,
};
use almadia_command::{Priority, Proposal, Quota, Term, Txn};
use almadia_wal::{Entry, EntryKind, Wal};
use chrono::{DateTime, SecondsFormat};
use prost::Message;

/// Maximum number of entries per page.
pub const PAGE_ENTRIES_MAX: usize = 2_000;

/// Maximum bytes of entries read per page. A single larger entry is still shown.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of key bytes shown.
const KEY_BYTES_SHOWN: usize = 64;

/// A range of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPage {
    /// The index of the oldest retained entry, or 0 if the log is empty.
    pub first: LogIndex,
    /// The index of the last entry.
    pub last: LogIndex,
    /// The last index known to be committed.
    pub committed: LogIndex,
    /// The consecutive entries of this page.
    pub rows: Vec<LogRow>,
}

/// A summary of one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRow {
    /// The log index.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
    /// The entry type.
    pub kind: EntryKind,
    /// The entry's CRC-32C, as computed by its proposer.
    pub checksum: u32,
    /// The entry size in bytes.
    pub bytes: u64,
    /// A human-readable description of the entry.
    pub description: String,
}

/// Reads a page that starts at `from`, or at the oldest entry if that is later. Blocks on file I/O.
///
/// # Errors
/// Returns an error message if the log cannot be read.
pub fn read(wal: &Wal, from: LogIndex, limit: usize, committed: LogIndex) -> Result<LogPage, String> {
    let Some((first, last)) = wal.first_last() else {
        return Ok(LogPage {
            committed,
            ..LogPage::default()
        });
    };
    let from = from.max(first);
    let limit = if limit == 0 {
        PAGE_ENTRIES_MAX
    } else {
        limit.min(PAGE_ENTRIES_MAX)
    };
    let to = LogIndex(from.0.saturating_add(limit as u64)).min(last.next());
    let entries = match from < to {
        true => wal
            .read(from, to, PAGE_BYTES_MAX)
            .map_err(|error| error.to_string())?,
        false => Vec::new(),
    };
    let rows = entries.into_iter().map(row).collect();
    Ok(LogPage {
        first,
        last,
        committed,
        rows,
    })
}

fn row(entry: Entry) -> LogRow {
    LogRow {
        index: entry.index,
        term: entry.term,
        kind: entry.kind,
        checksum: entry.checksum,
        bytes: entry.data.len() as u64,
        description: describe(&entry),
    }
}

fn describe(entry: &Entry) -> String {
    match entry.kind {
        EntryKind::Blank => "no-op entry of a new leader".to_owned(),
        EntryKind::Membership => "membership change".to_owned(),
        EntryKind::Command => {
            let proposal = Proposal::from_parts(entry.data.clone(), entry.checksum);
            let content = proposal.map_err(|error| error.to_string()).and_then(|proposal| {
                almadia_command::Entry::decode_bytes(proposal.command()).map_err(|error| error.to_string())
            });
            content.map_or_else(|error| error, |content| describe_content(&content))
        }
    }
}

/// Describes the command, followed by the entry's timestamp and author in parentheses, if present.
fn describe_content(content: &almadia_command::Entry) -> String {
    let control = content.control.as_ref().and_then(|control| control.kind.as_ref());
    let command = control.map_or_else(|| describe_command(&content.command), describe_control);
    let time_ms = i64::try_from(content.time_ms).ok().filter(|ms| *ms != 0);
    let time = time_ms.and_then(DateTime::from_timestamp_millis);
    let author = Author::decode(content.author.clone()).ok();
    let details = [
        time.map(|time| time.to_rfc3339_opts(SecondsFormat::Millis, true)),
        author.as_ref().and_then(describe_author),
    ];
    let details: Vec<String> = details.into_iter().flatten().collect();
    if details.is_empty() {
        command
    } else {
        format!("{command} ({})", details.join(" "))
    }
}

fn describe_author(author: &Author) -> Option<String> {
    let name = match (author.cause(), author.user.as_str(), author.certificate.as_str()) {
        (Cause::Request, "", "") => None,
        (Cause::Request, "", name) => Some(format!("by certificate {}", shown(name.as_bytes()))),
        (Cause::Request, name, _) => Some(format!("by {}", shown(name.as_bytes()))),
        _ => Some("by the cluster".to_owned()),
    };
    let address = (!author.address.is_empty()).then(|| format!("from {}", shown(author.address.as_bytes())));
    [name, address]
        .into_iter()
        .flatten()
        .reduce(|name, address| format!("{name} {address}"))
}

fn describe_control(control: &ControlKind) -> String {
    match control {
        ControlKind::RaiseVersion(version) => format!("raise the cluster version to {version}"),
        ControlKind::SetQuota(quota) => describe_quota(quota),
        ControlKind::DeleteQuota(prefix) => format!("delete the quota of \"{}\"", shown(prefix)),
        ControlKind::AnnounceMembership(announced) if announced.member != 0 => {
            format!("announce a change of member {:x}", announced.member)
        }
        ControlKind::AnnounceMembership(_) => "announce a membership change".to_owned(),
        ControlKind::AdvanceTime(()) => "advance the cluster time".to_owned(),
        ControlKind::InitialQuotas(list) => format!("set {} initial quotas", list.quotas.len()),
        ControlKind::Retention(change) => change.to_string(),
        _ => "unknown control command".to_owned(),
    }
}

fn describe_quota(quota: &Quota) -> String {
    let priority = quota.priority.map(|_| match quota.priority() {
        Priority::High => "high priority",
        Priority::Low => "low priority",
        _ => "normal priority",
    });
    let parts = [
        Some(format!("set the quota of \"{}\"", shown(&quota.prefix))),
        quota.bytes.map(|bytes| format!("{bytes} bytes")),
        quota.keys.map(|keys| format!("{keys} keys")),
        quota
            .writes_per_second
            .map(|rate| format!("{rate} writes per second")),
        priority.map(str::to_owned),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn describe_command(command: &Command) -> String {
    match &command.kind {
        Some(Kind::Put(put)) => format!("put {}, {} bytes", shown(&put.key), put.value.len()),
        Some(Kind::DeleteRange(range)) if range.range_end.is_empty() => {
            format!("delete {}", shown(&range.key))
        }
        Some(Kind::DeleteRange(range)) => {
            format!("delete {} to {}", shown(&range.key), shown(&range.range_end))
        }
        Some(Kind::Txn(txn)) => describe_txn(txn),
        Some(Kind::Compact(compact)) => format!("compact to revision {}", compact.revision),
        Some(Kind::LeaseGrant(grant)) => format!("grant lease {:x} for {} s", grant.id, grant.ttl),
        Some(Kind::LeaseRevoke(revoke)) => format!("revoke lease {:x}", revoke.id),
        Some(Kind::LeaseCheckpoint(checkpoint)) => {
            format!("checkpoint the TTL of {} leases", checkpoint.leases.len())
        }
        Some(Kind::Auth(change)) => describe_auth(change).to_owned(),
        Some(Kind::Downgrade(change)) if change.target.is_empty() => "cancel downgrade".to_owned(),
        Some(Kind::Downgrade(change)) => format!("enable downgrade to {}", change.target),
        Some(Kind::Import(import)) => format!("import, step {}", import.step),
        Some(Kind::Alarm(change)) if change.raise => format!("raise alarm {}", change.kind),
        Some(Kind::Alarm(change)) => format!("clear alarm {}", change.kind),
        None => "unknown command".to_owned(),
    }
}

/// Describes an auth change without the user and role names, which `almadia history` shows.
fn describe_auth(change: &AuthChange) -> &'static str {
    match &change.kind {
        Some(AuthChangeKind::Enable(_)) => "enable authentication",
        Some(AuthChangeKind::Disable(_)) => "disable authentication",
        Some(AuthChangeKind::UserAdd(_)) => "add a user",
        Some(AuthChangeKind::UserDelete(_)) => "delete a user",
        Some(AuthChangeKind::UserChangePassword(_)) => "change a password",
        Some(AuthChangeKind::UserGrantRole(_)) => "grant a role",
        Some(AuthChangeKind::UserRevokeRole(_)) => "revoke a role",
        Some(AuthChangeKind::RoleAdd(_)) => "add a role",
        Some(AuthChangeKind::RoleDelete(_)) => "delete a role",
        Some(AuthChangeKind::RoleGrantPermission(_)) => "grant a permission",
        Some(AuthChangeKind::RoleRevokePermission(_)) => "revoke a permission",
        Some(AuthChangeKind::FirstSecret(_)) => "set the token signing secret",
        None => "unknown auth command",
    }
}

fn describe_txn(txn: &Txn) -> String {
    let count = |operations: &[Operation]| operations.len();
    let (compares, success, failure) = (txn.compares.len(), count(&txn.success), count(&txn.failure));
    format!("transaction: {compares} compares, {success} success operations, {failure} failure operations")
}

/// Formats a key for display, escaping non-printable bytes and truncating long keys.
fn shown(key: &[u8]) -> String {
    let cut = &key[..key.len().min(KEY_BYTES_SHOWN)];
    let dots = if cut.len() < key.len() { "…" } else { "" };
    format!("{}{dots}", cut.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::{DeleteRange, MemberId, Put, Ticket};
    use bytes::Bytes;

    fn entry(kind: Kind) -> Entry {
        let command = Command::from(kind).encode_bytes();
        let proposal = Proposal::new(MemberId(1), Ticket(1), &command);
        Entry::new(LogIndex(1), Term(1), EntryKind::Command, proposal.bytes().clone())
    }

    #[test]
    fn commands_are_described_in_one_line() {
        let key = Bytes::from_static(b"a/\xff\n");
        let put = Put {
            key: key.clone(),
            value: Bytes::from_static(b"12345"),
            ..Put::default()
        };
        assert_eq!(describe(&entry(Kind::Put(put))), "put a/\\xff\\n, 5 bytes");
        let delete = DeleteRange {
            key: vec![b'k'; 100].into(),
            ..DeleteRange::default()
        };
        assert_eq!(
            describe(&entry(Kind::DeleteRange(delete))),
            format!("delete {}…", "k".repeat(64))
        );
    }

    #[test]
    fn control_commands_are_described_with_time_and_author() {
        let mut quota = Quota::default();
        (quota.prefix, quota.keys) = (Bytes::from_static(b"/a/"), Some(7));
        quota.priority = Some(Priority::Low as i32);
        for (kind, author, expected) in [
            (
                ControlKind::SetQuota(quota),
                Author::client("al\n", "", "h:1"),
                "set the quota of \"/a/\", 7 keys, low priority (1970-01-01T00:00:01.002Z by al\\n from h:1)",
            ),
            (
                ControlKind::DeleteQuota(Bytes::new()),
                Author::client("", "", "h:1"),
                "delete the quota of \"\" (1970-01-01T00:00:01.002Z from h:1)",
            ),
            (
                ControlKind::RaiseVersion(3),
                Cause::Cluster.into(),
                "raise the cluster version to 3 (1970-01-01T00:00:01.002Z by the cluster)",
            ),
        ] {
            let content = almadia_command::Entry::from(almadia_command::Control::from(kind));
            let bytes = content.with_author(author.encode_bytes()).encode_bytes();
            let proposal = Proposal::with_time(MemberId(1), Ticket(1), &bytes, 1002);
            let entry = Entry::new(LogIndex(1), Term(1), EntryKind::Command, proposal.bytes().clone());
            assert_eq!(describe(&entry), expected);
        }
    }

    #[test]
    fn corrupt_entry_is_reported_without_panic() {
        let mut damaged = entry(Kind::Put(Put::default()));
        damaged.checksum ^= 1;
        assert!(describe(&damaged).contains("checksum"));
    }
}
