//! Records read and write latency in histograms with sub-millisecond buckets.
//!
//! The smallest bucket of etcd's call histograms is 5 ms.

use almadia_metrics::{Family, Histogram, metrics};
use std::time::Duration;

metrics! {
    /// Read and write latency histograms. Clones share state.
    #[derive(Clone, Debug)]
    pub(crate) struct LatencyHistograms {
        took: Family<Histogram> = Family::new(&["kind"], buckets).showing(&["read", "write"])
            => "almadia_request_seconds", "Latency of reads (Range) and writes (Put, DeleteRange, Txn) until the response is ready to send, with finer buckets than grpc_server_handling_seconds.";
    }
}

/// Returns a histogram with buckets from 25 µs to about 13 s.
fn buckets() -> Histogram {
    Histogram::doubling(Duration::from_micros(25), 20)
}

/// A snapshot of a histogram's cumulative counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct BucketCounts {
    /// Upper bound in seconds and cumulative count of each bucket.
    pub(crate) up_to: Vec<(f64, u64)>,
    pub(crate) count: u64,
}

impl LatencyHistograms {
    /// Returns the histogram for a method's calls, if they are reads or writes.
    pub(super) fn of(&self, path: &str) -> Option<Histogram> {
        let kind = match path {
            "/etcdserverpb.KV/Range" => "read",
            "/etcdserverpb.KV/Put" | "/etcdserverpb.KV/DeleteRange" | "/etcdserverpb.KV/Txn" => "write",
            _ => return None,
        };
        Some(self.took.with(&[kind]))
    }

    /// Returns snapshots of the read and write histograms.
    pub(crate) fn read(&self) -> [BucketCounts; 2] {
        ["read", "write"].map(|kind| BucketCounts::of(&self.took.with(&[kind])))
    }
}

impl BucketCounts {
    fn of(histogram: &Histogram) -> Self {
        let counted = histogram.read();
        let mut cumulated = 0;
        let up_to = counted.buckets.iter().map(|(bound, count)| {
            cumulated += count;
            (*bound, cumulated)
        });
        Self {
            up_to: up_to.collect(),
            count: counted.count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_and_writes_are_timed_separately() {
        let latency = LatencyHistograms::default();
        for (path, us) in [
            ("/etcdserverpb.KV/Range", 30),
            ("/etcdserverpb.KV/Put", 2_000),
            ("/etcdserverpb.KV/Txn", 60_000_000),
        ] {
            latency.of(path).unwrap().note(Duration::from_micros(us));
        }
        assert!(latency.of("/etcdserverpb.Lease/LeaseGrant").is_none());
        let [reads, writes] = latency.read();
        assert_eq!((reads.count, reads.up_to[0].1, reads.up_to[1].1), (1, 0, 1));
        assert_eq!((writes.count, writes.up_to[19].1), (2, 1));
        assert!(writes.up_to[19].0 > 13.0);
    }
}
