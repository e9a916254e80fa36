//! Runs a member as a process: directory, sockets, certificates, threads and signals.
//!
//! [`Node`] defines the startup and shutdown sequence. Any failure aborts startup with a single error. The binary adds
//! the client protocol through [`run_checked`].

mod cpu_limit;
mod runtimes;
mod storage;

use crate::clients::{ClientListener, ListenerKind};
use crate::config::{CheckedConfig, ConfigError, OwnUrls, ServerConfig};
use crate::first_start;
use crate::leader_label;
use crate::listen::ListenError;
use crate::memory;
use crate::metrics::{ServerMetrics, WalLatencies};
use crate::peers::{Accept, AcceptedPipe, LocalPeer, PeerDialer, PeerListener};
use crate::signals::Stop;
use crate::starting::{MemberHandles, ServeFromStart, StartupHandles, StartupState};
use crate::target_size::TargetSizeWatch;
use almadia_data_dir::rng::OsRng;
use almadia_data_dir::{Marker, WalDirectory};
use almadia_disk::{Disk, DiskError, RealDisk};
use almadia_identity::IdentityError;
use almadia_member::bootstrap::BootstrapError;
use almadia_member::node::{Node, NodeError, NodeOptions, Random, StopReason};
use almadia_member::{Limits, Member};
use almadia_net::tls::{Acceptor, Certificates, TlsError};
use runtimes::{ApplyRuntime, PEER_THREADS, RAFT_THREAD, runtime};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use storage::StorageThreads;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::warn;

/// Maximum number of concurrent connections on the metrics listener.
const METRICS_CONNECTIONS_MAX: usize = 256;

/// An error from starting, running or stopping a server.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A listening socket cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory has a problem that the operator can fix.
    #[error("cannot use the data directory {directory}: {cause}. {remedy}")]
    Directory {
        /// The configured path.
        directory: String,
        /// The underlying error.
        cause: Box<ServerError>,
        /// Advice for the operator.
        remedy: &'static str,
    },
    /// The data directory belongs to another member, or is corrupt.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The member cannot bootstrap or join a cluster.
    #[error(transparent)]
    Founding(#[from] BootstrapError),
    /// The keys alone exceed the memory budget. Never returned: such a member starts, and rejects puts.
    #[error("{0}")]
    BudgetTooSmall(String),
    /// The log cannot be read.
    #[error("cannot open the WAL: {0}")]
    Wal(#[from] almadia_wal::WalError),
    /// The store exists, but the WAL is missing.
    #[error("{}", NodeError::LogMissing { store: store.clone() })]
    LogMissing {
        /// A description of the store data that shows that a WAL existed.
        store: String,
    },
    /// The store cannot be read.
    #[error("cannot open the store: {0}")]
    Store(#[from] almadia_store::disk::StorageError),
    /// Consensus did not start.
    #[error("cannot start Raft: {0}")]
    Consensus(#[from] almadia_consensus::ConsensusStopped),
    /// The member was removed from the cluster.
    #[error(
        "member {member} was removed from cluster {cluster} and cannot rejoin with this ID. To use this machine \
         again, run \"almadia member add\" with its peer URL and start it with an empty data directory"
    )]
    Removed {
        /// The removed member.
        member: almadia_command::MemberId,
        /// The cluster that it was removed from.
        cluster: almadia_command::ClusterId,
    },
    /// A scale-down was cancelled after this member had drained its clients.
    #[error("the scale-down was cancelled after this member had stopped serving clients; restart the member")]
    WantedAgain,
    /// Consensus stopped unexpectedly.
    #[error(
        "{0}; exiting because the member cannot continue. Check the preceding log messages, then restart it"
    )]
    Ended(almadia_consensus::ConsensusStopped),
    /// The operating system failed to provide threads, randomness or signal handlers.
    #[error("failed to obtain {what} from the operating system: {cause}")]
    System {
        /// The requested resource.
        what: &'static str,
        /// The operating system's error.
        cause: io::Error,
    },
}

