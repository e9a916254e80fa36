//! Records a readable membership history: bootstrap, joins, promotions, replacements, removals and rejections.
//!
//! `almadia status` displays the history, which is only informational. Each member derives it from the membership
//! entries that it applies, so that it survives leader changes, and copies older events from the leader. The console's
//! timeline is separate, and shows one member's observations, including elections (`event_log.rs`).

use super::reconcile::{EligibleMembers, ReconcileOptions};
use crate::member::Member;
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::{AppliedMembership, ClusterMember};
use prost::Message;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

/// Maximum number of retained events. The oldest are dropped first.
const LINES_MAX: usize = 20;

/// Maximum number of retained rejections, so that repeated join requests do not displace other events.
const REFUSALS_MAX: usize = 4;

/// Maximum length of a rejection message, which contains a name chosen by the sender.
const REFUSAL_CHARS_MAX: usize = 200;

/// An event in the membership history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MembershipEvent {
    /// The index of the membership entry that caused the event. For a rejection, the latest entry at that time.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// A one-line description of the event.
    #[prost(string, tag = "2")]
    pub words: String,
    /// Whether the event is a rejected join request.
    #[prost(bool, tag = "3")]
    pub is_refusal: bool,
}

/// The recent membership events.
#[derive(Debug, Default)]
pub(crate) struct MembershipHistory(Mutex<HistoryState>);

#[derive(Debug, Default)]
struct HistoryState {
    seen: Option<AppliedMembership>,
    /// The member that is being removed at an operator's request, which the log entry does not record.
    removed_by_hand: Option<MemberId>,
    /// The events, sorted by log index.
    lines: VecDeque<MembershipEvent>,
}

/// The context needed to describe a membership change.
struct ChangeContext<'a> {
    reconciling: Option<&'a ReconcileOptions>,
    removed_by_hand: Option<MemberId>,
}

impl Member {
    /// Records the changes of the newest applied membership.
    pub(super) fn note_history(&self) {
        let applied = self.inner.consensus.applied_membership();
        // A replacement is recorded when it is over.
        let Some(applied) = applied.filter(|applied| !applied.is_joint) else {
            return;
        };
        let reconciler_state = self.inner.membership.reconciler_state();
        let told = reconciler_state
            .history()
            .see(applied, reconciler_state.reconciling());
        // Entries that are read again after a start are not logged.
        if self.has_recovered() {
            for words in told {
                tracing::info!("{words}");
            }
        }
    }

    /// Merges the leader's history into the local one.
    pub(super) fn learn_history(&self, leaders: Vec<MembershipEvent>) {
        self.inner.membership.reconciler_state().history().learn(leaders);
    }
}

impl MembershipHistory {
    /// Returns the events, oldest first.
    pub(crate) fn lines(&self) -> Vec<MembershipEvent> {
        self.pages().lines.iter().cloned().collect()
    }

    /// Records that the upcoming removal of this member was requested by an operator.
    pub(crate) fn removes_by_hand(&self, id: MemberId) {
        self.pages().removed_by_hand = Some(id);
    }

    /// Records the changes in an applied membership, and returns the new lines.
    fn see(&self, now: AppliedMembership, reconciling: Option<&ReconcileOptions>) -> Vec<String> {
        let mut pages = self.pages();
        let around = ChangeContext {
            reconciling,
            removed_by_hand: pages.removed_by_hand,
        };
        let told = match &pages.seen {
            Some(before) => around.changes(&before.members, &now.members),
            None if now.index == LogIndex(1) => vec![describe_bootstrap(&now.members)],
            None => Vec::new(),
        };
        // The leader's lines may arrive before this member applies their entries.
        let is_known = pages
            .lines
            .iter()
            .any(|line| !line.is_refusal && line.index >= now.index.0);
        for words in told.iter().filter(|_| !is_known) {
            pages.write(now.index, words.clone(), false);
        }
        pages.seen = Some(now);
        told
    }

    /// Records a permanently rejected join request. Returns true if it was not recorded before.
    pub(crate) fn refuse(&self, reason: &str) -> bool {
        let reason: String = reason.chars().take(REFUSAL_CHARS_MAX).collect();
        let words = format!("rejected join request: {}", reason.replace(char::is_control, "?"));
        let mut pages = self.pages();
        if pages.lines.iter().any(|line| line.words == words) {
            return false;
        }
        let index = pages.seen.as_ref().map_or(LogIndex(0), |seen| seen.index);
        pages.write(index, words, true);
        true
    }

    /// Merges the leader's history, which may include events from before this member started.
    pub(crate) fn learn(&self, leaders: Vec<MembershipEvent>) {
        let (Some(first), Some(last)) = (leaders.first(), leaders.last()) else {
            return;
        };
        let (first, last) = (first.index, last.index);
        let mut pages = self.pages();
        let (mut earlier, mut later) = (std::mem::take(&mut pages.lines), VecDeque::new());
        earlier.retain(|line| {
            if line.index > last {
                later.push_back(line.clone());
            }
            line.index < first
        });
        pages.lines = earlier.into_iter().chain(leaders).chain(later).collect();
        pages.forget();
    }

    fn pages(&self) -> MutexGuard<'_, HistoryState> {
        self.0.lock().expect("no task panics while writing history")
    }
}

