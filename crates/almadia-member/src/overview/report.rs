//! Builds a member's status report.

use crate::event_log::{Event, Isolation, MemberEvent};
use crate::member::Member;
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::Role;
use prost::Message;
use tokio::time::Instant;

/// Maximum number of events per report. The rest are returned by later requests.
const EVENTS_MAX: usize = 64;

/// Maximum number of log tail entries per report.
const TAIL_MAX: u64 = 64;

/// The options of a report.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReportOptions {
    /// The incarnation number that the requester last saw, or 0.
    #[prost(uint32, tag = "1")]
    pub life: u32,
    /// The number of the last event that the requester has from that incarnation.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// The number of log tail entries whose terms are included.
    #[prost(uint32, tag = "3")]
    pub tail: u32,
}

/// A member's status.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// The random incarnation number of the member's process.
    #[prost(uint32, tag = "1")]
    pub life: u32,
    /// The current term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The Raft role: 0 learner, 1 follower, 2 candidate, 3 leader.
    #[prost(uint32, tag = "3")]
    pub role: u32,
    /// The leader's member ID, or 0 if it is unknown.
    #[prost(uint64, tag = "4")]
    pub leader: u64,
    /// The index of the last log entry.
    #[prost(uint64, tag = "5")]
    pub last: u64,
    /// The commit index.
    #[prost(uint64, tag = "6")]
    pub committed: u64,
    /// The applied index.
    #[prost(uint64, tag = "7")]
    pub applied: u64,
    /// The store revision.
    #[prost(int64, tag = "8")]
    pub revision: i64,
    /// The number of keys.
    #[prost(uint64, tag = "9")]
    pub keys: u64,
    /// The size of the live keys and values, excluding history.
    #[prost(uint64, tag = "10")]
    pub live_bytes: u64,
    /// The size of the segment files.
    #[prost(uint64, tag = "11")]
    pub disk_bytes: u64,
    /// Whether writes are rejected because the disk is full.
    #[prost(bool, tag = "12")]
    pub no_space: bool,
    /// Whether the member's state has diverged from its peers.
    #[prost(bool, tag = "13")]
    pub corrupt: bool,
    /// The number of watchers.
    #[prost(uint64, tag = "14")]
    pub watchers: u64,
    /// The number of log entries written since startup.
    #[prost(uint64, tag = "15")]
    pub entries_written: u64,
    /// The number of WAL syncs since startup.
    #[prost(uint64, tag = "16")]
    pub syncs: u64,
    /// The number of leases.
    #[prost(uint64, tag = "17")]
    pub leases: u64,
    /// The terms of the last log entries, oldest first, ending at index `last`.
    #[prost(uint64, repeated, tag = "20")]
    pub tail_terms: Vec<u64>,
    /// The replication progress of the followers. Set only on the leader.
    #[prost(message, repeated, tag = "21")]
    pub followers: Vec<FollowerProgress>,
    /// The events that the requester has not seen yet, oldest first.
    #[prost(message, repeated, tag = "22")]
    pub events: Vec<ReportedEvent>,
    /// The peers from which the member is deliberately isolated, in both directions.
    #[prost(uint64, repeated, tag = "23")]
    pub cut_from: Vec<u64>,
    /// Whether the member is deliberately isolated from all peers. Only its own clients can see this.
    #[prost(bool, tag = "24")]
    pub isolated: bool,
    /// Whether the member recently heard from the leader, or is the leader and recently heard from a majority. Not set
    /// by older releases.
    #[prost(bool, optional, tag = "25")]
    pub hears_leader: Option<bool>,
    /// The statistics from [`Member::add_to_reports`], if a log tail was requested. Empty on older releases.
    #[prost(string, tag = "26")]
    pub figures: String,
}

/// A follower's replication progress, as seen by the leader.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FollowerProgress {
    /// The follower's member ID.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The highest index known to be replicated to the follower, or 0 if unknown.
    #[prost(uint64, tag = "2")]
    pub matched: u64,
    /// Milliseconds since the follower's last response, or `None` if it has never responded.
    #[prost(uint64, optional, tag = "3")]
    pub silent_ms: Option<u64>,
}

