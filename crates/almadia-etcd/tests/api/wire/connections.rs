//! Tests stalled and idle connections, and connection limits.
//!
//! Such connections are closed while other clients are served. The tests use real time with short timeouts.

use super::bursts::limit_actions;
use super::*;
use almadia_etcd::{Config, Limits};
use almadia_test_server::BackendFaults;
use almadia_test_server::http2::{
    ACK, DATA, END_HEADERS, END_STREAM, GO_AWAY, HEADERS, PING, RST_STREAM, RawHttp2Connection, SETTINGS,
    WINDOW_UPDATE, frame, header_block, hear, payload, request,
};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PUT: &str = "/etcdserverpb.KV/Put";

async fn server(limits: Limits) -> TestServer {
    TestServer::with(Config {
        limits,
        // A stuck request stays stuck, however slow the machine is.
        request_timeout: Duration::from_secs(600),
        ..Config::default()
    })
    .await
}

fn impatient() -> Limits {
    Limits {
        header_timeout: Duration::from_millis(200),
        body_timeout: Duration::from_millis(200),
        ..Limits::default()
    }
}

/// Scrapes `/metrics`.
pub async fn metrics(server: &TestServer) -> String {
    let mut connection = TcpStream::connect(server.address)
        .await
        .expect("the server listens");
    let request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    connection.write_all(request).await.expect("the server reads");
    let mut text = String::new();
    connection
        .read_to_string(&mut text)
        .await
        .expect("the answer is text");
    assert!(text.starts_with("HTTP/1.1 200 OK"), "{text}");
    text
}

/// Returns the value of a metric that occurs once.
pub async fn metric(server: &TestServer, name: &str) -> f64 {
    let text = metrics(server).await;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("{name} is not in {text}"))
        .parse()
        .expect("a number")
}

#[tokio::test]
async fn silent_and_slow_connections_are_closed() {
    let mut server = server(impatient()).await;
    let mut silent = RawHttp2Connection::silent(server.address).await;
    let mut half_a_preface = RawHttp2Connection::silent(server.address).await;
    half_a_preface.say(b"PRI * HTTP/2.0\r\n").await;
    let slow = TcpStream::connect(server.address)
        .await
        .expect("the server listens");
    let (mut slow_read, mut slow_write) = slow.into_split();
    let drip = tokio::spawn(async move {
        let mut interval = tokio::time::interval(Duration::from_millis(10));
        for byte in b"GET /metrics HTTP/1.1\r\nHost: "
            .iter()
            .chain(std::iter::repeat(&b'x'))
        {
            interval.tick().await;
            if slow_write.write_all(&[*byte]).await.is_err() {
                return;
            }
        }
    });
    server.must_put("k", "v").await;
    silent.hear_end().await;
    half_a_preface.hear_end().await;
    let _ = slow_read.read_to_end(&mut Vec::new()).await;
    drip.await.expect("the server has closed it");
    server.must_put("k", "v").await;
    let slow = "almadia_client_connections_ended_total{reason=\"slow_headers\"}";
    assert_eq!(metric(&server, slow).await, 3.0);
}

#[tokio::test]
async fn http1_connection_may_idle_between_requests() {
    let server = server(impatient()).await;
    let mut connection = TcpStream::connect(server.address)
        .await
        .expect("the server listens");
    for _ in 0..2 {
        let request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
        connection.write_all(request).await.expect("the server reads");
        let mut start = [0; 15];
        connection.read_exact(&mut start).await.expect("it is answered");
        assert_eq!(&start, b"HTTP/1.1 200 OK");
        // Several times the limit for headers; the client meanwhile reads the rest of the response.
        let pause = tokio::time::timeout(Duration::from_millis(700), async {
            let mut rest = [0; 4096];
            while connection.read(&mut rest).await.expect("it is kept") > 0 {}
        });
        assert!(pause.await.is_err(), "the server has closed it");
    }
}

#[tokio::test]
async fn incomplete_message_times_out() {
    let mut server = server(impatient()).await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let block = header_block(PUT, b"localhost", &[]);
    let whole = payload(&put_request("k", &"v".repeat(1000)));
    wire.say(&frame(HEADERS, END_HEADERS, 1, &block)).await;
    wire.say(&frame(DATA, 0, 1, &whole[..500])).await;
    wire.say(&frame(HEADERS, END_HEADERS, 3, &block)).await;
    for _ in 0..2 {
        let refused = wire.hear_kind(HEADERS).await.expect("it is answered");
        assert_ne!(refused.flags & END_STREAM, 0, "with nothing but a status");
    }
    assert_eq!(metric(&server, "almadia_late_messages_total").await, 2.0);
    assert_eq!(server.must_get(get_request("k")).await.count, 0);
}

