//! Adapts the planted bugs of release 0.1 to [`Mutant`].

use crate::planted::Mutant;

macro_rules! bugs {
    ($($name:ident),*) => {
        /// The first variants of [`Mutant`], which supersedes this type.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Bug {
            $(#[doc = concat!("See [`Mutant::", stringify!($name), "`].")] $name),*
        }

        impl Bug {
            /// All variants.
            pub const ALL: &[Bug] = &[$(Bug::$name),*];

            /// Returns the name used on the command line.
            pub const fn name(self) -> &'static str {
                Mutant::ALL[self as usize].name()
            }
        }
    };
}

bugs! {
    AckBeforeSync, SkipSync, SyncErrorIgnored, WriteErrorIgnored, LogNameNotSynced, TruncationForgotten,
    DamageIsTorn, TornIsDamage, VoteBeforeSync, VoteForgotten, AppendBeforeSync, CommittedHintAhead,
    VoteAlwaysGranted, ConflictAsSuccess, ReadUnconfirmed, ReadNotWaited, RecoveredByOwnLog, ApplySkips,
    ApplyTwice, AppliedApart, SegmentNotSynced, ManifestNotSynced, CheckpointNotAwaited, ChecksumIgnored,
    RestoreForgetsLeases, RestoreForgetsHash, RetryUnknown, TimeoutAsRefusal, TicketsRepeat,
    RevokeUnconfirmed, FollowerExpires, KeepAliveUnconfirmed, OldAnswerCounted, LeaderNeverDoubts,
    RestoreForgetsUsers, TxnIgnoresLease, LeaseTooShort, LeaseTooLong, IdReused, FoundsAlone,
    WitnessesUnasked, IdGivenByAddress, SwapNotJoint, ShrinksAtOnce, StaleRoster, NamesakeNotAwaited,
    ClientsCutOff, DeadStays, RemovedNotTold, RetiresNothing, LostLogIgnored, ScaleDownNeverCancelled,
    ProgressAhead, WatchDrops, WatchTwice, WatchStaysBehind, WatchFuture, WatchOverSnapshot, PrevForgotten,
    TombstoneDropped, CompactsUnsaved, TxnReadsLeftovers, CompactedReadable, VersionStays, UnreadableDiffers,
    DamagedBlockSkipped, EvictsUnsaved
}

impl From<Bug> for Mutant {
    fn from(bug: Bug) -> Self {
        Self::ALL[bug as usize]
    }
}

/// Activates only this bug, or none, for the members on the current thread.
#[cfg(feature = "planted")]
pub fn plant(bug: Option<Bug>) {
    crate::planted::PLANTED.set(bug.map(Mutant::from));
}

/// Whether a bug is planted.
#[cfg(feature = "planted")]
pub fn planted(bug: Bug) -> bool {
    Mutant::from(bug).is_planted()
}

/// Always returns false, because the `planted` feature is disabled.
#[cfg(not(feature = "planted"))]
pub const fn planted(_: Bug) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use crate::planted::{Bug, Mutant, planted};

    #[test]
    fn each_bug_is_the_mutant_of_the_same_name() {
        for bug in Bug::ALL {
            let mutant = Mutant::from(*bug);
            assert_eq!(format!("{bug:?}"), format!("{mutant:?}"));
            assert_eq!(bug.name(), mutant.name());
            assert!(!planted(*bug));
        }
    }

    #[cfg(feature = "planted")]
    #[test]
    fn planting_a_bug_plants_its_mutant() {
        crate::planted::plant(Some(Bug::SkipSync));
        assert!(planted(Bug::SkipSync) && Mutant::SkipSync.is_planted());
        crate::planted::plant(None);
        assert!(!Mutant::SkipSync.is_planted());
    }
}
