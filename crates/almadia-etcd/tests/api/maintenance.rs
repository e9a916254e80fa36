//! Tests the Maintenance service against the test double.

use crate::server::TestServer;
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_test_server::BackendFaults;
use aws_lc_rs::digest::{SHA256, digest};
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use pb::lease_client::LeaseClient;
use tonic::Code;
use tonic::transport::Channel;

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    }
}

fn alarm(action: AlarmAction, member_id: u64, alarm: pb::AlarmType) -> pb::AlarmRequest {
    pb::AlarmRequest {
        action: action as i32,
        member_id,
        alarm: alarm as i32,
    }
}

fn grant(id: i64) -> pb::LeaseGrantRequest {
    pb::LeaseGrantRequest { id, ttl: 100 }
}

fn revoke(id: i64) -> pb::LeaseRevokeRequest {
    pb::LeaseRevokeRequest { id }
}

impl TestServer {
    async fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel().await)
    }

    /// Sends a downgrade request, and returns the cluster version or the error message.
    async fn downgrade(&mut self, action: DowngradeAction, version: &str) -> Result<String, String> {
        let request = pb::DowngradeRequest {
            action: action as i32,
            version: version.to_owned(),
        };
        match self.maintenance.downgrade(request).await {
            Ok(response) => Ok(response.into_inner().version),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    async fn alarms(&mut self, request: pb::AlarmRequest) -> Vec<(u64, i32)> {
        let response = self.maintenance.alarm(request).await.unwrap().into_inner();
        assert!(response.header.unwrap().revision > 0);
        let pairs = response.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm));
        pairs.collect()
    }
}

#[tokio::test]
async fn alarms_are_raised_listed_and_cleared() {
    let mut server = TestServer::new().await;
    let (space, corrupt) = (pb::AlarmType::Nospace, pb::AlarmType::Corrupt);
    let get = || alarm(AlarmAction::Get, 0, pb::AlarmType::None);
    assert_eq!(server.alarms(get()).await, []);
    assert_eq!(
        server
            .alarms(alarm(AlarmAction::Activate, 5, pb::AlarmType::None))
            .await,
        []
    );
    for _ in 0..2 {
        let raised = server.alarms(alarm(AlarmAction::Activate, 5, space)).await;
        assert_eq!(raised, [(5, 1)]);
    }
    server.alarms(alarm(AlarmAction::Activate, 9, corrupt)).await;
    assert_eq!(server.alarms(get()).await, [(5, 1), (9, 2)]);
    assert_eq!(server.alarms(alarm(AlarmAction::Get, 0, corrupt)).await, [(9, 2)]);
    let status = server
        .maintenance
        .status(pb::StatusRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        status.errors,
        ["memberID:5 alarm:NOSPACE", "memberID:9 alarm:CORRUPT"]
    );
    assert_eq!(
        server.alarms(alarm(AlarmAction::Deactivate, 5, space)).await,
        [(5, 1)]
    );
    assert_eq!(server.alarms(alarm(AlarmAction::Deactivate, 5, space)).await, []);
    assert_eq!(server.alarms(get()).await, [(9, 2)]);
}

/// A member that is out of space re-raises its local alarm at the next check, but the disarm response still lists it.
#[tokio::test]
async fn disarm_returns_member_local_alarm() {
    let mut server = TestServer::new().await;
    server.backend.set_faults(almadia_test_server::BackendFaults {
        no_space: true,
        ..Default::default()
    });
    let (own, space) = (almadia_test_server::MEMBER.get(), pb::AlarmType::Nospace);
    let listed = server
        .alarms(alarm(AlarmAction::Get, 0, pb::AlarmType::None))
        .await;
    assert_eq!(listed, [(own, 1)]);
    assert_eq!(
        server.alarms(alarm(AlarmAction::Deactivate, own, space)).await,
        listed
    );
    assert_eq!(
        server.alarms(alarm(AlarmAction::Deactivate, 99, space)).await,
        [],
        "no member"
    );
    let corrupt = alarm(AlarmAction::Deactivate, own, pb::AlarmType::Corrupt);
    assert_eq!(server.alarms(corrupt).await, []);
}

