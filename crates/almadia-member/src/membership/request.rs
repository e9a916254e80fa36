//! Defines the requests for membership changes from a member to the leader.
//!
//! A request may arrive twice: it names the result, and a result that exists already is a success.

use super::MembershipRefusal;
use almadia_command::{LogIndex, MemberId};
use bytes::Bytes;
use prost::Message;

/// The number in [`Outcome::Refused`] for an author without the role `root`. [`MembershipRefusal`] is exhaustive and has no such variant, so
/// members of all releases report a timeout; the API layer then checks the caller again for the exact error.
const PERMISSION_DENIED: u32 = 100;

/// One change.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeRequest {
    /// The change.
    #[prost(oneof = "Change", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub change: Option<Change>,
    /// The check for a majority is off: the asking member has [`ChangeRules::is_strict`] off.
    #[prost(bool, tag = "9")]
    pub is_reckless: bool,
    /// See [`ChangeRules::learners_max`]; 0 for its default.
    #[prost(uint32, tag = "10")]
    pub learners_max: u32,
    /// The encoded [`Author`](almadia_command::Author) of a client's change; empty for the cluster's own changes.
    #[prost(bytes = "bytes", tag = "11")]
    pub author: Bytes,
}

/// The rules for the changes that clients request from this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRules {
    /// Changes that could cost the majority are refused (`--strict-reconfig-check`).
    pub is_strict: bool,
    /// Learners at the same time at most (`--max-learners`).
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
    /// Requests a change by these rules.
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
    /// Remove a member. The asking member has seen it in the membership after its client's request.
    #[prost(fixed64, tag = "2")]
    Remove(u64),
    /// Change a member's peer URLs.
    #[prost(message, tag = "3")]
    Update(Update),
    /// Promote a learner. The asking member has seen it as a learner after its client's request.
    #[prost(fixed64, tag = "4")]
    Promote(u64),
    /// An empty data directory claims the id that was allotted to its address.
    #[prost(message, tag = "5")]
    IdClaim(IdClaim),
    /// A member publishes its name and client URLs.
    #[prost(message, tag = "6")]
    Publish(Publish),
    /// An empty data directory asks for admission. The request itself changes nothing: the leader notes it.
    #[prost(message, tag = "7")]
    JoinRequest(JoinRequest),
    /// A member reports that it is beyond the target size. The report itself changes nothing: the leader notes it, and answers "done" when
    /// only the member's clients prevent the removal.
    #[prost(message, tag = "8")]
    Leave(Leave),
}

/// See [`Change::JoinRequest`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinRequest {
    /// The number drawn for the data directory.
    #[prost(fixed64, tag = "1")]
    pub instance: u64,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its peer URLs.
    #[prost(string, repeated, tag = "3")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::Leave`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Leave {
    /// The member.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// Clients have calls under way through it, or may begin some.
    #[prost(bool, tag = "2")]
    pub serves_clients: bool,
}

/// See [`Change::Add`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Add {
    /// The id drawn for it.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// Its peer URLs.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// It stays without a vote.
    #[prost(bool, tag = "3")]
    pub is_learner: bool,
}

/// See [`Change::Update`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Update {
    /// The member.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// Its new peer URLs.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::IdClaim`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IdClaim {
    /// The number drawn for the data directory.
    #[prost(fixed64, tag = "1")]
    pub instance: u64,
    /// Its peer URLs.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
}

/// See [`Change::Publish`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publish {
    /// The member.
    #[prost(fixed64, tag = "1")]
    pub member: u64,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its client URLs.
    #[prost(string, repeated, tag = "3")]
    pub client_urls: Vec<String>,
}

/// The leader's answer to a change.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeResponse {
    /// Done or refused.
    #[prost(oneof = "Outcome", tags = "1, 2, 3")]
    pub outcome: Option<Outcome>,
}

/// See [`ChangeResponse`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Outcome {
    /// The membership is as requested.
    #[prost(message, tag = "1")]
    Done(Done),
    /// Refused, and nothing was written: a [`MembershipRefusal`] by its number.
    #[prost(uint32, tag = "2")]
    Refused(u32),
    /// The request was noted; why it must wait, for people.
    #[prost(string, tag = "3")]
    Waits(String),
}

/// See [`Outcome::Done`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Done {
    /// Every member that has applied this entry knows the change.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The changed member.
    #[prost(fixed64, tag = "2")]
    pub member: u64,
}

impl ChangeResponse {
    /// The membership is as requested, for every member that has applied the log up to `index`.
    pub fn done(index: LogIndex, member: MemberId) -> Self {
        let (index, member) = (index.0, member.0);
        Self {
            outcome: Some(Outcome::Done(Done { index, member })),
        }
    }

    /// The request was noted and must wait.
    pub fn waits(reason: String) -> Self {
        Self {
            outcome: Some(Outcome::Waits(reason)),
        }
    }

    /// The author may not change the membership.
    pub fn permission_denied() -> Self {
        Self {
            outcome: Some(Outcome::Refused(PERMISSION_DENIED)),
        }
    }

    /// The request is refused.
    pub fn refused(refusal: MembershipRefusal) -> Self {
        Self {
            outcome: Some(Outcome::Refused(refusal as u32)),
        }
    }
}
