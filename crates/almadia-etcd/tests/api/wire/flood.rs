//! Tests a raw client that sends many requests and never reads, unlike any client library.

use super::*;
use almadia_test_server::http2::{
    DATA, END_STREAM, HEADERS, RawHttp2Connection, greeting, header_block, payload, request,
};
use prost::Message;
use std::collections::BTreeMap;

/// Returns the preface, and one request on each stream.
fn greeting_and_requests(message: &pb::RangeRequest, streams: &[u32]) -> Vec<u8> {
    let mut bytes = greeting();
    let block = header_block("/etcdserverpb.KV/Range", b"localhost", &[]);
    for &stream in streams {
        bytes.extend(request(stream, &block, &payload(message)));
    }
    bytes
}

/// Reads until every stream has ended; returns the bytes of data on each.
async fn read_all(wire: &mut RawHttp2Connection, streams: usize) -> BTreeMap<u32, usize> {
    let (mut received, mut ended) = (BTreeMap::new(), 0);
    while ended < streams {
        let frame = wire.hear().await.expect("the server keeps the connection");
        if frame.kind == DATA {
            *received.entry(frame.stream).or_insert(0) += frame.payload.len();
        }
        if frame.stream != 0 && frame.flags & END_STREAM != 0 && frame.kind <= HEADERS {
            ended += 1;
        }
    }
    received
}

#[tokio::test]
async fn stalled_client_blocks_no_others_and_loses_no_data() {
    let mut server = TestServer::new().await;
    for number in 0..8 {
        let value = Bytes::from(vec![b'v'; 1 << 20]);
        let request = pb::PutRequest {
            key: bytes(&format!("big/{number}")),
            value,
            ..Default::default()
        };
        server.kv.put(request).await.expect("a megabyte is allowed");
    }
    let mut flooder = RawHttp2Connection::silent(server.address).await;
    let streams = [1, 3, 5];
    let asked = greeting_and_requests(&range_request("big/", "big0"), &streams);
    flooder.say(&asked).await;
    // More than the socket accepts now waits for it; other clients do not wait.
    for _ in 0..50 {
        server.must_put("quick", "v").await;
    }
    let received = read_all(&mut flooder, streams.len()).await;
    let expected = server.must_get(range_request("big/", "big0")).await;
    for stream in streams {
        let message = received[&stream] - 5;
        // The header's revision has grown, but its length has not.
        assert_eq!(message, expected.encoded_len(), "stream {stream}");
    }
}
