//! Sends the responses of a History stream with backpressure.
//!
//! Each response is a [`chunked_body`], so a client that stops reading loses the response and its memory permit.

use super::session::HistorySession;
use crate::backend::ApiBackend;
use crate::transport::chunked_body::{self, UnsentData};
use crate::transport::wire;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Response};

struct HistoryBody {
    /// `None` once the trailers are sent.
    responses: Option<BoxStream<'static, Result<Body, Status>>>,
    current: Option<Body>,
}

/// Returns the HTTP response of a stream. The session runs only while the connection asks for more data.
pub(super) fn respond<B: ApiBackend>(session: HistorySession<B>, body_timeout: Duration) -> Response<Body> {
    let responses = stream::try_unfold(session, move |mut session| async move {
        let next = session.next().await?.map(|(response, permit)| {
            let mut rest = UnsentData::default();
            rest.add(response);
            (chunked_body::body(rest, permit, None, body_timeout), session)
        });
        Ok(next)
    });
    wire::grpc_response(Body::new(HistoryBody {
        responses: Some(Box::pin(responses)),
        current: None,
    }))
}

impl http_body::Body for HistoryBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let end = loop {
            if let Some(current) = &mut self.current {
                match ready!(Pin::new(current).poll_frame(context)).transpose()? {
                    Some(frame) if frame.is_data() => return Poll::Ready(Some(Ok(frame))),
                    _ => self.current = None,
                }
            }
            let Some(responses) = &mut self.responses else {
                return Poll::Ready(None);
            };
            match ready!(responses.as_mut().poll_next(context)) {
                Some(Ok(response)) => self.current = Some(response),
                Some(Err(status)) => break status,
                None => break Status::ok(""),
            }
        };
        self.responses = None;
        let mut trailers = HeaderMap::new();
        end.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