#[tokio::test]
async fn idle_connection_is_closed_unless_it_has_watch() {
    let limits = Limits {
        idle_timeout: Duration::from_millis(300),
        ..impatient()
    };
    let mut server = server(limits).await;
    let mut idle = RawHttp2Connection::open(server.address).await;
    let mut watching = RawHttp2Connection::open(server.address).await;
    watch(&mut watching).await;
    assert!(idle.hear_kind(GO_AWAY).await.is_some());
    idle.hear_end().await;
    server.must_put("k", "v").await;
    watching.hear_kind(DATA).await.expect("the event comes");
}

/// Returns the request for a watch on "k".
fn create_watch() -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest {
                key: bytes("k"),
                ..Default::default()
            },
        )),
    }
}

/// Creates a watch on "k" with the first stream of a connection.
async fn watch(wire: &mut RawHttp2Connection) {
    let block = header_block("/etcdserverpb.Watch/Watch", b"localhost", &[]);
    wire.say(&frame(HEADERS, END_HEADERS, 1, &block)).await;
    wire.say(&frame(DATA, 0, 1, &payload(&create_watch()))).await;
    wire.hear_kind(DATA).await.expect("the watch is made");
}

/// A client that acknowledges pings stays connected, however long it is idle.
#[tokio::test]
async fn keepalive_timeout_closes_connection_and_watch() {
    const WATCHES: &str = "etcd_debugging_mvcc_watcher_total";
    let mut server = TestServer::with(Config {
        keepalive_interval: Duration::from_millis(100),
        // Answers may be slow on a busy machine.
        keepalive_timeout: Duration::from_secs(2),
        ..Config::default()
    })
    .await;
    let (mut gone, mut alive) = (
        RawHttp2Connection::open(server.address).await,
        RawHttp2Connection::open(server.address).await,
    );
    watch(&mut gone).await;
    watch(&mut alive).await;
    assert_eq!(metric(&server, WATCHES).await, 2.0);
    let answering = tokio::spawn(async move {
        let mut answered = 0;
        loop {
            let heard = alive.hear().await.expect("it stays");
            match heard.kind {
                PING if heard.flags & ACK == 0 => {
                    alive.say(&frame(PING, ACK, 0, &heard.payload)).await;
                    answered += 1;
                }
                DATA => return answered,
                _ => {}
            }
        }
    });
    let began = std::time::Instant::now();
    while metric(&server, WATCHES).await > 1.0 {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "the silent one is kept"
        );
    }
    gone.hear_end().await;
    assert_eq!(
        metric(&server, &limit_actions("ping_timeout", "close")).await,
        1.0
    );
    server.must_put("k", "v").await;
    let answered: u32 = answering.await.expect("the event comes");
    assert!(
        answered > 2,
        "{answered} pings in all the time of the other's end"
    );
}

#[tokio::test]
async fn connection_over_limit_evicts_idle_one() {
    let limits = Limits {
        connections_max: 4,
        ..Limits::default()
    };
    let mut server = server(limits).await;
    let mut idle = Vec::new();
    for _ in 0..10 {
        let mut wire = RawHttp2Connection::open(server.address).await;
        wire.hear_kind(SETTINGS).await.expect("it is accepted");
        idle.push(wire);
    }
    // The test's own client reconnects by itself, too.
    while server.kv.put(put_request("k", "v")).await.is_err() {}
    for wire in &mut idle[..6] {
        wire.hear_end().await;
    }
}

#[tokio::test]
async fn server_advertises_max_concurrent_streams() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let settings = wire.hear_kind(SETTINGS).await.expect("the server greets");
    let streams = settings.payload.chunks(6).find(|setting| setting[..2] == [0, 3]);
    assert_eq!(streams.expect("it says so")[2..], 125_000u32.to_be_bytes());
}

