//! Describes a pair's protection as one member sees it.

use std::fmt;

/// Whether the cluster would survive the loss of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WitnessState {
    /// Either member can take over.
    Protected,
    /// At least one member could not take over, for this reason.
    NoFailover(String),
    /// The member with this name is the sole voter.
    Degraded(String),
    /// This member cannot serve until it reaches the member with this name.
    Waiting(String),
    /// This member has no need for the witness, for this reason.
    Unused(String),
}

impl WitnessState {
    /// Every result of [`WitnessState::name`].
    pub const NAMES: &[&str] = &["protected", "no_failover", "degraded", "waiting", "unused"];

    /// Returns the name that metrics and JSON use.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Protected => "protected",
            Self::NoFailover(_) => "no_failover",
            Self::Degraded(_) => "degraded",
            Self::Waiting(_) => "waiting",
            Self::Unused(_) => "unused",
        }
    }
}

impl fmt::Display for WitnessState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protected => f.write_str("protected"),
            Self::NoFailover(reason) => write!(f, "no failover: {reason}"),
            Self::Degraded(name) => write!(f, "degraded: only {name} has the newest writes"),
            Self::Waiting(name) => write!(f, "waiting for {name}, which may have newer writes"),
            Self::Unused(reason) => write!(f, "unused: {reason}"),
        }
    }
}

/// The status of a member that has a witness.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WitnessStatus {
    /// The state of the pair.
    pub state: WitnessState,
    /// Whether the last request to the store succeeded.
    pub is_reachable: bool,
    /// The takeovers by this process.
    pub takeovers: u64,
}

impl WitnessStatus {
    /// Creates a status from its fields.
    pub fn new(state: WitnessState, is_reachable: bool, takeovers: u64) -> Self {
        Self {
            state,
            is_reachable,
            takeovers,
        }
    }
}
