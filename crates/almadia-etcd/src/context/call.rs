//! Reads a call's request and encodes its response, for every service alike.

use super::{Caller, Shared};
use crate::backend::Backend;
use crate::messages::position::{self, Position};
use crate::slow::request_trace;
use crate::transport::activity::{Activity, UnderWay, Working, under_way};
use crate::transport::chunked_body::{self, PIECE_BYTES};
use crate::transport::message_reader::{MessageReader, Messages, read_one};
use crate::transport::wire::{self, Answer};
use prost::Message;
use std::borrow::Borrow;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;

/// A request on its way to its method.
pub(crate) struct Call {
    headers: http::HeaderMap,
    extensions: http::Extensions,
    body: Body,
}

impl Call {
    /// The request of a method of the gRPC services.
    pub(crate) fn new(headers: http::HeaderMap, extensions: http::Extensions, body: Body) -> Self {
        Self {
            headers,
            extensions,
            body,
        }
    }

    /// Counts a stream as in flight on its connection until the guard is dropped.
    pub(crate) fn begin_stream(&self) -> Option<Working> {
        under_way(&self.extensions).map(UnderWay::begin)
    }

    /// Whether the client wants an error from a member without a leader.
    pub(crate) fn wants_leader(&self) -> bool {
        self.headers.get("hasleader").is_some_and(|value| value == "true")
    }

    /// Whether the client is `almadia`: every release of it asks for log positions, and no client of etcd does.
    pub(crate) fn is_from_almadia(&self) -> bool {
        position::is_asked_for(&self.headers)
    }

    /// Whether the client is `almadia backup`.
    pub(crate) fn is_from_backup_job(&self) -> bool {
        self.headers.contains_key(crate::proto::BACKUP_JOB)
    }

    /// The identity that the request claims.
    pub(crate) fn caller(&self) -> Caller {
        Caller::of(&self.headers, &self.extensions)
    }

    /// Runs a unary method: reads its request, sends its response.
    pub(crate) async fn unary<'a, S, B, M, A, R>(
        self,
        shared: &'a S,
        method: impl FnOnce(&'a S, Caller, M) -> R,
    ) -> http::Response<Body>
    where
        S: Borrow<Shared<B>>,
        B: Backend + 'a,
        M: Message + Default,
        A: Answer,
        R: Future<Output = Result<Replied<A>, Status>>,
    {
        let (context, caller) = (shared.borrow(), self.caller());
        let mut reader = MessageReader::new(
            &self.headers,
            self.body,
            context.message_bounds.clone(),
            under_way(&self.extensions).cloned(),
            true,
        );
        let read = read_one(&mut reader, || context.is_unauthenticated(&caller)).await;
        drop(reader);
        let replied = match read {
            Ok(message) => method(shared, caller, message).await,
            Err(status) => Err(status),
        };
        match replied {
            Ok(replied) => {
                let mut response = context.respond(replied.answer, self.extensions.get());
                if let Some(position) = replied.position
                    && position::is_asked_for(&self.headers)
                {
                    position.write(&context.backend.status(), response.headers_mut());
                }
                response
            }
            Err(status) => status.into_http(),
        }
    }

    /// The request of a method that responds with a stream.
    pub(crate) async fn message<B: Backend, M: Message + Default>(
        self,
        shared: &Shared<B>,
    ) -> Result<M, Status> {
        let caller = self.caller();
        let mut reader = self.reader(shared, true);
        read_one(&mut reader, || shared.is_unauthenticated(&caller)).await
    }

    /// The messages of a method that takes a stream.
    pub(crate) fn messages<B: Backend, M: Message + Default>(self, shared: &Arc<Shared<B>>) -> Messages<M> {
        let caller = self.caller();
        let asked = shared.clone();
        Messages::new(
            self.reader(shared, false),
            Box::new(move || asked.is_unauthenticated(&caller)),
        )
    }

    fn reader<B>(self, shared: &Shared<B>, is_awaited: bool) -> MessageReader {
        let connection = under_way(&self.extensions).cloned();
        MessageReader::new(
            &self.headers,
            self.body,
            shared.message_bounds.clone(),
            connection,
            is_awaited,
        )
    }
}

/// The response of a method, with the log position of its command if it has one.
pub(crate) struct Replied<A> {
    pub(crate) answer: A,
    pub(crate) position: Option<Position>,
}

impl<A> Replied<A> {
    /// A response without a log position.
    pub(crate) fn unlogged(answer: A) -> Self {
        Self {
            answer,
            position: None,
        }
    }
}

impl<B: Backend> Shared<B> {
    /// The HTTP response: whole, or chunked for a large one.
    fn respond<A: Answer>(&self, answer: A, connection: Option<&Activity>) -> http::Response<Body> {
        if answer.encoded_len() <= PIECE_BYTES {
            return wire::respond(answer);
        }
        request_trace::is_large();
        chunked_body::respond(answer, connection.cloned(), self.config.limits.body_timeout)
    }
}
