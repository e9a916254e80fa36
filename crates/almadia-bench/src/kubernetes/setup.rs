//! Preloads, lists and counts the objects with the ordinary client.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use almadia_client::cluster::{Cluster, RetryPolicy};
use almadia_client::error::CommandError;
use almadia_client::foreground::Foreground;
use almadia_client::output::tell;
use almadia_proto::etcdserverpb::kv_client::KvClient;
use almadia_proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, request_op,
};

use super::KubernetesArguments;
use super::objects::{PREFIX, PREFIX_END, Resource, RevisionCache, fill_value};
use crate::target::TargetCluster;
use crate::workload::values::SplitMix64;

const PRELOAD_THREADS: usize = 9;
/// Number of objects checked per preload request. If any is missing, the whole chunk is rewritten.
const CHUNK_OBJECTS: u64 = 12_800;
/// Number of chunks between preload progress reports.
const PROGRESS_CHUNKS: usize = 80;
/// The default of `--max-txn-ops`.
const TXN_PUTS_MAX: usize = 128;
/// Maximum size of a preload transaction, well below the default of `--max-request-bytes`.
const TXN_BYTES_MAX: usize = 512 << 10;
/// The page size of kube-apiserver's watch cache.
const PAGE_OBJECTS_MAX: u64 = 10_000;
/// Maximum size of a list page, which bounds the load generator's memory.
const PAGE_BYTES_MAX: u64 = 8 << 20;
/// Timeout for a setup request, including retries. Exceeding it aborts the benchmark.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The gRPC code with which an overloaded member rejects a request.
const RESOURCE_EXHAUSTED: i32 = 8;

/// The result of listing all objects.
pub struct ListResult {
    pub revision: u64,
    pub objects_count: u64,
    /// The size of all keys and values.
    pub bytes: u64,
    pub cache: RevisionCache,
    pub elapsed: Duration,
}

/// Writes the objects that are missing or have a different size. Never deletes objects.
pub fn preload(target: &TargetCluster, arguments: &KubernetesArguments) -> Result<(), CommandError> {
    let mut chunks = Vec::new();
    for resource in Resource::PRELOADED {
        let count = resource.count(arguments);
        let starts = (0..count).step_by(CHUNK_OBJECTS as usize);
        chunks.extend(starts.map(|start| (resource, start..count.min(start + CHUNK_OBJECTS))));
    }
    let (began, next) = (Instant::now(), AtomicUsize::new(0));
    let written = in_parallel(target, PRELOAD_THREADS, |client| {
        let mut written_count = 0;
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some((resource, numbers)) = chunks.get(at) else {
                return Ok(written_count);
            };
            if at > 0 && at.is_multiple_of(PROGRESS_CHUNKS) {
                tell(format_args!("preload: {} %", at * 100 / chunks.len()));
            }
            written_count += client
                .preload(arguments, *resource, numbers.clone())
                .inspect_err(|_| next.store(chunks.len(), Ordering::Relaxed))?;
        }
    })?;
    let written_count: u64 = written.iter().sum();
    tell(format_args!(
        "preload: wrote {written_count} objects in {:.1?}",
        began.elapsed()
    ));
    Ok(())
}

/// Lists all objects at `revision` once for each API server, and returns the slowest listing.
pub fn list(
    target: &TargetCluster,
    arguments: &KubernetesArguments,
    revision: u64,
) -> Result<ListResult, CommandError> {
    let listings = in_parallel(target, arguments.api_servers.into(), |client| {
        client.list(arguments, revision)
    })?;
    let first = &listings[0];
    let differs = |other: &ListResult| {
        (other.objects_count, other.bytes) != (first.objects_count, first.bytes) || other.cache != first.cache
    };
    if listings.iter().any(differs) {
        return Err(CommandError::failed(format!(
            "the API servers listed different objects at revision {revision}"
        )));
    }
    let slowest = listings.into_iter().max_by_key(|listing| listing.elapsed);
    Ok(slowest.expect("there is an API server"))
}

/// Counts the objects at `revision`.
pub fn count(target: &TargetCluster, revision: u64) -> Result<u64, CommandError> {
    let request = RangeRequest {
        count_only: true,
        ..all_objects(revision)
    };
    Ok(BlockingClient::new(target, 0)?
        .range(&request)?
        .count
        .unsigned_abs())
}

fn all_objects(revision: u64) -> RangeRequest {
    RangeRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        revision: revision.cast_signed(),
        ..RangeRequest::default()
    }
}

