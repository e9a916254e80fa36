//! Fuzzes the decoders of peer frames.
//!
//! Decoding must never panic, and an accepted frame must round-trip. All fuzz tests share the mutations.

use super::append::{decode_batch, decode_response, encode_batch, encode_response};
use super::control::{
    ControlRequest, ControlResponse, RequestKind, ResponseKind, WireHeartbeat, WireHeartbeatResponse,
    WireTransfer, WireVoteRequest, WireVoteResponse,
};
use super::snapshot::{
    Chunk, FileOffset, FrameKind, SnapshotAck, SnapshotAckKind, SnapshotFrame, SnapshotHeader,
};
use super::{BadFrame, WirePosition, WireVote, control, snapshot};
use crate::membership;
use crate::raft::{Payload, RaftEntry, RaftMembership, from_position, from_vote};
use almadia_command::membership::MemberInfo;
use almadia_command::{LogIndex, MemberId, Proposal, Term, Ticket};
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use prost::Message;
use std::fmt::Debug;

const VOTE: WireVote = WireVote {
    term: 3,
    member: 7,
    committed: true,
};
const LAST: WirePosition = WirePosition { index: 9, term: 2 };

/// Prefixes each frame with a byte that selects its decoder, so that several decoders can share one fuzz target.
fn tagged(frames: Vec<Vec<Bytes>>) -> Vec<Vec<u8>> {
    let tag = |(tag, frames): (u8, Vec<Bytes>)| {
        frames
            .into_iter()
            .map(move |frame| [&[tag], frame.as_ref()].concat())
    };
    (0..).zip(frames).flat_map(tag).collect()
}

fn membership() -> RaftMembership {
    let info = MemberInfo {
        name: "a".to_owned(),
        peer_urls: vec!["http://a:2380".to_owned()],
        ..MemberInfo::default()
    };
    let (old, new) = ([1, 2].into(), [2, 3].into());
    let members = [1, 2, 3].map(|id| (id, crate::raft::RaftNode::from(info.clone())));
    RaftMembership::new(vec![old, new], std::collections::BTreeMap::from(members)).unwrap()
}

fn batches() -> Vec<Bytes> {
    let command = EntryPayload::Normal(Payload(Proposal::new(MemberId(7), Ticket(1), b"command")));
    let payloads = [
        EntryPayload::Blank,
        command,
        EntryPayload::Membership(membership()),
    ];
    let entry = |(index, payload)| RaftEntry {
        log_id: from_position(LogIndex(index), Term(3)).unwrap(),
        payload,
    };
    let full = AppendEntriesRequest {
        vote: VOTE.into(),
        prev_log_id: LAST.into(),
        entries: (10..).zip(payloads).map(entry).collect(),
        leader_commit: LAST.into(),
    };
    let empty = AppendEntriesRequest {
        entries: Vec::new(),
        ..full.clone()
    };
    vec![encode_batch(&full), encode_batch(&empty)]
}

fn append_responses() -> Vec<Bytes> {
    let at = from_position(LogIndex(8), Term(2)).unwrap();
    let vote = from_vote(&almadia_wal::Vote {
        term: Term(3),
        member: MemberId(9),
        committed: false,
    });
    [
        Ok(None),
        Ok(Some(at)),
        Err(StreamAppendError::Conflict(at)),
        Err(StreamAppendError::HigherVote(vote)),
    ]
    .iter()
    .map(encode_response)
    .collect()
}

#[test]
fn append_decoders_handle_mutated_frames() {
    let (data, _) = membership::encode(&membership());
    let valid = tagged(vec![batches(), append_responses(), vec![data]]);
    almadia_test_support::fuzz("append lane", valid, |input| {
        let Some((tag, frame)) = input.split_first() else {
            return false;
        };
        let frame = Bytes::copy_from_slice(frame);
        match tag {
            0 => decode_batch(frame).is_ok_and(|batch| {
                let bytes = encode_batch(&batch);
                let again = decode_batch(bytes.clone()).expect("what is written can be read");
                assert_eq!(encode_batch(&again), bytes);
                true
            }),
            1 => decode_response(frame).is_ok_and(|answer| {
                assert_eq!(decode_response(encode_response(&answer)), Ok(answer));
                true
            }),
            // In a batch the entry's checksum would reject every mutation.
            2 => membership::decode(&frame, crc32c::crc32c(&frame)).is_ok_and(|membership| {
                let (bytes, checksum) = membership::encode(&membership);
                assert_eq!(membership::decode(&bytes, checksum), Ok(membership));
                true
            }),
            _ => false,
        }
    });
}

