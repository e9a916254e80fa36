//! Defines client calls in terms of etcd's request and response messages.

use super::compare::{CompareResult, CompareTarget, TargetUnion};
use super::*;
use serde::{Deserialize, Serialize};

/// Declares the supported calls with their request and response types.
macro_rules! calls {
    ($($name:ident($request:ty, $response:ty),)*) => {
        /// A client request.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "they are etcd's calls")]
        pub enum Request { $($name($request),)* }

        /// A response to a client, without headers.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, reason = "they are etcd's calls")]
        pub enum Response { $($name($response),)* }

        $(impl From<$request> for Request {
            fn from(request: $request) -> Self {
                Self::$name(request)
            }
        })*

        $(impl From<$response> for Response {
            fn from(response: $response) -> Self {
                Self::$name(response)
            }
        })*

        impl Request {
            /// Returns an empty response of the type that matches this request.
            pub(crate) fn empty_response(&self) -> Response {
                match self {
                    $(Self::$name(_) => Response::$name(Default::default()),)*
                }
            }
        }

        impl Response {
            fn header_mut(&mut self) -> &mut Option<ResponseHeader> {
                match self {
                    $(Self::$name(response) => &mut response.header,)*
                }
            }
        }
    };
}

calls! {
    Put(PutRequest, PutResponse),
    Range(RangeRequest, RangeResponse),
    DeleteRange(DeleteRangeRequest, DeleteRangeResponse),
    Txn(TxnRequest, TxnResponse),
    Compact(CompactionRequest, CompactionResponse),
    LeaseGrant(LeaseGrantRequest, LeaseGrantResponse),
    LeaseRevoke(LeaseRevokeRequest, LeaseRevokeResponse),
    LeaseKeepAlive(LeaseKeepAliveRequest, LeaseKeepAliveResponse),
    LeaseTimeToLive(LeaseTimeToLiveRequest, LeaseTimeToLiveResponse),
    Lock(LockRequest, LockResponse),
    Unlock(UnlockRequest, UnlockResponse),
}

impl Default for Request {
    fn default() -> Self {
        RangeRequest::default().into()
    }
}

impl From<request_op::Request> for Request {
    fn from(operation: request_op::Request) -> Self {
        match operation {
            request_op::Request::RequestRange(request) => request.into(),
            request_op::Request::RequestPut(request) => request.into(),
            request_op::Request::RequestDeleteRange(request) => request.into(),
            request_op::Request::RequestTxn(request) => request.into(),
        }
    }
}

impl From<response_op::Response> for Response {
    fn from(operation: response_op::Response) -> Self {
        match operation {
            response_op::Response::ResponseRange(response) => response.into(),
            response_op::Response::ResponsePut(response) => response.into(),
            response_op::Response::ResponseDeleteRange(response) => response.into(),
            response_op::Response::ResponseTxn(response) => response.into(),
        }
    }
}

impl Request {
    /// Returns the requests in one branch of a transaction.
    pub fn operations(list: &[RequestOp]) -> impl Iterator<Item = Request> {
        list.iter()
            .filter_map(|one| one.request.clone().map(Request::from))
    }

    /// Returns whether executing the request may create a revision.
    pub fn may_write(&self) -> bool {
        match self {
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::LeaseRevoke(_)
            | Request::Lock(_)
            | Request::Unlock(_) => true,
            Request::Txn(txn) => Request::operations(&txn.success)
                .chain(Request::operations(&txn.failure))
                .any(|request| request.may_write()),
            Request::Range(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseKeepAlive(_)
            | Request::LeaseTimeToLive(_) => false,
        }
    }
}

/// Builds a linearizable range request at the latest revision.
pub fn range_of(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..RangeRequest::default()
    }
}

/// Wraps a request as a transaction operation.
pub fn operation(request: request_op::Request) -> RequestOp {
    let request = Some(request);
    RequestOp { request }
}

/// Builds a transaction condition on one key.
pub fn comparing(key: impl Into<Bytes>, result: CompareResult, operand: TargetUnion) -> Compare {
    Compare {
        result: result.into(),
        target: target_of(&operand).into(),
        key: key.into(),
        target_union: Some(operand),
        range_end: Bytes::new(),
    }
}

/// Returns the compare target that matches an operand.
pub(super) fn target_of(operand: &TargetUnion) -> CompareTarget {
    match operand {
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    }
}

impl Response {
    /// Returns whether the response reports a write.
    pub fn wrote(&self) -> bool {
        match self {
            Response::Put(_) => true,
            Response::DeleteRange(response) => response.deleted > 0,
            Response::Txn(txn) => Response::operations(&txn.responses).any(|response| response.wrote()),
            _ => false,
        }
    }

    /// Returns the responses of a transaction, one for each request in the executed branch.
    pub fn operations(list: &[ResponseOp]) -> impl Iterator<Item = Response> {
        list.iter()
            .filter_map(|one| one.response.clone().map(Response::from))
    }
}

/// The outcome of a call.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Outcome {
    /// The call succeeded with this response.
    Done(NormalizedResponse),
    /// The call was definitely not executed.
    Refused(Refusal),
    /// The call may have been executed, for example after a timeout or a broken connection.
    #[default]
    Unknown,
}

/// A response without member-specific fields.
#[derive(Clone, Debug, PartialEq)]
pub struct NormalizedResponse {
    /// The header's revision: the one that a write created, or the one that a read observed.
    pub revision: Revision,
    /// The response body.
    pub response: Response,
}

impl NormalizedResponse {
    /// Strips the headers from a response.
    pub fn of(response: impl Into<Response>) -> NormalizedResponse {
        let mut response = response.into();
        if let Response::Txn(txn) = &mut response {
            without_headers(txn);
        }
        let header = response.header_mut().take();
        NormalizedResponse {
            revision: header.map_or(0, |header| header.revision),
            response,
        }
    }
}

fn without_headers(txn: &mut TxnResponse) {
    for operation in &mut txn.responses {
        match &mut operation.response {
            Some(response_op::Response::ResponseRange(response)) => response.header = None,
            Some(response_op::Response::ResponsePut(response)) => response.header = None,
            Some(response_op::Response::ResponseDeleteRange(response)) => response.header = None,
            Some(response_op::Response::ResponseTxn(response)) => {
                response.header = None;
                without_headers(response);
            }
            None => {}
        }
    }
}

/// The reason why a call was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// "required revision has been compacted"
    Compacted,
    /// "required revision is a future revision"
    FutureRevision,
    /// "requested lease not found"
    LeaseNotFound,
    /// "lease already exists"
    LeaseExists,
    /// Any other error that guarantees no effect, with the server's message.
    Other(String),
}

impl Refusal {
    /// Classifies an etcd error message.
    pub fn of(text: &str) -> Refusal {
        let known = [
            ("required revision has been compacted", Refusal::Compacted),
            ("required revision is a future revision", Refusal::FutureRevision),
            ("requested lease not found", Refusal::LeaseNotFound),
            ("lease already exists", Refusal::LeaseExists),
        ];
        let found = known.into_iter().find(|(known, _)| text.ends_with(known));
        found.map_or_else(|| Refusal::Other(text.to_owned()), |(_, refusal)| refusal)
    }
}
