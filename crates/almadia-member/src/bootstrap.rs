//! Bootstraps exactly one cluster from members with empty data directories.
//!
//! A member with an empty data directory queries all initial members. If any of them belongs to a cluster, no new
//! cluster is created. A member whose instance ID is in that cluster's initial configuration receives the
//! configuration. Any other member waits for admission, and receives the ID that was reserved for it, either by
//! `MemberAdd` or when the cluster was bootstrapped without it. If no cluster exists, one member proposes a new cluster
//! to a majority of the initial members ([`ballot`]). The proposer is the first member by name if all members respond
//! and agree on the instance IDs, or any member after a delay. Every member persists its promise before it responds or
//! votes.
//!
//! [`decide`] and [`BootstrapState`] are pure; [`BootstrapService`] performs the I/O. This module does not open sockets
//! or decide which members join an existing cluster (see [`Admission`]). `docs/internals/bootstrap.md` has the proof.

mod acceptor;
mod ballot;
mod message;
mod persistence;
mod proposer;
mod rules;
mod service;
mod state;

pub use acceptor::ChosenCluster;
pub use almadia_identity::{FOUNDING_FILE, InitialState};
pub use ballot::{Acceptor, Ballot, Choice, Proposer};
pub use message::{
    Accepted, Frame, FrameError, InitialConfig, InitialConfigAck, JoinAccepted, MembershipQuery,
    MembershipReply, Prepare, Promise,
};
pub use persistence::AcceptorStorageError;
pub use rules::{BootstrapInput, QueryResult, Step, WaitReason, decide};
pub use service::{
    Admission, AdmissionFuture, AdmissionResult, BootstrapError, BootstrapOptions, BootstrapService,
    establish,
};
pub use state::{BootstrapState, OfferRefusal, PendingQuery};

#[doc(hidden)]
pub use self::{
    AcceptorStorageError as KeepingError, AdmissionFuture as Admitting, AdmissionResult as Admittance,
    BootstrapInput as Situation, ChosenCluster as Learned, InitialConfig as Found,
    InitialConfigAck as FoundAck, JoinAccepted as Admitted, MembershipQuery as Ask,
    MembershipReply as Answer, PendingQuery as Asking, QueryResult as Heard,
};

/// One member of `--initial-cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialPeer {
    /// The member name. The first member by name bootstraps the cluster.
    pub name: String,
    /// The advertised peer URLs.
    pub peer_urls: Vec<String>,
}

#[cfg(test)]
mod tests;
