//! Compares the KV service with a real etcd under the same random requests.
//!
//! Responses must be identical, except for IDs and terms. Runs when the environment variable `ALMADIA_ETCD_BIN` names
//! an etcd binary; `ALMADIA_ETCD_STEPS` sets the number of requests and `ALMADIA_ETCD_SEED` the seed.
//!
//! Two kinds of requests are excluded. The first crashes etcd: a transaction with an open-ended delete and a put of a
//! deleted key with `ignore_value` or `ignore_lease`. The second is the first compaction of a store to revision 0,
//! which etcd accepts as a no-op and Almadia rejects like all later ones.

use crate::random::{NormalizedResponse, Request};
use crate::reference_etcd::{Etcd, KnownDifference, does, etcd_or_skip, number_from_environment};
use crate::server::TestServer;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_test_support::TestRng;

const STEPS: u64 = 3000;

#[tokio::test]
async fn random_kv_requests_match_etcd() {
    let Some(program) = etcd_or_skip("random_kv_requests_match_etcd") else {
        return;
    };
    let seed = number_from_environment("ALMADIA_ETCD_SEED", 1);
    let etcd = Etcd::start(&program).await;
    let mut theirs = etcd.connect().await;
    let server = TestServer::new().await;
    let mut ours = server.kv.clone();
    let nothing = pb::CompactionRequest {
        revision: 0,
        physical: false,
    };
    theirs.compact(nothing).await.expect("etcd takes this one once");
    let known_orders = does(&program, KnownDifference::UnknownOrders);
    let puts_first = does(&program, KnownDifference::PutsFirst);
    let mut random = TestRng::new(seed);
    let (mut revision, mut ok) = (1, 0);
    for step in 0..number_from_environment("ALMADIA_ETCD_STEPS", STEPS) {
        let mut request = Request::draw(&mut random, revision);
        if known_orders {
            request = request.with_known_orders();
        }
        let expected = crate::random::send(&mut theirs, request.clone()).await;
        let found = crate::random::send(&mut ours, request.clone()).await;
        if let (true, NormalizedResponse::Refused(..), NormalizedResponse::Refused(..)) =
            (puts_first, &expected, &found)
        {
            continue;
        }
        assert_eq!(
            found, expected,
            "seed {seed}, step {step}: left is ours, right is etcd's, for {request:#?}"
        );
        if let Some(now) = crate::random::revision_of(&expected) {
            (revision, ok) = (now, ok + 1);
        }
    }
    println!("{ok} answered requests and as many refusals as there were, up to revision {revision}");
    assert!(ok > 0, "some requests succeed");
}

/// Sends both servers the requests whose validity does not depend on the data.
#[tokio::test]
async fn limits_and_validation_match_etcd() {
    let Some(program) = etcd_or_skip("limits_and_validation_match_etcd") else {
        return;
    };
    let etcd = Etcd::start(&program).await;
    let mut theirs = etcd.connect().await;
    let server = TestServer::new().await;
    let mut ours = server.kv.clone();
    let channels = [server.channel().await, crate::server::connect(&etcd.url).await];
    for path in [
        "/etcdserverpb.KV/None",
        "/none.None/Range",
        "/None",
        "/a/b/c",
        "/etcdserverpb.KV/",
    ] {
        let [found, expected] =
            [&channels[0], &channels[1]].map(|channel| crate::raw::call(channel, path, "".into()));
        assert_eq!(
            crate::raw::refusal(found.await),
            crate::raw::refusal(expected.await),
            "{path}"
        );
    }
    // etcd's own form of a log entry is a byte longer or shorter depending on its random id, so the exact boundary is left out.
    for bytes in [
        1000, 1_572_000, 1_572_800, 1_572_864, 2_097_100, 2_097_144, 2_097_145, 3_000_000,
    ] {
        let value = vec![b'v'; bytes].into();
        let request = Request::Put(pb::PutRequest {
            key: "k".into(),
            value,
            ..Default::default()
        });
        let expected = crate::random::send(&mut theirs, request.clone()).await;
        let found = crate::random::send(&mut ours, request).await;
        assert_eq!(
            found, expected,
            "a value of {bytes} bytes: left is ours, right is etcd's"
        );
    }
    for depth in [1, 5, 20, 46] {
        let mut nested = pb::TxnRequest::default();
        for _ in 0..depth {
            let operation = pb::RequestOp {
                request: Some(pb::request_op::Request::RequestTxn(nested)),
            };
            nested = pb::TxnRequest {
                success: vec![operation],
                ..Default::default()
            };
        }
        let expected = crate::random::send(&mut theirs, Request::Txn(nested.clone())).await;
        let found = crate::random::send(&mut ours, Request::Txn(nested)).await;
        assert_eq!(found, expected, "{depth} transactions inside each other");
    }
}
