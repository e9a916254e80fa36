//! Lists every check that can fail a run.
//!
//! A run reports a failure only through a [`Check`], and `mutants.txt` must name each one.

use super::Invariant;
use super::cluster::Failure;

macro_rules! checks {
    (cluster { $($name:ident = $text:literal,)* } history { $($invariant:ident,)* }) => {
        /// A check of the simulated cluster, or of the clients' history.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Check {
            $($name,)*
            History(Invariant),
        }

        impl Check {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)* $(Self::History(Invariant::$invariant),)*];

            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                    // One arm each, so that an invariant that is missing from `ALL` does not compile.
                    $(Self::History(Invariant::$invariant) => Invariant::$invariant.name(),)*
                }
            }
        }
    };
}

checks! {
    cluster {
        Acknowledged = "acknowledged",
        Announcement = "announcement",
        AppliedGoesOn = "applied goes on",
        Available = "available",
        Backup = "backup",
        Bounded = "bounded",
        ClusterVersion = "cluster version",
        Commit = "commit",
        DeletingHelps = "deleting helps",
        ElectionSafety = "election safety",
        ExactlyOnce = "exactly once",
        Failover = "failover",
        FairVotes = "fair votes",
        FinishedCalls = "finished calls",
        Identity = "identity",
        Journal = "journal",
        Kept = "kept",
        LeaderLease = "leader lease",
        Liveness = "liveness",
        LogMatching = "log matching",
        LogTime = "log time",
        Membership = "membership",
        NoPanic = "no panic",
        Permission = "permission",
        Progress = "progress",
        RenewedLease = "renewed lease",
        Replaced = "replaced",
        Replicated = "replicated",
        StartsAndRuns = "starts and runs",
        StateMachine = "state machine",
        StoreMemory = "store memory",
        Survivor = "survivor",
        Vote = "vote",
        WatchSilent = "watch: silent",
        Whole = "whole",
        WholeState = "whole state",
    }
    history {
        OneStory,
        Revisions,
        Durable,
        Linear,
        WatchFilter,
        WatchOrdered,
        WatchUnique,
        WatchAtomic,
        WatchBookmarkable,
        WatchResumable,
        WatchReliable,
        WatchIsCreate,
        WatchPrevKv,
        Leases,
        Compaction,
        Locks,
    }
}

impl Check {
    pub(crate) fn failure(self, at_ms: u64, text: String) -> Failure {
        Failure {
            check: self.name(),
            at_ms,
            text,
        }
    }
}
