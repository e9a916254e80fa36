//! Defines the control commands, which have no counterpart in etcd.

use crate::RetentionChange;
use bytes::Bytes;
use prost::Message;
use std::fmt;

/// The replicated version that gates the features allowed in the log and the store's files. It never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The initial version of every cluster. All releases can read data written at this version.
    pub const INITIAL: Self = Self(2);
    /// Adds the time and author of revisions, the journal, and quotas.
    pub const HISTORY: Self = Self(3);
    /// Lets small overwrites exceed a byte quota by a bounded amount.
    pub const QUOTA_ALLOWANCE: Self = Self(4);
    /// Lowers the baseline of that allowance when the usage falls.
    pub const FALLING_BASELINE: Self = Self(5);
    /// Adds the policy for the retained history.
    pub const RETENTION: Self = Self(6);
    /// Lets two voters attach a witness.
    pub const WITNESS: Self = Self(7);
    /// Lets followers commit entries, and lets the leader check the permission for a forwarded lease renewal.
    pub const FOLLOWER_COMMIT: Self = Self(8);
    /// The highest version that this release supports.
    pub const LATEST: Self = Self::FOLLOWER_COMMIT;
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::INITIAL
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// A control command.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Control {
    /// The kind of command. `None` only if it was written by a newer release.
    #[prost(oneof = "ControlKind", tags = "1, 2, 3, 4, 5, 9, 10")]
    pub kind: Option<ControlKind>,
}

impl From<ControlKind> for Control {
    fn from(kind: ControlKind) -> Self {
        Self { kind: Some(kind) }
    }
}

/// The kinds of control commands.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
#[non_exhaustive]
pub enum ControlKind {
    /// Raises the [`ClusterVersion`]. A lower or equal version has no effect.
    #[prost(uint32, tag = "1")]
    RaiseVersion(u32),
    /// Creates or replaces the quota of a prefix.
    #[prost(message, tag = "2")]
    SetQuota(Quota),
    /// Deletes the quota of a prefix.
    #[prost(bytes = "bytes", tag = "3")]
    DeleteQuota(Bytes),
    /// Records the timestamp and author of the next membership change, whose own log entry has neither.
    #[prost(message, tag = "4")]
    AnnounceMembership(MembershipAnnouncement),
    /// A no-op that advances the log time, so that no later change gets an earlier timestamp.
    #[prost(message, tag = "5")]
    AdvanceTime(()),
    /// Sets several quotas at once. It has no effect if a quota has ever been set.
    #[prost(message, tag = "9")]
    InitialQuotas(QuotaList),
    /// Changes or erases the retained history. Requires [`ClusterVersion::RETENTION`].
    #[prost(message, tag = "10")]
    Retention(RetentionChange),
}

/// A log entry that records the timestamp and author of the membership change that follows it.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct MembershipAnnouncement {
    /// The member that is changed; 0 if it has no ID yet.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
}

/// A list of quotas.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct QuotaList {
    /// The quotas to set.
    #[prost(message, repeated, tag = "1")]
    pub quotas: Vec<Quota>,
}

/// The limits and the priority of the keys with one prefix.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Quota {
    /// The prefix; empty for all keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: Bytes,
    /// Maximum total size of the live keys and their values. Enforced when a command is applied.
    #[prost(uint64, optional, tag = "2")]
    pub bytes: Option<u64>,
    /// Maximum number of live keys. Enforced when a command is applied.
    #[prost(uint64, optional, tag = "3")]
    pub keys: Option<u64>,
    /// A [`Priority`], inherited from the parent prefix if absent. Used before a command is proposed.
    #[prost(enumeration = "Priority", optional, tag = "4")]
    pub priority: Option<i32>,
    /// Maximum rate of writes. Enforced before a command is proposed.
    #[prost(uint64, optional, tag = "5")]
    pub writes_per_second: Option<u64>,
}

/// Decides which writes are served first, and which are rejected first when resources run short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum Priority {
    /// The priority of keys without a quota.
    Normal = 0,
    /// Served last and rejected first.
    Low = 1,
    /// Served first and rejected last.
    High = 2,
}
