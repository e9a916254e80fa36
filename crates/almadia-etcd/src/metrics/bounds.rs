//! Tracks usage and rejections for the API layer's limits.

use crate::transport::activity::CloseReason;
use almadia_metrics::{Counter, Family, Gauge, metrics};

/// The reason labels of `connections_ended`, in [`CloseReason`] order.
const ENDINGS: [&str; 6] = [
    "cancelled",
    "evicted",
    "slow_headers",
    "idle",
    "untaken",
    "ping_timeout",
];

metrics! {
    /// Usage and rejection metrics for resource limits. Clones share state.
    #[derive(Clone, Debug)]
    pub(crate) struct LimitMetrics {
        pub(crate) connections: Gauge
            => "almadia_client_connections", "Number of open client connections.";
        pub(crate) connections_opened: Counter
            => "almadia_client_connections_total", "Total number of accepted client connections.";
        pub(crate) connections_refused: Counter
            => "almadia_client_connections_refused_total", "Total number of client connections rejected because --max-client-connections was reached.";
        connections_ended: Family<Counter> = Family::new(&["reason"], Counter::default).showing(&ENDINGS)
            => "almadia_client_connections_ended_total", "Total number of client connections closed by this member, by reason.";
        pub(crate) requests_refused: Counter
            => "almadia_client_requests_refused_total", "Total number of requests rejected because too many client requests and streams were in flight.";
        pub(crate) watches: Gauge
            => "etcd_debugging_mvcc_watcher_total", "Total number of watchers.";
        pub(crate) watches_refused: Counter
            => "almadia_watches_refused_total", "Total number of watches rejected because --max-watches or --max-watches-per-stream was reached.";
        pub(crate) history_streams: Gauge
            => "almadia_history_streams", "Number of open History streams, including those of continuous backups.";
        pub(crate) history_streams_refused: Counter
            => "almadia_history_streams_refused_total", "Total number of History streams rejected because too many were open.";
        pub(crate) leases_refused: Counter
            => "almadia_leases_refused_total", "Total number of lease grants rejected because --max-leases was reached.";
        pub(crate) logins_refused: Counter
            => "almadia_logins_refused_total", "Total number of logins rejected because --max-failed-logins was reached.";
        pub(crate) messages_refused: Counter
            => "almadia_unfinished_messages_refused_total", "Total number of requests rejected because partially received requests exceeded --max-unfinished-bytes.";
        pub(crate) messages_late: Counter
            => "almadia_late_messages_total", "Total number of requests rejected because their body did not arrive within --client-body-timeout.";
        pub(crate) answers_large: Gauge
            => "almadia_large_answers", "Number of large responses in flight.";
        pub(crate) answers_waiting: Gauge
            => "almadia_large_answers_waiting", "Number of large responses waiting for memory.";
        pub(crate) answers_refused: Counter
            => "almadia_large_answers_refused_total", "Total number of requests rejected because too many large responses were waiting for memory.";
        pub(crate) passwords: Gauge
            => "almadia_passwords_under_way", "Number of password hash and verify operations that are running or queued.";
        pub(crate) passwords_refused: Counter
            => "almadia_passwords_refused_total", "Total number of password hash and verify operations rejected because the queue was full.";
    }
}

impl LimitMetrics {
    /// Counts a connection that the server closes.
    pub(crate) fn note_ended(&self, why: CloseReason) {
        self.connections_ended.with(&[ENDINGS[why as usize]]).inc();
    }
}
