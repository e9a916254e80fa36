//! Decides when this member may grant votes and campaign.
//!
//! - After a restart it grants no vote and does not campaign for one leader lease ([`RestartVoteDelay`]).
//! - When the leader's process has ended, it campaigns as soon as the lease allows ([`campaign_after_leader_exit`]).
//!
//! openraft does the rest: it campaigns after an election timeout, and asks for pre-votes first. `liveness/pacing.rs` delays
//! those while an election is in progress.

use crate::liveness::{LeaderLossCause, Liveness};
use crate::raft::{MetricsReceiver, TypeConfig};
use crate::saved_term::SavedTerm;
use crate::state_machine::Raft;
use almadia_command::{MemberId, Term};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftMetrics;
use std::time::Duration;
use tokio::time::Instant;

/// Delay between lease expiry and the first campaign, because other voters may have received the last heartbeat later.
const CAMPAIGN_MARGIN: Duration = Duration::from_millis(10);
/// Delay between the campaigns of successive voters, to avoid split votes. It exceeds an election on a healthy disk.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(50);

/// Delays votes by one lease after a restart: a leader may still rely on a response that this member sent before it stopped.
/// Only a vote for a leadership transfer is granted at once. openraft does the same only if the stored vote is marked
/// as committed, and that mark is usually not synced.
#[derive(Clone, Copy, Debug)]
pub struct RestartVoteDelay {
    until: Option<Instant>,
}

impl RestartVoteDelay {
    /// Creates the delay. It is skipped if the member has never voted, and so has never responded to a leader.
    pub fn after_start(voted: Option<almadia_wal::Vote>, now: Instant, election_max: Duration) -> Self {
        Self {
            until: voted.map(|_| now + election_max),
        }
    }

    /// Waits until votes may be granted again.
    pub async fn wait(&self) {
        if let Some(until) = self.until {
            tokio::time::sleep_until(until).await;
        }
    }
}

/// Enables campaigning once the restart delay has elapsed. A sole voter that has not voted for another member skips the
/// delay, because it cannot have responded to another leader.
pub fn campaign_after(raft: &Raft, own: MemberId, voted: Option<almadia_wal::Vote>, delay: RestartVoteDelay) {
    if delay.until.is_none() {
        raft.runtime_config().elect(true);
        return;
    }
    let voted_for_others = voted.is_some_and(|voted| voted.member != own);
    let (raft, metrics) = (raft.clone(), raft.metrics());
    tokio::spawn(async move {
        tokio::select! {
            () = delay.wait() => {}
            () = is_only_voter(metrics, own), if !voted_for_others => {}
        }
        raft.runtime_config().elect(true);
    });
}

/// Waits until this member is known to be the only voter, which requires openraft to have read the log.
async fn is_only_voter(mut metrics: MetricsReceiver, own: MemberId) {
    while !metrics
        .borrow_and_update()
        .membership_config
        .voter_ids()
        .eq([own.0])
    {
        if metrics.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Campaigns early if `peer`, which has just closed its control connection, was the leader.
///
/// An unresponsive leader may only be slow, so a follower normally waits for the lease plus its election timeout. When
/// a process exits, the kernel closes its connections immediately, so waiting for the lease is enough. Pre-votes are
/// still required, so a connection that broke for another reason does not disrupt a healthy leader.
pub async fn campaign_after_leader_exit(
    peer: MemberId,
    raft: Raft,
    saved_term: SavedTerm,
    liveness: &Liveness,
) {
    let metrics = raft.metrics();
    let seen = {
        let metrics = metrics.borrow_watched();
        led_by(peer, &metrics).zip(campaign_rank(peer, &metrics))
    };
    let Some((term, rank)) = seen else {
        return;
    };
    liveness.suspect_leader(Term(term), LeaderLossCause::ConnectionClosed);
    // An earlier candidate's pre-vote takes a round trip, and its request for votes another half.
    let stagger = CAMPAIGN_STAGGER + 2 * liveness.round_trip();
    tokio::time::sleep(liveness.lease + CAMPAIGN_MARGIN + stagger * rank).await;
    // While a vote for an earlier candidate is synced, the metrics still show the old leader.
    let is_replaced = saved_term.get().0 > term || led_by(peer, &metrics.borrow_watched()) != Some(term);
    if !is_replaced && let Err(error) = raft.trigger().elect(true).await {
        tracing::debug!(%error, "skipped an election because Raft has stopped");
    }
}

/// Returns the current term if `peer` is the known leader.
fn led_by(peer: MemberId, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    (metrics.current_leader == Some(peer.0)).then_some(metrics.current_term)
}

/// Returns how many voters campaign before this member after `leader` exits, or `None` if it is not a voter.
fn campaign_rank(leader: MemberId, metrics: &RaftMetrics<TypeConfig>) -> Option<u32> {
    let mut others = metrics.membership_config.voter_ids().filter(|id| *id != leader.0);
    others
        .position(|id| id == metrics.id)
        .and_then(|rank| u32::try_from(rank).ok())
}