impl From<NodeError> for ServerError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Disk(error) => Self::Disk(error),
            NodeError::Identity(error) => Self::Identity(error),
            NodeError::Founding(error) => Self::Founding(error),
            NodeError::Wal(error) => Self::Wal(error),
            NodeError::LogMissing { store } => Self::LogMissing { store },
            error @ NodeError::BudgetTooSmall { .. } => Self::BudgetTooSmall(error.to_string()),
            NodeError::Store(error) => Self::Store(error),
            NodeError::Consensus(error) => Self::Consensus(error),
            NodeError::Threads(cause) => Self::System {
                what: "threads",
                cause,
            },
        }
    }
}

/// A running member and the resources that it owns.
pub struct Server {
    node: Node,
    local_peer: LocalPeer,
    log_times: WalLatencies,
    _peers: AbortOnDrop,
    /// Reloads certificates while the member runs.
    _certificates: Certificates,
    _marker: Marker,
    _wal_dir: Option<WalDirectory>,
}

/// Validates the configuration and runs a server. See [`run_checked`].
///
/// # Errors
/// [`ServerError`], after which the process should exit with a failure status.
pub fn run_from_start(config: &ServerConfig, serve: ServeFromStart<'_>) -> Result<(), ServerError> {
    run_checked(&config.check()?, serve)
}

/// Runs a server until a signal stops it or a scale-down removes it. Starts the member, runs `serve` until at most 3 s
/// after [`StartupHandles::stop`], then transfers leadership and closes the log. Waits for the cluster indefinitely.
///
/// # Errors
/// [`ServerError`], after which the process should exit with a failure status.
pub fn run_checked(checked: &CheckedConfig, serve: ServeFromStart<'_>) -> Result<(), ServerError> {
    let config = &checked.config;
    for warning in &checked.start_warnings {
        warn!("{warning}");
    }
    let peers = runtime(RAFT_THREAD, PEER_THREADS, None)?;
    let apply = ApplyRuntime::start().map_err(runtimes::thread_error)?;
    let disk_threads_max = memory::disk_threads_max(config.memory_bytes_max);
    let clients = runtime("client", config.client_threads_count, Some(disk_threads_max))?;
    clients.spawn(cpu_limit::report_changes());
    // Boxed for the same reason as the commands' `Foreground`.
    let serving: Pin<Box<dyn Future<Output = Result<(), ServerError>> + '_>> =
        Box::pin(run_until_stopped(checked, peers.handle(), apply.handle(), serve));
    let end = clients.block_on(serving);
    // The remaining tasks only wait for timers or peers, and must not delay the exit once the log is closed.
    peers.shutdown_background();
    drop(apply);
    clients.shutdown_background();
    end.map_err(|error| storage::with_remedy(error, &config.data_dir))
}

async fn run_until_stopped(
    checked: &CheckedConfig,
    peers: &Handle,
    apply: &Handle,
    serve: ServeFromStart<'_>,
) -> Result<(), ServerError> {
    let CheckedConfig { config, urls, .. } = checked;
    let stop = Stop::by_signal().map_err(|cause| ServerError::System {
        what: "signal handlers",
        cause,
    })?;
    let certificates = crate::tls::open_certificates(config, urls)?;
    let clients = listen_for_clients(urls, config.client_connections_max, &certificates).await?;
    let (state, (start, started)) = (StartupState::default(), oneshot::channel());
    let (close, closing) = Stop::by_hand();
    let mut serving = serve(StartupHandles {
        clients,
        state: state.clone(),
        started,
        stop: closing,
    });
    let server = tokio::select! {
        server = Server::start_with(checked, peers, apply, certificates, &state) => server?,
        () = stop.requested() => return Ok(()),
        () = &mut serving => return Ok(()),
    };
    let member = server.node.member().clone();
    let pod = config.leader_label.clone();
    let _label = pod.map(|pod| leader_label::keep(pod, &member));
    let (id, cluster) = (member.id(), member.cluster());
    // An error means that `serving` has ended, which the node sees below.
    let _ = start.send(MemberHandles {
        member,
        who: server.local_peer.clone(),
        metrics: ServerMetrics::new(
            config,
            server.log_times.clone(),
            server.local_peer.traffic().clone(),
        ),
    });
    let serve = |closing| async move {
        tokio::select! {
            () = &mut serving => return,
            () = async { Stop::from(closing).requested().await } => close.request(),
        }
        serving.await;
    };
    let ending = tokio::select! {
        ending = server.node.run(stop.into(), serve) => ending?,
        // No orderly stop: a duplicate must send nothing more in the member's name.
        refusal = server.local_peer.rejected_as_duplicate() => return Err(duplicate_error(config, refusal)),
    };
    match ending {
        StopReason::Stopped | StopReason::ScaledDown => Ok(()),
        StopReason::Removed => Err(ServerError::Removed { member: id, cluster }),
        StopReason::ScaleDownCancelled => Err(ServerError::WantedAgain),
        // The stop was not requested, so the supervisor must see a failure.
        StopReason::ConsensusEnded(error) => Err(ServerError::Ended(error)),
    }
}

