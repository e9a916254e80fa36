//! Fuzzes the filter, using the HTTP/2 library as the oracle.

use super::frames::{CONTINUATION, HEADERS, push_frame};
use super::test_client::{
    FieldStyle, Framing, HEADER_BYTES_MAX, TestClient, field_styles, framings, new_filter,
};
use super::*;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use proptest::prelude::*;
use proptest::sample::Index;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, uri::Authority};

const PLAIN: FieldStyle = FieldStyle {
    indexed: true,
    dynamic_name: false,
    static_name: true,
    literal: 0x40,
    huffman: false,
};

#[derive(Clone, Debug)]
struct TestRequest {
    table_bytes: Option<usize>,
    authority: (String, FieldStyle),
    metadata: Vec<(String, FieldStyle)>,
    framing: Framing,
    body: Vec<u8>,
}

impl TestRequest {
    fn to(authority: &str, style: FieldStyle) -> Self {
        Self {
            table_bytes: None,
            authority: (authority.to_owned(), style),
            metadata: Vec::new(),
            framing: Framing::default(),
            body: Vec::new(),
        }
    }

    /// Returns the authority and the metadata that the server must see.
    fn expected(&self) -> Vec<String> {
        let authority = match &self.authority.0 {
            valid if valid.parse::<Authority>().is_ok() => valid.clone(),
            invalid => "!".repeat(invalid.len().max(1)),
        };
        let metadata = self.metadata.iter().map(|(value, _)| value.clone());
        std::iter::once(authority).chain(metadata).collect()
    }
}

const VALID: &str = "localhost:2379|\\[::1\\]:2379|[a-z]{1,200}";
const ANY: &str = "a:1,b:2|\\[::1\\]:1,\\[::2\\]:2|%2Ftmp%2Fs|/tmp/s|localhost:2379|[ -~é]{0,3}|[ -~]{0,300}";

fn calls(authorities: &'static str) -> impl Strategy<Value = Vec<TestRequest>> {
    // Some values look like authorities, and some repeat, so that they are found in the table.
    let metadata = prop::collection::vec(("a:1,b:2|[a-c]|[!-~]{0,200}", field_styles()), 0..5);
    let table_bytes = prop::option::weighted(0.1, 0..=4096usize);
    let body = prop::collection::vec(0..10u8, 0..30);
    let call = (
        table_bytes,
        (authorities, field_styles()),
        metadata,
        framings(),
        body,
    );
    let call = call.prop_map(|(table_bytes, mut authority, metadata, framing, body)| {
        if authority.0.is_empty() {
            authority.1.literal = 0;
        }
        TestRequest {
            table_bytes,
            authority,
            metadata,
            framing,
            body,
        }
    });
    prop::collection::vec(call, 1..30)
}

fn encode(calls: &[TestRequest]) -> Vec<u8> {
    let mut client = TestClient::new();
    for call in calls {
        if let Some(bytes) = call.table_bytes {
            client.resize_table(bytes);
        }
        for (name, value) in [(":method", "POST"), (":scheme", "http"), (":path", "/")] {
            client.field(name, value, PLAIN);
        }
        client.field(":authority", &call.authority.0, call.authority.1);
        for (value, style) in &call.metadata {
            client.field("x-metadata", value, *style);
        }
        client.send(&call.framing, &call.body);
    }
    client.sent
}

/// Returns the authority and metadata of each request that h2 accepts when reading `sent` in `read_len`-byte chunks.
fn served(sent: &[u8], read_len: usize) -> Vec<Vec<String>> {
    let (tx, mut rx) = mpsc::unbounded_channel();
    let service = service_fn(move |request: Request<Incoming>| {
        let authority = request.uri().authority().unwrap().to_string();
        let metadata = request.headers().get_all("x-metadata").iter();
        let metadata = metadata.map(|value| value.to_str().unwrap().to_owned());
        tx.send(std::iter::once(authority).chain(metadata).collect())
            .unwrap();
        std::future::ready(Ok::<_, io::Error>(Response::new(Body::empty())))
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let (server, mut client) = tokio::io::duplex(read_len);
        let io = AuthorityFilter::new(tokio::io::join(server, tokio::io::sink()), HEADER_BYTES_MAX);
        let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        builder.max_header_list_size(HEADER_BYTES_MAX as u32);
        tokio::spawn(builder.serve_connection(TokioIo::new(io), service));
        // The paused clock advances only when the server has nothing left to do.
        let _ = tokio::time::timeout(Duration::from_secs(1), client.write_all(sent)).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    });
    std::iter::from_fn(|| rx.try_recv().ok()).collect()
}

