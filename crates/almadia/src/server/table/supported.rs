//! Lists the supported settings, under the headings of `--help` and the flag reference.

use super::EnvPrefix::{Almadia, Etcd};
use super::{EnvPrefix, Setting, SettingSupport, ValueKind};

/// Each heading with its settings.
pub const SECTIONS: &[(&str, &[Setting])] = &[
    ("Member", MEMBER),
    ("Addresses", ADDRESSES),
    ("Bootstrap", BOOTSTRAP),
    ("Self-managed clusters", SELF_MANAGED_CLUSTERS),
    ("Raft and membership", RAFT_AND_MEMBERSHIP),
    ("Witness", WITNESS),
    ("Storage", STORAGE),
    ("Request limits", REQUEST_LIMITS),
    ("Client connections", CLIENT_CONNECTIONS),
    ("HTTP", HTTP),
    ("Authentication", AUTHENTICATION),
    ("Client TLS", CLIENT_TLS),
    ("Peer TLS", PEER_TLS),
    ("TLS for clients and peers", TLS_FOR_CLIENTS_AND_PEERS),
    ("Logging", LOGGING),
    ("Distributed tracing", DISTRIBUTED_TRACING),
    ("Recovery and testing", RECOVERY_AND_TESTING),
];

impl EnvPrefix {
    const fn flag(self, name: &'static str, value_name: &'static str, help: &'static str) -> Setting {
        Setting {
            value: ValueKind::Text(value_name),
            default: "",
            ..self.switch(name, help)
        }
    }

    const fn switch(self, name: &'static str, help: &'static str) -> Setting {
        Setting {
            name,
            value: ValueKind::Switch,
            treatment: SettingSupport::Used,
            prefix: self,
            help,
            default: "false",
        }
    }
}

impl Setting {
    const fn defaults_to(self, default: &'static str) -> Self {
        Self { default, ..self }
    }
}

const MEMBER: &[Setting] = &[
    Etcd.flag(
        "name",
        "NAME",
        "Human-readable name of this member. Must match its entry in --initial-cluster",
    )
    .defaults_to("`default`; with --peer-domain or --peer-pattern, the pod name"),
    Etcd.flag(
        "data-dir",
        "DIR",
        "Path of the data directory. It is created if it does not exist. A directory that etcd or etcdutl \
         wrote is imported at startup",
    )
    .defaults_to("NAME.almadia, or NAME.etcd if that directory has the data"),
    Etcd.flag(
        "wal-dir",
        "DIR",
        "Path of a separate directory for the WAL, usually on its own disk. It applies to a new, restored or imported \
         member, which then refuses to start without that WAL",
    )
    .defaults_to("the directory of the last start, or --data-dir"),
    Etcd.flag(
        "config-file",
        "FILE",
        "Read all settings from this YAML or JSON file, whose keys are the flag names. Other flags and \
         environment variables are then ignored",
    ),
];

const ADDRESSES: &[Setting] = &[
    Etcd.flag(
        "listen-client-urls",
        "URLS",
        "Comma-separated URLs to listen on for client traffic. The schemes are http, https, unix and unixs",
    )
    .defaults_to("http://localhost:2379; with --peer-domain or --peer-pattern, port 2379 on all interfaces"),
    Etcd.flag(
        "advertise-client-urls",
        "URLS",
        "Comma-separated client URLs of this member to publish in the member list",
    )
    .defaults_to("derived from --listen-client-urls"),
    Etcd.flag(
        "listen-peer-urls",
        "URLS",
        "Comma-separated URLs to listen on for traffic from other members",
    )
    .defaults_to(
        "http://localhost:2380; with --peer-domain or --peer-pattern, the peer port on all interfaces",
    ),
    Etcd.flag(
        "initial-advertise-peer-urls",
        "URLS",
        "Comma-separated peer URLs at which other members reach this member. After the first start, change \
         them with `almadia member update`",
    )
    .defaults_to("this member's URLs in --initial-cluster, or else derived from --listen-peer-urls"),
    Etcd.flag(
        "listen-client-http-urls",
        "URLS",
        "Comma-separated URLs to listen on for HTTP client traffic. If set, --listen-client-urls serve \
         only gRPC",
    ),
    Etcd.flag(
        "listen-metrics-urls",
        "URLS",
        "Comma-separated additional URLs that serve only /metrics, /health, /livez and /readyz",
    ),
];

