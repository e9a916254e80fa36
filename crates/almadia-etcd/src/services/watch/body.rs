//! Sends the responses of a watch stream with backpressure.
//!
//! Small responses are batched into one frame, and large ones are split across frames. Between frames, a stream holds
//! no memory that the store cannot reclaim.

use super::large_reply::{LargeReply, WriteProgress};
use super::session::{OutgoingReply, WatchSession};
use crate::backend::ApiBackend;
use crate::transport::backlog::Backlog;
use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

/// Small responses are batched into one frame until it reaches this size.
const GATHERED_BYTES: usize = 8 * 1024;

/// The body of the response to a Watch call.
pub(super) struct WatchBody<B> {
    session: WatchSession<B>,
    backlog: Backlog,
    /// The large response that is being written.
    large: Option<Box<LargeReply>>,
    /// The final status, if it is known but not yet sent.
    end: Option<Status>,
    is_over: bool,
}

impl<B: ApiBackend> WatchBody<B> {
    pub(super) fn new(session: WatchSession<B>, backlog: Backlog) -> Self {
        Self {
            session,
            backlog,
            large: None,
            end: None,
            is_over: false,
        }
    }

    /// Writes the ready responses into `frame`. If there are none, the task is woken when one is ready.
    fn fill(
        &mut self,
        frame: &mut Vec<u8>,
        frame_bytes: usize,
        context: &mut Context<'_>,
    ) -> Result<(), Status> {
        loop {
            if let Some(large) = &mut self.large {
                let note_events = |id, count, bytes| self.session.note_events(id, count, bytes);
                let progress = large.write(frame, frame_bytes, note_events)?;
                if progress == WriteProgress::Paused {
                    large.park();
                    if frame.is_empty() {
                        context.waker().wake_by_ref();
                    }
                    return Ok(());
                }
                self.large = None;
            }
            if frame.len() >= GATHERED_BYTES {
                return Ok(());
            }
            match self.session.poll_reply(context)? {
                Poll::Ready(OutgoingReply::Whole(reply)) => reply.put_message(frame)?,
                Poll::Ready(OutgoingReply::Events(responses, events)) => responses.put(&events, frame),
                Poll::Ready(OutgoingReply::Large(large)) => self.large = Some(large),
                Poll::Pending => return Ok(()),
            }
        }
    }
}

impl<B: ApiBackend> http_body::Body for WatchBody<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.is_over {
            let frame_bytes = ready!(self.backlog.poll_frame_bytes(context));
            let mut frame = Vec::new();
            if let Err(status) = self.fill(&mut frame, frame_bytes, context) {
                (self.end, self.large, self.is_over) = (Some(status), None, true);
            }
            if !frame.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(self.backlog.count(frame)))));
            }
            if !self.is_over {
                return Poll::Pending;
            }
        }
        let Some(end) = self.end.take() else {
            return Poll::Ready(None);
        };
        let mut trailers = HeaderMap::new();
        end.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
