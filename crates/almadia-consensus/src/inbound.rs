//! Answers openraft's requests from peers, one task a connection.
//!
//! A frame that cannot be read ends its connection with one warning, and nothing else.

use crate::elections::RestartVoteDelay;
use crate::keeper::KeeperHandle;
use crate::network::Pipe;
use crate::raft::{Raft, RaftSnapshotMeta, RaftVote, Types, from_position};
use crate::read_index::SavedTerm;
use crate::state_machine::SnapshotData;
use crate::status::LastContact;
use crate::wire::append::{decode_batch, encode_answer};
use crate::wire::control::{
    ControlRequest, ControlResponse, RequestKind, ResponseKind, WireHeartbeatResponse, WireVoteResponse,
};
use crate::wire::snapshot::{Part, Piece, Receipt, Said};
use crate::wire::{control, snapshot};
use almadia_command::planted::{Bug, planted};
use almadia_command::{MemberId, Term};
use almadia_store::disk::{MANIFEST_BYTES_MAX, SnapshotSink};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use prost::Message;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// A question waits this long at most for what it needs synced: a log without room may keep it for ever, and the peer
/// has long asked again.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The questions that a control connection has carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    OnlyReads,
    Others,
}

/// Answers requests until the peer is gone, or asks for votes although it was removed: its next handshake tells it so. Votes wait
/// for the delay after a restart, unless the leader itself hands over.
pub async fn serve_control(
    raft: Raft,
    delay: RestartVoteDelay,
    last_contact: LastContact,
    saved_term: SavedTerm,
    is_removed: impl Fn() -> bool + Send + 'static,
    from: MemberId,
    pipe: Pipe,
) -> Carried {
    let Pipe { send, mut receive } = pipe;
    let mut carried = Carried::OnlyReads;
    while let Some(frame) = receive.recv().await {
        let Ok(ControlRequest {
            number,
            ask: Some(ask),
        }) = control::decode::<ControlRequest>(frame)
        else {
            tracing::warn!(peer = %from, "a question that cannot be read; closing the control connection");
            break;
        };
        let read_term = match ask {
            RequestKind::Heartbeat(ask) if ask.is_for_read => Some(Term(ask.vote.term)),
            _ => {
                carried = Carried::Others;
                None
            }
        };
        if matches!(ask, RequestKind::Vote(_) | RequestKind::PreVote(_)) && is_removed() {
            tracing::info!(peer = %from, "a member that was removed asks for votes; closing its connection");
            break;
        }
        if read_term == Some(saved_term.get()) {
            let say = Some(ResponseKind::Heartbeat(WireHeartbeatResponse::default()));
            let _ = send.send(control::encode(&ControlResponse { number, say })).await;
            continue;
        }
        let (raft, send, last_contact) = (raft.clone(), send.clone(), last_contact.clone());
        // Each question in a task of its own: a vote waits for the disk, a heartbeat must not.
        tokio::spawn(async move {
            let may_wait = match &ask {
                RequestKind::Vote(ask) => !ask.leadership_transfer,
                RequestKind::PreVote(_) => true,
                RequestKind::Heartbeat(_) | RequestKind::Transfer(_) => false,
            };
            if may_wait {
                delay.is_over().await;
            }
            let Ok(say) = tokio::time::timeout(ANSWER_LIMIT, answer(&raft, ask)).await else {
                return;
            };
            // Only the leader of the newest term is answered so.
            if matches!(
                &say,
                ResponseKind::Heartbeat(WireHeartbeatResponse { higher: None, .. })
            ) {
                last_contact.note();
            }
            let say = Some(say);
            // The peer may be gone; then it asks again elsewhere.
            let _ = send.send(control::encode(&ControlResponse { number, say })).await;
        });
    }
    carried
}

