//! Publishes this member's role, term and leader.
//!
//! There are two channels. Requests that wait on the current leader give up when [`LeaderState`] changes, so it changes
//! only with the term or the leader. [`RaftStatus`] adds the role and the membership.
//!
//! Other tasks should wait on these channels: openraft's server metrics change with every message from the leader.

use crate::metrics::RaftMetrics;
use crate::raft::{TypeConfig, WITNESS_CANDIDATE, to_position};
use crate::saved_term::SavedTerm;
use crate::state_machine::Raft;
use almadia_command::{LogIndex, MemberId, Term};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The term and leader known to this member. The leader may be down; see [`has_leader`](crate::Consensus::has_leader).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderState {
    /// The highest term seen.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<MemberId>,
    /// Whether this member is the leader.
    pub leading: bool,
}

/// The role of a member in its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Receives entries and does not vote.
    Learner,
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Requests votes in an election.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

/// The role, term, leader and latest membership index, for monitoring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The role in this term.
    pub role: Role,
    /// The highest term seen.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<MemberId>,
    /// The index of the newest membership entry.
    pub membership: LogIndex,
}

/// The time of the last message from a leader. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastContact(Arc<Mutex<Option<Instant>>>);

impl LastContact {
    pub(crate) fn note(&self) {
        *self.at() = Some(Instant::now());
    }

    pub(crate) fn is_within(&self, age: Duration) -> bool {
        self.at().is_some_and(|at| at.elapsed() <= age)
    }

    fn at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().expect("no panic while it is locked")
    }
}

/// Converts openraft's metrics and publishes them on each channel when its value changes.
pub(crate) fn follow(
    raft: &Raft,
    own: MemberId,
    metrics: Arc<RaftMetrics>,
    last_contact: LastContact,
    saved_term: SavedTerm,
) -> (watch::Receiver<LeaderState>, watch::Receiver<RaftStatus>) {
    let (send_standing, standing) = watch::channel(LeaderState::default());
    let (send_status, status) = watch::channel(RaftStatus::default());
    let mut server = raft.server_metrics();
    tokio::spawn(async move {
        let mut led = None;
        // The first leader was read from the disk, which does not prove that it is alive.
        let mut is_from_disk = true;
        loop {
            let now = superseded(status_of(&server.borrow_and_update()), saved_term.get());
            let standing = LeaderState {
                term: now.term,
                leader: now.leader,
                leading: now.role == Role::Leader && now.leader == Some(own),
            };
            // As in etcd, the same leader in a later term counts as a leader change.
            let leads = now.leader.map(|leader| (now.term, leader));
            if leads.is_some() && leads != led {
                led = leads;
                metrics.leader_changes.inc();
                if !is_from_disk {
                    last_contact.note();
                }
            }
            is_from_disk = false;
            send_changed(&send_standing, standing);
            send_changed(&send_status, now);
            let has_ended = tokio::select! {
                biased;
                changed = server.changed() => changed.is_err(),
                () = saved_term.raised() => false,
            };
            if has_ended {
                // Consensus has ended: this member knows no leader any more. Observers keep the last status.
                send_standing.send_replace(LeaderState {
                    leader: None,
                    leading: false,
                    ..standing
                });
                return;
            }
        }
    });
    (standing, status)
}

/// Clears the leader, even if it is this member, while a vote in a later term is being synced. openraft publishes
/// nothing during that sync, which can hang. The new term itself is reported only once it is durable.
fn superseded(status: RaftStatus, saved_term: Term) -> RaftStatus {
    if saved_term <= status.term {
        return status;
    }
    RaftStatus {
        role: match status.role {
            Role::Leader => Role::Follower,
            other => other,
        },
        leader: None,
        ..status
    }
}

fn status_of(metrics: &openraft::metrics::RaftServerMetrics<TypeConfig>) -> RaftStatus {
    RaftStatus {
        role: match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Follower | ServerState::Shutdown => Role::Follower,
        },
        term: Term(metrics.vote.leader_id.term),
        leader: metrics
            .current_leader
            .filter(|id| *id != WITNESS_CANDIDATE)
            .map(MemberId),
        membership: to_position(metrics.membership_config.log_id().as_ref()).0,
    }
}

fn send_changed<T: PartialEq>(channel: &watch::Sender<T>, now: T) {
    channel.send_if_modified(|value| {
        let is_changed = *value != now;
        *value = now;
        is_changed
    });
}
