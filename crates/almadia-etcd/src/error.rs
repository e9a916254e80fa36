//! Maps every error a client can get to etcd's exact code and text.
//!
//! Clients match errors by their message, so all of this crate's error messages must be defined here.

use crate::backend::ReadError;
use almadia_member::internal::RequestError;
use almadia_member::{MembershipRefusal, MoveLeaderError};
use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::with_cause;
use almadia_store::{AuthRefusal, ImportRefusal, Refusal};
use tonic::{Code, Status};

#[doc(hidden)]
pub use crate::released::Fault;

/// An error of the etcd API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiError {
    /// A request or an operation without a key.
    EmptyKey,
    /// A put with `ignore_value` or `ignore_lease` on a missing key, or an empty operation.
    KeyNotFound,
    /// A put with both `ignore_value` and a value.
    ValueProvided,
    /// A put with both `ignore_lease` and a lease.
    LeaseProvided,
    /// More compares or operations than allowed.
    TooManyOperations,
    /// Two writes to one key in a transaction.
    DuplicateKey,
    /// A client version that is not valid text.
    InvalidApiVersion,
    /// An unknown sort order or sort target.
    InvalidSortOption,
    /// The request does not fit into a log entry.
    RequestTooLarge,
    /// A revision that is already compacted.
    Compacted,
    /// A revision that does not exist yet.
    FutureRevision,
    /// No space left.
    NoSpace,
    /// Too many pending requests.
    TooManyRequests,
    /// More watches on this member than allowed.
    TooManyWatches,
    /// More watches on one stream than allowed.
    TooManyStreamWatches,
    /// More leases than allowed.
    TooManyLeases,
    /// Too many recent failed logins.
    TooManyLogins,
    /// A transaction with reads that add up to several times the whole store.
    TooMuchToRead,
    /// Partially received messages exceed their memory limit.
    TooMuchUnfinished,
    /// The rest of a message did not arrive in time.
    MessageLate,
    /// A lease that does not exist.
    LeaseNotFound,
    /// A lease with an id that is in use.
    LeaseExists,
    /// A lease with a TTL above the maximum.
    LeaseTtlTooLarge,
    /// A member's state differs from that of the others.
    Corrupt,
    /// An authentication or authorization error.
    Auth(AuthRefusal),
    /// A migration error, which has no equivalent in etcd.
    Import(ImportRefusal),
    /// A wrong password, or an unknown user.
    AuthenticationFailed,
    /// A user without a password logs in with one, or the given hash is invalid.
    NoPasswordUser,
    /// A password that bcrypt would truncate.
    PasswordTooLong,
    /// A token that was never issued, or has expired.
    InvalidToken,
    /// A login on a member that can verify tokens but not issue them.
    VerifyOnly,
    /// An invalid version.
    WrongDowngradeVersion,
    /// A version that a downgrade cannot target.
    InvalidDowngradeVersion,
    /// A downgrade is already in progress.
    DowngradeInProgress,
    /// No downgrade is in progress.
    NoDowngrade,
    /// The current version is unknown.
    NoClusterVersion,
    /// The session's lease expired while waiting for a lock.
    SessionExpired,
    /// The election has no leader.
    ElectionNoLeader,
    /// The caller is no longer the election's leader.
    ElectionNotLeader,
    /// The election request has no leader key.
    LeaderMissing,
    /// A member that does not exist.
    MemberNotFound,
    /// A member with an id that is in use.
    MemberExists,
    /// Peer URLs that another member uses.
    PeerUrlExists,
    /// Malformed peer URLs.
    BadMemberUrls,
    /// Too few members have ever started.
    NotEnoughStarted,
    /// Too few members are reachable, or this one is in quarantine.
    Unhealthy,
    /// Too many learners.
    TooManyLearners,
    /// A promotion of a member that is not a learner.
    NotLearner,
    /// A promotion of a learner that has not caught up.
    LearnerNotReady,
    /// A request that a learner does not serve.
    NotForLearner,
    /// A transfer of leadership to a member that cannot be the leader.
    BadLeaderTransferee,
    /// A request that only the leader serves.
    NotLeader,
    /// No leader is known.
    NoLeader,
    /// The member is stopping.
    Stopped,
    /// The request timed out, and its outcome is unknown.
    TimedOut,
}

