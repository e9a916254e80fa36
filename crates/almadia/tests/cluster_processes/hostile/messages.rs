//! Sends incomplete messages on unauthenticated connections.
//!
//! The test measures how much memory one connection can consume.

use super::{MIB, MemberUnderAttack, headers, sized};
use crate::deployment::succeeded;
use almadia_test_server::http2::{
    ACK, DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE, frame, hear, preface,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The longest allowed message: `--max-request-bytes` and gRPC's overhead.
const MESSAGE_BYTES: u32 = 2 * 1024 * 1024;

/// Maximum memory per connection.
const CONNECTION_BYTES_MAX: u64 = 4 * MESSAGE_BYTES as u64;

/// Time without data after which the connection counts as stalled.
const STALLED: Duration = Duration::from_secs(1);

const CHUNK_BYTES: u32 = 16 * 1024;

/// Maximum number of requests per connection.
const STREAMS_MAX: u32 = 200;

/// An unauthenticated connection may use at most four times the message size limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_messages_use_bounded_memory() {
    let victim = MemberUnderAttack::new().await.with_users().await;
    let count = sized(24, 100);
    let before = victim.resident_bytes();
    let mut sending = JoinSet::new();
    for _ in 0..count {
        let address = victim.address();
        sending.spawn(async move { UnauthenticatedConnection::connect(&address).await.fill().await });
    }
    let held = sending.join_all().await;
    let sent: u64 = held.iter().map(|one| one.sent).sum();
    let each = victim.resident_bytes().saturating_sub(before) / count;
    println!(
        "{count} clients without a login sent {} MiB of messages without an end; memory {} KiB each",
        sent / MIB,
        each / 1024
    );
    assert!(
        sent >= count * u64::from(MESSAGE_BYTES) / 2,
        "they were heard: {sent}"
    );
    assert!(each <= CONNECTION_BYTES_MAX, "{each} bytes for each connection");
    let words = ["put", "served", "still", "--user", "root:secret"];
    succeeded(&victim.deployment.almadia(&words));
    drop(held);
}

/// An unauthenticated HTTP/2 connection that respects flow control.
struct UnauthenticatedConnection {
    connection: TcpStream,
    /// Flow control windows: for the connection, for a new stream, and for each open stream.
    window: i64,
    stream_window: i64,
    open: BTreeMap<u32, i64>,
    sent: u64,
}

impl UnauthenticatedConnection {
    async fn connect(address: &str) -> Self {
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection.write_all(&preface(&[])).await.unwrap();
        Self {
            connection,
            window: 65_535,
            stream_window: 65_535,
            open: BTreeMap::new(),
            sent: 0,
        }
    }

    /// Sends maximum-size messages as far as flow control allows, withholding the last bytes of each.
    async fn fill(mut self) -> Self {
        let mut next = 1;
        while self.hear().await {
            while self.window >= i64::from(CHUNK_BYTES) && next < 2 * STREAMS_MAX {
                let ready = self
                    .open
                    .iter()
                    .find(|(_, left)| **left >= i64::from(CHUNK_BYTES));
                let stream = match ready {
                    Some((stream, _)) => *stream,
                    None => {
                        self.begin(next).await;
                        next += 2;
                        next - 2
                    }
                };
                self.send(stream, &[0; CHUNK_BYTES as usize]).await;
                // The last bytes are never sent.
                if self
                    .open
                    .get(&stream)
                    .is_some_and(|left| *left <= i64::from(CHUNK_BYTES))
                {
                    self.open.insert(stream, 0);
                }
            }
        }
        self
    }

    async fn begin(&mut self, stream: u32) {
        let _ = self
            .connection
            .write_all(&headers("/etcdserverpb.KV/Put", stream))
            .await;
        self.open
            .insert(stream, self.stream_window.min(i64::from(MESSAGE_BYTES)));
        let mut prefix = vec![0];
        prefix.extend((MESSAGE_BYTES - 5).to_be_bytes());
        self.send(stream, &prefix).await;
    }

    async fn send(&mut self, stream: u32, payload: &[u8]) {
        let _ = self.connection.write_all(&frame(DATA, 0, stream, payload)).await;
        self.window -= payload.len() as i64;
        if let Some(left) = self.open.get_mut(&stream) {
            *left -= payload.len() as i64;
        }
        self.sent += payload.len() as u64;
    }

    /// Reads the available frames. Returns false if the connection is closed.
    async fn hear(&mut self) -> bool {
        // Until the member has accepted a good part of a message, silence more likely means a busy machine.
        let limit = if self.sent < u64::from(MESSAGE_BYTES) / 2 {
            5 * STALLED
        } else {
            STALLED
        };
        let Ok(Some(received)) = timeout(limit, hear(&mut self.connection)).await else {
            return false;
        };
        let (stream, payload) = (received.stream, received.payload);
        let number = |bytes: &[u8]| i64::from(u32::from_be_bytes(bytes[..4].try_into().unwrap()));
        match received.kind {
            SETTINGS if received.flags == 0 => {
                let initial = payload.chunks(6).find(|setting| setting[..2] == [0, 4]);
                self.stream_window = initial.map_or(self.stream_window, |setting| number(&setting[2..]));
                let _ = self.connection.write_all(&frame(SETTINGS, ACK, 0, &[])).await;
            }
            WINDOW_UPDATE if stream == 0 => self.window += number(&payload),
            // Answered or cancelled: nothing more is sent on this stream.
            HEADERS | RST_STREAM => drop(self.open.remove(&stream)),
            _ => {}
        }
        true
    }
}
