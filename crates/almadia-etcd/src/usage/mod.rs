//! Samples requests for `almadia top`, and exports quota metrics.

mod metrics;
mod report;
mod sampler;
#[cfg(test)]
mod tests;

pub(crate) use metrics::{printable, write_quota_metrics};
pub(crate) use report::report;

use almadia_command::{OperationKind, Txn};
use bytes::Bytes;
use sampler::Sampler;
use std::net::SocketAddr;
use tokio::time::Instant;

/// Maximum key length in a sample. Longer keys are truncated.
const KEY_BYTES_MAX: usize = 256;

/// A request of this many bytes is twice as likely to be sampled as an empty one.
const BYTES_PER_WEIGHT: f64 = 1024.0;

/// Samples of recent requests. Each request type has its own sampler, so that one type cannot crowd out the others.
pub(crate) struct RecentRequests {
    started: Instant,
    samplers: [Sampler<Sample>; 3],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    Read,
    WatchEvents,
}

/// The size and the result of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestUsage {
    pub(crate) kind: RequestKind,
    /// The amount to count: 1 for a request, 0 for a subsequent response chunk, or the number of events for a watch.
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    pub(crate) is_rejected: bool,
}

/// A sampled request.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    measures: RequestUsage,
    key: Bytes,
    user: String,
    address: Option<SocketAddr>,
}

impl Sample {
    pub(crate) fn new(measures: RequestUsage, key: &[u8], user: &str, address: Option<SocketAddr>) -> Self {
        Self {
            measures,
            key: Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)]),
            user: user.chars().take(KEY_BYTES_MAX).collect(),
            address: address.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())),
        }
    }
}

impl RecentRequests {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            samplers: Default::default(),
        }
    }

    /// Counts a request. Under load `describe` is called for only a few of them.
    pub(crate) fn note(&self, measures: RequestUsage, describe: impl FnOnce() -> Sample) {
        let weight = measures.count as f64 + measures.bytes as f64 / BYTES_PER_WEIGHT;
        let second = self.started.elapsed().as_secs();
        self.samplers[measures.kind as usize].offer(second, weight, describe);
    }

    /// Returns the `limit` busiest prefixes, keys and clients by each measure; `None` during shutdown.
    pub(crate) async fn top(&self, limit: usize) -> Option<crate::proto::almadia_v1::TopResponse> {
        let (interval_ms, samples) = self.window();
        let mut response = tokio::task::spawn_blocking(move || report(&samples, limit))
            .await
            .ok()?;
        response.interval_ms = interval_ms;
        Some(response)
    }

    /// Returns the window length in milliseconds, and each sample with the number of requests that it represents.
    pub(crate) fn window(&self) -> (u64, Vec<(Sample, f64)>) {
        let elapsed = self.started.elapsed();
        let full_seconds = elapsed.as_secs().min(sampler::SECONDS - 1);
        let interval_ms = (full_seconds * 1000 + u64::from(elapsed.subsec_millis())).max(1000);
        let samples = self
            .samplers
            .iter()
            .flat_map(|sampler| sampler.window(elapsed.as_secs()));
        (interval_ms, samples.collect())
    }
}

/// Returns the key to attribute a transaction to: that of its largest put, else its first delete, read or compare.
pub(crate) fn key_of(txn: &Txn) -> Bytes {
    fn best(txn: &Txn) -> Option<(usize, &Bytes)> {
        let operations = txn.success.iter().chain(&txn.failure);
        let ranked = operations.filter_map(|operation| match operation.kind.as_ref()? {
            OperationKind::Put(put) => Some((3 + put.value.len(), &put.key)),
            OperationKind::DeleteRange(delete) => Some((2, &delete.key)),
            OperationKind::Range(range) => Some((1, &range.key)),
            OperationKind::Txn(nested) => best(nested),
        });
        let compared = txn.compares.first().map(|compare| (0, &compare.key));
        ranked.chain(compared).rev().max_by_key(|(rank, _)| *rank)
    }
    best(txn).map(|(_, key)| key.clone()).unwrap_or_default()
}
