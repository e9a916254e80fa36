//! Tests the Cluster service, the methods that a learner serves, and the errors of both.
//!
//! The leader decides which changes are allowed; the member's tests cover that.

use super::*;
use almadia_command::MemberId;
use almadia_member::{MemberChangeError, MembershipRefusal};
use almadia_test_server::{ADDED, MembershipRequest};
use almadia_test_server::{CLUSTER, MEMBER, TERM};

fn add_request(urls: &[&str], is_learner: bool) -> pb::MemberAddRequest {
    pb::MemberAddRequest {
        peer_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
        is_learner,
    }
}

fn ids(members: &[pb::Member]) -> Vec<u64> {
    members.iter().map(|member| member.id).collect()
}

#[track_caller]
fn check_header(header: Option<pb::ResponseHeader>) {
    let header = header.expect("there is a header");
    let seen = (
        header.cluster_id,
        header.member_id,
        header.revision,
        header.raft_term,
    );
    assert_eq!(seen, (CLUSTER.get(), MEMBER.get(), 0, TERM.get()));
}

#[tokio::test]
async fn member_add_returns_new_member() {
    let mut server = TestServer::new().await;
    let request = add_request(&["http://b:2380", "http://a:2380"], true);
    let added = server
        .cluster
        .member_add(request)
        .await
        .expect("it answers")
        .into_inner();
    check_header(added.header);
    let member = added.member.expect("the answer has the new member");
    assert_eq!((member.id, member.is_learner), (ADDED.get(), true));
    assert_eq!((&member.name[..], member.client_ur_ls.len()), ("", 0));
    assert_eq!(member.peer_ur_ls, ["http://a:2380", "http://b:2380"]);
    let mut sorted = ids(&added.members);
    sorted.sort_unstable();
    assert_eq!(ids(&added.members), sorted);
    assert!(sorted.contains(&ADDED.get()) && sorted.len() == 3);
    let urls = vec!["http://a:2380".to_owned(), "http://b:2380".to_owned()];
    assert_eq!(
        server.backend.cluster.requests(),
        [MembershipRequest::Add(urls, true)]
    );
}

#[tokio::test]
async fn invalid_peer_urls_are_rejected() {
    let mut server = TestServer::new().await;
    for urls in [
        &[][..],
        &["http://a"],
        &["a:1"],
        &["http://a:1/"],
        &["unix://"],
        &["http://a:1", ""],
    ] {
        let refused = server.cluster.member_add(add_request(urls, false)).await;
        assert_eq!(refusal(refused), of(ApiError::BadMemberUrls), "{urls:?}");
        let request = pb::MemberUpdateRequest {
            id: 7,
            peer_ur_ls: urls.iter().map(|url| (*url).to_owned()).collect(),
        };
        let refused = server.cluster.member_update(request).await;
        assert_eq!(refusal(refused), of(ApiError::BadMemberUrls), "{urls:?}");
    }
    assert_eq!(server.backend.cluster.requests(), []);
}

#[tokio::test]
async fn remove_update_and_promote_reach_backend() {
    let mut server = TestServer::new().await;
    let removed = server
        .cluster
        .member_remove(pb::MemberRemoveRequest { id: 7 })
        .await;
    check_header(removed.expect("it answers").into_inner().header);
    let request = pb::MemberUpdateRequest {
        id: 7,
        peer_ur_ls: vec!["http://c:1".to_owned()],
    };
    let updated = server
        .cluster
        .member_update(request)
        .await
        .expect("it answers")
        .into_inner();
    check_header(updated.header);
    assert_eq!(ids(&updated.members), [7, MEMBER.get()]);
    let promoted = server
        .cluster
        .member_promote(pb::MemberPromoteRequest { id: 7 })
        .await;
    check_header(promoted.expect("it answers").into_inner().header);
    let (id, url) = (MemberId(7), "http://c:1".to_owned());
    let expected = [
        MembershipRequest::Remove(id),
        MembershipRequest::Update(id, vec![url]),
        MembershipRequest::Promote(id),
    ];
    assert_eq!(server.backend.cluster.requests(), expected);
}

