//! Queues callers as keys `name/<lease id>`, following etcd's `clientv3/concurrency` recipe.
//!
//! Users of that package therefore share these queues. The lease ID is hexadecimal, and the oldest key is first.

use crate::backend::Backend;
use crate::context::WriteResult;
use crate::context::{Caller, GuardedWatches, ServiceContext, WriteError};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use almadia_command::{
    Compare, CompareResult, CompareTarget, DeleteRange, Kind, Operation, OperationKind, Put, Range, Revision,
    SortOrder, SortTarget, Txn,
};
use almadia_member::access::{AuthorizedView, Freshness, Permit};
use almadia_store::watch::{KeyRange, Watch, WatchNotification};
use almadia_store::{CommandResponse, Record, RequiredPermission};
use bytes::{Bytes, BytesMut};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// Maximum number of retries (about one minute) to delete an abandoned key while the cluster is overloaded.
const LEAVE_RETRIES_MAX: u32 = 600;
const LEAVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// TTL in seconds of the implicit lease for a caller that supplies none, as in etcd.
const SESSION_TTL: i64 = 60;

/// Renewal interval of an implicit lease while its owner waits: a third of the TTL, as in etcd's client.
const SESSION_RENEWED: Duration = Duration::from_secs(20);

/// Upper estimate of a request's size in the log, excluding names and values.
const PARTS_BYTES: usize = 64;

/// A caller's handle to the wait queue of one lock or election.
pub(crate) struct LockQueue<B> {
    shared: Arc<ServiceContext<B>>,
    caller: Caller,
    /// The lock or election name with a trailing slash.
    prefix: Bytes,
}

/// A position in a queue, identified by a key and its create revision.
pub(crate) struct QueuePosition {
    pub(crate) key: Bytes,
    pub(crate) lease: i64,
    /// The key's create revision.
    pub(crate) created: i64,
    /// Whether this call created the key. Otherwise the same lease was already queued.
    pub(crate) made: bool,
    /// Whether the key is the oldest in the queue.
    pub(crate) is_first: bool,
    /// The key's previous value, if it existed.
    pub(crate) found: Option<Bytes>,
    /// The response header of the write.
    pub(crate) header: pb::ResponseHeader,
    /// Whether the lease was created for this call, because the caller had none.
    has_own_session: bool,
}

/// Converts an error to a status with the code `Unknown`, as the Lock and Election services do.
pub(crate) fn uncoded(error: impl Into<WriteError>) -> Status {
    Status::new(Code::Unknown, error.into().text())
}

/// Builds a compare on a key's create revision; 0 matches a missing key.
pub(crate) fn created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        key: key.clone(),
        range_end: Bytes::new(),
        target: Some(CompareTarget::CreateRevision(revision)),
    }
}

pub(crate) fn step(kind: OperationKind) -> Operation {
    Operation { kind: Some(kind) }
}

impl<B: Backend> LockQueue<B> {
    pub(crate) fn new(shared: &Arc<ServiceContext<B>>, caller: Caller, name: &[u8]) -> Self {
        let mut prefix = BytesMut::with_capacity(name.len() + 1);
        prefix.extend_from_slice(name);
        prefix.extend_from_slice(b"/");
        Self {
            shared: Arc::clone(shared),
            caller,
            prefix: prefix.freeze(),
        }
    }

