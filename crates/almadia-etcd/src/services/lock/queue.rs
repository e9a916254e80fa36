//! Queues callers as keys `name/<lease id>`, following etcd's `clientv3/concurrency` recipe.
//!
//! Users of that package therefore share these queues. The lease ID is hexadecimal, and the oldest key is first.

use crate::backend::ApiBackend;
use crate::context::WriteResult;
use crate::context::{Caller, GuardedWatches, QueueOrder, ServiceContext, SharedQueueOrder, WriteError};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use almadia_command::{
    Compare, CompareResult, CompareTarget, DeleteRange, Kind, Operation, OperationKind, Put, Range, Revision,
    Txn,
};
use almadia_member::access::{AuthorizedView, Freshness, Permit};
use almadia_store::watch::{KeyRange, Watch};
use almadia_store::{CommandResponse, Record, RequiredPermission};
use bytes::Bytes;
use std::convert::Infallible;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tonic::{Code, Status};

/// Delay before a waiter reads the queue again while the cluster is unavailable or overloaded.
const READ_RETRY_DELAY: Duration = Duration::from_millis(250);

/// TTL in seconds of the implicit lease for a caller that supplies none, as in etcd.
const SESSION_TTL: i64 = 60;

/// Renewal interval of an implicit lease while its owner waits: a third of the TTL, as in etcd's client.
const SESSION_RENEWED: Duration = Duration::from_secs(20);

/// Upper estimate of a request's size in the log, excluding names and values.
const PARTS_BYTES: usize = 64;

/// A caller's handle to the wait queue of one lock or election.
pub(crate) struct LockQueue<B> {
    shared: Arc<ServiceContext<B>>,
    pub(super) caller: Caller,
    /// The lock or election name with a trailing slash.
    prefix: Bytes,
    prefix_end: Bytes,
    order: Arc<SharedQueueOrder>,
}

/// How a call writes its key. An existing key keeps its position.
pub(super) enum QueueWrite {
    /// Creates the key with this value, unless it exists.
    Create(Bytes),
    /// Creates the key or writes it again. `None` keeps its value.
    Overwrite(Option<Bytes>),
    /// Adds a version with the current value and lease, if the first key still has this create revision.
    Claim(i64),
}

/// A key in a queue, as a call has last seen it.
pub(crate) struct QueuePosition {
    pub(crate) key: Bytes,
    pub(crate) lease: i64,
    pub(crate) created: i64,
    pub(super) modified: i64,
    pub(super) value: Bytes,
    /// Whether this call has written the key's current version.
    pub(super) is_own: bool,
    /// Whether the key is known to be the oldest in the queue.
    pub(super) is_first: bool,
    pub(super) header: pb::ResponseHeader,
}

/// Converts an error of the Lock or Election service. Its code is `Unknown` as in etcd, unless clients should retry.
pub(crate) fn service_status(error: impl Into<WriteError>) -> Status {
    let status = Status::from(error.into());
    match status.code() {
        Code::Unavailable => status,
        _ => Status::unknown(status.message()),
    }
}

