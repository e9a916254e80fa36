//! Records this member's events since startup: elections, leader changes, membership changes and snapshots.
//!
//! A dedicated task fills a bounded ring buffer from the status that consensus publishes. The event log is only
//! informational, and may miss a state that ends before the task wakes up.

use crate::member::Member;
use almadia_command::{LogIndex, MemberId, Term};
use almadia_consensus::{ClusterMember, RaftStatus, Role};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum number of retained events. The oldest are dropped first.
pub const EVENTS_MAX: usize = 256;

/// Maximum number of members listed by name in a membership event. The rest are only counted.
const NAMED_MAX: usize = 9;

/// The kind and details of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberEvent {
    /// The process started.
    Started,
    /// The member changed to the given role.
    Became(Role),
    /// The member saw a higher term and kept its role.
    HeardOfTerm,
    /// The member received a message from the leader of its term.
    Follows(MemberId),
    /// The member lost its leader.
    Leaderless,
    /// A membership entry was appended to the log. Holds a description of the change.
    Membership(String),
    /// The member finished sending a snapshot to the given peer.
    SnapshotSent(MemberId),
    /// The member installed a snapshot.
    SnapshotInstalled,
    /// The member's state diverged from the majority, so it stopped serving clients.
    Differs,
    /// The member's diverged state was repaired.
    SetRight,
    /// The member was deliberately isolated from the given peers, or from all if the list is empty.
    Isolated(Vec<MemberId>),
    /// The isolation ended.
    Healed,
}

/// An entry in the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The sequence number, which starts at 1 in each process.
    pub number: u64,
    /// The time at which the event was observed.
    pub at: Instant,
    /// The member's term at the time of the event.
    pub term: Term,
    /// The member's commit index at the time of the event.
    pub committed: LogIndex,
    /// The kind of event, with its details.
    pub what: MemberEvent,
}

/// A ring buffer of recent events. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct EventLog(Arc<Mutex<EventRingBuffer>>);

#[derive(Debug, Default)]
struct EventRingBuffer {
    written: u64,
    events: VecDeque<Event>,
}

impl EventLog {
    fn ring(&self) -> MutexGuard<'_, EventRingBuffer> {
        self.0.lock().expect("no task panics while holding the event log")
    }

    /// Records an event with the current time.
    pub fn note(&self, what: MemberEvent, term: Term, committed: LogIndex) {
        let mut ring = self.ring();
        ring.written += 1;
        if ring.events.len() == EVENTS_MAX {
            ring.events.pop_front();
        }
        let number = ring.written;
        ring.events.push_back(Event {
            number,
            at: Instant::now(),
            term,
            committed,
            what,
        });
    }

    /// Returns up to `count_max` events after the given sequence number, oldest first.
    pub fn after(&self, number: u64, count_max: usize) -> Vec<Event> {
        let ring = self.ring();
        let later = ring.events.iter().filter(|event| event.number > number);
        later.take(count_max).cloned().collect()
    }
}

impl Member {
    /// Returns the time since this member won the election of the current term, if the event log still has that event.
    pub fn leadership_age(&self) -> Option<Duration> {
        let term = self.inner.consensus.raft_status().borrow().term;
        let is_election =
            |event: &&Event| event.term == term && event.what == MemberEvent::Became(Role::Leader);
        let ring = self.inner.overview.event_log().ring();
        ring.events
            .iter()
            .find(is_election)
            .map(|event| event.at.elapsed())
    }

    /// Records the start or end of a deliberate isolation in the event log and in status reports. This does not affect
    /// any connection.
    pub fn note_isolation(&self, what: Isolation) {
        let consensus = &self.inner.consensus;
        let overview = &self.inner.overview;
        overview.set_isolation(&what);
        let what = match what {
            Isolation::From(peers) => MemberEvent::Isolated(peers),
            Isolation::Over => MemberEvent::Healed,
        };
        let term = consensus.raft_status().borrow().term;
        let committed = consensus.progress().committed;
        overview.event_log().note(what, term, committed);
    }
}