/// An event of a member's event log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReportedEvent {
    /// The event's sequence number since the member started.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The event's age. A relative time does not require synchronized clocks.
    #[prost(uint64, tag = "2")]
    pub age_ms: u64,
    /// An [`EventKind`].
    #[prost(enumeration = "EventKind", tag = "3")]
    pub kind: i32,
    /// The member's term.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The member's commit index at the time of the event.
    #[prost(uint64, tag = "5")]
    pub committed: u64,
    /// The ID of the peer that the event refers to, or 0.
    #[prost(uint64, tag = "6")]
    pub subject: u64,
    /// Details, as text.
    #[prost(string, tag = "7")]
    pub words: String,
}

/// Kinds of [`ReportedEvent`]s; see [`MemberEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// An event kind that this release does not recognize.
    Unknown = 0,
    /// The process started.
    Started = 1,
    /// The member became a learner.
    Learner = 2,
    /// The member became a follower.
    Follower = 3,
    /// The member started an election.
    Candidate = 4,
    /// The member was elected leader.
    Leader = 5,
    /// The member saw a higher term.
    Term = 6,
    /// The member started following the leader in the event's `subject` field.
    Follows = 7,
    /// The member lost its leader.
    Leaderless = 8,
    /// The membership changed, as described in the event's text.
    Membership = 9,
    /// The member sent a snapshot to the subject.
    SnapshotSent = 10,
    /// The member installed a snapshot.
    SnapshotInstalled = 11,
    /// The member's state diverged from the majority.
    Differs = 12,
    /// The member's diverged state was repaired.
    SetRight = 13,
    /// The member was deliberately isolated from the peers listed in the text, or from all if it is empty.
    Isolated = 14,
    /// The isolation ended.
    Healed = 15,
}

impl Member {
    /// Registers a source of extra statistics for status reports. Only the first call has an effect.
    pub fn add_to_reports(&self, figures: super::ProcessStatsSource) {
        self.inner.overview.figures.get_or_init(|| figures);
    }

    /// Reports this member's status and its events.
    pub fn report(&self, options: ReportOptions) -> Report {
        let inner = &self.inner;
        let (status, raft_status) = (self.status(), *inner.consensus.raft_status().borrow());
        let view = self.view();
        let (sizes, written) = (view.sizes(), inner.storage.log_counters());
        let after = if options.life == inner.overview.drawn {
            options.after
        } else {
            0
        };
        let cut_from = self.cut_from();
        Report {
            life: inner.overview.drawn,
            term: status.term.get(),
            role: number_of(raft_status.role),
            leader: status.leader.unwrap_or_default().get(),
            last: status.last_log.get(),
            committed: status.committed.get(),
            applied: status.applied.get(),
            revision: view.revision().get(),
            keys: sizes.keys,
            live_bytes: sizes.live_bytes,
            disk_bytes: status.disk_bytes,
            no_space: status.no_space,
            corrupt: status.corrupt,
            watchers: inner.storage.watches().live() as u64,
            entries_written: written.entries,
            syncs: written.groups,
            leases: view.leases().len() as u64,
            tail_terms: self.tail_terms(status.last_log, u64::from(options.tail)),
            followers: if status.is_leader {
                self.followers()
            } else {
                Vec::new()
            },
            events: self.reported_events(after, EVENTS_MAX),
            isolated: cut_from.as_ref().is_some_and(Vec::is_empty),
            cut_from: cut_from.unwrap_or_default(),
            hears_leader: Some(inner.consensus.has_leader()),
            figures: inner
                .overview
                .figures
                .get()
                .filter(|_| options.tail > 0)
                .map(|figures| figures())
                .unwrap_or_default(),
        }
    }

    pub(super) fn reported_events(&self, after: u64, limit: usize) -> Vec<ReportedEvent> {
        let now = Instant::now();
        let name = |peers: &[MemberId]| self.names_of(peers);
        let events = self.inner.overview.event_log.after(after, limit);
        events.into_iter().map(|event| told(event, now, name)).collect()
    }

    /// Returns the peers from which this member is deliberately isolated (empty means all), or `None` if it is not.
    fn cut_from(&self) -> Option<Vec<u64>> {
        let isolation = &self.inner.overview.isolation;
        match &*isolation.lock().expect("no task panics while it is held") {
            Isolation::From(peers) => Some(peers.iter().map(|peer| peer.get()).collect()),
            Isolation::Over => None,
        }
    }

