//! Tests that ordinary bursts reach no limit, and that library limits are counted.

use super::connections::{metric, metrics};
use super::*;
use almadia_test_server::http2::{
    DATA, END_HEADERS, END_STREAM, HEADERS, PING, RST_STREAM, RawHttp2Connection, SETTINGS, frame,
    header_block, initial_window, payload,
};

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const ACTIONS: &str = "almadia_client_limit_actions_total";

/// More small DATA frames than h2 buffers by default, and more resets than a connection may cancel at once.
const BURST: u32 = 15_000;

fn open(path: &str, stream: u32) -> Vec<u8> {
    frame(
        HEADERS,
        END_HEADERS,
        stream,
        &header_block(path, b"localhost", &[]),
    )
}

/// Returns a renewal in a frame of its own, as grpc-go sends it.
fn renewal(stream: u32, id: u32) -> Vec<u8> {
    frame(
        DATA,
        0,
        stream,
        &payload(&pb::LeaseKeepAliveRequest { id: id.into() }),
    )
}

/// Waits until the server has read everything that was sent.
async fn ping(wire: &mut RawHttp2Connection) {
    wire.say(&frame(PING, 0, 0, &[1; 8])).await;
    wire.hear_kind(PING).await.expect("the connection stays open");
}

async fn assert_no_limit_acted(server: &TestServer) {
    let text = metrics(server).await;
    let counters = Vec::from_iter(text.lines().filter(|line| line.starts_with(ACTIONS)));
    assert!(
        !counters.is_empty() && counters.iter().all(|line| line.ends_with(" 0")),
        "{counters:#?}"
    );
}

pub fn limit_actions(limit: &str, action: &str) -> String {
    format!("{ACTIONS}{{limit=\"{limit}\",action=\"{action}\"}}")
}

/// The streams are interleaved, and cannot respond until the whole burst has arrived.
#[tokio::test]
async fn small_messages_within_window_are_answered_in_order() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    wire.say(&frame(SETTINGS, 0, 0, &initial_window(0))).await;
    wire.say(&[open(KEEP_ALIVE, 1), open(KEEP_ALIVE, 3)].concat())
        .await;
    wire.say(&Vec::from_iter(
        (0..BURST).flat_map(|id| renewal(1 + id % 2 * 2, id)),
    ))
    .await;
    ping(&mut wire).await;
    wire.say(&frame(SETTINGS, 0, 0, &initial_window(1 << 30))).await;
    wire.say(&frame(DATA, END_STREAM, 1, &[])).await;
    let mut responses = Vec::new();
    loop {
        let frame = wire.hear().await.expect("the connection stays open");
        match (frame.stream, frame.kind) {
            (1, DATA) => responses.extend(frame.payload),
            (1, HEADERS) if frame.flags & END_STREAM != 0 => break,
            _ => {}
        }
    }
    let mut rest = &responses[..];
    for id in (0..BURST).step_by(2) {
        // The last byte of a short message's prefix is also its length as a varint.
        rest = &rest[4..];
        let response: pb::LeaseKeepAliveResponse =
            prost::Message::decode_length_delimited(&mut rest).expect("it is a response");
        assert_eq!(response.id, i64::from(id));
    }
    assert_no_limit_acted(&server).await;
}

/// A stream may fail, for example without a leader, while many of its messages are in transit.
#[tokio::test]
async fn messages_for_ended_stream_are_ignored() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    wire.say(&open("/etcdserverpb.Lease/Unknown", 1)).await;
    wire.hear_kind(RST_STREAM).await.expect("the stream ends");
    wire.say(&renewal(1, 1).repeat(BURST as usize)).await;
    ping(&mut wire).await;
}

/// Go ends every stream with a reset, including that of `KeepAliveOnce`.
#[tokio::test]
async fn closing_answered_streams_is_not_limited() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    let streams = || (0..BURST).map(|number| 2 * number + 1);
    wire.say(&Vec::from_iter(
        streams().flat_map(|stream| open(KEEP_ALIVE, stream)),
    ))
    .await;
    for _ in streams() {
        wire.hear_kind(HEADERS).await.expect("the stream is open");
    }
    let close = |stream| frame(RST_STREAM, 0, stream, &8u32.to_be_bytes());
    wire.say(&Vec::from_iter(streams().flat_map(close))).await;
    ping(&mut wire).await;
    assert_no_limit_acted(&server).await;
}

#[tokio::test]
async fn limits_of_http_libraries_are_counted() {
    const CONTINUATION: u8 = 9;
    let server = TestServer::new().await;
    let endless_headers = [
        frame(HEADERS, 0, 3, &[]),
        frame(CONTINUATION, 0, 3, &[]).repeat(99),
    ];
    let no_method = |number: u32| frame(HEADERS, END_HEADERS, 2 * number + 3, &[0x84]);
    for (limit, frames) in [
        ("empty_frames", frame(DATA, 0, 1, &[]).repeat(200)),
        ("header_size", endless_headers.concat()),
        ("protocol", frame(DATA, 0, 0, &[0])),
        ("stream_errors", (0..BURST).flat_map(no_method).collect()),
    ] {
        let mut wire = RawHttp2Connection::settled(server.address).await;
        wire.say(&[open(KEEP_ALIVE, 1), frames].concat()).await;
        wire.hear_end().await;
        assert_eq!(
            metric(&server, &limit_actions(limit, "close")).await,
            1.0,
            "{limit}"
        );
    }
    let mut wire = RawHttp2Connection::settled(server.address).await;
    wire.say(&no_method(0)).await;
    wire.hear_kind(RST_STREAM).await.expect("it is malformed");
    assert!(metric(&server, &limit_actions("stream_protocol", "reset")).await > 0.0);
    let mut http1 = RawHttp2Connection::silent(server.address).await;
    http1
        .say(format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(200)).as_bytes())
        .await;
    http1.hear_end().await;
    assert_eq!(metric(&server, &limit_actions("header_size", "close")).await, 2.0);
}
