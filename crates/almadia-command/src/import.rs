//! Defines the command that imports another cluster's data while preserving its revisions.

use crate::auth::{Permission, UserAdd};
use bytes::Bytes;
use prost::Message;
use std::fmt;

/// One step of an import. Repeating a step has no effect.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Import {
    /// ID of the source cluster.
    #[prost(fixed64, tag = "1")]
    pub source: u64,
    /// Random ID that the client generates at each start.
    #[prost(fixed64, tag = "2")]
    pub importer: u64,
    /// Sequence number of this step. Step 0 has no data and fences off earlier importers.
    #[prost(uint64, tag = "3")]
    pub step: u64,
    /// The next chunk of an encoded [`ImportBatch`], which is split because a revision may not fit in one entry.
    #[prost(bytes = "bytes", tag = "4")]
    pub part: Bytes,
    /// Whether this part completes the batch, which is then applied.
    #[prost(bool, tag = "5")]
    pub is_last_part: bool,
}

/// Omits the data, which may contain password hashes.
impl fmt::Debug for Import {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Import")
            .field("step", &self.step)
            .finish_non_exhaustive()
    }
}

/// A batch of complete revisions from the source cluster, applied atomically.
#[derive(Clone, PartialEq, Message)]
pub struct ImportBatch {
    /// The records in revision order, all newer than the store's revision.
    #[prost(message, repeated, tag = "1")]
    pub records: Vec<ImportedRecord>,
    /// The store's revision after the batch is applied.
    #[prost(int64, tag = "2")]
    pub revision: i64,
    /// The source's compacted revision. Records up to this revision may be missing.
    #[prost(int64, tag = "3")]
    pub compacted: i64,
    /// Replaces all users and roles.
    #[prost(message, optional, tag = "4")]
    pub auth: Option<ImportedAuth>,
    /// Whether this batch ends the import, which enables writes and starts `leases`.
    #[prost(bool, tag = "5")]
    pub is_final: bool,
    /// All leases, in the final batch.
    #[prost(message, repeated, tag = "6")]
    pub leases: Vec<ImportedLease>,
}

/// A version of a key, or a tombstone.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedRecord {
    /// Position of the record within its revision.
    #[prost(uint32, tag = "1")]
    pub sub: u32,
    /// The record, encoded as the `mvccpb.KeyValue` of its watch event.
    #[prost(bytes = "bytes", tag = "2")]
    pub encoded: Bytes,
}

/// A lease, with the fields of etcd's `leasepb.Lease`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ImportedLease {
    /// Lease ID, which is never 0.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Granted TTL in seconds.
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    /// Remaining seconds at the last checkpoint, or 0 for the full TTL.
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
}

/// Users and roles.
#[derive(Clone, PartialEq, Message)]
pub struct ImportedAuth {
    /// Whether authentication is enabled.
    #[prost(bool, tag = "1")]
    pub enabled: bool,
    /// The auth revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The users, in any order.
    #[prost(message, repeated, tag = "3")]
    pub users: Vec<ImportedUser>,
    /// The roles, in any order.
    #[prost(message, repeated, tag = "4")]
    pub roles: Vec<ImportedRole>,
}

/// A user with its roles.
#[derive(Clone, PartialEq, Message)]
pub struct ImportedUser {
    /// Name and password.
    #[prost(message, required, tag = "1")]
    pub user: UserAdd,
    /// Names of the user's roles.
    #[prost(string, repeated, tag = "2")]
    pub roles: Vec<String>,
}

/// A role with its permissions.
#[derive(Clone, PartialEq, Message)]
pub struct ImportedRole {
    /// The role's name, which is never empty.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The permissions, in the order in which etcd lists them.
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}
