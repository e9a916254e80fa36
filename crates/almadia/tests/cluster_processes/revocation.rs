//! Tests that every listener rejects a revoked certificate.
//!
//! The listeners are the client port, `--listen-client-http-urls` and `--listen-metrics-urls`. `almadia cert` generates
//! the certificates and the revocation list.

use crate::deployment::{Deployment, PATIENCE, PROGRAM, succeeded};
use crate::tls::put_once;
use almadia_client::tls::TlsArguments;
use almadia_server::tls::{ClientFiles, Connector, Trust};
use almadia_testbed::local::free_ports;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// Runs `almadia cert` in this directory.
fn cert(directory: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(PROGRAM);
    command.arg("cert").args(words).arg("--dir").arg(directory);
    command.output().unwrap()
}

fn files(directory: &Path, name: &str) -> TlsArguments {
    TlsArguments {
        cacert: Some(directory.join("ca.crt")),
        cert: Some(directory.join(format!("{name}.crt"))),
        key: Some(directory.join(format!("{name}.key"))),
        ..TlsArguments::default()
    }
}

/// Returns the first line of the response to `GET /health` over TLS.
pub async fn health(port: u16, files: &TlsArguments) -> Result<String, String> {
    let files = ClientFiles {
        trust: Trust::File(files.cacert.clone().unwrap()),
        certificate: files.cert.clone(),
        key: files.key.clone(),
    };
    let connector = Connector::for_clients(&files).map_err(|error| error.to_string())?;
    let stream = TcpStream::connect(("127.0.0.1", port))
        .await
        .map_err(|error| error.to_string())?;
    let connected = connector.connect("127.0.0.1", stream, &[b"http/1.1"]).await;
    let mut stream = connected.map_err(|error| error.reason)?;
    let request = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream
        .write_all(request)
        .await
        .map_err(|error| error.to_string())?;
    let mut answer = Vec::new();
    // With TLS 1.3 a client learns of the rejection when it reads.
    stream
        .read_to_end(&mut answer)
        .await
        .map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&answer).into_owned();
    text.lines().next().map(str::to_owned).ok_or_else(String::new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_certificate_is_rejected_on_every_listener() {
    let directory = tempfile::tempdir().unwrap();
    let pki = directory.path();
    let path = |name: &str| -> PathBuf { pki.join(name) };
    succeeded(&cert(pki, &["ca", "--name", "the office"]));
    succeeded(&cert(pki, &["server", "--host", "127.0.0.1,localhost"]));
    for name in ["ann", "bob"] {
        succeeded(&cert(pki, &["client", "--name", name, "--file", name]));
    }
    let again = cert(pki, &["client", "--name", "ann", "--file", "ann"]);
    assert!(!again.status.success(), "nothing is overwritten unasked");
    let mut show = Command::new(PROGRAM);
    let shown = succeeded(&show.args(["cert", "show"]).arg(path("ann.crt")).output().unwrap());
    assert!(shown.contains("ann") && shown.contains("the office"), "{shown}");
    let bob = path("bob.crt");
    let revoked = succeeded(&cert(pki, &["revoke", bob.to_str().unwrap()]));
    assert!(revoked.contains("1 revoked"), "{revoked}");

    let ports = free_ports(2).unwrap();
    let mut deployment = Deployment::planned(1);
    let url = deployment.urls[0].replace("http://", "https://");
    let mut command = deployment.cluster.command(0);
    command
        .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
        .arg(format!(
            "--listen-client-http-urls=https://127.0.0.1:{}",
            ports[0]
        ))
        .arg(format!("--listen-metrics-urls=https://127.0.0.1:{}", ports[1]))
        .arg("--cert-file")
        .arg(path("server.crt"))
        .arg("--key-file")
        .arg(path("server.key"))
        .arg("--trusted-ca-file")
        .arg(path("ca.crt"))
        .arg("--client-crl-file")
        .arg(path("ca.crl"))
        .arg("--client-cert-auth");
    deployment.cluster.start_as(0, command).unwrap();
    let (ann, bob) = (files(pki, "ann"), files(pki, "bob"));
    let urls = [url];
    let served = put_once(&urls, &ann, "k", PATIENCE).await;
    assert_eq!(served, Ok(()), "{}", deployment.log_tails());
    let refused = put_once(&urls, &bob, "k", Duration::from_secs(3)).await;
    assert!(refused.is_err(), "a revoked certificate was let in");
    for port in ports {
        let deadline = Instant::now() + PATIENCE;
        while health(port, &ann).await != Ok("HTTP/1.1 200 OK".to_owned()) {
            assert!(Instant::now() < deadline, "{port}: {}", deployment.log_tails());
            sleep(Duration::from_millis(50)).await;
        }
        let refused = health(port, &bob).await;
        assert!(
            refused.is_err(),
            "port {port} let a revoked certificate in: {refused:?}"
        );
    }
}