    /// Enqueues a lease, or returns its existing position. A `lease` of 0 creates a new one.
    pub(crate) async fn enter(&self, lease: i64, value: &[u8]) -> Result<QueuePosition, WriteError> {
        let has_own_session = lease == 0;
        let lease = self.session(lease).await?;
        let key = self.key(lease);
        let put = Put {
            key: key.clone(),
            value: Bytes::copy_from_slice(value),
            lease,
            ..Put::default()
        };
        let get = Range {
            key: key.clone(),
            ..Range::default()
        };
        let txn = Txn {
            compares: vec![created_at(&key, 0)],
            success: vec![
                step(OperationKind::Put(put)),
                step(OperationKind::Range(self.first_created())),
            ],
            failure: vec![
                step(OperationKind::Range(get)),
                step(OperationKind::Range(self.first_created())),
            ],
        };
        let written = self.write(txn, value.len()).await?;
        let CommandResponse::Txn(mut answer) = written.answer else {
            unreachable!("a transaction was answered with {:?}", written.answer);
        };
        let mut shown = || match answer.responses.pop().map(|response| response.answer) {
            Some(CommandResponse::Range(mut range)) => range.records.pop(),
            _ => None,
        };
        let (owner, own) = (shown(), shown());
        let created = own
            .as_ref()
            .map_or(written.header.revision, |own| own.create_revision().0);
        Ok(QueuePosition {
            key,
            lease,
            created,
            made: own.is_none(),
            is_first: owner.is_none_or(|owner| owner.create_revision().0 == created),
            found: own.map(|own| Bytes::copy_from_slice(own.value())),
            header: written.header,
            has_own_session,
        })
    }

    /// Renews the implicit lease for as long as this future is polled. After the response, the lease expires within its
    /// TTL, as in etcd. Leases supplied by the caller are not renewed.
    pub(crate) async fn keep_session(&self, place: &QueuePosition) -> Infallible {
        if !place.has_own_session {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(SESSION_RENEWED).await;
            // A failure leaves time for two more attempts. An expired lease is detected at the head of the queue.
            let kept = self.shared.renew(&self.caller, place.lease).await;
            if let Err(error) = kept {
                tracing::debug!(
                    ?error,
                    "failed to renew the lease of a client waiting for a lock or election; will retry"
                );
            }
        }
    }

    /// Returns the caller's lease, or grants a new one.
    pub(crate) async fn session(&self, lease: i64) -> Result<i64, ApiError> {
        if lease != 0 {
            return Ok(lease);
        }
        let grant = pb::LeaseGrantRequest {
            ttl: SESSION_TTL,
            id: 0,
        };
        let granted = crate::services::lease::write_grant(&self.shared, &self.caller, grant).await?;
        match granted.answer {
            CommandResponse::LeaseGrant { id, .. } => Ok(id.get()),
            other => unreachable!("a grant was answered with {other:?}"),
        }
    }

    /// Waits until all keys created before `created` are deleted.
    pub(crate) async fn wait_for_turn(&self, created: i64) -> Result<(), ApiError> {
        let before = Range {
            sort_order: SortOrder::Descend as i32,
            max_create_revision: created - 1,
            ..self.first_created()
        };
        // A filter of 0 would filter nothing; nothing was ever created at revision 0.
        while created > 1
            && let (Some(last), header) = self.find(&before).await?
        {
            self.deletion(last.key(), Revision(header.revision)).await?;
        }
        Ok(())
    }

    /// Confirms with a linearizable read that the key still has its create revision, and returns the header.
    pub(crate) async fn confirm(
        &self,
        place: &QueuePosition,
        lost: ApiError,
    ) -> Result<pb::ResponseHeader, ApiError> {
        let get = Range {
            key: place.key.clone(),
            ..Range::default()
        };
        match self.find(&get).await? {
            (Some(own), header) if own.create_revision().0 == place.created => Ok(header),
            _ => Err(lost),
        }
    }

    /// Returns the oldest key, by a linearizable read.
    pub(crate) async fn first(&self) -> Result<(Option<Record>, pb::ResponseHeader), ApiError> {
        self.find(&self.first_created()).await
    }

    /// Leaves the queue if this call entered it. On failure, the key is deleted when the lease expires.
    pub(crate) async fn give_up(&self, place: &QueuePosition) {
        if place.made {
            let mut left = self.leave(&place.key, place.created).await;
            // The client may keep its lease alive, so a rate limit or an overload must not leave the key in the queue.
            for _ in 0..LEAVE_RETRIES_MAX {
                if !left.as_ref().is_err_and(WriteError::is_busy) {
                    break;
                }
                tokio::time::sleep(LEAVE_RETRY_DELAY).await;
                left = self.leave(&place.key, place.created).await;
            }
            if let Err(error) = left {
                tracing::debug!(
                    ?error,
                    "failed to delete the lock or election key of a disconnected client; the key remains until its lease expires"
                );
            }
        }
    }

