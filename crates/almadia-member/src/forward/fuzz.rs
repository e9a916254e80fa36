//! Fuzzes the decoders of the forward lane with malformed frames.
//!
//! No decoder may panic, including those of nested requests and proposals, and every accepted frame must round-trip.
//! The mutations are shared with the other decoder tests.

use super::wire::{
    ForwardReply, ForwardRequest, NumberedMessage, Propose, ReadIndex, RejectedTickets, ToFollower, ToLeader,
    WireProposal, decode, encode,
};
use crate::access::leader_check::RenewalCondition;
use crate::leader::{
    KeepAliveResults, LeaderRequest, LeaderRequestKind, LeaderResponse, LeaderResponseKind, LeaseIds,
    Renewal, Renewals, StateHash,
};
use almadia_command::{MemberId, Proposal, Ticket};
use bytes::Bytes;
use prost::Message;
use std::fmt::Debug;

fn requests() -> Vec<Bytes> {
    let proposal = Proposal::new(MemberId(7), Ticket(1), b"command");
    let proposal = WireProposal {
        checksum: proposal.checksum(),
        bytes: proposal.bytes().clone(),
    };
    let propose = Propose {
        term: 2,
        proposals: vec![proposal.clone(), proposal],
    };
    let hash = StateHash {
        member: 7,
        index: 9,
        hash: 5,
    };
    let questions = [
        LeaderRequestKind::KeepAlive(LeaseIds { leases: vec![5, 6] }),
        LeaderRequestKind::KeepAliveIf(Renewals {
            renewals: vec![Renewal {
                lease: 5,
                condition: Some(RenewalCondition::default()),
            }],
        }),
        LeaderRequestKind::CompareState(hash),
        LeaderRequestKind::ClusterStatus(true),
    ];
    let asks = questions.map(|kind| {
        let bytes = encode(&LeaderRequest { kind: Some(kind) });
        ForwardRequest::Ask(NumberedMessage { number: 3, bytes })
    });
    [ForwardRequest::Propose(propose), ForwardRequest::ReadIndex(4)]
        .into_iter()
        .chain(asks)
        .map(|request| {
            encode(&ToLeader {
                request: Some(request),
                term: 2,
            })
        })
        .collect()
}

fn replies() -> Vec<Bytes> {
    let refused = RejectedTickets {
        tickets: vec![1, 2, 300],
        no_space: true,
        rate_limited: false,
        is_final: true,
        shortage: 3,
        prefix: Some(Bytes::from_static(b"p")),
        limit: Some(7),
        tombstone_bytes: Some(9),
    };
    let kind = Some(LeaderResponseKind::KeptAlive(KeepAliveResults {
        ttls: vec![60, -1],
    }));
    let answer = NumberedMessage {
        number: 3,
        bytes: encode(&LeaderResponse { kind }),
    };
    [
        ForwardReply::Refused(refused),
        ForwardReply::ReadIndex(ReadIndex { number: 4, index: 9 }),
        ForwardReply::ReadRefused(4),
        ForwardReply::LeaderResponse(answer),
    ]
    .map(|reply| encode(&ToFollower { reply: Some(reply) }))
    .into()
}

/// Decodes a message and checks that it round-trips. Returns `None` if the bytes are invalid.
fn read<M: Message + Default + PartialEq + Debug>(bytes: &Bytes) -> Option<M> {
    let message: M = decode(bytes.clone()).ok()?;
    assert_eq!(decode::<M>(encode(&message)).as_ref(), Ok(&message));
    Some(message)
}

fn is_request(frame: &Bytes) -> bool {
    match read::<ToLeader>(frame).and_then(|message| message.request) {
        Some(ForwardRequest::Propose(propose)) => propose
            .proposals
            .into_iter()
            .all(|wire| Proposal::from_parts(wire.bytes, wire.checksum).is_ok()),
        Some(ForwardRequest::Ask(asked)) => read::<LeaderRequest>(&asked.bytes).is_some(),
        Some(ForwardRequest::ReadIndex(_)) => true,
        None => false,
    }
}

fn is_reply(frame: &Bytes) -> bool {
    match read::<ToFollower>(frame).and_then(|message| message.reply) {
        Some(ForwardReply::LeaderResponse(asked)) => read::<LeaderResponse>(&asked.bytes).is_some(),
        reply => reply.is_some(),
    }
}

/// An input's first byte selects the direction.
#[test]
fn forward_lane_decoders_do_not_panic() {
    let towards = |tag: u8, frames: Vec<Bytes>| {
        frames
            .into_iter()
            .map(move |frame| [&[tag], frame.as_ref()].concat())
    };
    let valid = towards(0, requests()).chain(towards(1, replies())).collect();
    almadia_test_support::fuzz("forward lane", valid, |input| {
        let Some((tag, frame)) = input.split_first() else {
            return false;
        };
        let frame = Bytes::copy_from_slice(frame);
        match tag {
            0 => is_request(&frame),
            1 => is_reply(&frame),
            _ => false,
        }
    });
}