async fn answer(raft: &Raft, ask: RequestKind) -> ResponseKind {
    match ask {
        RequestKind::Vote(ask) => {
            let mut request = VoteRequest::new(ask.vote.into(), ask.last.into());
            request.leadership_transfer = ask.leadership_transfer;
            let (asked, mut result) = (request.vote, raft.vote(request).await);
            if planted(Bug::VoteAlwaysGranted)
                && let Ok(response) = &mut result
            {
                // The candidate counts only an answer that repeats its vote.
                response.vote = asked;
            }
            vote_answer(result)
        }
        RequestKind::PreVote(ask) => {
            let request = VoteRequest::new(ask.vote.into(), ask.last.into());
            vote_answer(raft.pre_vote(request).await)
        }
        RequestKind::Heartbeat(ask) => {
            let request = AppendEntriesRequest {
                vote: ask.vote.into(),
                prev_log_id: ask.matching.into(),
                entries: Vec::new(),
                leader_commit: ask.committed.into(),
            };
            match raft.append_entries(request).await {
                Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_)) => {
                    ResponseKind::Heartbeat(WireHeartbeatResponse {
                        conflict: false,
                        higher: None,
                    })
                }
                Ok(AppendEntriesResponse::Conflict) => ResponseKind::Heartbeat(WireHeartbeatResponse {
                    conflict: true,
                    higher: None,
                }),
                Ok(AppendEntriesResponse::HigherVote(vote)) => {
                    ResponseKind::Heartbeat(WireHeartbeatResponse {
                        conflict: false,
                        higher: Some((&vote).into()),
                    })
                }
                Err(error) => ResponseKind::Unable(error.to_string()),
            }
        }
        RequestKind::Transfer(ask) => {
            let request = TransferLeaderRequest::new(ask.from.into(), ask.to, ask.last.into());
            match raft.handle_transfer_leader(request).await {
                Ok(Ok(())) => ResponseKind::Transfer(String::new()),
                Ok(Err(refused)) => ResponseKind::Transfer(refused.to_string()),
                Err(error) => ResponseKind::Unable(error.to_string()),
            }
        }
    }
}

fn vote_answer<E: std::fmt::Display>(result: Result<VoteResponse<Types>, E>) -> ResponseKind {
    match result {
        Ok(response) => ResponseKind::Vote(WireVoteResponse {
            vote: (&response.vote).into(),
            granted: response.vote_granted || planted(Bug::VoteAlwaysGranted),
            last: response.last_log_id.as_ref().into(),
        }),
        Err(error) => ResponseKind::Unable(error.to_string()),
    }
}

/// Takes batches of entries and answers each once it is persisted, until either side ends or this member takes no entries any
/// more.
pub async fn serve_append(raft: Raft, shut: watch::Receiver<bool>, from: MemberId, pipe: Pipe) {
    let Pipe { send, receive } = pipe;
    let batches = futures_util::stream::unfold(
        (receive, shut),
        move |(mut receive, mut shut): (mpsc::Receiver<Bytes>, watch::Receiver<bool>)| async move {
            let frame = tokio::select! {
                biased;
                _ = shut.wait_for(|shut| *shut) => return None,
                frame = receive.recv() => frame?,
            };
            // One copy per batch: its entries live long in the log, and must not keep a larger read buffer alive.
            match decode_batch(Bytes::copy_from_slice(&frame)) {
                Ok(batch) => Some((batch, (receive, shut))),
                Err(error) => {
                    tracing::warn!(peer = %from, %error, "closing the append connection");
                    None
                }
            }
        },
    );
    let mut answers = pin!(raft.stream_append(batches));
    loop {
        let answer = tokio::select! {
            biased;
            answer = answers.next() => answer,
            // A log without room may keep an answer for ever, and the leader has given up waiting.
            () = send.closed() => return,
        };
        let answer = match answer {
            None => return,
            Some(Ok(Err(openraft::raft::StreamAppendError::Conflict(at))))
                if planted(Bug::ConflictAsSuccess) =>
            {
                Ok(Ok(Some(at)))
            }
            Some(answer) => answer,
        };
        match answer {
            Ok(answer) if send.send(encode_answer(&answer)).await.is_ok() => {}
            Ok(_) => return,
            Err(error) => {
                tracing::warn!(peer = %from, %error, "the log takes no more entries");
                return;
            }
        }
    }
}

/// Sees to it that one snapshot is received at a time: they share a directory. A newer one ends an older one that is still
/// on its way, and waits until it is out of the way or installed.
#[derive(Clone, Default)]
pub struct Receptions {
    newest: Arc<watch::Sender<u64>>,
    place: Arc<tokio::sync::Mutex<()>>,
}

impl Receptions {
    /// A ticket for a new reception: it sees when a newer one comes.
    fn begin(&self) -> watch::Receiver<u64> {
        self.newest.send_modify(|newest| *newest += 1);
        self.newest.subscribe()
    }
}

