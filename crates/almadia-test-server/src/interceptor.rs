//! Records gRPC requests and injects failures in front of the API layer.

use crate::FakeApi;
use almadia_etcd::ApiError;
use almadia_etcd::proto::etcdserverpb::{SnapshotResponse, WatchResponse};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use hyper::body::{Frame, Incoming};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codec::{Codec, EncodeBody};
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

/// A member without a leader waits this long for one before it rejects a write.
const LEADERLESS_WAIT: Duration = Duration::from_millis(62);

/// The time that a slow member takes to hash a password.
pub const HASHING: Duration = Duration::from_secs(4);

/// Selects how a fake member handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FakeBehavior {
    /// Serves requests normally.
    Serving,
    /// Rejects KV and Watch requests with "no leader".
    NoLeader,
    /// Delays each put and each creation of a user.
    Slow,
    /// Applies a put and then fails it with "leader changed".
    UnknownOutcome,
}

/// The recorded requests and scripted responses that the members of a cluster share.
#[derive(Default)]
pub(crate) struct InterceptorState {
    /// The method name and the request body of each forwarded call, oldest first.
    pub calls: Vec<(String, Vec<u8>)>,
    /// The number of events that are delivered before a watch stream fails.
    pub break_after: Option<usize>,
    pub streams_ranges: bool,
    /// Replaces the backend's snapshot, unless it is empty.
    pub snapshot: Vec<Result<SnapshotResponse, Status>>,
}

#[derive(Clone)]
pub(crate) struct Interceptor {
    pub api: FakeApi,
    pub behavior: FakeBehavior,
    pub state: Arc<Mutex<InterceptorState>>,
}

impl Interceptor {
    /// Returns a scripted response, or forwards the request to the API layer.
    pub async fn handle(mut self, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let uri = request.uri().clone();
        let (service, method) = uri.path().rsplit_once('/').unwrap();
        match (self.behavior, method) {
            (FakeBehavior::NoLeader, "Put") => sleep(LEADERLESS_WAIT).await,
            (FakeBehavior::Slow, "Put") => sleep(Duration::from_millis(20)).await,
            (FakeBehavior::Slow, "UserAdd") => sleep(HASHING).await,
            _ => {}
        }
        if let Some(response) = self.scripted_response(service, method) {
            return Ok(response);
        }
        let request = request.map(|body| self.record(method, body));
        let response = self.api.call(request).await?;
        Ok(match method {
            "Put" if self.behavior == FakeBehavior::UnknownOutcome => {
                Status::unavailable("etcdserver: leader changed").into_http()
            }
            "Watch" if !response.headers().contains_key("grpc-status") => {
                let decoder = ProstCodec::<(), WatchResponse>::default().decoder();
                let (head, body) = response.into_parts();
                let messages = Streaming::new_response(decoder, body, head.status, None, None);
                respond(messages.flat_map(move |message| stream::iter(self.interrupt_watch(message))))
            }
            _ => response,
        })
    }

    fn scripted_response(&self, service: &str, method: &str) -> Option<Response<Body>> {
        let state = self.state.lock().unwrap();
        let status = match (service, method) {
            ("/etcdserverpb.KV" | "/etcdserverpb.Watch", _) if self.behavior == FakeBehavior::NoLeader => {
                ApiError::NoLeader.into()
            }
            (_, "RangeStream") if !state.streams_ranges => {
                Status::unimplemented("unknown method RangeStream")
            }
            (_, "Snapshot") if !state.snapshot.is_empty() => {
                return Some(respond(stream::iter(state.snapshot.clone())));
            }
            // The client must also work against etcd, which lacks these services.
            _ if service.starts_with("/almadia.") => Status::unimplemented("unknown service"),
            _ => return None,
        };
        Some(status.into_http())
    }

    fn record(&self, method: &str, body: Incoming) -> Body {
        let calls = &mut self.state.lock().unwrap().calls;
        let (state, index) = (Arc::clone(&self.state), calls.len());
        calls.push((method.to_owned(), Vec::new()));
        Body::new(RecordedBody { body, state, index })
    }

    /// Forwards a watch response, or only its events before the scripted failure and then that failure.
    fn interrupt_watch(
        &self,
        mut message: tonic::Result<WatchResponse>,
    ) -> Vec<tonic::Result<WatchResponse>> {
        let break_after = &mut self.state.lock().unwrap().break_after;
        let (Ok(response), Some(remaining)) = (&mut message, *break_after) else {
            return vec![message];
        };
        *break_after = remaining.checked_sub(response.events.len());
        response.events.truncate(remaining);
        match break_after {
            Some(_) => vec![message],
            // A response without events would be a progress notification.
            None if remaining == 0 => vec![Err(server_stopped())],
            None => vec![message, Err(server_stopped())],
        }
    }
}

pub(crate) fn server_stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

fn respond<M: prost::Message + 'static>(
    messages: impl Stream<Item = tonic::Result<M>> + Send + 'static,
) -> Response<Body> {
    let encoder = ProstCodec::<M, ()>::default().encoder();
    let body = EncodeBody::new_server(encoder, messages, None, Default::default(), None);
    let response = Response::builder().header("content-type", "application/grpc");
    response.body(Body::new(body)).unwrap()
}

/// Copies a request body into [`InterceptorState::calls`] while the API layer reads it.
struct RecordedBody {
    body: Incoming,
    state: Arc<Mutex<InterceptorState>>,
    index: usize,
}

impl hyper::body::Body for RecordedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            let (_, recorded) = &mut self.state.lock().unwrap().calls[self.index];
            recorded.extend_from_slice(data);
        }
        polled
    }
}
