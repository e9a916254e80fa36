//! Defines the messages of the forward lane between a follower and the leader.
//!
//! Each proposal carries a term, and the leader either appends it in that term or rejects it. Outcomes are not sent
//! back, because the follower computes them when it applies the entries.

use crate::leader::{LeaderRequest, LeaderRequestKind, LeaderResponse, LeaderResponseKind};
use crate::request_error::{RequestError, Shortage};
use almadia_consensus::Pipe;
use bytes::Bytes;
use prost::Message;

/// A message from a follower to the leader.
#[derive(Clone, PartialEq, Message)]
pub struct ToLeader {
    #[prost(oneof = "ForwardRequest", tags = "1, 2, 3")]
    pub request: Option<ForwardRequest>,
    /// For a read index request, the follower's persisted term when it was sent. 0 from older releases.
    #[prost(uint64, tag = "4")]
    pub term: u64,
}

/// A follower's request.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ForwardRequest {
    #[prost(message, tag = "1")]
    Propose(Propose),
    /// Confirm leadership and return the read index. Holds a request number, which the response echoes.
    #[prost(uint64, tag = "2")]
    ReadIndex(u64),
    /// Any other request that only the leader can handle.
    #[prost(message, tag = "3")]
    Ask(NumberedMessage),
}

/// A unary request or response, correlated by request number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NumberedMessage {
    /// The request number, assigned by the follower and echoed by the leader.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// A [`LeaderRequest`](crate::leader::LeaderRequest) or a [`LeaderResponse`](crate::leader::LeaderResponse).
    #[prost(bytes = "bytes", tag = "2")]
    pub bytes: Bytes,
}

/// A batch of proposals in ticket order.
#[derive(Clone, PartialEq, Message)]
pub struct Propose {
    /// The only term in which the proposals may be appended.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(message, repeated, tag = "2")]
    pub proposals: Vec<WireProposal>,
}

/// A proposal's bytes and checksum.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct WireProposal {
    #[prost(fixed32, tag = "1")]
    pub checksum: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub bytes: Bytes,
}

/// A message from the leader to a follower.
#[derive(Clone, PartialEq, Message)]
pub struct ToFollower {
    #[prost(oneof = "ForwardReply", tags = "1, 2, 3, 4")]
    pub reply: Option<ForwardReply>,
}

/// A leader's reply.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ForwardReply {
    /// The proposals with these tickets were not appended.
    #[prost(message, tag = "1")]
    Refused(RejectedTickets),
    #[prost(message, tag = "2")]
    ReadIndex(ReadIndex),
    /// The recipient cannot confirm the read with this request number.
    #[prost(uint64, tag = "3")]
    ReadRefused(u64),
    /// The response to a request.
    #[prost(message, tag = "4")]
    LeaderResponse(NumberedMessage),
}

/// The tickets of rejected proposals.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RejectedTickets {
    #[prost(uint64, repeated, tag = "1")]
    pub tickets: Vec<u64>,
    /// Rejected for lack of space or memory on the leader. If no flag is set, the sender is not that term's leader.
    #[prost(bool, tag = "2")]
    pub no_space: bool,
    /// Rejected by a prefix rate limit. Rate limits require cluster version 3, so all receivers support this field.
    #[prost(bool, tag = "3")]
    pub rate_limited: bool,
    /// No copy that was sent on another connection was appended either. Older releases never set this.
    #[prost(bool, tag = "4")]
    pub is_final: bool,
    /// The resource that is short. Older releases neither set nor read this field and the following ones.
    #[prost(enumeration = "Shortage", tag = "5")]
    pub shortage: i32,
    /// The prefix whose priority or rate limit applies.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub prefix: Option<Bytes>,
    /// The exceeded limit: writes per second, bytes of tombstones, or copied bytes.
    #[prost(uint64, optional, tag = "7")]
    pub limit: Option<u64>,
    /// The size of the tombstones of a deletion that does not fit.
    #[prost(uint64, optional, tag = "8")]
    pub tombstone_bytes: Option<u64>,
}

impl RejectedTickets {
    /// Creates a list of tickets that were rejected for the same reason.
    pub fn new(tickets: Vec<u64>, rejection: RequestError, is_final: bool) -> Self {
        let rate_limited = matches!(rejection, RequestError::RateLimited { .. });
        let mut wire = Self {
            tickets,
            no_space: !rate_limited && rejection != RequestError::NoLeader,
            rate_limited,
            is_final,
            ..Self::default()
        };
        match rejection {
            RequestError::NoSpace(shortage) => wire.set_shortage(shortage),
            RequestError::LowPriority { prefix } => wire.prefix = Some(prefix),
            RequestError::CopiesTooMuch { bytes_max } => wire.limit = Some(bytes_max),
            RequestError::DeletesTooMuch { bytes, bytes_max } => {
                (wire.tombstone_bytes, wire.limit) = (Some(bytes), Some(bytes_max));
            }
            RequestError::RateLimited {
                prefix,
                writes_per_second,
            } => (wire.prefix, wire.limit) = (Some(prefix), Some(writes_per_second)),
            _ => {}
        }
        wire
    }

