//! Transfers leadership, with a deadline.
//!
//! From the start of a transfer to the end of the term, openraft accepts no write and sends no heartbeat. It cannot cancel
//! a transfer, so the leader ends its term if no other voter has done so by the deadline.

use crate::error::{ConsensusStopped, ended};
use crate::raft::{RaftVote, from_position};
use crate::raft_handle::RaftHandle;
use crate::state_machine::Raft;
use almadia_command::{LogIndex, MemberId, Term};
use openraft::raft::VoteRequest;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The transfer deadline, in leader lease durations. The other voters campaign on their own within two.
const DEADLINE_LEASES: u32 = 3;

/// The syncs and round trips that the deadline allows for: the sync in progress, the last entries and the vote.
const DEADLINE_STEPS: u32 = 3;

/// Interval at which the successor's progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Starts a leadership transfer and its deadline.
pub(crate) async fn transfer_to(handle: &RaftHandle, to: MemberId) -> Result<(), ConsensusStopped> {
    if to == handle.own {
        return Ok(());
    }
    let quorum = handle.liveness.quorum().unwrap_or_default();
    let limit =
        handle.liveness.lease * DEADLINE_LEASES + (quorum.sync_latency + quorum.round_trip) * DEADLINE_STEPS;
    handle.raft.trigger().transfer_leader(to.0).await.map_err(ended)?;
    tokio::spawn(end_term_after(limit, handle.raft.clone(), to));
    Ok(())
}

/// Waits until `to` is responsive and caught up, is removed, or the term ends.
pub(crate) async fn wait_for_successor(handle: &RaftHandle, to: MemberId) {
    let (term, last, since) = (
        handle.standing.borrow().term,
        handle.progress().last,
        Instant::now(),
    );
    handle.send_heartbeats().await;
    let is_ready = || {
        handle
            .last_heartbeat(to.0, term)
            .is_some_and(|response| response.sent_at >= since)
            && handle
                .replicated()
                .iter()
                .any(|(id, matched)| *id == to && *matched >= last)
    };
    let is_member = || handle.replicated().iter().any(|(id, _)| *id == to);
    while handle.leads_in(term) && is_member() && !is_ready() {
        sleep(POLL_INTERVAL).await;
    }
}

/// Steps down after `limit` by voting for the successor in the next term. The vote counts only if the successor
/// requests it and passes the log check.
async fn end_term_after(limit: Duration, raft: Raft, successor: MemberId) -> Option<()> {
    let led_term = || {
        raft.with_raft_state(|state| {
            state
                .server_state
                .is_leader()
                .then_some(state.vote_ref().leader_id.term)
        })
    };
    let term = led_term().await.ok()??;
    sleep(limit).await;
    if led_term().await.ok()?? == term {
        tracing::warn!(term, to = %successor, "leadership transfer timed out; starting a new term");
        let after_all_entries = from_position(LogIndex(1), Term(term + 1));
        let mut request = VoteRequest::new(RaftVote::new(term + 1, successor.0), after_all_entries);
        request.leadership_transfer = true;
        raft.vote(request).await.ok()?;
    }
    Some(())
}
