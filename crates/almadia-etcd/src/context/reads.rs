//! Estimates the read cost of a request and reserves memory for its response.

use crate::backend::ApiBackend;
use crate::context::{Caller, ServiceContext};
use crate::error::ApiError;
use crate::slow::request_trace;
use crate::transport::response_budget::{ResponsePermit, SMALL_KEYS_MAX, TINY_LOAD_BYTES_MAX};
use almadia_command::{CompareTarget, DeleteRange, OperationKind, Put, Range, SortTarget, Txn};
use almadia_member::ClientId;
use almadia_member::access::{AuthorizedView, Requirement};
use almadia_store::{RequiredPermission, View};
use bytes::Bytes;
use std::pin::pin;
use tonic::Status;

/// A transaction that exceeds the response budget may still read the whole keyspace this many times.
const ALL_KEYS_TIMES_MAX: u64 = 4;

/// Maximum number of keys that a read may visit without fair queuing, and the queuing cost per key in bytes.
const UNPACED_KEYS_MAX: u64 = 64;
const PACED_KEY_BYTES: u64 = 128;

/// A read reserves memory again if its key count grew by more than this factor while it was queued.
const GROWTH_FACTOR_MAX: u64 = 2;

/// The estimated read cost of a request, including all branches of a transaction.
#[derive(Default)]
pub(crate) struct ReadEstimate {
    /// Upper bound on the number of keys visited or returned.
    keys: u64,
    /// Number of keys in compared ranges, which cost time but no memory.
    compared: u64,
    /// The ranges that may load evicted records.
    loading: Vec<Range>,
}

/// A request that only reads keys.
#[derive(Clone, Copy)]
pub(crate) enum ReadRequest<'a> {
    Range(&'a Range),
    Txn(&'a Txn),
}

impl<'a> From<ReadRequest<'a>> for Requirement<'a> {
    fn from(request: ReadRequest<'a>) -> Self {
        match request {
            ReadRequest::Range(Range { key, range_end, .. }) => {
                RequiredPermission::Read { key, range_end }.into()
            }
            ReadRequest::Txn(txn) => Self::Txn(txn),
        }
    }
}

/// A read that has passed admission control.
pub(crate) struct AdmittedRead {
    pub(crate) view: AuthorizedView,
    /// Upper bound on the number of keys visited or returned.
    pub(crate) keys: u64,
    /// The client that is charged for the read. Not resolved for very small reads.
    pub(crate) client: ClientId,
    pub(crate) memory: Option<ResponsePermit>,
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Admits a large read through the fair queue and reserves memory for its response. After a long wait, the result
    /// contains a newer view.
    pub(crate) async fn admit_read(
        &self,
        caller: &Caller,
        mut view: AuthorizedView,
        request: ReadRequest<'_>,
    ) -> Result<AdmittedRead, Status> {
        let mut reads = ReadEstimate::of_request(self, &view, request)?;
        if reads.is_tiny(&view) {
            self.pacer.note_request(|| self.principal(caller).client);
            return Ok(AdmittedRead {
                view,
                keys: reads.visited(),
                client: ClientId::default(),
                memory: None,
            });
        }
        loop {
            let (keys, revision) = (reads.visited(), view.revision());
            // Boxed, so that the future of every get does not contain this one.
            let waiting =
                Box::pin(self.wait_with_view(caller, view, request.into(), reads.permit(self, caller)));
            let (reserved, current) = waiting.await?;
            let (client, memory) = reserved?;
            view = current;
            if view.revision() != revision {
                reads = ReadEstimate::of_request(self, &view, request)?;
                if reads.visited() > keys.saturating_mul(GROWTH_FACTOR_MAX) {
                    continue;
                }
            }
            return Ok(AdmittedRead {
                view,
                keys,
                client,
                memory,
            });
        }
    }
}

impl ReadEstimate {
    pub(crate) fn of_removal<B: ApiBackend>(shared: &ServiceContext<B>, removal: &DeleteRange) -> Self {
        let mut reads = Self::default();
        reads.add_removal(&shared.backend.unchecked.view(), removal);
        reads
    }

    pub(crate) fn of_put<B: ApiBackend>(shared: &ServiceContext<B>, put: &Put) -> Self {
        let mut reads = Self::default();
        reads.add_put(&shared.backend.unchecked.view(), put);
        reads
    }

    pub(crate) fn of_writing_txn<B: ApiBackend>(
        shared: &ServiceContext<B>,
        txn: &Txn,
    ) -> Result<Self, ApiError> {
        Self::of_txn(shared, &shared.backend.unchecked.view(), txn)
    }

    fn of_request<B: ApiBackend>(
        shared: &ServiceContext<B>,
        view: &View,
        request: ReadRequest<'_>,
    ) -> Result<Self, ApiError> {
        match request {
            ReadRequest::Txn(txn) => Self::of_txn(shared, view, txn),
            ReadRequest::Range(range) => {
                let mut reads = Self::default();
                reads.add(view, range);
                Ok(reads)
            }
        }
    }

    fn visited(&self) -> u64 {
        self.keys.saturating_add(self.compared)
    }

    /// Returns whether the reads are small enough to skip fair queuing and memory reservation.
    fn is_tiny(&self, view: &View) -> bool {
        let loaded = self
            .loading
            .iter()
            .map(|range| view.evicted_bytes(range, TINY_LOAD_BYTES_MAX));
        self.visited() <= UNPACED_KEYS_MAX && loaded.sum::<u64>() <= TINY_LOAD_BYTES_MAX
    }

