//! Defines the results and errors of commands and reads.

use crate::alarm::Alarm;
use crate::record::Record;
use almadia_command::{LeaseId, Revision};

/// The result of a command. The same on every member that applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The store's revision after the command.
    pub revision: Revision,
    /// The response for the client.
    pub result: Result<CommandResponse, Refusal>,
}

/// The response to a command or to one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandResponse {
    /// A value was stored.
    Put {
        /// The previous record, if it existed and was requested.
        prev: Option<Record>,
    },
    /// The keys of a range were deleted.
    DeleteRange {
        /// The number of deleted keys.
        deleted: i64,
        /// The deleted records in key order, if the request asked for them.
        prev: Vec<Record>,
    },
    /// A transaction was executed.
    Txn(TxnResult),
    /// The compacted revision was advanced.
    Compact,
    /// Keys were read.
    Range(RangeResult),
    /// A lease was granted.
    LeaseGrant {
        /// The lease ID.
        id: LeaseId,
        /// The granted TTL in seconds.
        ttl: i64,
    },
    /// A lease was revoked and its keys deleted.
    LeaseRevoke,
    /// The remaining time of leases was stored, or a control command was applied.
    LeaseCheckpoint,
    /// Users and roles were changed.
    Auth {
        /// The auth revision after the change.
        auth_revision: u64,
    },
    /// The alarms that were raised or cleared.
    Alarm(Vec<Alarm>),
    /// A downgrade was prepared or cancelled.
    Downgrade,
    /// An import step was applied, or had already been applied.
    Import {
        /// Whether the import is complete and the store accepts writes.
        is_finished: bool,
    },
}

/// The response to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all compares succeeded.
    pub succeeded: bool,
    /// One response for each operation of the executed branch.
    pub responses: Vec<OpResult>,
}

/// The response to one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpResult {
    /// The revision in the response header: the one before the transaction until an operation writes, then the
    /// transaction's own. It is 0 for a nested transaction, which has an empty header.
    pub revision: Revision,
    /// The operation's response.
    pub answer: CommandResponse,
}

/// The response to a range request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The records in the requested order. Keys-only results may still contain values, which the encoder omits.
    pub records: Vec<Record>,
    /// The number of keys in the range at that revision, before limit and filters.
    pub count: i64,
    /// Whether the limit truncated the result.
    pub more: bool,
}

/// Why a command or a read was rejected. A rejected command has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A put reuses the value or lease of a key that does not exist.
    #[error("key not found: ignore_value and ignore_lease require an existing key")]
    KeyNotFound,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The revision is below the compacted revision or, for a compaction, equal to it.
    #[error("required revision has been compacted")]
    Compacted,
    /// The revision is greater than the current revision.
    #[error("required revision is a future revision")]
    FutureRevision,
    /// Memory or disk space is exhausted, or a quota would be exceeded.
    #[error("database space exceeded")]
    NoSpace,
    /// A command or transaction operation is empty.
    #[error("the request contains an empty operation")]
    EmptyOperation,
    /// The key is empty.
    #[error("key is not provided")]
    EmptyKey,
    /// The key exceeds the maximum length.
    #[error("key is too long")]
    KeyTooLong,
    /// The sort option is invalid.
    #[error("invalid sort target")]
    InvalidSort,
    /// Transactions nested deeper than [`crate::NESTING_MAX`].
    #[error("the transaction exceeds the maximum nesting depth")]
    NestedTooDeeply,
    /// The transaction contains a write, but only reads are allowed.
    #[error("a transaction that writes cannot be executed as read-only")]
    NotReadOnly,
    /// A lease with this ID already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// A lease expiry or checkpoint came from an earlier term. A client may have renewed the lease since.
    #[error("the request was proposed by the leader of an earlier term")]
    StaleTerm,
    /// The CORRUPT alarm blocks writes because members have diverged, or a read could not load an evicted record.
    #[error("data corruption detected: the CORRUPT alarm is active, or a value cannot be read from disk")]
    Corrupt,
    /// A downgrade is already in progress.
    #[error("a downgrade is already in progress")]
    DowngradeInProgress,
    /// No downgrade is in progress.
    #[error("no downgrade is in progress")]
    NoDowngrade,
    /// An auth check failed.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
    /// An import forbids the command, or an import step is invalid.
    #[error(transparent)]
    Import(#[from] ImportRefusal),
}

/// Errors related to an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub enum ImportRefusal {
    /// Writes are rejected until the final batch has been imported.
    InProgress,
    /// The store is not empty.
    NotEmpty,
    /// The store contains data imported from a different cluster.
    OtherSource,
    /// The step is out of sequence, or a newer importer has taken over.
    Superseded,
    /// A batch exceeds the size limit.
    TooLarge,
    /// A batch does not continue the store's history.
    Inconsistent,
}

impl ImportRefusal {
    /// Returns the error message for clients, including the remedy.
    pub const fn text(self) -> &'static str {
        match self {
            Self::InProgress => {
                "a migration into this cluster is in progress; finish it with 'almadia migrate --cut-over'"
            }
            Self::NotEmpty => {
                "this cluster already has keys, history, leases or users; migrate into a new, empty cluster"
            }
            Self::OtherSource => {
                "this cluster has data from a different etcd cluster; migrate into a new, empty cluster"
            }
            Self::Superseded => "another 'almadia migrate' process has taken over this migration",
            Self::TooLarge => "one revision has more than 256 MiB of changes; restore a snapshot instead",
            Self::Inconsistent => {
                "the source's changes do not follow from this cluster's history; migrate into a new, empty cluster"
            }
        }
    }
}

/// Errors of permission checks and of changes to users and roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// The request has no user although auth is enabled.
    #[error("authentication is enabled, but the request has no credentials")]
    UserEmpty,
    /// The user was authenticated before the last change of users and roles.
    #[error("users or roles have changed since the user was authenticated; authenticate again")]
    OldRevision,
    /// The user lacks the required permission.
    #[error("permission denied")]
    PermissionDenied,
    /// The user `root` does not exist.
    #[error("root user does not exist")]
    RootUserMissing,
    /// The user `root` does not have the role `root`.
    #[error("root user does not have the root role")]
    RootRoleMissing,
    /// A user with this name already exists.
    #[error("user already exists")]
    UserExists,
    /// The user does not exist.
    #[error("user not found")]
    UserNotFound,
    /// The role name is empty.
    #[error("role name is empty")]
    RoleEmpty,
    /// A role with this name already exists.
    #[error("role already exists")]
    RoleExists,
    /// The role does not exist.
    #[error("role not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("the role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("the permission is not granted to the role")]
    PermissionNotGranted,
    /// The request specifies no permission.
    #[error("no permission was specified")]
    PermissionNotGiven,
    /// The change would lock out all users, or the permission covers no key.
    #[error("the change would lock out all users, or the permission covers no key")]
    InvalidManagement,
    /// Auth is disabled.
    #[error("authentication is not enabled")]
    NotEnabled,
}
