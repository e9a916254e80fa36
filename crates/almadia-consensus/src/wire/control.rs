//! Encodes the control lane's numbered requests and responses.
//!
//! They are votes, pre-votes, heartbeats and transfers of leadership.

use super::health::{WirePeerHealth, WireQuorumHealth};
use super::{BadFrame, WirePosition, WireVote};
use crate::liveness::WitnessReport;
use bytes::Bytes;
use prost::Message;

/// A request on the control lane.
#[derive(Clone, PartialEq, Message)]
pub struct ControlRequest {
    /// Request ID, chosen by the sender and unique per connection.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(oneof = "RequestKind", tags = "2, 3, 4, 5")]
    pub kind: Option<RequestKind>,
}

/// The requests of the control lane.
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum RequestKind {
    #[prost(message, tag = "2")]
    Vote(WireVoteRequest),
    #[prost(message, tag = "3")]
    PreVote(WireVoteRequest),
    #[prost(message, tag = "4")]
    Heartbeat(WireHeartbeat),
    #[prost(message, tag = "5")]
    Transfer(WireTransfer),
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireVoteRequest {
    #[prost(message, required, tag = "1")]
    pub vote: WireVote,
    #[prost(message, required, tag = "2")]
    pub last: WirePosition,
    #[prost(bool, tag = "3")]
    pub leadership_transfer: bool,
}

/// A leader's heartbeat, with its commit index.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireHeartbeat {
    #[prost(message, required, tag = "1")]
    pub vote: WireVote,
    #[prost(message, required, tag = "2")]
    pub matching: WirePosition,
    #[prost(message, required, tag = "3")]
    pub committed: WirePosition,
    /// Whether the leader only needs its term confirmed. Releases that ignore this field still confirm the term.
    #[prost(bool, tag = "4")]
    pub is_for_read: bool,
    /// The health of a majority, if the leader knows it.
    #[prost(message, optional, tag = "5")]
    pub quorum: Option<WireQuorumHealth>,
    /// Whether the leader supports [`WireHeartbeatResponse::is_deferred`], which earlier releases mistake for a lease.
    #[prost(bool, tag = "6")]
    pub accepts_deferral: bool,
    /// The cluster time. Absent if the leader does not expect to provide one, as in earlier releases.
    #[prost(message, optional, tag = "7")]
    pub time: Option<WireClusterTime>,
    /// The last entry that the follower has acknowledged in this term, if that is after `matching`.
    #[prost(message, optional, tag = "8")]
    pub acknowledged: Option<WirePosition>,
    /// Absent if the sender has no witness.
    #[prost(message, optional, tag = "9")]
    pub witness: Option<WitnessReport>,
    /// Whether a query for a read asks for [`WireHeartbeatResponse::synced_index`].
    #[prost(bool, tag = "10")]
    pub wants_synced_index: bool,
}

/// The leader's reading of the cluster clock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireClusterTime {
    /// Milliseconds since 1970; 0 while the leader waits for the voters' clocks.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The clock runs at a reduced rate.
    #[prost(bool, tag = "2")]
    pub is_slowed: bool,
}

/// A leadership transfer: its target campaigns, and the other voters give up the lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireTransfer {
    #[prost(message, required, tag = "1")]
    pub from: WireVote,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(message, required, tag = "3")]
    pub last: WirePosition,
}

/// The response to the request with the same number.
#[derive(Clone, PartialEq, Message)]
pub struct ControlResponse {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(oneof = "ResponseKind", tags = "2, 3, 4, 5")]
    pub kind: Option<ResponseKind>,
}

/// The responses of the control lane.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ResponseKind {
    #[prost(message, tag = "2")]
    Vote(WireVoteResponse),
    #[prost(message, tag = "3")]
    Heartbeat(WireHeartbeatResponse),
    /// The reason why the transfer was rejected, or empty if it has started.
    #[prost(string, tag = "4")]
    Transfer(String),
    /// The member cannot process the request (for example, it is stopping).
    #[prost(string, tag = "5")]
    Unable(String),
}

/// The response to a vote request, with the voter's own vote and last log position.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireVoteResponse {
    #[prost(message, required, tag = "1")]
    pub vote: WireVote,
    #[prost(bool, tag = "2")]
    pub granted: bool,
    #[prost(message, required, tag = "3")]
    pub last: WirePosition,
}

/// The response to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WireHeartbeatResponse {
    /// The log does not have the entry in the heartbeat's `matching`.
    #[prost(bool, tag = "1")]
    pub conflict: bool,
    /// Another member has a higher vote.
    #[prost(message, optional, tag = "2")]
    pub higher: Option<WireVote>,
    /// Whether the member is blocked on its disk and has not processed the heartbeat. If so, it grants no lease.
    #[prost(bool, tag = "3")]
    pub is_deferred: bool,
    #[prost(message, optional, tag = "4")]
    pub health: Option<WirePeerHealth>,
    /// The member's wall-clock time, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "5")]
    pub wall_clock_ms: Option<u64>,
    /// The highest cluster version that the member accepts. Absent in earlier releases.
    #[prost(uint32, optional, tag = "6")]
    pub cluster_version_max: Option<u32>,
    /// Absent if the sender has no witness.
    #[prost(message, optional, tag = "7")]
    pub witness: Option<WitnessReport>,
    /// The last entry that the member has synced. It has committed no later one by itself.
    #[prost(uint64, optional, tag = "8")]
    pub synced_index: Option<u64>,
}

/// Encodes a message.
pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message.
///
/// # Errors
/// [`BadFrame`] if the bytes are malformed.
pub fn decode<M: Message + Default>(frame: Bytes) -> Result<M, BadFrame> {
    M::decode(frame).map_err(|error| BadFrame {
        lane: "control",
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn golden_bytes() {
        let vote = WireVote {
            term: 3,
            member: 4,
            committed: true,
        };
        let last = WirePosition { index: 5, term: 2 };
        let kind = Some(RequestKind::Vote(WireVoteRequest {
            vote,
            last,
            leadership_transfer: false,
        }));
        let request = ControlRequest { number: 7, kind };
        let bytes = encode(&request);
        let golden = b"\x08\x07\x12\x0e\x0a\x06\x08\x03\x10\x04\x18\x01\x12\x04\x08\x05\x10\x02";
        assert_eq!(bytes.as_ref(), golden);
        assert_eq!(decode::<ControlRequest>(bytes), Ok(request));
    }

    #[test]
    fn time_and_version_fields_match_golden_bytes() {
        let heartbeat = WireHeartbeat {
            time: Some(WireClusterTime {
                time_ms: 9,
                is_slowed: true,
            }),
            ..WireHeartbeat::default()
        };
        let golden = b"\x0a\0\x12\0\x1a\0\x3a\x04\x08\x09\x10\x01";
        assert_eq!(encode(&heartbeat).as_ref(), golden);
        let response = WireHeartbeatResponse {
            wall_clock_ms: Some(9),
            cluster_version_max: Some(3),
            ..WireHeartbeatResponse::default()
        };
        assert_eq!(encode(&response).as_ref(), b"\x28\x09\x30\x03");
    }

    proptest! {
        #[test]
        fn decode_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode::<ControlRequest>(bytes.clone().into());
            let _ = decode::<ControlResponse>(bytes.into());
        }
    }
}
