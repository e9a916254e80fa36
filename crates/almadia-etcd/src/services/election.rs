//! Serves the etcd-compatible Election service, which elects leaders using leased keys.
//!
//! The owner of the oldest key under the election's name is the leader, and the key holds the proclaimed value.
//! Elections use the same queue as locks ([`crate::services::lock::queue`]).

use crate::backend::ApiBackend;
use crate::context::{Call, Caller, GuardedWatches, MethodResponse, ServiceContext, WriteError};
use crate::error::ApiError;
use crate::messages::encode::RangeReply;
use crate::proto::{etcdserverpb, v3electionpb as pb};
use crate::services::lock::queue::{LockQueue, created_at, service_status, step};
use crate::services::lock::waiter::{LockGrant, WaitRequest, acquire};
use crate::transport::stream;
use crate::transport::wire::ProstResponse;
use almadia_command::{OperationKind, Put, Revision, Txn};
use almadia_store::watch::WatchNotification;
use almadia_store::{CommandResponse, RangeResult, Record};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Maximum number of queued proclamations per client. Later ones are read from the store when the client catches up.
const PROCLAMATIONS_MAX: usize = 16;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    let wants_leader = call.wants_leader();
    let response = match method {
        "Campaign" => {
            call.unary(shared, |shared, caller, request| {
                campaign(shared, caller, request, wants_leader)
            })
            .await
        }
        "Proclaim" => call.unary(shared, proclaim).await,
        "Leader" => call.unary(shared, leader).await,
        "Resign" => call.unary(shared, resign).await,
        "Observe" => observe(shared, call).await,
        _ => return None,
    };
    Some(response)
}

/// Waits until the caller's lease is the leader. If the call ends otherwise, its key is deleted.
async fn campaign<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::CampaignRequest,
    wants_leader: bool,
) -> Result<MethodResponse<ProstResponse<pb::CampaignResponse>>, Status> {
    let wait = WaitRequest {
        lease: request.lease,
        value: Some(request.value),
        // etcd reports success for a campaign even if its lease has ended meanwhile.
        lost: ApiError::ElectionNotLeader,
        wants_leader,
    };
    let LockGrant { position, entered } =
        acquire(LockQueue::new(shared, caller, &request.name), wait).await?;
    Ok(MethodResponse::unlogged(ProstResponse(pb::CampaignResponse {
        header: Some(entered),
        leader: Some(pb::LeaderKey {
            name: request.name,
            key: position.key,
            rev: position.created,
            lease: position.lease,
        }),
    })))
}

/// Updates a leader's value.
async fn set<B: ApiBackend>(
    queue: &LockQueue<B>,
    key: &Bytes,
    created: i64,
    lease: i64,
    value: &Bytes,
) -> Result<etcdserverpb::ResponseHeader, WriteError> {
    let put = Put {
        key: key.clone(),
        value: value.clone(),
        lease,
        ..Put::default()
    };
    let txn = Txn {
        compares: vec![created_at(key, created)],
        success: vec![step(OperationKind::Put(put))],
        failure: Vec::new(),
    };
    let written = queue.write(txn, key.len() + value.len()).await?;
    match written.answer {
        CommandResponse::Txn(answer) if answer.succeeded => Ok(written.header),
        _ => Err(ApiError::ElectionNotLeader.into()),
    }
}

/// Sets the value if the caller is the leader.
async fn proclaim<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::ProclaimRequest,
) -> Result<MethodResponse<ProstResponse<pb::ProclaimResponse>>, Status> {
    let leader = request
        .leader
        .ok_or_else(|| service_status(ApiError::LeaderMissing))?;
    let queue = LockQueue::new(shared, caller, &leader.name);
    let set = async {
        let lease = queue.session(leader.lease).await?;
        set(&queue, &leader.key, leader.rev, lease, &request.value).await
    };
    let header = set.await.map_err(service_status)?;
    Ok(MethodResponse::unlogged(ProstResponse(pb::ProclaimResponse {
        header: Some(header),
    })))
}

/// Returns the current leader.
async fn leader<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::LeaderRequest,
) -> Result<MethodResponse<RangeReply>, Status> {
    let queue = LockQueue::new(shared, caller, &request.name);
    let (first, header) = queue.first().await.map_err(service_status)?;
    let first = first.ok_or_else(|| service_status(ApiError::ElectionNoLeader))?;
    Ok(MethodResponse::unlogged(told(header, first)))
}

