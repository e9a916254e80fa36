//! Serves the Watch service: many watches on one stream.
//!
//! [`almadia_store::watch`] decides which events a watch gets; this module adds etcd's messages: IDs, options,
//! permissions, progress notifications, and the end of a stream. All work happens when the connection polls the
//! response body, so nothing is encoded for a client that does not read.

mod body;
mod large_reply;
mod reply;
mod revisions;
mod session;
mod ticker;

use crate::backend::ApiBackend;
use crate::context::{Call, ServiceContext};
use crate::error::ApiError;
use crate::proto::etcdserverpb as pb;
use crate::transport::backlog::Backlog;
use crate::transport::wire;
use almadia_command::Revision;
use almadia_store::watch::{KeyRange, Watch};
use body::WatchBody;
use pb::watch_create_request::FilterType;
use session::WatchSession;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Dispatches a call; returns `None` for an unknown method.
pub(crate) async fn serve<B: ApiBackend>(
    shared: &Arc<ServiceContext<B>>,
    method: &str,
    call: Call,
) -> Option<Response<Body>> {
    if method != "Watch" {
        return None;
    }
    let caller = call.caller();
    let wants_leader = call.wants_leader();
    if let Some(error) = shared.refuses_streams() {
        return Some(Status::from(error).into_http());
    }
    let working = call.begin_stream();
    let requests = call.messages::<B, pb::WatchRequest>(shared);
    let session = WatchSession::new(shared.clone(), caller.clone(), requests, wants_leader, working);

    let backlog = Backlog::new(shared.watch_backlog.clone(), shared.budget.plan());
    let response = wire::grpc_response(Body::new(WatchBody::new(session, backlog)));
    Some(shared.paced(&caller, response))
}

/// Cancel reason for an empty key range.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

/// Cancel reason for a duplicate watch ID.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Returns the requested key range. An empty key means the smallest possible key.
fn range_of(request: &pb::WatchCreateRequest) -> KeyRange {
    let key: &[u8] = if request.key.is_empty() {
        &[0]
    } else {
        &request.key
    };
    KeyRange::new(key, &request.range_end)
}

/// Validates a create request and converts it to a watch.
fn watch_of(request: &pb::WatchCreateRequest, range: KeyRange) -> Result<Watch, String> {
    if request.start_revision < 0 {
        let (_, text) = ApiError::Compacted.code_and_text();
        return Err(text.to_owned());
    }
    if range.is_empty() {
        return Err(EMPTY_RANGE.to_owned());
    }
    let filters = |filter: FilterType| request.filters.contains(&(filter as i32));
    Ok(Watch {
        from: (request.start_revision > 0).then_some(Revision(request.start_revision)),
        puts: !filters(FilterType::Noput),
        deletes: !filters(FilterType::Nodelete),
        prev: request.prev_kv,
        range,
    })
}

/// Formats an error as grpc-go does, which is etcd's cancel reason for an unauthorized watch.
fn refusal_text(error: ApiError) -> String {
    let (code, text) = error.code_and_text();
    format!("rpc error: code = {code:?} desc = {text}")
}
