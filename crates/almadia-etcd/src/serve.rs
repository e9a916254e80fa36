//! Accepts connections for an [`ApiService`] and shuts it down gracefully.
//!
//! It opens no socket and checks no certificate; the caller passes connections in.

use crate::backend::Backend;
use crate::compactor;
use crate::config::Config;
use crate::http::startup::StartupStatus;
use crate::router::ApiService;
use crate::spans::Tracer;
use crate::transport::coalesce::Coalesced;
use crate::transport::connection::{ConnectionService, ConnectionSettings, Handler, admit};
use crate::transport::connection_info::{ConnectionInfo, Origin, ServedProtocols};
use crate::transport::connection_table::ConnectionClass;
use almadia_member::Member;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::codegen::Service as _;
use tonic::codegen::tokio_stream::{Stream, StreamExt};

/// Time without a new connection after which the accept queue counts as drained.
const QUIET_MIN: Duration = Duration::from_millis(20);

/// Maximum time for which new connections are accepted during shutdown.
const LAST_CLIENTS_MAX: Duration = Duration::from_millis(200);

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
    B: Backend,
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
    B: Backend,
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
    B: Backend,
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    E: std::fmt::Display,
{
    let edge = ApiService::starting_traced(&config, status, tracer);
    let mut tasks = JoinSet::new();
    let starting = edge.clone();
    tasks.spawn(async move {
        let (member, config) = member.await;
        let auto_compaction = config.auto_compaction;
        starting.start(Arc::clone(&member), config);
        drop(starting);
        compactor::run(member, auto_compaction).await;
    });
    accept(edge, &config, tasks, incoming, shutdown).await;
}

/// A type-erased connection and its client information, for [`serve_member`].
pub type Connection = ConnectionInfo<Box<dyn Transport>>;

/// A bidirectional byte stream to a client.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<IO: AsyncRead + AsyncWrite + Unpin + Send> Transport for IO {}

/// A stream of incoming connections.
pub type Connections = Pin<Box<dyn Stream<Item = Result<Connection, Infallible>> + Send>>;

/// Non-generic version of [`serve`], so that the API layer is compiled once in this crate, in parallel with the server
/// crate, and not again in the binary.
pub fn serve_member(
    member: Member,
    config: Config,
    incoming: Connections,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(serve(Arc::new(member), config, incoming, shutdown))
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
    let member = async {
        let (member, config) = member.await;
        (Arc::new(member), config)
    };
    Box::pin(serve_starting_traced(
        member, status, config, tracer, incoming, shutdown,
    ))
}

/// Serves `incoming` until `shutdown`, then shuts down gracefully. `tasks` run while clients are accepted.
async fn accept<B, I, IO, E>(
    edge: ApiService<B>,
    config: &Config,
    mut tasks: JoinSet<()>,
    incoming: I,
    shutdown: impl Future<Output = ()>,
) where
    B: Backend,
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    E: std::fmt::Display,
{
    tasks.spawn(edge.clone().record_load());
    let protocol = edge.protocol(config);
    let (stop, stopped) = watch::channel(false);
    let (alive, mut all_gone) = mpsc::channel::<()>(1);
    {
        let mut incoming = pin!(incoming);
        let mut shutdown = pin!(shutdown);
        let begin = |accepted| match accepted {
            Ok(io) => begin(io, &edge, &protocol, stopped.clone(), alive.clone()),
            Err(error) => tracing::debug!(%error, "failed to accept client connection"),
        };
        loop {
            let accepted = tokio::select! {
                () = &mut shutdown => break,
                accepted = incoming.next() => accepted,
            };
            let Some(accepted) = accepted else { break };
            begin(accepted);
        }
        // Clients that have already connected may have sent a request, and could not know whether it was executed.
        let last = Instant::now() + LAST_CLIENTS_MAX;
        while let Ok(Some(accepted)) = timeout_at(last.min(Instant::now() + QUIET_MIN), incoming.next()).await
        {
            begin(accepted);
        }
        // The listener is dropped here: new clients are refused at once instead of hanging in its queue.
    }
    drop(tasks);
    edge.end_streams();
    stop.send_replace(true);
    drop(alive);
    let closed = tokio::time::timeout(config.request_timeout, all_gone.recv());
    let (closed, ()) = tokio::join!(closed, edge.drain_lock_waiters());
    if closed.is_err() {
        tracing::warn!("timed out waiting for client connections to close; continuing shutdown");
    }
}

/// Spawns a task to serve the connection, or closes the connection if no slot is free.
fn begin<B: Backend, IO>(
    io: IO,
    edge: &ApiService<B>,
    protocol: &ConnectionSettings,
    mut stopped: watch::Receiver<bool>,
    alive: mpsc::Sender<()>,
) where
    IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
{
    let table = edge.connections();
    let slot = match io.served() {
        ServedProtocols::Metrics => table.enter(ConnectionClass::Metrics, io.address()),
        ServedProtocols::Grpc => table.enter(ConnectionClass::Clients, io.address()),
        ServedProtocols::Everything | ServedProtocols::Http => table
            .enter(ConnectionClass::Clients, io.address())
            .or_else(|| table.enter(ConnectionClass::Overflow, io.address())),
    };
    let Some(slot) = slot else {
        return;
    };
    let activity = slot.activity().clone();
    let edge = edge.serving(io.served());
    let started = edge.clone();
    let handler: Handler = Arc::new(move |request| edge.clone().call(request));
    let requests = ConnectionService::new(handler, protocol, &slot, io.address(), io.certificate());
    let protocol = protocol.clone();
    tokio::spawn(async move {
        let _alive = alive;
        let mut stop = pin!(async move {
            // An error means that the sender is gone, and with it the server.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        });
        let mut io = Coalesced::new(io, activity);
        let is_admitted = tokio::select! {
            biased;
            is_admitted = admit(&mut io, &slot, started.started()) => is_admitted,
            () = &mut stop => false,
        };
        if is_admitted {
            drop(started);
            protocol.serve(io, requests, slot, stop).await;
        }
    });
}
