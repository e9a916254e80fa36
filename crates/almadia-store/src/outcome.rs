//! Defines the results and errors of commands and reads.

use crate::alarm::Alarm;
use crate::record::Record;
use almadia_command::{LeaseId, Revision};

/// The result of a command. The same on every member that applies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The store's revision after the command.
    pub revision: Revision,
    /// The answer for the client.
    pub result: Result<Answer, Refusal>,
}

/// The answer to a command or to one step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A value was stored.
    Put {
        /// The record it replaced, if there was one and the request asked for it.
        prev: Option<Record>,
    },
    /// The keys of a range were deleted.
    DeleteRange {
        /// How many.
        deleted: i64,
        /// The deleted records in key order, if the request asked for them.
        prev: Vec<Record>,
    },
    /// A transaction was executed.
    Txn(TxnAnswer),
    /// The compacted revision was moved.
    Compact,
    /// Keys were read.
    Range(RangeAnswer),
    /// A lease was granted.
    LeaseGrant {
        /// Its id.
        id: LeaseId,
        /// Its TTL in seconds.
        ttl: i64,
    },
    /// A lease was revoked and its keys deleted.
    LeaseRevoke,
    /// The remaining time of leases was stored.
    LeaseCheckpoint,
    /// Users and roles were changed.
    Auth {
        /// The auth revision after the change.
        auth_revision: u64,
    },
    /// Alarms were raised or cleared: these.
    Alarm(Vec<Alarm>),
    /// A downgrade was prepared or cancelled.
    Downgrade,
    /// A step of an import was applied, now or earlier.
    Import {
        /// The store takes writes.
        is_finished: bool,
    },
}

/// The answer to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnAnswer {
    /// Whether all compares succeeded.
    pub succeeded: bool,
    /// One answer for each operation of the branch that was taken.
    pub responses: Vec<OpAnswer>,
}

/// The answer to one step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpAnswer {
    /// The revision in this answer's header: the one before the transaction until an operation writes, then the transaction's own; 0 for a
    /// nested transaction, which has an empty header.
    pub revision: Revision,
    /// The answer itself.
    pub answer: Answer,
}

/// The answer to a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeAnswer {
    /// The records in the requested order. They may contain values even if the request asked only for keys: the encoder leaves them out.
    pub records: Vec<Record>,
    /// The number of keys in the range at that revision, before limit and filters.
    pub count: i64,
    /// Whether the limit left records out.
    pub more: bool,
}

/// Why a command or a read was rejected. A rejected command has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A put that keeps the value or the lease of a key that does not exist.
    #[error("the key does not exist, so its value or lease cannot be kept")]
    KeyNotFound,
    /// A put with a lease that does not exist.
    #[error("the lease does not exist")]
    LeaseNotFound,
    /// A revision below the compacted one, or, for a compaction, not above it.
    #[error("the revision has been compacted")]
    Compacted,
    /// A revision that the store has not reached.
    #[error("the revision is in the future")]
    FutureRevision,
    /// No memory or disk left. Checked before a command enters the log: the store itself never returns it.
    #[error("no space is left for new data")]
    NoSpace,
    /// A command or an operation of a transaction without content.
    #[error("an operation is empty")]
    EmptyOperation,
    /// A key that is empty.
    #[error("a key is missing")]
    EmptyKey,
    /// A key longer than a record can hold.
    #[error("a key is too long")]
    KeyTooLong,
    /// An unknown sort order.
    #[error("the sort target is not known")]
    InvalidSort,
    /// Transactions nested deeper than [`crate::NESTING_MAX`].
    #[error("transactions are nested too deeply")]
    NestedTooDeeply,
    /// A transaction that writes, where only reads are allowed.
    #[error("a transaction that writes must go through the log")]
    NotReadOnly,
    /// A lease with this id exists already.
    #[error("the lease exists already")]
    LeaseExists,
    /// A leader of an earlier term found the lease expired, or measured its time: a client may have kept it alive since.
    #[error("the request comes from the leader of an earlier term")]
    StaleTerm,
    /// A member's data differs from that of the others: no changes until the alarm is cleared. For a read: an evicted record cannot be read.
    #[error("a member is corrupt")]
    Corrupt,
    /// A downgrade is prepared already.
    #[error("a downgrade is prepared already")]
    DowngradeInProgress,
    /// No downgrade is prepared.
    #[error("no downgrade is prepared")]
    NoDowngrade,
    /// Users, roles or permissions forbid it.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
    /// An import forbids it, or a step does not fit the import.
    #[error(transparent)]
    Import(#[from] ImportRefusal),
}

/// Errors around an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub enum ImportRefusal {
    /// A write before the final batch.
    InProgress,
    /// The store has data of its own.
    NotEmpty,
    /// The store has data of a third cluster.
    OtherSource,
    /// The step is not the next one of the newest importer.
    Superseded,
    /// A batch is over its limit.
    TooLarge,
    /// A batch does not continue the store's history.
    Inconsistent,
}

impl ImportRefusal {
    /// For clients: what happened, and what to do.
    pub const fn text(self) -> &'static str {
        match self {
            Self::InProgress => {
                "a migration is filling this cluster; finish it with 'almadia migrate --cut-over'"
            }
            Self::NotEmpty => "this cluster has keys, history, leases or users; migrate into a new one",
            Self::OtherSource => "this cluster has data of another etcd; migrate into a new one",
            Self::Superseded => "another 'almadia migrate' has taken over",
            Self::TooLarge => "one revision has more than 256 MiB of changes; restore a snapshot instead",
            Self::Inconsistent => {
                "the changes do not continue this cluster's history; migrate into a new one"
            }
        }
    }
}

/// Errors of permission checks and of changes to users and roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// The request has no user although auth is enabled.
    #[error("authentication is enabled, and the request has no user")]
    UserEmpty,
    /// The user was authenticated before the last change of users and roles.
    #[error("users or roles have changed since the user was authenticated")]
    OldRevision,
    /// The user may not do this.
    #[error("permission denied")]
    PermissionDenied,
    /// The user `root` does not exist.
    #[error("there is no user root")]
    RootUserMissing,
    /// The user `root` does not have the role `root`.
    #[error("the user root does not have the role root")]
    RootRoleMissing,
    /// A user with this name exists already.
    #[error("the user exists already")]
    UserExists,
    /// The user does not exist.
    #[error("the user does not exist")]
    UserNotFound,
    /// A role without a name.
    #[error("the request names no role")]
    RoleEmpty,
    /// A role with this name exists already.
    #[error("the role exists already")]
    RoleExists,
    /// The role does not exist.
    #[error("the role does not exist")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("the role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("the permission is not granted to the role")]
    PermissionNotGranted,
    /// A permission without keys.
    #[error("no permission is given")]
    PermissionNotGiven,
    /// A change that would lock all users out, or a permission for no key.
    #[error("the change would lock out all users, or the permission covers no key")]
    InvalidManagement,
    /// Auth is disabled.
    #[error("authentication is not enabled")]
    NotEnabled,
}