fn duplicate_error(config: &ServerConfig, refusal: &str) -> ServerError {
    let cause = DiskError {
        action: "use",
        name: "its member ID".to_owned(),
        cause: io::Error::other(refusal),
    };
    ServerError::Directory {
        directory: config.data_dir.display().to_string(),
        cause: Box::new(cause.into()),
        remedy: "This directory is a copy, for example on a cloned machine. To add this machine to the cluster, run \
                 \"almadia member add\" and start it with an empty data directory. To move the member here, stop the \
                 other process and run \"almadia member update\"",
    }
}

async fn listen_for_clients(
    urls: &OwnUrls,
    connections_max: usize,
    certificates: &Certificates,
) -> Result<ClientListener, ServerError> {
    let mut clients = ClientListener::without_sockets();
    for (entrance, listen, connections_max) in [
        (ListenerKind::Clients, &urls.listen_client, connections_max),
        (ListenerKind::Http, &urls.listen_http, connections_max),
        (
            ListenerKind::Metrics,
            &urls.listen_metrics,
            METRICS_CONNECTIONS_MAX,
        ),
    ] {
        let tls = certificates.clients.clone();
        clients
            .open_parsed(entrance, &listen.urls, connections_max, tls)
            .await?;
    }
    Ok(clients)
}

impl Server {
    /// Starts a member on the current runtime (for clients) and on `peers` (for consensus and its connections), which
    /// must have one thread. Returns once the member participates in a cluster.
    ///
    /// # Errors
    /// [`ServerError`].
    pub async fn start(config: &ServerConfig, peers: &Handle) -> Result<Self, ServerError> {
        let urls = OwnUrls::parse(config)?;
        let certificates = crate::tls::open_certificates(config, &urls)?;
        let checked = CheckedConfig::new(config.clone(), urls);
        Self::start_with(&checked, peers, peers, certificates, &StartupState::default()).await
    }

