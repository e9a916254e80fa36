//! Runs one History stream: decides when to read, reserves memory, and ends the stream.

use super::encode::EncodedResponse;
use super::reader::{ChangeReader, Cursor, HistoryBatch};
use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use crate::error::ApiError;
use crate::limits::Slot;
use crate::proto::almadia_v1 as pb;
use crate::transport::response_budget::ResponsePermit;
use crate::transport::wire::EncodeResponse;
use almadia_member::ClientId;
use almadia_member::access::{Freshness, Permit};
use almadia_store::RequiredPermission;
use almadia_store::watch::Retention;
use futures_util::FutureExt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// Interval at which a caught-up stream polls for changes. Polling avoids waking a task on every write.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum interval between responses. An idle stream receives empty responses.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time for which the log time must be unchanged before a heartbeat proposes an entry to advance it.
const IDLE_MIN: Duration = Duration::from_millis(500);

/// The view from before a compaction is retained for one to two of these intervals.
const RETENTION_INTERVAL: Duration = Duration::from_secs(1);

/// A response and the memory that is reserved for it.
type ReservedResponse = (EncodedResponse, Option<ResponsePermit>);

/// The state of one `Changes` call.
pub(super) struct HistorySession<B> {
    stream: ChangeStream<B>,
    /// Completes when the member can no longer serve the stream.
    cut: Pin<Box<dyn Future<Output = ApiError> + Send>>,
    _slot: Slot,
    /// Counts the stream as a continuous backup.
    _backup: Option<Arc<()>>,
}

struct ChangeStream<B> {
    shared: Arc<ServiceContext<B>>,
    caller: Caller,
    permit: Permit,
    client: ClientId,
    reader: ChangeReader,
    cursor: Cursor,
    follows: bool,
    is_caught_up: bool,
    is_over: bool,
    /// Time of the last heartbeat, or `None` before the first response.
    last_heartbeat: Option<Instant>,
    /// The log time, and when this stream first saw it.
    log_time: (u64, Instant),
}

impl<B: ApiBackend> HistorySession<B> {
    /// Waits for a read barrier, and checks the request.
    pub(super) async fn begin(
        shared: Arc<ServiceContext<B>>,
        caller: Caller,
        request: pb::ChangesRequest,
        wants_leader: bool,
    ) -> Result<Self, Status> {
        if let Some(error) = shared.refuses_streams() {
            return Err(error.into());
        }
        let follows = request.follow;
        // Only a restore needs the payloads.
        let is_backup = follows && request.events && request.event_payloads;
        let view = shared
            .authorize(&caller, Freshness::Linearizable, RequiredPermission::User)
            .await?;
        let actor = view.permit().actor().cloned();
        let client = caller.principal(actor.as_ref()).client;
        let mut reader = ChangeReader::new(request, actor, shared.backend.identity().cluster, &view)?;
        let is_for_root = reader.access(&view)?.is_root();
        let slot = shared.history_slots.take(is_for_root).ok_or_else(|| {
            Status::resource_exhausted("almadia: too many history streams on this member; try again later")
        })?;
        if follows {
            let retention = shared.backend.retention(view.permit());
            tokio::spawn(expire(Arc::downgrade(&retention)));
            reader.retention = Some(retention);
        }
        Ok(Self {
            cut: shared.cut(follows || wants_leader),
            _slot: slot,
            _backup: is_backup.then(|| shared.continuous_backups.clone()),
            stream: ChangeStream {
                cursor: reader.start(&view),
                shared,
                caller,
                permit: view.permit().clone(),
                client,
                reader,
                follows,
                is_caught_up: false,
                is_over: false,
                last_heartbeat: None,
                log_time: (view.time_ms(), Instant::now()),
            },
        })
    }

    /// Returns the next response; `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<ReservedResponse>, Status> {
        if self.stream.is_over {
            return Ok(None);
        }
        tokio::select! {
            biased;
            error = &mut self.cut => Err(error.into()),
            response = self.stream.next() => response.map(Some),
        }
    }
}

impl<B: ApiBackend> ChangeStream<B> {
    async fn next(&mut self) -> Result<ReservedResponse, Status> {
        loop {
            if self.is_caught_up {
                sleep(POLL_INTERVAL).await;
            } else {
                tokio::task::yield_now().await;
            }
            let is_heartbeat = (self.last_heartbeat).is_none_or(|last| last.elapsed() >= HEARTBEAT_INTERVAL);
            if is_heartbeat && self.last_heartbeat.replace(Instant::now()).is_some() && self.follows {
                self.confirm().await?;
            }
            let (batch, permit) = self.read_within_budget().await?;
            self.cursor = batch.cursor;
            (self.is_caught_up, self.is_over) = (batch.is_caught_up, batch.is_last);
            if is_heartbeat || batch.is_last || !batch.is_empty {
                return Ok((batch.response, permit));
            }
        }
    }

    /// The size of a response is known only once it is built. If its memory is not available at once, the response is
    /// discarded and built again later, so that a waiting stream holds nothing.
    async fn read_within_budget(&mut self) -> Result<(HistoryBatch, Option<ResponsePermit>), Status> {
        let mut granted = None;
        loop {
            let batch = self.read()?;
            let bytes = batch.response.encoded_len() as u64;
            if let Some((permit, _)) = granted
                .take()
                .filter(|(_, granted_bytes)| bytes <= *granted_bytes)
            {
                return Ok((batch, permit));
            }
            if let Some(permit) = self.reserve(bytes).now_or_never() {
                return Ok((batch, permit?));
            }
            drop(batch);
            // The response may grow in the meantime.
            let bytes = bytes.next_power_of_two();
            granted = Some((self.reserve(bytes).await?, bytes));
        }
    }

    async fn reserve(&self, bytes: u64) -> Result<Option<ResponsePermit>, ApiError> {
        self.shared.budget.acquire(self.client, 1, bytes).await
    }

    fn read(&mut self) -> Result<HistoryBatch, Status> {
        let view = self
            .shared
            .reauthorize(&self.caller, &self.permit, RequiredPermission::User)?;
        if view.time_ms() != self.log_time.0 {
            self.log_time = (view.time_ms(), Instant::now());
        }
        self.reader.read(&view, &self.cursor)
    }

    /// Fails if this member is partitioned or lagging, so that the client fails over to another member.
    async fn confirm(&self) -> Result<(), ApiError> {
        let barrier = timeout(self.shared.config.leaderless_max, self.shared.read_barrier());
        let (confirmed, ()) = futures_util::future::join(barrier, self.advance_idle_time()).await;
        confirmed.unwrap_or(Err(ApiError::TimedOut))
    }

    /// Proposes an entry with the current time, after which no change can get an earlier timestamp. The clock alone
    /// cannot prove the history complete, because an earlier write may be in flight. Only root triggers these entries.
    async fn advance_idle_time(&self) {
        if self.log_time.1.elapsed() < IDLE_MIN {
            return;
        }
        let Ok(root) = self.shared.reauthorize_root(&self.caller, &self.permit) else {
            return;
        };
        let submitted = self.shared.backend.advance_log_time(&root, self.client);
        // If the entry fails, the position of the stream does not advance, which is what the client needs to know.
        let _ = timeout(HEARTBEAT_INTERVAL, submitted).await;
    }
}

/// Expires retained views. Runs in a separate task, because a stream is not polled while its client is not reading.
async fn expire(retention: Weak<Retention>) {
    loop {
        sleep(RETENTION_INTERVAL).await;
        let Some(retention) = retention.upgrade() else {
            return;
        };
        retention.expire();
    }
}
