//! Waits for a lock or an election, and removes the key of a failed call.
//!
//! A client may repeat its call on another member while the first member is still trying to delete the key. The key
//! therefore belongs to the call that wrote it last: a call succeeds only with its own version, and deletes no other.
//! If the key was written while the call waited, the call claims it with a version that has the same value and lease.

use super::queue::{LockQueue, QueuePosition, QueueWrite, created_at, delete_if, service_status};
use crate::backend::ApiBackend;
use crate::context::{CLEANUP_WAIT_MAX, WriteError};
use crate::error::ApiError;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::slow::request_trace;
use crate::transport::client_connection::Principal;
use almadia_command::{Compare, CompareTarget, Kind, LeaseRevoke};
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tonic::Status;

/// Bounds of the delay between attempts to delete a key. The attempts continue until the member stops, because the
/// client may renew its lease indefinitely.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// A request for the first position in a queue.
pub(crate) struct WaitRequest {
    /// The caller's lease, or 0 for an implicit one.
    pub(crate) lease: i64,
    /// The key's value; `None` keeps the value of an existing key.
    pub(crate) value: Option<Bytes>,
    /// The error if the key is deleted during the wait.
    pub(crate) lost: ApiError,
    pub(crate) wants_leader: bool,
}

/// The first position in a queue.
pub(crate) struct LockGrant {
    pub(crate) position: QueuePosition,
    /// The header of the call's first write.
    pub(crate) entered: ResponseHeader,
}

/// A grant with the channel that confirms its receipt, or an error.
type WaitResult = Result<(LockGrant, oneshot::Sender<()>), WriteError>;

/// Waits until the caller's key is the first. If this fails or is dropped, the key is deleted.
pub(crate) async fn acquire<B: ApiBackend>(
    queue: LockQueue<B>,
    request: WaitRequest,
) -> Result<LockGrant, Status> {
    request_trace::waits();
    let shared = Arc::clone(queue.shared());
    let (tx, rx) = oneshot::channel();
    let waiter = LockWaiter {
        queue,
        request,
        client: WaitingClient(Some(tx)),
        cleanup: None,
        _registration: shared.lock_waiters.register(),
    };
    tokio::spawn(waiter.run());
    let (grant, receipt) = rx.await.map_err(|_| ApiError::Stopped)?.map_err(service_status)?;
    let _ = receipt.send(());
    shared.lock_waiters.note_grant(grant.position.modified);
    Ok(grant)
}

/// The task behind a call, which outlives the call.
struct LockWaiter<B> {
    queue: LockQueue<B>,
    request: WaitRequest,
    client: WaitingClient,
    /// The command that removes what the call has created.
    cleanup: Option<Kind>,
    _registration: watch::Receiver<()>,
}

impl<B: ApiBackend> LockWaiter<B> {
    async fn run(mut self) {
        let principal = self.queue.shared().principal(&self.queue.caller);
        let error = match self.wait().await {
            Ok(grant) => {
                let (receipt, received) = oneshot::channel();
                self.client.respond(Ok((grant, receipt)));
                if received.await.is_ok() {
                    return;
                }
                ApiError::TimedOut.into()
            }
            Err(error) => error,
        };
        let Some(command) = self.cleanup.take() else {
            return self.client.respond(Err(error));
        };
        // The client should find the key gone, but must not wait for a cluster that is unavailable.
        let mut cleanup = pin!(clean_up(&self.queue, &principal, command));
        let is_done = timeout(CLEANUP_WAIT_MAX, &mut cleanup).await.is_ok();
        self.client.respond(Err(error));
        if !is_done {
            cleanup.await;
        }
    }