    /// Estimates a transaction's reads. Rejects one that reads or compares the same keys too many times, because every
    /// member would have to apply it and replay it after a restart.
    fn of_txn<B: ApiBackend>(shared: &ServiceContext<B>, view: &View, txn: &Txn) -> Result<Self, ApiError> {
        let mut reads = Self::default();
        reads.add_txn(view, txn);
        // The total number of keys is computed only for large transactions.
        let keys = reads.visited();
        if keys > shared.budget.keys_max() && keys > ALL_KEYS_TIMES_MAX * view.keys_ever(&[0], &[0]) {
            return Err(ApiError::TooMuchToRead);
        }
        Ok(reads)
    }

    /// Waits in the fair queue and reserves memory if the response is large. Also returns the client that is charged
    /// for the read, which is not resolved for very small reads.
    async fn permit<B: ApiBackend>(
        self,
        shared: &ServiceContext<B>,
        caller: &Caller,
    ) -> Result<(ClientId, Option<ResponsePermit>), Status> {
        let keys = self.keys;
        let paced_client = (self.visited() > UNPACED_KEYS_MAX).then(|| shared.principal(caller).client);
        if let Some(client) = paced_client {
            let turn = shared
                .pacer
                .turn(client, self.visited().saturating_mul(PACED_KEY_BYTES));
            request_trace::queued(pin!(turn)).await;
        } else {
            shared.pacer.note_request(|| shared.principal(caller).client);
        }
        let bytes = self
            .loaded_bytes(shared, paced_client.unwrap_or_default())
            .await?;
        if paced_client.is_none() && bytes <= TINY_LOAD_BYTES_MAX {
            return Ok((ClientId::default(), None));
        }
        let client = paced_client.unwrap_or_else(|| shared.principal(caller).client);
        Ok((client, shared.budget.acquire(client, keys, bytes).await?))
    }

    /// Returns the bytes of evicted records that the reads load.
    async fn loaded_bytes<B: ApiBackend>(
        self,
        shared: &ServiceContext<B>,
        client: ClientId,
    ) -> Result<u64, Status> {
        if self.loading.is_empty() {
            return Ok(0);
        }
        let (member, ranges) = (shared.backend.unchecked.clone(), self.loading);
        let bytes_max = shared.budget.load_bytes_max();
        let measure = move || {
            let view = member.view();
            ranges
                .iter()
                .map(|range| view.evicted_bytes(range, bytes_max))
                .sum()
        };
        let bytes: u64 = shared.budget.build_for(client, self.keys, measure).await?;
        if bytes > bytes_max {
            return Err(Status::resource_exhausted(format!(
                "almadia: the response would load more than {bytes_max} bytes from disk; paginate with a limit, split a write or omit prev_kv, or raise --memory-budget-bytes"
            )));
        }
        Ok(bytes)
    }

    /// Reserves response memory for a write before it is proposed, because it cannot wait once it is applied. The
    /// estimate uses the current view, and misses keys written in between.
    pub(crate) async fn permit_for_change<B: ApiBackend>(
        self,
        shared: &ServiceContext<B>,
        caller: &Caller,
    ) -> Result<Option<ResponsePermit>, Status> {
        // An unauthenticated request will be rejected, and must not keep others waiting.
        if self.keys <= SMALL_KEYS_MAX && self.loading.is_empty() || shared.is_unauthenticated(caller) {
            return Ok(None);
        }
        Ok(self.permit(shared, caller).await?.1)
    }

    fn add(&mut self, view: &View, range: &Range) {
        self.keys = self.keys.saturating_add(keys_of(view, range));
        if view.may_load(range.revision) {
            self.loading.push(range.clone());
        }
    }

    fn add_put(&mut self, view: &View, put: &Put) {
        if put.prev_kv {
            self.add(view, &range_of(&put.key, &Bytes::new()));
        }
    }

    /// Adds the cost of a delete, which returns keys only if `prev_kv` is set.
    fn add_removal(&mut self, view: &View, removal: &DeleteRange) {
        if removal.prev_kv {
            self.add(view, &range_of(&removal.key, &removal.range_end));
        }
    }

    fn add_txn(&mut self, view: &View, txn: &Txn) {
        for compare in txn
            .compares
            .iter()
            .filter(|compare| !compare.range_end.is_empty())
        {
            if view.may_load(0) && matches!(compare.target, Some(CompareTarget::Value(_))) {
                self.add(view, &range_of(&compare.key, &compare.range_end));
            } else {
                self.compared += view.keys_ever(&compare.key, &compare.range_end);
            }
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.kind {
                Some(OperationKind::Range(range)) => self.add(view, range),
                Some(OperationKind::DeleteRange(removal)) => self.add_removal(view, removal),
                Some(OperationKind::Txn(nested)) => self.add_txn(view, nested),
                Some(OperationKind::Put(put)) => self.add_put(view, put),
                None => {}
            }
        }
    }
}

/// Returns an upper bound on the keys that a read visits or returns, without scanning them. Deleted keys are included,
/// because they exist at older revisions.
fn keys_of(view: &View, range: &Range) -> u64 {
    // Sorting by anything but the key visits all of them, whatever the limit.
    let is_by_key = range.sort_target == SortTarget::Key as i32;
    let limit = u64::try_from(range.limit)
        .ok()
        .filter(|limit| *limit > 0 && is_by_key);
    // Counting at the current revision visits no keys.
    if range.range_end.is_empty() || range.count_only && range.revision <= 0 {
        return 1;
    }
    let keys = view.keys_ever(&range.key, &range.range_end);
    limit.map_or(keys, |limit| keys.min(limit))
}

fn range_of(key: &Bytes, range_end: &Bytes) -> Range {
    Range {
        key: key.clone(),
        range_end: range_end.clone(),
        ..Range::default()
    }
}
