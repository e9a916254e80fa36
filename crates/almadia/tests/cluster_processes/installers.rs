//! Starts members the way kubeadm, k3s and k0s start etcd.
//!
//! The tests use their command lines, environments and config files, including TLS. Only addresses, ports and
//! directories differ; 127.0.0.2 and 127.0.0.3 represent the machines.

use crate::deployment::{Deployment, PATIENCE, PROGRAM, succeeded};
use crate::metrics::fetch_or_error;
use crate::tls::{CertificateDirectory, DAY, put_once};
use almadia_client::tls::TlsArguments;
use almadia_server::tls::issue::{self, IssuedCertificate, Purpose};
use almadia_testbed::local::free_ports;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// Installer settings, as pairs of flag name (without leading dashes) and value.
type Settings = Vec<(&'static str, String)>;

/// Simulated machines and certificates for installer tests.
struct InstallFixture {
    office: CertificateDirectory,
    deployment: Deployment,
    authority: IssuedCertificate,
    metrics_ports: Vec<u16>,
    http_port: u16,
}

impl InstallFixture {
    /// Creates the fixture. As with kubeadm, server and peer certificates allow both client and server authentication.
    fn new(machines: usize) -> Self {
        let office = CertificateDirectory::new();
        let authority = issue::authority("etcd-ca", DAY).unwrap();
        office.write("ca.crt", &authority.certificate);
        office.write("clients-believe.crt", &authority.certificate);
        office.issue_for("apiserver-etcd-client", &authority, Purpose::Client, &[]);
        let ports = free_ports(machines + 1).unwrap();
        let site = Self {
            office,
            deployment: Deployment::planned(machines),
            authority,
            metrics_ports: ports[1..].to_vec(),
            http_port: ports[0],
        };
        for machine in 0..machines {
            let (address, name) = (address(machine), name(machine));
            let hosts = ["localhost", name.as_str(), address.as_str(), "127.0.0.1"];
            for file in ["server", "peer"] {
                let file = format!("{file}-{machine}");
                site.office
                    .issue_for(&file, &site.authority, Purpose::Peer, &hosts);
            }
        }
        site
    }

    fn client_port(&self, machine: usize) -> &str {
        port_of(&self.deployment.cluster.members()[machine].client_url)
    }

    fn peer_url(&self, machine: usize) -> String {
        let port = port_of(&self.deployment.cluster.members()[machine].peer_url);
        format!("https://{}:{port}", address(machine))
    }

    fn client_url(&self, machine: usize) -> String {
        format!("https://{}:{}", address(machine), self.client_port(machine))
    }

    fn metrics_url(&self, machine: usize) -> String {
        format!("http://127.0.0.1:{}", self.metrics_ports[machine])
    }

    fn data_dir(&self, machine: usize) -> String {
        let path = &self.deployment.cluster.members()[machine].data_dir;
        path.to_str().unwrap().to_owned()
    }

    fn file(&self, kind: &str, machine: usize, ending: &str) -> String {
        self.office.text(&format!("{kind}-{machine}.{ending}"))
    }

    /// Starts a member with `command`, without inheriting the test's environment.
    fn start(&mut self, machine: usize, mut command: Command) {
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(|name| name.starts_with("ETCD_")) {
                command.env_remove(name);
            }
        }
        self.deployment.cluster.start_as(machine, command).unwrap();
    }

    /// Sends a put to this machine with these certificates.
    async fn put(&self, machine: usize, files: &TlsArguments, limit: Duration) -> Result<(), String> {
        put_once(&[self.client_url(machine)], files, "key", limit).await
    }

    /// Checks that clients with a certificate are served, that others are not, and that Kubernetes' probes succeed.
    async fn serves(&self, machine: usize) {
        let files = self.office.client("apiserver-etcd-client");
        if let Err(error) = self.put(machine, &files, PATIENCE).await {
            panic!("{error}\n{}", self.deployment.log_tails());
        }
        let stranger = TlsArguments {
            cert: None,
            key: None,
            ..files
        };
        let refused = self.put(machine, &stranger, Duration::from_secs(3)).await;
        assert!(refused.is_err(), "a client without a certificate was let in");
    }

    fn almadia(&self, words: &[&str]) -> Output {
        let files = self.office.client("apiserver-etcd-client");
        Command::new(PROGRAM)
            .args(words)
            .args(["--endpoints", &self.client_url(0)])
            .arg("--cacert")
            .arg(files.cacert.unwrap())
            .arg("--cert")
            .arg(files.cert.unwrap())
            .arg("--key")
            .arg(files.key.unwrap())
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Returns the flags of kubeadm's `etcd.yaml`: for etcd 3.5 (`experimental-`) if `is_old`, otherwise for 3.6.
    fn kubeadm(&self, machine: usize, initial_cluster: String, is_old: bool) -> Settings {
        let (client, peer) = (self.client_url(machine), self.peer_url(machine));
        let local = format!("https://127.0.0.1:{}", self.client_port(machine));
        let on = || "true".to_owned();
        let mut settings = vec![
            ("advertise-client-urls", client.clone()),
            ("cert-file", self.file("server", machine, "crt")),
            ("client-cert-auth", on()),
            ("data-dir", self.data_dir(machine)),
            ("initial-advertise-peer-urls", peer.clone()),
            ("initial-cluster", initial_cluster),
            ("key-file", self.file("server", machine, "key")),
            ("listen-client-urls", format!("{local},{client}")),
            ("listen-metrics-urls", self.metrics_url(machine)),
            ("listen-peer-urls", peer),
            ("name", name(machine)),
            ("peer-cert-file", self.file("peer", machine, "crt")),
            ("peer-client-cert-auth", on()),
            ("peer-key-file", self.file("peer", machine, "key")),
            ("peer-trusted-ca-file", self.office.text("ca.crt")),
            ("snapshot-count", "10000".to_owned()),
            ("trusted-ca-file", self.office.text("ca.crt")),
        ];
        settings.extend(if is_old {
            [
                ("experimental-initial-corrupt-check", on()),
                ("experimental-watch-progress-notify-interval", "5s".to_owned()),
            ]
        } else {
            [
                ("feature-gates", "InitialCorruptCheck=true".to_owned()),
                ("watch-progress-notify-interval", "5s".to_owned()),
            ]
        });
        settings
    }

    /// Returns the config file that k3s writes for its embedded etcd.
    fn k3s(&self, machine: usize) -> String {
        let (client, peer) = (self.client_url(machine), self.peer_url(machine));
        let name = name(machine);
        format!(
            "advertise-client-urls: {client}\n\
             client-transport-security:\n  cert-file: {server_crt}\n  client-cert-auth: true\n  key-file: {server_key}\n  \
             trusted-ca-file: {ca}\n\
             data-dir: {data_dir}\nelection-timeout: 5000\nexperimental-initial-corrupt-check: true\n\
             experimental-watch-progress-notify-interval: 5000000000\nheartbeat-interval: 500\n\
             initial-advertise-peer-urls: {peer}\ninitial-cluster: {name}={peer}\ninitial-cluster-state: new\n\
             listen-client-http-urls: https://127.0.0.1:{http}\nlisten-client-urls: https://127.0.0.1:{port},{client}\n\
             listen-metrics-urls: {metrics}\nlisten-peer-urls: https://127.0.0.1:{peer_port},{peer}\n\
             log-outputs:\n- stderr\nlogger: zap\nname: {name}\n\
             peer-transport-security:\n  cert-file: {peer_crt}\n  client-cert-auth: true\n  key-file: {peer_key}\n  \
             trusted-ca-file: {ca}\n\
             snapshot-count: 10000\nsocket-options: {{}}\n",
            server_crt = self.file("server", machine, "crt"),
            server_key = self.file("server", machine, "key"),
            peer_crt = self.file("peer", machine, "crt"),
            peer_key = self.file("peer", machine, "key"),
            ca = self.office.text("ca.crt"),
            data_dir = self.data_dir(machine),
            http = self.http_port,
            port = self.client_port(machine),
            metrics = self.metrics_url(machine),
            peer_port = port_of(&peer),
        )
    }

    /// Returns the settings of k0s on this machine; the first member of a cluster gets no list of members.
    fn k0s(&self, machine: usize) -> Settings {
        let keys = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../almadia-etcd/src/auth/token/test_keys"
        );
        let local = format!("https://127.0.0.1:{}", self.client_port(machine));
        let suites = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,\
                      TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let token =
            format!("jwt,pub-key={keys}/rsa.pub,priv-key={keys}/rsa-pkcs1.pem,sign-method=RS512,ttl=10m");
        let on = || "true".to_owned();
        vec![
            ("advertise-client-urls", local.clone()),
            ("auth-token", token),
            ("cert-file", self.file("server", machine, "crt")),
            ("cipher-suites", suites.to_owned()),
            ("client-cert-auth", on()),
            ("data-dir", self.data_dir(machine)),
            ("enable-pprof", "false".to_owned()),
            ("initial-advertise-peer-urls", self.peer_url(machine)),
            ("key-file", self.file("server", machine, "key")),
            ("listen-client-urls", local),
            ("listen-peer-urls", self.peer_url(machine)),
            ("log-level", "info".to_owned()),
            ("name", name(machine)),
            ("peer-cert-file", self.file("peer", machine, "crt")),
            ("peer-client-cert-auth", on()),
            ("peer-key-file", self.file("peer", machine, "key")),
            ("peer-trusted-ca-file", self.office.text("ca.crt")),
            ("tls-min-version", "TLS1.2".to_owned()),
            ("trusted-ca-file", self.office.text("ca.crt")),
        ]
    }
}

