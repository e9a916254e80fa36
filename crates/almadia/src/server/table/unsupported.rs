//! Lists the etcd settings that Almadia ignores or rejects, each with the reason.

use super::{EnvPrefix, Setting, SettingSupport, ValueKind};

const NO_DISCOVERY: &str = "the discovery service is not supported; use --initial-cluster or --discovery-srv";
const OTHER_STORE: &str = "specific to etcd's storage engine";
const LOG_FILES: &str = "use logrotate, which can rename the log file or copy and truncate it";
const GONE: &str = "obsolete since etcd 2";
const NOT_YET: &str = "not supported";
const ALWAYS: &str = "always enabled";
const NO_V2: &str = "the v2 API is not supported";
const COMPARED: &str =
    "members compare hashes at every compaction, and every block is verified when it is read";

const fn ignored(name: &'static str, reason: &'static str) -> Setting {
    Setting {
        name,
        value: ValueKind::Text("VALUE"),
        treatment: SettingSupport::Ignored(reason),
        prefix: EnvPrefix::Etcd,
        help: "",
        default: "",
    }
}

const fn ignored_switch(name: &'static str, reason: &'static str) -> Setting {
    Setting {
        name,
        value: ValueKind::Switch,
        treatment: SettingSupport::Ignored(reason),
        prefix: EnvPrefix::Etcd,
        help: "",
        default: "",
    }
}

const fn refused(name: &'static str, reason: &'static str) -> Setting {
    Setting {
        name,
        value: ValueKind::Text("VALUE"),
        treatment: SettingSupport::Refused(reason),
        prefix: EnvPrefix::Etcd,
        help: "",
        default: "",
    }
}

/// The unsupported settings, in the order of `etcd --help`.
pub const SETTINGS: &[Setting] = &[
    // Member.
    ignored("snapshot-count", "the Raft log is purged after each checkpoint"),
    ignored_switch(
        "initial-election-tick-advance",
        "elections are not driven by ticks",
    ),
    ignored("max-snapshots", OTHER_STORE),
    ignored("max-wals", "WAL files are recycled automatically"),
    ignored_switch("memory-mlock", OTHER_STORE),
    ignored("backend-bbolt-freelist-type", OTHER_STORE),
    ignored("backend-batch-interval", OTHER_STORE),
    ignored("backend-batch-limit", OTHER_STORE),
    ignored(
        "grpc-keepalive-min-time",
        "keepalive pings from clients are not rate-limited",
    ),
    ignored_switch("socket-reuse-port", NOT_YET),
    ignored_switch("socket-reuse-address", ALWAYS),
    ignored("raft-read-timeout", "failed peers are detected by heartbeats"),
    ignored("raft-write-timeout", "failed peers are detected by heartbeats"),
    ignored(
        "feature-gates",
        "the gated features are always enabled or do not apply",
    ),
    // Clustering.
    refused("discovery", NO_DISCOVERY),
    refused("discovery-token", NO_DISCOVERY),
    refused("discovery-endpoints", NO_DISCOVERY),
    ignored("discovery-fallback", NO_DISCOVERY),
    ignored("discovery-proxy", NO_DISCOVERY),
    ignored("discovery-dial-timeout", NO_DISCOVERY),
    ignored("discovery-request-timeout", NO_DISCOVERY),
    ignored("discovery-keepalive-time", NO_DISCOVERY),
    ignored("discovery-keepalive-timeout", NO_DISCOVERY),
    ignored_switch("discovery-insecure-transport", NO_DISCOVERY),
    ignored_switch("discovery-insecure-skip-tls-verify", NO_DISCOVERY),
    ignored("discovery-cert", NO_DISCOVERY),
    ignored("discovery-key", NO_DISCOVERY),
    ignored("discovery-cacert", NO_DISCOVERY),
    ignored("discovery-user", NO_DISCOVERY),
    ignored("discovery-password", NO_DISCOVERY),
    ignored_switch("pre-vote", ALWAYS),
    ignored_switch("enable-v2", NO_V2),
    ignored("v2-deprecation", NO_V2),
    ignored("enable-v2v3", NO_V2),
    // Security.
    ignored_switch(
        "skip-client-san-verification",
        "client addresses are never checked against certificates",
    ),
    ignored(
        "client-cert-file",
        "a member never connects to its own client port",
    ),
    ignored(
        "client-key-file",
        "a member never connects to its own client port",
    ),
    // Monitoring.
    ignored_switch(
        "enable-pprof",
        "specific to the Go runtime; use `perf record -g -p PID` instead",
    ),
    ignored("metrics", "all metrics are always exported"),
    ignored_switch("enable-log-rotation", LOG_FILES),
    ignored("log-rotation-config-json", LOG_FILES),
    ignored("log-package-levels", "use --log-level instead"),
    // Removed since etcd 2; later releases still accept them.
    ignored_switch("cluster-active-size", GONE),
    ignored_switch("cluster-remove-delay", GONE),
    ignored_switch("cluster-sync-interval", GONE),
    ignored_switch("config", GONE),
    ignored_switch("force", GONE),
    ignored_switch("max-result-buffer", GONE),
    ignored_switch("max-retry-attempts", GONE),
    ignored_switch("peer-heartbeat-interval", GONE),
    ignored_switch("peer-election-timeout", GONE),
    ignored_switch("retry-interval", GONE),
    ignored_switch("snapshot", GONE),
    ignored_switch("v", GONE),
    ignored_switch("vv", GONE),
    // v2 proxy.
    ignored("proxy", NO_V2),
    ignored("proxy-failure-wait", NO_V2),
    ignored("proxy-refresh-interval", NO_V2),
    ignored("proxy-dial-timeout", NO_V2),
    ignored("proxy-write-timeout", NO_V2),
    ignored("proxy-read-timeout", NO_V2),
    // Features.
    ignored(
        "wait-cluster-ready-timeout",
        "clients are served as soon as there is a leader",
    ),
    ignored_switch("set-member-localaddr", NOT_YET),
    ignored_switch("initial-corrupt-check", COMPARED),
    ignored("corrupt-check-time", COMPARED),
    ignored_switch("compact-hash-check-enabled", COMPARED),
    ignored("compact-hash-check-time", COMPARED),
    ignored("compaction-batch-limit", "compaction is batched automatically"),
    ignored("compaction-sleep-interval", "compaction is batched automatically"),
    ignored(
        "bootstrap-defrag-threshold-megabytes",
        "disk space is reclaimed automatically",
    ),
    ignored(
        "downgrade-check-time",
        "the downgrade status needs no periodic check",
    ),
    ignored(
        "snapshot-catchup-entries",
        "the Raft log is purged after each checkpoint",
    ),
    ignored_switch("enable-lease-checkpoint", "lease TTLs are always checkpointed"),
    ignored_switch(
        "enable-lease-checkpoint-persist",
        "lease TTLs are always checkpointed",
    ),
    ignored_switch("txn-mode-write-with-shared-buffer", OTHER_STORE),
    ignored_switch(
        "stop-grpc-service-on-defrag",
        "defragmentation does not block requests",
    ),
    // Unsafe.
    ignored_switch("unsafe-no-fsync", "every acknowledged write is synced to disk"),
];
