//! Decides when the leader announces its synced position.
//!
//! [`committed_quorum`] has the conditions for safety. Omitting an announcement is always safe, so the others only
//! decide whether it pays.

use super::Announcement;
use crate::leader_lease::SentLeaderState;
use crate::raft::{RaftLogId, RaftStoredMembership, to_position};
use crate::raft_handle::RaftHandle;
use crate::voters::health_of;
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, LogIndex, Term};
use almadia_wal::Wal;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Shortest round trip that is worth a frame for each sync, and a risk that a read waits for a follower's disk.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(4);

/// Number of round trips in which an announced entry should commit: one for the network, and one at most for a sync.
const COMMIT_ROUND_TRIPS: u32 = 2;

/// A read waits for the transfer of all announced entries. This much takes 80 ms at 50 Mbit/s.
const UNCOMMITTED_BYTES_MAX: usize = 512 * 1024;

/// The leader's task that publishes [`Announcement`]s, which the append streams send.
pub(crate) struct Announcer {
    pub(crate) handle: RaftHandle,
    pub(crate) wal: Wal,
    pub(crate) sent: SentLeaderState,
}

impl Announcer {
    /// Runs until consensus stops. `synced` is the last entry that this member has synced.
    pub(crate) async fn run(self, mut synced: watch::Receiver<Option<RaftLogId>>) -> Option<()> {
        let mut standing = self.handle.standing.clone();
        loop {
            let term = self.handle.next_leadership().await?;
            let announce_each_sync = async {
                while synced.changed().await.is_ok() {
                    let position = *synced.borrow_and_update();
                    if let Some(announcement) = position.and_then(|position| self.decide(term, position)) {
                        self.sent.announce(announcement);
                    }
                }
            };
            tokio::select! {
                biased;
                ended = standing.wait_for(|standing| !standing.leading || standing.term != term) => drop(ended.ok()?),
                () = announce_each_sync => return None,
            }
        }
    }

    fn decide(&self, term: Term, synced: RaftLogId) -> Option<Announcement> {
        let round_trip = self.handle.liveness.quorum()?.round_trip_min;
        if round_trip < ROUND_TRIP_MIN {
            return None;
        }
        let (membership, committed) = committed_quorum(&self.handle, term, synced)?;
        // A read may wait for a follower's sync, which must not cost more than a write gains.
        let is_prompt = |id| {
            let health = health_of(&self.handle, id, term);
            id == self.handle.own.0
                || health.is_some_and(|it| !it.is_stalled && it.sync_latency <= round_trip)
        };
        let (index, previous) = (to_position(Some(&synced)).0, self.sent.announcement(term));
        let previous = previous.as_ref();
        let searched = previous.map(Announcement::index).unwrap_or_default();
        if index <= committed.max(searched)
            || self.handle.liveness.unapplied.uncommitted_bytes() > UNCOMMITTED_BYTES_MAX
            || !membership.voter_ids().all(is_prompt)
            || previous.is_some_and(|previous| previous.is_overdue(committed))
        {
            return None;
        }
        let mut leases = previous.map(|it| (*it.leases).clone()).unwrap_or_default();
        leases.extend(&self.wal, committed, searched, index);
        Some(Announcement {
            synced,
            leases: Arc::new(leases),
            membership,
            due_at: Instant::now() + round_trip * COMMIT_ROUND_TRIPS,
            earlier: previous.and_then(|previous| previous.oldest_after(committed)),
        })
    }
}

/// Returns the membership and the commit index, if `synced` is committed once any other voter has synced it too.
fn committed_quorum(
    handle: &RaftHandle,
    term: Term,
    synced: RaftLogId,
) -> Option<(Arc<RaftStoredMembership>, LogIndex)> {
    let metrics = handle.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = &metrics.membership_config;
    let (committed, committed_term) = to_position(metrics.local_committed.as_ref());
    // The metrics may be older than the sync, and lack a membership.
    let is_current = metrics.vote.leader_id.term == term.0 && metrics.last_log_index >= Some(synced.index);
    // A follower may commit any prefix of the log, and a majority does not commit an entry of an earlier term.
    let is_own = to_position(Some(&synced)).1 == term
        && (committed_term == term || Mutant::AnnouncedBeforeOwnCommit.is_planted());
    let is_settled = *membership.log_id() <= metrics.local_committed;
    let is_majority = match &membership.membership().get_joint_config()[..] {
        [voters, ..] if Mutant::AnnouncedDuringChange.is_planted() => voters.len() == 3,
        [voters] if is_settled && voters.contains(&handle.own.0) => match voters.len() {
            // A takeover relies on the applied terms of a pair, which has no model with this path.
            ..3 => Mutant::AnnouncedInPair.is_planted(),
            3 => true,
            _ => Mutant::AnnouncedToMinority.is_planted(),
        },
        _ => false,
    };
    let is_supported = handle.view.load().cluster_version() >= ClusterVersion::FOLLOWER_COMMIT;
    (is_current && is_own && is_majority && is_supported).then(|| (membership.clone(), committed))
}