fn control_requests() -> Vec<Bytes> {
    let vote = WireVoteRequest {
        vote: VOTE,
        last: LAST,
        leadership_transfer: true,
    };
    let heartbeat = WireHeartbeat {
        vote: VOTE,
        matching: LAST,
        committed: LAST,
        is_for_read: true,
        quorum: Some(crate::liveness::QuorumHealth::default().into()),
        accepts_deferral: true,
        wants_synced_index: true,
        acknowledged: Some(LAST),
        witness: Some(crate::liveness::WitnessReport::default()),
        time: Some(control::WireClusterTime {
            time_ms: 1,
            is_slowed: true,
        }),
    };
    let transfer = WireTransfer {
        from: VOTE,
        to: 5,
        last: LAST,
    };
    let requests = [
        RequestKind::Vote(vote),
        RequestKind::PreVote(vote),
        RequestKind::Heartbeat(heartbeat),
        RequestKind::Transfer(transfer),
    ];
    let frame_of = |request| ControlRequest {
        number: 7,
        kind: Some(request),
    };
    requests.map(|request| control::encode(&frame_of(request))).into()
}

fn control_responses() -> Vec<Bytes> {
    let vote = WireVoteResponse {
        vote: VOTE,
        granted: true,
        last: LAST,
    };
    let heartbeat = WireHeartbeatResponse {
        conflict: true,
        higher: Some(VOTE),
        is_deferred: true,
        health: Some(crate::liveness::PeerHealth::default().into()),
        wall_clock_ms: Some(1),
        cluster_version_max: Some(3),
        synced_index: Some(5),
        witness: Some(crate::liveness::WitnessReport::default()),
    };
    let responses = [
        ResponseKind::Vote(vote),
        ResponseKind::Heartbeat(heartbeat),
        ResponseKind::Transfer("not now".to_owned()),
        ResponseKind::Unable("stopping".to_owned()),
    ];
    let answer = |response| ControlResponse {
        number: 7,
        kind: Some(response),
    };
    responses
        .map(|response| control::encode(&answer(response)))
        .into()
}

fn parts() -> Vec<Bytes> {
    let data = Bytes::from_static(b"some bytes of a file");
    let header = SnapshotHeader {
        vote: VOTE,
        manifest: data.clone(),
        manifest_left: 300,
    };
    let chunk = Chunk {
        file: 1,
        offset: 300,
        data: data.clone(),
    };
    let pieces = [
        FrameKind::Header(header),
        FrameKind::Manifest(data),
        FrameKind::Chunk(chunk),
        FrameKind::End(true),
    ];
    pieces
        .map(|piece| control::encode(&SnapshotFrame { kind: Some(piece) }))
        .into()
}

fn receipts() -> Vec<Bytes> {
    let from = FileOffset { file: 1, offset: 300 };
    let kind = [
        SnapshotAckKind::ResumeAt(from),
        SnapshotAckKind::Done(VOTE),
        SnapshotAckKind::Failed("no room".to_owned()),
    ];
    kind.map(|kind| control::encode(&SnapshotAck::from(kind))).into()
}

/// Returns whether a frame decodes as `M`, and asserts that it then round-trips.
fn is_message<M>(decode: fn(Bytes) -> Result<M, BadFrame>, frame: &[u8]) -> bool
where
    M: Message + PartialEq + Debug,
{
    decode(Bytes::copy_from_slice(frame)).is_ok_and(|message| {
        assert_eq!(decode(control::encode(&message)), Ok(message));
        true
    })
}

#[test]
fn control_and_snapshot_decoders_handle_mutated_frames() {
    let valid = tagged(vec![control_requests(), control_responses(), parts(), receipts()]);
    almadia_test_support::fuzz("control and snapshot lanes", valid, |input| {
        let Some((tag, frame)) = input.split_first() else {
            return false;
        };
        match tag {
            0 => is_message::<ControlRequest>(control::decode, frame),
            1 => is_message::<ControlResponse>(control::decode, frame),
            2 => is_message::<SnapshotFrame>(snapshot::decode, frame),
            3 => is_message::<SnapshotAck>(snapshot::decode, frame),
            _ => false,
        }
    });
}
