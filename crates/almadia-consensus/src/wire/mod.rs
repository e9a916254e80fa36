//! Encodes and decodes the frames that members exchange.
//!
//! Small, infrequent messages use protobuf, and entries use the custom layout in [`append`]. Decoders never panic,
//! whatever their input.

pub mod append;
pub mod control;
#[cfg(test)]
mod fuzz;
mod health;
pub mod inspect;
pub mod snapshot;

use crate::raft::{RaftLogId, RaftVote, from_position, from_vote, to_position, to_vote};
use almadia_command::{LogIndex, MemberId, Term};

/// A malformed frame, which closes its connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed peer message on the {lane} connection: {reason}")]
pub struct BadFrame {
    /// The lane on which the frame arrived.
    pub lane: &'static str,
    /// Description of the error.
    pub reason: String,
}

/// A vote on the wire.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct WireVote {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub member: u64,
    #[prost(bool, tag = "3")]
    pub committed: bool,
}

impl From<&RaftVote> for WireVote {
    fn from(vote: &RaftVote) -> Self {
        let vote = to_vote(vote);
        Self {
            term: vote.term.0,
            member: vote.member.0,
            committed: vote.committed,
        }
    }
}

impl From<WireVote> for RaftVote {
    fn from(wire: WireVote) -> Self {
        let (term, member) = (Term(wire.term), MemberId(wire.member));
        from_vote(&almadia_wal::Vote {
            term,
            member,
            committed: wire.committed,
        })
    }
}

/// A position in the log on the wire; index 0 means "none".
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct WirePosition {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

impl From<Option<&RaftLogId>> for WirePosition {
    fn from(log_id: Option<&RaftLogId>) -> Self {
        let (index, term) = to_position(log_id);
        Self {
            index: index.0,
            term: term.0,
        }
    }
}

impl From<WirePosition> for Option<RaftLogId> {
    fn from(wire: WirePosition) -> Self {
        from_position(LogIndex(wire.index), Term(wire.term))
    }
}