/// Whether a member is deliberately isolated from its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Isolated from the given peers, or from all if the list is empty.
    From(Vec<MemberId>),
    /// No longer isolated.
    Over,
}

/// Records the events of `member` until consensus stops. `installed` counts installed snapshots.
pub(crate) async fn observe(member: Member, mut installed: watch::Receiver<u64>) {
    let consensus = member.inner.consensus.clone();
    let (mut raft_status, mut sent) = (consensus.raft_status(), consensus.snapshots_sent());
    let mut quarantine = member.inner.quarantine.watch();
    let note = |what| {
        let term = consensus.raft_status().borrow().term;
        member
            .inner
            .overview
            .event_log()
            .note(what, term, consensus.progress().committed);
    };
    let (mut seen, mut members) = (RaftStatus::default(), Vec::new());
    note(MemberEvent::Started);
    loop {
        let now = *raft_status.borrow_and_update();
        for what in between(seen, now, member.id()) {
            note(what);
        }
        if now.membership != seen.membership {
            let before = std::mem::replace(&mut members, consensus.members());
            changes(&before, &members)
                .into_iter()
                .map(MemberEvent::Membership)
                .for_each(&note);
        }
        seen = now;
        tokio::select! {
            changed = raft_status.changed() => if changed.is_err() { return },
            Ok(()) = installed.changed() => note(MemberEvent::SnapshotInstalled),
            Ok(()) = sent.changed() => {
                let last = sent.borrow_and_update().last;
                last.into_iter().map(MemberEvent::SnapshotSent).for_each(&note);
            }
            Ok(()) = quarantine.changed() => {
                let is_up = *quarantine.borrow_and_update();
                note(if is_up { MemberEvent::Differs } else { MemberEvent::SetRight });
            }
        }
    }
}

/// Returns the events implied by a status change, except membership changes.
fn between(seen: RaftStatus, now: RaftStatus, own: MemberId) -> Vec<MemberEvent> {
    let mut happened = Vec::new();
    if now.role != seen.role || (now.term != seen.term && matches!(now.role, Role::Candidate | Role::Leader))
    {
        happened.push(MemberEvent::Became(now.role));
    } else if now.term != seen.term {
        happened.push(MemberEvent::HeardOfTerm);
    }
    match now.leader {
        Some(leader) if leader != own && (now.leader, now.term) != (seen.leader, seen.term) => {
            happened.push(MemberEvent::Follows(leader));
        }
        None if seen.leader.is_some() => happened.push(MemberEvent::Leaderless),
        _ => {}
    }
    happened
}

/// Describes each changed member in one line. Publishing a name and leaving joint consensus are not reported.
fn changes(before: &[ClusterMember], now: &[ClusterMember]) -> Vec<String> {
    if before.is_empty() {
        return vec![in_words(now)];
    }
    let removed = before
        .iter()
        .filter(|old| now.iter().all(|new| new.id != old.id))
        .map(|old| (old, "was removed"));
    let changed = now
        .iter()
        .filter_map(|new| match before.iter().find(|old| old.id == new.id) {
            None if new.votes => Some((new, "was added as a voter")),
            None => Some((new, "was added as a learner")),
            Some(old) if new.votes && !old.votes => Some((new, "was promoted to voter")),
            Some(old) if old.votes && !new.votes => Some((new, "was demoted to learner")),
            Some(old) if old.info.peer_urls != new.info.peer_urls => Some((new, "changed its peer URLs")),
            Some(_) => None,
        });
    removed
        .chain(changed)
        .map(|(member, change)| match member.info.name.as_str() {
            "" => format!("member {} {change}", member.id),
            name => format!("{name} {change}"),
        })
        .collect()
}

