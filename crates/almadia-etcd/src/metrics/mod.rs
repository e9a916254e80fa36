//! Counts what happens at this edge, under etcd's names where etcd has one.
//!
//! Each group declares its metrics beside the code that counts them. `http/metrics.rs` writes them all at a scrape.

mod bounds;
mod calls;
#[cfg(test)]
mod cost;
mod latency;
mod probes;
mod requests;
mod slow;
mod versions;

pub(crate) use bounds::Bounds;
pub(crate) use calls::Method;
pub(crate) use latency::Spread;
pub(crate) use slow::SlowCounters;

use almadia_metrics::{Counter, MetricsWriter, Source, metrics};
use calls::Calls;
use probes::Probes;
use std::fmt;
use std::sync::Arc;
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use versions::Versions;

/// Metrics of what is below and beside the edge.
#[derive(Clone, Default)]
pub struct Sources(pub Vec<Arc<dyn Source>>);

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} sources", self.0.len())
    }
}

metrics! {
    /// Everything that is counted at this edge.
    pub(crate) struct Metrics {
        calls: Calls;
        versions: Versions;
        pub(crate) bounds: Bounds;
        pub(crate) probes: Probes;
        pub(crate) slow: SlowCounters;
        pub(crate) renewed: Counter
            => "etcd_debugging_lease_renewed_total", "Total number of lease renewals requested through this member.";
        pub(crate) events: Counter
            => "etcd_debugging_mvcc_events_total", "Total number of events sent by this member.";
    }
}

impl Metrics {
    /// Counts the begin of a call of the method with this path. Paths that are no method leave no trace: they come from
    /// outside and have no end.
    pub(crate) fn begin(&self, path: &str) -> Option<&Method> {
        let method = self.calls.find(path)?;
        method.begin();
        Some(method)
    }

    /// The method with this path.
    pub(crate) fn method(&self, path: &str) -> Option<&Method> {
        self.calls.find(path)
    }

    /// Successful and failed calls of the method with this path.
    pub(crate) fn handled(&self, path: &str) -> (u64, u64) {
        self.calls.find(path).map_or((0, 0), Method::handled)
    }

    /// The durations of reads and of writes.
    pub(crate) fn latency(&self) -> [Spread; 2] {
        self.calls.latency()
    }

    /// Counts a call by the API version of its client.
    ///
    /// # Errors
    /// etcd's, for one that is no text.
    pub(crate) fn note_version(&self, headers: &HeaderMap, is_stream: bool) -> Result<(), Status> {
        self.versions.note(headers, is_stream).map_err(Status::from)
    }

    /// Writes everything that is counted at this edge.
    pub(crate) fn write_edge(&self, writer: &mut MetricsWriter) {
        self.write(writer, &[]);
        self.calls.write(writer);
        self.versions.write(writer);
        self.bounds.write(writer, &[]);
        self.probes.write(writer, &[]);
        self.slow.write(writer, &[]);
    }
}
