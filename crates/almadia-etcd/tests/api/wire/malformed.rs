//! Tests that arbitrary bytes and requests cannot crash the server.

use super::*;
use crate::random::{Request, send};
use crate::raw::call;
use almadia_test_support::TestRng;
use prost::Message;

const METHODS: [&str; 7] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Cluster/MemberList",
];

fn encoded(request: &Request) -> Vec<u8> {
    match request {
        Request::Range(request) => request.encode_to_vec(),
        Request::Put(request) => request.encode_to_vec(),
        Request::DeleteRange(request) => request.encode_to_vec(),
        Request::Txn(request) => request.encode_to_vec(),
        Request::Compact(request) => request.encode_to_vec(),
    }
}

/// Sends random bytes, and random requests with some changed bytes, to every method.
#[tokio::test]
async fn server_survives_random_bytes() {
    let mut server = TestServer::new().await;
    let channel = server.channel().await;
    let mut random = TestRng::new(7);
    for step in 0..3000 {
        let mut message = if step % 2 == 0 {
            (0..random.below(40)).map(|_| random.next_u64() as u8).collect()
        } else {
            encoded(&Request::draw(&mut random, 20))
        };
        for _ in 0..random.below(4) {
            if !message.is_empty() {
                let at = random.below(message.len() as u64) as usize;
                message[at] = random.next_u64() as u8;
            }
        }
        // Any response is fine, as long as there is one.
        let _ = call(&channel, random.pick(&METHODS), message.into()).await;
    }
    server.must_put("alive", "v").await;
}

/// Random requests, valid and invalid, are answered, and the revision in the header never decreases.
#[tokio::test]
async fn random_requests_never_decrease_revision() {
    let mut server = TestServer::new().await;
    let mut random = TestRng::new(11);
    let mut revision = 1;
    for _ in 0..5000 {
        let request = Request::draw(&mut random, revision);
        let answer = send(&mut server.kv, request.clone()).await;
        if let Some(now) = crate::random::revision_of(&answer) {
            assert!(now >= revision, "{request:?}: {answer:?} after {revision}");
            revision = now;
        }
    }
    assert!(revision > 500, "the requests did something: {revision}");
}