/// Runs `work` on threads whose clients are spread over the endpoints.
fn in_parallel<T: Send>(
    target: &TargetCluster,
    threads_count: usize,
    work: impl Fn(&BlockingClient) -> Result<T, CommandError> + Sync,
) -> Result<Vec<T>, CommandError> {
    let work = &work;
    std::thread::scope(|scope| {
        let spawn = |at| scope.spawn(move || work(&BlockingClient::new(target, at)?));
        let threads: Vec<_> = (0..threads_count).map(spawn).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("the work does not panic"))
            .collect()
    })
}

struct BlockingClient {
    cluster: Cluster,
    foreground: Foreground,
}

impl BlockingClient {
    fn new(target: &TargetCluster, first_endpoint: usize) -> Result<Self, CommandError> {
        let mut addresses = target.addresses.clone();
        addresses.rotate_left(first_endpoint % target.addresses.len());
        Ok(Self {
            cluster: target
                .client()
                .at(addresses)
                .with_attempt_max(REQUEST_TIMEOUT / 2, REQUEST_TIMEOUT),
            foreground: Foreground::new()?,
        })
    }

    /// Returns the number of written objects.
    fn preload(
        &self,
        arguments: &KubernetesArguments,
        resource: Resource,
        mut numbers: Range<u64>,
    ) -> Result<u64, CommandError> {
        let (count, value_bytes) = (numbers.end - numbers.start, resource.value_bytes(arguments));
        let found = self.range(&RangeRequest {
            key: resource.key(numbers.start).into(),
            range_end: resource.key(numbers.end).into(),
            limit: 1,
            ..RangeRequest::default()
        })?;
        if found.count.unsigned_abs() == count && found.kvs.iter().all(|pair| pair.value.len() == value_bytes)
        {
            return Ok(0);
        }
        let mut random = SplitMix64(SplitMix64(numbers.start + resource as u64).next());
        let mut put = |number| {
            let mut value = vec![0; value_bytes];
            fill_value(&mut value, 0, arguments.compressible, &mut random);
            let put = PutRequest {
                key: resource.key(number).into(),
                value: value.into(),
                ..PutRequest::default()
            };
            RequestOp {
                request: Some(request_op::Request::RequestPut(put)),
            }
        };
        while !numbers.is_empty() {
            let batch = numbers
                .by_ref()
                .take(TXN_PUTS_MAX.min(TXN_BYTES_MAX / value_bytes));
            let txn = TxnRequest {
                success: batch.map(&mut put).collect(),
                ..TxnRequest::default()
            };
            self.retry(|| self.cluster.ask(RetryPolicy::Freely, txn.clone(), KvClient::txn))?;
        }
        Ok(count)
    }

    fn list(&self, arguments: &KubernetesArguments, revision: u64) -> Result<ListResult, CommandError> {
        let began = Instant::now();
        let limit = PAGE_OBJECTS_MAX.min(PAGE_BYTES_MAX / arguments.pod_bytes.max(arguments.object_bytes));
        let mut request = RangeRequest {
            limit: limit.cast_signed(),
            ..all_objects(revision)
        };
        let (mut objects_count, mut bytes, mut cache) = (0, 0, RevisionCache::new(arguments));
        loop {
            let page = self.range(&request)?;
            for pair in &page.kvs {
                objects_count += 1;
                bytes += (pair.key.len() + pair.value.len()) as u64;
                for resource in [Resource::NodeLease, Resource::Pod] {
                    if let Some(number) = resource.number_of(&pair.key) {
                        cache.set(resource, number, pair.mod_revision.unsigned_abs());
                    }
                }
            }
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                return Ok(ListResult {
                    revision,
                    objects_count,
                    bytes,
                    cache,
                    elapsed: began.elapsed(),
                });
            };
            request.key = [&last.key[..], &[0]].concat().into();
        }
    }

    fn range(&self, request: &RangeRequest) -> Result<RangeResponse, CommandError> {
        let response = self.retry(|| {
            self.cluster
                .ask(RetryPolicy::Freely, request.clone(), KvClient::range)
        })?;
        Ok(response.into_inner())
    }

    /// Retries a call while the member is overloaded. `Cluster` itself retries while the member is unavailable.
    fn retry<T, F: Future<Output = Result<T, CommandError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, CommandError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            match self.foreground.block_on(call()) {
                Err(CommandError::Refused { code, .. })
                    if code as i32 == RESOURCE_EXHAUSTED && Instant::now() < deadline =>
                {
                    std::thread::sleep(RETRY_PAUSE);
                }
                outcome => return outcome,
            }
        }
    }
}