/// Builds a transaction that deletes the key of `compare` if the comparison holds.
pub(super) fn delete_if(compare: Compare) -> Txn {
    let delete = DeleteRange {
        key: compare.key.clone(),
        ..DeleteRange::default()
    };
    Txn {
        compares: vec![compare],
        success: vec![step(OperationKind::DeleteRange(delete))],
        failure: Vec::new(),
    }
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

impl<B: ApiBackend> LockQueue<B> {
    pub(crate) fn new(shared: &Arc<ServiceContext<B>>, caller: Caller, name: &[u8]) -> Self {
        let prefix = Bytes::from([name, b"/"].concat());
        Self {
            shared: Arc::clone(shared),
            caller: shared.establish(caller),
            order: shared.lock_waiters.order(&prefix),
            prefix_end: almadia_store::prefix_end(&prefix).into(),
            prefix,
        }
    }

    /// Writes the key of a lease, and waits for the outcome beyond the request timeout. Returns `None` if a claimed key
    /// is gone.
    pub(super) async fn enter(
        &self,
        lease: i64,
        write: &QueueWrite,
    ) -> Result<Option<QueuePosition>, WriteError> {
        let key = self.key(lease);
        let put = |value: Option<Bytes>, lease| Put {
            key: key.clone(),
            ignore_value: value.is_none(),
            value: value.unwrap_or_default(),
            ignore_lease: lease == 0,
            lease,
            ..Put::default()
        };
        let (created, success, failure) = match write {
            QueueWrite::Create(value) => (Some(0), put(Some(value.clone()), lease), None),
            QueueWrite::Overwrite(None) => (Some(0), put(Some(Bytes::new()), lease), Some(put(None, lease))),
            QueueWrite::Overwrite(value) => (None, put(value.clone(), lease), None),
            QueueWrite::Claim(created) => (Some(*created), put(None, 0), None),
        };
        let (bytes, always_writes) = (self.request_bytes(success.value.len()), failure.is_some());
        let branch = |put: Option<Put>| {
            let reads = [single(&key), self.count()].map(OperationKind::Range);
            put.map(OperationKind::Put)
                .into_iter()
                .chain(reads)
                .map(step)
                .collect()
        };
        let txn = Txn {
            compares: Vec::from_iter(created.map(|created| created_at(&key, created))),
            success: branch(Some(success)),
            failure: branch(failure),
        };
        let written = self
            .shared
            .write_until_decided(&self.caller, Kind::Txn(txn), bytes)
            .await?;
        let CommandResponse::Txn(mut answer) = written.answer else {
            unreachable!("a transaction was answered with {:?}", written.answer);
        };
        let is_claim = matches!(write, QueueWrite::Claim(_));
        if is_claim && !answer.succeeded {
            return Ok(None);
        }
        let mut shown = || match answer.responses.pop().map(|response| response.answer) {
            Some(CommandResponse::Range(range)) => range,
            other => unreachable!("a range was answered with {other:?}"),
        };
        let is_alone = shown().count == 1;
        let own = shown().records.pop().expect("the key exists in both branches");
        Ok(Some(QueuePosition {
            key,
            lease,
            created: own.create_revision().0,
            modified: own.mod_revision().0,
            value: Bytes::copy_from_slice(own.value()),
            is_own: answer.succeeded || always_writes,
            is_first: is_alone || is_claim,
            header: written.header,
        }))
    }

    /// Renews an implicit lease for as long as this future is polled. After the response, the lease expires within its
    /// TTL, as in etcd.
    pub(super) async fn keep_session(&self, lease: i64) -> Infallible {
        loop {
            tokio::time::sleep(SESSION_RENEWED).await;
            // A failure leaves time for two more attempts.
            let kept = self.shared.renew(&self.caller, lease).await;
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

    /// Waits until a linearizable read shows the key as the oldest, even through an outage. Fails with `lost` if the key
    /// is deleted first.
    pub(super) async fn wait_for_turn(
        &self,
        position: &mut QueuePosition,
        lost: ApiError,
    ) -> Result<(), ApiError> {
        loop {
            let auth_changed = self.shared.auth_changed();
            match self.refresh(position, lost).await {
                Ok(None) => return Ok(()),
                Ok(Some(mut deletions)) => tokio::select! {
                    deleted = deletions.next() => drop(deleted?),
                    () = auth_changed => {}
                },
                Err(ApiError::NoLeader | ApiError::TimedOut | ApiError::TooManyRequests) => {
                    tokio::time::sleep(READ_RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Updates `position`. Unless it is the first, returns a watch for the deletion of its key or its predecessor.
    async fn refresh(
        &self,
        position: &mut QueuePosition,
        lost: ApiError,
    ) -> Result<Option<GuardedWatches<B>>, ApiError> {
        let permit = self.view(Freshness::Linearizable).await?.into_permit();
        let Some(predecessor) = self.locate(&permit, position, lost)? else {
            return Ok(None);
        };
        let mut watches = GuardedWatches::new(self.shared.clone(), self.caller.clone());
        for key in [&position.key, &predecessor] {
            let watch = Watch {
                range: KeyRange::new(key, &[]),
                from: Some(Revision(position.header.revision + 1)),
                puts: false,
                deletes: true,
                prev: false,
            };
            watches.add(permit.clone(), watch)?;
        }
        Ok(Some(watches))
    }

    /// Updates `position` from the member's current view. Unless it is the first, returns an older key.
    pub(super) fn locate(
        &self,
        permit: &Permit,
        position: &mut QueuePosition,
        lost: ApiError,
    ) -> Result<Option<Bytes>, ApiError> {
        let (mut order, view) = self.order_and_view(permit)?;
        let (key, range_end) = (&position.key[..], &[][..]);
        view.permits(
            view.permit().actor(),
            RequiredPermission::Write { key, range_end },
        )?;
        let own = view
            .range(&Range {
                keys_only: true,
                ..single(&position.key)
            })?
            .records
            .pop();
        let own = own
            .filter(|own| own.create_revision().0 == position.created)
            .ok_or(lost)?;
        let predecessor = order.predecessor(&view, (own.create_revision(), position.key.clone()))?;
        position.is_own &= own.mod_revision().0 == position.modified;
        position.is_first = predecessor.is_none();
        position.header = self.shared.read_header(&view);
        Ok(predecessor)
    }

    /// Returns the oldest key, by a linearizable read.
    pub(crate) async fn first(&self) -> Result<(Option<Record>, pb::ResponseHeader), ApiError> {
        let permit = self.view(Freshness::Linearizable).await?.into_permit();
        let (mut order, view) = self.order_and_view(&permit)?;
        let key = order.first(&view)?;
        drop(order);
        let first = match key {
            Some(key) => view.range(&single(&key))?.records.pop(),
            None => None,
        };
        Ok((first, self.shared.read_header(&view)))
    }

    /// Deletes a key if it still has this create revision.
    pub(crate) async fn leave(&self, key: &Bytes, created: i64) -> Result<pb::ResponseHeader, WriteError> {
        Ok(self
            .write(delete_if(created_at(key, created)), key.len())
            .await?
            .header)
    }

    pub(crate) async fn write(&self, txn: Txn, value_bytes: usize) -> Result<WriteResult, WriteError> {
        let bytes = self.request_bytes(value_bytes);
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
            None => KeyRange::new(&self.prefix, &self.prefix_end),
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

    /// Checks that the caller may still read the queue.
    pub(crate) async fn read_permit(&self) -> Result<Permit, ApiError> {
        Ok(self.view(Freshness::Local).await?.into_permit())
    }

    pub(crate) fn shared(&self) -> &Arc<ServiceContext<B>> {
        &self.shared
    }

    async fn view(&self, freshness: Freshness) -> Result<AuthorizedView, ApiError> {
        self.shared
            .authorize(&self.caller, freshness, self.need_to_read())
            .await
    }

    /// Loads the view last, because an older one may have keys that the order has already forgotten.
    fn order_and_view(
        &self,
        permit: &Permit,
    ) -> Result<(MutexGuard<'_, QueueOrder>, AuthorizedView), ApiError> {
        let order = self.order.lock();
        Ok((
            order,
            self.shared
                .reauthorize(&self.caller, permit, self.need_to_read())?,
        ))
    }

    fn need_to_read(&self) -> RequiredPermission<'_> {
        RequiredPermission::Read {
            key: &self.prefix,
            range_end: &self.prefix_end,
        }
    }

    fn request_bytes(&self, value_bytes: usize) -> usize {
        4 * (self.prefix.len() + PARTS_BYTES) + value_bytes
    }

    /// Returns the key for a lease. The ID is formatted as in Go: a sign, then the hexadecimal magnitude.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        [self.prefix.as_ref(), id.as_bytes()].concat().into()
    }

    fn count(&self) -> Range {
        Range {
            key: self.prefix.clone(),
            range_end: self.prefix_end.clone(),
            count_only: true,
            ..Range::default()
        }
    }
}

fn single(key: &Bytes) -> Range {
    Range {
        key: key.clone(),
        ..Range::default()
    }
}
