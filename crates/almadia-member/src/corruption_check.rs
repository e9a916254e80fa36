//! Detects and repairs members whose state has diverged from the majority.
//!
//! At each compaction, every member hashes its state as of that log entry, and the followers compare their hashes with
//! the leader's. A diverged member stops serving, replaces its state with the leader's, and resumes, keeping its log
//! and vote. A diverged leader transfers leadership first. If no majority agrees, the correct state is unknown, so the
//! CORRUPT alarm is raised and an operator must intervene. [`ReportedHashes`] compares the hashes.

use crate::leader::{LeaderClient, LeaderRequest, LeaderRequestKind, LeaderResponseKind, StateHash};
use almadia_command::{
    Actor, AlarmChange, AlarmKind, Command, Kind, LogIndex, MemberId, Proposal, Term, Ticket,
};
use almadia_consensus::{Consensus, ConsensusStopped, MemberProgress, RejectionSink, StorageHandle};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Polling interval for new compactions.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of compactions whose hashes are retained for members that lag.
const REMEMBERED_MAX: usize = 8;

/// Timeout of a comparison, after which the member waits for the next compaction.
const JUDGED_WITHIN: Duration = Duration::from_secs(60);

/// Time that a diverged member waits for the leader's state before requesting it again.
const STATE_WITHIN: Duration = Duration::from_secs(60);

/// A reserved ticket for entries that no caller waits for.
const NOBODYS: Ticket = Ticket(u64::MAX);

/// The result of comparing a member's hash on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashComparison {
    /// The member's hash matches the leader's.
    Same,
    /// A majority agrees with the leader and not with the member.
    Differs,
    /// A majority agrees with the member and not with the leader.
    LeaderDiffers,
    /// All voters have reported, and no majority agrees.
    NobodyKnows,
    /// The comparison is not decided yet.
    Open,
}

/// The state hashes at recent compactions. On the leader, this includes the hashes reported by followers.
#[derive(Debug, Default)]
pub(crate) struct ReportedHashes {
    own: BTreeMap<LogIndex, u64>,
    others: BTreeMap<LogIndex, BTreeMap<MemberId, u64>>,
}

impl ReportedHashes {
    fn note(&mut self, index: LogIndex, hash: u64) {
        self.own.insert(index, hash);
        while self.own.len() > REMEMBERED_MAX {
            self.own.pop_first();
        }
        let oldest = self.own.first_key_value().map(|(index, _)| *index);
        self.others.retain(|index, _| Some(*index) >= oldest);
    }

    fn hash_checker(
        &mut self,
        own: MemberId,
        voters: &BTreeSet<MemberId>,
        from: MemberId,
        reported: (LogIndex, u64),
    ) -> HashComparison {
        let (index, hash) = reported;
        let Some(mine) = self.own.get(&index).copied() else {
            return HashComparison::Open;
        };
        let others = self.others.entry(index).or_default();
        others.insert(from, hash);
        if hash == mine {
            return HashComparison::Same;
        }
        let said_by = |voter: &MemberId| {
            if *voter == own {
                Some(mine)
            } else {
                others.get(voter).copied()
            }
        };
        let agree = |wanted: u64| {
            voters
                .iter()
                .filter(|voter| said_by(voter) == Some(wanted))
                .count()
        };
        let majority = voters.len() / 2 + 1;
        if agree(mine) >= majority {
            HashComparison::Differs
        } else if agree(hash) >= majority {
            HashComparison::LeaderDiffers
        } else if voters.iter().all(|voter| said_by(voter).is_some()) {
            HashComparison::NobodyKnows
        } else {
            HashComparison::Open
        }
    }
}

/// A flag that is set while a diverged member rejects all client requests. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quarantine(watch::Sender<bool>);

