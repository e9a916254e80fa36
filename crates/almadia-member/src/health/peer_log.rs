//! Logs unresponsive peers and peer clock skew on the leader.

use super::election_log::name_of;
use almadia_command::MemberId;
use almadia_consensus::Consensus;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Clock skew above which a warning is logged, as in etcd.
const CLOCK_SKEW_MAX_MS: u64 = 1000;

/// Interval between repeated clock skew warnings for one peer.
const SKEW_REPEAT: Duration = Duration::from_secs(60);

/// Grace period for a peer's first response after an election or after the first heartbeat sent to it.
const FIRST_RESPONSE_MAX: Duration = Duration::from_secs(3);

/// The logging state of each peer since this member became leader.
#[derive(Default)]
pub(super) struct PeerLog(BTreeMap<MemberId, PeerState>);

struct PeerState {
    known_since: Instant,
    is_inactive: bool,
    skew_reported_at: Option<Instant>,
}

impl PeerLog {
    /// Logs changes in peer reachability and clock skew since the last call.
    pub(super) fn observe(&mut self, consensus: &Consensus, own: MemberId) {
        let (peers, now) = (consensus.replicated(), Instant::now());
        self.0.retain(|known, _| peers.iter().any(|(id, _)| id == known));
        for (id, _) in peers.into_iter().filter(|(id, _)| *id != own) {
            let state = self.0.entry(id).or_insert(PeerState {
                known_since: now,
                is_inactive: false,
                skew_reported_at: None,
            });
            let is_inactive = !consensus.is_reachable(id) && now - state.known_since >= FIRST_RESPONSE_MAX;
            if std::mem::replace(&mut state.is_inactive, is_inactive) != is_inactive {
                let peer = name_of(consensus, id);
                match is_inactive {
                    true => tracing::warn!(peer, peer_id = %id, "peer became inactive"),
                    false => tracing::info!(peer, peer_id = %id, "peer became active"),
                }
            }
            if let Some(skew_ms) = consensus.clock_skew_ms(id)
                && skew_ms.unsigned_abs() > CLOCK_SKEW_MAX_MS
                && state.skew_reported_at.is_none_or(|at| now - at >= SKEW_REPEAT)
            {
                state.skew_reported_at = Some(now);
                tracing::warn!(
                    peer = name_of(consensus, id),
                    peer_id = %id,
                    skew_ms,
                    "found high clock drift between this leader and a peer: they may reject each other's auth tokens. \
                     Synchronize the clocks, for example with NTP"
                );
            }
        }
    }
}
