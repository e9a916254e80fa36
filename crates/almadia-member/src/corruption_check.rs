//! Detects and repairs members with a state that differs from the majority's.
//!
//! At each compaction every member hashes its state as of that log entry, and the followers compare their hash with the leader's. A member
//! that differs from a majority stops serving, replaces its state with the leader's, and goes on; its log and vote stay. A leader that
//! differs hands leadership over first. Where no majority agrees, the right state is unknown: the alarm CORRUPT is raised and people must
//! decide. [`ReportedHashes`] compares; the rest acts on the result.

use crate::leader::{LeaderClient, LeaderRequest, LeaderRequestKind, LeaderResponseKind, StateHash};
use almadia_command::{
    Actor, AlarmChange, AlarmKind, Command, Kind, LogIndex, MemberId, Proposal, Term, Ticket,
};
use almadia_consensus::{Consensus, Ended, KeeperHandle, MemberProgress, RejectionSink};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Between two checks for a new compaction.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Compactions with remembered hashes: the other members may be that many behind.
const REMEMBERED_MAX: usize = 8;

/// After this long without a result, the member waits for the next compaction.
const JUDGED_WITHIN: Duration = Duration::from_secs(60);

/// A member that differs waits this long for the leader's state before it asks again.
const STATE_WITHIN: Duration = Duration::from_secs(60);

/// A ticket that no caller's proposal has: no task waits for the entry.
const NOBODYS: Ticket = Ticket(u64::MAX);

/// The leader's result for a member's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashComparison {
    /// The member's hash is the leader's.
    Same,
    /// A majority agrees with the leader and not with the member.
    Differs,
    /// A majority agrees with the member and not with the leader.
    LeaderDiffers,
    /// All voters have reported, and no majority agrees.
    NobodyKnows,
    /// Not known yet.
    Open,
}

/// The hashes of the last compactions: the member's own, and on the leader also those of the others.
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

/// Set while a member refuses all clients because its state differs. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quarantine(watch::Sender<bool>);

impl Quarantine {
    /// True while no client is served.
    pub(crate) fn is_active(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns once the quarantine begins.
    pub(crate) fn raised(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut up = self.0.subscribe();
        async move {
            if up.wait_for(|up| *up).await.is_err() {
                // The member is gone, which ends its callers by other means.
                std::future::pending().await
            }
        }
    }

    /// Subscribes to changes.
    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    fn set(&self, up: bool) {
        self.0.send_replace(up);
    }
}

/// The leader's side. Cheap to clone.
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
    /// For this member; a member that is silent for longer than `silent_max` counts as down.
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

    /// Compares a member's hash with those of the others, and acts when a member other than the sender must.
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
            // Without this member's acknowledgements there is no majority now, and it takes no entries until it has the leader's state; so
            // that state could not even be sent. Other members that have reported are down since then. It is compared again later.
            HashComparison::Differs if !self.can_do_without(from) => return HashComparison::Open,
            HashComparison::Same | HashComparison::Differs | HashComparison::Open => {}
        }
        verdict
    }

    /// True when this leader reaches a majority of the voters without the member.
    fn can_do_without(&self, member: MemberId) -> bool {
        let membership = self.consensus.membership_view();
        let voters = || membership.members.iter().filter(|one| one.member.votes);
        let is_heard = |one: &&MemberProgress| {
            let heard = one.silent_for.is_some_and(|silent| silent <= self.silent_max);
            one.member.id != member && (heard || one.member.id == self.own)
        };
        voters().filter(is_heard).count() > voters().count() / 2
    }

    /// Sends this leader's state to a member that has asked for it; returns at once.
    pub(crate) fn send_state(&self, member: MemberId) {
        let is_new = self.sending().insert(member);
        if !is_new {
            return;
        }
        let hash_checker = self.clone();
        tokio::spawn(async move {
            // An entry of its own, so that the state is newer than everything the member has.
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

    /// Proposes a command of the cluster itself; gives up after a while.
    async fn write(&self, change: AlarmChange) {
        let command = Command {
            kind: Some(Kind::Alarm(change)),
            actor: Some(Actor::internal()),
        };
        let proposal = Proposal::new(self.own, NOBODYS, &command.encode_bytes());
        let before = self.consensus.view().applied().0;
        let term = self.consensus.standing().borrow().term;
        let unheard: Arc<dyn RejectionSink> = Arc::new(Unheard);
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

/// Ignores rejections: one means that this member does not lead any more, and then the member concerned asks the next leader.
struct Unheard;

impl RejectionSink for Unheard {
    fn refused(&self, _: Ticket) {}
}

/// Every member's side: hashes at each compaction, compares with the leader, and has a wrong state replaced.
pub(crate) struct HashReporter {
    pub(crate) own: MemberId,
    pub(crate) consensus: Consensus,
    pub(crate) keeper: KeeperHandle,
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
        // The last result, with its term; a new leader may know better.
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

    /// `None` without an answer.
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

    /// Refuses clients and entries until the leader's state has arrived.
    async fn repair_from_leader(&mut self, index: LogIndex) -> Result<(), Ended> {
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
            // Without an answer, or after a rejection, the leader is asked again.
            let _ = self.leader_client.ask(question).await;
            match tokio::time::timeout(STATE_WITHIN, self.installed.changed()).await {
                Ok(Ok(())) => break,
                Ok(Err(_)) => return Err(Ended("the member was stopped".to_owned())),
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

/// An unknown number counts as open.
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

    /// The leader's results for these reports in turn; its own hash is 7.
    fn judged(count: u64, reported: &[(u64, u64)]) -> Vec<HashComparison> {
        let mut hashes = ReportedHashes::default();
        hashes.note(LogIndex(5), 7);
        let hash_checker = |(from, hash): &(u64, u64)| {
            hashes.hash_checker(LEADER, &voters(count), MemberId(*from), (LogIndex(5), *hash))
        };
        reported.iter().map(hash_checker).collect()
    }

    #[test]
    fn a_majority_decides() {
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
    fn what_is_not_remembered_is_open() {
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
    fn verdicts_come_back() {
        for number in 0..=4 {
            assert_eq!(number_of(verdict_of(number)), number);
        }
        assert_eq!(verdict_of(77), HashComparison::Open);
    }
}
