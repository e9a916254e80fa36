//! Records a sampled request until it completes, and then submits its spans.

use super::tree::CallRecord;
use super::{SpanSink, operation};
use crate::slow::request_trace;
use almadia_command::{LogIndex, MemberId};
use almadia_member::Stages;
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// A tracing hook around a service's request handler.
///
/// `()` is a zero-sized no-op implementation, so tracing adds nothing to the future of an unsampled request.
pub(crate) trait RequestObserver: Send {
    /// The returned future must be polled inside [`request_trace::followed`].
    fn observe<F: Future + Send + Unpin>(self, handling: F) -> impl Future<Output = F::Output> + Send;
}

impl RequestObserver for () {
    fn observe<F: Future + Send + Unpin>(self, handling: F) -> impl Future<Output = F::Output> + Send {
        handling
    }
}

/// A sampled request. Dropping it submits the spans, so a request that its client cancels has spans too.
pub(crate) struct SpanRecorder {
    sink: Option<Box<dyn SpanSink>>,
    call: CallRecord,
}

impl RequestObserver for &mut SpanRecorder {
    fn observe<F: Future + Send + Unpin>(self, mut handling: F) -> impl Future<Output = F::Output> + Send {
        // Copied after every poll: the trace of a cancelled request is dropped with its future.
        poll_fn(move |context| {
            let (polled, operation) = operation::capture(|| Pin::new(&mut handling).poll(context));
            if operation.is_some() {
                self.call.operation = operation;
            }
            self.call.progress = request_trace::progress();
            polled
        })
    }
}

impl SpanRecorder {
    /// Starts recording. `method` is the service and the name of the gRPC method.
    pub(crate) fn begin(
        sink: Box<dyn SpanSink>,
        method: (&'static str, &'static str),
        is_stream: bool,
        member: MemberId,
    ) -> Self {
        Self {
            sink: Some(sink),
            call: CallRecord::begin(method, is_stream, member),
        }
    }

    /// Keeps recording until the response is sent. Calls `stages` immediately, because stage timings are short-lived.
    pub(crate) fn follow(
        mut self,
        response: Response<Body>,
        stages: impl FnOnce(LogIndex) -> Stages,
    ) -> Response<Body> {
        let call = &mut self.call;
        call.answered = Some(Instant::now());
        call.stages = call.progress.index.map(stages);
        call.status = Status::from_header_map(response.headers());
        response.map(|body| {
            Body::new(RecordedBody {
                body,
                recording: self,
            })
        })
    }
}

impl Drop for SpanRecorder {
    fn drop(&mut self) {
        if let Some(sink) = self.sink.take() {
            sink.submit(self.call.take_spans(Instant::now()));
        }
    }
}

/// The response body of a sampled request. Records the status from the trailers if the headers had none.
struct RecordedBody {
    body: Body,
    recording: SpanRecorder,
}

impl http_body::Body for RecordedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let status = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(Status::from_header_map),
            Some(Err(status)) => Some(status.clone()),
            None => None,
        };
        if status.is_some() {
            self.recording.call.status = status;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}
