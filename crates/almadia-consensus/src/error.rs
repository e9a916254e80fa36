//! Defines the errors that several parts of consensus return.

/// Consensus has stopped because the member is shutting down or its log failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Raft has stopped: {0}")]
pub struct ConsensusStopped(pub String);

/// Why a read could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// This member does not lead, or could not confirm it; send the read to the leader, or retry.
    #[error("failed to confirm leadership for a linearizable read; retry the request")]
    NotLeader,
    /// Consensus has stopped.
    #[error(transparent)]
    Ended(#[from] ConsensusStopped),
}

pub(crate) fn ended(error: impl std::fmt::Display) -> ConsensusStopped {
    ConsensusStopped(error.to_string())
}

pub(crate) fn to_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
