//! Asks a silent member over HTTP/1 why it does not serve yet.
//!
//! A starting member leaves HTTP/2 unanswered, so that gRPC clients use the others; `/readyz` has the reason.

use std::io;
use std::time::Duration;

use almadia_identity::NOT_YET;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::global::Address;

/// A serving member responds before this.
const SILENCE: Duration = Duration::from_millis(300);

/// At most this much of a response is read: a reason is one line.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// The reason. It waits a moment first, in which a serving member would respond to other requests. `None` from a member that serves
/// or is unreachable.
pub async fn why(address: &Address) -> Option<String> {
    sleep(SILENCE).await;
    let stream = TcpStream::connect(&address.authority).await.ok()?;
    let answer = if address.is_tls {
        let connector = address.security.connector().ok()?;
        let stream = connector.connect(address.host(), stream, &[b"http/1.1"]).await;
        ask(stream.ok()?, address).await
    } else {
        ask(stream, address).await
    };
    reason(&answer.ok()?)
}

/// Returns when none of these members serves yet; never if one of them does or is unreachable.
pub async fn none_serves(addresses: Vec<Address>) {
    let mut asking = JoinSet::new();
    for address in addresses {
        asking.spawn(async move { why(&address).await.is_some() });
    }
    if !asking.join_all().await.into_iter().all(|waits| waits) {
        std::future::pending::<()>().await;
    }
}

async fn ask<IO: AsyncRead + AsyncWrite + Unpin>(mut stream: IO, address: &Address) -> io::Result<String> {
    let host = &address.authority;
    let request = format!("GET /readyz HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn reason(answer: &str) -> Option<String> {
    let (_, body) = answer.split_once("\r\n\r\n")?;
    let line = body.strip_prefix(NOT_YET)?.lines().next()?;
    Some(format!("{NOT_YET}{line}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_starting_member_has_a_reason() {
        let head = "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 9\r\n\r\n";
        let told = reason(&format!("{head}{NOT_YET}a is silent\n"));
        assert_eq!(told, Some(format!("{NOT_YET}a is silent")));
        for other in ["", "no HTTP", head, &format!("{head}[-]leader failed\n")] {
            assert_eq!(reason(other), None, "{other:?}");
        }
    }
}
