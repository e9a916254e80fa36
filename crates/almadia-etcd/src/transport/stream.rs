//! Sends a server-streaming response with backpressure.
//!
//! Messages are produced only as HTTP/2 flow control allows.

use crate::transport::chunked_body::UnsentData;
use crate::transport::wire::{self, EncodeResponse};
use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{http, tokio_stream::Stream};

/// Maximum number of bytes that a stream encodes before passing them to the connection.
const ANSWER_BUFFER_BYTES: usize = 8 * 1024;

/// The body of a response stream.
struct StreamingBody<S> {
    answers: S,
    rest: UnsentData,
    /// The final status, once known.
    end: Option<Status>,
    is_over: bool,
}

impl<A: EncodeResponse, S: Stream<Item = Result<A, Status>> + Unpin> http_body::Body for StreamingBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let mut is_silent = false;
        loop {
            let is_all = is_silent || this.end.is_some();
            if is_all || this.rest.has(ANSWER_BUFFER_BYTES) {
                if let Some(piece) = this.rest.next_piece() {
                    return Poll::Ready(Some(Ok(Frame::data(piece))));
                }
                // The large response was empty: on to the next.
                if is_all {
                    break;
                }
            }
            match Pin::new(&mut this.answers).poll_next(context) {
                Poll::Pending => is_silent = true,
                Poll::Ready(Some(Ok(answer))) => this.rest.add(answer),
                Poll::Ready(Some(Err(status))) => this.end = Some(status),
                Poll::Ready(None) => this.end = Some(Status::ok("")),
            }
        }
        match &this.end {
            None => {
                // Most streams are silent most of the time, and there may be many.
                this.rest.give_back();
                Poll::Pending
            }
            Some(_) if this.is_over => Poll::Ready(None),
            Some(end) => {
                this.is_over = true;
                let mut trailers = http::HeaderMap::new();
                end.add_header(&mut trailers)?;
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
        }
    }
}

/// Returns the HTTP response for a stream; an error ends it with that status.
pub fn respond<A: EncodeResponse>(
    answers: impl Stream<Item = Result<A, Status>> + Send + Unpin + 'static,
) -> http::Response<Body> {
    wire::grpc_response(Body::new(StreamingBody {
        answers,
        rest: UnsentData::default(),
        end: None,
        is_over: false,
    }))
}

/// The messages of a channel, as a stream.
pub struct ChannelStream<T>(pub mpsc::Receiver<T>);

impl<T> Stream for ChannelStream<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(context)
    }
}
