//! Measures the filter's CPU time per request, and prints it.
//! It is short unless `ALMADIA_MEASURE_CALLS` sets the number of requests.

use super::test_client::{FieldStyle, Framing, TestClient, new_filter};
use std::hint::black_box;
use std::time::Instant;

const ROUNDS: usize = 20;

/// The server's CPU time for a linearizable get with 64 clients, measured on the same machine as the filter.
const GET_NS: f64 = 21_000.0;

fn requests() -> u32 {
    let given = std::env::var("ALMADIA_MEASURE_CALLS");
    given.map_or(100, |count| {
        count.parse().expect("ALMADIA_MEASURE_CALLS is a number")
    })
}

/// The bytes of [`requests`] gets, each with a timeout of its own.
fn gets(authority: &str, authority_style: FieldStyle, style: FieldStyle) -> Vec<u8> {
    let mut client = TestClient::new();
    for number in 0..requests() {
        client.field(":method", "POST", style);
        client.field(":scheme", "http", style);
        client.field(":path", "/etcdserverpb.KV/Range", style);
        client.field(":authority", authority, authority_style);
        client.field("content-type", "application/grpc", style);
        client.field("user-agent", "grpc-go/1.75.0", style);
        client.field("te", "trailers", style);
        client.field("grpc-timeout", &format!("{}u", 4_990_000 + number), style);
        client.send(&Framing::default(), &[7; 40]);
    }
    client.sent
}

#[test]
fn per_get() {
    let indexed = FieldStyle {
        indexed: true,
        dynamic_name: true,
        static_name: true,
        literal: 0x40,
        huffman: true,
    };
    let literal = FieldStyle {
        indexed: false,
        literal: 0,
        huffman: false,
        ..indexed
    };
    let several = "10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379";
    for (name, sent) in [
        ("one host, indexed", gets("10.0.0.1:2379", indexed, indexed)),
        ("several hosts, indexed", gets(several, indexed, indexed)),
        (
            "one host, no compression",
            gets("10.0.0.1:2379", literal, literal),
        ),
        (
            "several hosts, replaced in each request",
            gets(several, literal, indexed),
        ),
    ] {
        let round = |_| {
            let mut filter = new_filter();
            let start = Instant::now();
            for read in sent.chunks(4096) {
                black_box(filter.filter(black_box(read)));
                filter.output = bytes::BytesMut::new();
            }
            start.elapsed()
        };
        let ns = (0..ROUNDS).map(round).min().unwrap().as_secs_f64() * 1e9 / f64::from(requests());
        println!(
            "{name}: {ns:.0} ns a get, {:.2} % of {GET_NS} ns",
            ns / GET_NS * 100.0
        );
    }
}
