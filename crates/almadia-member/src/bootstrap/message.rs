//! Defines the bootstrap messages and their wire encoding.
//!
//! Each pipe carries one exchange. A query consists of [`MembershipQuery`] and [`MembershipReply`], followed by
//! [`InitialConfig`] and [`InitialConfigAck`] if the response announces them. A ballot consists of [`Prepare`],
//! [`Promise`], [`Accepted`] in both directions, [`InitialConfig`] and [`InitialConfigAck`]. The encoding is protobuf,
//! so that newer releases can add fields. Decoding never panics.

use super::ballot::{Acceptor, Ballot};
use almadia_command::{ClusterId, MemberId};
use almadia_identity::{InitialMember, InitialMemberBytes};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;

/// Maximum size of a bootstrap message.
const FRAME_BYTES_MAX: usize = 1024 * 1024;

/// A query for a peer's cluster membership, sent by a member that has no cluster yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipQuery {
    /// The sender's instance ID.
    pub member: MemberId,
    /// The sender's name.
    pub name: String,
    /// The sender's peer URLs, which identify it for admission.
    pub peer_urls: Vec<String>,
}

/// The response to a [`MembershipQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipReply {
    /// The responder's instance ID.
    pub member: MemberId,
    /// The responder's name.
    pub name: String,
    /// The responder's cluster ID, or 0 if it has none. If set, `founding`, `initial_names` and `seen` are empty.
    pub cluster: ClusterId,
    /// Whether an [`InitialConfig`] follows, because the requester is an initial member of the cluster.
    pub offers: bool,
    /// Whether a [`JoinAccepted`] follows, because the cluster has an ID for the requester's address.
    pub admits: bool,
    /// Whether the responder may take part in a bootstrap (`--initial-cluster-state new`).
    pub founding: bool,
    /// The sorted names in the responder's `--initial-cluster`.
    pub initial_names: Vec<String>,
    /// The instance IDs of the members that have reported an empty data directory since the responder started.
    pub seen: BTreeMap<String, MemberId>,
    /// The responder's client URLs.
    pub client_urls: Vec<String>,
    /// A human-readable reason why the requester has not been admitted yet.
    pub says: String,
    /// Whether the responder supports ballots. Earlier releases do not.
    pub ballots: bool,
    /// The ID reserved for the requester, if the cluster was bootstrapped without it and has no leader; otherwise 0.
    /// The responder has persisted the grant and never grants this ID to another data directory.
    pub vouches: MemberId,
}

/// The initial cluster configuration, sent to each initial member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialConfig {
    /// The cluster ID, which is never 0.
    pub cluster: ClusterId,
    /// The initial members.
    pub initial: Vec<InitialMember>,
}

/// Notifies the recipient that it has joined the cluster under a member ID that is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinAccepted {
    /// The cluster ID, which is never 0.
    pub cluster: ClusterId,
    /// The assigned member ID, which is never 0.
    pub member: MemberId,
}

/// Acknowledges that the sender has persisted its cluster membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialConfigAck {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The sender's member ID.
    pub member: MemberId,
}

/// A Paxos prepare request, which asks the recipient to reject all lower ballots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The ballot number.
    pub ballot: Ballot,
    /// The name of the proposing member.
    pub name: String,
    /// The sorted names in the proposer's `--initial-cluster`.
    pub initial_names: Vec<String>,
}

/// The response to a [`Prepare`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promise {
    /// The responder's instance ID.
    pub member: MemberId,
    /// Whether the promise was granted, in which case `ballot` is the requested ballot.
    pub is_given: bool,
    /// The highest ballot that the responder has promised.
    pub ballot: Ballot,
    /// The responder's cluster ID, or 0 if it has none.
    pub cluster: ClusterId,
    /// A cluster seen among the initial members that the responder does not belong to, or 0.
    pub known: ClusterId,
    /// The proposal that the responder accepted in an earlier ballot.
    pub accepted: Option<Accepted>,
}