impl Quarantine {
    pub(crate) fn is_active(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the member is quarantined.
    pub(crate) fn raised(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut up = self.0.subscribe();
        async move {
            if up.wait_for(|up| *up).await.is_err() {
                // The member has stopped, which cancels the callers anyway.
                std::future::pending().await
            }
        }
    }

    /// Subscribes to changes of the quarantine flag.
    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    fn set(&self, up: bool) {
        self.0.send_replace(up);
    }
}

/// Compares the members' state hashes on the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HashChecker {
    own: MemberId,
    consensus: Consensus,
    silent_max: Duration,
    hashes: Arc<Mutex<ReportedHashes>>,
    /// Members to which the state is being sent.
    sending: Arc<Mutex<BTreeSet<MemberId>>>,
}

impl HashChecker {
    /// Creates a checker. A member that has not responded for longer than `silent_max` is considered down.
    pub(crate) fn new(own: MemberId, consensus: Consensus, silent_max: Duration) -> Self {
        Self {
            own,
            consensus,
            silent_max,
            hashes: Arc::default(),
            sending: Arc::default(),
        }
    }

    fn hashes(&self) -> MutexGuard<'_, ReportedHashes> {
        self.hashes
            .lock()
            .expect("no task panics while holding the reported hashes")
    }

    /// Compares a reported hash with those of the other members, and takes any action required of the leader.
    pub(crate) async fn hash_checker(&self, reported: StateHash) -> HashComparison {
        let members = self.consensus.members();
        let voters = members.iter().filter(|member| !member.is_learner);
        let voters: BTreeSet<MemberId> = voters.map(|member| member.id).collect();
        let from = MemberId(reported.member);
        let verdict =
            self.hashes()
                .hash_checker(self.own, &voters, from, (LogIndex(reported.index), reported.hash));
        match verdict {
            HashComparison::LeaderDiffers => {
                tracing::error!(
                    index = reported.index,
                    "data corruption detected: the leader's hash differs from that of the majority; transferring leadership"
                );
                let (consensus, own) = (self.consensus.clone(), self.own);
                tokio::spawn(async move {
                    if let Err(error) = consensus.hand_over(own).await {
                        tracing::warn!(%error, "failed to transfer leadership");
                    }
                });
            }
            HashComparison::NobodyKnows => {
                tracing::error!(index = reported.index, member = %from, "data corruption detected: no majority of members has the same hash; raising the CORRUPT \
                 alarm. Compare the members' data, or restore the cluster from a backup");
                self.write(alarm(true, from)).await;
            }
            // Other members have failed since they reported, so the quorum now depends on this one. It accepts no
            // entries during a repair, so the leader's state could not even be sent. Compare again later.
            HashComparison::Differs if !self.can_do_without(from) => return HashComparison::Open,
            HashComparison::Same | HashComparison::Differs | HashComparison::Open => {}
        }
        verdict
    }

    /// Returns true if the leader can reach a quorum without `member`.
    fn can_do_without(&self, member: MemberId) -> bool {
        let membership = self.consensus.membership_view();
        let voters = || membership.members.iter().filter(|one| one.member.votes);
        let is_heard = |one: &&MemberProgress| {
            let heard = one.silent_for.is_some_and(|silent| silent <= self.silent_max);
            one.member.id != member && (heard || one.member.id == self.own)
        };
        voters().filter(is_heard).count() > voters().count() / 2
    }

    /// Starts sending the leader's state to a member that requested it, without waiting.
    pub(crate) fn send_state(&self, member: MemberId) {
        let is_new = self.sending().insert(member);
        if !is_new {
            return;
        }
        let hash_checker = self.clone();
        tokio::spawn(async move {
            // Append an entry first, so that the state is newer than anything the member has.
            hash_checker.write(alarm(false, member)).await;
            match hash_checker.consensus.send_state_to(member).await {
                Ok(index) => {
                    tracing::info!(%member, %index, "sent a snapshot to repair a corrupt member")
                }
                Err(error) => {
                    tracing::warn!(%member, error, "failed to send a snapshot to repair a corrupt member; the member will request it again")
                }
            }
            hash_checker.sending().remove(&member);
        });
    }

    fn sending(&self) -> MutexGuard<'_, BTreeSet<MemberId>> {
        self.sending.lock().expect("no task panics while holding the set")
    }

    /// Proposes an internal alarm command, with a timeout.
    async fn write(&self, change: AlarmChange) {
        let command = Command {
            kind: Some(Kind::Alarm(change)),
            actor: Some(Actor::internal()),
        };
        let proposal = Proposal::new(self.own, NOBODYS, &command.encode_bytes());
        let before = self.consensus.view().applied().0;
        let term = self.consensus.standing().borrow().term;
        let unheard: Arc<dyn RejectionSink> = Arc::new(IgnoreRejections);
        if self.consensus.submit([proposal], term, &unheard).await.is_err() {
            return;
        }
        let end = Instant::now() + CHECK_INTERVAL * 5;
        while self.consensus.view().applied().0 <= before && Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn alarm(raise: bool, member: MemberId) -> AlarmChange {
    AlarmChange {
        raise,
        member: member.0,
        kind: AlarmKind::Corrupt as i32,
    }
}

/// Ignores rejections. They mean that this member lost leadership, and the affected member then retries with the next
/// leader.
struct IgnoreRejections;

impl RejectionSink for IgnoreRejections {
    fn refused(&self, _: Ticket) {}
}

/// Hashes the local state at each compaction, reports it to the leader, and requests a repair if it has diverged.
pub(crate) struct HashReporter {
    pub(crate) own: MemberId,
    pub(crate) consensus: Consensus,
    pub(crate) keeper: StorageHandle,
    pub(crate) leader_client: LeaderClient,
    pub(crate) hash_checker: HashChecker,
    pub(crate) quarantine: Quarantine,
    /// Counts the snapshots that replaced this member's store.
    pub(crate) installed: watch::Receiver<u64>,
}

impl HashReporter {
    /// Runs until the member stops.
    pub(crate) async fn run(mut self) {
        let mut ticks = self.consensus.ticks(CHECK_INTERVAL);
        // The last result and its term, because a new leader may decide differently.
        let mut settled = (LogIndex(0), Term(0));
        let mut since = Instant::now();
        loop {
            ticks.tick().await;
            let standing = *self.consensus.standing().borrow();
            let Some(sealed) = self.consensus.view().sealed().cloned() else {
                continue;
            };
            let now = (sealed.index, standing.term);
            if settled == now || standing.leader.is_none() {
                since = Instant::now();
                continue;
            }
            let Ok(hash) = self.keeper.run(move |_| sealed.hash()).await else {
                return;
            };
            self.hash_checker.hashes().note(now.0, hash);
            let verdict = if standing.leading {
                Some(HashComparison::Same)
            } else {
                self.ask(now.0, hash).await
            };
            match verdict {
                Some(HashComparison::Differs) => {
                    if self.repair_from_leader(now.0).await.is_err() {
                        return;
                    }
                    settled = now;
                }
                Some(HashComparison::Open | HashComparison::LeaderDiffers) | None
                    if since.elapsed() < JUDGED_WITHIN => {}
                _ => settled = now,
            }
        }
    }

    /// Sends a hash to the leader for comparison. Returns `None` if there is no response.
    async fn ask(&self, index: LogIndex, hash: u64) -> Option<HashComparison> {
        let question = LeaderRequest::from(LeaderRequestKind::CompareState(StateHash {
            member: self.own.0,
            index: index.0,
            hash,
        }));
        match self.leader_client.ask(question).await.ok()?.kind? {
            LeaderResponseKind::StateCompared(verdict) => Some(verdict_of(verdict)),
            _ => None,
        }
    }

    /// Rejects client requests and log entries until the leader's state has been installed.
    async fn repair_from_leader(&mut self, index: LogIndex) -> Result<(), ConsensusStopped> {
        tracing::error!(
            %index,
            "data corruption detected: this member's hash differs from that of the majority; rejecting \
             client requests until a snapshot from the leader has repaired it"
        );
        self.quarantine.set(true);
        self.consensus.set_takes_entries(false);
        self.installed.mark_unchanged();
        loop {
            let question = LeaderRequest::from(LeaderRequestKind::SendState(self.own.0));
            // The request is retried after a timeout or a rejection.
            let _ = self.leader_client.ask(question).await;
            match tokio::time::timeout(STATE_WITHIN, self.installed.changed()).await {
                Ok(Ok(())) => break,
                Ok(Err(_)) => return Err(ConsensusStopped("the member was stopped".to_owned())),
                Err(_) => tracing::warn!(
                    "timed out waiting for a snapshot from the leader to repair this member; retrying"
                ),
            }
        }
        self.consensus.set_takes_entries(true);
        self.quarantine.set(false);
        tracing::info!("repaired this member with a snapshot from the leader; serving client requests again");
        Ok(())
    }
}

/// Encodes a result for the wire.
pub(crate) fn number_of(verdict: HashComparison) -> u32 {
    match verdict {
        HashComparison::Open => 0,
        HashComparison::Same => 1,
        HashComparison::Differs => 2,
        HashComparison::LeaderDiffers => 3,
        HashComparison::NobodyKnows => 4,
    }
}

/// Decodes a result. Unknown values are treated as undecided.
fn verdict_of(number: u32) -> HashComparison {
    let known = [
        HashComparison::Same,
        HashComparison::Differs,
        HashComparison::LeaderDiffers,
        HashComparison::NobodyKnows,
    ];
    let found = known.into_iter().find(|verdict| number_of(*verdict) == number);
    found.unwrap_or(HashComparison::Open)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: MemberId = MemberId(1);

    fn voters(count: u64) -> BTreeSet<MemberId> {
        (1..=count).map(MemberId).collect()
    }

    /// Returns the result of each report, in order, on a leader whose hash is 7.
    fn judged(count: u64, reported: &[(u64, u64)]) -> Vec<HashComparison> {
        let mut hashes = ReportedHashes::default();
        hashes.note(LogIndex(5), 7);
        let hash_checker = |(from, hash): &(u64, u64)| {
            hashes.hash_checker(LEADER, &voters(count), MemberId(*from), (LogIndex(5), *hash))
        };
        reported.iter().map(hash_checker).collect()
    }

    #[test]
    fn majority_determines_the_correct_hash() {
        use HashComparison::{Differs, LeaderDiffers, NobodyKnows, Open, Same};
        assert_eq!(judged(3, &[(2, 7), (3, 7)]), [Same, Same]);
        assert_eq!(judged(3, &[(2, 7), (3, 8)]), [Same, Differs]);
        assert_eq!(judged(3, &[(3, 8), (2, 7), (3, 8)]), [Open, Same, Differs]);
        assert_eq!(judged(3, &[(3, 8), (2, 8)]), [Open, LeaderDiffers]);
        assert_eq!(judged(3, &[(3, 8), (2, 9)]), [Open, NobodyKnows]);
        assert_eq!(judged(2, &[(2, 8)]), [NobodyKnows]);
        assert_eq!(judged(5, &[(2, 8), (3, 8), (4, 7)]), [Open, Open, Same]);
        // A learner gets its result, and does not count.
        assert_eq!(judged(3, &[(2, 7), (9, 8)]), [Same, Differs]);
        assert_eq!(judged(3, &[(9, 8), (2, 8)]), [Open, Open]);
    }

    #[test]
    fn comparison_without_retained_hash_is_undecided() {
        let mut hashes = ReportedHashes::default();
        for index in 1..=20 {
            hashes.note(LogIndex(index), index);
        }
        let hash_checker = |hashes: &mut ReportedHashes, index| {
            hashes.hash_checker(LEADER, &voters(3), MemberId(2), (LogIndex(index), index))
        };
        assert_eq!(hash_checker(&mut hashes, 20), HashComparison::Same);
        assert_eq!(hash_checker(&mut hashes, 12), HashComparison::Open);
        assert_eq!(hash_checker(&mut hashes, 21), HashComparison::Open);
    }

    #[test]
    fn comparison_result_round_trips() {
        for number in 0..=4 {
            assert_eq!(number_of(verdict_of(number)), number);
        }
        assert_eq!(verdict_of(77), HashComparison::Open);
    }
}
