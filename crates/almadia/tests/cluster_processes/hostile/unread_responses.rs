//! Requests large responses on as many streams as allowed, and reads nothing.

use super::{KIB, MIB, MemberUnderAttack, request, sized};
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
use almadia_test_server::http2::{self, content_block, greeting, initial_window, preface};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// Response size, just below the maximum, made up of either one large value or many small ones.
const ANSWER_BYTES: usize = 1_500_000;
const SMALL_VALUE_BYTES: usize = 1000;

/// Maximum memory per unread response: one chunk, HTTP/2's send buffer (64 KiB), and the request's state.
const UNTAKEN_BYTES_MAX: u64 = 128 * KIB;

/// Maximum memory per connection, for its coalesced writes and other buffers.
const CONNECTION_BYTES_MAX: u64 = 512 * KIB;

/// Maximum total memory for large lines of the JSON gateway.
const LINES_BYTES_MAX: u64 = 16 * MIB;

/// Timeout after which an unread response is dropped and its connection is closed.
const PATIENCE: &str = "3s";
const CLOSED_WITHIN: Duration = Duration::from_secs(60);

/// A JSON request to watch the key "large" from revision 1.
const WATCH: &str = r#"{"create_request":{"key":"bGFyZ2U=","start_revision":1}}"#;

fn read(key: &str, range_end: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

/// Encodes the client's requests, one per stream. They cover one large value, many small values, unary and streaming
/// responses, and JSON lines.
fn greed(preface: &[u8], streams: usize) -> Vec<u8> {
    let mut bytes = preface.to_vec();
    let watch = content_block("/v3/watch", b"x", b"application/json");
    for stream in 0..streams {
        let id = 2 * stream as u32 + 1;
        let read = [read("large", ""), read("small/", "small0")][stream / 3 % 2].clone();
        bytes.extend(match stream % 3 {
            0 => request("/etcdserverpb.KV/Range", id, &read),
            1 => request("/etcdserverpb.KV/RangeStream", id, &read),
            _ => http2::request(id, &watch, WATCH.as_bytes()),
        });
    }
    bytes
}

/// Other clients must get the same response meanwhile, and a client that reads nothing must be disconnected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_use_bounded_memory() {
    let lines = LINES_BYTES_MAX.to_string();
    let victim =
        MemberUnderAttack::with(&["--client-body-timeout", PATIENCE, "--max-answer-bytes", &lines]).await;
    let (connections, streams) = sized((2, 200), (4, 1000));
    let mut kv = KvClient::new(victim.client().await.channel());
    let mut put = async |key: String, bytes| {
        let put = PutRequest {
            key: key.into(),
            value: vec![b'v'; bytes].into(),
            ..Default::default()
        };
        kv.put(put).await.expect("there is room");
    };
    put("large".to_owned(), ANSWER_BYTES).await;
    for number in 0..ANSWER_BYTES / SMALL_VALUE_BYTES {
        put(format!("small/{number}"), SMALL_VALUE_BYTES).await;
    }
    let address = victim.address();
    // Without a window nothing can be sent. With the largest windows everything can, but the socket is not read.
    let prefaces = [preface(&initial_window(0)), greeting()];
    let attack = async {
        let mut open = Vec::new();
        for number in 0..connections {
            let mut connection = TcpStream::connect(&address).await.unwrap();
            let greed = greed(&prefaces[number % 2], streams);
            connection.write_all(&greed).await.unwrap();
            open.push(connection);
        }
        let (began, mut reads, mut closed) = (Instant::now(), 0, 0);
        while closed < connections && began.elapsed() < CLOSED_WITHIN {
            let found = kv.range(read("large", "")).await.expect("others are served");
            assert_eq!(found.into_inner().kvs[0].value.len(), ANSWER_BYTES);
            reads += 1;
            let ended = "almadia_client_connections_ended_total{reason=\"untaken\"} ";
            closed = victim.gauge(ended).await as usize;
        }
        (reads, closed, began.elapsed())
    };
    let what =
        format!("{connections} clients that ask for 1.5 MB on {streams} streams each, and read nothing");
    let requests = (connections * streams) as u64;
    let bytes = requests * UNTAKEN_BYTES_MAX + connections as u64 * CONNECTION_BYTES_MAX + LINES_BYTES_MAX;
    assert!(
        bytes < requests * ANSWER_BYTES as u64 / 4,
        "as much as all of it would prove nothing"
    );
    let (_, (reads, closed, took)) = victim.watched(&what, bytes, Instant::now(), attack).await;
    println!("{reads} reads of the same value by another client; all were closed after {took:.1?}");
    assert_eq!(closed, connections, "who takes nothing is thrown out");
}
