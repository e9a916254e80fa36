//! Defines the commands and encodes them as protobuf, so that newer members can add fields.
//!
//! A command contains the validated request and all inputs for applying it, so the result depends only on the log.

use crate::auth::{Actor, AuthChange};
use crate::import::Import;
use crate::lease::{LeaseCheckpoint, LeaseGrant, LeaseRevoke};
use bytes::Bytes;
use prost::Message;

/// Incremented when a release adds command kinds. Version 2 adds imports.
pub const COMMANDS_VERSION: u32 = 2;

/// The content of one log entry.
#[derive(Clone, PartialEq, Message)]
pub struct Command {
    /// The kind of command. `None` only in a newer format, which [`Command::decode_bytes`] rejects.
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub kind: Option<Kind>,
    /// The user that sent the command, or `None` for an anonymous client. Every member checks permissions identically
    /// at apply time.
    #[prost(message, optional, tag = "15")]
    pub actor: Option<Actor>,
}

/// The kinds of commands.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Kind {
    /// Store a value under a key.
    #[prost(message, tag = "1")]
    Put(Put),
    /// Delete the keys of a range.
    #[prost(message, tag = "2")]
    DeleteRange(DeleteRange),
    /// Evaluate compares, then execute one of two lists of operations, as one revision.
    #[prost(message, tag = "3")]
    Txn(Txn),
    /// Drop revisions that are superseded at a given revision.
    #[prost(message, tag = "4")]
    Compact(Compact),
    /// Grant a lease.
    #[prost(message, tag = "5")]
    LeaseGrant(LeaseGrant),
    /// Revoke a lease and delete its keys.
    #[prost(message, tag = "6")]
    LeaseRevoke(LeaseRevoke),
    /// Persist the remaining TTLs of leases.
    #[prost(message, tag = "7")]
    LeaseCheckpoint(LeaseCheckpoint),
    /// Change users, roles, or whether auth is enabled.
    #[prost(message, tag = "8")]
    Auth(AuthChange),
    /// Raise or clear an alarm.
    #[prost(message, tag = "9")]
    Alarm(AlarmChange),
    /// Prepare or cancel a downgrade.
    #[prost(message, tag = "10")]
    Downgrade(DowngradeChange),
    /// Import data from another cluster.
    #[prost(message, tag = "11")]
    Import(Import),
}

/// An error from decoding a command.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not valid protobuf.
    #[error("failed to decode a Raft log command, which may be corrupt: {0}")]
    Damaged(#[from] prost::DecodeError),
    /// The command kind is from a newer release.
    #[error("unknown command type; upgrade this member to a newer release")]
    Unknown,
}

impl Command {
    /// Encodes the command for the log.
    pub fn encode_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes a command. Keys and values are slices of `bytes`, not copies.
    ///
    /// # Errors
    /// [`DecodeError`] for corrupt bytes or a kind from a newer release. Never panics.
    pub fn decode_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let command = Self::decode(bytes)?;
        if command.kind.is_none() {
            return Err(DecodeError::Unknown);
        }
        Ok(command)
    }
}

impl From<Kind> for Command {
    fn from(kind: Kind) -> Self {
        Self {
            kind: Some(kind),
            actor: None,
        }
    }
}

/// Store a value under a key.
#[derive(Clone, PartialEq, Message)]
pub struct Put {
    /// The key, which is never empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value, which may be empty.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// The lease to attach the key to, 0 for none.
    #[prost(int64, tag = "3")]
    pub lease: i64,
    /// Return the replaced record.
    #[prost(bool, tag = "4")]
    pub prev_kv: bool,
    /// Keep the current value; rejected when the key does not exist.
    #[prost(bool, tag = "5")]
    pub ignore_value: bool,
    /// Keep the current lease; rejected when the key does not exist.
    #[prost(bool, tag = "6")]
    pub ignore_lease: bool,
}

