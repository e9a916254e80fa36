//! Reads a key range from the cluster in pages of bounded cost.
//!
//! For each page, etcd counts all remaining keys of the requested range while it blocks writes. Where many remain, the
//! requests therefore end with a prefix of the last key, which is shortened whenever its keys are exhausted.

use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{RangeRequest, RangeResponse};
use almadia_proto::internal::ServerError;
use almadia_proto::mvccpb::KeyValue;
use bytes::Bytes;

use crate::cluster::{Cluster, RetryPolicy};
use crate::error::CommandError;
use crate::etcd_history::budget::is_etcd;
use crate::key_range::{KeyRange, prefix_end};

/// Target page size. Requests can only limit the key count, which is derived from the previous page's largest pair.
const PAGE_BYTES: usize = 4 << 20;
const FIRST_PAGE_KEYS: usize = 16;
const PAGE_KEYS_MAX: usize = 1024;
/// etcd has no memory limit, the next values may be much larger, and before 3.7 it loads them even to list keys.
const ETCD_PAGE_KEYS_MAX: usize = 100;
/// Number of remaining keys beyond which the requests to etcd are narrowed.
const COUNTED_KEYS_MAX: i64 = 4096;

/// A paginated reader for a key range.
pub struct RangePager<'a> {
    cluster: &'a Cluster,
    /// The request for the next page; `None` after the last one.
    request: Option<RangeRequest>,
    range: KeyRange,
    /// The prefix at whose end the requests end, or empty.
    window: Bytes,
    /// Unknown until the range turns out to be large.
    is_etcd: Option<bool>,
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
            range: range.clone(),
            window: Bytes::new(),
            is_etcd: None,
            page: Vec::new().into_iter(),
        }
    }

    /// The next key. After an error, the next call repeats the request.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, CommandError> {
        while self.page.len() == 0
            && let Some(request) = self.request.clone()
        {
            let asked = self.cluster.ask(RetryPolicy::Freely, request, KvClient::range);
            let response = asked.await?.into_inner();
            if self.is_etcd.is_none() && response.count > PAGE_KEYS_MAX as i64 {
                self.is_etcd = Some(is_etcd(self.cluster).await?);
            }
            self.request = self.request_after(&response);
            self.page = response.kvs.into_iter();
        }
        Ok(self.page.next())
    }

    /// Like [`Self::next`], but continues at the current revision if the requested one is compacted.
    pub async fn next_or_newer(&mut self) -> Result<Option<KeyValue>, CommandError> {
        match (self.next().await, &mut self.request) {
            (Err(CommandError::Refused { message, .. }), Some(request))
                if ServerError::Compacted.matches(&message) =>
            {
                request.revision = 0;
                self.next().await
            }
            (outcome, _) => outcome,
        }
    }

    /// The next keys, which are empty only at the end.
    pub(crate) async fn next_page(&mut self) -> Result<Vec<KeyValue>, CommandError> {
        Ok(self.next().await?.into_iter().chain(&mut self.page).collect())
    }

    fn request_after(&mut self, response: &RangeResponse) -> Option<RangeRequest> {
        let (mut request, may_be_etcd) = (self.request.take()?, self.is_etcd != Some(false));
        if let Some(largest) = response
            .kvs
            .iter()
            .map(|pair| pair.key.len() + pair.value.len())
            .max()
        {
            let keys_max = if may_be_etcd {
                ETCD_PAGE_KEYS_MAX
            } else {
                PAGE_KEYS_MAX
            };
            request.limit = (PAGE_BYTES / largest.max(1)).clamp(1, keys_max) as i64;
        }
        match response.kvs.last().filter(|_| response.more) {
            Some(last) => {
                if may_be_etcd && response.count > COUNTED_KEYS_MAX {
                    let middle = &response.kvs[(response.kvs.len() - 1) / 2].key;
                    let shared = middle
                        .iter()
                        .zip(&last.key)
                        .take_while(|(one, other)| one == other);
                    self.window = Bytes::copy_from_slice(&last.key[..shared.count()]);
                }
                request.key = [&last.key[..], &[0]].concat().into();
            }
            None if request.range_end == self.range.end => return None,
            None => {
                // The end is shorter than the window if that ends with 0xff.
                self.window.truncate(request.range_end.len() - 1);
                request.key = request.range_end;
            }
        }
        let end = Some(prefix_end(&self.window))
            .filter(|end| *end > request.key && range_contains(&self.range, end));
        request.range_end = end.unwrap_or_else(|| self.range.end.clone());
        Some(request)
    }
}

/// Whether the range includes the key.
pub fn range_contains(range: &KeyRange, key: &[u8]) -> bool {
    match &range.end[..] {
        [] => key == range.key,
        [0] => key >= &range.key[..],
        end => key >= &range.key[..] && key < end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::global::GlobalOptions;
    use crate::key_range::prefix_range;
    use crate::tls::TlsArguments;

    /// Pages through sorted keys as etcd serves them. Returns the number of requests and of counted keys.
    fn cost(keys: &[Bytes], range: &KeyRange) -> (usize, usize) {
        let unused = GlobalOptions::of(
            vec!["127.0.0.1:1".to_owned()],
            std::time::Duration::ZERO,
            TlsArguments::default(),
        );
        let cluster = Cluster::new(&unused).unwrap();
        let (mut pager, mut read, mut cost) =
            (RangePager::new(&cluster, range, 0, false), Vec::new(), (0, 0));
        while let Some(request) = &pager.request {
            let later = &keys[keys.partition_point(|key| *key < request.key)..];
            let count = later.partition_point(|key| request.range_end == "\0" || *key < request.range_end);
            let page = &later[..count.min(request.limit as usize)];
            read.extend(page);
            cost = (cost.0 + 1, cost.1 + count);
            let pair = |key: &Bytes| KeyValue {
                key: key.clone(),
                ..KeyValue::default()
            };
            pager.request = pager.request_after(&RangeResponse {
                kvs: page.iter().map(pair).collect(),
                more: page.len() < count,
                count: count as i64,
                ..RangeResponse::default()
            });
        }
        assert!(
            read.into_iter()
                .eq(keys.iter().filter(|key| range_contains(range, key)))
        );
        cost
    }

    /// Without narrowing, etcd would count each of these keys 500 times.
    #[test]
    fn every_key_is_read_once_and_counted_a_few_times() {
        let layouts: [fn(u32) -> Vec<u8>; 4] = [
            |n| format!("/registry/pods/shop/p{n}").into(),
            |n| {
                format!(
                    "/registry/pods/team-{}/web-{:x}",
                    n % 500,
                    n.wrapping_mul(0x9e37_79b1)
                )
                .into()
            },
            |n| format!("/{:08x}", n.wrapping_mul(0x9e37_79b1)).into(),
            |n| {
                (0..11)
                    .map(|at| [0, b'/', 0xff][(n / 3_u32.pow(at) % 3) as usize])
                    .collect()
            },
        ];
        for layout in layouts {
            let mut keys: Vec<Bytes> = (0..100_000).map(|number| layout(number).into()).collect();
            keys.sort_unstable();
            let part = KeyRange {
                key: keys[123].clone(),
                end: keys[45_678].clone(),
            };
            for range in [prefix_range(b""), prefix_range(b"/"), part] {
                let (requests, counted) = cost(&keys, &range);
                assert!(
                    requests < keys.len() / 40 && counted < keys.len() * 50,
                    "{requests}, {counted}"
                );
            }
        }
    }
}