/// The Java client opens one stream per watch on a single connection, and etcd does not limit their number.
#[tokio::test]
async fn connection_supports_ten_thousand_watch_streams() {
    const STREAMS: u32 = 10_000;
    let mut server = TestServer::new().await;
    let wire = RawHttp2Connection::settled(server.address).await;
    let (mut read, mut write) = wire.0.into_split();
    let asking = tokio::spawn(async move {
        let create = payload(&create_watch());
        let block = header_block("/etcdserverpb.Watch/Watch", b"localhost", &[]);
        let mut bytes = Vec::new();
        for number in 0..STREAMS {
            bytes.extend(frame(HEADERS, END_HEADERS, 2 * number + 1, &block));
            bytes.extend(frame(DATA, 0, 2 * number + 1, &create));
        }
        let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
        bytes.extend(request(2 * STREAMS + 1, &block, &payload(&get_request("k"))));
        write.write_all(&bytes).await.expect("the server reads");
        write
    });
    let (mut made, mut is_read) = (0, false);
    while made < STREAMS || !is_read {
        let frame = hear(&mut read).await.expect("the connection lives");
        assert_ne!(frame.kind, RST_STREAM, "{frame:?}");
        if frame.kind == DATA {
            made += u32::from(frame.stream < 2 * STREAMS);
            is_read |= frame.stream > 2 * STREAMS;
        }
    }
    let _open = asking.await.expect("all is said");
    server.must_put("k", "v").await;
    for _ in 0..STREAMS {
        while hear(&mut read).await.expect("each hears of it").kind != DATA {}
    }
}

/// The error code means that the request was not processed, so gRPC retries it transparently. New streams are accepted
/// again once another one ends.
#[tokio::test]
async fn stream_over_limit_is_refused() {
    const STREAMS_MAX: u32 = 5;
    const REFUSED_STREAM: u32 = 7;
    let mut server = server(Limits {
        streams_max: STREAMS_MAX,
        ..Limits::default()
    })
    .await;
    let stuck = BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    };
    server.backend.set_faults(stuck);
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    let ask = |number: u32| request(2 * number + 1, &block, &payload(&get_request("k")));
    let mut wire = RawHttp2Connection::settled(server.address).await;
    for number in 0..STREAMS_MAX {
        wire.say(&ask(number)).await;
    }
    while metric(&server, "almadia_client_requests_busiest_connection").await < f64::from(STREAMS_MAX) {}
    wire.say(&ask(STREAMS_MAX)).await;
    let refused = wire.hear_kind(RST_STREAM).await.expect("it is refused");
    assert_eq!(refused.stream, 2 * STREAMS_MAX + 1);
    assert_eq!(refused.payload[..], REFUSED_STREAM.to_be_bytes());
    for action in ["pause", "reset"] {
        assert_eq!(metric(&server, &limit_actions("streams", action)).await, 1.0);
    }
    let barriers = server.backend.barriers.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(barriers, u64::from(STREAMS_MAX), "one was not read");
    wire.say(&frame(RST_STREAM, 0, 1, &8u32.to_be_bytes())).await;
    while metric(&server, "almadia_client_requests_busiest_connection").await >= f64::from(STREAMS_MAX) {}
    server.backend.set_faults(BackendFaults::default());
    wire.say(&ask(STREAMS_MAX + 1)).await;
    let answered = wire.hear_kind(HEADERS).await.expect("there is room");
    assert_eq!(answered.stream, 2 * (STREAMS_MAX + 1) + 1);
    server.must_put("k", "v").await;
}

/// One message fits a stream's window, and two fit the connection's. A client that sends more is disconnected.
#[tokio::test]
async fn flow_control_windows_follow_message_size() {
    let server = TestServer::new().await;
    let message_bytes = Config::default().message_bytes_max() as u32;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let settings = wire.hear_kind(SETTINGS).await.expect("the server greets");
    let window = settings.payload.chunks(6).find(|setting| setting[..2] == [0, 4]);
    assert_eq!(window.expect("it says so")[2..], message_bytes.to_be_bytes());
    let update = wire.hear_kind(WINDOW_UPDATE).await.expect("for the connection");
    let more = u32::from_be_bytes(update.payload[..].try_into().expect("four bytes"));
    assert_eq!(more + 65_535, 2 * message_bytes);
    wire.say(&frame(SETTINGS, ACK, 0, &[])).await;
    // A message longer than its stream's window, without a pause: the server treats it as an attack.
    let block = header_block(PUT, b"localhost", &[]);
    wire.say(&frame(HEADERS, END_HEADERS, 1, &block)).await;
    for _ in 0..2 * message_bytes / (16 * 1024) + 8 {
        wire.say(&frame(DATA, 0, 1, &[0; 16 * 1024])).await;
    }
    loop {
        match wire.hear().await {
            None => break,
            Some(frame) if [RST_STREAM, GO_AWAY].contains(&frame.kind) => break,
            Some(_) => {}
        }
    }
}

