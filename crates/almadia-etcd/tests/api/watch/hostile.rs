//! Tests that malformed watch requests neither crash the server nor affect other clients.

use super::*;
use almadia_test_support::TestRng;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;

fn random_bytes(rng: &mut TestRng, len_max: usize) -> Bytes {
    let len = rng.index(len_max);
    rng.bytes(len).into()
}

/// Returns a request with unusual values, sometimes truncated or with changed bytes.
fn random_request(rng: &mut TestRng) -> Bytes {
    let number = |rng: &mut TestRng| match rng.below(6) {
        0 => i64::MIN,
        1 => i64::MAX,
        2 => -1,
        _ => rng.below(8) as i64,
    };
    let union = match rng.below(6) {
        0 => RequestUnion::CancelRequest(pb::WatchCancelRequest {
            watch_id: number(rng),
        }),
        1 => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
        _ => RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: random_bytes(rng, 3),
            range_end: random_bytes(rng, 3),
            start_revision: number(rng),
            progress_notify: rng.below(2) == 0,
            filters: vec![rng.below(4) as i32],
            prev_kv: rng.below(2) == 0,
            watch_id: number(rng),
            fragment: rng.below(2) == 0,
        }),
    };
    let request = pb::WatchRequest {
        request_union: Some(union),
    };
    let mut bytes = BytesMut::from(&request.encode_to_vec()[..]);
    if rng.below(8) == 0 && !bytes.is_empty() {
        let at = rng.below(bytes.len() as u64) as usize;
        bytes[at] = rng.next_u64() as u8;
    }
    if rng.below(16) == 0 {
        bytes.put_slice(&random_bytes(rng, 9));
    }
    bytes.freeze()
}

struct RawRequestStream(std::vec::IntoIter<Bytes>);

impl Stream for RawRequestStream {
    type Item = Bytes;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Bytes>> {
        std::task::Poll::Ready(self.0.next())
    }
}

/// Sends unusual and corrupt requests during writes and compactions, then checks that a normal client is served.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_requests_do_not_affect_other_clients() {
    let server = TestServer::new().await;
    let channel = server.channel().await;
    let mut rng = TestRng::new(0x5eed_1234_5678_9abc);
    for round in 0..150 {
        let lines: Vec<Bytes> = (0..rng.below(60)).map(|_| random_request(&mut rng)).collect();
        let mut client = Grpc::new(channel.clone());
        client.ready().await.expect("the connection lives");
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let request = Request::new(RawRequestStream(lines.into_iter()));
        let answers = client.streaming(request, path, crate::raw::RawCodec).await;
        let at = server.put(&format!("{round}"), "v").await;
        if round % 10 == 9 {
            server.compact(at - 3).await;
        }
        let Ok(answers) = answers else { continue };
        let mut answers = answers.into_inner();
        for _ in 0..rng.below(20) {
            let soon = Duration::from_millis(5);
            match timeout(soon, answers.message()).await {
                Ok(Ok(Some(bytes))) => {
                    let answer = pb::WatchResponse::decode(bytes).expect("answers are well formed");
                    assert!(answer.header.is_some());
                }
                _ => break,
            }
        }
    }
    let mut honest = server.client().await;
    honest.watch(one("honest")).await;
    server.put("honest", "v").await;
    assert_eq!(honest.next().await.events.len(), 1);
}