const BOOTSTRAP: &[Setting] = &[
    Etcd.flag(
        "initial-cluster",
        "NAME=URL,...",
        "Names and peer URLs of all initial members of the cluster",
    )
    .defaults_to("this member alone"),
    Etcd.flag(
        "initial-cluster-state",
        "STATE",
        "What a member with an empty data directory does: `new` bootstraps a cluster with the other \
         initial members, and `existing` only joins a running cluster",
    )
    .defaults_to("new"),
    Etcd.flag(
        "initial-cluster-token",
        "TOKEN",
        "Token that distinguishes this cluster from others. Members with different tokens reject each \
         other, so use a unique token for each cluster",
    )
    .defaults_to("etcd-cluster"),
    Almadia
        .flag(
            "group",
            "UUID",
            "UUID that distinguishes this cluster from others. Overrides --initial-cluster-token",
        )
        .defaults_to("derived from --initial-cluster-token"),
    Etcd.flag(
        "discovery-srv",
        "DOMAIN",
        "Discover the initial members from the DNS SRV records `_etcd-server._tcp.DOMAIN` and \
         `_etcd-server-ssl._tcp.DOMAIN`. Cannot be combined with --initial-cluster",
    ),
    Etcd.flag(
        "discovery-srv-name",
        "SUFFIX",
        "Suffix for the SRV service names of --discovery-srv, which become `_etcd-server-SUFFIX` and \
         `_etcd-server-ssl-SUFFIX`",
    ),
    Almadia
        .flag(
            "discovery-srv-resolver",
            "ADDRESS",
            "DNS server to query for the SRV records of --discovery-srv, as IP or IP:PORT",
        )
        .defaults_to("the name servers in /etc/resolv.conf"),
];

const SELF_MANAGED_CLUSTERS: &[Setting] = &[
    Almadia.flag(
        "peer-domain",
        "DOMAIN",
        "DNS domain of the members, which are named NAME-0.DOMAIN, NAME-1.DOMAIN and so on, like the pods \
         of a StatefulSet behind a headless Service. Replaces --initial-cluster and requires \
         --cluster-size",
    ),
    Almadia.flag(
        "peer-pattern",
        "URL",
        "Peer URL of every member, with `%d` in place of the ordinal at the end of its name, such as \
         `http://almadia-%d.peers:2380`. An alternative to --peer-domain; requires --cluster-size",
    ),
    Almadia.flag(
        "peer-port",
        "PORT",
        "Port in the peer URLs that --peer-domain generates",
    )
    .defaults_to("2380"),
    Almadia.flag(
        "cluster-size",
        "COUNT",
        "Number of initial members with --peer-domain or --peer-pattern, from 1 to 9. Their ordinals start \
         at 0",
    ),
    Almadia.flag(
        "target-size",
        "SOURCE",
        "Source of the desired number of members: `fixed` uses --cluster-size, `statefulset` follows the \
         replica count of the pod's StatefulSet, and `file:PATH` follows the number in a file. The leader \
         adds and removes members to match it",
    )
    .defaults_to("fixed"),
    Almadia.switch(
        "unattended-admission",
        "Automatically admit a member that starts with an empty data directory under one of the cluster's \
         member names, replacing the previous member of that name",
    )
    .defaults_to("true with --peer-domain or --peer-pattern, otherwise false"),
    Almadia.switch(
        "read-replica",
        "Join as a learner that serves all client requests, including watches and linearizable reads. With \
         --peer-domain or --peer-pattern, a member named SET-replica-N joins automatically, and --target-size is \
         the number of read replicas. Otherwise, first run `member add --learner`",
    ),
    Almadia.switch(
        "leader-label",
        "Set the label almadia/leader=true on this member's pod while it is the leader, so that a Service \
         can select it. Requires POD_NAME, POD_NAMESPACE and permission to patch the pod",
    ),
];

