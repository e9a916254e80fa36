//! Tests that the settings of common installers are accepted.
//!
//! Covers flags, environment variables and config files. Ignored settings are listed in one log line.

use super::table::find;
use super::tests::{complaint, load, load_all};
use super::{Flags, LogOutput, called_as_etcd, version_as_etcd, with_two_dashes};
use almadia_etcd::AutoCompaction;
use clap::Args;
use std::time::Duration;

/// Debian's `/etc/default/etcd`, with the settings that its comments suggest.
#[test]
fn accepts_debian_environment() {
    let environment = [
        ("ETCD_NAME", "node1"),
        ("ETCD_DATA_DIR", "/var/lib/etcd/default"),
        ("ETCD_WAL_DIR", ""),
        ("ETCD_SNAPSHOT_COUNT", "10000"),
        ("ETCD_HEARTBEAT_INTERVAL", "100"),
        ("ETCD_ELECTION_TIMEOUT", "1000"),
        ("ETCD_LISTEN_PEER_URLS", "http://10.0.0.1:2380"),
        (
            "ETCD_LISTEN_CLIENT_URLS",
            "http://10.0.0.1:2379,http://127.0.0.1:2379",
        ),
        ("ETCD_MAX_SNAPSHOTS", "5"),
        ("ETCD_MAX_WALS", "5"),
        ("ETCD_CORS", ""),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "http://10.0.0.1:2380"),
        (
            "ETCD_INITIAL_CLUSTER",
            "node1=http://10.0.0.1:2380,node2=http://10.0.0.2:2380",
        ),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
        ("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://10.0.0.1:2379"),
        ("ETCD_DISCOVERY", ""),
        ("ETCD_STRICT_RECONFIG_CHECK", "true"),
        ("ETCD_PROXY", "off"),
        ("ETCD_CERT_FILE", ""),
        ("ETCD_PEER_CLIENT_CERT_AUTH", "false"),
        ("ETCD_DEBUG", "false"),
        ("ETCD_LOG_PACKAGE_LEVELS", ""),
        ("ETCD_FORCE_NEW_CLUSTER", "false"),
    ];
    let settings = load_all("", &environment, "").expect("Debian's settings");
    assert_eq!(settings.server.name, "node1");
    assert_eq!(settings.server.initial_cluster.len(), 2);
    assert!(settings.warnings.len() <= 2, "{:?}", settings.warnings);
}

