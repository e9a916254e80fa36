//! Instantiates the API layer for the fake backend.
//!
//! The entry points are neither generic, `async` nor inlined, because each test executable would compile them again.

use crate::FakeBackend;
use almadia_etcd::spans::Tracer;
use almadia_etcd::{ApiService, Config, Connection, Connections, ServedProtocols, StartupStatus};
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

/// The API layer as a tower service, without a transport.
#[derive(Clone)]
pub struct FakeApi(ApiService<FakeBackend>);

impl FakeApi {
    /// Creates the service.
    #[inline(never)]
    pub fn new(backend: Arc<FakeBackend>, config: Config) -> Self {
        Self(ApiService::new(backend, config))
    }

    /// Restricts the service to the protocols of one listener.
    pub fn serving(&self, served: ServedProtocols) -> Self {
        Self(self.0.serving(served))
    }
}

impl Service<Request<Body>> for FakeApi {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    #[inline(never)]
    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request)
    }
}

/// Runs [`almadia_etcd::serve`] for the fake backend.
#[inline(never)]
pub fn serve(
    backend: Arc<FakeBackend>,
    config: Config,
    incoming: Connections,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(almadia_etcd::serve(backend, config, incoming, shutdown))
}

/// Runs [`almadia_etcd::serve_starting_traced`] for the fake backend.
#[inline(never)]
pub fn serve_starting(
    member: BoxFuture<'static, (Arc<FakeBackend>, Config)>,
    status: StartupStatus,
    config: Config,
    tracer: Option<Arc<dyn Tracer>>,
    incoming: Connections,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(almadia_etcd::serve_starting_traced(
        member, status, config, tracer, incoming, shutdown,
    ))
}

/// Listens on a free loopback port, and returns its address and the accepted connections.
pub async fn listen() -> (SocketAddr, Connections) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming = futures_util::stream::poll_fn(move |context| {
        loop {
            if let Ok((stream, peer)) = ready!(listener.poll_accept(context))
                && stream.set_nodelay(true).is_ok()
            {
                return Poll::Ready(Some(Ok(Connection::new(Box::new(stream), Some(peer), None))));
            }
        }
    });
    (address, Box::pin(incoming))
}