/// A Paxos accept request. The acceptor echoes it after persisting it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The ballot number.
    pub ballot: Ballot,
    /// The proposed cluster configuration.
    pub found: InitialConfig,
}

/// A bootstrap protocol message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant carries the message of its name")]
pub enum Frame {
    Ask(MembershipQuery),
    Answer(MembershipReply),
    Found(InitialConfig),
    FoundAck(InitialConfigAck),
    Admitted(JoinAccepted),
    Prepare(Prepare),
    Promise(Promise),
    Accepted(Accepted),
}

/// An error from decoding a bootstrap message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The message is malformed.
    #[error("received a malformed bootstrap message")]
    Damaged,
    /// The message type is from a newer release.
    #[error("received an unknown type of bootstrap message; the peer may be running a newer release")]
    Unknown,
}

impl Frame {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        let kind = match self {
            Self::Ask(ask) => WireFrameKind::Ask(WireMembershipQuery {
                member: ask.member.get(),
                name: ask.name.clone(),
                peer_urls: ask.peer_urls.clone(),
            }),
            Self::Answer(answer) => WireFrameKind::Answer(answer_bytes(answer)),
            Self::Found(found) => WireFrameKind::Found(found.into()),
            Self::FoundAck(ack) => WireFrameKind::FoundAck(WireInitialConfigAck {
                cluster: ack.cluster.get(),
                member: ack.member.get(),
            }),
            Self::Admitted(admitted) => WireFrameKind::Admitted(WireInitialConfigAck {
                cluster: admitted.cluster.get(),
                member: admitted.member.get(),
            }),
            Self::Prepare(prepare) => WireFrameKind::Prepare(PrepareBytes {
                ballot: Some(prepare.ballot.into()),
                name: prepare.name.clone(),
                initial_names: prepare.initial_names.clone(),
            }),
            Self::Promise(promise) => WireFrameKind::Promise(PromiseBytes {
                member: promise.member.get(),
                is_given: promise.is_given,
                ballot: Some(promise.ballot.into()),
                cluster: promise.cluster.get(),
                known: promise.known.get(),
                accepted: promise.accepted.as_ref().map(AcceptedBytes::from),
            }),
            Self::Accepted(accepted) => WireFrameKind::Accepted(accepted.into()),
        };
        FrameBytes { kind: Some(kind) }.encode_to_vec().into()
    }

    /// Decodes a message. Never panics.
    ///
    /// # Errors
    /// [`FrameError`] if the message is malformed or of an unknown type.
    pub fn decode(bytes: Bytes) -> Result<Self, FrameError> {
        if bytes.len() > FRAME_BYTES_MAX {
            return Err(FrameError::Damaged);
        }
        let frame = FrameBytes::decode(bytes).map_err(|_| FrameError::Damaged)?;
        Ok(match frame.kind.ok_or(FrameError::Unknown)? {
            WireFrameKind::Ask(ask) => Self::Ask(MembershipQuery {
                member: MemberId(ask.member),
                name: ask.name,
                peer_urls: ask.peer_urls,
            }),
            WireFrameKind::Answer(answer) => Self::Answer(read_answer(answer)),
            WireFrameKind::Found(found) => Self::Found(found.into()),
            WireFrameKind::FoundAck(ack) => Self::FoundAck(InitialConfigAck {
                cluster: ClusterId(ack.cluster),
                member: MemberId(ack.member),
            }),
            WireFrameKind::Admitted(admitted) => Self::Admitted(JoinAccepted {
                cluster: ClusterId(admitted.cluster),
                member: MemberId(admitted.member),
            }),
            WireFrameKind::Prepare(prepare) => Self::Prepare(Prepare {
                ballot: prepare.ballot.unwrap_or_default().into(),
                name: prepare.name,
                initial_names: prepare.initial_names,
            }),
            WireFrameKind::Promise(promise) => Self::Promise(Promise {
                member: MemberId(promise.member),
                is_given: promise.is_given,
                ballot: promise.ballot.unwrap_or_default().into(),
                cluster: ClusterId(promise.cluster),
                known: ClusterId(promise.known),
                accepted: promise.accepted.map(Accepted::from),
            }),
            WireFrameKind::Accepted(accepted) => Self::Accepted(accepted.into()),
        })
    }
}

