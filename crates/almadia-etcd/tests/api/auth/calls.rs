//! Tests which user may call which method, with valid, invalid and missing tokens.
//!
//! Every served method ([`methods`]) is called without a token, with an invalid one, by an ordinary user, and by root.
//! Other calls use keys that the user may not access.

use super::methods::{self, AllowedUsers, ErrorStyle, MethodCase};
use super::*;
use std::collections::BTreeSet;

#[tokio::test]
async fn method_table_matches_served_methods() {
    let guarded = AuthFixture::new().await;
    let served = crate::services::served_methods(&guarded.server).await;
    let asked: BTreeSet<String> = methods::all().iter().map(|case| case.method.to_owned()).collect();
    let watches = BTreeSet::from([methods::WATCH.to_owned()]);
    assert!(asked.is_disjoint(&watches));
    assert_eq!(served, &asked | &watches);
}

/// Calls each method as root, as an ordinary user, anonymously and with an invalid token.
#[tokio::test]
async fn every_method_enforces_permissions() {
    let guarded = AuthFixture::new().await;
    for case in methods::all() {
        let MethodCase { method, open, .. } = case;
        let call = async |client: &Client| client.first(method, &case.request).await.map(|_| ());
        let refused = |found: CallResult<()>, (code, text): (Code, &str)| {
            let found = found.expect_err(method);
            let expected = match case.words {
                ErrorStyle::Clients => (code, text.to_owned()),
                ErrorStyle::Uncoded => (Code::Unknown, text.to_owned()),
            };
            assert_eq!(found, expected, "{method} ({open:?})");
        };
        let allowed = |found: CallResult<()>| match (found, case.comes_to) {
            (Ok(()), None) => {}
            (Err((_, text)), Some(expected)) => assert_eq!(text, expected, "{method}"),
            (found, expected) => panic!("{method}: {found:?} instead of {expected:?}"),
        };
        let with_nonsense = call(&guarded.nobody.with("nonsense")).await;
        match open {
            AllowedUsers::Anything => allowed(with_nonsense),
            // A token must be valid even where none is needed.
            _ => refused(with_nonsense, BAD_TOKEN),
        }
        match open {
            AllowedUsers::Anything | AllowedUsers::Everybody => allowed(call(&guarded.nobody).await),
            AllowedUsers::Users | AllowedUsers::Root => refused(call(&guarded.nobody).await, NO_USER),
        }
        match open {
            AllowedUsers::Root => refused(call(&guarded.ann).await, DENIED),
            _ => allowed(call(&guarded.ann).await),
        }
        match (open, call(&guarded.root).await) {
            (AllowedUsers::Root, found) => allowed(found),
            // An earlier call by ann may already have made the change that root requests.
            (_, Err((_, text))) => assert!(
                ![DENIED, NO_USER, BAD_TOKEN]
                    .map(|(_, text)| text)
                    .contains(&text.as_str()),
                "{method}: root is told {text:?}"
            ),
            (_, Ok(())) => {}
        }
    }
}

/// These methods check permissions themselves, and use the error text of their service.
#[tokio::test]
async fn range_stream_lock_and_election_check_key_permissions() {
    let guarded = AuthFixture::new().await;
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 5 };
    let _: pb::LeaseGrantResponse = guarded.ann.call("Lease/LeaseGrant", &grant).await.unwrap();
    // Root joins each queue, so that there are keys that ann may not access.
    for name in ["c", "x"] {
        let held = methods::campaign(name, 0);
        guarded.root.first(held.method, &held.request).await.unwrap();
    }
    let mut tried = 0;
    for case in methods::of_names("c", 5)
        .into_iter()
        .chain(methods::of_names("x", 5))
    {
        let found = guarded.ann.first(case.method, &case.request).await;
        let code = match case.words {
            ErrorStyle::Clients => Code::PermissionDenied,
            ErrorStyle::Uncoded => Code::Unknown,
        };
        let (found_code, text) = found.expect_err(case.method);
        assert_eq!((found_code, text.as_str()), (code, DENIED.1), "{}", case.method);
        tried += 1;
    }
    assert_eq!(
        tried, 16,
        "RangeStream, and seven methods of locks and elections, twice"
    );
    let beyond = methods::range_stream("a", "d");
    let found = guarded.ann.first(beyond.method, &beyond.request).await;
    is_refused(found, DENIED);
    let within = methods::range_stream("a", "c");
    guarded.ann.first(within.method, &within.request).await.unwrap();
    // Ann's attempts have left nothing behind.
    let queued = guarded.root.get("x/5").await.unwrap();
    assert_eq!(queued.count, 0);
}