/// The rejection is immediate, for both gRPC and HTTP.
#[tokio::test]
async fn request_limit_applies_across_connections() {
    const REFUSED: &str = "almadia_client_requests_refused_total";
    let mut server = server(Limits {
        requests_max: 3,
        ..Limits::default()
    })
    .await;
    let mut watching = [
        RawHttp2Connection::open(server.address).await,
        RawHttp2Connection::open(server.address).await,
    ];
    for wire in &mut watching {
        watch(wire).await;
    }
    server.must_put("k", "v").await;
    let mut third = RawHttp2Connection::open(server.address).await;
    watch(&mut third).await;
    assert_eq!(
        refusal(server.kv.put(put_request("k", "v")).await),
        of(ApiError::TooManyRequests)
    );
    assert_eq!(metric(&server, REFUSED).await, 1.0, "one was refused");
    drop(third);
    while server.kv.put(put_request("k", "v")).await.is_err() {}
}

/// Metrics report the total number of in-flight requests and the maximum per connection.
#[tokio::test]
async fn in_flight_requests_are_counted() {
    let server = TestServer::new().await;
    server.backend.set_faults(BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    });
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    let ask = |stream| request(stream, &block, &payload(&get_request("k")));
    let (mut one, mut other) = (
        RawHttp2Connection::open(server.address).await,
        RawHttp2Connection::open(server.address).await,
    );
    for stream in [1, 3, 5] {
        one.say(&ask(stream)).await;
    }
    other.say(&ask(1)).await;
    // The request for the metrics is in flight itself.
    while metric(&server, "almadia_client_requests").await < 5.0 {}
    assert_eq!(metric(&server, "almadia_client_requests").await, 5.0);
    assert_eq!(
        metric(&server, "almadia_client_requests_busiest_connection").await,
        3.0
    );
}

/// The rate limit and burst allowance for cancellations.
const GIVEN_UP_PER_SECOND: u32 = 1;
const GIVEN_UP_AT_ONCE: u32 = 9;

const CANCELLED: &str = "almadia_client_connections_ended_total{reason=\"cancelled\"}";

/// Starts a read, and cancels it once it is in flight; returns true while the connection is open.
async fn give_up(server: &TestServer, wire: &mut RawHttp2Connection, stream: u32) -> bool {
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    wire.say(&request(stream, &block, &payload(&get_request("k"))))
        .await;
    // The request for the metrics counts, too.
    while metric(server, "almadia_client_requests").await < 2.0 {}
    wire.say(&frame(RST_STREAM, 0, stream, &8u32.to_be_bytes())).await;
    while metric(server, "almadia_client_requests").await > 1.0 {}
    metric(server, CANCELLED).await == 0.0
}

/// The deadlines of many requests often pass at the same moment, or the client cancels requests before the server has
/// read them. Neither disturbs other requests on the connection.
#[tokio::test]
async fn burst_of_cancellations_does_not_affect_other_requests() {
    const TOGETHER: u32 = 1_500;
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    watch(&mut wire).await;
    let set_stuck = |stuck| {
        server.backend.set_faults(BackendFaults {
            stuck,
            ..BackendFaults::default()
        });
    };
    set_stuck(true);
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    let ask = |stream| request(stream, &block, &payload(&get_request("k")));
    let give_up = |stream| frame(RST_STREAM, 0, stream, &8u32.to_be_bytes());
    let streams = |from: u32| (from..from + TOGETHER).map(|number| 2 * number + 1);
    wire.say(&streams(1).flat_map(ask).collect::<Vec<_>>()).await;
    while metric(&server, "almadia_client_requests").await < f64::from(TOGETHER) {}
    wire.say(&streams(1).flat_map(give_up).collect::<Vec<_>>()).await;
    let unseen = streams(1 + TOGETHER).flat_map(|stream| [ask(stream), give_up(stream)].concat());
    wire.say(&unseen.collect::<Vec<_>>()).await;
    set_stuck(false);
    let last = 4 * TOGETHER + 3;
    wire.say(&ask(last)).await;
    while wire.hear_kind(DATA).await.expect("the connection lives").stream != last {}
    let mut kv = server.kv.clone();
    kv.put(put_request("k", "v")).await.expect("it is well formed");
    let event = wire.hear_kind(DATA).await.expect("the watch lives");
    assert_eq!(event.stream, 1);
}

