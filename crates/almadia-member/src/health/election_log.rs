//! Logs elections and the loss of the leader or quorum, using etcd's wording.

use almadia_command::{MemberId, Term};
use almadia_consensus::{ClusterMember, Consensus, LeaderLossCause, RaftStatus, Role};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time without a leader before a message is logged. Elections on healthy disks are much faster.
const LEADERLESS_MIN: Duration = Duration::from_secs(5);

/// Interval between repeated reports of a lost quorum.
const REPEAT: Duration = Duration::from_secs(30);

/// The leadership state that was last logged.
pub(super) struct ElectionLog {
    own: MemberId,
    status: RaftStatus,
    leader: Option<(MemberId, Term)>,
    leaderless_since: Instant,
    next_report_at: Instant,
}

impl ElectionLog {
    pub(super) fn new(own: MemberId) -> Self {
        let now = Instant::now();
        Self {
            own,
            status: RaftStatus::default(),
            leader: None,
            leaderless_since: now,
            next_report_at: now + LEADERLESS_MIN,
        }
    }

    /// Logs leadership changes since the last call.
    pub(super) fn observe(&mut self, consensus: &Consensus) {
        let (status, now) = (*consensus.raft_status().borrow(), Instant::now());
        let leader = status.leader.filter(|_| consensus.has_leader());
        let leader = leader.map(|id| (id, status.term));
        let previous = std::mem::replace(&mut self.leader, leader);
        if let Some((lost, term)) = previous.filter(|_| previous != leader) {
            self.log_loss(consensus, lost, term);
            (self.leaderless_since, self.next_report_at) = (now, now + LEADERLESS_MIN);
        }
        if status.role == Role::Candidate
            && (status.role, status.term) != (self.status.role, self.status.term)
        {
            tracing::info!(term = %status.term, "starting a new election");
        }
        self.status = status;
        let leaderless_ms = (now - self.leaderless_since).as_millis() as u64;
        match leader {
            Some((id, term)) if previous != leader => tracing::info!(
                leader = name_of(consensus, id),
                leader_id = %id,
                %term,
                voters = voters(consensus, |_| true),
                leaderless_ms,
                "elected leader"
            ),
            None if now >= self.next_report_at => {
                self.next_report_at = now + REPEAT;
                self.log_no_quorum(consensus, leaderless_ms);
            }
            _ => {}
        }
    }

    fn log_loss(&self, consensus: &Consensus, id: MemberId, term: Term) {
        let leader = name_of(consensus, id);
        let cause = match consensus.leader_loss_cause(term) {
            LeaderLossCause::Transfer => {
                return tracing::info!(leader, leader_id = %id, %term, cause = "leadership transfer", "lost leader");
            }
            LeaderLossCause::ConnectionClosed => "the leader closed its connection",
            _ if id != self.own => "no heartbeat received from the leader within the election timeout",
            _ if self.status.role == Role::Leader && consensus.standing().borrow().leading => {
                "quorum is not active: no majority responds to this member"
            }
            _ => "another member started a higher term",
        };
        tracing::warn!(leader, leader_id = %id, %term, cause, "lost leader");
    }

    fn log_no_quorum(&self, consensus: &Consensus, leaderless_ms: u64) {
        let term = self.status.term;
        if self.status.role == Role::Learner {
            return tracing::warn!(%term, leaderless_ms, "this learner has no leader; check the voting members and the network connections to them");
        }
        let health = consensus.health();
        if super::waits_for_disk(&health) {
            let sync_ms = health.sync_latency.as_millis() as u64;
            return tracing::warn!(%term, leaderless_ms, sync_ms, "no leader: WAL syncs on this member are slow or stalled; check its disk");
        }
        tracing::error!(
            %term,
            voters = voters(consensus, |_| true),
            unreachable = voters(consensus, |id| id != self.own && !consensus.is_reachable(id)),
            leaderless_ms,
            "no leader: quorum is not active. Check the unreachable members, the network between members, and their disks"
        );
    }
}

/// Returns a member's name, or its ID if it has none.
pub(super) fn name_of(consensus: &Consensus, id: MemberId) -> String {
    let member = consensus.members().into_iter().find(|member| member.id == id);
    member.map_or_else(|| id.to_string(), name)
}

fn name(member: ClusterMember) -> String {
    match member.info.name.is_empty() {
        true => member.id.to_string(),
        false => member.info.name,
    }
}

/// The sorted names of the voters that satisfy `is_wanted`.
fn voters(consensus: &Consensus, is_wanted: impl Fn(MemberId) -> bool) -> String {
    let members = consensus.members().into_iter();
    let wanted = members.filter(|member| member.votes && is_wanted(member.id));
    let mut names: Vec<String> = wanted.map(name).collect();
    names.sort_unstable();
    names.join(",")
}
