//! Tests unknown methods and invalid messages.

use super::*;
use crate::raw::call;
use tonic::transport::Channel;

async fn refused(channel: &Channel, path: &str) -> (Code, String) {
    crate::raw::refusal(call(channel, path, Bytes::new()).await)
}

#[tokio::test]
async fn unknown_methods_and_services_return_unimplemented() {
    let server = TestServer::new().await;
    let channel = server.channel().await;
    for (path, text) in [
        (
            "/etcdserverpb.KV/Nothing",
            "unknown method Nothing for service etcdserverpb.KV",
        ),
        (
            "/etcdserverpb.Nothing/Range",
            "unknown service etcdserverpb.Nothing",
        ),
        (
            "/grpc.channelz.v1.Channelz/GetServers",
            "unknown service grpc.channelz.v1.Channelz",
        ),
        ("/Range", "malformed method name: \"/Range\""),
    ] {
        assert_eq!(
            refused(&channel, path).await,
            (Code::Unimplemented, text.to_owned())
        );
    }
}

#[tokio::test]
async fn malformed_message_returns_internal_error() {
    let server = TestServer::new().await;
    let channel = server.channel().await;
    let status = call(
        &channel,
        "/etcdserverpb.KV/Put",
        Bytes::from_static(b"\x0a\x7fshort"),
    )
    .await
    .expect_err("the key is cut");
    assert_eq!(status.code(), Code::Internal);
    assert!(
        status
            .message()
            .starts_with("grpc: error unmarshalling request: "),
        "{status:?}"
    );
}

#[tokio::test]
async fn unknown_field_is_ignored() {
    let server = TestServer::new().await;
    let channel = server.channel().await;
    // key "k", field 15 "x".
    let message = Bytes::from_static(b"\x0a\x01k\x7a\x01x");
    call(&channel, "/etcdserverpb.KV/Put", message)
        .await
        .expect("the unknown field says nothing to us");
}
