//! Encodes the health reports in heartbeats and their responses.

use crate::liveness::{PeerHealth, QuorumHealth};
use prost::Message;
use std::time::Duration;

/// A follower's health; see [`PeerHealth`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WirePeerHealth {
    #[prost(uint32, tag = "1")]
    sync_latency_ms: u32,
    #[prost(bool, tag = "2")]
    is_syncing: bool,
    #[prost(bool, tag = "3")]
    lacks_capacity: bool,
    #[prost(bool, tag = "4")]
    is_stalled: bool,
    #[prost(bool, tag = "5")]
    declines_leadership: bool,
    #[prost(uint32, tag = "6")]
    leader_priority: u32,
    #[prost(bool, tag = "7")]
    cannot_write: bool,
    #[prost(bool, tag = "8")]
    is_backlogged: bool,
}

/// The health of a majority; see [`QuorumHealth`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireQuorumHealth {
    #[prost(uint32, tag = "1")]
    sync_latency_ms: u32,
    #[prost(uint32, tag = "2")]
    round_trip_ms: u32,
    #[prost(bool, tag = "3")]
    has_capacity: bool,
    #[prost(uint32, tag = "4")]
    round_trip_min_us: u32,
}

impl From<PeerHealth> for WirePeerHealth {
    fn from(health: PeerHealth) -> Self {
        Self {
            sync_latency_ms: to_ms(health.sync_latency),
            is_syncing: health.is_syncing,
            lacks_capacity: health.lacks_capacity,
            is_stalled: health.is_stalled,
            declines_leadership: health.declines_leadership,
            leader_priority: health.leader_priority,
            cannot_write: health.cannot_write,
            is_backlogged: health.is_backlogged,
        }
    }
}

impl From<WirePeerHealth> for PeerHealth {
    fn from(wire: WirePeerHealth) -> Self {
        Self {
            sync_latency: Duration::from_millis(wire.sync_latency_ms.into()),
            is_syncing: wire.is_syncing,
            lacks_capacity: wire.lacks_capacity,
            is_stalled: wire.is_stalled,
            declines_leadership: wire.declines_leadership,
            leader_priority: wire.leader_priority,
            cannot_write: wire.cannot_write,
            is_backlogged: wire.is_backlogged,
        }
    }
}

impl From<QuorumHealth> for WireQuorumHealth {
    fn from(quorum: QuorumHealth) -> Self {
        Self {
            sync_latency_ms: to_ms(quorum.sync_latency),
            round_trip_ms: to_ms(quorum.round_trip),
            has_capacity: quorum.has_capacity,
            round_trip_min_us: u32::try_from(quorum.round_trip_min.as_micros()).unwrap_or(u32::MAX),
        }
    }
}

impl From<WireQuorumHealth> for QuorumHealth {
    fn from(wire: WireQuorumHealth) -> Self {
        Self {
            sync_latency: Duration::from_millis(wire.sync_latency_ms.into()),
            round_trip: Duration::from_millis(wire.round_trip_ms.into()),
            round_trip_min: Duration::from_micros(wire.round_trip_min_us.into()),
            has_capacity: wire.has_capacity,
        }
    }
}

fn to_ms(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let health = PeerHealth {
            sync_latency: Duration::from_millis(7),
            is_syncing: true,
            lacks_capacity: true,
            is_stalled: true,
            declines_leadership: true,
            leader_priority: 9,
            cannot_write: true,
            is_backlogged: true,
        };
        let golden = b"\x08\x07\x10\x01\x18\x01\x20\x01\x28\x01\x30\x09\x38\x01\x40\x01";
        assert_eq!(WirePeerHealth::from(health).encode_to_vec(), golden);
        assert_eq!(WirePeerHealth::decode(&golden[..]).map(Into::into), Ok(health));
        let quorum = QuorumHealth {
            sync_latency: Duration::from_millis(7),
            round_trip: Duration::from_millis(8),
            round_trip_min: Duration::from_micros(9),
            has_capacity: true,
        };
        let golden = b"\x08\x07\x10\x08\x18\x01\x20\x09";
        assert_eq!(WireQuorumHealth::from(quorum).encode_to_vec(), golden);
        assert_eq!(WireQuorumHealth::decode(&golden[..]).map(Into::into), Ok(quorum));
    }
}
