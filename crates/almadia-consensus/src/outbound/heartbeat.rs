//! Sends heartbeats without waiting for the previous response, and counts late responses.
//!
//! openraft sends one heartbeat at a time, so its leader would lose its majority whenever two round trips take longer
//! than the lease. Instead, each heartbeat runs in its own task, and success is reported to openraft if any response
//! arrived within one lease duration. openraft's acknowledgement times are therefore optimistic, and decide only
//! whether the leader accepts writes and keeps sending heartbeats. The leader lease uses the actual send times in
//! [`PeerContacts`](crate::liveness::PeerContacts).

use super::client::{ControlClient, PeerClient};
use super::error::{RpcError, network_error};
use crate::liveness::HeartbeatResponse;
use crate::raft::{TypeConfig, to_position};
use crate::wire::control::{RequestKind, ResponseKind, WireHeartbeat, WireHeartbeatResponse};
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, MemberId, Term};
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Number of intervals after which a heartbeat is abandoned, so that unanswered ones do not crowd out votes.
const IN_FLIGHT_MAX: u32 = 64;

/// Sends one heartbeat, and returns within `interval`.
pub(super) async fn send(
    client: &PeerClient,
    batch: AppendEntriesRequest<TypeConfig>,
    interval: Duration,
) -> Result<AppendResult<TypeConfig>, RpcError> {
    assert!(batch.entries.is_empty(), "a heartbeat carries no entries");
    let (peer, liveness) = (client.requests.target, &client.requests.liveness);
    client
        .announced
        .record_commit(to_position(batch.leader_commit.as_ref()).0);
    let term = Term(batch.vote.leader_id.term);
    let acknowledged = liveness
        .rollbacks
        .record_acknowledged(MemberId(peer), term, batch.prev_log_id);
    let heartbeat = WireHeartbeat {
        vote: (&batch.vote).into(),
        matching: batch.prev_log_id.as_ref().into(),
        committed: batch.leader_commit.as_ref().into(),
        is_for_read: false,
        quorum: liveness.quorum().map(Into::into),
        accepts_deferral: true,
        time: liveness.clock.for_heartbeat(term),
        acknowledged: (acknowledged > batch.prev_log_id).then(|| acknowledged.as_ref().into()),
        witness: liveness.witness.own(),
        wants_synced_index: false,
    };
    let intervals = if Mutant::LateHeartbeatsIgnored.is_planted() {
        1
    } else {
        IN_FLIGHT_MAX
    };
    let exchange = tokio::spawn(exchange(client.requests.clone(), heartbeat, interval * intervals));
    let outcome = timeout(interval, exchange).await;
    if let Some(higher) = liveness.contacts.higher_vote(peer, &batch.vote) {
        return Ok(Err(AppendError::HigherVote(higher)));
    }
    match outcome {
        Ok(Ok(response)) => match (response?.conflict, batch.prev_log_id) {
            (true, Some(at)) => {
                liveness.rollbacks.record_conflict(MemberId(peer), term, at);
                Ok(Err(AppendError::Conflict {
                    log_id: at,
                    hint: None,
                }))
            }
            (_, matching) => Ok(Ok(matching)),
        },
        Ok(Err(_)) => Err(network_error("the member is stopping")),
        // A leader without a majority pauses its heartbeats, which forces an election. It must not give up before its
        // followers would, or each short outage of its link would unseat it.
        Err(_) => match liveness.contacts.heartbeat(peer, liveness.lease) {
            Some(earlier) if earlier.term.0 == heartbeat.vote.term => Ok(Ok(batch.prev_log_id)),
            _ => Err(network_error(
                "the peer has not responded to any recent heartbeat",
            )),
        },
    }
}

/// Waits for the response to one heartbeat and records it.
async fn exchange(
    requests: ControlClient,
    heartbeat: WireHeartbeat,
    limit: Duration,
) -> Result<WireHeartbeatResponse, RpcError> {
    let sent_at = Instant::now();
    let request = RequestKind::Heartbeat(heartbeat);
    let response = match requests.send(request, RPCTypes::AppendEntries, limit).await {
        Ok(ResponseKind::Heartbeat(response)) => response,
        other => {
            requests.peer_metrics.heartbeats_failed.inc();
            return Err(network_error(&format!(
                "unexpected response to a heartbeat: {:?}",
                other?
            )));
        }
    };
    let (received_at, liveness) = (Instant::now(), &requests.liveness);
    let round_trip = received_at - sent_at;
    requests.peer_metrics.round_trips.note(round_trip);
    if let Some(higher) = response.higher {
        liveness
            .contacts
            .record_higher_vote(requests.target, higher.into());
        return Ok(response);
    }
    let clocks = response.wall_clock_ms.zip(liveness.clock.wall_ms());
    let accepted = HeartbeatResponse {
        term: Term(heartbeat.vote.term),
        sent_at,
        received_at,
        grants_lease: !response.is_deferred,
        health: response.health.map(Into::into),
        clock_skew_ms: clocks.map(|(peer_ms, own_ms)| clock_skew_ms(peer_ms, own_ms, round_trip)),
        wall_clock_ms: response.wall_clock_ms,
        version_max: response.cluster_version_max.map(ClusterVersion),
    };
    liveness.witness.record(requests.target, response.witness);
    liveness.contacts.record_heartbeat(requests.target, accepted);
    Ok(response)
}

/// Returns the minimum clock skew consistent with a peer's reading during a round trip that ended at `own_ms`.
fn clock_skew_ms(peer_ms: u64, own_ms: u64, round_trip: Duration) -> i64 {
    let sent_ms = own_ms.saturating_sub(u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX));
    let skew = i128::from(peer_ms) - i128::from(peer_ms.clamp(sent_ms, own_ms));
    i64::try_from(skew).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_round_trip_is_not_reported_as_clock_skew() {
        let skew = |peer_ms| clock_skew_ms(peer_ms, 10_000, Duration::from_secs(2));
        assert_eq!([8000, 9000, 10_000].map(skew), [0; 3]);
        assert_eq!([5000, 13_000, u64::MAX].map(skew), [-3000, 3000, i64::MAX]);
    }
}