const RAFT_AND_MEMBERSHIP: &[Setting] = &[
    Etcd.flag(
        "heartbeat-interval",
        "MS",
        "Time between the leader's heartbeats, in milliseconds. Values above a tenth of --election-timeout \
         are lowered to that",
    )
    .defaults_to("100"),
    Etcd.flag(
        "election-timeout",
        "MS",
        "Election timeout in milliseconds, from five times --heartbeat-interval to 50000. A follower \
         starts an election after 90% to 120% of this time without a heartbeat. Use the same value on all \
         members",
    )
    .defaults_to("1000"),
    Almadia.flag(
        "leader-priority",
        "NUMBER",
        "Priority of this member for leadership. The healthy voter with the highest priority becomes the \
         leader. If all members share one configuration, give a list such as `m0=10,m1=5`",
    )
    .defaults_to("0"),
    Almadia.flag(
        "max-batch-delay",
        "DURATION",
        "Longest time that clients that write in a loop wait for each other to share a disk sync, on their member \
         and again on the leader. They do not wait while a round trip and a sync take half as long. At most 50ms. \
         0 disables the wait, which lowers their throughput",
    )
    .defaults_to("4ms"),
    Almadia.flag(
        "max-cluster-version",
        "NUMBER",
        "Highest cluster version that this member agrees to. Set it to the current one during an upgrade to keep \
         a rollback possible. History with times and authors, and quotas, need version 3",
    )
    .defaults_to("the latest that this release supports"),
    Etcd.switch(
        "strict-reconfig-check",
        "Reject membership changes that could cause a loss of quorum",
    )
    .defaults_to("true"),
    Etcd.flag(
        "max-learners",
        "COUNT",
        "Maximum number of learners in the cluster",
    )
    .defaults_to("1"),
];

const WITNESS: &[Setting] = &[
    Almadia.flag(
        "witness",
        "URL",
        "Let either member of a two-member cluster continue alone, by claiming a record in this store: \
         `s3://BUCKET/PREFIX`, configured with the `AWS_*` variables, or `etcd://HOST:PORT,.../PREFIX` for another \
         etcd or Almadia cluster. Set the same URL on both members",
    ),
    Almadia.flag("witness-cacert", "FILE", "Connect to an etcd:// witness with TLS, and verify it with this CA bundle"),
    Almadia.flag("witness-cert", "FILE", "Client certificate for an etcd:// witness"),
    Almadia.flag("witness-key", "FILE", "Private key of --witness-cert"),
    Almadia.flag("witness-user", "NAME", "User name for an etcd:// witness"),
    Almadia.flag("witness-password-file", "FILE", "File with the password of --witness-user"),
];

const STORAGE: &[Setting] = &[
    Etcd.flag(
        "quota-backend-bytes",
        "BYTES",
        "Reject writes that add data while the live keys and values take this many bytes. 0 or a negative \
         value disables the quota",
    )
    .defaults_to("0"),
    Almadia.flag(
        "initial-quota-preset",
        "PRESET",
        "Set the quotas of `almadia quota preset PRESET` if no quota has ever been set in the cluster. The only \
         preset is `kubernetes`, with the prefix /registry",
    ),
    Almadia.flag(
        "initial-retention",
        "TIME",
        "Keep deleted and replaced Kubernetes objects for this long, at most 30d; 0 keeps none. It applies unless a \
         retention policy has been set before. Without it, a new cluster keeps them for 24h",
    ),
    Almadia.flag(
        "initial-retention-prefixes",
        "PREFIXES",
        "Comma-separated prefixes for --initial-retention, written like the API server's --etcd-prefix. By default, \
         the members look for Kubernetes objects",
    ),
    Almadia.flag(
        "memory-budget-bytes",
        "BYTES",
        "Memory for the key index and cached values, in bytes. Values that do not fit are read from disk. \
         0 disables the limit. Use the same value on all members",
    )
    .defaults_to("60% of the memory of the machine or container"),
    Etcd.flag(
        "auto-compaction-mode",
        "MODE",
        "How to interpret --auto-compaction-retention: `periodic` as a time, or `revision` as a number of \
         revisions",
    )
    .defaults_to("periodic"),
    Etcd.flag(
        "auto-compaction-retention",
        "AGE|COUNT",
        "Amount of history to keep: a number of hours or a duration such as 30m in periodic mode, or a \
         number of revisions in revision mode. 0 disables automatic compaction",
    )
    .defaults_to("compact only when disk space or memory runs low"),
];

