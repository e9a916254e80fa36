//! Sends a stream's response, or drops its handler when the client resets the stream.

use crate::metrics::Limit;
use crate::transport::activity::Activity;
use crate::transport::cancellations::is_early;
use crate::transport::connection::ActiveRequest;
use crate::transport::wire::is_grpc;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http_body::Body as _;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::header::{CONTENT_LENGTH, DATE};
use tonic::codegen::http::{HeaderName, Method, Request, Response};

/// The sending side of a stream, which counts as open until this is dropped.
pub(super) struct Responder {
    sender: SendResponse<Bytes>,
    activity: Activity,
    accepted_at: Instant,
    has_deadline: bool,
    is_grpc: bool,
    is_head: bool,
}

impl Responder {
    /// Returns `None` if the client has already cancelled the request, which then needs no task.
    pub(super) fn new<B>(
        request: &Request<B>,
        sender: SendResponse<Bytes>,
        activity: &Activity,
        streams_max: u32,
    ) -> Option<Self> {
        if activity.open_stream() == streams_max {
            activity.note_limit(Limit::StreamsReached);
        }
        let mut responder = Self {
            sender,
            activity: activity.clone(),
            accepted_at: Instant::now(),
            has_deadline: request
                .headers()
                .contains_key(const { HeaderName::from_static("grpc-timeout") }),
            is_grpc: is_grpc(request),
            is_head: request.method() == Method::HEAD,
        };
        let cancelled = responder.poll_cancelled(&mut Context::from_waker(Waker::noop()));
        cancelled.is_pending().then_some(responder)
    }

    pub(super) async fn run(mut self, mut request: ActiveRequest) {
        let started = poll_fn(|context| {
            if let Poll::Ready(Ok(response)) = Pin::new(&mut request).poll(context) {
                let started = self.send_headers(response).inspect_err(|error| {
                    if self.poll_cancelled(context).is_pending() {
                        tracing::debug!(%error, "failed to send response headers");
                    }
                });
                return Poll::Ready(started.ok().flatten());
            }
            self.poll_cancelled(context).map(|()| None)
        })
        .await;
        // A watch must not keep its handler's memory.
        drop(request);
        if let Some((mut stream, body)) = started
            && send_body(&mut stream, body).await.is_none()
        {
            // It has no effect if the client has reset the stream.
            stream.send_reset(Reason::INTERNAL_ERROR);
        }
    }

    /// Polls for the end of an unanswered stream, and counts an early cancellation.
    fn poll_cancelled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_reset = ready!(self.sender.poll_reset(context)).is_ok();
        if is_reset && is_early(self.accepted_at.elapsed(), self.has_deadline) {
            self.activity.note_early_cancellation();
        }
        Poll::Ready(())
    }

    /// Returns the body that remains to be sent, if any.
    fn send_headers(
        &mut self,
        response: Response<Body>,
    ) -> Result<Option<(SendStream<Bytes>, Body)>, h2::Error> {
        let (mut head, body) = response.into_parts();
        let is_complete = self.is_head || body.is_end_stream();
        if !self.is_grpc {
            let date = chrono::Utc::now().format("%a, %d %b %Y %H:%M:%S GMT").to_string();
            head.headers
                .insert(DATE, date.try_into().expect("a date is ASCII"));
        }
        if !is_complete && let Some(len) = body.size_hint().exact() {
            head.headers.entry(CONTENT_LENGTH).or_insert_with(|| len.into());
        }
        let stream = self
            .sender
            .send_response(Response::from_parts(head, ()), is_complete)?;
        self.activity.note_response();
        Ok((!is_complete).then_some((stream, body)))
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.activity.close_stream();
    }
}

/// Sends a body as the client's window allows. Returns `None` if the body fails or the stream is reset.
async fn send_body(stream: &mut SendStream<Bytes>, mut body: Body) -> Option<()> {
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => Pin::new(&mut body)
                .poll_frame(context)
                .map(|next| next.transpose().ok()),
        });
        let data = match next.await?.map(|frame| frame.into_data()) {
            None => return stream.send_data(Bytes::new(), true).ok(),
            Some(Err(frame)) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
            Some(Ok(data)) => data,
        };
        // Reserved only now and only one byte, because capacity that one stream holds is missing for the others.
        stream.reserve_capacity(data.len().min(1));
        while !data.is_empty() && stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}
