//! Holds the local state of a read replica.
//!
//! A read replica is a learner that serves all client requests. Like a follower, it forwards writes and lease renewals
//! and asks the leader for a read index. The leader's side is in `reconcile/replicas.rs`.

use crate::member::Member;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct ReadReplica {
    /// The replica's ordinal, or `None` in a static cluster, where an operator adds and removes replicas.
    ordinal: Option<u32>,
    /// The desired number of read replicas. Only the replicas know it.
    pub(super) target_size: watch::Receiver<Option<u32>>,
    /// Whether the entry that added this member has been applied. Never reset.
    has_joined: AtomicBool,
}

impl ReadReplica {
    pub(crate) fn new(ordinal: Option<u32>, target_size: watch::Receiver<Option<u32>>) -> Self {
        Self {
            ordinal,
            target_size,
            has_joined: AtomicBool::new(false),
        }
    }

    /// Returns true if beyond the target size. Unlike voters, replicas leave at size 0, as their data is not needed.
    pub(super) fn is_surplus(&self) -> bool {
        let known = self.ordinal.zip(*self.target_size.borrow());
        known.is_some_and(|(ordinal, size)| ordinal >= size)
    }
}

impl Member {
    /// Returns true if this member serves only the requests allowed on etcd learners. Cheap for voters and replicas.
    ///
    /// A read replica is restricted until it has applied the entry that added it. Before that, its store may lack even
    /// the users and permissions that requests are checked against.
    pub fn is_restricted_learner(&self) -> bool {
        let Some(replica) = self.read_replica() else {
            return self.is_learner();
        };
        if replica.has_joined.load(Ordering::Acquire) {
            return false;
        }
        let applied = self.consensus().applied_membership();
        let has_joined = applied.is_some_and(|applied| applied.members.iter().any(|one| one.id == self.id()));
        replica.has_joined.fetch_or(has_joined, Ordering::Release);
        !has_joined
    }
}
