//! Serves one connection, HTTP/1 or HTTP/2, until it ends, stalls or misbehaves.
//!
//! Request handling is delegated to the router. See docs/internals/limits.md for the connection limits.

use super::activity::{Activity, CloseReason};
use super::authority::AuthorityFilter;
use super::connection_table::ConnectionSlot;
use super::half_close::{HalfClosable, PendingResponse, PendingResponses};
use super::http2::Http2Server;
use super::idle_timer::IdleTimer;
use super::linger::LingeringStream;
use super::request_kind::{is_open_ended, is_probe};
use super::stream_limit::StreamLimit;
use crate::config::Config;
use crate::error::ApiError;
use crate::metrics::Limit;
use crate::transport::coalesce::Coalesced;
use crate::transport::connection_info::{CertificateName, RemoteAddress};
use crate::transport::wire::is_grpc;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;

/// Minimum size of the HTTP/1 read buffer, which must fit the largest headers.
const HTTP1_BUFFER_BYTES_MIN: usize = 8 * 1024;

/// Maximum time for which a handshake is delayed during startup. The client can use another member meanwhile.
const HELD_MAX: Duration = Duration::from_secs(5);

/// Timeout for a connection over the connection limit to send its probe request.
const OVERFLOW_MAX: Duration = Duration::from_secs(1);

/// Timeout and polling interval for the first bytes of a new connection during shutdown.
const FIRST_WORDS_MAX: Duration = Duration::from_millis(200);
const FIRST_WORDS_PAUSE: Duration = Duration::from_millis(5);

/// Settings and limits that all connections share.
#[derive(Clone)]
pub(crate) struct ConnectionSettings {
    http1: http1::Builder,
    http2: Http2Server,
    stream_limit: StreamLimit,
    header_bytes_max: usize,
    header_timeout: Duration,
    idle_timeout: Duration,
    half_close_timeout: Duration,
}

impl ConnectionSettings {
    /// Builds the protocol settings from the configuration.
    pub(crate) fn new(config: &Config, stream_limit: StreamLimit) -> Self {
        let limits = &config.limits;
        let mut http1 = http1::Builder::new();
        let header_bytes = usize::try_from(limits.header_bytes_max).unwrap_or(usize::MAX);
        // Slow headers are cut by `IdleTimer`: hyper's own timer would also close a connection that rests between requests.
        http1
            .timer(TokioTimer::new())
            .header_read_timeout(None)
            // Otherwise hyper copies each frame into a buffer that is outside the memory budget and never shrinks.
            .writev(true)
            .max_buf_size(header_bytes.max(HTTP1_BUFFER_BYTES_MIN));
        Self {
            http1,
            http2: Http2Server::new(config, stream_limit.clone()),
            stream_limit,
            header_bytes_max: header_bytes,
            header_timeout: limits.header_timeout,
            idle_timeout: limits.idle_timeout,
            // Long enough for the response to a request that times out.
            half_close_timeout: config.request_timeout.saturating_mul(2),
        }
    }

