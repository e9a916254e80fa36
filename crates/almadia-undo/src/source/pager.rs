//! Reads a key range from the cluster in pages of bounded size.

use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::key_range::KeyRange;
use almadia_proto::etcdserverpb::RangeRequest;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::internal::ServerError;
use almadia_proto::mvccpb::KeyValue;

/// Target page size. Requests can only limit the key count, which is derived from the previous page's largest pair.
const PAGE_BYTES: usize = 4 << 20;
const FIRST_PAGE_KEYS: usize = 16;
const PAGE_KEYS_MAX: usize = 1024;

/// A paginated reader for a key range.
pub(crate) struct RangePager<'a> {
    cluster: &'a Cluster,
    /// The request for the next page; `None` after the last one.
    request: Option<RangeRequest>,
    page: std::vec::IntoIter<KeyValue>,
}

impl<'a> RangePager<'a> {
    /// Reads the range as it was at `revision`; 0 reads each page at the current revision.
    pub fn new(cluster: &'a Cluster, range: &KeyRange, revision: i64, keys_only: bool) -> Self {
        let request = RangeRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            limit: FIRST_PAGE_KEYS as i64,
            revision,
            keys_only,
            ..RangeRequest::default()
        };
        Self {
            cluster,
            request: Some(request),
            page: Vec::new().into_iter(),
        }
    }

    /// The next key. After an error, the next call repeats the request.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, CommandError> {
        if let Some(pair) = self.page.next() {
            return Ok(Some(pair));
        }
        let Some(request) = &mut self.request else {
            return Ok(None);
        };
        let asked = self
            .cluster
            .ask(RetryPolicy::Freely, request.clone(), KvClient::range);
        let response = asked.await?.into_inner();
        match response.kvs.last().filter(|_| response.more) {
            Some(last) => {
                let sizes = response.kvs.iter().map(|pair| pair.key.len() + pair.value.len());
                let fitting = PAGE_BYTES / sizes.fold(1, usize::max);
                request.limit = fitting.clamp(1, PAGE_KEYS_MAX) as i64;
                request.key = [&last.key[..], &[0]].concat().into();
            }
            None => self.request = None,
        }
        self.page = response.kvs.into_iter();
        Ok(self.page.next())
    }

    /// Like [`Self::next`], but continues at the current revision if the requested one is compacted.
    pub async fn next_or_newer(&mut self) -> Result<Option<KeyValue>, CommandError> {
        match (self.next().await, &mut self.request) {
            (Err(error), Some(request)) if is_compacted(&error) => {
                request.revision = 0;
                self.next().await
            }
            (outcome, _) => outcome,
        }
    }
}

/// Whether the cluster rejected a request with the given error.
pub(crate) fn is_rejected(error: &CommandError, with: ServerError) -> bool {
    matches!(error, CommandError::Refused { message, .. } if with.matches(message))
}

/// Whether the cluster no longer has the requested revision.
pub(crate) fn is_compacted(error: &CommandError) -> bool {
    is_rejected(error, ServerError::Compacted)
}
