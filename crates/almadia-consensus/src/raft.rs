//! Configures openraft's types and converts between its indexes and ours.
//!
//! openraft's indexes start at 0 (the first membership) and ours at 1. Only [`to_index`] and [`from_index`] apply the
//! offset.

use almadia_command::membership::MemberInfo;
use almadia_command::{LogIndex, MemberId, Proposal, Term, Ticket};
use openraft::EntryPayload;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_std;
use openraft::metrics::RaftMetrics;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// The type configuration for openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Payload;
    type R = ();
    type NodeId = u64;
    type Node = RaftNode;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = RaftMembership;
    type MembershipEdit = openraft::impls::ChangeMembers<u64, RaftNode>;
    type Payload = EntryPayload<Payload, RaftMembership>;
    type Entry = openraft::Entry<CommittedLeader, Self::Payload>;
    type AsyncRuntime = crate::rng::Runtime;
    type Responder<T>
        = RejectionResponder<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type MetricsReceiver = openraft::type_config::alias::WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;
pub type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub type RaftLogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub type RaftVote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub type RaftMembership = openraft::Membership<u64, RaftNode>;
pub type RaftStoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub type RaftSnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub type CommittedLeader = <leader_id_std::LeaderId<u64, u64> as openraft::vote::RaftLeaderId>::Committed;

/// The candidate for which a member votes when it takes over. It is no member, and never counts as a leader.
pub const WITNESS_CANDIDATE: u64 = u64::MAX;

/// A member as openraft stores it in a membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftNode {
    /// Shared, because a follower's openraft clones the leader's node for every message.
    pub info: Arc<MemberInfo>,
    /// The ID of the attached witness on both members of a pair, and otherwise 0.
    pub witness: u64,
}

impl From<MemberInfo> for RaftNode {
    fn from(info: MemberInfo) -> Self {
        Self {
            info: Arc::new(info),
            witness: 0,
        }
    }
}

/// A proposal as an openraft entry payload.
#[derive(Clone, Debug)]
pub struct Payload(pub Proposal);

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes from {}", self.0.bytes().len(), self.0.origin())
    }
}

/// Receives proposals that were certainly not appended.
pub trait RejectionSink: Send + Sync + 'static {
    /// Called when the leader of the proposal's term has rejected it without appending it.
    fn refused(&self, ticket: Ticket);
}

/// Reports the rejection of one proposal.
///
/// Success is not reported, because the proposer gets the outcome when it applies the entry. A rejection before the
/// append is reported, because the command will never be applied and can be retried elsewhere. A discarded entry does
/// not count as rejected, because another member may have committed it.
pub struct RejectionResponder<T> {
    ticket: Ticket,
    rejections: Arc<dyn RejectionSink>,
    result: PhantomData<fn(T)>,
}

impl<T> RejectionResponder<T> {
    /// Creates a responder that reports to `rejections`.
    pub fn new(ticket: Ticket, rejections: Arc<dyn RejectionSink>) -> Self {
        Self {
            ticket,
            rejections,
            result: PhantomData,
        }
    }
}

impl<T: Send + 'static> Responder<TypeConfig, T> for RejectionResponder<T> {
    fn on_complete(self, result: T) {
        // openraft asks for a responder of any T and uses it with this one only.
        let refused = (&result as &dyn Any)
            .downcast_ref::<ClientWriteResult<TypeConfig>>()
            .is_some_and(|result| matches!(result, Err(ClientWriteError::ForwardToLeader(_))));
        if refused {
            self.rejections.refused(self.ticket);
        }
    }
}

/// Converts an openraft index to a log index.
pub fn to_index(index: u64) -> LogIndex {
    LogIndex(index + 1)
}

/// Converts a log index to an openraft index, or to `None` for "before the first entry".
pub fn from_index(index: LogIndex) -> Option<u64> {
    index.0.checked_sub(1)
}

/// Converts an openraft log ID to an index and term. `None` becomes (0, 0).
pub fn to_position(log_id: Option<&RaftLogId>) -> (LogIndex, Term) {
    log_id.map_or((LogIndex(0), Term(0)), |id| {
        (to_index(id.index), Term(id.leader_id.term))
    })
}

/// Converts an index and term to an openraft log ID.
pub fn from_position(index: LogIndex, term: Term) -> Option<RaftLogId> {
    Some(RaftLogId {
        leader_id: CommittedLeader::new(term.0),
        index: from_index(index)?,
    })
}

/// Converts an openraft vote to a WAL vote.
pub fn to_vote(vote: &RaftVote) -> almadia_wal::Vote {
    almadia_wal::Vote {
        term: Term(vote.leader_id.term),
        member: MemberId(vote.leader_id.voted_for),
        committed: vote.committed,
    }
}

/// Converts a WAL vote to an openraft vote.
pub fn from_vote(vote: &almadia_wal::Vote) -> RaftVote {
    let leader_id = leader_id_std::LeaderId {
        term: vote.term.0,
        voted_for: vote.member.0,
    };
    RaftVote {
        leader_id,
        committed: vote.committed,
    }
}
