//! Defines the API layer's settings, whose defaults match etcd's.

use crate::auth::AuthConfig;
use crate::backend::FaultSwitch;
use crate::compactor::AutoCompaction;
use crate::limits::Limits;
use crate::metrics::Sources;
use std::sync::Arc;
use std::time::Duration;

/// Allowance for gRPC overhead on top of the maximum request size, as in etcd.
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// Settings of the API layer. None of them changes the semantics of a request.
#[derive(Clone, Debug)]
pub struct Config {
    /// The reported server version. Kubernetes uses it to detect features, so it is the etcd release that Almadia is
    /// compatible with.
    pub version: String,
    /// The storage version, as reported by etcd 3.6 and later.
    pub storage_version: String,
    /// Maximum size of a request when encoded as a log entry (`--max-request-bytes`).
    pub request_bytes_max: usize,
    /// Maximum number of compares or operations in each list of a transaction (`--max-txn-ops`).
    pub txn_operations_max: usize,
    /// Time after which a request fails with "request timed out" and an unknown outcome. Must equal the member's
    /// request timeout. Does not apply while a physical compaction waits for space.
    pub request_timeout: Duration,
    /// Minimum lease TTL in seconds; shorter TTLs are raised to it. etcd uses 1.5 election timeouts, rounded up.
    pub lease_ttl_min: i64,
    /// Interval between progress notifications on an idle watch (`--watch-progress-notify-interval`), with up to 10%
    /// jitter per stream.
    pub progress_interval: Duration,
    /// Time without a leader after which streams that require one are closed.
    pub leaderless_max: Duration,
    /// The storage quota reported by `Status`; 0 means unlimited.
    pub quota_bytes: i64,
    /// Whether the JSON gateway is enabled (`--enable-grpc-gateway`).
    pub json_gateway: bool,
    /// Whether the web console is served at `/` (`--enable-console`).
    pub console: bool,
    /// Origins allowed to make cross-origin requests; `*` allows all (`--cors`).
    pub cors: Vec<String>,
    /// Host names accepted in HTTP requests; empty or `*` allows all (`--host-whitelist`).
    pub host_whitelist: Vec<String>,
    /// Tokens, password hashing and login limits.
    pub auth: AuthConfig,
    /// Automatic compaction of the history.
    pub auto_compaction: AutoCompaction,
    /// Limits on the resources that clients can consume.
    pub limits: Limits,
    /// Idle time after which a connection is pinged (`--grpc-keepalive-interval`).
    pub keepalive_interval: Duration,
    /// A connection that does not answer a ping within this time is closed (`--grpc-keepalive-timeout`).
    pub keepalive_timeout: Duration,
    /// The fault injector. Without one, fault requests are rejected (`--enable-fault-injection`).
    pub faults: Option<Arc<dyn FaultSwitch>>,
    /// Slower requests are logged with a time breakdown (`--slow-request-threshold`); `None` disables the log.
    pub slow_request_threshold: Option<Duration>,
    /// Metric sources in addition to the API layer and the member.
    pub sources: Sources,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            version: almadia_proto::API_VERSION.to_owned(),
            storage_version: "3.7.0".to_owned(),
            request_bytes_max: 1536 * 1024,
            txn_operations_max: 128,
            // etcd: 5 s and twice its default election timeout.
            request_timeout: Duration::from_secs(7),
            lease_ttl_min: 2,
            progress_interval: Duration::from_secs(10 * 60),
            // etcd: 3 times its default election timeout.
            leaderless_max: Duration::from_secs(3),
            quota_bytes: 0,
            json_gateway: true,
            console: true,
            cors: vec!["*".to_owned()],
            host_whitelist: vec!["*".to_owned()],
            auth: AuthConfig::default(),
            auto_compaction: AutoCompaction::default(),
            limits: Limits::default(),
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            faults: None,
            slow_request_threshold: Some(Duration::from_millis(100)),
            sources: Sources::default(),
        }
    }
}

impl Config {
    /// Returns the maximum gRPC message size. Larger requests are rejected before they are read.
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max.saturating_add(GRPC_OVERHEAD_BYTES)
    }
}
