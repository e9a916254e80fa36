//! Sends gRPC requests to a member, in process or over a socket.

use crate::history::{NormalizedResponse, Request, Response};
use almadia_command::{LogIndex, Term};
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::lease_client::LeaseClient;
use almadia_etcd::proto::etcdserverpb::watch_client::WatchClient;
use almadia_etcd::proto::v3lockpb::lock_client::LockClient;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tonic::client::GrpcService;
use tonic::codegen::tokio_stream::{once, wrappers::ReceiverStream};
use tonic::codegen::{Body, Bytes, StdError};
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

#[doc(hidden)]
pub use self::CallResponse as Answered;

/// Maximum number of queued progress requests. More would be redundant.
const ASKED_MAX: usize = 4;

/// A gRPC transport: a connection, or a member's in-process API layer.
pub trait Channel:
    GrpcService<
        tonic::body::Body,
        Error: Into<StdError>,
        ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    >
{
}

impl<T> Channel for T where
    T: GrpcService<
            tonic::body::Body,
            Error: Into<StdError>,
            ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
        >
{
}

/// A response, with the position of its log entry if it has one.
#[derive(Clone, Debug)]
pub struct CallResponse {
    /// The member's response.
    pub answer: NormalizedResponse,
    /// Index and term of the log entry.
    pub entry: Option<(LogIndex, Term)>,
}

/// Sends one request and waits for the response.
///
/// # Errors
/// Returns the member's or the connection's error for the caller to interpret.
pub async fn call(channel: impl Channel, request: &Request) -> Result<CallResponse, Status> {
    match request {
        Request::Put(put) => answered(KvClient::new(channel).put(asked(put)).await),
        Request::Range(range) => answered(KvClient::new(channel).range(asked(range)).await),
        Request::DeleteRange(delete) => answered(KvClient::new(channel).delete_range(asked(delete)).await),
        Request::Txn(txn) => answered(KvClient::new(channel).txn(asked(txn)).await),
        Request::Compact(compact) => answered(KvClient::new(channel).compact(asked(compact)).await),
        Request::LeaseGrant(grant) => answered(LeaseClient::new(channel).lease_grant(asked(grant)).await),
        Request::LeaseRevoke(revoke) => answered(LeaseClient::new(channel).lease_revoke(asked(revoke)).await),
        Request::LeaseKeepAlive(keep_alive) => {
            let stream = LeaseClient::new(channel)
                .lease_keep_alive(once(*keep_alive))
                .await?;
            let renewed = stream.into_inner().message().await?;
            let renewed = renewed.ok_or_else(|| Status::unavailable("the stream ended without an answer"))?;
            answered(Ok(tonic::Response::new(renewed)))
        }
        Request::LeaseTimeToLive(left) => {
            answered(LeaseClient::new(channel).lease_time_to_live(asked(left)).await)
        }
        Request::Lock(lock) => answered(LockClient::new(channel).lock(asked(lock)).await),
        Request::Unlock(unlock) => answered(LockClient::new(channel).unlock(asked(unlock)).await),
    }
}

/// Wraps a message with metadata that requests the position of its log entry.
fn asked<M: Clone>(message: &M) -> tonic::Request<M> {
    let mut request = tonic::Request::new(message.clone());
    let metadata = request.metadata_mut();
    metadata.insert("almadia-position", MetadataValue::from_static("1"));
    request
}

fn answered<M: Into<Response>>(response: Result<tonic::Response<M>, Status>) -> Result<CallResponse, Status> {
    let response = response?;
    let number = |name: &str| response.metadata().get(name)?.to_str().ok()?.parse().ok();
    let index = number("almadia-log-index").map(LogIndex);
    let entry = index.zip(number("almadia-term").map(Term));
    Ok(CallResponse {
        answer: NormalizedResponse::of(response.into_inner()),
        entry,
    })
}

/// A stream with one watcher.
pub struct WatchStream {
    responses: Streaming<pb::WatchResponse>,
    requests: mpsc::Sender<pb::WatchRequest>,
}

impl WatchStream {
    /// Opens a watcher.
    ///
    /// # Errors
    /// Returns the member's error or a connection error.
    pub async fn open(channel: impl Channel, request: pb::WatchCreateRequest) -> Result<Self, Status> {
        let (requests, asked) = mpsc::channel(ASKED_MAX);
        let create = watch_request(RequestUnion::CreateRequest(request));
        requests.try_send(create).expect("there is room for the first");
        let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
        let responses = client.watch(ReceiverStream::new(asked)).await?.into_inner();
        Ok(Self { responses, requests })
    }

    /// Returns the next response, or `None` once the stream has ended or failed.
    pub async fn next(&mut self) -> Option<pb::WatchResponse> {
        self.responses.message().await.ok().flatten()
    }

    /// Requests a progress notification.
    pub fn ask_progress(&self) {
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // If the queue is full, a request is already pending.
        let _ = self.requests.try_send(watch_request(progress));
    }
}

fn watch_request(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(request),
    }
}