impl ApiError {
    /// All errors, for tests and tables.
    pub const ALL: [Self; 53] = [
        Self::EmptyKey,
        Self::KeyNotFound,
        Self::ValueProvided,
        Self::LeaseProvided,
        Self::TooManyOperations,
        Self::DuplicateKey,
        Self::InvalidApiVersion,
        Self::InvalidSortOption,
        Self::RequestTooLarge,
        Self::Compacted,
        Self::FutureRevision,
        Self::NoSpace,
        Self::TooManyRequests,
        Self::TooManyWatches,
        Self::TooManyStreamWatches,
        Self::TooManyLeases,
        Self::TooManyLogins,
        Self::TooMuchToRead,
        Self::TooMuchUnfinished,
        Self::MessageLate,
        Self::LeaseNotFound,
        Self::LeaseExists,
        Self::LeaseTtlTooLarge,
        Self::Corrupt,
        Self::AuthenticationFailed,
        Self::NoPasswordUser,
        Self::PasswordTooLong,
        Self::InvalidToken,
        Self::VerifyOnly,
        Self::WrongDowngradeVersion,
        Self::InvalidDowngradeVersion,
        Self::DowngradeInProgress,
        Self::NoDowngrade,
        Self::NoClusterVersion,
        Self::SessionExpired,
        Self::ElectionNoLeader,
        Self::ElectionNotLeader,
        Self::LeaderMissing,
        Self::MemberNotFound,
        Self::MemberExists,
        Self::PeerUrlExists,
        Self::BadMemberUrls,
        Self::NotEnoughStarted,
        Self::Unhealthy,
        Self::TooManyLearners,
        Self::NotLearner,
        Self::LearnerNotReady,
        Self::NotForLearner,
        Self::BadLeaderTransferee,
        Self::NotLeader,
        Self::NoLeader,
        Self::Stopped,
        Self::TimedOut,
    ];