fn in_words(members: &[ClusterMember]) -> String {
    let names = |wanted: &dyn Fn(&ClusterMember) -> bool| {
        let mut names: Vec<&str> = members
            .iter()
            .filter(|member| wanted(member))
            .map(|member| member.info.name.as_str())
            .collect();
        names.sort_unstable();
        let more = names.len().saturating_sub(NAMED_MAX);
        names.truncate(NAMED_MAX);
        let mut text = names.join(", ");
        if more > 0 {
            text.push_str(&format!(" and {more} more"));
        }
        text
    };
    let (voters, others) = (names(&|member| member.votes), names(&|member| !member.votes));
    if others.is_empty() {
        format!("voters: {voters}")
    } else {
        format!("voters: {voters}; learners: {others}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_membership_change_produces_one_line() {
        let member = |id, name: &str, votes: bool| ClusterMember {
            id: MemberId(id),
            info: almadia_consensus::MemberInfo {
                name: name.to_owned(),
                ..Default::default()
            },
            is_learner: !votes,
            votes,
        };
        let before = [member(1, "a", true), member(2, "b", true), member(3, "c", false)];
        assert_eq!(changes(&[], &before), ["voters: a, b; learners: c"]);
        assert!(changes(&before, &before).is_empty());
        let now = [member(1, "a", true), member(3, "c", true), member(4, "b", false)];
        assert_eq!(
            changes(&before, &now),
            [
                "b was removed",
                "c was promoted to voter",
                "b was added as a learner"
            ]
        );
    }

    const OWN: MemberId = MemberId(1);

    fn raft_status(role: Role, term: u64, leader: u64) -> RaftStatus {
        RaftStatus {
            role,
            term: Term(term),
            leader: (leader > 0).then_some(MemberId(leader)),
            membership: LogIndex(1),
        }
    }

    #[track_caller]
    fn check(seen: RaftStatus, now: RaftStatus, expected: &[MemberEvent]) {
        assert_eq!(between(seen, now, OWN), expected, "{seen:?} {now:?}");
    }

    #[test]
    fn election_records_each_transition() {
        use MemberEvent::{Became, Follows, HeardOfTerm, Leaderless};
        let start = RaftStatus::default();
        check(start, start, &[]);
        let follows = raft_status(Role::Follower, 4, 2);
        check(start, follows, &[HeardOfTerm, Follows(MemberId(2))]);
        let alone = raft_status(Role::Follower, 4, 0);
        check(follows, alone, &[Leaderless]);
        let stands = raft_status(Role::Candidate, 5, 0);
        check(alone, stands, &[Became(Role::Candidate)]);
        check(follows, stands, &[Became(Role::Candidate), Leaderless]);
        // A second candidacy is an event too, although the role stays.
        check(
            stands,
            raft_status(Role::Candidate, 6, 0),
            &[Became(Role::Candidate)],
        );
        let leads = raft_status(Role::Leader, 6, 1);
        check(stands, leads, &[Became(Role::Leader)]);
        check(
            leads,
            raft_status(Role::Follower, 7, 3),
            &[Became(Role::Follower), Follows(MemberId(3))],
        );
        check(
            follows,
            raft_status(Role::Follower, 5, 2),
            &[HeardOfTerm, Follows(MemberId(2))],
        );
    }

    /// The ring buffer keeps the latest events, and returns them in order and in pages.
    #[tokio::test]
    async fn event_log_is_bounded() {
        let event_log = EventLog::default();
        for term in 0..EVENTS_MAX as u64 + 10 {
            event_log.note(MemberEvent::HeardOfTerm, Term(term), LogIndex(0));
        }
        let numbers = |after, max| -> Vec<u64> {
            let events = event_log.after(after, max);
            events.iter().map(|event| event.number).collect()
        };
        assert_eq!(numbers(0, 2), [11, 12]);
        assert_eq!(numbers(12, 2), [13, 14]);
        assert_eq!(numbers(0, usize::MAX).len(), EVENTS_MAX);
        assert!(numbers(EVENTS_MAX as u64 + 10, 1).is_empty());
    }
}