    /// Serves a connection until it closes. Once `stop` completes, drains in-flight requests and accepts no new ones.
    pub(crate) async fn serve<IO>(
        &self,
        io: Coalesced<IO>,
        requests: ConnectionService,
        mut slot: ConnectionSlot,
        stop: impl Future<Output = ()>,
    ) where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let activity = slot.activity().clone();
        let lingers = Arc::new(AtomicBool::new(false));
        let drain = Notify::new();
        let is_overflow = slot.is_overflow();
        let stop = async {
            match is_overflow {
                true => drop(tokio::time::timeout(OVERFLOW_MAX, stop).await),
                false => stop.await,
            }
        };
        let mut connection = pin!(self.serve_protocol(io, requests, lingers.clone(), &drain));
        let mut timer = IdleTimer::new(self.header_timeout, self.idle_timeout, Instant::now().into_std());
        let (mut stop, mut is_asked_to_end) = (pin!(after_first_words(stop, &activity)), false);
        let mut ended = pin!(activity.ended());
        let mut look = pin!(tokio::time::sleep(timer.pause()));
        loop {
            tokio::select! {
                biased;
                limit = connection.as_mut() => return limit.into_iter().for_each(|limit| activity.note_limit(limit)),
                why = &mut ended => return slot.ended(why),
                () = &mut stop, if !is_asked_to_end => {
                    is_asked_to_end = true;
                    // An HTTP/1 client sends nothing after its request, and its pool may not notice the close.
                    lingers.store(activity.seen().is_http2, Ordering::Relaxed);
                    drain.notify_one();
                }
                () = look.as_mut() => {
                    let now = Instant::now().into_std();
                    match timer.look(activity.seen(), now) {
                        // A graceful shutdown was already requested and has not completed.
                        Some(_) if is_asked_to_end => return,
                        Some(why @ CloseReason::SlowHeaders) => return slot.ended(why),
                        Some(why) => {
                            is_asked_to_end = true;
                            slot.ended(why);
                            drain.notify_one();
                        }
                        None => slot.note_quiet_since(timer.quiet_since()),
                    }
                    look.as_mut().reset(Instant::from_std(now + timer.pause()));
                }
            }
        }
    }

    /// Detects the protocol and serves it. Returns the limit for which hyper has closed the connection, if any.
    /// [`Coalesced`] reports those of h2.
    async fn serve_protocol(
        &self,
        mut io: Coalesced<impl AsyncRead + AsyncWrite + Unpin + Send + 'static>,
        requests: ConnectionService,
        lingers: Arc<AtomicBool>,
        drain: &Notify,
    ) -> Option<Limit> {
        let (activity, client) = (requests.activity.clone(), requests.from);
        let is_http2 = tokio::select! {
            biased;
            is_http2 = io.detect_http2() => is_http2.ok()?,
            () = drain.notified() => return None,
        };
        // Both are boxed, so that a connection has only the memory of its own protocol.
        if is_http2 {
            let io = AuthorityFilter::new(LingeringStream::new(io, lingers), self.header_bytes_max);
            let error = Box::pin(self.http2.serve(io, requests, &activity, drain.notified()))
                .await
                .err()?;
            tracing::debug!(?client, %error, "client connection failed");
            return None;
        }
        let io = HalfClosable::new(io, requests.pending.clone(), activity, self.half_close_timeout);
        let mut connection = Box::pin(self.http1.serve_connection(TokioIo::new(io), requests));
        let error = loop {
            tokio::select! {
                biased;
                result = &mut connection => break result.err()?,
                () = drain.notified() => connection.as_mut().graceful_shutdown(),
            }
        };
        tracing::debug!(?client, %error, "client connection failed");
        match error.is_parse_too_large() {
            true => Some(Limit::HeaderSize),
            false => error.is_parse().then_some(Limit::Protocol),
        }
    }
}

/// Delays a gRPC handshake until the member has `started`. Never admits a gRPC client over the connection limit.
///
/// A gRPC client sends requests to every server that has completed the handshake. Until this one does, the client uses
/// the other members and no request can be lost here. Returns false on timeout.
pub(crate) async fn admit<IO: AsyncRead + Unpin>(
    io: &mut Coalesced<IO>,
    slot: &ConnectionSlot,
    started: impl Future<Output = ()>,
) -> bool {
    let speaks_http = async {
        // A connection that fails here fails again when it is served.
        if io.may_be_grpc().await.unwrap_or(false) {
            std::future::pending().await
        }
    };
    let held_max = if slot.is_overflow() {
        OVERFLOW_MAX
    } else {
        HELD_MAX
    };
    tokio::select! {
        biased;
        () = started, if !slot.is_overflow() => true,
        () = speaks_http => true,
        why = slot.activity().ended() => {
            slot.ended(why);
            false
        }
        () = tokio::time::sleep(held_max) => {
            if !slot.is_overflow() {
                slot.activity().note_limit(Limit::Startup);
            }
            false
        }
    }
}

