//! Passes the leader's entries to openraft, and acknowledges them.

use crate::follower_commit::FollowerCommit;
use crate::liveness::Liveness;
use crate::metrics::RaftMetrics;
use crate::network::Pipe;
use crate::raft::TypeConfig;
use crate::state_machine::Raft;
use crate::wire::append::{decode_batch, decode_notice, encode_response};
use almadia_command::MemberId;
use almadia_command::planted::Mutant;
use bytes::Bytes;
use futures_util::StreamExt;
use openraft::raft::{AppendEntriesRequest, AppendError};
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Receives batches of entries and acknowledges each once it is persisted, until either side closes or this member starts to
/// reject entries. While too much is unsynced or unapplied, batches wait in the pipe.
pub async fn serve_append(
    raft: Raft,
    liveness: Arc<Liveness>,
    metrics: Arc<RaftMetrics>,
    rejects_entries: watch::Receiver<bool>,
    from: MemberId,
    pipe: Pipe,
) {
    let Pipe { send, receive } = pipe;
    let commit = FollowerCommit::start(raft.clone(), metrics);
    let reader = BatchReader {
        receive,
        rejects_entries,
        liveness,
        commit: commit.clone(),
        from,
    };
    let mut responses = pin!(raft.stream_append(futures_util::stream::unfold(reader, BatchReader::next)));
    loop {
        let response = tokio::select! {
            biased;
            response = responses.next() => response,
            // With a full disk the response may never be ready, and the leader has stopped waiting.
            () = send.closed() => return,
        };
        let response = match response {
            None => return,
            Some(Ok(Err(AppendError::Conflict { log_id: at, .. })))
                if Mutant::ConflictAsSuccess.is_planted() =>
            {
                Ok(Some(at))
            }
            Some(Ok(response)) => response.map_err(Into::into),
            Some(Err(error)) => {
                tracing::debug!(peer = %from, %error, "failed to append log entries because Raft has stopped; closing the connection");
                return;
            }
        };
        if send.send(encode_response(&response)).await.is_err() {
            return;
        }
        // Not after the leader has gone, because a commit renews its lease and would delay the election.
        if let Ok(last) = response {
            commit.on_acknowledged(last);
        }
    }
}

struct BatchReader {
    receive: mpsc::Receiver<Bytes>,
    rejects_entries: watch::Receiver<bool>,
    liveness: Arc<Liveness>,
    commit: FollowerCommit,
    from: MemberId,
}

impl BatchReader {
    async fn next(mut self) -> Option<(AppendEntriesRequest<TypeConfig>, Self)> {
        let next_batch = async {
            let mut frame = self.receive.recv().await?;
            while let Some(notice) = decode_notice(&frame) {
                self.commit.on_notice(notice);
                frame = self.receive.recv().await?;
            }
            self.liveness.wait_to_accept_entries().await;
            Some(frame)
        };
        let frame = tokio::select! {
            biased;
            _ = self.rejects_entries.wait_for(|rejects| *rejects) => return None,
            frame = next_batch => frame?,
        };
        // One copy per batch: its entries live long in the log, and must not keep a larger read buffer alive.
        match decode_batch(Bytes::copy_from_slice(&frame)) {
            Ok(batch) => {
                self.commit.on_batch(&batch);
                Some((batch, self))
            }
            Err(error) => {
                tracing::warn!(peer = %self.from, %error, "failed to decode log entries from the leader; closing the connection so that the leader resends them");
                None
            }
        }
    }
}