/// Receives one snapshot into the keeper's hands and installs it.
pub async fn serve_snapshot(
    raft: Raft,
    keeper: KeeperHandle,
    receptions: Receptions,
    from: MemberId,
    mut pipe: Pipe,
) {
    let newer = receptions.begin();
    let _alone = receptions.place.lock().await;
    let said = match receive_and_install(&raft, &keeper, &mut pipe, newer).await {
        Ok(vote) => Said::Done((&vote).into()),
        Err(reason) => {
            tracing::warn!(peer = %from, reason, "a snapshot was not taken");
            Said::Failed(reason)
        }
    };
    // The sender may be gone; then it sends again.
    let _ = reply(&pipe, said).await;
}

async fn receive_and_install(
    raft: &Raft,
    keeper: &KeeperHandle,
    pipe: &mut Pipe,
    mut newer: watch::Receiver<u64>,
) -> Result<RaftVote, String> {
    let (vote, sink) = tokio::select! {
        received = receive_snapshot(keeper, pipe) => received?,
        _ = newer.changed() => return Err("a newer snapshot takes its place".to_owned()),
    };
    install(raft, vote, sink).await
}

async fn receive_snapshot(
    keeper: &KeeperHandle,
    pipe: &mut Pipe,
) -> Result<(RaftVote, SnapshotSink), String> {
    let Piece::Header(header) = next_piece(pipe).await? else {
        return Err("the first part is no header".to_owned());
    };
    let vote: RaftVote = header.vote.into();
    let manifest = receive_manifest(pipe, header).await?;
    let begun = keeper.run(move |keeper| keeper.receive(&manifest)).await;
    let mut sink = begun.map_err(to_text)?.map_err(to_text)?;
    let (file, offset) = sink.next().unwrap_or((sink.files().len(), 0));
    let file = u32::try_from(file).map_err(to_text)?;
    reply(pipe, Said::From(snapshot::From { file, offset })).await?;
    loop {
        match next_piece(pipe).await? {
            Piece::Chunk(chunk) => {
                let written = keeper
                    .run(move |_| {
                        let result = sink.write(chunk.file as usize, chunk.offset, &chunk.data);
                        (sink, result)
                    })
                    .await;
                let (back, result) = written.map_err(to_text)?;
                sink = back;
                result.map_err(to_text)?;
            }
            Piece::End(_) => break,
            Piece::Header(_) | Piece::Manifest(_) => return Err("a second header".to_owned()),
        }
    }
    if sink.next().is_some() {
        return Err("the sender ended before all files were whole".to_owned());
    }
    Ok((vote, sink))
}

/// All of the manifest, of which the header has the beginning. It takes room as it comes, whatever was announced.
async fn receive_manifest(pipe: &mut Pipe, header: snapshot::Header) -> Result<Bytes, String> {
    if header.manifest_left == 0 {
        return Ok(header.manifest);
    }
    let mut manifest = BytesMut::from(header.manifest);
    let bytes = header.manifest_left.saturating_add(manifest.len() as u64);
    if bytes > MANIFEST_BYTES_MAX {
        return Err(format!("a manifest of {bytes} bytes is announced"));
    }
    while (manifest.len() as u64) < bytes {
        let Piece::Manifest(more) = next_piece(pipe).await? else {
            return Err("the manifest is not whole".to_owned());
        };
        manifest.extend_from_slice(&more);
    }
    Ok(manifest.freeze())
}

async fn install(raft: &Raft, vote: RaftVote, sink: SnapshotSink) -> Result<RaftVote, String> {
    let (index, term) = sink.applied();
    let last_membership = crate::membership::decode_stored(sink.membership()).map_err(to_text)?;
    let meta = RaftSnapshotMeta {
        last_log_id: from_position(index, term),
        last_membership,
    };
    let snapshot = Snapshot {
        meta,
        snapshot: SnapshotData::Received(Box::new(sink)),
    };
    let response = raft
        .install_full_snapshot(vote, snapshot)
        .await
        .map_err(to_text)?;
    Ok(response.vote)
}

fn to_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

async fn next_piece(pipe: &mut Pipe) -> Result<Piece, String> {
    let frame = pipe
        .receive
        .recv()
        .await
        .ok_or("the sender closed the connection")?;
    let part = snapshot::decode::<Part>(frame).map_err(to_text)?;
    part.piece.ok_or_else(|| "an empty part".to_owned())
}

async fn reply(pipe: &Pipe, said: Said) -> Result<(), String> {
    let frame = Receipt { said: Some(said) }.encode_to_vec().into();
    pipe.send
        .send(frame)
        .await
        .map_err(|_| "the sender closed the connection".to_owned())
}