const REQUEST_LIMITS: &[Setting] = &[
    Etcd.flag(
        "max-request-bytes",
        "BYTES",
        "Maximum size of a client request, in bytes. Values above 8323072 are lowered to that",
    )
    .defaults_to("1572864"),
    Etcd.flag(
        "max-txn-ops",
        "COUNT",
        "Maximum number of operations in a transaction",
    )
    .defaults_to("128"),
    Almadia
        .flag(
            "max-unfinished-bytes",
            "BYTES",
            "Maximum total size of all partially received requests, in bytes. A small memory budget lowers it",
        )
        .defaults_to("268435456"),
    Almadia
        .flag(
            "max-answer-bytes",
            "BYTES",
            "Maximum memory for large responses that are being sent, in bytes. Further large responses wait \
         until memory is available",
        )
        .defaults_to("268435456"),
    Almadia
        .flag("max-watches", "COUNT", "Maximum number of watches on this member")
        .defaults_to("500000"),
    Almadia
        .flag(
            "max-watches-per-stream",
            "COUNT",
            "Maximum number of watches on one watch stream",
        )
        .defaults_to("125000"),
    Almadia
        .flag("max-leases", "COUNT", "Maximum number of leases in the cluster")
        .defaults_to("1000000"),
];

const CLIENT_CONNECTIONS: &[Setting] = &[
    Almadia
        .flag(
            "max-client-connections",
            "COUNT",
            "Maximum number of client connections. At the limit, a new connection replaces the one that has \
         been idle the longest",
        )
        .defaults_to("16384"),
    Etcd.flag(
        "max-concurrent-streams",
        "COUNT",
        "Maximum number of concurrent requests and streams on one client connection. 0 disables the limit",
    )
    .defaults_to("125000"),
    Almadia
        .flag(
            "max-cancelled-requests",
            "COUNT",
            "Maximum number of requests per second that a client may cancel on one connection",
        )
        .defaults_to("2000"),
    Almadia
        .flag(
            "client-header-timeout",
            "DURATION",
            "Maximum time for a client to send the headers of a request. 0 disables the timeout",
        )
        .defaults_to("10s"),
    Almadia
        .flag(
            "client-body-timeout",
            "DURATION",
            "Maximum time for a client to send the rest of a message, and maximum time that it may stop \
         reading a response. 0 disables the timeout",
        )
        .defaults_to("1m"),
    Almadia
        .flag(
            "client-idle-timeout",
            "DURATION",
            "Close a client connection that has had no requests for this long. 0 disables the timeout",
        )
        .defaults_to("10m"),
    Etcd.flag(
        "grpc-keepalive-interval",
        "DURATION",
        "Idle time after which the member sends a keepalive ping to a client. 0 disables the pings",
    )
    .defaults_to("2h"),
    Etcd.flag(
        "grpc-keepalive-timeout",
        "DURATION",
        "Time to wait for the response to a keepalive ping before closing the connection. 0 disables the \
         pings",
    )
    .defaults_to("20s"),
    Etcd.flag(
        "watch-progress-notify-interval",
        "DURATION",
        "Time without events after which a watch that requested progress notifications receives one. The \
         minimum is 100ms",
    )
    .defaults_to("10m"),
];

const HTTP: &[Setting] = &[
    Etcd.switch(
        "enable-grpc-gateway",
        "Serve etcd's JSON API under /v3/ on the client port",
    )
    .defaults_to("true"),
    Almadia
        .switch("enable-console", "Serve the web console at / on the client port")
        .defaults_to("true"),
    Etcd.flag(
        "cors",
        "ORIGINS",
        "Comma-separated origins that are allowed to make cross-origin (CORS) requests. `*` allows all \
         origins",
    )
    .defaults_to("*"),
    Etcd.flag(
        "host-whitelist",
        "NAMES",
        "Comma-separated host names that are accepted in the Host header of HTTP requests, as protection \
         against DNS rebinding. `*` accepts all names",
    )
    .defaults_to("*"),
];

