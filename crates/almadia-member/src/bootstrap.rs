//! Bootstraps one cluster, and never two, from members with empty directories.
//!
//! A member with an empty directory asks all members of its list. If one of them belongs to a cluster, no new cluster is made: a member
//! that the cluster's configuration names by its instance id receives that configuration. Any other member waits for admission: the members
//! of the cluster tell it the id that was allotted to it, either when the cluster was bootstrapped without it or by `MemberAdd`. If no
//! cluster exists, one member has a majority of the list accept a new one ([`ballot`]): the first in name order when all members answer and
//! know the same instance ids, or any member after a moment. Every member persists its promise before it answers, and before it votes.
//!
//! [`decide`] and [`BootstrapState`] are pure; [`BootstrapService`] acts on them. This module never decides which members join an existing
//! cluster ([`Admission`] does), and never opens a socket. `docs/internals/founding.md` has the proof.

mod ballot;
mod keeping;
mod message;
mod proposing;
mod rules;
mod service;
mod state;
mod voting;

pub use almadia_identity::{FOUNDING_FILE, InitialState};
pub use ballot::{Acceptor, Ballot, Choice, Proposer};
pub use keeping::KeepingError;
pub use message::{Accepted, Admitted, Answer, Ask, Found, FoundAck, Frame, FrameError, Prepare, Promise};
pub use rules::{Heard, Situation, Step, WaitReason, decide};
pub use service::{
    Admission, Admittance, Admitting, BootstrapError, BootstrapOptions, BootstrapService, establish,
};
pub use state::{Asking, BootstrapState, OfferRefusal};
pub use voting::Learned;

/// One member of `--initial-cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialPeer {
    /// Its name; the first in name order bootstraps the cluster.
    pub name: String,
    /// The URLs where other members reach it.
    pub peer_urls: Vec<String>,
}

#[cfg(test)]
mod tests;