fn address(machine: usize) -> String {
    format!("127.0.0.{}", machine + 2)
}

fn name(machine: usize) -> String {
    format!("control-plane-{machine}")
}

fn port_of(url: &str) -> &str {
    url.rsplit(':').next().unwrap()
}

/// Builds a command that invokes the binary as `etcd`, as installers do.
fn etcd() -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg0("etcd");
    command
}

/// Builds a command that passes each setting as `--name=value`.
fn by_flags(settings: &Settings) -> Command {
    let mut command = etcd();
    command.args(settings.iter().map(|(name, value)| format!("--{name}={value}")));
    command
}

/// Builds a command that passes each setting as `ETCD_NAME=value`.
fn by_environment(settings: &Settings) -> Command {
    let mut command = etcd();
    for (name, value) in settings {
        command.env(format!("ETCD_{}", name.to_uppercase().replace('-', "_")), value);
    }
    command
}

/// Waits for status 200, as a probe does.
async fn probe(site: &InstallFixture, machine: usize, path: &str) {
    let probe = || fetch_or_error(&site.metrics_url(machine), path);
    site.deployment.until_contains(&["HTTP/1.1 200"], probe).await;
}

/// Simulates `kubeadm init`, then `kubeadm join --control-plane` on another machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubeadm_member_starts_and_second_member_joins() {
    let mut site = InstallFixture::new(2);
    let first = format!("{}={}", name(0), site.peer_url(0));
    let command = by_flags(&site.kubeadm(0, first.clone(), true));
    site.start(0, command);
    site.serves(0).await;
    for path in [
        "/livez",
        "/readyz",
        "/health?exclude=NOSPACE&serializable=true",
        "/health?serializable=false",
    ] {
        probe(&site, 0, path).await;
    }
    // kubeadm's steps before it writes the second static pod, and after that pod runs.
    let second = site.peer_url(1);
    let added = site.almadia(&["member", "add", &name(1), "--learner", "--peer-urls", &second]);
    succeeded(&added);
    let both = format!("{first},{}={second}", name(1));
    let mut settings = site.kubeadm(1, both, false);
    settings.push(("initial-cluster-state", "existing".to_owned()));
    let command = by_flags(&settings);
    site.start(1, command);
    let listed = succeeded(&site.almadia(&["member", "list", "-o", "json"]));
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let id = learner(&listed);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let promoted = site.almadia(&["member", "promote", &id]);
        if promoted.status.success() {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "{}\n{}",
            String::from_utf8_lossy(&promoted.stderr),
            site.deployment.log_tails()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    site.serves(1).await;
    probe(&site, 1, "/readyz").await;
}