fn answer_bytes(answer: &MembershipReply) -> WireMembershipReply {
    WireMembershipReply {
        member: answer.member.get(),
        name: answer.name.clone(),
        cluster: answer.cluster.get(),
        offers: answer.offers,
        admits: answer.admits,
        founding: answer.founding,
        initial_names: answer.initial_names.clone(),
        seen: answer
            .seen
            .iter()
            .map(|(name, id)| WireKnownPeer {
                name: name.clone(),
                member: id.get(),
            })
            .collect(),
        client_urls: answer.client_urls.clone(),
        says: answer.says.clone(),
        ballots: answer.ballots,
        vouches: answer.vouches.get(),
    }
}

fn read_answer(bytes: WireMembershipReply) -> MembershipReply {
    MembershipReply {
        member: MemberId(bytes.member),
        name: bytes.name,
        cluster: ClusterId(bytes.cluster),
        offers: bytes.offers,
        admits: bytes.admits,
        founding: bytes.founding,
        initial_names: bytes.initial_names,
        seen: bytes
            .seen
            .into_iter()
            .map(|seen| (seen.name, MemberId(seen.member)))
            .collect(),
        client_urls: bytes.client_urls,
        says: bytes.says,
        ballots: bytes.ballots,
        vouches: MemberId(bytes.vouches),
    }
}

#[derive(Clone, PartialEq, Message)]
struct FrameBytes {
    #[prost(oneof = "WireFrameKind", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    kind: Option<WireFrameKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum WireFrameKind {
    #[prost(message, tag = "1")]
    Ask(WireMembershipQuery),
    #[prost(message, tag = "2")]
    Answer(WireMembershipReply),
    #[prost(message, tag = "3")]
    Found(WireInitialConfig),
    #[prost(message, tag = "4")]
    FoundAck(WireInitialConfigAck),
    #[prost(message, tag = "5")]
    Admitted(WireInitialConfigAck),
    #[prost(message, tag = "6")]
    Prepare(PrepareBytes),
    #[prost(message, tag = "7")]
    Promise(PromiseBytes),
    #[prost(message, tag = "8")]
    Accepted(AcceptedBytes),
}

#[derive(Clone, PartialEq, Message)]
struct WireMembershipQuery {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct WireMembershipReply {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(fixed64, tag = "3")]
    cluster: u64,
    #[prost(bool, tag = "4")]
    offers: bool,
    #[prost(bool, tag = "5")]
    founding: bool,
    #[prost(string, repeated, tag = "6")]
    initial_names: Vec<String>,
    #[prost(message, repeated, tag = "7")]
    seen: Vec<WireKnownPeer>,
    #[prost(string, repeated, tag = "8")]
    client_urls: Vec<String>,
    #[prost(bool, tag = "9")]
    admits: bool,
    #[prost(string, tag = "10")]
    says: String,
    #[prost(bool, tag = "11")]
    ballots: bool,
    #[prost(fixed64, tag = "12")]
    vouches: u64,
}

#[derive(Clone, PartialEq, Message)]
struct WireKnownPeer {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(fixed64, tag = "2")]
    member: u64,
}

#[derive(Clone, PartialEq, Message)]
struct WireInitialConfig {
    #[prost(fixed64, tag = "1")]
    cluster: u64,
    #[prost(message, repeated, tag = "2")]
    initial: Vec<InitialMemberBytes>,
}

