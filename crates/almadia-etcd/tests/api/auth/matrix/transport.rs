//! Sends requests to a member without a socket, so that the clock can be paused.

use super::routes::{Payload, Route};
use crate::auth::methods::WATCH;
use almadia_etcd::ApiService;
use almadia_etcd::internal::MemberBackend;
use almadia_etcd::proto::etcdserverpb as pb;
use bytes::Bytes;
use http_body::Body as _;
use prost::Message;
use std::pin::Pin;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Request, Status, Streaming};

/// Returns the first part of the response, or the text of the error.
pub async fn send(
    edge: &ApiService<MemberBackend>,
    route: &Route,
    token: Option<&str>,
) -> Result<Bytes, String> {
    let (method, body) = match route.payload {
        Payload::Grpc(_) => return next(route, &mut open(edge, route, token).await?).await,
        Payload::Json(json) => ("POST", json),
        Payload::Get => ("GET", ""),
    };
    let mut request = http::Request::builder().method(method).uri(&route.path);
    if let Some(token) = token {
        request = request.header("authorization", token);
    }
    let request = request.body(Body::new(body.to_owned())).unwrap();
    let (head, mut body) = edge.clone().call(request).await.unwrap().into_parts();
    let frame = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
    let data = frame.unwrap().unwrap().into_data().unwrap();
    let text = String::from_utf8_lossy(&data).into_owned();
    let has_failed =
        !head.status.is_success() || text.starts_with(r#"{"error""#) || text.contains("cancel_reason");
    if has_failed { Err(text) } else { Ok(data) }
}

/// Calls an RPC.
pub async fn open(
    edge: &ApiService<MemberBackend>,
    route: &Route,
    token: Option<&str>,
) -> Result<Streaming<Bytes>, String> {
    let Payload::Grpc(message) = &route.payload else {
        panic!("{} is not an RPC", route.path);
    };
    let mut request = Request::new(Bytes::from(message.clone()));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    let mut client = tonic::client::Grpc::new(edge.clone());
    let response = client.server_streaming(request, route.path.parse().unwrap(), crate::raw::RawCodec);
    Ok(response.await.map_err(text)?.into_inner())
}

/// Returns the next message of an RPC. A cancelled watch counts as an error.
pub async fn next(route: &Route, messages: &mut Streaming<Bytes>) -> Result<Bytes, String> {
    let message = messages
        .message()
        .await
        .map_err(text)?
        .ok_or("the stream is complete")?;
    if route.path.ends_with(WATCH) {
        let response = pb::WatchResponse::decode(message.clone()).unwrap();
        if response.canceled {
            return Err(response.cancel_reason);
        }
    }
    Ok(message)
}

fn text(status: Status) -> String {
    status.message().to_owned()
}
