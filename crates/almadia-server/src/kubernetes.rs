//! Sends requests to the Kubernetes API with the pod's token.
//!
//! Each request uses a separate connection.

#[cfg(test)]
pub(crate) mod stub;

use crate::config::ApiObject;
use almadia_net::tls::{ClientFiles, Connector, Trust};
use almadia_net::url::Url;
use bytes::Buf;
use http_body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::HeaderValue;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Timeout for connecting, and for responses other than watches.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Maximum size of an object or watch event.
const OBJECT_BYTES_MAX: usize = 1024 * 1024;

/// The RBAC permission that a request requires, reported when access is denied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RbacPermission {
    /// The RBAC verbs, as written in a Role.
    pub(crate) verbs: &'static str,
    /// The kind of the object.
    pub(crate) kind: &'static str,
}

/// An API request with its dedicated connection.
pub(crate) struct ApiConnection {
    answer: Response<Incoming>,
    read: Vec<u8>,
    /// The task that drives the connection, aborted on drop.
    _driver: JoinSet<()>,
}

impl ApiConnection {
    /// Sends a GET request for `path`.
    pub(crate) async fn get(object: &ApiObject, right: RbacPermission, path: &str) -> Result<Self, String> {
        let request = Request::get(path).body(String::new());
        Self::open(object, right, request).await
    }

    /// Sends a JSON merge patch for the object at `path`.
    pub(crate) async fn patch(
        object: &ApiObject,
        right: RbacPermission,
        path: &str,
        merge: String,
    ) -> Result<Self, String> {
        let request = Request::patch(path).header("content-type", "application/merge-patch+json");
        Self::open(object, right, request.body(merge)).await
    }

    async fn open(
        object: &ApiObject,
        right: RbacPermission,
        request: Result<Request<String>, hyper::http::Error>,
    ) -> Result<Self, String> {
        let request = request.map_err(|error| error.to_string())?;
        let opened = timeout(ANSWER_MAX, Self::ask(object, request)).await;
        let conversation = opened.map_err(|_| "the Kubernetes API request timed out".to_owned())??;
        let (RbacPermission { verbs, kind }, name) = (right, &object.name);
        match conversation.answer.status() {
            StatusCode::OK => Ok(conversation),
            StatusCode::FORBIDDEN => Err(format!(
                "the Kubernetes API denied the request (403): the pod's ServiceAccount needs {verbs} on {} {name}",
                kind.to_lowercase()
            )),
            StatusCode::UNAUTHORIZED => Err("the Kubernetes API rejected the pod's token (401)".to_owned()),
            StatusCode::NOT_FOUND => Err(format!("{kind} {name} was not found in the Kubernetes API (404)")),
            status => Err(format!("the Kubernetes API returned {status}")),
        }
    }

    async fn ask(object: &ApiObject, mut request: Request<String>) -> Result<Self, String> {
        let url = Url::parse(&object.api).map_err(|error| format!("{}: {error}", object.api))?;
        let token = read_token(&object.account)?;
        let files = ClientFiles {
            trust: Trust::File(object.account.join("ca.crt")),
            certificate: None,
            key: None,
        };
        let tls = Connector::for_clients(&files).map_err(|error| error.to_string())?;
        let words = |error: std::io::Error| {
            format!("cannot connect to the Kubernetes API at {}: {error}", object.api)
        };
        let stream = TcpStream::connect((url.host.as_str(), url.port))
            .await
            .map_err(words)?;
        let stream = tls.connect(&url.host, stream, &[b"http/1.1"]).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let host = if url.host.contains(':') {
            format!("[{}]", url.host)
        } else {
            url.host
        };
        for (name, text) in [
            ("host", format!("{host}:{}", url.port)),
            ("authorization", format!("Bearer {token}")),
            ("accept", "application/json".to_owned()),
        ] {
            let text = HeaderValue::try_from(text).map_err(|error| format!("{name}: {error}"))?;
            request.headers_mut().insert(name, text);
        }
        Self::send(stream, request).await
    }

    async fn send<IO>(stream: IO, request: Request<String>) -> Result<Self, String>
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let broke = |error: hyper::Error| format!("the connection to the Kubernetes API failed: {error}");
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broke)?;
        let mut driver = JoinSet::new();
        driver.spawn(async move {
            // The reader of the connection notices its end.
            let _ = connection.await;
        });
        Ok(Self {
            answer: sender.send_request(request).await.map_err(broke)?,
            read: Vec::new(),
            _driver: driver,
        })
    }

    /// Reads the whole response body.
    pub(crate) async fn whole(&mut self) -> Result<Vec<u8>, String> {
        while self.more().await? {}
        Ok(std::mem::take(&mut self.read))
    }

    /// Reads the next line, or returns `None` at the end of the body.
    pub(crate) async fn line(&mut self) -> Result<Option<Vec<u8>>, String> {
        loop {
            if let Some(end) = self.read.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.read.drain(..=end).collect();
                return Ok(Some(line));
            }
            if !self.more().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the next chunk. Returns false at the end of the body.
    async fn more(&mut self) -> Result<bool, String> {
        let body = self.answer.body_mut();
        let Some(frame) = poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await else {
            return Ok(false);
        };
        let frame = frame.map_err(|error| format!("the connection to the Kubernetes API failed: {error}"))?;
        if let Ok(mut piece) = frame.into_data() {
            if self.read.len() + piece.remaining() > OBJECT_BYTES_MAX {
                return Err(format!(
                    "the Kubernetes API response exceeds {OBJECT_BYTES_MAX} bytes"
                ));
            }
            let bytes = piece.copy_to_bytes(piece.remaining());
            self.read.extend_from_slice(&bytes);
        }
        Ok(true)
    }
}

/// Reads the service account token. It is not cached, because Kubernetes rotates it.
fn read_token(account: &Path) -> Result<String, String> {
    let path = account.join("token");
    let token = std::fs::read_to_string(&path);
    let token = token.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(token.trim().to_owned())
}