    async fn start_with(
        checked: &CheckedConfig,
        peers: &Handle,
        apply: &Handle,
        certificates: Certificates,
        state: &StartupState,
    ) -> Result<Self, ServerError> {
        let CheckedConfig { config, urls, .. } = checked;
        let random = random()?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&config.data_dir)?);
        almadia_data_dir::prepare(&config.data_dir, config.initial_state)?;
        let wal_dir = WalDirectory::open(&config.data_dir, &disk, checked.wal_dir.as_deref())?;
        let disk = wal_dir.as_ref().map_or(disk, WalDirectory::disk);
        let budgets = memory::MemoryLimits::follow(config.memory_bytes_max);
        let options = node_options(config, peers, &budgets);
        let mut opened = Node::open_with(options, disk.clone(), random, &checked.force_new_cluster)?
            .with_published_name(checked.published_name.clone())
            .with_read_replica(checked.is_read_replica)
            .with_apply_runtime(apply.clone())
            .with_batch_delay(checked.batch_delay)
            .with_wall_clock(Arc::new(unix_time_ms))
            .with_max_cluster_version(checked.cluster_version_max);
        if let Some(store) = &checked.witness {
            opened = opened.with_witness(store.0.clone());
        }
        // Only now, so that a directory with an unusable identity stays unchanged.
        let marker = Marker::write(&config.data_dir, disk);
        let local_peer = LocalPeer::from(opened.peer_identity().clone())
            .joining(first_start::joins(config))
            .advertising(&config.advertise_peer_urls);
        let dialer = PeerDialer::new(local_peer.clone())
            .with_tls(certificates.dialer.clone())
            .with_listed(config.listed_peers());
        let listener = bind_peers(urls, &local_peer, certificates.peers.clone(), peers).await?;
        let joining = opened.connect(Arc::new(dialer.clone()))?;
        state.asks(joining.acceptor().bootstrap().clone());
        let acceptor = joining.acceptor().clone();
        let accept: Accept =
            Arc::new(move |AcceptedPipe { lane, from, pipe, .. }| acceptor.accept(lane, from, pipe));
        let offers = dialer.clone().offer_reverse_connections(accept.clone());
        let listening = AbortOnDrop(peers.spawn(async move {
            tokio::join!(listener.serve(accept), offers);
        }));
        let threads = StorageThreads::new(budgets.paging.clone());
        let log_times = threads.log_times.clone();
        let target_size = TargetSizeWatch::new(config);
        let node = joining.start(Box::new(target_size), Box::new(threads)).await?;
        node.member().set_leader_priority(checked.leader_priority);
        let upkeep = maintain_connections(dialer, listening, node.member().clone());
        let advertised = config.advertise_peer_urls.clone();
        tokio::spawn(first_start::compare(node.member().clone(), advertised));
        tokio::spawn(first_start::warn_if_alone(node.member().clone(), config.clone()));
        Ok(Self {
            node,
            local_peer,
            log_times,
            _peers: AbortOnDrop(peers.spawn(upkeep)),
            _certificates: certificates,
            _marker: marker,
            _wal_dir: wal_dir,
        })
    }

    /// Returns the running member.
    pub fn member(&self) -> &Member {
        self.node.member()
    }

    /// Returns the handle for isolating the member from its peers.
    pub fn who(&self) -> &LocalPeer {
        &self.local_peer
    }

    /// Transfers leadership, stops consensus, and closes the connections and the log.
    ///
    /// # Errors
    /// The error that stopped the log, if any.
    pub async fn shutdown(self) -> Result<(), ServerError> {
        Ok(self.node.shutdown().await?)
    }
}

/// Verifies the peers' processes, and keeps the connections that a failover needs. When consensus ends, it closes the
/// peer port, so that the peers treat a process that stays up without its files as down.
async fn maintain_connections(dialer: PeerDialer, _listening: AbortOnDrop, member: Member) {
    let (registry, failover) = (member.clone(), member.clone());
    let registered = Arc::new(move |peer| registry.registered_peer_urls(peer));
    tokio::select! {
        () = dialer.clone().detect_duplicates(registered) => {}
        () = dialer.stay_connected(move || (failover.failover_peers(), failover.members().len())) => {}
        _ = member.ended() => {}
    }
}

fn unix_time_ms() -> u64 {
    let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

fn node_options(config: &ServerConfig, peers: &Handle, budgets: &Arc<memory::MemoryLimits>) -> NodeOptions {
    NodeOptions {
        group: config.group,
        name: config.name.clone(),
        state: config.initial_state,
        initial: config.initial_cluster.clone(),
        set: config.ordinals.as_ref().map(|ordinals| ordinals.naming.clone()),
        is_unattended: config.is_unattended,
        change_rules: config.change_rules,
        client_urls: config.advertise_client_urls.clone(),
        settings: config.settings(),
        request_limit: config.request_limit,
        limits: Limits {
            live_bytes_max: config.quota_bytes,
            memory: budgets.clone().of_process(),
        },
        consensus_runtime: peers.clone(),
    }
}

fn random() -> Result<Random, ServerError> {
    let opened = OsRng::open().map_err(|cause| ServerError::System {
        what: "random numbers",
        cause,
    })?;
    let rng = Mutex::new(opened);
    Ok(Arc::new(move || {
        rng.lock().expect("drawing a number does not panic").draw()
    }))
}

async fn bind_peers(
    urls: &OwnUrls,
    local_peer: &LocalPeer,
    tls: Option<Arc<Acceptor>>,
    peers: &Handle,
) -> Result<PeerListener, ServerError> {
    let (urls, local_peer) = (urls.listen_peer.urls.clone(), local_peer.clone());
    let bound = peers.spawn(async move { PeerListener::bind_parsed(&urls, local_peer, tls).await });
    Ok(bound.await.expect("binding neither panics nor is cancelled")?)
}

/// Aborts the task that accepts peer connections when dropped.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests;
