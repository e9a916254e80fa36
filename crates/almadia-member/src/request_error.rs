//! Defines why a proposal or a membership change has failed.

use crate::leader::LeaderRequestError;
use crate::member::{COMMAND_BYTES_MAX, ReadError};
use crate::membership::MembershipRefusal;
use bytes::Bytes;

/// The failure of a request that changes the store or the membership. The check that rejects a request creates the
/// error, so it names the actual cause. Only [`RequestError::TimedOut`] leaves the outcome unknown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RequestError {
    /// Also the response of a member that is not the leader of a proposal's term, after which the proposal is repeated.
    #[error("there is no leader")]
    NoLeader,
    #[error("too many pending requests; retry later")]
    Busy,
    #[error("request timed out; it may still be applied")]
    TimedOut,
    #[error("the member is stopping")]
    Stopped,
    #[error("this member is corrupt and is being repaired")]
    Corrupt,
    /// The command does not fit into a peer frame.
    #[error("the request is larger than the maximum of {COMMAND_BYTES_MAX} bytes")]
    TooLarge,
    /// The command could not be decoded from the log.
    #[error("the transaction exceeds the maximum nesting depth")]
    Malformed,
    #[error("request rejected: {0}")]
    NoSpace(Shortage),
    #[error(
        "database space is low: writes to the low-priority prefix \"{}\" are rejected",
        prefix.escape_ascii()
    )]
    LowPriority { prefix: Bytes },
    #[error(
        "the request would copy more than {bytes_max} bytes with ignore_value; split the transaction, or raise --memory-budget-bytes"
    )]
    CopiesTooMuch { bytes_max: u64 },
    #[error(
        "the deletion needs about {bytes} bytes of disk space, but {bytes_max} are available; delete fewer keys at a time and compact after each deletion, or free up space on the volume"
    )]
    DeletesTooMuch { bytes: u64, bytes_max: u64 },
    #[error(
        "rate limit exceeded for prefix \"{}\": the limit is {writes_per_second} writes per second",
        prefix.escape_ascii()
    )]
    RateLimited { prefix: Bytes, writes_per_second: u64 },
    #[error("permission denied: a membership change requires the role root")]
    PermissionDenied,
    #[error(
        "the other voters are still copying this member's retained history; retry later, or stop the member to remove it without that history"
    )]
    HistoryNotCopied,
    #[error(transparent)]
    Membership(#[from] MembershipRefusal),
}

/// The resource that a member lacks. The discriminants are part of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error, prost::Enumeration)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Shortage {
    /// A leader of an earlier release does not name the resource.
    #[error("disk space, memory or the storage quota is exhausted; the leader's log names which")]
    Unknown = 0,
    #[error("the storage quota is exhausted")]
    Quota = 1,
    #[error("memory is low")]
    Memory = 2,
    #[error("the disk is nearly full")]
    Disk = 3,
    #[error("checkpoints are failing, and recent changes fill their share of the memory")]
    Checkpoints = 4,
}

impl From<LeaderRequestError> for RequestError {
    fn from(error: LeaderRequestError) -> Self {
        match error {
            LeaderRequestError::NoLeader => Self::NoLeader,
            LeaderRequestError::TimedOut => Self::TimedOut,
            LeaderRequestError::Stopped => Self::Stopped,
        }
    }
}

impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Busy => Self::Busy,
            ReadError::NoLeader => Self::NoLeader,
            ReadError::TimedOut => Self::TimedOut,
            ReadError::Stopped => Self::Stopped,
            ReadError::Corrupt => Self::Corrupt,
        }
    }
}
