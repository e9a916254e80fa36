//! Batches client lease renewals and sends them to the leader.
//!
//! Renewals queued while a request is in flight form the next batch, and slow requests [overlap](crate::overlap).
//! Leases are renewed only at a client's request.

use crate::leader::{
    LeaderClient, LeaderRequest, LeaderRequestError, LeaderRequestKind, LeaderResponseKind, LeaseIds,
    RENEWAL_DECLINED, Renewal, Renewals,
};
use crate::overlap::OverlappingRounds;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued renewals; further callers wait.
const QUEUE_MAX: usize = 8 * 1024;

/// Maximum number of renewals in one request.
const BATCH_MAX: usize = 1024;

/// A lease to renew, and the channel for the result.
pub type QueuedRenewal = (Renewal, oneshot::Sender<RenewalResult>);

/// The result of one attempt to renew a lease.
pub enum RenewalResult {
    /// The granted TTL in seconds; 0 when there is no such lease.
    Ttl(i64),
    /// The leader must apply an entry first, so the caller must retry.
    Pending,
    /// The renewal's condition does not hold on the leader.
    Declined,
    Failed(LeaderRequestError),
}

/// Spawns the batching task and returns its queue. The task exits when all senders are dropped.
pub fn start(leader_client: LeaderClient) -> mpsc::Sender<QueuedRenewal> {
    let (queue, queue_rx) = mpsc::channel(QUEUE_MAX);
    tokio::spawn(run(queue_rx, leader_client));
    queue
}

async fn run(mut queue: mpsc::Receiver<QueuedRenewal>, leader_client: LeaderClient) {
    let (mut batch, mut rounds) = (Vec::<QueuedRenewal>::new(), OverlappingRounds::default());
    let leader_client = Arc::new(leader_client);
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        batch.retain(|(_, tx)| !tx.is_closed());
        if !batch.is_empty() {
            let (renewals, callers) = batch.drain(..).unzip();
            rounds.run(renew(leader_client.clone(), renewals, callers)).await;
        }
    }
}

async fn renew(
    leader_client: Arc<LeaderClient>,
    renewals: Vec<Renewal>,
    callers: Vec<oneshot::Sender<RenewalResult>>,
) {
    let kind = match renewals.iter().any(|renewal| renewal.condition.is_some()) {
        true => LeaderRequestKind::KeepAliveIf(Renewals { renewals }),
        false => LeaderRequestKind::KeepAlive(LeaseIds {
            leases: renewals.iter().map(|renewal| renewal.lease).collect(),
        }),
    };
    let ttls = match leader_client.ask(LeaderRequest::from(kind)).await {
        Ok(answer) => match answer.kind {
            Some(LeaderResponseKind::KeptAlive(kept)) if kept.ttls.len() == callers.len() => Ok(kept.ttls),
            // An unrecognized response from another release.
            _ => Err(LeaderRequestError::TimedOut),
        },
        Err(error) => Err(error),
    };
    for (position, tx) in callers.into_iter().enumerate() {
        let _ = tx.send(match ttls.as_ref().map(|ttls| ttls[position]) {
            Ok(RENEWAL_DECLINED) => RenewalResult::Declined,
            Ok(..0) => RenewalResult::Pending,
            Ok(ttl) => RenewalResult::Ttl(ttl),
            Err(error) => RenewalResult::Failed(error.clone()),
        });
    }
}