/// Delete the keys of a range.
#[derive(Clone, PartialEq, Message)]
pub struct DeleteRange {
    /// First key, never empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Exclusive end of the range. An empty value selects only `key`, and `\0` selects all keys >= `key`.
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    /// Return the deleted records.
    #[prost(bool, tag = "3")]
    pub prev_kv: bool,
}

/// Read a range of keys, standalone or in a transaction. The fields match etcd's `RangeRequest`.
#[derive(Clone, PartialEq, Message)]
pub struct Range {
    /// First key, never empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// As in [`DeleteRange::range_end`].
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: Bytes,
    /// Maximum number of records; 0 or below means no limit.
    #[prost(int64, tag = "3")]
    pub limit: i64,
    /// The revision to read at, or 0 for the latest. Outside a transaction, negative values also mean the latest.
    #[prost(int64, tag = "4")]
    pub revision: i64,
    /// The sort order. An unknown value disables sorting.
    #[prost(enumeration = "SortOrder", tag = "5")]
    pub sort_order: i32,
    /// The field to sort by.
    #[prost(enumeration = "SortTarget", tag = "6")]
    pub sort_target: i32,
    /// Return keys without values.
    #[prost(bool, tag = "7")]
    pub keys_only: bool,
    /// Return only the count.
    #[prost(bool, tag = "8")]
    pub count_only: bool,
    /// Exclude records modified before this revision. 0 disables the filter.
    #[prost(int64, tag = "9")]
    pub min_mod_revision: i64,
    /// Exclude records modified after this revision. 0 disables the filter.
    #[prost(int64, tag = "10")]
    pub max_mod_revision: i64,
    /// Exclude records created before this revision. 0 disables the filter.
    #[prost(int64, tag = "11")]
    pub min_create_revision: i64,
    /// Exclude records created after this revision. 0 disables the filter.
    #[prost(int64, tag = "12")]
    pub max_create_revision: i64,
}

/// The sort order of a range response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum SortOrder {
    /// Key order, or ascending when the sort target is not the key.
    None = 0,
    /// Smallest first.
    Ascend = 1,
    /// Largest first.
    Descend = 2,
}

/// The field by which a range response is sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum SortTarget {
    /// The key's bytes.
    Key = 0,
    /// The key's version.
    Version = 1,
    /// Revision of creation.
    Create = 2,
    /// Revision of the last change.
    Mod = 3,
    /// The value's bytes.
    Value = 4,
}

/// Evaluate compares, then execute one of two lists of operations.
#[derive(Clone, PartialEq, Message)]
pub struct Txn {
    /// Conditions that must all hold for `success` to be executed.
    #[prost(message, repeated, tag = "1")]
    pub compares: Vec<Compare>,
    /// Executed when all compares succeed.
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<Operation>,
    /// Executed if any compare fails.
    #[prost(message, repeated, tag = "3")]
    pub failure: Vec<Operation>,
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Message)]
pub struct Operation {
    /// The operation. API validation ensures that it is set, and the store rejects `None`.
    #[prost(oneof = "OperationKind", tags = "1, 2, 3, 4")]
    pub kind: Option<OperationKind>,
}

/// The kinds of operations.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum OperationKind {
    /// Read a range of keys.
    #[prost(message, tag = "1")]
    Range(Range),
    /// Write a key.
    #[prost(message, tag = "2")]
    Put(Put),
    /// Delete a range of keys.
    #[prost(message, tag = "3")]
    DeleteRange(DeleteRange),
    /// A nested transaction.
    #[prost(message, tag = "4")]
    Txn(Txn),
}

/// One condition of a transaction, on a key or on every key of a range.
#[derive(Clone, PartialEq, Message)]
pub struct Compare {
    /// The comparison operator. With an unknown value the compare always succeeds, as in etcd.
    #[prost(enumeration = "CompareResult", tag = "1")]
    pub result: i32,
    /// Start of the key range.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// As in [`DeleteRange::range_end`].
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
    /// The field to compare, with the expected number or value.
    #[prost(oneof = "CompareTarget", tags = "4, 5, 6, 7, 8")]
    pub target: Option<CompareTarget>,
}