    /// Decodes the reason for the rejection.
    pub fn rejection(&self) -> RequestError {
        match (self.prefix.clone(), self.limit, self.tombstone_bytes) {
            (Some(prefix), Some(writes_per_second), _) if self.rate_limited => RequestError::RateLimited {
                prefix,
                writes_per_second,
            },
            _ if self.rate_limited => RequestError::Busy,
            _ if !self.no_space => RequestError::NoLeader,
            (Some(prefix), ..) => RequestError::LowPriority { prefix },
            (_, Some(bytes_max), Some(bytes)) => RequestError::DeletesTooMuch { bytes, bytes_max },
            (_, Some(bytes_max), None) => RequestError::CopiesTooMuch { bytes_max },
            (None, None, _) => RequestError::NoSpace(self.shortage()),
        }
    }
}

/// The index that a linearizable read must wait for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReadIndex {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// Encodes a message.
pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message without panicking. Byte fields are slices of the frame.
///
/// # Errors
/// Fails if the frame is malformed.
pub fn decode<M: Message + Default>(frame: Bytes) -> Result<M, prost::DecodeError> {
    M::decode(frame)
}

/// Sends a request without waiting for the response. Returns `None` if the pipe is broken.
pub(crate) async fn send_request(pipe: &mut Pipe, number: u64, question: LeaderRequestKind) -> Option<()> {
    let bytes = LeaderRequest::from(question).encode_bytes();
    let request = Some(ForwardRequest::Ask(NumberedMessage { number, bytes }));
    pipe.send.send(encode(&ToLeader { request, term: 0 })).await.ok()
}

/// Sends a request and waits for the response. Returns `None` if the pipe breaks or the peer does not support it.
pub(crate) async fn ask(
    pipe: &mut Pipe,
    number: u64,
    question: LeaderRequestKind,
) -> Option<LeaderResponseKind> {
    send_request(pipe, number, question).await?;
    loop {
        if let Some(ForwardReply::LeaderResponse(answer)) =
            decode::<ToFollower>(pipe.receive.recv().await?).ok()?.reply
            && answer.number == number
        {
            return LeaderResponse::from_bytes(answer.bytes)?.kind;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn golden_bytes() {
        let proposals = vec![WireProposal {
            checksum: 1,
            bytes: Bytes::from_static(b"p"),
        }];
        let message = ToLeader {
            request: Some(ForwardRequest::Propose(Propose { term: 2, proposals })),
            term: 0,
        };
        let golden = b"\x0a\x0c\x08\x02\x12\x08\x0d\x01\0\0\0\x12\x01p";
        assert_eq!(encode(&message).as_ref(), golden);
        let request = Some(ForwardRequest::ReadIndex(7));
        assert_eq!(
            encode(&ToLeader { request, term: 3 }).as_ref(),
            b"\x10\x07\x20\x03"
        );
    }

    /// Each case has what a follower decodes if either side is of a release without the causes.
    #[test]
    fn rejection_keeps_its_cause_and_its_flags_for_older_releases() {
        use RequestError::{
            Busy, CopiesTooMuch, DeletesTooMuch, LowPriority, NoLeader, NoSpace, RateLimited,
        };
        let (no_space, prefix) = (NoSpace(Shortage::Unknown), Bytes::from_static(b"p"));
        let cases: [(_, &[u8], _); 6] = [
            (NoLeader, b"", &NoLeader),
            (NoSpace(Shortage::Memory), b"\x10\x01\x28\x02", &no_space),
            (LowPriority { prefix: Bytes::new() }, b"\x10\x01\x32\0", &no_space),
            (CopiesTooMuch { bytes_max: 0 }, b"\x10\x01\x38\0", &no_space),
            (
                DeletesTooMuch {
                    bytes: 9,
                    bytes_max: 7,
                },
                b"\x10\x01\x38\x07\x40\x09",
                &no_space,
            ),
            (
                RateLimited {
                    prefix,
                    writes_per_second: 5,
                },
                b"\x18\x01\x32\x01p\x38\x05",
                &Busy,
            ),
        ];
        for (rejection, golden, older) in cases {
            let bytes = encode(&RejectedTickets::new(Vec::new(), rejection.clone(), false));
            assert_eq!(bytes, golden);
            let decoded = |bytes| decode::<RejectedTickets>(bytes).unwrap().rejection();
            assert_eq!(decoded(bytes.slice(..bytes.len().min(2))), *older);
            assert_eq!(decoded(bytes), rejection);
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = decode::<ToLeader>(bytes.clone().into());
            let _ = decode::<ToFollower>(bytes.into());
        }
    }
}