/// CVE-2023-44487: the HTTP/2 library does not count requests that are cancelled after they have started. Above the
/// limit, the connection is closed.
#[tokio::test]
async fn cancellations_of_started_requests_are_rate_limited() {
    let mut server = server(Limits {
        cancelled_per_second_max: GIVEN_UP_PER_SECOND,
        streams_max: GIVEN_UP_AT_ONCE,
        ..Limits::default()
    })
    .await;
    server.backend.set_faults(BackendFaults {
        stuck: true,
        ..BackendFaults::default()
    });
    let began = std::time::Instant::now();
    let mut wire = RawHttp2Connection::settled(server.address).await;
    let mut streams = (1..).step_by(2);
    let mut next = || streams.next().expect("there are many");
    for _ in 0..GIVEN_UP_PER_SECOND + GIVEN_UP_AT_ONCE {
        assert!(
            give_up(&server, &mut wire, next()).await,
            "as many as are allowed"
        );
    }
    wire.say(&frame(PING, 0, 0, &[7; 8])).await;
    wire.hear_kind(PING).await.expect("it lives");
    let mut more = 1;
    while give_up(&server, &mut wire, next()).await {
        more += 1;
        // Each second that has passed has allowed another one.
        let allowed = 1 + began.elapsed().as_secs() * u64::from(GIVEN_UP_PER_SECOND);
        assert!(more <= allowed, "{more} more, where {allowed} are too many");
    }
    wire.hear_end().await;
    assert_eq!(metric(&server, CANCELLED).await, 1.0);
    server.backend.set_faults(BackendFaults::default());
    server.must_put("k", "v").await;
}

/// CVE-2023-44487: an endless stream of immediately cancelled requests.
#[tokio::test]
async fn rapid_reset_closes_only_offending_connection() {
    let limits = Limits {
        cancelled_per_second_max: 20,
        streams_max: 20,
        ..Limits::default()
    };
    let mut server = server(limits).await;
    let wire = RawHttp2Connection::open(server.address).await;
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    let (mut read, mut write) = wire.0.into_split();
    let flood = tokio::spawn(async move {
        for stream in (1..2_000_000).step_by(2) {
            let mut bytes = frame(HEADERS, END_HEADERS, stream, &block);
            bytes.extend(frame(RST_STREAM, 0, stream, &8u32.to_be_bytes()));
            if write.write_all(&bytes).await.is_err() {
                return true;
            }
        }
        false
    });
    server.must_put("k", "v").await;
    let _ = read.read_to_end(&mut Vec::new()).await;
    assert!(flood.await.expect("the flood ends"), "it would have gone on");
    server.must_put("k", "v").await;
}

/// HPACK encoding of `:status: 431`, with an indexed name and a Huffman-coded value (RFC 7541, appendices A and B).
const STATUS_431: [u8; 5] = [0x48, 0x83, 0x69, 0x90, 0xff];

/// Oversized headers fail the request without reserving memory.
#[tokio::test]
async fn oversized_headers_are_rejected() {
    let mut server = TestServer::new().await;
    let mut wire = RawHttp2Connection::open(server.address).await;
    let value = [b'x'; 100];
    let many: Vec<(&str, &[u8])> = (0..2000).map(|_| ("name", &value[..])).collect();
    let block = header_block(PUT, b"localhost", &many);
    let mut parts = block.chunks(16 * 1024);
    wire.say(&frame(HEADERS, 0, 1, parts.next().expect("there is one")))
        .await;
    for part in parts {
        wire.say(&frame(9, 0, 1, part)).await;
    }
    wire.say(&frame(9, END_HEADERS, 1, &[])).await;
    loop {
        match wire.hear().await {
            None => break,
            Some(frame) if [RST_STREAM, GO_AWAY].contains(&frame.kind) => break,
            Some(frame) if frame.kind == HEADERS => {
                assert_ne!(frame.flags & END_STREAM, 0, "without a body");
                assert_eq!(frame.payload[..STATUS_431.len()], STATUS_431, "{frame:?}");
                break;
            }
            Some(_) => {}
        }
    }
    assert_eq!(metric(&server, "almadia_late_messages_total").await, 0.0);
    server.must_put("k", "v").await;
}

#[tokio::test]
async fn http2_response_to_head_has_no_body() {
    let server = TestServer::new().await;
    let mut wire = RawHttp2Connection::settled(server.address).await;
    // HPACK for the method, the scheme http, the path and the authority.
    let block = b"\x02\x04HEAD\x86\x04\x07/health\x01\x01a";
    wire.say(&frame(HEADERS, END_HEADERS | END_STREAM, 1, block))
        .await;
    let response = wire.hear_kind(HEADERS).await.unwrap();
    assert_eq!(response.flags & END_STREAM, END_STREAM);
}