/// Each backend error with the code and message that the client must receive.
const REFUSALS: [(MembershipRefusal, Code, &str); 8] = [
    (
        MembershipRefusal::MemberNotFound,
        Code::NotFound,
        "member not found",
    ),
    (
        MembershipRefusal::IdTaken,
        Code::FailedPrecondition,
        "member ID already exist",
    ),
    (
        MembershipRefusal::PeerUrlTaken,
        Code::FailedPrecondition,
        "Peer URLs already exists",
    ),
    (
        MembershipRefusal::NotEnoughStarted,
        Code::FailedPrecondition,
        "re-configuration failed due to not enough started members",
    ),
    (
        MembershipRefusal::Unhealthy,
        Code::Unavailable,
        "unhealthy cluster",
    ),
    (
        MembershipRefusal::TooManyLearners,
        Code::FailedPrecondition,
        "too many learner members in cluster",
    ),
    (
        MembershipRefusal::NotLearner,
        Code::FailedPrecondition,
        "can only promote a learner member",
    ),
    (
        MembershipRefusal::LearnerNotReady,
        Code::FailedPrecondition,
        "can only promote a learner member which is in sync with leader",
    ),
];

#[tokio::test]
async fn membership_errors_have_etcd_codes_and_messages() {
    let mut server = TestServer::new().await;
    for (reason, code, text) in REFUSALS {
        server.backend.cluster.refuse(reason.into());
        let expected = (code, format!("etcdserver: {text}"));
        let refused = server
            .cluster
            .member_add(add_request(&["http://a:1"], false))
            .await;
        assert_eq!(refusal(refused), expected);
        let refused = server
            .cluster
            .member_remove(pb::MemberRemoveRequest { id: 1 })
            .await;
        assert_eq!(refusal(refused), expected);
        let refused = server
            .cluster
            .member_promote(pb::MemberPromoteRequest { id: 1 })
            .await;
        assert_eq!(refusal(refused), expected);
    }
    server.backend.cluster.refuse(MemberChangeError::TimedOut);
    let refused = server
        .cluster
        .member_remove(pb::MemberRemoveRequest { id: 1 })
        .await;
    assert_eq!(refusal(refused), of(ApiError::TimedOut));
    server.backend.cluster.refuse(MemberChangeError::NoLeader);
    let refused = server
        .cluster
        .member_remove(pb::MemberRemoveRequest { id: 1 })
        .await;
    assert_eq!(refusal(refused), of(ApiError::NoLeader));
}

#[tokio::test]
async fn learner_serves_only_status_snapshots_and_serializable_reads() {
    let mut server = TestServer::new().await;
    server.must_put("k", "v").await;
    server.backend.cluster.be_learner(true);
    let expected = (
        Code::FailedPrecondition,
        "etcdserver: rpc not supported for learner".to_owned(),
    );
    assert_eq!(refusal(server.kv.range(get_request("k")).await), expected);
    assert_eq!(refusal(server.kv.put(put_request("k", "w")).await), expected);
    let listed = server
        .cluster
        .member_list(pb::MemberListRequest { linearizable: false })
        .await;
    assert_eq!(refusal(listed), expected);
    let added = server
        .cluster
        .member_add(add_request(&["http://a:1"], false))
        .await;
    assert_eq!(refusal(added), expected);
    let alarm = server.maintenance.alarm(pb::AlarmRequest::default()).await;
    assert_eq!(refusal(alarm), expected);
    let serializable = pb::RangeRequest {
        serializable: true,
        ..get_request("k")
    };
    let read = server
        .kv
        .range(serializable)
        .await
        .expect("a learner reads what it has")
        .into_inner();
    assert_eq!(read.count, 1);
    assert!(server.maintenance.status(pb::StatusRequest {}).await.is_ok());
    let snapshot = server.maintenance.snapshot(pb::SnapshotRequest {}).await;
    let mut snapshot = snapshot.expect("a learner gives backups").into_inner();
    let (mut last, mut pieces) = (Bytes::new(), 0);
    while let Some(piece) = snapshot.message().await.expect("it comes whole") {
        (last, pieces) = (piece.blob, pieces + 1);
    }
    assert!(pieces > 1 && last.len() == 32, "it ends with its checksum");
    server.backend.cluster.be_learner(false);
    assert!(server.kv.range(get_request("k")).await.is_ok());
}
