//! Serves an HTTP/2 connection with h2, running each stream as a task.
//!
//! hyper's HTTP/2 server cannot buffer a window of small messages, and does not report resets (decision 10).

mod frame_queue;
mod keepalive;
mod request_body;
mod response;

use super::activity::Activity;
use super::connection::ConnectionService;
use super::frame_scanner::ScannedFrame;
use super::stream_limit::StreamLimit;
use crate::config::Config;
use crate::metrics::Limit;
use h2::Reason;
use h2::server::Builder;
use request_body::BodyCollector;
use response::Responder;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Size of the send buffer per stream, which fits a few chunks of a large response.
const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// Maximum number of streams reset before they are accepted. It is never reached, because a connection accepts all
/// streams after each turn of reading, which has far fewer resets.
const UNSEEN_RESETS_MAX: usize = 4096;

/// Maximum number of stream errors that a client may cause during a connection's lifetime.
const STREAM_ERRORS_MAX: usize = 10_000;

/// The HTTP/2 settings that all connections share.
#[derive(Clone)]
pub(super) struct Http2Server {
    builder: Builder,
    stream_limit: StreamLimit,
    streams_max: u32,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
}

impl Http2Server {
    pub(super) fn new(config: &Config, stream_limit: StreamLimit) -> Self {
        // The stream window fits one message of the maximum size, and the connection window fits two.
        let window = u32::try_from(config.message_bytes_max()).unwrap_or(u32::MAX >> 1);
        let mut builder = Builder::new();
        builder
            .max_concurrent_streams(config.limits.streams_max)
            .max_pending_accept_reset_streams(UNSEEN_RESETS_MAX)
            .max_local_error_reset_streams(Some(STREAM_ERRORS_MAX))
            .max_header_list_size(config.limits.header_bytes_max)
            .max_frame_size(16 * 1024)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            // `BodyCollector` bounds that memory. Any budget would run out eventually, because h2 never refunds the
            // frames that were in transit when their stream ended.
            .data_frame_budget(usize::MAX)
            .initial_window_size(window)
            .initial_connection_window_size(window.saturating_mul(2));
        Self {
            builder,
            stream_limit,
            streams_max: config.limits.streams_max,
            keepalive_interval: config.keepalive_interval,
            keepalive_timeout: config.keepalive_timeout,
        }
    }

    /// Serves a connection until it closes. Once `drain` completes, sends GOAWAY and finishes the open streams.
    pub(super) async fn serve(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin,
        requests: ConnectionService,
        activity: &Activity,
        drain: impl Future,
    ) -> Result<(), h2::Error> {
        // Dropped after the connection, so that it passes the connection's end on to the bodies.
        let mut bodies = BodyCollector::default();
        let mut connection = self.builder.handshake(io).await?;
        let pings = connection.ping_pong().expect("it is taken only once");
        let (interval, timeout) = (self.keepalive_interval, self.keepalive_timeout);
        let mut keepalive = pin!(keepalive::run(pings, activity, interval, timeout));
        let (mut drain, mut is_draining) = (pin!(drain), false);
        poll_fn(|context| {
            let Poll::Pending = keepalive.as_mut().poll(context);
            if !is_draining && drain.as_mut().poll(context).is_ready() {
                is_draining = true;
                connection.graceful_shutdown();
            }
            while let Poll::Ready(accepted) = connection.poll_accept(context)? {
                let Some((request, sender)) = accepted else {
                    return Poll::Ready(Ok(()));
                };
                if let Some(responder) = Responder::new(&request, sender, activity, self.streams_max) {
                    let response = requests.begin(request.map(|stream| bodies.open(stream)));
                    self.stream_limit.spawn(responder.run(response));
                }
            }
            bodies.collect();
            Poll::Pending
        })
        .await
    }
}

/// Returns the limit for which h2 sends `frame`, if any. Its errors do not name the limit.
pub(super) fn limit_of_sent(frame: ScannedFrame<'_>) -> Option<Limit> {
    use ScannedFrame::{Data, GoAway, Malformed, Reset};
    match frame {
        Data | Malformed | GoAway(Reason::NO_ERROR, _) => None,
        // These follow the end or the failure of a response.
        Reset(Reason::NO_ERROR | Reason::CANCEL | Reason::INTERNAL_ERROR) => None,
        Reset(Reason::REFUSED_STREAM) => Some(Limit::StreamRefused),
        Reset(_) => Some(Limit::StreamProtocol),
        GoAway(_, b"too_many_data_frames") => Some(Limit::EmptyFrames),
        GoAway(_, b"too_many_internal_resets") => Some(Limit::StreamErrors),
        GoAway(_, b"too_many_continuations" | b"header_list_way_too_large") => Some(Limit::HeaderSize),
        GoAway(..) => Some(Limit::Protocol),
    }
}