    /// Formats the members' names, falling back to the ID for a member without a name.
    fn names_of(&self, ids: &[MemberId]) -> String {
        let members = self.inner.consensus.members();
        let name = |id: &MemberId| {
            let known = members.iter().find(|member| member.id == *id);
            let name = known.map(|member| member.info.name.clone());
            name.filter(|name| !name.is_empty())
                .unwrap_or_else(|| id.to_string())
        };
        ids.iter().map(name).collect::<Vec<_>>().join(", ")
    }

    fn tail_terms(&self, last: LogIndex, count: u64) -> Vec<u64> {
        let first = (last.get() + 1).saturating_sub(count.min(TAIL_MAX)).max(1);
        let mut terms = Vec::new();
        for index in (first..=last.get()).rev() {
            // Entries that were purged, or truncated meanwhile, have no term any more.
            let Some(id) = self.inner.storage.log_id_at(LogIndex(index)) else {
                break;
            };
            terms.push(id.term.get());
        }
        terms.reverse();
        terms
    }

    fn followers(&self) -> Vec<FollowerProgress> {
        let membership = self.inner.consensus.membership_view();
        let others = membership
            .members
            .into_iter()
            .filter(|one| one.member.id != self.id());
        let progress = others.map(|one| FollowerProgress {
            member: one.member.id.get(),
            matched: one.matched.unwrap_or_default().get(),
            silent_ms: one.silent_for.map(|silent| millis(silent.as_millis())),
        });
        progress.collect()
    }
}

fn number_of(role: Role) -> u32 {
    match role {
        Role::Learner => 0,
        Role::Follower => 1,
        Role::Candidate => 2,
        Role::Leader => 3,
    }
}

fn millis(millis: u128) -> u64 {
    u64::try_from(millis).unwrap_or(u64::MAX)
}

fn told(event: Event, now: Instant, name: impl Fn(&[MemberId]) -> String) -> ReportedEvent {
    let (kind, subject, words) = match event.what {
        MemberEvent::Started => (EventKind::Started, MemberId::default(), String::new()),
        MemberEvent::Became(role) => (kind_of(role), MemberId::default(), String::new()),
        MemberEvent::HeardOfTerm => (EventKind::Term, MemberId::default(), String::new()),
        MemberEvent::Follows(leader) => (EventKind::Follows, leader, String::new()),
        MemberEvent::Leaderless => (EventKind::Leaderless, MemberId::default(), String::new()),
        MemberEvent::Membership(words) => (EventKind::Membership, MemberId::default(), words),
        MemberEvent::SnapshotSent(to) => (EventKind::SnapshotSent, to, String::new()),
        MemberEvent::SnapshotInstalled => (EventKind::SnapshotInstalled, MemberId::default(), String::new()),
        MemberEvent::Differs => (EventKind::Differs, MemberId::default(), String::new()),
        MemberEvent::SetRight => (EventKind::SetRight, MemberId::default(), String::new()),
        MemberEvent::Isolated(peers) => (EventKind::Isolated, MemberId::default(), name(&peers)),
        MemberEvent::Healed => (EventKind::Healed, MemberId::default(), String::new()),
    };
    ReportedEvent {
        number: event.number,
        age_ms: millis(now.saturating_duration_since(event.at).as_millis()),
        kind: kind as i32,
        term: event.term.get(),
        committed: event.committed.get(),
        subject: subject.get(),
        words,
    }
}

fn kind_of(role: Role) -> EventKind {
    match role {
        Role::Learner => EventKind::Learner,
        Role::Follower => EventKind::Follower,
        Role::Candidate => EventKind::Candidate,
        Role::Leader => EventKind::Leader,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first release with reports had no link fields. Reports must stay compatible in both directions.
    #[test]
    fn report_is_compatible_with_older_release() {
        let older: &[u8] = &[0x08, 7, 0x10, 3, 0x18, 1];
        let report = Report::decode(older).unwrap();
        assert_eq!((report.life, report.term, report.role), (7, 3, 1));
        assert_eq!((report.isolated, report.hears_leader), (false, None));
        let newer = Report {
            cut_from: vec![5],
            isolated: true,
            hears_leader: Some(false),
            ..report
        };
        let links = [0xba, 1, 1, 5, 0xc0, 1, 1, 0xc8, 1, 0];
        assert_eq!(newer.encode_to_vec(), [older, &links].concat());
    }
}