#[tokio::test]
async fn peer_that_cannot_write_is_listed_except_for_probes() {
    let mut server = TestServer::new().await;
    server
        .backend
        .peer_unable_to_write
        .store(9, std::sync::atomic::Ordering::Relaxed);
    let get = |member| alarm(AlarmAction::Get, member, pb::AlarmType::None);
    assert_eq!(server.alarms(get(0)).await, [(9, 1)]);
    assert_eq!(server.alarms(get(almadia_test_server::MEMBER.get())).await, []);
}

/// An unknown alarm type crashes etcd 3.5, and again at every start.
#[tokio::test]
async fn unknown_alarm_type_is_ignored() {
    let mut server = TestServer::new().await;
    let unknown = |action: AlarmAction| pb::AlarmRequest {
        alarm: 5,
        ..alarm(action, 3, pb::AlarmType::None)
    };
    assert_eq!(server.alarms(unknown(AlarmAction::Activate)).await, []);
    assert_eq!(
        server
            .alarms(alarm(AlarmAction::Get, 0, pb::AlarmType::None))
            .await,
        []
    );
    assert_eq!(server.alarms(unknown(AlarmAction::Deactivate)).await, []);
}

/// Puts, transactions with a put and lease grants are rejected; requests that free space, and reads, still work.
#[tokio::test]
async fn nospace_alarm_rejects_writes_that_add_data() {
    let mut server = TestServer::new().await;
    let mut leases = server.leases().await;
    leases.lease_grant(grant(7)).await.unwrap();
    server.kv.put(put("k", "v")).await.unwrap();
    server
        .alarms(alarm(AlarmAction::Activate, 1, pb::AlarmType::Nospace))
        .await;
    for refused in [
        server.kv.put(put("k", "w")).await.unwrap_err(),
        leases.lease_grant(grant(8)).await.unwrap_err(),
    ] {
        assert_eq!(
            (refused.code(), refused.message()),
            (
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded"
            )
        );
    }
    leases.lease_revoke(revoke(7)).await.unwrap();
    let range = pb::RangeRequest {
        key: "k".into(),
        ..pb::RangeRequest::default()
    };
    assert_eq!(server.kv.range(range).await.unwrap().into_inner().count, 1);
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..pb::DeleteRangeRequest::default()
    };
    assert_eq!(
        server.kv.delete_range(delete).await.unwrap().into_inner().deleted,
        1
    );
    server
        .alarms(alarm(AlarmAction::Deactivate, 1, pb::AlarmType::Nospace))
        .await;
    server.kv.put(put("k", "w")).await.unwrap();
}

#[tokio::test]
async fn corrupt_alarm_rejects_all_writes() {
    let mut server = TestServer::new().await;
    let mut leases = server.leases().await;
    leases.lease_grant(grant(7)).await.unwrap();
    server.kv.put(put("k", "v")).await.unwrap();
    server
        .alarms(alarm(AlarmAction::Activate, 1, pb::AlarmType::Corrupt))
        .await;
    let expect = |refused: tonic::Status| {
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::DataLoss, "etcdserver: corrupt cluster")
        );
    };
    expect(server.kv.put(put("k", "w")).await.unwrap_err());
    expect(leases.lease_grant(grant(8)).await.unwrap_err());
    expect(leases.lease_revoke(revoke(7)).await.unwrap_err());
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..pb::DeleteRangeRequest::default()
    };
    expect(server.kv.delete_range(delete).await.unwrap_err());
    let compaction = pb::CompactionRequest {
        revision: 2,
        physical: false,
    };
    expect(server.kv.compact(compaction).await.unwrap_err());
    let range = pb::RangeRequest {
        key: "k".into(),
        ..pb::RangeRequest::default()
    };
    assert_eq!(server.kv.range(range).await.unwrap().into_inner().count, 1);
    server
        .alarms(alarm(AlarmAction::Deactivate, 1, pb::AlarmType::Corrupt))
        .await;
    server.kv.put(put("k", "w")).await.unwrap();
    leases.lease_revoke(revoke(7)).await.unwrap();
}

