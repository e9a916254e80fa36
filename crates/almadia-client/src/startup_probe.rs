//! Probes an unresponsive member over HTTP/1 to find out why it is not ready.
//!
//! A starting member does not respond to HTTP/2, so that gRPC clients use other members. `/readyz` reports the reason.

use std::io;
use std::time::Duration;

use almadia_proto::almadia_v1::FailureCause;
use almadia_proto::internal::{CAUSE_HEADER, response_cause};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::global::Address;
use crate::request_failure::RequestFailure;

/// Delay before probing, within which a ready member would have responded.
const SILENCE: Duration = Duration::from_millis(300);

/// Maximum response size to read. The reason is a single line.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// Returns why a member is not ready, or `None` if it is ready or unreachable. Waits briefly first, so that a ready
/// member can respond to other requests.
pub async fn why(address: &Address) -> Option<RequestFailure> {
    sleep(SILENCE).await;
    reason(&get(address, "/readyz", ANSWER_BYTES_MAX).await?)
}

/// Returns the head and the body of the response to a GET, cut at `bytes_max`. The caller must apply a timeout.
pub(crate) async fn get(address: &Address, path: &str, bytes_max: u64) -> Option<String> {
    let host = address
        .socket_path()
        .map_or(address.authority.as_str(), |_| address.host());
    // With HTTP/1.1, etcd would send a long body in chunks.
    let request = &format!("GET {path} HTTP/1.0\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    match address.socket_path() {
        Some(path) => probe(UnixStream::connect(path).await.ok()?, address, request, bytes_max).await,
        None => {
            probe(
                TcpStream::connect(&address.authority).await.ok()?,
                address,
                request,
                bytes_max,
            )
            .await
        }
    }
}

async fn probe(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &Address,
    request: &str,
    bytes_max: u64,
) -> Option<String> {
    if address.is_tls {
        let connector = address.security.connector().ok()?;
        let stream = connector.connect(address.host(), stream, &[b"http/1.1"]).await;
        ask(stream.ok()?, request, bytes_max).await.ok()
    } else {
        ask(stream, request, bytes_max).await.ok()
    }
}

/// Completes if all of these members are still starting. Never completes if one is ready or unreachable.
pub async fn none_serves(addresses: Vec<Address>) {
    let mut asking = JoinSet::new();
    for address in addresses {
        asking.spawn(async move { why(&address).await.is_some() });
    }
    if !asking.join_all().await.into_iter().all(|waits| waits) {
        std::future::pending::<()>().await;
    }
}

async fn ask<IO: AsyncRead + AsyncWrite + Unpin>(
    mut stream: IO,
    request: &str,
    bytes_max: u64,
) -> io::Result<String> {
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(bytes_max).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn reason(answer: &str) -> Option<RequestFailure> {
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let line = body.lines().next()?;
    let header = head
        .lines()
        .find_map(|header| header.strip_prefix(CAUSE_HEADER)?.strip_prefix(": "));
    let cause = response_cause(header, line);
    matches!(cause, FailureCause::Starting | FailureCause::AwaitsAdmission)
        .then(|| RequestFailure::new(cause, line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_identity::NOT_YET;

    #[test]
    fn only_starting_member_reports_reason() {
        let head = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 9\r\n\r\n";
        let failure = reason(&format!("{head}{NOT_YET}a is silent\n")).unwrap();
        assert_eq!(failure.message, format!("{NOT_YET}a is silent"));
        assert!(failure.is_from_running_member());
        let typed = "HTTP/1.1 503 \r\nalmadia-cause: FAILURE_CAUSE_AWAITS_ADMISSION\r\n\r\nany text";
        assert_eq!(reason(typed).unwrap().cause, FailureCause::AwaitsAdmission);
        for other in ["", "no HTTP", head, &format!("{head}[-]leader failed\n")] {
            assert!(reason(other).is_none(), "{other:?}");
        }
    }
}