const AUTHENTICATION: &[Setting] = &[
    Almadia.flag(
        "root-password-file",
        "FILE",
        "Require authentication from the first request. If authentication is disabled at startup, the \
         member gives the root user the password in this file and enables it before serving clients",
    ),
    Etcd.flag(
        "auth-token",
        "TYPE[,OPTION=VALUE,...]",
        "Type of the authentication tokens: `simple`, or `jwt` with the options sign-method, pub-key, \
         priv-key and ttl",
    )
    .defaults_to("simple"),
    Etcd.flag(
        "auth-token-ttl",
        "SECONDS",
        "Time in seconds that a simple token stays valid after its last use",
    )
    .defaults_to("300"),
    Etcd.flag(
        "bcrypt-cost",
        "COST",
        "Cost of the bcrypt hash for new passwords, from 4 to 31. Each increment doubles the hashing time",
    )
    .defaults_to("10"),
    Almadia
        .flag(
            "max-failed-logins",
            "COUNT",
            "Maximum number of failed logins per minute for one user from one address. 0 disables the limit",
        )
        .defaults_to("10"),
];

const CLIENT_TLS: &[Setting] = &[
    Etcd.flag(
        "cert-file",
        "FILE",
        "Path of the PEM server certificate for client connections, followed by any intermediate \
         certificates. TLS files are reloaded when they change",
    ),
    Etcd.flag("key-file", "FILE", "Path of the PEM private key for --cert-file"),
    Etcd.flag(
        "trusted-ca-file",
        "FILE",
        "Path of the PEM CA certificates that verify client certificates. If set, every client must \
         present a certificate",
    ),
    Etcd.switch(
        "client-cert-auth",
        "Require a client certificate, and use its common name as the user name when authentication is \
         enabled",
    ),
    Etcd.flag(
        "client-crl-file",
        "FILE",
        "Path of the certificate revocation list (PEM or DER) for client certificates",
    ),
    Etcd.flag(
        "client-cert-allowed-hostname",
        "HOSTS",
        "Accept only client certificates that are valid for one of these comma-separated host names or IP \
         addresses",
    ),
    Etcd.switch(
        "auto-tls",
        "Generate a self-signed certificate for client connections. Use it only for testing",
    ),
];

const PEER_TLS: &[Setting] = &[
    Etcd.flag(
        "peer-cert-file",
        "FILE",
        "Path of the PEM certificate for incoming and outgoing peer connections",
    ),
    Etcd.flag(
        "peer-key-file",
        "FILE",
        "Path of the PEM private key for --peer-cert-file",
    ),
    Etcd.flag(
        "peer-client-cert-file",
        "FILE",
        "Path of a separate PEM certificate for outgoing peer connections",
    )
    .defaults_to("the value of --peer-cert-file"),
    Etcd.flag(
        "peer-client-key-file",
        "FILE",
        "Path of the PEM private key for --peer-client-cert-file",
    )
    .defaults_to("the value of --peer-key-file"),
    Etcd.flag(
        "peer-trusted-ca-file",
        "FILE",
        "Path of the PEM CA certificates that verify peer certificates. Setting it implies \
         --peer-client-cert-auth",
    )
    .defaults_to("the system trust store"),
    Etcd.switch(
        "peer-client-cert-auth",
        "Require a certificate on incoming peer connections",
    ),
    Etcd.flag(
        "peer-crl-file",
        "FILE",
        "Path of the certificate revocation list (PEM or DER) for peer certificates",
    ),
    Etcd.flag(
        "peer-cert-allowed-cn",
        "NAMES",
        "Accept only peer certificates with one of these comma-separated common names. Cannot be combined \
         with --peer-cert-allowed-hostname",
    ),
    Etcd.flag(
        "peer-cert-allowed-hostname",
        "HOSTS",
        "Accept only peer certificates that are valid for one of these comma-separated host names or IP \
         addresses",
    ),
    Etcd.switch(
        "peer-skip-client-san-verification",
        "Do not check that a peer connects from an address that matches the subject alternative names of \
         its certificate",
    ),
    Etcd.switch(
        "peer-auto-tls",
        "Generate a self-signed certificate for peer connections. Traffic is encrypted, but peers are not \
         authenticated, so use it only for testing",
    ),
];