impl HistoryState {
    fn write(&mut self, index: LogIndex, words: String, is_refusal: bool) {
        self.lines.push_back(MembershipEvent {
            index: index.0,
            words,
            is_refusal,
        });
        self.forget();
    }

    fn forget(&mut self) {
        let refusals = self.lines.iter().filter(|line| line.is_refusal).count();
        let mut too_many = refusals.saturating_sub(REFUSALS_MAX);
        self.lines.retain(|line| {
            let goes = line.is_refusal && too_many > 0;
            too_many -= usize::from(goes);
            !goes
        });
        while self.lines.len() > LINES_MAX {
            self.lines.pop_front();
        }
    }
}

fn describe_bootstrap(members: &[ClusterMember]) -> String {
    let mut names: Vec<&str> = members.iter().map(|one| one.info.name.as_str()).collect();
    names.sort_unstable();
    format!("the cluster was bootstrapped by {}", names.join(", "))
}

impl ChangeContext<'_> {
    /// Describes the differences between two memberships; entries in between may have been missed.
    fn changes(&self, before: &[ClusterMember], now: &[ClusterMember]) -> Vec<String> {
        let find = |members: &[ClusterMember], id| members.iter().find(|one| one.id == id).cloned();
        let mut replaced = Vec::new();
        let mut told = Vec::new();
        for one in now {
            let earlier = find(before, one.id);
            match &earlier {
                None => told.push(self.came(one, before)),
                Some(earlier) if earlier.info.peer_urls != one.info.peer_urls => {
                    let urls = one.info.peer_urls.join(", ");
                    told.push(format!("{} changed its peer URLs to {urls}", self.who(one)));
                }
                Some(_) => {}
            }
            if one.votes && earlier.is_none_or(|earlier| !earlier.votes) {
                let predecessor = self.predecessor(one, before);
                let dead = predecessor.filter(|dead| find(now, dead.id).is_none());
                replaced.extend(dead.map(|dead| dead.id));
                told.push(self.votes(one, dead));
            }
        }
        let left = before.iter().filter(|one| find(now, one.id).is_none());
        let left = left.filter(|one| !replaced.contains(&one.id));
        told.extend(left.map(|one| self.left(one)));
        told
    }

    fn came(&self, one: &ClusterMember, before: &[ClusterMember]) -> String {
        let who = self.who(one);
        if self.is_replica(one) {
            return format!("{who} joined as a read replica");
        }
        if !one.info.is_unattended {
            let role = if one.info.voter_to_be || one.votes {
                "; it will be promoted to voter once it has caught up"
            } else {
                " as a learner"
            };
            return format!("{who} was added manually{role}");
        }
        match self.predecessor(one, before) {
            Some(dead) => format!(
                "{who} joined as a learner with an empty data directory; it will replace member {}",
                dead.id
            ),
            None => format!("{who} joined as a learner; it will be promoted to voter once it has caught up"),
        }
    }

    fn votes(&self, one: &ClusterMember, dead: Option<&ClusterMember>) -> String {
        let who = self.who(one);
        match dead {
            Some(dead) => format!(
                "{who} has caught up, was promoted to voter and replaced member {}, which was removed",
                dead.id
            ),
            None if one.info.is_unattended || one.info.voter_to_be => {
                format!("{who} has caught up and was promoted to voter")
            }
            None => format!("{who} was manually promoted to voter"),
        }
    }

    fn left(&self, one: &ClusterMember) -> String {
        let who = self.who(one);
        let target_size = self
            .reconciling
            .and_then(|reconciling| *reconciling.wished.borrow());
        match (self.rank(one), target_size) {
            _ if self.is_replica(one) => format!("read replica {who} was removed"),
            _ if self.removed_by_hand == Some(one.id) => format!("{who} was removed manually"),
            (Some(rank), Some(target_size)) if target_size > 0 && rank >= target_size => {
                format!("{who} has left the cluster: the target size is {target_size}")
            }
            _ if !one.votes => format!("{who} was removed while still a learner"),
            _ => format!("{who} was removed"),
        }
    }

    /// Returns the voter that has the same name as the given member.
    fn predecessor<'a>(
        &self,
        one: &ClusterMember,
        members: &'a [ClusterMember],
    ) -> Option<&'a ClusterMember> {
        let rank = self.rank(one)?;
        let mut others = members.iter().filter(|other| other.id != one.id && other.votes);
        others.find(|other| self.rank(other) == Some(rank))
    }

    fn roll(&self) -> Option<&EligibleMembers> {
        self.reconciling.map(|reconciling| &reconciling.roll)
    }

    fn is_replica(&self, one: &ClusterMember) -> bool {
        self.roll().is_some_and(|roll| roll.is_replica(one))
    }

    fn rank(&self, one: &ClusterMember) -> Option<u32> {
        self.roll()?.rank(&one.info.name, &one.info.peer_urls)
    }

    /// Returns a member's name, even if it is not published yet, or otherwise its peer URLs.
    fn who(&self, one: &ClusterMember) -> String {
        let name = match (self.roll(), self.rank(one)) {
            (Some(roll), Some(rank)) if one.info.name.is_empty() => roll.name(rank),
            _ => one.info.name.clone(),
        };
        if name.is_empty() {
            return format!("member {} at {}", one.id, one.info.peer_urls.join(", "));
        }
        format!("{name} (member {})", one.id)
    }
}

#[cfg(test)]
mod tests;