/// Returns the filter's output, followed by its buffered bytes.
fn filtered(sent: &[u8], read_len: usize) -> Vec<u8> {
    let mut filter = new_filter();
    let mut passed = Vec::new();
    for read in sent.chunks(read_len) {
        passed.extend(&read[..filter.filter(read)]);
        passed.extend(filter.output.split());
    }
    [passed, filter.incomplete].concat()
}

fn read_lens() -> impl Strategy<Value = usize> {
    prop_oneof![1..12usize, 12..500usize, Just(1 << 20)]
}

proptest! {
    /// A desynchronized HPACK table would cause a wrong header value or a closed connection.
    #[test]
    fn authority_filter_preserves_request_headers(calls in calls(ANY), read_len in read_lens()) {
        let expected: Vec<_> = calls.iter().map(TestRequest::expected).collect();
        prop_assert_eq!(served(&encode(&calls), read_len), expected);
    }

    #[test]
    fn valid_authorities_pass_unchanged(calls in calls(VALID), read_len in read_lens()) {
        let sent = encode(&calls);
        prop_assert_eq!(filtered(&sent, read_len), sent);
    }

    #[test]
    fn output_for_corrupt_input_is_independent_of_chunking(
        calls in calls(ANY),
        damage in prop::collection::vec(any::<(Index, u8)>(), 1..20),
        read_len in read_lens(),
    ) {
        let mut sent = encode(&calls);
        for (index, byte) in damage {
            *index.get_mut(&mut sent) = byte;
        }
        prop_assert_eq!(filtered(&sent, read_len), filtered(&sent, sent.len()));
    }
}

#[test]
fn oversized_rewritten_block_is_split() {
    let huffman = FieldStyle {
        huffman: true,
        ..PLAIN
    };
    let calls = [
        TestRequest::to(&"a:1,".repeat(5000), huffman),
        TestRequest::to("a:1,b:2", huffman),
    ];
    assert_eq!(served(&encode(&calls), 1000), calls.map(|call| call.expected()));
}

/// h2 resets these streams but keeps the connection open.
#[test]
fn control_characters_and_empty_table_entry_are_not_replaced() {
    let literal = FieldStyle {
        indexed: false,
        ..PLAIN
    };
    let calls = ["a\r\nb", "", "a:1,b:2"].map(|authority| TestRequest::to(authority, literal));
    assert_eq!(served(&encode(&calls), 1000), [["!!!!!!!"]]);
}

#[test]
fn http1_passes_through_unbuffered() {
    let mut filter = new_filter();
    let frames = encode(&[TestRequest::to("a:1,b:2", PLAIN)]);
    for read in [&b"P"[..], b"OST / HTTP/1.1\r\n\r\n", &frames] {
        assert_eq!(filter.filter(read), read.len());
    }
}

#[test]
fn endless_header_block_is_passed_through() {
    for fragment in [&[][..], &[0x82; 16 * 1024]] {
        let mut filter = new_filter();
        let mut sent = TestClient::new().sent;
        push_frame(&mut sent, HEADERS, 0, 1, fragment);
        for _ in 0..8 {
            filter.filter(&sent);
            assert!(filter.incomplete.len() <= 2 * HEADER_BYTES_MAX);
            sent.clear();
            push_frame(&mut sent, CONTINUATION, 0, 1, fragment);
        }
        assert!(filter.incomplete.is_empty());
    }
}
