//! Tests the Quotas and Usage services, and the error of a write over its quota.

use super::*;
use almadia_etcd::proto::almadia_v1::{self as pb, quotas_client::QuotasClient, usage_client::UsageClient};
use almadia_etcd::proto::etcdserverpb::PutRequest;
use almadia_proto::message;
use tonic::Code;

fn setting(quota: pb::Quota) -> pb::QuotaSetRequest {
    message!(pb::QuotaSetRequest { quota: Some(quota) })
}

fn put(key: &'static str) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: "value".into(),
        ..PutRequest::default()
    }
}

#[tokio::test]
async fn over_quota_write_is_rejected_until_quota_is_deleted() {
    let mut server = TestServer::new().await;
    let mut quotas = QuotasClient::new(server.channel().await);
    let quota = message!(pb::Quota {
        prefix: "/a/".into(),
        keys: Some(1)
    });
    let early = quotas.set(setting(quota.clone())).await.unwrap_err();
    assert_eq!(early.code(), Code::FailedPrecondition);

    server.backend.begin_history(1000);
    server.kv.put(put("/a/1")).await.unwrap();
    let status = quotas
        .set(setting(quota))
        .await
        .unwrap()
        .into_inner()
        .status
        .unwrap();
    assert_eq!((status.used_keys, status.used_bytes), (1, 9));
    let listed = quotas.list(pb::QuotaListRequest::default()).await.unwrap();
    assert_eq!(listed.into_inner().quotas, [status]);
    let applied = || almadia_etcd::Backend::view(&*server.backend).applied();
    let before = applied();
    let rejected = server.kv.put(put("/a/2")).await.unwrap_err();
    assert_eq!(applied(), before, "the write took no log entry");
    assert_eq!(rejected.code(), Code::ResourceExhausted);
    assert!(
        rejected.message().contains("quota exceeded for prefix \"/a/\""),
        "{rejected}"
    );

    let deletion = message!(pb::QuotaDeleteRequest { prefix: "/a/".into() });
    quotas.delete(deletion.clone()).await.unwrap();
    assert_eq!(quotas.delete(deletion).await.unwrap_err().code(), Code::NotFound);
    server.kv.put(put("/a/2")).await.unwrap();
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let server = TestServer::new().await;
    server.backend.begin_history(1000);
    let mut quotas = QuotasClient::new(server.channel().await);
    for request in [
        pb::QuotaSetRequest::default(),
        setting(message!(pb::Quota {
            prefix: vec![b'a'; 1025].into()
        })),
        setting(message!(pb::Quota { priority: Some(7) })),
        setting(message!(pb::Quota {
            writes_per_second: Some(0)
        })),
    ] {
        assert_eq!(
            quotas.set(request).await.unwrap_err().code(),
            Code::InvalidArgument
        );
    }
    let request = message!(pb::DiskUsageRequest {
        separator: "::".into()
    });
    let rejected = UsageClient::new(server.channel().await).disk_usage(request).await;
    assert_eq!(rejected.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn list_can_be_limited_to_one_prefix() {
    let server = TestServer::new().await;
    server.backend.begin_history(1000);
    let mut quotas = QuotasClient::new(server.channel().await);
    for prefix in ["/a/b", "/a/", ""] {
        let quota = message!(pb::Quota {
            prefix: prefix.into()
        });
        let status = quotas
            .set(setting(quota))
            .await
            .unwrap()
            .into_inner()
            .status
            .unwrap();
        let mut request = tonic::Request::new(pb::QuotaListRequest::default());
        let selected = tonic::metadata::MetadataValue::from_bytes(prefix.as_bytes());
        request
            .metadata_mut()
            .insert_bin(almadia_proto::internal::QUOTA_PREFIX, selected);
        assert_eq!(quotas.list(request).await.unwrap().into_inner().quotas, [status]);
    }
}