#[derive(Clone, PartialEq, Message)]
struct WireInitialConfigAck {
    #[prost(fixed64, tag = "1")]
    cluster: u64,
    #[prost(fixed64, tag = "2")]
    member: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct BallotBytes {
    #[prost(uint64, tag = "1")]
    round: u64,
    #[prost(fixed64, tag = "2")]
    proposer: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PrepareBytes {
    #[prost(message, optional, tag = "1")]
    ballot: Option<BallotBytes>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    initial_names: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct PromiseBytes {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(bool, tag = "2")]
    is_given: bool,
    #[prost(message, optional, tag = "3")]
    ballot: Option<BallotBytes>,
    #[prost(fixed64, tag = "4")]
    cluster: u64,
    #[prost(fixed64, tag = "5")]
    known: u64,
    #[prost(message, optional, tag = "6")]
    accepted: Option<AcceptedBytes>,
}

#[derive(Clone, PartialEq, Message)]
struct AcceptedBytes {
    #[prost(message, optional, tag = "1")]
    ballot: Option<BallotBytes>,
    #[prost(message, optional, tag = "2")]
    found: Option<WireInitialConfig>,
}

/// The on-disk encoding of [`Acceptor`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct AcceptorBytes {
    #[prost(message, optional, tag = "1")]
    promised: Option<BallotBytes>,
    #[prost(message, optional, tag = "2")]
    accepted: Option<AcceptedBytes>,
    #[prost(fixed64, tag = "3")]
    known: u64,
    #[prost(bool, tag = "4")]
    is_bound: bool,
    #[prost(message, repeated, tag = "5")]
    vouched: Vec<WireConfirmedMember>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WireConfirmedMember {
    #[prost(fixed64, tag = "1")]
    member: u64,
    #[prost(fixed64, tag = "2")]
    instance: u64,
}

impl From<Ballot> for BallotBytes {
    fn from(ballot: Ballot) -> Self {
        Self {
            round: ballot.round,
            proposer: ballot.proposer.get(),
        }
    }
}

impl From<BallotBytes> for Ballot {
    fn from(bytes: BallotBytes) -> Self {
        Self {
            round: bytes.round,
            proposer: MemberId(bytes.proposer),
        }
    }
}

impl From<&InitialConfig> for WireInitialConfig {
    fn from(found: &InitialConfig) -> Self {
        Self {
            cluster: found.cluster.get(),
            initial: found.initial.iter().map(InitialMemberBytes::from).collect(),
        }
    }
}

impl From<WireInitialConfig> for InitialConfig {
    fn from(bytes: WireInitialConfig) -> Self {
        Self {
            cluster: ClusterId(bytes.cluster),
            initial: bytes.initial.into_iter().map(InitialMember::from).collect(),
        }
    }
}

impl From<&Accepted> for AcceptedBytes {
    fn from(accepted: &Accepted) -> Self {
        Self {
            ballot: Some(accepted.ballot.into()),
            found: Some((&accepted.found).into()),
        }
    }
}

impl From<AcceptedBytes> for Accepted {
    fn from(bytes: AcceptedBytes) -> Self {
        Self {
            ballot: bytes.ballot.unwrap_or_default().into(),
            found: bytes.found.unwrap_or_default().into(),
        }
    }
}

impl From<&Acceptor> for AcceptorBytes {
    fn from(acceptor: &Acceptor) -> Self {
        Self {
            promised: Some(acceptor.promised.into()),
            accepted: acceptor.accepted.as_ref().map(AcceptedBytes::from),
            known: acceptor.known.get(),
            is_bound: acceptor.is_bound,
            vouched: acceptor
                .vouched
                .iter()
                .map(|(member, instance)| WireConfirmedMember {
                    member: member.get(),
                    instance: instance.get(),
                })
                .collect(),
        }
    }
}

impl From<AcceptorBytes> for Acceptor {
    fn from(bytes: AcceptorBytes) -> Self {
        Self {
            promised: bytes.promised.unwrap_or_default().into(),
            accepted: bytes.accepted.map(Accepted::from),
            known: ClusterId(bytes.known),
            is_bound: bytes.is_bound,
            vouched: bytes
                .vouched
                .into_iter()
                .map(|vouched| (MemberId(vouched.member), MemberId(vouched.instance)))
                .collect(),
        }
    }
}