    /// Deletes a key if it still has this create revision.
    pub(crate) async fn leave(&self, key: &Bytes, created: i64) -> Result<pb::ResponseHeader, WriteError> {
        let delete = DeleteRange {
            key: key.clone(),
            ..DeleteRange::default()
        };
        let txn = Txn {
            compares: vec![created_at(key, created)],
            success: vec![step(OperationKind::DeleteRange(delete))],
            failure: Vec::new(),
        };
        Ok(self.write(txn, key.len()).await?.header)
    }

    pub(crate) async fn write(&self, txn: Txn, value_bytes: usize) -> Result<WriteResult, WriteError> {
        let bytes = 4 * (self.prefix.len() + PARTS_BYTES) + value_bytes;
        self.shared.write_keys(&self.caller, Kind::Txn(txn), bytes).await
    }

    /// Watches a key, or all keys of the queue, after a revision.
    pub(crate) async fn follow(
        &self,
        key: Option<&[u8]>,
        after: Revision,
        puts: bool,
        deletes: bool,
    ) -> Result<GuardedWatches<B>, ApiError> {
        let range = match key {
            Some(key) => KeyRange::new(key, &[]),
            None => KeyRange::new(&self.prefix, &self.prefix_end()),
        };
        let mut watches = GuardedWatches::new(self.shared.clone(), self.caller.clone());
        let watch = Watch {
            range,
            from: Some(Revision(after.0 + 1)),
            puts,
            deletes,
            prev: false,
        };
        watches.add(self.read_permit().await?, watch)?;
        Ok(watches)
    }

    /// Checks that the caller's token is still valid, and that the caller may read the queue.
    pub(crate) async fn read_permit(&self) -> Result<Permit, ApiError> {
        Ok(self.view(Freshness::Local).await?.into_permit())
    }

    pub(crate) fn shared(&self) -> &Arc<ServiceContext<B>> {
        &self.shared
    }

    async fn view(&self, freshness: Freshness) -> Result<AuthorizedView, ApiError> {
        let need = RequiredPermission::Read {
            key: &self.prefix,
            range_end: &self.prefix_end(),
        };
        self.shared.authorize(&self.caller, freshness, need).await
    }

    /// Reads one record of `range`. Returns a header instead of the view, because callers may wait indefinitely.
    async fn find(&self, range: &Range) -> Result<(Option<Record>, pb::ResponseHeader), ApiError> {
        let view = self.view(Freshness::Linearizable).await?;
        let mut found = view.range(range)?;
        Ok((found.records.pop(), self.shared.read_header(&view)))
    }

    /// Returns when a key was deleted after `after`, or when the watch is compacted and the key must be read again.
    async fn deletion(&self, key: &[u8], after: Revision) -> Result<(), ApiError> {
        let mut watches = self.follow(Some(key), after, false, true).await?;
        let mut cut = self.shared.cut(false);
        loop {
            let told = tokio::select! {
                told = watches.next() => told?,
                error = &mut cut => return Err(error),
            };
            match told {
                WatchNotification::Reached { .. } => {}
                WatchNotification::Events { .. } | WatchNotification::Compacted { .. } => return Ok(()),
            }
        }
    }

    /// Returns the key for a lease. The ID is formatted as in Go: a sign, then the hexadecimal magnitude.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        [self.prefix.as_ref(), id.as_bytes()].concat().into()
    }

    /// Returns the range end for the prefix, which ends with a slash.
    fn prefix_end(&self) -> Bytes {
        let mut end = self.prefix.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        end.into()
    }

    fn first_created(&self) -> Range {
        Range {
            key: self.prefix.clone(),
            range_end: self.prefix_end(),
            sort_order: SortOrder::Ascend as i32,
            sort_target: SortTarget::Create as i32,
            limit: 1,
            ..Range::default()
        }
    }
}
