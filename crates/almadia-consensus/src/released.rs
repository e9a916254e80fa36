//! Keeps the type and method names of earlier releases for backward compatibility.

use crate::Consensus;
use std::sync::Arc;
use tokio::sync::watch;

pub use crate::{
    BOOTSTRAP_POSITION as BEGINNING, ClusterMember as Membered, MemberProgress as Rostered,
    MembershipEntry as Charter, MembershipView as Roster, RaftStatus as Bearing, RejectionSink as Refusals,
    bootstrap_membership as beginning_membership, seed_rng as seed_chance, stir_rng as stir_chance,
};

pub use crate::{
    CommandMetrics as Commands, IndexTimeline as Marks, PeerMetrics as PeerTally, RaftMetrics as Tally,
};
pub use almadia_metrics::{Histogram as Durations, HistogramSnapshot as Counted};

#[doc(hidden)]
pub use crate::{
    ConsensusStopped as Ended, DialFuture as Dialing, LeaderState as Standing, LeadershipProof as Leads,
    StorageHandle as KeeperHandle, StorageStopped as KeeperGone,
};

#[doc(hidden)]
pub use crate::ConsensusDependencies as Parts;

impl Consensus {
    #[doc(hidden)]
    pub fn roster(&self) -> Roster {
        self.membership_view()
    }

    #[doc(hidden)]
    pub fn tally(&self) -> &Arc<Tally> {
        self.metrics()
    }

    #[doc(hidden)]
    pub fn bearing(&self) -> watch::Receiver<Bearing> {
        self.raft_status()
    }
}
