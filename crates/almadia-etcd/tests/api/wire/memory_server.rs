//! Serves the API over in-memory connections, so that tests control time and buffer sizes.

use almadia_etcd::{Config, Connection, Limits, ServedProtocols};
use almadia_test_server::{FakeBackend, serve};
use std::convert::Infallible;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};
use tokio::sync::mpsc;

/// A request that creates a watch on the key `a`.
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

pub type Client = BufReader<DuplexStream>;

pub struct MemoryServer(mpsc::UnboundedSender<Result<Connection, Infallible>>);

impl MemoryServer {
    pub fn new(limits: Limits) -> Self {
        let (tx, mut rx) = mpsc::unbounded_channel();
        let incoming = futures_util::stream::poll_fn(move |cx| rx.poll_recv(cx));
        let config = Config {
            limits,
            ..Config::default()
        };
        tokio::spawn(serve(
            FakeBackend::new(),
            config,
            Box::pin(incoming),
            Box::pin(std::future::pending()),
        ));
        Self(tx)
    }

    pub async fn send(&self, served: ServedProtocols, request: impl AsRef<[u8]>) -> Client {
        let (mut client, server) = duplex(16 * 1024);
        let connection = Connection::new(Box::new(server), None, None).serving(served);
        assert!(self.0.send(Ok(connection)).is_ok());
        client.write_all(request.as_ref()).await.unwrap();
        BufReader::new(client)
    }

    /// Sends a request, half-closes the connection, and returns the whole response.
    pub async fn exchange(&self, served: ServedProtocols, request: &str) -> String {
        let (mut client, mut response) = (self.send(served, request).await, String::new());
        client.shutdown().await.unwrap();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Sets the key `a` to a value with this length in base64.
    pub async fn put(&self, len: usize) {
        let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(len));
        assert_ok(
            &self
                .exchange(ServedProtocols::Everything, &post("kv/put", &body))
                .await,
        );
    }

    /// Returns a client whose watch of the key `a` has been created.
    pub async fn watch(&self) -> Client {
        let mut client = self.send(ServedProtocols::Everything, post("watch", WATCH)).await;
        while !line(&mut client).await.is_empty() {}
        assert_eq!(chunk(&mut client).await.unwrap()["result"]["created"], true);
        client
    }
}

pub fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n")
}

pub fn post(path: &str, body: &str) -> String {
    let len = body.len();
    format!("POST /v3/{path} HTTP/1.1\r\nhost: a\r\ncontent-length: {len}\r\n\r\n{body}")
}

#[track_caller]
pub fn assert_ok(response: &str) {
    assert_eq!(response.get(9..12), Some("200"), "{response}");
}

/// Returns the next chunk, which must be one JSON object; `None` if the connection ends first.
pub async fn chunk(client: &mut Client) -> Option<serde_json::Value> {
    let mut bytes = vec![0; usize::from_str_radix(&line(client).await, 16).ok()? + 2];
    client.read_exact(&mut bytes).await.ok()?;
    Some(serde_json::from_slice(&bytes).expect("a chunk is a whole response"))
}

async fn line(client: &mut Client) -> String {
    let mut line = String::new();
    client.read_line(&mut line).await.unwrap();
    line.trim_end().to_owned()
}