#[tokio::test]
async fn hash_kv_reflects_revision_and_compaction() {
    let mut server = TestServer::new().await;
    let at = |revision| pb::HashKvRequest { revision };
    let fresh = server.maintenance.hash_kv(at(0)).await.unwrap().into_inner();
    assert_eq!(
        (fresh.compact_revision, fresh.hash_revision, fresh.hash),
        (-1, 1, 1_084_519_789),
        "etcd's hash of nothing"
    );
    let mut hashes = Vec::new();
    for number in 0..5 {
        server.kv.put(put("k", &number.to_string())).await.unwrap();
        hashes.push(server.maintenance.hash_kv(at(0)).await.unwrap().into_inner().hash);
    }
    for (number, hash) in hashes.iter().enumerate() {
        let again = server
            .maintenance
            .hash_kv(at(2 + number as i64))
            .await
            .unwrap()
            .into_inner();
        assert_eq!((again.hash, again.header.unwrap().revision), (*hash, 6));
    }
    let compaction = pb::CompactionRequest {
        revision: 4,
        physical: true,
    };
    server.kv.compact(compaction).await.unwrap();
    let refused = server.maintenance.hash_kv(at(3)).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "etcdserver: mvcc: required revision has been compacted"
    );
    let future = server.maintenance.hash_kv(at(7)).await.unwrap_err();
    assert_eq!(
        future.message(),
        "etcdserver: mvcc: required revision is a future revision"
    );
    let kept = server.maintenance.hash_kv(at(4)).await.unwrap().into_inner();
    assert_eq!(
        (kept.hash, kept.compact_revision),
        (hashes[2], -1),
        "it was made before the compaction"
    );
    let later = server.maintenance.hash_kv(at(5)).await.unwrap().into_inner();
    assert_eq!((later.hash, later.compact_revision), (hashes[3], 4));
    assert_eq!(
        server
            .maintenance
            .hash_kv(at(-3))
            .await
            .unwrap()
            .into_inner()
            .hash,
        fresh.hash
    );
    let all = server
        .maintenance
        .hash(pb::HashRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(all.hash, *hashes.last().unwrap());
}

#[tokio::test]
async fn defragment_succeeds_without_header() {
    let mut server = TestServer::new().await;
    let response = server
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await
        .unwrap();
    assert!(response.into_inner().header.is_none());
}

#[tokio::test]
async fn snapshot_ends_with_checksum() {
    let mut server = TestServer::new().await;
    for number in 0..200 {
        server
            .kv
            .put(put(&format!("key-{number}"), &format!("{number}").repeat(300)))
            .await
            .unwrap();
    }
    let saved = snapshot(&mut server, tonic::Request::new(pb::SnapshotRequest {})).await;
    let (_, state) = almadia_snapshot::etcd::EtcdSnapshot::open(std::io::Cursor::new(saved)).unwrap();
    assert_eq!(state.revision.get(), 201);

    // The request that `almadia snapshot save` of 0.1.0 sends.
    let mut request = tonic::Request::new(pb::SnapshotRequest {});
    request.metadata_mut().insert("almadia-position", 1.into());
    let saved = snapshot(&mut server, request).await;
    let archive = almadia_store::disk::Archive::open(&saved[..]).unwrap();
    assert_eq!(archive.revision().get(), 201);
}

/// Checks the framing and the SHA-256, and returns the rest.
async fn snapshot(server: &mut TestServer, request: tonic::Request<pb::SnapshotRequest>) -> Vec<u8> {
    let mut stream = server.maintenance.snapshot(request).await.unwrap().into_inner();
    let (mut pieces, mut left) = (Vec::new(), u64::MAX);
    while let Some(piece) = stream.message().await.unwrap() {
        assert!(piece.header.is_none() && piece.blob.len() <= 32 * 1024);
        assert!(!piece.version.is_empty());
        if piece.blob.is_empty() {
            continue;
        }
        assert!(piece.remaining_bytes < left || piece.remaining_bytes == 0);
        left = piece.remaining_bytes;
        pieces.push(piece.blob);
    }
    let sum = pieces.pop().unwrap();
    let all = pieces.concat();
    assert_eq!(left, 0);
    assert_eq!(sum.as_ref(), digest(&SHA256, &all).as_ref());
    all
}

