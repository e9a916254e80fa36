//! Batches client lease renewals and sends them to the leader.
//!
//! Renewals queued while a request is in flight form the next batch. Leases are renewed only at a client's request.

use crate::leader::{
    LeaderClient, LeaderRequest, LeaderRequestError, LeaderRequestKind, LeaderResponseKind, LeaseIds,
};
use almadia_command::LeaseId;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued renewals; further callers wait.
const QUEUE_MAX: usize = 8 * 1024;

/// Maximum number of renewals in one request.
const BATCH_MAX: usize = 1024;

/// A lease to renew, and the channel for the result.
pub type QueuedRenewal = (LeaseId, oneshot::Sender<RenewalResult>);

/// The result of one attempt to renew a lease.
pub enum RenewalResult {
    /// The granted TTL in seconds; 0 when there is no such lease.
    Ttl(i64),
    /// The leader must apply an entry first, so the caller must retry.
    Pending,
    Failed(LeaderRequestError),
}

/// Spawns the batching task and returns its queue. The task exits when all senders are dropped.
pub fn start(leader_client: LeaderClient) -> mpsc::Sender<QueuedRenewal> {
    let (queue, queue_rx) = mpsc::channel(QUEUE_MAX);
    tokio::spawn(run(queue_rx, leader_client));
    queue
}

async fn run(mut queue: mpsc::Receiver<QueuedRenewal>, leader_client: LeaderClient) {
    let mut batch: Vec<QueuedRenewal> = Vec::new();
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        batch.retain(|(_, tx)| !tx.is_closed());
        if batch.is_empty() {
            continue;
        }
        let leases = batch.iter().map(|(lease, _)| lease.0).collect();
        let request = LeaderRequest::from(LeaderRequestKind::KeepAlive(LeaseIds { leases }));
        let ttls = match leader_client.ask(request).await {
            Ok(answer) => match answer.kind {
                Some(LeaderResponseKind::KeptAlive(kept)) if kept.ttls.len() == batch.len() => Ok(kept.ttls),
                // An unrecognized response from another release.
                _ => Err(LeaderRequestError::TimedOut),
            },
            Err(error) => Err(error),
        };
        for (position, (_, tx)) in batch.drain(..).enumerate() {
            let _ = tx.send(match &ttls {
                Ok(ttls) if ttls[position] < 0 => RenewalResult::Pending,
                Ok(ttls) => RenewalResult::Ttl(ttls[position]),
                Err(error) => RenewalResult::Failed(error.clone()),
            });
        }
    }
}
