//! Tests which requests a starting member serves immediately, and which ones wait.

use super::probes::{assert_http2_ok, http2_probe};
use almadia_etcd::{Config, Connection, Connections};
use almadia_member::Phase;
use almadia_test_server::http2::{SETTINGS, greeting};
use almadia_test_server::{FakeBackend, serve_starting};
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

const REASON: &str = "this member does not serve yet: it waits for b";

/// Maximum time that requests and connections wait for startup.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) fn accept(mut rx: mpsc::UnboundedReceiver<DuplexStream>) -> Connections {
    let streams = futures_util::stream::poll_fn(move |context| rx.poll_recv(context));
    Box::pin(streams.map(|stream| Ok(Connection::new(Box::new(stream), None, None))))
}

/// A server whose member is started explicitly by the test.
struct StartingServer {
    connections: mpsc::UnboundedSender<DuplexStream>,
    start: oneshot::Sender<()>,
}

impl StartingServer {
    fn new() -> Self {
        let (connections, incoming) = mpsc::unbounded_channel();
        let (start, started) = oneshot::channel::<()>();
        let member = async {
            if started.await.is_err() {
                std::future::pending::<()>().await;
            }
            (FakeBackend::new(), Config::default())
        };
        let status = Arc::new(|| (Phase::Founding, REASON.to_owned()));
        let stop = Box::pin(std::future::pending());
        tokio::spawn(serve_starting(
            Box::pin(member),
            status,
            Config::default(),
            None,
            accept(incoming),
            stop,
        ));
        Self { connections, start }
    }

    /// Connects a client that has sent these bytes.
    async fn connect(&self, said: &[u8]) -> DuplexStream {
        let (mut near, far) = duplex(64 * 1024);
        near.write_all(said).await.unwrap();
        self.connections.send(far).unwrap();
        near
    }

    /// Sends an HTTP/1 request and returns the full response.
    async fn ask(&self, request: &str) -> String {
        let mut stream = self.connect(request.as_bytes()).await;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    async fn get(&self, path: &str) -> String {
        let head = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        self.ask(&head).await
    }
}

/// A supervisor must neither restart a waiting member nor send clients to it.
#[tokio::test(start_paused = true)]
async fn starting_member_is_live_but_not_ready() {
    let (edge, began) = (StartingServer::new(), Instant::now());
    for (path, status) in [
        ("/livez", 200),
        ("/livez?verbose", 200),
        ("/livez/serializable_read", 200),
        ("/metrics", 200),
        ("/version", 200),
        ("/readyz", 503),
        ("/health", 503),
        ("/", 503),
        ("/livezz", 503),
    ] {
        let response = edge.get(path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{path}: {response}"
        );
    }
    let ready = edge.get("/readyz").await;
    assert!(ready.ends_with(&format!("\r\n\r\n{REASON}\n")), "{ready}");
    assert!(
        ready.contains("\r\nalmadia-cause: FAILURE_CAUSE_STARTING\r\n"),
        "{ready}"
    );
    let health = edge.get("/health").await;
    assert!(
        health.contains(&format!(r#"{{"health":"false","reason":"{REASON}"}}"#)),
        "{health}"
    );
    assert!(edge.get("/version").await.contains(r#""etcdcluster":"3.7.0""#));
    assert_http2_ok(edge.connect(&http2_probe()).await).await;
    let head = edge.ask("HEAD /livez HTTP/1.0\r\n\r\n").await;
    assert!(
        head.starts_with("HTTP/1.0 200 ") && head.ends_with("\r\n\r\n"),
        "{head}"
    );
    assert_eq!(began.elapsed(), Duration::ZERO, "probes do not wait");
}

#[tokio::test]
async fn starting_member_reports_phase_in_metrics() {
    let told = StartingServer::new().get("/metrics").await;
    assert!(told.contains("content-type: text/plain; version=0.0.4"), "{told}");
    assert!(told.contains(&format!("# HELP {} {}\n", Phase::METRIC, Phase::METRIC_HELP)));
    let states: Vec<&str> = told
        .lines()
        .filter(|line| line.starts_with(Phase::METRIC) && line.ends_with(" 1"))
        .collect();
    assert_eq!(states, ["almadia_member_state{state=\"founding\"} 1"]);
}

const READ: &str = "POST /v3/kv/range HTTP/1.1\r\nhost: a\r\ncontent-length: 14\r\nconnection: close\r\n\r\n{\"key\":\"YQ==\"}";

#[tokio::test(start_paused = true)]
async fn request_waits_until_member_has_started() {
    let edge = StartingServer::new();
    let mut waiting = edge.connect(READ.as_bytes()).await;
    assert!(
        edge.get("/readyz").await.contains(REASON),
        "the request has arrived before"
    );
    edge.start.send(()).unwrap();
    let mut response = String::new();
    waiting.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

#[tokio::test(start_paused = true)]
async fn request_times_out_waiting_for_startup() {
    let (edge, began) = (StartingServer::new(), Instant::now());
    let response = edge.ask(READ).await;
    assert!(
        response.starts_with("HTTP/1.1 503 ") && response.contains(REASON),
        "{response}"
    );
    assert_eq!(began.elapsed().as_secs(), WAIT_MAX.as_secs());
}

/// A gRPC client balances requests over all servers that answer the preface, so a starting member must not answer.
#[tokio::test(start_paused = true)]
async fn http2_handshake_is_delayed_until_startup() {
    let (edge, greeting) = (StartingServer::new(), greeting());
    let mut streams = Vec::new();
    // The whole preface, a part of it, and nothing.
    for len in [greeting.len(), 9, 0] {
        let mut stream = edge.connect(&greeting[..len]).await;
        let silent = tokio::time::timeout(Duration::from_secs(1), stream.read_u8()).await;
        assert!(silent.is_err(), "{silent:?}");
        streams.push((stream, len));
    }
    edge.start.send(()).unwrap();
    for (mut stream, len) in streams {
        stream.write_all(&greeting[len..]).await.unwrap();
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        assert_eq!(head[3], SETTINGS, "what was said before is heard");
    }
}

/// After the timeout, the client can try another member.
#[tokio::test(start_paused = true)]
async fn delayed_http2_connection_times_out() {
    let (edge, began) = (StartingServer::new(), Instant::now());
    let mut stream = edge.connect(&greeting()).await;
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "closed");
    assert_eq!(began.elapsed().as_secs(), WAIT_MAX.as_secs());
}