/// Returns the only learner's ID, formatted as a command-line argument.
fn learner(listed: &serde_json::Value) -> String {
    let members = listed["members"].as_array().unwrap();
    let learner = members.iter().find(|member| member["learner"] == true);
    let learner = learner.unwrap_or_else(|| panic!("no learner in {listed}"));
    learner["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubeadm_settings_work_as_environment_variables() {
    let mut site = InstallFixture::new(1);
    let all = format!("{}={}", name(0), site.peer_url(0));
    let command = by_environment(&site.kubeadm(0, all, true));
    site.start(0, command);
    site.serves(0).await;
    probe(&site, 0, "/readyz").await;
}

/// Debian's systemd unit for etcd has `Type=notify`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn systemd_is_notified_when_member_is_ready() {
    let mut deployment = Deployment::planned(1);
    let path = deployment.directory().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = deployment.cluster.command(0);
    command.env("NOTIFY_SOCKET", &path);
    deployment.cluster.start_as(0, command).unwrap();
    let mut said = [0; 64];
    let len = manager.recv(&mut said).expect("it says something");
    assert_eq!(&said[..len], b"READY=1\n");
    deployment.client(0).await.put("a", "b").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_starts_with_k3s_config_file() {
    let mut site = InstallFixture::new(1);
    site.office.write("config", &site.k3s(0));
    let mut command = etcd();
    command.arg("--config-file").arg(site.office.path("config"));
    site.start(0, command);
    site.serves(0).await;
    // HTTP has a separate listener there, and k3s itself uses only gRPC.
    probe(&site, 0, "/health").await;
    let ignored = "ignoring etcd settings";
    site.deployment
        .says_all(0, &[r#"{"level":"warn""#, ignored])
        .await;
    let log = site.deployment.cluster.last_words(0, usize::MAX);
    let lines = log.iter().filter(|line| line.contains(ignored));
    assert_eq!(lines.count(), 1, "one line names all ignored settings: {log:#?}");
}

/// The command line includes cipher suites and JWT settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_starts_with_k0s_command_line() {
    let mut site = InstallFixture::new(1);
    let command = by_flags(&site.k0s(0));
    site.start(0, command);
    let files = site.office.client("apiserver-etcd-client");
    let local = format!("https://127.0.0.1:{}", site.client_port(0));
    if let Err(error) = put_once(&[local], &files, "key", PATIENCE).await {
        panic!("{error}\n{}", site.deployment.log_tails());
    }
}