/// Includes the Bitnami-specific variables, which etcd does not recognize either.
#[test]
fn accepts_bitnami_environment() {
    let environment = [
        ("ALLOW_NONE_AUTHENTICATION", "yes"),
        ("ETCD_NAME", "etcd-0"),
        ("ETCD_DATA_DIR", "/bitnami/etcd/data"),
        ("ETCD_LISTEN_PEER_URLS", "http://0.0.0.0:2380"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
        (
            "ETCD_INITIAL_ADVERTISE_PEER_URLS",
            "http://etcd-0.etcd-headless.default.svc.cluster.local:2380",
        ),
        (
            "ETCD_ADVERTISE_CLIENT_URLS",
            "http://etcd-0.etcd-headless.default.svc.cluster.local:2379",
        ),
        (
            "ETCD_INITIAL_CLUSTER",
            "etcd-0=http://etcd-0.etcd-headless.default.svc.cluster.local:2380",
        ),
        ("ETCD_INITIAL_CLUSTER_STATE", "new"),
        ("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster-k8s"),
        ("ETCD_AUTO_COMPACTION_MODE", "periodic"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "10h"),
        ("ETCD_LOG_LEVEL", "info"),
        ("ETCD_TRUSTED_CA_FILE", ""),
        ("ETCD_ON_K8S", "yes"),
    ];
    let settings = load_all("", &environment, "").expect("Bitnami's settings");
    assert_eq!(
        settings.edge.auto_compaction,
        AutoCompaction::Age(Duration::from_secs(36_000))
    );
    assert_eq!(
        settings.warnings,
        ["ignoring unrecognized environment variables: ETCD_ON_K8S"]
    );
}

/// The flags of k0s, without those for TLS.
#[test]
fn accepts_k0s_command_line() {
    let settings = load(
        "--data-dir=/var/lib/k0s/etcd --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379 \
         --listen-peer-urls=http://10.0.0.1:2380 --initial-advertise-peer-urls=http://10.0.0.1:2380 --name=master-0 \
         --initial-cluster=master-0=http://10.0.0.1:2380 --initial-cluster-state=new --enable-pprof=false --auth-token=simple \
         --log-level=info --logger=zap",
    );
    assert_eq!(settings.server.name, "master-0");
    assert!(settings.warnings.is_empty(), "{:?}", settings.warnings);
}

#[test]
fn slow_request_threshold_accepts_own_and_etcd_flags() {
    let threshold = |line| load(line).edge.slow_request_threshold;
    let ms = |ms| Some(Duration::from_millis(ms));
    assert_eq!(threshold(""), ms(100), "as etcd's");
    assert_eq!(threshold("--experimental-warning-apply-duration=200ms"), ms(200));
    assert_eq!(
        threshold("--warning-unary-request-duration=300ms --warning-apply-duration=200ms"),
        ms(300)
    );
    assert_eq!(
        threshold("--slow-request-threshold=1s --warning-unary-request-duration=300ms"),
        ms(1000)
    );
    assert_eq!(threshold("--slow-request-threshold=0"), None);
    complaint("--slow-request-threshold=soon", "--slow-request-threshold=soon");
}

#[test]
fn auto_compaction_flags_match_etcd() {
    let kept = |line| load(line).edge.auto_compaction;
    let hours = |hours: u64| AutoCompaction::Age(Duration::from_secs(hours * 3600));
    assert_eq!(kept(""), AutoCompaction::WhenFull);
    assert_eq!(kept("--auto-compaction-retention=0"), AutoCompaction::Off);
    assert_eq!(kept("--auto-compaction-retention=8"), hours(8));
    assert_eq!(
        kept("--auto-compaction-mode=periodic --auto-compaction-retention=72h"),
        hours(72)
    );
    assert_eq!(
        kept("--auto-compaction-retention 30m"),
        AutoCompaction::Age(Duration::from_secs(1800))
    );
    assert_eq!(
        kept("--auto-compaction-mode=revision --auto-compaction-retention=1000"),
        AutoCompaction::Revisions(1000)
    );
    complaint("--auto-compaction-mode=yearly", "--auto-compaction-mode=yearly");
    complaint(
        "--auto-compaction-retention=soon",
        "--auto-compaction-retention=soon",
    );
    complaint("--auto-compaction-retention=-1", "--auto-compaction-retention=-1");
    assert_eq!(
        kept("--auto-compaction-mode=revision --auto-compaction-retention=1h"),
        AutoCompaction::Revisions(3_600_000_000_000),
        "as etcd counts"
    );
}

#[test]
fn log_outputs_are_parsed() {
    assert_eq!(load("").log_outputs, [LogOutput::Error]);
    assert_eq!(load("--log-outputs=default").log_outputs, [LogOutput::Error]);
    assert_eq!(
        load("--log-outputs=stdout,/var/log/almadia.log").log_outputs,
        [
            LogOutput::Standard,
            LogOutput::File("/var/log/almadia.log".to_owned())
        ]
    );
    let warnings = load("--enable-log-rotation --log-rotation-config-json={}").warnings;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}

#[test]
fn unsafe_flags_warn_or_are_rejected() {
    let warnings = load("--unsafe-no-fsync").warnings;
    assert!(
        warnings.len() == 1
            && warnings[0].contains("--unsafe-no-fsync (every acknowledged write is synced to disk)"),
        "{warnings:?}"
    );
    complaint("--discovery-token t", "--initial-cluster or --discovery-srv");
}

/// Only the interval of progress notifications has an effect here; one warning lists the others, with reasons.
#[test]
fn unsupported_feature_flags_produce_one_warning() {
    let settings = load("--watch-progress-notify-interval=5s");
    assert_eq!(settings.edge.progress_interval, Duration::from_secs(5));
    assert!(settings.warnings.is_empty());
    let line = "--corrupt-check-time=12h --compact-hash-check-time 1m --compaction-batch-limit 1000 \
                --compaction-sleep-interval=10ms --bootstrap-defrag-threshold-megabytes 100 \
                --downgrade-check-time 5s --snapshot-catchup-entries 5000";
    let settings = load(line);
    let [warning] = &settings.warnings[..] else {
        panic!("one warning, not {:?}", settings.warnings);
    };
    for flag in line.split(' ').filter_map(|word| word.strip_prefix("--")) {
        let name = flag.split('=').next().unwrap();
        assert!(warning.contains(name), "{name} in {warning}");
    }
    assert!(
        warning.contains("disk space is reclaimed automatically"),
        "{warning}"
    );
}

#[test]
fn reconfig_check_and_learner_limit_are_configurable() {
    let rules = |line: &str| {
        let settings = load(line);
        assert!(settings.warnings.is_empty(), "{:?}", settings.warnings);
        let rules = settings.server.change_rules;
        (rules.is_strict, rules.learners_max)
    };
    assert_eq!(rules(""), (true, 1));
    assert_eq!(rules("--strict-reconfig-check"), (true, 1));
    assert_eq!(
        rules("--strict-reconfig-check=false --max-learners 2"),
        (false, 2)
    );
    complaint("--max-learners 0", "--max-learners");
}

#[test]
fn feature_gates_are_accepted() {
    let line = "--feature-gates=StopGRPCServiceOnDefrag=true,InitialCorruptCheck=true,LeaseCheckpoint=true";
    assert_eq!(load(line).warnings.len(), 1);
}

/// Every flag in the help of etcd 3.5 and 3.7, by section. In 3.5 some begin with `experimental-`.
const ETCD_S: [(&str, &str); 7] = [
    (
        "member",
        "name data-dir wal-dir snapshot-count heartbeat-interval election-timeout initial-election-tick-advance listen-peer-urls \
         listen-client-urls listen-client-http-urls max-snapshots max-wals memory-mlock quota-backend-bytes \
         backend-bbolt-freelist-type backend-batch-interval backend-batch-limit max-txn-ops max-request-bytes \
         max-concurrent-streams enable-grpc-gateway grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout \
         socket-reuse-port socket-reuse-address raft-read-timeout raft-write-timeout feature-gates config-file",
    ),
    (
        "clustering",
        "initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token advertise-client-urls \
         discovery discovery-token discovery-endpoints discovery-dial-timeout discovery-request-timeout \
         discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport discovery-insecure-skip-tls-verify \
         discovery-cert discovery-key discovery-cacert discovery-user discovery-password discovery-fallback discovery-proxy \
         discovery-srv discovery-srv-name strict-reconfig-check pre-vote auto-compaction-retention auto-compaction-mode \
         enable-v2 v2-deprecation proxy proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout \
         proxy-read-timeout",
    ),
    (
        "security",
        "cert-file key-file client-cert-auth client-cert-file client-key-file client-crl-file client-cert-allowed-hostname \
         trusted-ca-file auto-tls peer-cert-file peer-key-file peer-client-cert-auth peer-client-cert-file peer-client-key-file \
         peer-trusted-ca-file peer-cert-allowed-cn peer-cert-allowed-hostname peer-auto-tls peer-crl-file \
         peer-skip-client-san-verification self-signed-cert-validity cipher-suites cors host-whitelist tls-min-version \
         tls-max-version",
    ),
    ("auth", "auth-token bcrypt-cost auth-token-ttl"),
    (
        "monitoring",
        "enable-pprof metrics listen-metrics-urls logger log-outputs log-level log-format enable-log-rotation \
         log-rotation-config-json warning-unary-request-duration warning-apply-duration enable-distributed-tracing \
         distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id \
         distributed-tracing-sampling-rate",
    ),
    (
        "features",
        "initial-corrupt-check corrupt-check-time compact-hash-check-enabled compact-hash-check-time enable-v2v3 \
         enable-lease-checkpoint enable-lease-checkpoint-persist compaction-batch-limit compaction-sleep-interval \
         watch-progress-notify-interval bootstrap-defrag-threshold-megabytes max-learners downgrade-check-time \
         snapshot-catchup-entries txn-mode-write-with-shared-buffer stop-grpc-service-on-defrag",
    ),
    ("unsafe", "force-new-cluster unsafe-no-fsync"),
];

#[test]
fn every_etcd_flag_is_recognized() {
    for (section, names) in ETCD_S {
        for name in names.split(' ') {
            assert!(find(name).is_some(), "{section}: --{name}");
        }
    }
}

#[test]
fn unknown_flag_is_rejected_with_suggestion() {
    for (typo, meant) in [
        ("--listen-client-url=http://a:1", "--listen-client-urls"),
        ("--initial-clutser=a=http://a:1", "--initial-cluster"),
        ("--max-watch=1", "--max-watches"),
    ] {
        let arguments = ["server", typo].map(Into::into);
        let error = Flags::augment_args(clap::Command::new("server"))
            .try_get_matches_from(with_two_dashes(arguments))
            .expect_err(typo)
            .to_string();
        assert!(
            error.contains(typo.split('=').next().unwrap()) && error.contains(meant),
            "{error}"
        );
    }
}

/// Each limit has a flag, and the error for an invalid value says what is allowed.
#[test]
fn limits_are_configurable_by_flags() {
    let limits = load(
        "--max-concurrent-streams 5 --max-client-connections 6 --client-header-timeout 1s --client-body-timeout 0 \
         --client-idle-timeout 2m --max-cancelled-requests 7 --max-unfinished-bytes 8 --max-answer-bytes 9 --max-watches 10 \
         --max-watches-per-stream 11 --max-leases 12 --max-failed-logins 0",
    );
    let (auth, limits) = (limits.edge.auth, limits.edge.limits);
    assert_eq!((limits.streams_max, limits.connections_max), (5, 6));
    assert_eq!(
        (limits.header_timeout, limits.idle_timeout),
        (Duration::from_secs(1), Duration::from_secs(120))
    );
    assert!(limits.body_timeout > Duration::from_secs(1_000_000), "0 is never");
    assert_eq!(
        (limits.cancelled_per_second_max, limits.unfinished_bytes_max),
        (7, 8)
    );
    assert_eq!((limits.answer_bytes_max, limits.watches_max), (9, 10));
    assert_eq!((limits.stream_watches_max, limits.leases_max), (11, 12));
    assert_eq!(auth.failed_logins_max, 0);
    assert_eq!(load("").edge.limits.streams_max, 125_000);
    complaint("--max-watches none", "--max-watches=none");
    complaint("--max-client-connections 0", "--max-client-connections=0");
    complaint("--client-header-timeout soon", "--client-header-timeout=soon");
}

/// etcd has no upper limit, and installers for large Kubernetes clusters set values above the maximum frame size.
#[test]
fn excessive_max_request_bytes_is_clamped_with_warning() {
    let settings = load("--max-request-bytes=33554432");
    assert_eq!(settings.edge.request_bytes_max, almadia_member::COMMAND_BYTES_MAX);
    let [warning] = &settings.warnings[..] else {
        panic!("one warning, not {:?}", settings.warnings);
    };
    assert!(
        warning.contains("--max-request-bytes was lowered to 8323072"),
        "{warning}"
    );
    assert!(
        load("--max-request-bytes=8323072 --log-level=INFO")
            .warnings
            .is_empty()
    );
}

/// Installers match on the beginning of etcd's version output.
#[test]
fn invoked_as_etcd_prints_etcd_version() {
    let version = |line: &str| version_as_etcd(&called_as_etcd(line.split(' ').map(Into::into)));
    for line in ["/usr/bin/etcd --version", "etcd -version"] {
        let version = version(line).unwrap();
        assert!(version.starts_with("etcd Version: 3."), "{version}");
    }
    for line in [
        "etcd --name a",
        "almadia --version",
        "almadia server --version",
        "etcd",
    ] {
        assert_eq!(version(line), None, "{line}");
    }
}

#[test]
fn invoked_as_etcd_runs_server() {
    let check = |line: &str, expected: &str| {
        let words = called_as_etcd(line.split(' ').map(Into::into));
        assert_eq!(words.join(" ".as_ref()), expected);
    };
    check(
        "/usr/local/bin/etcd --name a",
        "/usr/local/bin/etcd server --name a",
    );
    check("etcd", "etcd server");
    check("almadia get etcd", "almadia get etcd");
    check("./etcdctl get a", "./etcdctl get a");
}