/// Gives up leadership. Has no effect if the caller is no longer the leader.
async fn resign<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    caller: Caller,
    request: pb::ResignRequest,
) -> Result<MethodResponse<ProstResponse<pb::ResignResponse>>, Status> {
    let leader = request
        .leader
        .ok_or_else(|| service_status(ApiError::LeaderMissing))?;
    let queue = LockQueue::new(shared, caller, &leader.name);
    let header = queue
        .leave(&leader.key, leader.rev)
        .await
        .map_err(service_status)?;
    Ok(MethodResponse::unlogged(ProstResponse(pb::ResignResponse {
        header: Some(header),
    })))
}

/// Streams every change of the leader or its value.
async fn observe<B: ApiBackend>(shared: &Arc<ServiceContext<B>>, call: Call) -> Response<Body> {
    let caller = call.caller();
    let wants_leader = call.wants_leader();
    if let Some(error) = shared.refuses_streams() {
        return Status::from(error).into_http();
    }
    let request: pb::LeaderRequest = match call.message(shared.as_ref()).await {
        Ok(request) => request,
        Err(status) => return status.into_http(),
    };
    let (give, answers) = mpsc::channel(PROCLAMATIONS_MAX);
    let observer = ElectionObserver {
        queue: LockQueue::new(shared, caller, &request.name),
        give: give.clone(),
    };
    let cut = shared.cut(wants_leader);
    tokio::spawn(async move {
        let end = tokio::select! {
            Err(error) = observer.run() => service_status(error),
            error = cut => error.into(),
            () = give.closed() => return,
        };
        let _ = give.send(Err(end)).await;
    });
    stream::respond(stream::ChannelStream(answers))
}

struct ElectionObserver<B> {
    queue: LockQueue<B>,
    give: mpsc::Sender<Result<RangeReply, Status>>,
}

impl<B: ApiBackend> ElectionObserver<B> {
    /// Runs until an error occurs.
    async fn run(&self) -> Result<std::convert::Infallible, ApiError> {
        loop {
            let (first, header) = self.queue.first().await?;
            let (first, revision) = match first {
                Some(first) => (first, Revision(header.revision)),
                None => {
                    let mut watches = self
                        .queue
                        .follow(None, Revision(header.revision), true, false)
                        .await?;
                    let Some(first) = self.next(&mut watches).await?.into_iter().flatten().next() else {
                        continue;
                    };
                    let revision = first.mod_revision();
                    (first, revision)
                }
            };
            self.tell(first.clone(), revision).await;
            self.follow(&first, revision).await?;
        }
    }

    /// Sends a leader's values until it loses leadership, or until the watch is compacted and the key must be read
    /// again.
    async fn follow(&self, leader: &Record, told: Revision) -> Result<(), ApiError> {
        let mut watches = self.queue.follow(Some(leader.key()), told, true, true).await?;
        loop {
            let Some(records) = self.next(&mut watches).await? else {
                return Ok(());
            };
            for record in records {
                if record.is_tombstone() {
                    return Ok(());
                }
                let revision = record.mod_revision();
                self.tell(record, revision).await;
            }
        }
    }

    /// Returns the next changes; `None` when they are compacted.
    async fn next(&self, watches: &mut GuardedWatches<B>) -> Result<Option<Vec<Record>>, ApiError> {
        loop {
            match watches.next().await? {
                WatchNotification::Events { events, .. } => {
                    self.queue.read_permit().await?;
                    let records = events.iter().map(|event| event.record.clone());
                    return Ok(Some(records.collect()));
                }
                WatchNotification::Compacted { .. } => return Ok(None),
                WatchNotification::Reached { .. } => {}
            }
        }
    }

    async fn tell(&self, record: Record, revision: Revision) {
        let mut header = self.queue.shared().current_header();
        header.revision = revision.get();
        // A client that has gone ends the task elsewhere.
        let _ = self.give.send(Ok(told(header, record))).await;
    }
}

/// Encodes a leader. A `LeaderResponse` has the same fields as a `RangeResponse` with one record.
fn told(header: etcdserverpb::ResponseHeader, record: Record) -> RangeReply {
    RangeReply {
        header,
        answer: RangeResult {
            records: vec![record],
            ..RangeResult::default()
        },
        keys_only: false,
        permit: None,
    }
}
