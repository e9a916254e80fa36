//! Converts error messages from other processes to typed causes.
//!
//! etcd's protocol identifies an error by its message, and released members and support bundles have nothing else. The
//! phrases here are therefore part of the protocol. Errors that arise within a process carry their cause instead.

use crate::almadia_v1::FailureCause;

/// An error of etcd or Almadia that its status code does not identify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerError {
    /// Authentication is not enabled.
    AuthDisabled,
    /// The user name or the password is wrong.
    AuthFailed,
    /// Users or roles have changed since the login.
    AuthRevisionOld,
    /// The token has expired or is malformed.
    InvalidToken,
    /// The request has no credentials.
    LoginRequired,
    /// The user lacks a permission.
    PermissionDenied,
    /// A role with that name exists.
    RoleExists,
    /// The user root lacks the role root.
    NoRootRole,
    /// Compaction has discarded the revision.
    Compacted,
    /// The journal has dropped a requested event.
    EventsDropped,
    /// The lease has expired or never existed.
    LeaseNotFound,
    /// The member's data is damaged.
    Corrupt,
    /// The disk, the memory or the backend quota is exhausted.
    NoSpace,
    /// A prefix has reached its quota.
    PrefixQuota,
    /// A prefix has reached its write rate.
    RateLimited,
    /// The request has too many bytes.
    TooLarge,
    /// The transaction has too many operations.
    TooManyOperations,
    /// One end has rejected the certificate of the other.
    Certificate,
    /// A named election has no leader; the cluster may still have one.
    ElectionVacant,
    /// The member does not serve yet.
    Starting,
    /// The call was not executed, and may be retried on another member or later.
    Transient,
    /// The outcome is unknown. For Lock, Election, Hash, Defragment and Snapshot, etcd has no status code that says so.
    Undecided,
}

impl ServerError {
    /// Returns whether a server's message reports this error.
    pub fn matches(self, message: &str) -> bool {
        let contains = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
        let ends_with = |phrases: &[&str]| phrases.iter().any(|phrase| message.ends_with(phrase));
        match self {
            Self::AuthDisabled => ends_with(&["authentication is not enabled"]),
            Self::AuthFailed => contains(&["authentication failed"]),
            Self::AuthRevisionOld => ends_with(&["revision of auth store is old"]),
            Self::InvalidToken => ends_with(&["invalid auth token"]),
            Self::LoginRequired => ends_with(&["user name is empty"]),
            Self::PermissionDenied => ends_with(&["permission denied"]),
            Self::RoleExists => ends_with(&["role name already exists"]),
            Self::NoRootRole => ends_with(&["root user does not have root role"]),
            Self::Compacted => contains(&["required revision has been compacted"]),
            Self::EventsDropped => contains(&["the journal no longer has all events"]),
            Self::LeaseNotFound => ends_with(&["requested lease not found"]),
            Self::Corrupt => ends_with(&["corrupt cluster"]),
            Self::NoSpace => contains(&["database space exceeded"]),
            Self::PrefixQuota => contains(&["quota exceeded for prefix"]),
            Self::RateLimited => contains(&["rate limit exceeded"]),
            Self::TooLarge => contains(&["request is too large", "larger than max"]),
            Self::TooManyOperations => contains(&["too many operations"]),
            Self::Certificate => contains(&["certificate"]),
            Self::ElectionVacant => message == "election: no leader",
            Self::Starting => message.starts_with("this member does not serve yet: "),
            Self::Transient => ends_with(&[
                "no leader",
                "too many requests",
                "rpc not supported for learner",
                "unhealthy cluster",
                "raft proposal dropped",
                "too many bytes of unfinished requests (--max-unfinished-bytes)",
                "the rest of the request did not come in time (--client-body-timeout)",
            ]),
            Self::Undecided => contains(&[
                "request timed out",
                "server stopped",
                "leader changed",
                "canceled",
                "context deadline exceeded",
                "transport",
                "connection",
                "grpc-status",
            ]),
        }
    }
}

/// Classifies a message that has arrived without a cause.
pub fn failure_cause(message: &str) -> FailureCause {
    // A startup message may quote the errors of peers, so it is recognized first.
    match message {
        "" => FailureCause::Unspecified,
        _ if message.contains("waiting to be added to that cluster") => FailureCause::AwaitsAdmission,
        _ if ServerError::Starting.matches(message) => FailureCause::Starting,
        _ if ServerError::Certificate.matches(message) || message.contains("TLS") => FailureCause::Tls,
        _ if message.contains("timed out") => FailureCause::Timeout,
        _ if message.ends_with("leader") => FailureCause::NoLeader,
        _ => FailureCause::Other,
    }
}

/// Returns the name of the member that a peer's handshake has found in place of the expected one.
pub fn unexpected_member_name(message: &str) -> Option<&str> {
    let (_id, name) = message.split_once(", found member ")?.1.split_once(' ')?;
    Some(name)
}