/// The comparison operator of a compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum CompareResult {
    /// Current = expected.
    Equal = 0,
    /// Current > expected.
    Greater = 1,
    /// Current < expected.
    Less = 2,
    /// Current ≠ expected.
    NotEqual = 3,
}

/// The field to compare and its expected value. An unknown target is omitted and compares 0 with 0, as in etcd.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CompareTarget {
    /// The key's version, or 0 for a missing key.
    #[prost(int64, tag = "4")]
    Version(i64),
    /// Revision of creation, 0 for a missing key.
    #[prost(int64, tag = "5")]
    CreateRevision(i64),
    /// Revision of the last change, 0 for a missing key.
    #[prost(int64, tag = "6")]
    ModRevision(i64),
    /// The value; a compare with the value of a missing key always fails.
    #[prost(bytes = "bytes", tag = "7")]
    Value(Bytes),
    /// The lease, 0 for none or a missing key.
    #[prost(int64, tag = "8")]
    Lease(i64),
}

/// Drop revisions that are superseded at `revision`.
#[derive(Clone, PartialEq, Message)]
pub struct Compact {
    /// The compaction revision. Earlier revisions become unreadable.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// Respond only after memory and disk space are freed.
    #[prost(bool, tag = "2")]
    pub physical: bool,
}

/// Raise or clear an alarm of one member. Every member stores the alarm until it is cleared.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AlarmChange {
    /// True to raise the alarm, false to clear it.
    #[prost(bool, tag = "1")]
    pub raise: bool,
    /// ID of the affected member.
    #[prost(uint64, tag = "2")]
    pub member: u64,
    /// The alarm type, as etcd's enum value. Unknown values are stored unchanged.
    #[prost(enumeration = "AlarmKind", tag = "3")]
    pub kind: i32,
}

/// Enable or cancel a downgrade. The target version is stored and reported, but has no other effect.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DowngradeChange {
    /// The target version, such as `3.6.0`, or empty to cancel the downgrade.
    #[prost(string, tag = "1")]
    pub target: String,
}

/// The kinds of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum AlarmKind {
    /// No alarm. Raising it has no effect.
    None = 0,
    /// No space for new data.
    NoSpace = 1,
    /// A member's data differs from that of the others.
    Corrupt = 2,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample() -> Command {
        Kind::Txn(Txn {
            compares: vec![Compare {
                result: CompareResult::Equal as i32,
                key: Bytes::from_static(b"k"),
                range_end: Bytes::new(),
                target: Some(CompareTarget::ModRevision(7)),
            }],
            success: vec![Operation {
                kind: Some(OperationKind::Put(Put {
                    key: Bytes::from_static(b"k"),
                    value: Bytes::from_static(b"v"),
                    lease: -3,
                    ..Put::default()
                })),
            }],
            failure: vec![],
        })
        .into()
    }

    /// The encoding from version 0.1 must remain stable.
    #[test]
    fn golden_bytes() {
        let bytes = sample().encode_bytes();
        let golden = [
            26, 28, 10, 5, 18, 1, 107, 48, 7, 18, 19, 18, 17, 10, 1, 107, 18, 1, 118, 24, 253, 255, 255, 255,
            255, 255, 255, 255, 255, 1,
        ];
        assert_eq!(bytes.as_ref(), golden);
        assert_eq!(Command::decode_bytes(bytes).unwrap(), sample());
    }

    #[test]
    fn decode_rejects_empty_command() {
        assert!(matches!(
            Command::decode_bytes(Bytes::new()),
            Err(DecodeError::Unknown)
        ));
    }

    proptest! {
        #[test]
        fn decode_never_panics_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = Command::decode_bytes(bytes.into());
        }

        #[test]
        fn decode_never_panics_on_corrupt_command(at in 0usize..30, with in any::<u8>()) {
            let mut bytes = sample().encode_bytes().to_vec();
            let at = at % bytes.len();
            bytes[at] = with;
            let _ = Command::decode_bytes(bytes.into());
        }
    }
}