#[tokio::test]
async fn downgrade_is_validated_enabled_and_cancelled() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let mut server = TestServer::new().await;
    let refused = [
        (Validate, "abc", "wrong downgrade target version format"),
        (Enable, "3.5.0", "invalid downgrade target version"),
    ];
    for (action, version, text) in refused {
        assert_eq!(
            server.downgrade(action, version).await,
            Err(format!("etcdserver: {text}"))
        );
    }
    let no_action = pb::DowngradeRequest {
        action: 3,
        version: "3.6.0".to_owned(),
    };
    let refused = server.maintenance.downgrade(no_action).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::Unknown, "etcdserver: unknown method")
    );
    assert_eq!(server.downgrade(Validate, "3.6.0").await, Ok("3.7".to_owned()));
    assert_eq!(
        server.downgrade(Cancel, "").await,
        Ok("3.7".to_owned()),
        "there is none"
    );
    assert_eq!(server.downgrade(Enable, "3.6").await, Ok("3.7".to_owned()));
    let twice = server.downgrade(Enable, "3.6").await;
    let text = "etcdserver: cluster has a downgrade job in progress";
    assert_eq!(twice, Err(text.to_owned()));
    let status = server.maintenance.status(pb::StatusRequest {}).await.unwrap();
    let shown = status.into_inner().downgrade_info.unwrap();
    assert_eq!((shown.enabled, shown.target_version.as_str()), (true, "3.6.0"));
    let version = crate::http::client::get(server.address, "/version").await.json();
    assert_eq!(version["etcdcluster"], "3.6.0");
    assert_eq!(version["storage"], "3.6.0");
    assert_eq!(server.downgrade(Cancel, "").await, Ok("3.6".to_owned()));
}

#[tokio::test]
async fn move_leader_requires_voter() {
    let mut server = TestServer::new().await;
    let to = |id: u64| pb::MoveLeaderRequest { target_id: id };
    let moved = server
        .maintenance
        .move_leader(to(almadia_test_server::MEMBER.get()))
        .await
        .unwrap();
    assert!(moved.into_inner().header.is_none());
    let stranger = server.maintenance.move_leader(to(1)).await.unwrap_err();
    assert_eq!(
        (stranger.code(), stranger.message()),
        (Code::FailedPrecondition, "etcdserver: bad leader transferee")
    );
}

const CATCHING_UP: &str = "etcdserver: member is catching up with the leader";

impl TestServer {
    /// Returns the revision and the errors in the status of a member that has not caught up since its start.
    async fn status_while_behind(&mut self, faults: BackendFaults) -> tonic::Result<(i64, Vec<String>)> {
        self.backend.set_faults(BackendFaults {
            behind: true,
            ..faults
        });
        let status = self.maintenance.status(pb::StatusRequest {}).await?.into_inner();
        Ok((status.header.unwrap().revision, status.errors))
    }
}

/// A client would mistake revision 1 for the cluster's revision.
#[tokio::test]
async fn new_member_has_no_status_until_it_has_data() {
    let mut server = TestServer::new().await;
    let error = server
        .status_while_behind(BackendFaults::default())
        .await
        .unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, CATCHING_UP));

    server.kv.put(put("a", "1")).await.unwrap();
    let status = server
        .status_while_behind(BackendFaults::default())
        .await
        .unwrap();
    assert_eq!(status, (2, vec![CATCHING_UP.to_owned()]));
}

/// Operators need the status most when a member cannot catch up.
#[tokio::test]
async fn member_that_cannot_catch_up_reports_why() {
    let mut server = TestServer::new().await;
    let no_leader = BackendFaults {
        no_leader: true,
        ..BackendFaults::default()
    };
    let (_, errors) = server.status_while_behind(no_leader).await.unwrap();
    assert_eq!(errors, ["etcdserver: no leader"]);

    let no_space = BackendFaults {
        no_space: true,
        ..BackendFaults::default()
    };
    let (_, errors) = server.status_while_behind(no_space).await.unwrap();
    assert!(errors[0].ends_with("alarm:NOSPACE"), "{errors:?}");
}
