//! Tests the parsing and validation of server settings.

use super::values::RawSettings;
use super::{ConfigError, Flags, LogFormat, Settings, with_two_dashes};
use almadia_identity::InitialState;
use clap::{Args, FromArgMatches};
use std::time::Duration;

/// Loads a command line with this environment and this config file.
pub(super) fn load_all(
    line: &str,
    environment: &[(&str, &str)],
    document: &str,
) -> Result<Settings, ConfigError> {
    load_bytes(line, environment, document.as_bytes())
}

/// Loads a config file.
pub(super) fn load_file(document: &[u8]) -> Result<Settings, ConfigError> {
    load_bytes("--config-file etcd.yaml", &[], document)
}

fn load_bytes(line: &str, environment: &[(&str, &str)], document: &[u8]) -> Result<Settings, ConfigError> {
    Settings::from_values(&gather(line, environment, document)?)
}

/// Returns the unchecked values of a command line with this environment and this config file.
pub(super) fn gather(
    line: &str,
    environment: &[(&str, &str)],
    document: &[u8],
) -> Result<RawSettings, ConfigError> {
    let arguments = ["server"]
        .into_iter()
        .chain(line.split_whitespace())
        .map(Into::into);
    let matches = Flags::augment_args(clap::Command::new("server"))
        .try_get_matches_from(with_two_dashes(arguments))
        .expect("flags that etcd knows");
    let flags = Flags::from_arg_matches(&matches).expect("made from the same table");
    let environment: Vec<(String, String)> = environment
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let read = |path: &str| match path {
        "missing.yaml" => Err(std::io::Error::from(std::io::ErrorKind::NotFound)),
        _ => Ok(document.to_vec()),
    };
    RawSettings::gather(&flags.given, &environment, read)
}

