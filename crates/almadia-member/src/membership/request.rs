//! Defines the membership change requests that members send to the leader.
//!
//! Requests are idempotent: each describes the desired result, and succeeds if that result already holds.

use super::MembershipRefusal;
use almadia_command::{LogIndex, MemberId};
use bytes::Bytes;
use prost::Message;

/// The [`ChangeOutcome::Refused`] code for an author without the `root` role.
pub(super) const PERMISSION_DENIED: u32 = 100;

/// A request for one membership change.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeRequest {
    /// The requested change.
    #[prost(oneof = "Change", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub change: Option<Change>,
    /// Whether to skip the quorum check, because the requester has [`ChangeRules::is_strict`] disabled.
    #[prost(bool, tag = "9")]
    pub is_reckless: bool,
    /// See [`ChangeRules::learners_max`]. 0 selects the default.
    #[prost(uint32, tag = "10")]
    pub learners_max: u32,
    /// The encoded [`Author`](almadia_command::Author) of a client request, or empty for internal changes.
    #[prost(bytes = "bytes", tag = "11")]
    pub author: Bytes,
}

/// The rules for the changes that clients request from this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRules {
    /// Whether to reject changes that could lose the quorum (`--strict-reconfig-check`).
    pub is_strict: bool,
    /// Maximum number of learners (`--max-learners`).
    pub learners_max: u32,
}

impl Default for ChangeRules {
    fn default() -> Self {
        Self {
            is_strict: true,
            learners_max: 1,
        }
    }
}

impl ChangeRequest {
    /// Creates a request that is validated with the given rules.
    pub fn new(change: Change, rules: ChangeRules) -> Self {
        Self {
            change: Some(change),
            is_reckless: !rules.is_strict,
            learners_max: rules.learners_max,
            author: Bytes::new(),
        }
    }

    /// The rules for this change.
    pub fn rules(&self) -> ChangeRules {
        let learners_max = match self.learners_max {
            0 => ChangeRules::default().learners_max,
            count => count,
        };
        ChangeRules {
            is_strict: !self.is_reckless,
            learners_max,
        }
    }
}

/// The kinds of changes.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Change {
    /// Add a member.
    #[prost(message, tag = "1")]
    Add(Add),
    /// Remove a member. The requester has confirmed that the member existed after the client's request.
    #[prost(fixed64, tag = "2")]
    Remove(u64),
    /// Change a member's peer URLs.
    #[prost(message, tag = "3")]
    Update(Update),
    /// Promote a learner. The requester has confirmed that the member was a learner after the client's request.
    #[prost(fixed64, tag = "4")]
    Promote(u64),
    /// A new member claims the ID that was reserved for its address.
    #[prost(message, tag = "5")]
    IdClaim(IdClaim),
    /// A member publishes its name and client URLs.
    #[prost(message, tag = "6")]
    Publish(Publish),
    /// A new member requests to join. The leader only records the request.
    #[prost(message, tag = "7")]
    JoinRequest(JoinRequest),
    /// A member reports that it is beyond the target size. The leader only records the report, and responds "done" if
    /// the removal is waiting only for the client drain.
    #[prost(message, tag = "8")]
    Leave(Leave),
}

/// See [`Change::JoinRequest`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinRequest {
    /// The random instance ID of the data directory.
    #[prost(fixed64, tag = "1")]
    pub instance: u64,
    /// The new member's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The new member's peer URLs.
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::Leave`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Leave {
    /// The ID of the leaving member.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// Whether the member has client requests in flight or still accepts new ones.
    #[prost(bool, tag = "2")]
    pub serves_clients: bool,
}

/// See [`Change::Add`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Add {
    /// The ID generated for the new member.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// The new member's peer URLs.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// Whether the member is added as a learner.
    #[prost(bool, tag = "3")]
    pub is_learner: bool,
}

/// See [`Change::Update`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Update {
    /// The ID of the member to update.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// The new peer URLs.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::IdClaim`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IdClaim {
    /// The random instance ID of the data directory.
    #[prost(fixed64, tag = "1")]
    pub instance: u64,
    /// The peer URLs of the claiming member.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::Publish`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publish {
    /// The member ID.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// The member name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The advertised client URLs.
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
}

/// The leader's response to a change request.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeResponse {
    /// The outcome of the request.
    #[prost(oneof = "ChangeOutcome", tags = "1, 2, 3")]
    pub outcome: Option<ChangeOutcome>,
}

/// See [`ChangeResponse`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ChangeOutcome {
    /// The requested change is in effect.
    #[prost(message, tag = "1")]
    Done(CompletedChange),
    /// The request was rejected without a log entry. Holds a [`MembershipRefusal`] discriminant.
    #[prost(uint32, tag = "2")]
    Refused(u32),
    /// The request was recorded but must wait, for the given human-readable reason.
    #[prost(string, tag = "3")]
    Waits(String),
}

/// See [`ChangeOutcome::Done`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CompletedChange {
    /// The log index from which the change is visible.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The changed member.
    #[prost(fixed64, tag = "2")]
    pub member: u64,
}

impl ChangeResponse {
    /// Creates a success response for a change that is visible from `index`.
    pub fn done(index: LogIndex, member: MemberId) -> Self {
        let (index, member) = (index.0, member.0);
        Self {
            outcome: Some(ChangeOutcome::Done(CompletedChange { index, member })),
        }
    }

    /// Creates a response for a request that was recorded but must wait.
    pub fn waits(reason: String) -> Self {
        Self {
            outcome: Some(ChangeOutcome::Waits(reason)),
        }
    }

    /// Creates a response for an author that may not change the membership.
    pub fn permission_denied() -> Self {
        Self {
            outcome: Some(ChangeOutcome::Refused(PERMISSION_DENIED)),
        }
    }

    /// Creates a rejection response.
    pub fn refused(refusal: MembershipRefusal) -> Self {
        Self {
            outcome: Some(ChangeOutcome::Refused(refusal as u32)),
        }
    }
}