    /// Returns the gRPC code and the text, both part of etcd's contract.
    pub const fn code_and_text(self) -> (Code, &'static str) {
        match self {
            Self::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
            Self::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
            Self::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
            Self::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
            Self::TooManyOperations => (Code::InvalidArgument, TOO_MANY_OPERATIONS),
            Self::DuplicateKey => (Code::InvalidArgument, DUPLICATE_KEY),
            Self::InvalidApiVersion => (Code::InvalidArgument, "etcdserver: invalid client api version"),
            Self::InvalidSortOption => (Code::InvalidArgument, "etcdserver: invalid sort option"),
            Self::RequestTooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
            Self::Compacted => (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            Self::FutureRevision => (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            Self::NoSpace => (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
            ),
            Self::TooManyRequests => (Code::ResourceExhausted, "etcdserver: too many requests"),
            Self::TooManyWatches
            | Self::TooManyStreamWatches
            | Self::TooManyLeases
            | Self::TooManyLogins
            | Self::TooMuchToRead
            | Self::TooMuchUnfinished
            | Self::MessageLate => bound_code_and_text(self),
            Self::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
            Self::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
            Self::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
            Self::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
            Self::Auth(refusal) => auth_code_and_text(refusal),
            Self::Import(refusal) => (Code::FailedPrecondition, refusal.text()),
            Self::AuthenticationFailed
            | Self::NoPasswordUser
            | Self::PasswordTooLong
            | Self::VerifyOnly
            | Self::InvalidToken => login_code_and_text(self),
            Self::WrongDowngradeVersion
            | Self::InvalidDowngradeVersion
            | Self::DowngradeInProgress
            | Self::NoDowngrade
            | Self::NoClusterVersion => downgrade_code_and_text(self),
            Self::SessionExpired | Self::ElectionNoLeader | Self::ElectionNotLeader | Self::LeaderMissing => {
                (Code::Unknown, recipe_text(self))
            }
            Self::MemberNotFound
            | Self::MemberExists
            | Self::PeerUrlExists
            | Self::BadMemberUrls
            | Self::NotEnoughStarted
            | Self::Unhealthy
            | Self::TooManyLearners
            | Self::NotLearner
            | Self::LearnerNotReady
            | Self::NotForLearner
            | Self::BadLeaderTransferee
            | Self::NotLeader => cluster_code_and_text(self),
            Self::NoLeader => (Code::Unavailable, NO_LEADER),
            Self::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
            Self::TimedOut => (Code::Unavailable, "etcdserver: request timed out"),
        }
    }

    /// Converts to a status with the code `Unknown`, as etcd's Lock and Election services do.
    pub fn without_code(self) -> Status {
        let (_, text) = self.code_and_text();
        Status::unknown(text)
    }
}

/// Returns the code and message for a Cluster service or leadership transfer error.
const fn cluster_code_and_text(error: ApiError) -> (Code, &'static str) {
    use Code::{FailedPrecondition, InvalidArgument, NotFound, Unavailable};
    match error {
        ApiError::MemberNotFound => (NotFound, "etcdserver: member not found"),
        ApiError::MemberExists => (FailedPrecondition, "etcdserver: member ID already exist"),
        ApiError::PeerUrlExists => (FailedPrecondition, "etcdserver: Peer URLs already exists"),
        ApiError::BadMemberUrls => (InvalidArgument, "etcdserver: given member URLs are invalid"),
        ApiError::NotEnoughStarted => (
            FailedPrecondition,
            "etcdserver: re-configuration failed due to not enough started members",
        ),
        ApiError::TooManyLearners => (
            FailedPrecondition,
            "etcdserver: too many learner members in cluster",
        ),
        ApiError::NotLearner => (
            FailedPrecondition,
            "etcdserver: can only promote a learner member",
        ),
        ApiError::LearnerNotReady => (
            FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        ApiError::NotForLearner => (FailedPrecondition, "etcdserver: rpc not supported for learner"),
        ApiError::BadLeaderTransferee => (FailedPrecondition, "etcdserver: bad leader transferee"),
        ApiError::NotLeader => (FailedPrecondition, "etcdserver: not leader"),
        _ => (Unavailable, "etcdserver: unhealthy cluster"),
    }
}

const TOO_MANY_OPERATIONS: &str = "etcdserver: too many operations in txn request";
const DUPLICATE_KEY: &str = "etcdserver: duplicate key given in txn request";

/// Returns the message for a Lock or Election service error.
const fn recipe_text(error: ApiError) -> &'static str {
    match error {
        ApiError::SessionExpired => "mutex: session is expired",
        ApiError::ElectionNoLeader => "election: no leader",
        ApiError::ElectionNotLeader => "election: not leader",
        _ => "\"leader\" field must be provided",
    }
}

/// Errors for limits that etcd does not have. Each message names the flag.
const fn bound_code_and_text(error: ApiError) -> (Code, &'static str) {
    use Code::{DeadlineExceeded, ResourceExhausted};
    match error {
        ApiError::TooManyWatches => (
            ResourceExhausted,
            "almadia: too many watches on this member (--max-watches)",
        ),
        ApiError::TooManyStreamWatches => (
            ResourceExhausted,
            "almadia: too many watches on one stream (--max-watches-per-stream)",
        ),
        ApiError::TooManyLeases => (ResourceExhausted, "almadia: too many leases (--max-leases)"),
        ApiError::TooManyLogins => (
            ResourceExhausted,
            "almadia: too many failed login attempts; try again in a minute (--max-failed-logins)",
        ),
        ApiError::TooMuchToRead => (
            ResourceExhausted,
            "almadia: the transaction reads too many keys; split it into smaller transactions, or raise --max-answer-bytes",
        ),
        ApiError::MessageLate => (
            DeadlineExceeded,
            "almadia: the rest of the request did not come in time (--client-body-timeout)",
        ),
        _ => (
            ResourceExhausted,
            "almadia: too many bytes of unfinished requests (--max-unfinished-bytes)",
        ),
    }
}

const fn login_code_and_text(error: ApiError) -> (Code, &'static str) {
    match error {
        ApiError::AuthenticationFailed => (
            Code::InvalidArgument,
            "etcdserver: authentication failed, invalid user ID or password",
        ),
        // etcd gives these three no code.
        ApiError::NoPasswordUser => (
            Code::Unknown,
            "auth: authentication failed, password was given for no password user",
        ),
        ApiError::PasswordTooLong => (Code::Unknown, "bcrypt: password length exceeds 72 bytes"),
        ApiError::VerifyOnly => (
            Code::Unknown,
            "auth: token signing attempted with verify-only key",
        ),
        _ => (Code::Unauthenticated, "etcdserver: invalid auth token"),
    }
}

const fn downgrade_code_and_text(error: ApiError) -> (Code, &'static str) {
    use Code::{FailedPrecondition, InvalidArgument};
    match error {
        ApiError::WrongDowngradeVersion => (
            InvalidArgument,
            "etcdserver: wrong downgrade target version format",
        ),
        ApiError::InvalidDowngradeVersion => {
            (InvalidArgument, "etcdserver: invalid downgrade target version")
        }
        ApiError::DowngradeInProgress => (
            FailedPrecondition,
            "etcdserver: cluster has a downgrade job in progress",
        ),
        ApiError::NoDowngrade => (FailedPrecondition, "etcdserver: no inflight downgrade job"),
        _ => (
            FailedPrecondition,
            "etcdserver: cluster version not found during downgrade",
        ),
    }
}

const fn auth_code_and_text(refusal: AuthRefusal) -> (Code, &'static str) {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied};
    match refusal {
        AuthRefusal::UserEmpty => (InvalidArgument, "etcdserver: user name is empty"),
        AuthRefusal::OldRevision => (InvalidArgument, "etcdserver: revision of auth store is old"),
        AuthRefusal::PermissionDenied => (PermissionDenied, "etcdserver: permission denied"),
        AuthRefusal::RootUserMissing => (FailedPrecondition, "etcdserver: root user does not exist"),
        AuthRefusal::RootRoleMissing => (
            FailedPrecondition,
            "etcdserver: root user does not have root role",
        ),
        AuthRefusal::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
        AuthRefusal::UserNotFound => (FailedPrecondition, "etcdserver: user name not found"),
        AuthRefusal::RoleEmpty => (InvalidArgument, "etcdserver: role name is empty"),
        AuthRefusal::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
        AuthRefusal::RoleNotFound => (FailedPrecondition, "etcdserver: role name not found"),
        AuthRefusal::RoleNotGranted => (FailedPrecondition, "etcdserver: role is not granted to the user"),
        AuthRefusal::PermissionNotGranted => (
            FailedPrecondition,
            "etcdserver: permission is not granted to the role",
        ),
        AuthRefusal::PermissionNotGiven => (InvalidArgument, "etcdserver: permission not given"),
        AuthRefusal::InvalidManagement => (InvalidArgument, "etcdserver: invalid auth management"),
        AuthRefusal::NotEnabled => (FailedPrecondition, "etcdserver: authentication is not enabled"),
    }
}

/// The error message for a missing leader, also reported in `Status` responses.
pub const NO_LEADER: &str = "etcdserver: no leader";

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let (code, text) = error.code_and_text();
        let status = Self::new(code, text);
        match error {
            ApiError::MessageLate | ApiError::TooMuchUnfinished => {
                with_cause(status, FailureCause::RequestIncomplete)
            }
            _ => status,
        }
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Busy => Self::TooManyRequests,
            ReadError::NoLeader => Self::NoLeader,
            ReadError::TimedOut => Self::TimedOut,
            ReadError::Stopped => Self::Stopped,
            ReadError::Corrupt => Self::Corrupt,
        }
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Membership(refusal) => match refusal {
                MembershipRefusal::MemberNotFound => Self::MemberNotFound,
                MembershipRefusal::IdTaken => Self::MemberExists,
                MembershipRefusal::PeerUrlTaken => Self::PeerUrlExists,
                MembershipRefusal::NotEnoughStarted => Self::NotEnoughStarted,
                MembershipRefusal::Unhealthy => Self::Unhealthy,
                MembershipRefusal::TooManyLearners => Self::TooManyLearners,
                MembershipRefusal::NotLearner => Self::NotLearner,
                MembershipRefusal::LearnerNotReady => Self::LearnerNotReady,
            },
            RequestError::HistoryNotCopied => Self::Unhealthy,
            RequestError::NoLeader => Self::NoLeader,
            RequestError::TimedOut => Self::TimedOut,
            RequestError::Stopped => Self::Stopped,
            RequestError::Busy | RequestError::RateLimited { .. } => Self::TooManyRequests,
            RequestError::NoSpace(_)
            | RequestError::LowPriority { .. }
            | RequestError::CopiesTooMuch { .. }
            | RequestError::DeletesTooMuch { .. } => Self::NoSpace,
            RequestError::TooLarge => Self::RequestTooLarge,
            RequestError::Malformed => Self::TooManyOperations,
            RequestError::PermissionDenied => Self::Auth(AuthRefusal::PermissionDenied),
            RequestError::Corrupt => Self::Corrupt,
        }
    }
}

