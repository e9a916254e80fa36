//! Decodes requests and encodes responses for all services.

use super::{Caller, ServiceContext};
use crate::backend::ApiBackend;
use crate::messages::position::{self, Position};
use crate::proto::BACKUP_JOB;
use crate::slow::request_trace;
use crate::spans;
use crate::transport::activity::{Activity, InFlightRequests, WorkGuard};
use crate::transport::chunked_body::{self, PIECE_BYTES};
use crate::transport::message_reader::{Encoding, MessageReader, Messages, read_one};
use crate::transport::wire::{self, EncodeResponse};
use prost::Message;
use std::borrow::Borrow;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderName};
use tonic::metadata::MetadataMap;

/// Request metadata that makes the call fail if the member has no leader.
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// An incoming request with its metadata and connection information.
pub(crate) struct Call {
    body: Body,
    encoding: Encoding,
    caller: Caller,
    activity: Option<Activity>,
    wants_leader: bool,
    wants_position: bool,
    is_from_backup_job: bool,
    /// All metadata, which the router keeps only for the methods that read it.
    pub(crate) metadata: Option<Box<MetadataMap>>,
}

impl Call {
    /// Creates a call from a gRPC request.
    pub(crate) fn new(headers: &http::HeaderMap, extensions: &http::Extensions, body: Body) -> Self {
        Self {
            body,
            encoding: Encoding::of(headers),
            caller: Caller::of(headers, extensions),
            activity: extensions.get().cloned(),
            wants_leader: headers.get(HAS_LEADER).is_some_and(|value| value == "true"),
            wants_position: position::is_asked_for(headers),
            is_from_backup_job: headers.contains_key(const { HeaderName::from_static(BACKUP_JOB) }),
            metadata: None,
        }
    }

    /// Returns the connection's counter of in-flight requests.
    pub(crate) fn connection(&self) -> Option<&InFlightRequests> {
        self.activity.as_ref().map(Activity::in_flight)
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.caller.address
    }

    /// Counts a stream as in flight on its connection until the guard is dropped.
    pub(crate) fn begin_stream(&self) -> Option<WorkGuard> {
        self.connection().map(InFlightRequests::begin)
    }

    /// Returns whether the request must fail if the member has no leader.
    pub(crate) fn wants_leader(&self) -> bool {
        self.wants_leader
    }

    /// Returns whether the client is the `almadia` CLI, which always requests log positions, unlike etcd clients.
    pub(crate) fn is_from_almadia(&self) -> bool {
        self.wants_position
    }

    /// Returns whether the client is `almadia backup`.
    pub(crate) fn is_from_backup_job(&self) -> bool {
        self.is_from_backup_job
    }

    /// Returns the identity that the request claims.
    pub(crate) fn caller(&self) -> Caller {
        self.caller.clone()
    }

    /// Runs a unary method: reads its request, sends its response.
    pub(crate) async fn unary<'a, S, B, M, A, R>(
        self,
        shared: &'a S,
        method: impl FnOnce(&'a S, Caller, M) -> R,
    ) -> http::Response<Body>
    where
        S: Borrow<ServiceContext<B>>,
        B: ApiBackend + 'a,
        M: Message + Default + 'static,
        A: EncodeResponse,
        R: Future<Output = Result<MethodResponse<A>, Status>>,
    {
        let context = shared.borrow();
        // In a block, so that the method's future gets the reader's memory.
        let read = {
            let connection = self.activity.clone();
            let bounds = context.message_bounds.clone();
            let mut reader = MessageReader::new(self.encoding, self.body, bounds, connection, true);
            let message = pin!(read_one(&mut reader, || context.is_unauthenticated(&self.caller)));
            request_trace::receiving(message).await
        };
        let replied = match read.inspect(|message| spans::describe(message)) {
            Ok(message) => method(shared, self.caller, message).await,
            Err(status) => Err(status),
        };
        match replied {
            Ok(replied) => {
                let mut response = context.respond(replied.answer, self.activity.as_ref());
                if let Some(position) = replied.position
                    && self.wants_position
                {
                    position.write(&context.backend.unchecked.status(), response.headers_mut());
                }
                response
            }
            Err(status) => status.into_http(),
        }
    }

    /// Reads the request of a server-streaming method.
    pub(crate) async fn message<B: ApiBackend, M: Message + Default + 'static>(
        self,
        shared: &ServiceContext<B>,
    ) -> Result<M, Status> {
        let caller = self.caller();
        let mut reader = self.reader(shared, true);
        let read = read_one(&mut reader, || shared.is_unauthenticated(&caller)).await;
        read.inspect(|message| spans::describe(message))
    }

    /// Returns the request messages of a client-streaming method.
    pub(crate) fn messages<B: ApiBackend, M: Message + Default>(
        self,
        shared: &Arc<ServiceContext<B>>,
    ) -> Messages<M> {
        let caller = self.caller();
        let asked = shared.clone();
        Messages::new(
            self.reader(shared, false),
            Box::new(move || asked.is_unauthenticated(&caller)),
        )
    }

    fn reader<B>(self, shared: &ServiceContext<B>, is_awaited: bool) -> MessageReader {
        let connection = self.activity.clone();
        MessageReader::new(
            self.encoding,
            self.body,
            shared.message_bounds.clone(),
            connection,
            is_awaited,
        )
    }
}

/// The response of a method, with the log position of its command if it has one.
pub(crate) struct MethodResponse<A> {
    pub(crate) answer: A,
    pub(crate) position: Option<Position>,
}

impl<A> MethodResponse<A> {
    /// Returns a response without a log position.
    pub(crate) fn unlogged(answer: A) -> Self {
        Self {
            answer,
            position: None,
        }
    }
}

impl<B: ApiBackend> ServiceContext<B> {
    /// Builds the HTTP response, which is chunked if it is large.
    fn respond<A: EncodeResponse>(&self, answer: A, connection: Option<&Activity>) -> http::Response<Body> {
        if answer.encoded_len() <= PIECE_BYTES {
            return wire::respond(answer);
        }
        request_trace::is_large();
        let response = chunked_body::respond(answer, connection.cloned(), self.config.limits.body_timeout);
        // The gateway has no connection here. It reads a response at once, and sends the text by itself.
        match connection {
            Some(connection) => self.pacer.pace(connection.client(), response),
            None => response,
        }
    }
}