/// Renews a lease once, on a new stream.
async fn renew(client: &Client, id: i64) -> CallResult<pb::LeaseKeepAliveResponse> {
    let request = pb::LeaseKeepAliveRequest { id }.encode_to_vec();
    let answer = client
        .first("etcdserverpb.Lease/LeaseKeepAlive", &request)
        .await?;
    Ok(pb::LeaseKeepAliveResponse::decode(answer).expect("it answers its message"))
}

#[tokio::test]
async fn lease_requires_permission_for_attached_keys() {
    let guarded = AuthFixture::new().await;
    let (root, ann) = (&guarded.root, &guarded.ann);
    for id in [5, 6, 7] {
        let grant = pb::LeaseGrantRequest { ttl: 600, id };
        let _: pb::LeaseGrantResponse = ann.call("Lease/LeaseGrant", &grant).await.unwrap();
    }
    let put = |key: &'static str, lease| pb::PutRequest {
        key: key.into(),
        lease,
        ..Default::default()
    };
    let _: pb::PutResponse = ann.call("KV/Put", &put("a", 5)).await.unwrap();
    let _: pb::PutResponse = ann.call("KV/Put", &put("b", 5)).await.unwrap();
    let _: pb::PutResponse = root.call("KV/Put", &put("x", 6)).await.unwrap();
    let _: pb::PutResponse = root.call("KV/Put", &put("y", 7)).await.unwrap();
    // The double renews odd leases at once and asks a leader for even ones, like a member that leads or follows: both ways check
    // permissions.
    for (id, may) in [(5, true), (6, false), (7, false)] {
        let kept = renew(ann, id).await;
        match may {
            true => assert_eq!(kept.unwrap().ttl, 600),
            false => is_refused(kept, DENIED),
        }
        assert_eq!(renew(root, id).await.unwrap().ttl, 600);
        is_refused(renew(&guarded.nobody, id).await, NO_USER);
        is_refused(renew(&guarded.nobody.with("nonsense"), id).await, BAD_TOKEN);
    }
    // A user that may not revoke the lease must not attach keys to it, alone or in a transaction.
    is_refused(ann.call::<pb::PutResponse>("KV/Put", &put("a", 6)).await, DENIED);
    let operation = pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put("a", 6))),
    };
    let txn = pb::TxnRequest {
        failure: vec![operation],
        ..Default::default()
    };
    is_refused(ann.call::<pb::TxnResponse>("KV/Txn", &txn).await, DENIED);
    let revoke = |id| pb::LeaseRevokeRequest { id };
    is_refused(
        ann.call::<pb::LeaseRevokeResponse>("Lease/LeaseRevoke", &revoke(6))
            .await,
        DENIED,
    );
    let left = |id, keys| pb::LeaseTimeToLiveRequest { id, keys };
    is_refused(
        ann.call::<pb::LeaseTimeToLiveResponse>("Lease/LeaseTimeToLive", &left(6, true))
            .await,
        DENIED,
    );
    let _: pb::LeaseTimeToLiveResponse = ann.call("Lease/LeaseTimeToLive", &left(6, false)).await.unwrap();
    let _: pb::LeaseTimeToLiveResponse = ann.call("Lease/LeaseTimeToLive", &left(5, true)).await.unwrap();
    is_refused(
        ann.call::<pb::LeaseLeasesResponse>("Lease/LeaseLeases", &pb::LeaseLeasesRequest {})
            .await,
        DENIED,
    );
    for id in [6, 7] {
        let _: pb::LeaseRevokeResponse = root.call("Lease/LeaseRevoke", &revoke(id)).await.unwrap();
    }
    let leases: pb::LeaseLeasesResponse = ann
        .call("Lease/LeaseLeases", &pb::LeaseLeasesRequest {})
        .await
        .unwrap();
    assert_eq!(leases.leases.len(), 1);
    let _: pb::LeaseRevokeResponse = ann.call("Lease/LeaseRevoke", &revoke(5)).await.unwrap();
}

