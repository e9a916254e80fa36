//! Adapts the released `serve` functions to [`ServeOptions`]. They accept any [`Backend`](crate::Backend).

use crate::internal::{ApiBackend, MemberBackend, ServeOptions};
use crate::serve::accept;
use crate::spans::Tracer;
use crate::{ApiService, Config, Connections, Member, Origin, StartupStatus, compactor};
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tonic::codegen::tokio_stream::Stream;

/// Serves etcd's API on every connection of `incoming` until `shutdown` completes. Then stops accepting, ends streams,
/// drains the remaining requests, closes the connections and returns. The wait for clients that do not read their final
/// responses is bounded by the maximum request duration.
///
/// Dropping `incoming` must close its listeners at once: clients reconnect as soon as their connection is closed, and
/// one that is reset in the listener's backlog cannot tell whether its request was applied.
///
/// Connections should have `TCP_NODELAY` set: writes are coalesced already, so Nagle's algorithm only delays them.
pub async fn serve<B, I, IO, E>(
    backend: Arc<B>,
    config: Config,
    incoming: I,
    shutdown: impl Future<Output = ()>,
) where
    B: ApiBackend,
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    E: std::fmt::Display,
{
    let edge = ApiService::new(Arc::clone(&backend), config.clone());
    let mut tasks = JoinSet::new();
    tasks.spawn(compactor::run(backend, config.auto_compaction));
    accept(edge, &config, tasks, incoming, shutdown).await;
}

/// Like [`serve`], for a member that is still starting. Until `member` resolves to the member and its settings, probes
/// are answered from `status`, other HTTP/1 requests wait, and gRPC handshakes are delayed.
pub async fn serve_starting<B, I, IO, E>(
    member: impl Future<Output = (Arc<B>, Config)> + Send + 'static,
    status: StartupStatus,
    config: Config,
    incoming: I,
    shutdown: impl Future<Output = ()>,
) where
    B: ApiBackend,
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    E: std::fmt::Display,
{
    serve_starting_traced(member, status, config, None, incoming, shutdown).await;
}

/// Like [`serve_starting`], with optional distributed tracing.
pub async fn serve_starting_traced<B, I, IO, E>(
    member: impl Future<Output = (Arc<B>, Config)> + Send + 'static,
    status: StartupStatus,
    config: Config,
    tracer: Option<Arc<dyn Tracer>>,
    incoming: I,
    shutdown: impl Future<Output = ()>,
) where
    B: ApiBackend,
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    E: std::fmt::Display,
{
    ServeOptions {
        config,
        status,
        tracer,
    }
    .serve_backend(member, incoming, shutdown)
    .await;
}

/// Non-generic version of [`serve`], so that the API layer is compiled once in this crate, in parallel with the server
/// crate, and not again in the binary.
pub fn serve_member(
    member: Member,
    config: Config,
    incoming: Connections,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(serve(Arc::new(MemberBackend(member)), config, incoming, shutdown))
}

/// Non-generic version of [`serve_starting`], compiled in this crate.
pub fn serve_starting_member(
    member: Pin<Box<dyn Future<Output = (Member, Config)> + Send>>,
    status: StartupStatus,
    config: Config,
    incoming: Connections,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    serve_starting_member_traced(member, status, config, None, incoming, shutdown)
}

/// Non-generic version of [`serve_starting_traced`], compiled in this crate.
pub fn serve_starting_member_traced(
    member: Pin<Box<dyn Future<Output = (Member, Config)> + Send>>,
    status: StartupStatus,
    config: Config,
    tracer: Option<Arc<dyn Tracer>>,
    incoming: Connections,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    ServeOptions {
        config,
        status,
        tracer,
    }
    .serve(member, incoming, shutdown)
}