const TLS_FOR_CLIENTS_AND_PEERS: &[Setting] = &[
    Etcd.flag(
        "tls-min-version",
        "VERSION",
        "Minimum TLS version: TLS1.2 or TLS1.3",
    )
    .defaults_to("TLS1.2"),
    Etcd.flag(
        "tls-max-version",
        "VERSION",
        "Maximum TLS version: TLS1.2 or TLS1.3",
    )
    .defaults_to("TLS1.3"),
    Etcd.flag(
        "cipher-suites",
        "NAMES",
        "Comma-separated TLS 1.2 cipher suites, with the names that etcd uses. Only ECDHE suites with \
         AES-GCM or ChaCha20-Poly1305 are supported",
    )
    .defaults_to("all supported suites"),
    Etcd.flag(
        "self-signed-cert-validity",
        "YEARS",
        "Validity in years of the certificates that --auto-tls and --peer-auto-tls generate, at most 100",
    )
    .defaults_to("1"),
];

const LOGGING: &[Setting] = &[
    Etcd.flag(
        "log-level",
        "LEVEL",
        "Minimum level of the messages to log: debug, info, warn or error",
    )
    .defaults_to("info"),
    Etcd.flag(
        "log-format",
        "FORMAT",
        "Format of the log: `console` for plain text, `json` for etcd's JSON format, or `json-nested` for \
         JSON with the message and its fields in a nested object",
    )
    .defaults_to("console; json with --logger, or under the name etcd without a terminal"),
    Etcd.flag(
        "log-outputs",
        "OUTPUTS",
        "Comma-separated log destinations: stderr, stdout or file paths. A file can be rotated by renaming \
         it, or by copying and truncating it",
    )
    .defaults_to("stderr"),
    Etcd.flag(
        "logger",
        "NAME",
        "Accepted for compatibility with etcd. Any value, such as `zap`, makes json the default of \
         --log-format",
    ),
    Almadia
        .flag(
            "slow-request-threshold",
            "DURATION",
            "Log a warning for requests that take longer than this, with the duration of each stage. 0 \
         disables the warnings",
        )
        .defaults_to("100ms"),
    Etcd.flag(
        "warning-unary-request-duration",
        "DURATION",
        "etcd's name for --slow-request-threshold. Used only if that flag is not set",
    ),
    Etcd.flag(
        "warning-apply-duration",
        "DURATION",
        "Another etcd name for --slow-request-threshold. Used only if neither that flag nor \
         --warning-unary-request-duration is set",
    ),
];

const DISTRIBUTED_TRACING: &[Setting] = &[
    Etcd.switch(
        "enable-distributed-tracing",
        "Export OpenTelemetry spans of sampled requests. Spans contain keys, but no values",
    ),
    Etcd.flag(
        "distributed-tracing-address",
        "ADDRESS",
        "Address of the collector that receives the spans over OTLP/gRPC: HOST:PORT, https://HOST:PORT or \
         unix://PATH",
    )
    .defaults_to("localhost:4317"),
    Etcd.flag(
        "distributed-tracing-service-name",
        "NAME",
        "The `service.name` of the spans. Use the same name on all members",
    )
    .defaults_to("etcd"),
    Etcd.flag(
        "distributed-tracing-instance-id",
        "ID",
        "The `service.instance.id` of the spans. Use a different ID on each member",
    ),
    Etcd.flag(
        "distributed-tracing-sampling-rate",
        "NUMBER",
        "Number of requests per million to trace, of those without a trace context. A request with a \
         `traceparent` is traced if its caller sampled it",
    )
    .defaults_to("0"),
];

const RECOVERY_AND_TESTING: &[Setting] = &[
    Etcd.switch(
        "force-new-cluster",
        "After a loss of quorum, turn this member into a new single-member cluster that keeps its data. \
         Takes effect only once, even if the flag stays set. Use it on one member only",
    ),
    Almadia.flag(
        "force-new-cluster-from",
        "NAME@CLUSTER",
        "Like --force-new-cluster, but takes effect only on the member NAME while it belongs to the \
         cluster with the ID CLUSTER, so it is safe in a configuration that all members share",
    ),
    Almadia.switch(
        "enable-fault-injection",
        "Allow clients to isolate this member from its peers and to kill it, with `almadia fault` and \
         `almadia verify`. Do not use it in production",
    ),
];