/// Covers open-ended ranges, for which etcd 3.5 checks only the first key. The stream survives a rejection.
#[tokio::test]
async fn watch_requires_permission_for_whole_range() {
    use pb::watch_client::WatchClient;
    use pb::watch_request::RequestUnion;
    let guarded = AuthFixture::new().await;
    let create = |key: &'static str, range_end: &'static str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        })),
    };
    let wanted = vec![
        create("a", "\0"),
        create("a", "d"),
        create("x", ""),
        create("", "\0"),
        create("a", "c"),
        create("b", ""),
    ];
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let nobody = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    let bad = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    let granted = "";
    for (client, expected) in [
        (&guarded.ann, [denied, denied, denied, denied, granted, granted]),
        (&guarded.root, [granted; 6]),
        (&guarded.nobody, [nobody; 6]),
        (&guarded.nobody.with("nonsense"), [bad; 6]),
    ] {
        let mut request = Request::new(tonic::codegen::tokio_stream::iter(wanted.clone()));
        if let Some(token) = &client.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        let mut answers = WatchClient::new(client.channel.clone())
            .watch(request)
            .await
            .unwrap()
            .into_inner();
        for reason in expected {
            let answer = answers.message().await.unwrap().unwrap();
            assert_eq!((answer.created, answer.cancel_reason.as_str()), (true, reason));
            assert_eq!(
                (answer.canceled, answer.watch_id == -1),
                (!reason.is_empty(), !reason.is_empty())
            );
        }
    }
}

/// Returns a stream with watches on [a, c) and on b, both created.
async fn two_watches(client: &Client) -> tonic::Streaming<pb::WatchResponse> {
    use pb::watch_request::RequestUnion;
    let create = |key: &'static str, range_end: &'static str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        })),
    };
    let wanted = vec![create("a", "c"), create("b", "")];
    let mut request = Request::new(tonic::codegen::tokio_stream::iter(wanted));
    let token = client.token.as_ref().unwrap().parse().unwrap();
    request.metadata_mut().insert("token", token);
    let mut client = pb::watch_client::WatchClient::new(client.channel.clone());
    let mut answers = client.watch(request).await.unwrap().into_inner();
    for _ in 0..2 {
        let answer = answers.message().await.unwrap().unwrap();
        assert!(answer.created && !answer.canceled, "{answer:?}");
    }
    answers
}

/// Returns the next response of both watches: the number of events, and the cancel reason if any.
async fn two_answers(answers: &mut tonic::Streaming<pb::WatchResponse>) -> Vec<(i64, usize, String)> {
    let mut heard = Vec::new();
    for _ in 0..2 {
        let answer = answers.message().await.unwrap().unwrap();
        heard.push((answer.watch_id, answer.events.len(), answer.cancel_reason));
    }
    heard.sort_unstable();
    heard
}

/// The watch is cancelled with a reason before the first event that the user may not see, and the other watches of its
/// stream continue. etcd 3.5.30 keeps sending events until the client recreates the watch.
#[tokio::test]
async fn watch_is_cancelled_when_permission_is_revoked() {
    let guarded = AuthFixture::new().await;
    let root = &guarded.root;
    root.role_add("only-b").await;
    root.role_grant("only-b", authpb::permission::Type::Read, "b", "")
        .await;
    root.user_grant("ann", "only-b").await;
    let ann = guarded.ann.login("ann", "a").await.unwrap();
    let (mut hers, mut roots) = (two_watches(&ann).await, two_watches(root).await);
    let nothing = String::new;
    root.put("b").await.unwrap();
    for answers in [&mut hers, &mut roots] {
        assert_eq!(two_answers(answers).await, [(0, 1, nothing()), (1, 1, nothing())]);
    }
    let request = pb::AuthUserRevokeRoleRequest {
        name: "ann".to_owned(),
        role: "r".to_owned(),
    };
    let _: pb::AuthUserRevokeRoleResponse = root.change("UserRevokeRole", request).await;
    root.put("b").await.unwrap();
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let hers_now = two_answers(&mut hers).await;
    assert_eq!(hers_now, [(0, 0, denied.to_owned()), (1, 1, nothing())]);
    assert_eq!(
        two_answers(&mut roots).await,
        [(0, 1, nothing()), (1, 1, nothing())]
    );
    // Cancelled for good, also when the permission comes back; the other watch continues.
    root.user_grant("ann", "r").await;
    root.put("a").await.unwrap();
    root.put("b").await.unwrap();
    let answer = hers.message().await.unwrap().unwrap();
    assert_eq!((answer.watch_id, answer.events.len()), (1, 1));
    assert_eq!(answer.events[0].kv.as_ref().unwrap().key, b"b"[..]);
    // Without any permission left the stream has no watch, but is still usable.
    let request = pb::AuthUserDeleteRequest {
        name: "ann".to_owned(),
    };
    let _: pb::AuthUserDeleteResponse = root.change("UserDelete", request).await;
    root.put("b").await.unwrap();
    let answer = hers.message().await.unwrap().unwrap();
    assert_eq!(
        (answer.watch_id, answer.canceled, answer.events.len()),
        (1, true, 0)
    );
    assert!(!answer.cancel_reason.is_empty());
}
