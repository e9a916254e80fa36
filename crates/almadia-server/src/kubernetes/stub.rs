//! Fakes the Kubernetes API on loopback, with TLS and tokens, for tests.

use crate::config::ApiObject;
use almadia_net::tls::issue::Purpose;
use almadia_net::tls::testing::TestCa;
use almadia_net::tls::{Acceptor, Scope, TlsFiles};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::task::JoinSet;

/// A fake API server that serves one StatefulSet, accepts patches, and records all requests.
pub(crate) struct FakeApiServer {
    state: Arc<Mutex<FakeApiState>>,
    changes: broadcast::Sender<String>,
    address: std::net::SocketAddr,
    office: TestCa,
    _serving: JoinSet<()>,
}

/// The fake server's state.
#[derive(Default)]
pub(crate) struct FakeApiState {
    pub(crate) size: String,
    version: u64,
    pub(crate) token: String,
    /// The requested paths.
    pub(crate) asked: Vec<String>,
    /// The merge patches received.
    pub(crate) merged: Vec<String>,
    /// An error response to send instead of the object.
    pub(crate) refusal: Option<&'static str>,
    /// Whether watches end after their first event, as behind a proxy that does not stream.
    pub(crate) ends_watches: bool,
}

impl FakeApiState {
    fn object(&self) -> String {
        let (size, version) = (&self.size, self.version);
        format!(
            r#"{{"kind":"StatefulSet","metadata":{{"name":"almadia","resourceVersion":"{version}"}},"spec":{{"replicas":{size}}}}}"#
        )
    }
}

impl FakeApiServer {
    pub(crate) async fn new() -> Self {
        let office = TestCa::new();
        office.issue("api", &["127.0.0.1"], Purpose::Server);
        let acceptor = Arc::new(Acceptor::for_tests(TlsFiles {
            scope: Scope::Client,
            certificate: Some(office.path("api.crt")),
            key: Some(office.path("api.key")),
            ..TlsFiles::default()
        }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(FakeApiState {
            size: "3".to_owned(),
            token: "first".to_owned(),
            ..FakeApiState::default()
        }));
        let (changes, _) = broadcast::channel(16);
        let mut serving = JoinSet::new();
        let (told, noted) = (changes.clone(), state.clone());
        serving.spawn(async move {
            let mut conversations = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (acceptor, noted, told) = (acceptor.clone(), noted.clone(), told.clone());
                conversations.spawn(async move {
                    if let Ok(shaken) = acceptor.accept(stream).await {
                        answer(shaken.stream, noted, told).await;
                    }
                });
            }
        });
        Self {
            state,
            changes,
            address,
            office,
            _serving: serving,
        }
    }

    /// Returns an object reference whose service account files are in the test CA's directory.
    pub(crate) fn object(&self, name: &str) -> ApiObject {
        let account = self.office.path("account");
        std::fs::create_dir_all(&account).unwrap();
        std::fs::copy(self.office.path("ca.crt"), account.join("ca.crt")).unwrap();
        std::fs::write(account.join("token"), "first\n").unwrap();
        ApiObject {
            api: format!("https://{}", self.address),
            account,
            namespace: "stores".to_owned(),
            name: name.to_owned(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, FakeApiState> {
        self.state.lock().unwrap()
    }

    /// Broadcasts an event to any open watches.
    pub(crate) fn tell(&self, event: &str) {
        let _ = self.changes.send(event.to_owned());
    }

    pub(crate) fn scale(&self, size: &str) {
        let mut state = self.state();
        state.size = size.to_owned();
        state.version += 1;
        let event = format!("{{\"type\":\"MODIFIED\",\"object\":{}}}\n", state.object());
        self.tell(&event);
    }

    pub(crate) fn asked(&self) -> Vec<String> {
        self.state().asked.clone()
    }
}

/// Serves one request with an object, or with events until the connection or the watch ends.
async fn answer<IO>(mut stream: IO, state: Arc<Mutex<FakeApiState>>, changes: broadcast::Sender<String>)
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => request.push(byte),
            Err(_) => return,
        }
    }
    let request = String::from_utf8(request).unwrap();
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut merge = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    if stream.read_exact(&mut merge).await.is_err() {
        return;
    }
    let path = request.split(' ').nth(1).unwrap().to_owned();
    let mut events = changes.subscribe();
    let (status, body) = {
        let mut state = state.lock().unwrap();
        state.asked.push(path.clone());
        let authorized = request.contains(&format!("authorization: Bearer {}\r\n", state.token));
        match state.refusal {
            _ if !authorized => ("401 Unauthorized", String::new()),
            Some(refusal) => (refusal, String::new()),
            None if request.starts_with("PATCH ") => {
                assert!(request.contains("content-type: application/merge-patch+json\r\n"));
                state.merged.push(String::from_utf8(merge).unwrap());
                ("200 OK", "{}".to_owned())
            }
            None => ("200 OK", state.object()),
        }
    };
    if !path.contains("watch=true") || status != "200 OK" {
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", body.len());
        let _ = stream.write_all((head + &body).as_bytes()).await;
        return;
    }
    let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
    let _ = stream.write_all(head.as_bytes()).await;
    // As after a restart of the API server, the version of an unchanged object has expired.
    let mut next = Some(if path.contains("resourceVersion=") {
        "{\"type\":\"ERROR\",\"object\":{\"code\":410}}\n".to_owned()
    } else {
        format!("{{\"type\":\"ADDED\",\"object\":{body}}}\n")
    });
    let ends_watches = state.lock().unwrap().ends_watches;
    while let Some(event) = next {
        let chunk = format!("{:x}\r\n{event}\r\n", event.len());
        if stream.write_all(chunk.as_bytes()).await.is_err() || event.contains("ERROR") || ends_watches {
            let _ = stream.write_all(b"0\r\n\r\n").await;
            return;
        }
        next = events.recv().await.ok();
    }
}
