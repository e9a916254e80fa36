//! Settings of the edge. Defaults are etcd's; none changes what a request means.

use crate::auth::AuthConfig;
use crate::backend::FaultSwitch;
use crate::compactor::AutoCompaction;
use crate::limits::Limits;
use crate::metrics::Sources;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that the gRPC layer takes on top of the largest request, as etcd does.
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// Settings of the edge.
#[derive(Clone, Debug)]
pub struct Config {
    /// Answered as the server's version: Kubernetes reads it to learn what the server can do, so it names the etcd
    /// release that Almadia follows.
    pub version: String,
    /// The version of the storage, as etcd 3.6 and later show it.
    pub storage_version: String,
    /// Bytes of one request as it goes into the log, at most (`--max-request-bytes`).
    pub request_bytes_max: usize,
    /// Compares and operations in one transaction at most, counted per list (`--max-txn-ops`).
    pub txn_operations_max: usize,
    /// A request that is not decided within this time is answered with "request timed out": its outcome is unknown.
    /// Must be the member's request timeout. Does not apply while a physical compaction waits for space.
    pub request_timeout: Duration,
    /// Seconds that a lease lives at least: a shorter wish is raised to it. etcd's is 1.5 election timeouts, rounded up.
    pub lease_ttl_min: i64,
    /// A watch that asked for progress notifications gets one after this long without events
    /// (`--watch-progress-notify-interval`); each stream's interval varies by up to a tenth.
    pub progress_interval: Duration,
    /// A stream of a client that requires a leader ends when there has been none for this long.
    pub leaderless_max: Duration,
    /// Bytes the store may use, as shown in a status; 0 is no bound.
    pub quota_bytes: i64,
    /// Whether there is a JSON gateway (`--enable-grpc-gateway`).
    pub json_gateway: bool,
    /// Whether there is a console at `/` (`--enable-console`).
    pub console: bool,
    /// Origins of pages that may use HTTP here, as browsers send them; `*` is any (`--cors`).
    pub cors: Vec<String>,
    /// Names under which HTTP may be asked here; empty or `*` is any (`--host-whitelist`).
    pub host_whitelist: Vec<String>,
    /// Tokens, password hashing and login limits.
    pub auth: AuthConfig,
    /// Automatic compaction of the history.
    pub auto_compaction: AutoCompaction,
    /// Bounds on what clients can make the member hold.
    pub limits: Limits,
    /// A connection that is silent for this long is asked whether it is still there (`--grpc-keepalive-interval`).
    pub keepalive_interval: Duration,
    /// A connection that does not answer a ping within this time is closed (`--grpc-keepalive-timeout`).
    pub keepalive_timeout: Duration,
    /// The switch for exercises; without one they are refused (`--enable-fault-injection`).
    pub faults: Option<Arc<dyn FaultSwitch>>,
    /// A request that takes longer is logged with where its time went (`--slow-request-threshold`); `None` logs none.
    pub slow_request_threshold: Option<Duration>,
    /// More metrics, beside those of the edge and the member.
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
    /// Bytes of one gRPC message at most; beyond, the request is refused before it is read.
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max.saturating_add(GRPC_OVERHEAD_BYTES)
    }
}