impl From<MoveLeaderError> for ApiError {
    fn from(error: MoveLeaderError) -> Self {
        match error {
            MoveLeaderError::NotLeader => Self::NotLeader,
            MoveLeaderError::BadTransferee => Self::BadLeaderTransferee,
            MoveLeaderError::TimedOut => Self::TimedOut,
            MoveLeaderError::Stopped => Self::Stopped,
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::KeyNotFound | Refusal::EmptyOperation => Self::KeyNotFound,
            Refusal::LeaseNotFound => Self::LeaseNotFound,
            Refusal::Compacted => Self::Compacted,
            Refusal::FutureRevision => Self::FutureRevision,
            Refusal::NoSpace => Self::NoSpace,
            Refusal::EmptyKey => Self::EmptyKey,
            Refusal::KeyTooLong => Self::RequestTooLarge,
            Refusal::InvalidSort => Self::InvalidSortOption,
            Refusal::NestedTooDeeply => Self::TooManyOperations,
            Refusal::NotReadOnly => unreachable!("a transaction that writes was read"),
            Refusal::LeaseExists => Self::LeaseExists,
            // Only the leader's own commands carry a term.
            Refusal::StaleTerm => Self::TimedOut,
            Refusal::Corrupt => Self::Corrupt,
            Refusal::DowngradeInProgress => Self::DowngradeInProgress,
            Refusal::NoDowngrade => Self::NoDowngrade,
            Refusal::Auth(refusal) => Self::Auth(refusal),
            Refusal::Import(refusal) => Self::Import(refusal),
        }
    }
}