/// Completes after `stop`, with a grace period for a client that has just connected. Its request may be in transit, and
/// the client could not tell whether it was executed.
async fn after_first_words(stop: impl Future<Output = ()>, activity: &Activity) {
    stop.await;
    let last = Instant::now() + FIRST_WORDS_MAX;
    while activity.seen().read == 0 && Instant::now() < last {
        tokio::time::sleep(FIRST_WORDS_PAUSE).await;
    }
}

/// The request handler, which decouples connections from the router.
pub(crate) type Handler = Arc<dyn Fn(http::Request<Body>) -> ResponseFuture + Send + Sync>;

pub(crate) type ResponseFuture =
    Pin<Box<dyn Future<Output = Result<http::Response<Body>, Infallible>> + Send>>;

/// The service that handles the requests of one connection.
pub(crate) struct ConnectionService {
    handler: Handler,
    stream_limit: StreamLimit,
    activity: Activity,
    is_overflow: bool,
    pending: Arc<PendingResponses>,
    from: Option<SocketAddr>,
    certificate: Option<CertificateName>,
}

impl ConnectionService {
    /// Creates the request service for a connection.
    pub(crate) fn new(
        handler: Handler,
        protocol: &ConnectionSettings,
        slot: &ConnectionSlot,
        from: Option<SocketAddr>,
        certificate: Option<CertificateName>,
    ) -> Self {
        Self {
            handler,
            stream_limit: protocol.stream_limit.clone(),
            activity: slot.activity().clone(),
            is_overflow: slot.is_overflow(),
            pending: Arc::default(),
            from,
            certificate,
        }
    }

    /// Admits a request and passes it to the handler.
    pub(super) fn begin(&self, mut request: http::Request<Body>) -> ActiveRequest {
        self.activity.note_request();
        if self.is_overflow && !is_probe(&request) {
            self.activity.end(CloseReason::Evicted);
            return ActiveRequest {
                pending: None,
                answer: Box::pin(std::future::pending()),
            };
        }
        let is_http2 = request.version() == http::Version::HTTP_2;
        if is_http2 && self.stream_limit.refuses(|| is_probe(&request)) {
            self.activity.note_limit(Limit::TotalStreams);
            return ActiveRequest {
                pending: None,
                answer: Box::pin(ready(Ok(refusal(is_grpc(&request))))),
            };
        }
        let extensions = request.extensions_mut();
        extensions.insert(self.activity.clone());
        if let Some(from) = self.from {
            extensions.insert(RemoteAddress(from));
        }
        if let Some(name) = &self.certificate {
            extensions.insert(name.clone());
        }
        ActiveRequest {
            pending: (!is_http2 && !is_open_ended(&request)).then(|| self.pending.begin()),
            answer: (self.handler)(request),
        }
    }
}

impl Service<http::Request<Incoming>> for ConnectionService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = ActiveRequest;

    fn call(&self, request: http::Request<Incoming>) -> ActiveRequest {
        self.begin(request.map(Body::new))
    }
}

/// Builds the response for a request that exceeds the limit.
fn refusal(is_grpc: bool) -> http::Response<Body> {
    let mut response = Status::from(ApiError::TooManyRequests).into_http();
    if !is_grpc {
        *response.status_mut() = http::StatusCode::TOO_MANY_REQUESTS;
    }
    response
}

/// A request that is being served.
pub(crate) struct ActiveRequest {
    pending: Option<PendingResponse>,
    answer: ResponseFuture,
}

impl Future for ActiveRequest {
    type Output = Result<http::Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok(response) = std::task::ready!(self.answer.as_mut().poll(context));
        Poll::Ready(Ok(match self.pending.take() {
            Some(pending) => response.map(|body| pending.until_end_of(body)),
            None => response,
        }))
    }
}