#[track_caller]
pub(super) fn load(line: &str) -> Settings {
    load_all(line, &[], "").unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Returns the error for a command line, which must name `flag`.
#[track_caller]
pub(super) fn complaint(line: &str, flag: &str) -> String {
    let error = load_all(line, &[], "").expect_err(line).to_string();
    assert!(error.contains(flag) && !error.contains('\n'), "{line}: {error}");
    error
}

#[test]
fn defaults_to_single_member_cluster() {
    let config = load("");
    assert_eq!(config.server.name, "default");
    assert_eq!(config.server.data_dir.to_str(), Some("default.almadia"));
    assert_eq!(config.server.listen_client_urls, ["http://localhost:2379"]);
    assert_eq!(config.server.advertise_client_urls, ["http://localhost:2379"]);
    assert_eq!(config.server.listen_peer_urls, ["http://localhost:2380"]);
    assert_eq!(config.server.initial_cluster.len(), 1);
    assert_eq!(
        config.server.initial_cluster[0].peer_urls,
        ["http://localhost:2380"]
    );
    assert_eq!(config.server.initial_state, InitialState::New);
    assert_eq!(
        (config.server.heartbeat_ms, config.server.election_ms),
        (100, 1000)
    );
    assert_eq!(
        (config.edge.request_bytes_max, config.edge.txn_operations_max),
        (1_572_864, 128)
    );
    assert_eq!(config.edge.keepalive_interval, Duration::from_secs(7200));
    assert_eq!(config.edge.progress_interval, Duration::from_secs(600));
    let progress = |line| load(line).edge.progress_interval;
    assert_eq!(
        progress("--watch-progress-notify-interval 1ms"),
        Duration::from_millis(100)
    );
    assert_eq!(config.warnings, Vec::<String>::new());
}

/// etcd's -1 also disables the quota.
#[test]
fn quota_is_disabled_by_default() {
    for (line, bytes) in [
        ("", None),
        ("--quota-backend-bytes 0", None),
        ("--quota-backend-bytes -1", None),
        ("--quota-backend-bytes 8GiB", Some(8_589_934_592)),
        ("--quota-backend-bytes 8589934592", Some(8_589_934_592)),
    ] {
        let config = load(line);
        assert_eq!(config.server.quota_bytes, bytes, "{line}");
        assert_eq!(
            config.edge.quota_bytes,
            bytes.map_or(0, u64::cast_signed),
            "{line}"
        );
        assert_eq!(config.warnings, Vec::<String>::new(), "{line}");
    }
    let memory = |line| load(line).server.memory_bytes_max;
    assert_eq!((memory(""), memory("--memory-budget-bytes 0")), (None, Some(0)));
}

#[test]
fn accepts_etcd_three_member_example() {
    let config = load(
        "--name infra1 --data-dir /tmp/x --initial-advertise-peer-urls http://10.0.1.11:2380 \
         --listen-peer-urls http://10.0.1.11:2380 --listen-client-urls http://10.0.1.11:2379,http://127.0.0.1:2379 \
         --advertise-client-urls http://10.0.1.11:2379 --initial-cluster-token etcd-cluster-1 \
         --initial-cluster infra0=http://10.0.1.10:2380,infra1=http://10.0.1.11:2380,infra2=http://10.0.1.12:2380 \
         --initial-cluster-state new",
    );
    let names: Vec<&str> = config
        .server
        .initial_cluster
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    assert_eq!(names, ["infra0", "infra1", "infra2"]);
    assert_eq!(config.server.listen_client_urls.len(), 2);
    assert_ne!(
        config.server.group,
        load("").server.group,
        "another token, another group"
    );
    assert_eq!(config.warnings, Vec::<String>::new());
}

/// The flags of kubeadm's static pod, without those for TLS.
const KUBEADM: &str = "--data-dir=/var/lib/etcd --experimental-initial-corrupt-check=true \
    --experimental-watch-progress-notify-interval=5s --feature-gates=InitialCorruptCheck=true \
    --initial-advertise-peer-urls=http://192.168.0.10:2380 --initial-cluster=master-0=http://192.168.0.10:2380 \
    --listen-client-urls=http://127.0.0.1:2379,http://192.168.0.10:2379 --listen-metrics-urls=http://127.0.0.1:2381 \
    --advertise-client-urls=http://192.168.0.10:2379 --listen-peer-urls=http://192.168.0.10:2380 --name=master-0 \
    --snapshot-count=10000";

#[test]
fn accepts_kubeadm_flags_without_tls() {
    let config = load(KUBEADM);
    assert_eq!(config.server.name, "master-0");
    assert_eq!(config.edge.progress_interval, Duration::from_secs(5));
    assert_eq!(
        config.warnings.len(),
        1,
        "one line for all that has no effect: {:?}",
        config.warnings
    );
    for name in ["--initial-corrupt-check", "--snapshot-count"] {
        assert!(
            config.warnings[0].contains(name),
            "{name} in {:?}",
            config.warnings
        );
    }
}

#[test]
fn accepts_kubeadm_tls_flags() {
    let pki = "/etc/kubernetes/pki/etcd";
    let tls = format!(
        "--cert-file={pki}/server.crt --client-cert-auth=true --key-file={pki}/server.key --peer-cert-file={pki}/peer.crt \
         --peer-client-cert-auth=true --peer-key-file={pki}/peer.key --peer-trusted-ca-file={pki}/ca.crt \
         --trusted-ca-file={pki}/ca.crt"
    );
    let secure = KUBEADM.replace("http://", "https://");
    let config = load(&format!("{secure} {tls}"));
    let (client, peer) = (&config.server.tls.client, &config.server.tls.peer);
    assert!(client.requires_client_certificate && peer.requires_client_certificate);
    assert_eq!(client.certificate, Some(format!("{pki}/server.crt").into()));
    assert_eq!(peer.trusted_ca, Some(format!("{pki}/ca.crt").into()));
    assert!(
        !config.warnings.iter().any(|warning| warning.contains("cert")),
        "{:?}",
        config.warnings
    );
    let more = load(&format!(
        "{tls} --peer-cert-allowed-cn=a,b --client-crl-file=/c --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA"
    ));
    assert_eq!(more.server.tls.peer.allowed_names, ["a", "b"]);
    assert_eq!(more.server.tls.client.revoked, Some("/c".into()));
    assert_eq!(more.server.tls.cipher_suites.len(), 1);
    for part in ["TLS_RSA_WITH_AES_128_CBC_SHA", "is not https"] {
        let is_said = more.warnings.iter().any(|warning| warning.contains(part));
        assert!(is_said, "{part} in {:?}", more.warnings);
    }
}

/// The server must never fall back to plain text.
#[test]
fn incomplete_tls_configuration_is_rejected() {
    complaint(
        "--listen-client-urls https://127.0.0.1:2379",
        "--listen-client-urls",
    );
    complaint("--listen-peer-urls https://127.0.0.1:2380", "--listen-peer-urls");
    complaint(
        "--peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b",
        "mutually exclusive",
    );
    complaint(
        "--client-cert-auth=",
        "--client-cert-auth=: expected true or false",
    );
    complaint("--peer-cert-allowed-cn=,", "at least one name");
    complaint(
        "--tls-min-version=TLS1.1",
        "--tls-min-version=TLS1.1: must be TLS1.2 or TLS1.3",
    );
    complaint("--cipher-suites=TLS_MAGIC", "unknown cipher suite TLS_MAGIC");
    complaint(
        "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA",
        "none of these suites is supported",
    );
    assert_eq!(
        load("--client-cert-auth=false --peer-auto-tls=0").warnings,
        Vec::<String>::new(),
        "off asks for nothing"
    );
    for (line, years) in [
        ("", 1),
        ("--self-signed-cert-validity=0", 1),
        ("--self-signed-cert-validity=200", 100),
    ] {
        assert_eq!(load(line).server.tls.self_signed_years, years, "{line}");
    }
}

/// The config file that k3s writes for its embedded etcd, without TLS.
const K3S: &str = "
name: server-0-1a2b3c4d
data-dir: /var/lib/rancher/k3s/server/db/etcd
listen-client-urls: http://127.0.0.1:2379,http://10.0.0.1:2379
advertise-client-urls: http://10.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380,http://10.0.0.1:2380
listen-metrics-urls: http://127.0.0.1:2381
initial-advertise-peer-urls: http://10.0.0.1:2380
initial-cluster: server-0-1a2b3c4d=http://10.0.0.1:2380
initial-cluster-state: new
heartbeat-interval: 500
election-timeout: 5000
snapshot-count: 10000
log-outputs:
- stderr
logger: zap
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
grpc-keepalive-timeout: 10000000000
";

#[test]
fn accepts_k3s_config_file() {
    let config = load_all("--config-file etcd.yaml", &[], K3S).expect("k3s's file");
    assert_eq!(config.server.name, "server-0-1a2b3c4d");
    assert_eq!(
        (config.server.heartbeat_ms, config.server.election_ms),
        (500, 5000)
    );
    assert_eq!(config.edge.progress_interval, Duration::from_secs(5));
    assert_eq!(config.edge.leaderless_max, Duration::from_secs(15));
    assert_eq!(
        config.edge.keepalive_timeout,
        Duration::from_secs(10),
        "durations in the file are nanoseconds"
    );
    assert_eq!(config.warnings.len(), 1, "{:?}", config.warnings);
    let secured = format!(
        "{}client-transport-security:\n  cert-file: /c\n  key-file: /k\n  client-cert-auth: true\n  trusted-ca-file: /t\n\
         peer-transport-security:\n  cert-file: /p\n  key-file: /q\n  client-cert-auth: true\n  trusted-ca-file: /u\n",
        K3S.replace("http://10", "https://10")
    );
    let config = load_all("--config-file etcd.yaml", &[], &secured).expect("k3s's file with TLS");
    assert_eq!(config.server.tls.client.trusted_ca, Some("/t".into()));
    assert_eq!(config.server.tls.peer.key, Some("/q".into()));
}

#[test]
fn config_file_replaces_flags_and_environment() {
    let environment = [("ETCD_ELECTION_TIMEOUT", "3000")];
    let config = load_all(
        "--name flag --config-file a.yaml",
        &environment,
        "name: file\nsurprise: 1\n",
    )
    .expect("a file");
    assert_eq!(
        (config.server.name.as_str(), config.server.election_ms),
        ("file", 1000)
    );
    assert_eq!(
        config.warnings,
        [
            "a.yaml: ignoring unknown setting surprise",
            "ignoring these flags and environment variables because --config-file is set: election-timeout, name",
        ]
    );
    let named_by_environment =
        load_all("", &[("ETCD_CONFIG_FILE", "a.yaml")], "name: file\n").expect("a file");
    assert_eq!(named_by_environment.server.name, "file");
    complaint("--config-file missing.yaml", "--config-file missing.yaml");
    let error = load_all("--config-file a.yaml", &[], "heartbeat-interval: fast\n")
        .expect_err("no number")
        .to_string();
    assert_eq!(
        error,
        "a.yaml: heartbeat-interval: fast: must be a number from 1 to 10000"
    );
}

/// A typo must not disable a security feature such as client certificate authentication.
#[test]
fn typo_in_file_or_environment_is_rejected_with_suggestion() {
    for (document, complaint) in [
        (
            "client-cert-atuh: true\n",
            "a.yaml: unknown setting client-cert-atuh; did you mean client-cert-auth?",
        ),
        (
            "peer-transport-security:\n  client-cert-aut: true\n",
            "a.yaml: unknown setting peer-client-cert-aut; did you mean peer-client-cert-auth?",
        ),
    ] {
        let error = load_all("--config-file a.yaml", &[], document).expect_err(document);
        assert_eq!(error.to_string(), complaint);
    }
    let environment = [("ETCD_CLIENT_CERT_ATUH", "true")];
    let error = load_all("", &environment, "").expect_err("a typo").to_string();
    assert_eq!(
        error,
        "unknown environment variable ETCD_CLIENT_CERT_ATUH; did you mean ETCD_CLIENT_CERT_AUTH?"
    );
    let bitnami = [("ETCD_CONF_FILE", "/opt/bitnami/etcd/conf/etcd.yaml")];
    assert!(load_all("", &bitnami, "").is_ok(), "its own, and ignored");
}

/// Keys are case-insensitive, and switches accept YAML's booleans. Any other unknown text in a setting that restricts
/// access is an error.
#[test]
fn security_settings_are_never_ignored() {
    const TLS: &str = "  cert-file: /c\n  key-file: /k\n  trusted-ca-file: /t\n";
    let is_closed = |section: &str, line: &str| {
        let document = format!("{section}:\n{TLS}  {line}\n");
        load_all("--config-file a.yaml", &[], &document).map(|settings| {
            let tls = settings.server.tls;
            (
                tls.client.requires_client_certificate,
                tls.peer.requires_client_certificate,
            )
        })
    };
    for line in [
        "Client-Cert-Auth: true",
        "CLIENT-CERT-AUTH: yes",
        "client-cert-auth: On",
        "client-cert-auth: 'true'",
    ] {
        assert_eq!(
            is_closed("client-transport-security", line),
            Ok((true, false)),
            "{line}"
        );
        assert_eq!(
            is_closed("Peer-Transport-Security", line),
            Ok((false, true)),
            "{line}"
        );
    }
    assert_eq!(
        is_closed("client-transport-security", "client-cert-auth: no"),
        Ok((false, false))
    );
    for line in [
        "client-cert-auth: ''",
        "allowed-hostname: ['']",
        "allowed-hostname: [~]",
        "allowed-hostname: ','",
        "client_cert_auth: true",
        "clientCertAuth: true",
        "surprise: 1",
        "client-cert-auth: [true, false]",
        "client-cert-auth: {enabled: true}",
        "client-cert-auth: true\n  Client-Cert-Auth: false",
    ] {
        let error = is_closed("client-transport-security", line)
            .expect_err(line)
            .to_string();
        assert!(
            error.starts_with("a.yaml: ") || error.starts_with("--config-file a.yaml: "),
            "{error}"
        );
        assert!(!error.contains('\n'), "{error}");
    }
    assert!(
        is_closed("client-transport-security", "surprise: false").is_ok(),
        "asks for nothing"
    );
}

/// Strings are kept verbatim, numbers follow YAML 1.1, durations are nanoseconds or strings, and the last value wins.
#[test]
fn config_file_values_are_parsed_by_type() {
    let document = "name: 1.10\nquota-backend-bytes: 4_294_967_296\nelection-timeout: 0x7d0\nheartbeat-interval: 0144\n\
                    grpc-keepalive-timeout: 10000000000\ngrpc-keepalive-interval: 1h30m\nmax-txn-ops: 1\nmax-txn-ops: 100_000\n";
    let config = load_all("--config-file a.yaml", &[], document).expect("as etcd reads it");
    assert_eq!(config.server.name, "1.10");
    assert_eq!(config.server.quota_bytes, Some(1 << 32));
    assert_eq!(
        (config.server.election_ms, config.server.heartbeat_ms),
        (2000, 100)
    );
    assert_eq!(config.edge.keepalive_timeout, Duration::from_secs(10));
    assert_eq!(config.edge.keepalive_interval, Duration::from_secs(5400));
    assert_eq!(config.edge.txn_operations_max, 100_000);
    assert_eq!(
        config.warnings,
        ["a.yaml: max-txn-ops is set twice with different values; using the last one"]
    );
}

/// Variables injected for Kubernetes Services or defined by container images must not be treated as settings.
#[test]
fn unrelated_variables_produce_one_warning() {
    let foreign = [
        ("ETCD_PEER_PORT", "tcp://10.0.0.1:2380"),
        ("ETCD_PORT_2379_TCP_ADDR", "10.0.0.1"),
        ("ETCD_CLUSTER_SIZE", "3"),
        ("ETCD_GROUP", "etcd"),
        ("ETCD_NAMES", "a"),
        ("ALMADIA_PEER_PORT", "tcp://10.0.0.1:2380"),
    ];
    let config = load_all("", &foreign, "").expect("none is a setting");
    assert_eq!(config.server.name, "default");
    assert_eq!(
        config.warnings,
        [
            "ignoring unrecognized environment variables: ETCD_PEER_PORT, ETCD_PORT_2379_TCP_ADDR, \
             ETCD_CLUSTER_SIZE, ETCD_GROUP, ETCD_NAMES"
        ]
    );
    let beside = [("ETCD_CERTFILE", "/other"), ("ETCD_CLIENT_CERT_ATUH", "false")];
    load_all("--cert-file /c --key-file /k", &beside, "")
        .expect("the setting itself is there, or nothing is asked for");
    load_all("", &beside[..1], "").expect_err("it may be meant for --cert-file");
}

/// As in etcd, the timeout is 5 s plus two election timeouts, for both the member and the API layer.
#[test]
fn request_timeout_depends_on_election_timeout() {
    for (line, seconds) in [("", 7), ("--election-timeout 5000", 15)] {
        let settings = load(line);
        let limit = Duration::from_secs(seconds);
        assert_eq!(
            (settings.server.request_limit, settings.edge.request_timeout),
            (limit, limit),
            "{line}"
        );
    }
}

#[test]
fn flags_override_environment() {
    let environment = [
        ("ETCD_NAME", "m1"),
        ("ETCD_ELECTION_TIMEOUT", "2000"),
        ("ETCD_DATA_DIR", ""),
        ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1m"),
        ("ETCD_SURPRISE", "1"),
        ("ALMADIA_GROUP", "0f8fad5b-d9cb-469f-a165-70867728950e"),
        ("ALMADIA_OTHER", "1"),
    ];
    let config = load_all("--election-timeout 4000", &environment, "").expect("good");
    assert_eq!(
        (config.server.name.as_str(), config.server.election_ms),
        ("m1", 4000)
    );
    assert_eq!(config.server.data_dir.to_str(), Some("m1.almadia"));
    assert_eq!(
        config.server.group.to_string(),
        "0f8fad5b-d9cb-469f-a165-70867728950e"
    );
    assert_eq!(config.warnings.len(), 3, "{:?}", config.warnings);
    assert_eq!(
        config.warnings[0],
        "--election-timeout overrides the different value in ETCD_ELECTION_TIMEOUT"
    );
    assert_eq!(
        config.warnings[1],
        "ignoring unrecognized environment variables: ETCD_SURPRISE, ALMADIA_OTHER"
    );
    let error = load_all("", &[("ETCD_LOG_LEVEL", "loud")], "")
        .expect_err("bad level")
        .to_string();
    assert_eq!(error, "ETCD_LOG_LEVEL=loud: must be debug, info, warn or error");
}

#[test]
fn single_dash_flags_are_accepted() {
    let config = load("-name m0 -pre-vote -data-dir=-odd --election-timeout 2000 -election-timeout 3000");
    assert_eq!(
        (config.server.name.as_str(), config.server.election_ms),
        ("m0", 3000),
        "the last one wins"
    );
    assert_eq!(config.server.data_dir.to_str(), Some("-odd"));
    let arguments =
        ["almadia", "-o", "server", "-name", "-name", "-h", "-wal-dir=x"].map(std::ffi::OsString::from);
    let expected =
        ["almadia", "-o", "server", "--name", "-name", "-h", "--wal-dir=x"].map(std::ffi::OsString::from);
    assert_eq!(
        with_two_dashes(arguments),
        expected,
        "values and foreign flags stay"
    );
}

#[test]
fn invalid_value_error_names_its_flag() {
    for (line, flag) in [
        ("--name a=b", "--name a=b"),
        ("--group 1234", "--group=1234"),
        ("--initial-cluster-state later", "--initial-cluster-state=later"),
        ("--heartbeat-interval 0", "--heartbeat-interval=0"),
        ("--heartbeat-interval 1s", "--heartbeat-interval=1s"),
        ("--election-timeout 50001", "--election-timeout=50001"),
        ("--election-timeout 499", "--election-timeout 499 ms"),
        ("--max-request-bytes -1", "--max-request-bytes=-1"),
        ("--max-request-bytes much", "--max-request-bytes=much"),
        ("--max-txn-ops -1", "--max-txn-ops=-1"),
        ("--quota-backend-bytes 2GB", "--quota-backend-bytes=2GB"),
        ("--memory-budget-bytes -1", "--memory-budget-bytes=-1"),
        (
            "--max-concurrent-streams 4294967296",
            "--max-concurrent-streams=4294967296",
        ),
        ("--grpc-keepalive-timeout 20", "--grpc-keepalive-timeout=20"),
        ("--log-level loud", "--log-level=loud"),
        ("--log-format xml", "--log-format=xml"),
        ("--listen-client-urls localhost:2379", "--listen-client-urls"),
        ("--listen-peer-urls http://a", "--listen-peer-urls"),
        ("--initial-cluster default", "--initial-cluster"),
        ("--initial-cluster =http://a:1", "--initial-cluster"),
        (
            "--initial-cluster other=http://a:1",
            "this member, default (--name)",
        ),
        (
            "--initial-cluster default=http://a:1,b=http://a:1",
            "http://a:1 is listed for two members",
        ),
        (
            "--initial-cluster default=http://a:1 --initial-advertise-peer-urls http://a:2",
            "but --initial-advertise-peer-urls is",
        ),
        ("--discovery http://d", "--discovery=http://d"),
        ("--force-new-cluster-from m1", "NAME@CLUSTER"),
        ("--discovery-srv https://example.test", "a DNS name"),
        (
            "--discovery-srv example.test --initial-cluster default=http://localhost:2380",
            "cannot be combined",
        ),
        (
            "--discovery-srv example.test --unattended-admission",
            "member names",
        ),
        (
            "--discovery-srv example.test --discovery-srv-resolver dns",
            "an IP address",
        ),
        ("--leader-priority -1", "--leader-priority"),
        ("--max-batch-delay 1s", "--max-batch-delay"),
        ("--max-batch-delay soon", "--max-batch-delay"),
        ("--max-cluster-version 1", "--max-cluster-version"),
        ("--max-cluster-version 9", "--max-cluster-version"),
        ("--max-cluster-version 3.5", "--max-cluster-version"),
    ] {
        complaint(line, flag);
    }
    let ten: Vec<String> = (0..10)
        .map(|ordinal| format!("m{ordinal}=http://h:{}", ordinal + 1))
        .collect();
    complaint(
        &format!("--name m0 --initial-cluster {}", ten.join(",")),
        "10 members",
    );
}

#[test]
fn omitted_addresses_are_derived() {
    let config = load(
        "--name m1 --listen-peer-urls http://0.0.0.0:2380 --initial-cluster m0=http://a:2380,m1=http://b:2380,m1=http://c:2380",
    );
    assert_eq!(
        config.server.advertise_peer_urls,
        ["http://b:2380", "http://c:2380"],
        "from the cluster's list"
    );
    let config = load("--listen-peer-urls http://127.0.0.1:7000 --listen-client-urls http://[::1]:7001");
    assert_eq!(
        config.server.advertise_peer_urls,
        ["http://127.0.0.1:7000"],
        "where it listens"
    );
    assert_eq!(config.server.advertise_client_urls, ["http://[::1]:7001"]);
    assert_eq!(
        load("--initial-cluster-state existing").server.initial_state,
        InitialState::Existing
    );
    assert_eq!(load("--log-format json").log_format, LogFormat::Json);
}

/// Peers cannot connect to a wildcard address, so the default route's address is advertised instead, as in etcd.
#[test]
fn wildcard_address_is_not_advertised_by_default() {
    let config = load("--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379");
    assert_eq!(config.server.advertise_client_urls, ["http://0.0.0.0:2379"]);
    assert!(
        config.warnings.len() == 1 && config.warnings[0].contains("--advertise-client-urls"),
        "{:?}",
        config.warnings
    );
    let config = load("--listen-client-urls http://0.0.0.0:2379 --listen-peer-urls http://[::]:2380").server;
    assert_eq!(config.advertise_client_urls, ["http://localhost:2379"]);
    assert_eq!(config.initial_cluster[0].peer_urls, ["http://localhost:2380"]);
    let mut values = super::values::RawSettings::default();
    values.host = Some("10.0.0.7".to_owned());
    let defaults = Settings::from_values(&values).unwrap().server;
    assert_eq!(defaults.advertise_client_urls, ["http://localhost:2379"]);
    let config = load("--listen-peer-urls http://localhost:0").server;
    assert_eq!(config.advertise_peer_urls, ["http://localhost:2380"]);
}

/// Equivalent forms of an address must compare equal, and lists may contain spaces.
#[test]
fn addresses_are_normalized_before_comparison() {
    for line in [
        "--initial-advertise-peer-urls http://[::1]:1 --initial-cluster default=http://[0:0:0:0:0:0:0:1]:1",
        "--initial-advertise-peer-urls HTTP://Node:1/ --initial-cluster default=http://node:1",
        "--initial-advertise-peer-urls http://10.0.0.1:1 --initial-cluster default=http://node:1",
    ] {
        load(line);
    }
    let environment = [(
        "ETCD_INITIAL_CLUSTER",
        "default = http://localhost:2380, b= http://b:1",
    )];
    let config = load_all("", &environment, "")
        .expect("blanks do not count")
        .server;
    assert_eq!(config.initial_cluster[1].peer_urls, ["http://b:1"]);
}

#[test]
fn auth_settings_are_parsed_and_validated() {
    use almadia_etcd::TokenKind;
    let ttl_and_cost = |line: &str| {
        let auth = load(line).edge.auth;
        let TokenKind::Simple { ttl } = auth.tokens else {
            panic!("{line}: {auth:?}");
        };
        (ttl.as_secs(), auth.bcrypt_cost)
    };
    assert_eq!(ttl_and_cost(""), (300, 10));
    assert_eq!(ttl_and_cost("--auth-token simple --auth-token-ttl 0"), (300, 10));
    assert_eq!(ttl_and_cost("--auth-token-ttl 2 --bcrypt-cost=4"), (2, 4));
    assert_eq!(ttl_and_cost("--bcrypt-cost=32"), (300, 10), "as etcd has it");
    assert!(load("--bcrypt-cost=3").warnings[0].contains("--bcrypt-cost=3"));
    complaint("--auth-token-ttl=-1", "--auth-token-ttl");
    complaint("--auth-token=nop", "--auth-token");
    let mut settings = load("--auth-token=jwt,sign-method=HS256,priv-key=k");
    settings
        .read_keys(|_| Ok(b"secret".to_vec()))
        .expect("a key of this kind");
    assert!(matches!(settings.edge.auth.tokens, TokenKind::Jwt(_)));
    let mut settings = load("--auth-token=jwt,sign-method=RS256,priv-key=k");
    let error = settings
        .read_keys(|_| Ok(b"secret".to_vec()))
        .expect_err("no RSA key")
        .to_string();
    assert!(
        error.contains("--auth-token") && !error.contains("secret"),
        "{error}"
    );
}

#[test]
fn minimum_lease_ttl_depends_on_election_timeout() {
    for (line, seconds) in [
        ("", 2),
        ("--election-timeout 2000", 3),
        ("--election-timeout 3001 --heartbeat-interval 100", 5),
    ] {
        assert_eq!(load(line).edge.lease_ttl_min, seconds, "{line}");
    }
}

#[test]
fn cors_host_whitelist_and_gateway_are_configurable() {
    let edge = load("").edge;
    assert!(edge.json_gateway);
    assert_eq!(
        (edge.cors, edge.host_whitelist),
        (vec!["*".to_owned()], vec!["*".to_owned()])
    );
    let edge =
        load("--enable-grpc-gateway=false --cors=http://a.example:1,http://b.example --host-whitelist=a,b")
            .edge;
    assert!(!edge.json_gateway);
    assert_eq!(edge.cors, ["http://a.example:1", "http://b.example"]);
    assert_eq!(edge.host_whitelist, ["a", "b"]);
    complaint("--enable-grpc-gateway=maybe", "enable-grpc-gateway");
    assert!(load("").edge.console && !load("--enable-console=false").edge.console);
    complaint("--enable-console=maybe", "enable-console");
    let kubeadm = [("ETCD_ENABLE_GRPC_GATEWAY", "true")];
    let settings = load_all("", &kubeadm, "").expect("as bitnami's image sets it");
    assert!(settings.edge.json_gateway && settings.warnings.is_empty());
}

/// kubeadm uses a separate metrics listener.
#[test]
fn http_and_metrics_listeners_are_configurable() {
    let server = load("").server;
    assert!(server.listen_client_http_urls.is_empty() && server.listen_metrics_urls.is_empty());
    let settings =
        load("--listen-metrics-urls=http://127.0.0.1:2381 --listen-client-http-urls http://127.0.0.1:8080");
    assert_eq!(settings.server.listen_metrics_urls, ["http://127.0.0.1:2381"]);
    assert_eq!(settings.server.listen_client_http_urls, ["http://127.0.0.1:8080"]);
    assert!(settings.warnings.is_empty(), "{:?}", settings.warnings);
    complaint("--listen-metrics-urls=nonsense", "listen-metrics-urls");
}

#[test]
fn config_file_without_settings_is_reported() {
    for (path, file) in [
        ("a", ""),
        ("a", "# name: a\n"),
        ("a", "{}"),
        ("a", "name:\n"),
        ("", ""),
    ] {
        let values = gather(&format!("--config-file={path}"), &[], file.as_bytes()).unwrap();
        assert!(values.warnings.concat().contains("--config-file"), "{file:?}");
    }
}

#[test]
fn empty_max_cluster_version_warns_that_nothing_is_held_back() {
    for (line, is_expected) in [
        ("--max-cluster-version=", true),
        ("--max-cluster-version=4", false),
        ("", false),
    ] {
        let warnings = load_all(line, &[], "").unwrap().warnings;
        assert_eq!(
            warnings.concat().contains("rollback"),
            is_expected,
            "{line}: {warnings:?}"
        );
    }
}
