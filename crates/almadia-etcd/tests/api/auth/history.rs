//! Tests that the History service reveals only what the caller may read now.

use super::*;
use almadia_etcd::proto::almadia_v1::{ChangesRequest, ChangesResponse, history_client::HistoryClient};
use almadia_proto::message;
use tonic::{Status, Streaming};

impl Client {
    async fn changes(&self, request: ChangesRequest) -> Result<Streaming<ChangesResponse>, Status> {
        let mut request = Request::new(request);
        let token = self.token.as_ref().unwrap().parse().unwrap();
        request.metadata_mut().insert("token", token);
        let mut client = HistoryClient::new(self.channel.clone());
        Ok(client.changes(request).await?.into_inner())
    }
}

/// Formats each change as `revision.sub key by user`.
fn described(response: &ChangesResponse) -> Vec<String> {
    let mut lines = Vec::new();
    for part in &response.revisions {
        for change in &part.changes {
            let key = String::from_utf8_lossy(&change.kv.as_ref().unwrap().key);
            let user = &part.author.as_ref().unwrap().user;
            lines.push(format!("{}.{} {key} by {user}", part.revision, change.sub));
        }
    }
    lines
}

async fn next_changes(stream: &mut Streaming<ChangesResponse>) -> Result<Vec<String>, Code> {
    loop {
        let response = stream.message().await.map_err(|status| status.code())?.unwrap();
        if !response.revisions.is_empty() {
            return Ok(described(&response));
        }
    }
}

#[tokio::test]
async fn history_hides_unreadable_keys() {
    let AuthFixture {
        server, root, ann, ..
    } = AuthFixture::new().await;
    server.backend.begin_history(1000);
    root.put("0").await.unwrap();
    ann.put("b").await.unwrap();
    let all = pb::DeleteRangeRequest {
        key: "0".into(),
        range_end: "z".into(),
        ..Default::default()
    };
    let _: pb::DeleteRangeResponse = root.call("KV/DeleteRange", &all).await.unwrap();
    let response = async |client: &Client| {
        let mut stream = client.changes(ChangesRequest::default()).await.unwrap();
        stream.message().await.unwrap().unwrap()
    };
    let everything = ["2.0 0 by root", "3.0 b by ann", "4.0 0 by root", "4.1 b by root"];
    assert_eq!(described(&response(&root).await), everything);
    let filtered = response(&ann).await;
    assert_eq!(described(&filtered), ["3.0 b by ann", "4.0 b by root"]);
    assert_eq!(
        (filtered.revisions.len(), filtered.position.unwrap().sequence),
        (2, 0)
    );
    for request in [
        message!(ChangesRequest { events: true }),
        message!(ChangesRequest { key: "c".into() }),
        message!(ChangesRequest {
            key: "0".into(),
            range_end: "a".into()
        }),
    ] {
        assert_eq!(ann.changes(request).await.unwrap_err().code(), DENIED.0);
    }
}

#[tokio::test]
async fn permissions_are_checked_again_during_stream() {
    let AuthFixture {
        server, root, ann, ..
    } = AuthFixture::new().await;
    server.backend.begin_history(1000);
    let mut stream = ann
        .changes(message!(ChangesRequest { follow: true }))
        .await
        .unwrap();
    root.role_add("more").await;
    root.role_grant("more", authpb::permission::Type::Read, "x", "")
        .await;
    root.user_grant("ann", "more").await;
    let revoke = async |role: &str| {
        let request = pb::AuthUserRevokeRoleRequest {
            name: "ann".to_owned(),
            role: role.to_owned(),
        };
        let _: pb::AuthUserRevokeRoleResponse = root.change("UserRevokeRole", request).await;
    };
    revoke("r").await;
    root.put("b").await.unwrap();
    root.put("x").await.unwrap();
    assert_eq!(next_changes(&mut stream).await.unwrap(), ["3.0 x by root"]);
    revoke("more").await;
    assert_eq!(next_changes(&mut stream).await, Err(DENIED.0));
}

#[tokio::test]
async fn root_has_reserved_history_streams() {
    let AuthFixture {
        server: _scene,
        root,
        ann,
        ..
    } = AuthFixture::new().await;
    let follow = message!(ChangesRequest { follow: true });
    let mut streams = Vec::new();
    for _ in 0..128 {
        streams.push(ann.changes(follow.clone()).await.unwrap());
    }
    let status = ann.changes(follow.clone()).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    root.changes(follow).await.unwrap();
}

#[tokio::test]
async fn membership_change_records_author() {
    let AuthFixture { server, root, .. } = AuthFixture::new().await;
    let request = pb::MemberRemoveRequest { id: 7 };
    let _: pb::MemberRemoveResponse = root.call("Cluster/MemberRemove", &request).await.unwrap();
    let author = almadia_command::Author::decode(server.backend.cluster.removal_author()).unwrap();
    assert_eq!(author.user, "root");
}
