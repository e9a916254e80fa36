//! Accepts connections for an [`ApiService`] and shuts it down gracefully.
//!
//! It opens no socket and checks no certificate; the caller passes connections in.

use crate::backend::ApiBackend;
use crate::backend::member_backend::MemberBackend;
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

/// A type-erased connection and its client information.
pub type Connection = ConnectionInfo<Box<dyn Transport>>;

/// A bidirectional byte stream to a client.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<IO: AsyncRead + AsyncWrite + Unpin + Send> Transport for IO {}

/// A stream of incoming connections.
pub type Connections = Pin<Box<dyn Stream<Item = Result<Connection, Infallible>> + Send>>;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// How clients are served, from the moment at which the listeners are open.
pub struct ServeOptions {
    /// The settings of connections, and of the requests that arrive before the member has started.
    pub config: Config,
    /// Answers probes until the member has started. Other HTTP/1 requests wait, and gRPC handshakes are delayed.
    pub status: StartupStatus,
    /// Enables distributed tracing.
    pub tracer: Option<Arc<dyn Tracer>>,
}

impl ServeOptions {
    /// Serves etcd's API on every connection of `incoming` until `shutdown` completes. Then stops accepting, ends
    /// streams, drains the remaining requests for at most the request timeout, and closes the connections.
    ///
    /// Dropping `incoming` must close its listeners at once: clients reconnect as soon as their connection is closed,
    /// and one that is reset in the listener's backlog cannot tell whether its request was applied.
    ///
    /// It is not generic, so that the API layer is compiled in this crate and not again in the binary.
    pub fn serve(
        self,
        member: BoxFuture<(Member, Config)>,
        incoming: Connections,
        shutdown: BoxFuture<()>,
    ) -> BoxFuture<()> {
        let backend = async {
            let (member, config) = member.await;
            (Arc::new(MemberBackend(member)), config)
        };
        Box::pin(self.serve_backend(backend, incoming, shutdown))
    }

    pub(crate) async fn serve_backend<B: ApiBackend, IO>(
        self,
        member: impl Future<Output = (Arc<B>, Config)> + Send + 'static,
        incoming: impl Stream<Item = Result<IO, impl std::fmt::Display>>,
        shutdown: impl Future<Output = ()>,
    ) where
        IO: AsyncRead + AsyncWrite + Origin + Unpin + Send + 'static,
    {
        let edge = ApiService::starting_traced(&self.config, self.status, self.tracer);
        let mut tasks = JoinSet::new();
        let starting = edge.clone();
        tasks.spawn(async move {
            let (member, config) = member.await;
            let auto_compaction = config.auto_compaction;
            starting.start(Arc::clone(&member), config);
            drop(starting);
            compactor::run(member, auto_compaction).await;
        });
        accept(edge, &self.config, tasks, incoming, shutdown).await;
    }
}

/// Serves `incoming` until `shutdown`, then shuts down gracefully. `tasks` run while clients are accepted.
pub(crate) async fn accept<B, I, IO, E>(
    edge: ApiService<B>,
    config: &Config,
    mut tasks: JoinSet<()>,
    incoming: I,
    shutdown: impl Future<Output = ()>,
) where
    B: ApiBackend,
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
fn begin<B: ApiBackend, IO>(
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