    async fn wait(&mut self) -> Result<LockGrant, WriteError> {
        let lease = self.queue.session(self.request.lease).await?;
        let is_implicit = self.request.lease == 0;
        if is_implicit {
            self.cleanup = Some(Kind::LeaseRevoke(LeaseRevoke {
                id: lease,
                ..LeaseRevoke::default()
            }));
        }
        let value = self.request.value.clone();
        let mut position = self
            .enter(lease, QueueWrite::Create(value.clone().unwrap_or_default()))
            .await?;
        let entered = position.header;
        // As in etcd, a holder that repeats its call creates no revision.
        let waiters = &self.queue.shared().lock_waiters;
        if !position.is_own
            && position.is_first
            && value.as_ref().is_none_or(|value| position.value == value)
            && waiters.was_granted(position.modified)
        {
            return Ok(LockGrant { position, entered });
        }
        if !position.is_own {
            position = self.enter(lease, QueueWrite::Overwrite(value)).await?;
        }
        if !position.is_first {
            tokio::select! {
                turn = self.queue.wait_for_turn(&mut position, self.request.lost) => turn?,
                error = self.queue.shared().cut(self.request.wants_leader) => return Err(error.into()),
                () = self.client.gone() => return Err(ApiError::TimedOut.into()),
                never = self.queue.keep_session(lease), if is_implicit => match never {},
            }
        }
        if !position.is_own {
            position = self.enter(lease, QueueWrite::Claim(position.created)).await?;
        }
        Ok(LockGrant { position, entered })
    }

    /// Writes the key. At the request timeout the client gets an error, but the write may still be applied, so the task
    /// keeps waiting for its outcome.
    async fn enter(&mut self, lease: i64, write: QueueWrite) -> Result<QueuePosition, WriteError> {
        if self.client.is_gone() {
            return Err(ApiError::TimedOut.into());
        }
        let mut entering = pin!(self.queue.enter(lease, &write));
        let position = match timeout(self.queue.shared().config.request_timeout, &mut entering).await {
            Ok(entered) => entered?,
            Err(_) => {
                self.client.respond(Err(ApiError::TimedOut.into()));
                entering.await?
            }
        };
        let mut position = position.ok_or(self.request.lost)?;
        let is_new = position.is_own && position.created == position.modified;
        if !is_new && !position.is_first {
            let permit = self.queue.read_permit().await?;
            // A key that is already gone is created by the next write, or reported by the wait.
            if let Err(error) = self.queue.locate(&permit, &mut position, self.request.lost)
                && error != self.request.lost
            {
                return Err(error.into());
            }
        }
        // An earlier call may hold the lock with a key that already existed and is the first.
        let may_be_held = position.is_first && !is_new;
        if self.request.lease != 0 && position.is_own && !may_be_held {
            self.cleanup = Some(Kind::Txn(delete_if(Compare {
                target: Some(CompareTarget::ModRevision(position.modified)),
                ..created_at(&position.key, 0)
            })));
        }
        Ok(position)
    }
}

async fn clean_up<B: ApiBackend>(queue: &LockQueue<B>, principal: &Principal, command: Kind) {
    let mut delay = RETRY_DELAY_MIN;
    while let Err(error) = queue.shared().clean_up(principal, command.clone()).await {
        if matches!(error.api_error(), ApiError::LeaseNotFound | ApiError::Stopped) {
            return;
        }
        tracing::debug!(
            ?error,
            "failed to delete the key of a lock or election waiter; will retry"
        );
        sleep(delay).await;
        delay = RETRY_DELAY_MAX.min(2 * delay);
    }
}

/// The channel to a call, until it has a response.
struct WaitingClient(Option<oneshot::Sender<WaitResult>>);

impl WaitingClient {
    fn respond(&mut self, result: WaitResult) {
        if let Some(tx) = self.0.take() {
            let _ = tx.send(result);
        }
    }

    fn is_gone(&self) -> bool {
        self.0.as_ref().is_none_or(oneshot::Sender::is_closed)
    }

    async fn gone(&mut self) {
        if let Some(tx) = &mut self.0 {
            tx.closed().await;
        }
    }
}
