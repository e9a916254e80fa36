//! Keeps a lease alive for `lease keep-alive`, `lock` and `elect`.
//!
//! The TTL is measured on the local clock from the time a renewal was sent, so that the client considers a lease lost
//! before the cluster expires it. This module never prints.

use std::time::Duration;

use almadia_proto::etcdserverpb::lease_client::LeaseClient;
use almadia_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseRevokeResponse,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Streaming};

use super::cluster::{Cluster, RetryPolicy, request};
use super::error::CommandError;

/// Number of renewals per TTL, so that two may be lost.
const RENEWALS_PER_LIFETIME: u32 = 3;
/// Backoff after a keep-alive stream fails.
const BACK_OFF: Duration = Duration::from_millis(100);

/// An open keep-alive stream.
struct KeepAliveStream {
    asking: mpsc::Sender<LeaseKeepAliveRequest>,
    answers: Streaming<LeaseKeepAliveResponse>,
    asked_at: Instant,
}

/// Grants a lease; with ID 0 the cluster chooses one.
pub async fn grant(cluster: &Cluster, ttl: i64, id: i64) -> Result<LeaseGrantResponse, CommandError> {
    let message = LeaseGrantRequest { ttl, id };
    let answer = cluster
        .ask(
            RetryPolicy::OnlyIfNotCarriedOut,
            message,
            LeaseClient::lease_grant,
        )
        .await?
        .into_inner();
    if answer.error.is_empty() {
        Ok(answer)
    } else {
        Err(CommandError::failed(format!(
            "the cluster rejected the request: {}",
            answer.error
        )))
    }
}

/// Revokes a lease. Retrying is safe, because the cluster never reassigns an ID.
pub async fn revoke(cluster: &Cluster, id: i64) -> Result<LeaseRevokeResponse, CommandError> {
    let message = LeaseRevokeRequest { id };
    cluster
        .ask(RetryPolicy::Freely, message, LeaseClient::lease_revoke)
        .await
        .map(Response::into_inner)
}

/// Renews a lease once. The returned TTL is 0 if the lease does not exist.
pub async fn renew(cluster: &Cluster, id: i64) -> Result<LeaseKeepAliveResponse, CommandError> {
    let mut renewals = open(cluster, id).await?;
    let late = || CommandError::NotServed {
        endpoints: cluster.names(),
        reason: "timed out waiting for a response".to_owned(),
    };
    match timeout(cluster.timeout(), renewals.answers.message()).await {
        Ok(Ok(Some(answer))) => Ok(answer),
        Ok(Err(status)) => Err(cluster.end_of_stream(&status).unwrap_or_else(late)),
        Ok(Ok(None)) | Err(_) => Err(late()),
    }
}

/// Keeps a lease alive across member failures, and returns only when the lease is lost. `granted` is the TTL in seconds
/// of a new lease. `renewed` is called for each renewal, and its error also ends the loop.
pub async fn keep(
    cluster: &Cluster,
    id: i64,
    granted: Option<i64>,
    mut renewed: impl FnMut(LeaseKeepAliveResponse) -> Result<(), CommandError>,
) -> CommandError {
    let mut alive_until = granted.map(|ttl| Instant::now() + seconds(ttl));
    loop {
        let opened = match alive_until {
            Some(end) => tokio::time::timeout_at(end, open(cluster, id)).await,
            None => Ok(open(cluster, id).await),
        };
        let ended = match opened {
            Ok(Ok(mut renewals)) => renewals.follow(cluster, id, &mut alive_until, &mut renewed).await,
            Ok(Err(error)) => Some(error),
            Err(_) => None,
        };
        match ended {
            Some(CommandError::Unreachable { .. } | CommandError::NotServed { .. })
                if alive_until.is_some() => {}
            Some(error) => return error,
            None => {}
        }
        if alive_until.is_some_and(|end| Instant::now() >= end) {
            return CommandError::failed(format!(
                "lost lease {id:x}: no member renewed it before its TTL ran out"
            ));
        }
        sleep(BACK_OFF).await;
    }
}

impl KeepAliveStream {
    /// Renews until the stream breaks (`None`) or the lease is lost.
    async fn follow(
        &mut self,
        cluster: &Cluster,
        id: i64,
        alive_until: &mut Option<Instant>,
        renewed: &mut impl FnMut(LeaseKeepAliveResponse) -> Result<(), CommandError>,
    ) -> Option<CommandError> {
        let mut limit = cluster.timeout();
        loop {
            let left = alive_until.map_or(limit, |end| end.saturating_duration_since(Instant::now()));
            let answer = match timeout(limit.min(left), self.answers.message()).await {
                Ok(Ok(Some(answer))) => answer,
                Ok(Err(status)) => return cluster.end_of_stream(&status),
                Ok(Ok(None)) => return None,
                Err(_) => {
                    cluster.skip_last_member();
                    return None;
                }
            };
            if answer.ttl <= 0 {
                return Some(CommandError::NotFound(format!(
                    "lease {id:x} not found: it has expired or was revoked"
                )));
            }
            *alive_until = Some(self.asked_at + seconds(answer.ttl));
            let ttl = answer.ttl;
            if let Err(error) = renewed(answer) {
                return Some(error);
            }
            // If this member freezes, another one still has a whole interval.
            let interval = seconds(ttl) / RENEWALS_PER_LIFETIME;
            limit = limit.min(interval);
            sleep(interval).await;
            self.asked_at = Instant::now();
            if self.asking.send(LeaseKeepAliveRequest { id }).await.is_err() {
                return None;
            }
        }
    }
}

/// Opens a stream and sends the first renewal.
async fn open(cluster: &Cluster, id: i64) -> Result<KeepAliveStream, CommandError> {
    let mut opened = None;
    let answer = cluster
        .call(RetryPolicy::Freely, |channel| {
            let (asking, receiver) = mpsc::channel(1);
            asking
                .try_send(LeaseKeepAliveRequest { id })
                .expect("there is room for the first");
            opened = Some((asking, Instant::now()));
            let message = request(ReceiverStream::new(receiver));
            async move { LeaseClient::new(channel).lease_keep_alive(message).await }
        })
        .await?;
    let (asking, asked_at) = opened.expect("an answer has a call");
    Ok(KeepAliveStream {
        asking,
        answers: answer.into_inner(),
        asked_at,
    })
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.max(0).unsigned_abs())
}
