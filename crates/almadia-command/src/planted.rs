//! Defines deliberate bugs, so that the simulator can prove that it detects them.
//!
//! They are compiled only with the `planted` feature, which production builds never enable. Without it,
//! [`Mutant::is_planted`] is constant and the bugs are compiled out. With it, each bug is inactive until it is planted.

#[cfg(feature = "planted")]
pub use crate::released::plant;
pub use crate::released::{Bug, planted};

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A bug that can be planted. Add new ones at the end, because the discriminants are public.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        #[non_exhaustive]
        pub enum Mutant {
            $($(#[$doc])* $name),*
        }

        impl Mutant {
            /// All variants.
            pub const ALL: &[Mutant] = &[$(Mutant::$name),*];

            /// Returns the name used on the command line.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Mutant::$name => $text),*
                }
            }
        }
    };
}

mutants! {
    /// The WAL reports a batch as durable after the write but before the sync (etcd#14370).
    AckBeforeSync = "ack-before-sync",
    /// The log never syncs.
    SkipSync = "skip-sync",
    /// A failed sync counts as successful.
    SyncErrorIgnored = "sync-error-ignored",
    /// A failed write counts as successful.
    WriteErrorIgnored = "write-error-ignored",
    /// A new log file is renamed without syncing the directory (dqlite#309).
    LogNameNotSynced = "log-name-not-synced",
    /// A truncation of the log is not written to disk.
    TruncationForgotten = "truncation-forgotten",
    /// Log corruption is treated as a torn tail (etcd#14102).
    DamageIsTorn = "damage-is-torn",
    /// A torn tail is treated as corruption, so a member fails to start after a power loss (etcd#11488).
    TornIsDamage = "torn-is-damage",
    /// A vote is granted before it is durable.
    VoteBeforeSync = "vote-before-sync",
    /// A vote is forgotten at a restart.
    VoteForgotten = "vote-forgotten",
    /// A follower acknowledges entries that are not durable.
    AppendBeforeSync = "append-before-sync",
    /// After a restart, all log entries are treated as committed.
    CommittedHintAhead = "committed-hint-ahead",
    /// Every vote is granted (openraft#1220).
    VoteAlwaysGranted = "vote-always-granted",
    /// A follower accepts entries that fail the log consistency check (openraft#1802).
    ConflictAsSuccess = "conflict-as-success",
    /// The leader confirms reads without asking its peers (etcd#741, #20418).
    ReadUnconfirmed = "read-unconfirmed",
    /// A read does not wait until its index is applied (etcd#7331).
    ReadNotWaited = "read-not-waited",
    /// A restarted member serves reads after applying its own log, which may lack entries that it served before.
    RecoveredByOwnLog = "recovered-by-own-log",
    /// One member occasionally skips an entry (etcd#11651).
    ApplySkips = "apply-skips",
    /// An entry is occasionally applied twice.
    ApplyTwice = "apply-twice",
    /// A checkpoint's applied index does not match its data (etcd#13766).
    AppliedApart = "applied-apart",
    /// A segment is renamed before it is synced (etcd#14685).
    SegmentNotSynced = "segment-not-synced",
    /// A manifest is renamed before it is synced.
    ManifestNotSynced = "manifest-not-synced",
    /// The log is purged up to a checkpoint that the storage thread has not written yet.
    CheckpointNotAwaited = "checkpoint-not-awaited",
    /// Checksums of segments are not verified.
    ChecksumIgnored = "checksum-ignored",
    /// A restored store has no leases (etcd#13514).
    RestoreForgetsLeases = "restore-forgets-leases",
    /// The state hash is reset when a store is restored.
    RestoreForgetsHash = "restore-forgets-hash",
    /// A proposal with an unknown outcome is proposed again (etcd#14890).
    RetryUnknown = "retry-unknown",
    /// A time-out is reported as a rejection (etcd#18424).
    TimeoutAsRefusal = "timeout-as-refusal",
    /// A member reuses proposal tickets after a restart.
    TicketsRepeat = "tickets-repeat",
    /// Expired leases are revoked without checking that this member still leads (etcd#15247).
    RevokeUnconfirmed = "revoke-unconfirmed",
    /// Followers also track lease expiry and revoke the leases that they consider expired.
    FollowerExpires = "follower-expires",
    /// Leases are kept alive without checking that this member still leads.
    KeepAliveUnconfirmed = "keep-alive-unconfirmed",
    /// A follower's response is also counted for later requests.
    OldAnswerCounted = "old-answer-counted",
    /// A leader without a majority continues to send heartbeats, so that no other member becomes a candidate (openraft#2080).
    LeaderNeverDoubts = "leader-never-doubts",
    /// A restored store has no users and roles (etcd#11651).
    RestoreForgetsUsers = "restore-forgets-users",
    /// A put inside a transaction may name a lease that does not exist.
    TxnIgnoresLease = "txn-ignores-lease",
    /// Leases expire after half their TTL.
    LeaseTooShort = "lease-too-short",
    /// Leases expire after three times their TTL.
    LeaseTooLong = "lease-too-long",
    /// Member IDs are derived from names, so a member whose data was wiped reuses its old ID.
    IdReused = "id-reused",
    /// A member bootstraps a cluster without a response from all others.
    FoundsAlone = "founds-alone",
    /// Bootstrap queries only the initial members, not the others within the target size.
    WitnessesUnasked = "witnesses-unasked",
    /// Member IDs are assigned by address alone, so two data directories can get the same ID.
    IdGivenByAddress = "id-given-by-address",
    /// A replacement is promoted and the failed voter is demoted in one step, without joint consensus.
    SwapNotJoint = "swap-not-joint",
    /// When several members leave, one entry removes two voters.
    ShrinksAtOnce = "shrinks-at-once",
    /// The leader acts on a stale member list.
    StaleRoster = "stale-roster",
    /// A member that is reachable is replaced by an empty member of the same name.
    NamesakeNotAwaited = "namesake-not-awaited",
    /// A leaving member is removed before its clients' requests are complete.
    ClientsCutOff = "clients-cut-off",
    /// A replaced member is never removed from the membership.
    DeadStays = "dead-stays",
    /// Removed members are not notified of their removal.
    RemovedNotTold = "removed-not-told",
    /// A member that has left permanently keeps its data and rejoins with the same identity.
    RetiresNothing = "retires-nothing",
    /// A missing WAL is replaced with an empty one although the store has data.
    LostLogIgnored = "lost-log-ignored",
    /// A member that has drained its clients does not notice that the scale-down was cancelled.
    ScaleDownNeverCancelled = "scale-down-never-cancelled",
    /// A progress notification is sent before the events that it covers (etcd#15220).
    ProgressAhead = "progress-ahead",
    /// Events are dropped when a watcher's queue is full (etcd#17529).
    WatchDrops = "watch-drops",
    /// A watcher receives a duplicate of its last event when it catches up (etcd#17247).
    WatchTwice = "watch-twice",
    /// A watcher that has caught up after a snapshot receives no more events and no error.
    WatchStaysBehind = "watch-stays-behind",
    /// A watch from a future revision receives earlier events (etcd#20221).
    WatchFuture = "watch-future",
    /// A watch silently skips the events covered by an installed snapshot (etcd#15271).
    WatchOverSnapshot = "watch-over-snapshot",
    /// A synced watcher that requested `prev_kv` does not receive it.
    PrevForgotten = "prev-forgotten",
    /// Compaction drops the tombstone of the compacted revision (etcd#18089).
    TombstoneDropped = "tombstone-dropped",
    /// Compaction drops records that have not been checkpointed.
    CompactsUnsaved = "compacts-unsaved",
    /// A read in a transaction sees compacted revisions that this member has not dropped yet (etcd#18667).
    TxnReadsLeftovers = "txn-reads-leftovers",
    /// Reads below the compacted revision are possible.
    CompactedReadable = "compacted-readable",
    /// A put does not increment the version of its key.
    VersionStays = "version-stays",
    /// A compare treats a value that cannot be read from disk as unequal.
    UnreadableDiffers = "unreadable-differs",
    /// A read of past changes skips a corrupt block.
    DamagedBlockSkipped = "damaged-block-skipped",
    /// Records are evicted although their checkpoint failed on a full disk.
    EvictsUnsaved = "evicts-unsaved",
    /// A vote counts only if it arrives within the shortest election timeout.
    LateVotesIgnored = "late-votes-ignored",
    /// A member campaigns again, and grants pre-votes, while the last election still waits for slow disks.
    CampaignsNotPaced = "campaigns-not-paced",
    /// The response to a heartbeat counts only if it arrives within one heartbeat interval.
    LateHeartbeatsIgnored = "late-heartbeats-ignored",
    /// A follower responds to a heartbeat only after its earlier entries are synced.
    HeartbeatAwaitsSync = "heartbeat-awaits-sync",
    /// The leader lease starts when the response to a heartbeat arrives, not when the heartbeat was sent.
    LeaseDatedAtResponse = "lease-dated-at-response",
    /// A leader with a hung disk keeps its leadership.
    StalledLeaderStays = "stalled-leader-stays",
    /// A leader with a full disk keeps its leadership.
    FullLeaderStays = "full-leader-stays",
    /// A slow disk counts as stalled even when all disks are as slow.
    StallJudgedAlone = "stall-judged-alone",
    /// The commit index is persisted only with the next append, so a restart without a quorum leaves entries
    /// unapplied.
    LastCommitForgotten = "last-commit-forgotten",
    /// A member without a quorum reports its snapshot as complete.
    SnapshotClaimedComplete = "snapshot-claimed-complete",
    /// Forcing a new cluster drops the entries after the surviving member's commit index.
    RecoveryDropsTail = "recovery-drops-tail",
    /// A deleted key still counts towards its quota.
    QuotaIgnoresDeletes = "quota-ignores-deletes",
    /// The puts of a transaction are checked against the quota individually instead of cumulatively.
    QuotaChecksPutsAlone = "quota-checks-puts-alone",
    /// A member takes the time from its own wall clock, without comparing it with the others.
    OwnClockTrusted = "own-clock-trusted",
    /// The log time follows the last entry's timestamp, even if that moves it backwards.
    LogTimeGoesBack = "log-time-goes-back",
    /// The leader raises the cluster version although a member does not accept the new version.
    VersionRaisedEarly = "version-raised-early",
    /// The time and author of a revision are not written to segments.
    ProvenanceNotSaved = "provenance-not-saved",
    /// A joining member authorizes requests against its empty store, in which authentication is disabled.
    JoiningMemberOpen = "joining-member-open",
    /// The apply thread for a batch is chosen by entry count, ignoring the cost of the entries.
    CostlyApplyOnRaftThread = "costly-apply-on-raft-thread",
    /// A leader that has stopped applying counts as healthy.
    ApplyStallIgnored = "apply-stall-ignored",
    /// Lease TTLs keep counting down while the leader cannot serve renewals.
    LeaseTimePassesInOutage = "lease-time-passes-in-outage",
    /// A leader pins the view from the time of its election for its whole term.
    LeaderPinsView = "leader-pins-view",
    /// A follower that does not acknowledge its entries keeps the leader from purging them.
    FollowerPinsLog = "follower-pins-log",
    /// The files of a snapshot are kept after its transfer.
    SnapshotFilesKept = "snapshot-files-kept",
    /// Applied proposals stay in the table of pending proposals.
    AppliedProposalsKept = "applied-proposals-kept",
    /// Without a heartbeat, a member proposes without a timestamp instead of waiting for the leader's time.
    TimeNotAwaited = "time-not-awaited",
    /// Entries are applied without waiting for a checkpoint to free memory.
    BacklogUnbounded = "backlog-unbounded",
    /// The same, but only until the member knows of a leader, which includes the replay.
    ReplayUnbounded = "replay-unbounded",
    /// A member refuses to start with an index above its budget, although it accepted that index while running.
    StartRefusesIndex = "start-refuses-index",
    /// No disk space is kept for tombstones, and a full volume is freed only after they are written.
    TombstonesDoNotFit = "tombstones-do-not-fit",
    /// The retained history claims the revisions that a snapshot has skipped.
    RetainedGapIgnored = "retained-gap-ignored",
    /// A member claims the witness although its peer has taken over since their last common commit.
    ClaimIgnoresTerm = "claim-ignores-term",
    /// The holder of an earlier claim takes over without writing to the witness.
    HolderSkipsCas = "holder-skips-cas",
    /// A claim with an unknown outcome counts as won.
    TimeoutIsSuccess = "timeout-is-success",
    /// A deleted witness record is treated as one without a claim.
    MissingRecordIsBlank = "missing-record-is-blank",
    /// A disk of a pair is compared with the slower of the two, so a leader with a hung disk stays.
    PairJudgedBySlower = "pair-judged-by-slower",
    /// A follower occasionally stores a command as a blank entry.
    CommandReceivedBlank = "command-received-blank",
    /// A vote is saved as if its candidate had already won.
    VoteSavedAsWon = "vote-saved-as-won",
    /// The journal describes a membership change differently on the member that it concerns.
    JournalNamesSelf = "journal-names-self",
    /// A member publishes an empty store while it installs a snapshot.
    InstallShowsEmpty = "install-shows-empty",
    /// Every chunk of a backup is read from its beginning.
    BackupRepeatsChunk = "backup-repeats-chunk",
    /// A write is acknowledged with the index of the preceding entry.
    AckNamesEarlierEntry = "ack-names-earlier-entry",
    /// A write is acknowledged with the preceding revision.
    AckNamesEarlierRevision = "ack-names-earlier-revision",
    /// The follower of a pair never takes over from a silent leader.
    SilentLeaderAwaited = "silent-leader-awaited",
    /// A watch begins after its start revision instead of at it.
    WatchSkipsStart = "watch-skips-start",
    /// The events of a response are ordered by key instead of by revision.
    WatchSortsByKey = "watch-sorts-by-key",
    /// The events of one revision are sent in separate responses.
    WatchSplitsRevision = "watch-splits-revision",
    /// A watcher receives only the first event of each revision.
    WatchOmitsKeys = "watch-omits-keys",
    /// Every put event claims to have created its key.
    WatchUpdateAsCreate = "watch-update-as-create",
    /// A compacted watch is cancelled with the current revision instead of the compacted one.
    WatchCompactedAtHead = "watch-compacted-at-head",
    /// The leader of a pair takes its own pause for its peer's silence.
    PauseIsSilence = "pause-is-silence",
    /// A member that lacks at most 1,000 entries of any size is promoted.
    CaughtUpByCount = "caught-up-by-count",
    /// A promotion ignores the entries that were appended while the peer confirmed earlier ones.
    PromotionIgnoresBacklog = "promotion-ignores-backlog",
    /// A member takes part in elections while its claim of the witness is in flight.
    ElectionCancelsClaim = "election-cancels-claim",
    /// A read index does not cover the entries that followers may commit.
    ReadIgnoresAnnouncement = "read-ignores-announcement",
    /// A lease renewal does not wait for the grants and revocations that followers may commit.
    RenewalIgnoresAnnouncement = "renewal-ignores-announcement",
    /// The leader announces entries that it has sent, but not synced.
    AnnouncedBeforeSync = "announced-before-sync",
    /// A follower commits announced entries that it has not synced.
    FollowerCountsUnsynced = "follower-counts-unsynced",
    /// The leader announces its position while entries of earlier terms are uncommitted.
    AnnouncedBeforeOwnCommit = "announced-before-own-commit",
    /// The leader announces its position during a membership change.
    AnnouncedDuringChange = "announced-during-change",
    /// The leader of four or more voters announces its position.
    AnnouncedToMinority = "announced-to-minority",
    /// The leader announces its position to a learner.
    AnnouncedToLearner = "announced-to-learner",
    /// The leader of a pair announces its position.
    AnnouncedInPair = "announced-in-pair",
}

#[cfg(feature = "planted")]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "planted")]
impl Mutant {
    /// Activates only this bug for the members on the current thread.
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    /// Whether this bug is planted.
    #[inline]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}

#[cfg(not(feature = "planted"))]
impl Mutant {
    /// Always returns false, because the `planted` feature is disabled.
    #[inline(always)]
    pub const fn is_planted(self) -> bool {
        false
    }
}

/// Runs `work` with all bugs disabled. A bug that `work` plants ends with it.
#[cfg(feature = "planted")]
pub fn without_bugs<T>(work: impl FnOnce() -> T) -> T {
    let before = PLANTED.replace(None);
    let done = work();
    PLANTED.set(before);
    done
}

/// Runs `work` with all bugs disabled.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub fn without_bugs<T>(work: impl FnOnce() -> T) -> T {
    work()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn bug_names_are_unique_and_none_is_active_by_default() {
        let names: BTreeSet<&str> = Mutant::ALL.iter().map(|bug| bug.name()).collect();
        assert_eq!(names.len(), Mutant::ALL.len());
        assert!(Mutant::ALL.iter().all(|bug| !bug.is_planted()));
    }
}
