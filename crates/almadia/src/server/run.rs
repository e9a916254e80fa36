//! Starts logging and the member, serves clients, and logs when it is ready.
//!
//! The member's logic is implemented in the library crates.

use super::Flags;
use super::allocator;
use super::config::Settings;
use super::data_dir;
use super::distributed_tracing::DistributedTracing;
use super::faults::{ProcessFaultInjector, tell_of_cuts};
use super::host_inspection::HostInspection;
use super::log;
use super::metrics::ProcessMetrics;
use super::retention::InitialRetention;
use super::root_password::RootPasswordSetting;
use almadia_etcd::internal::ServeOptions;
use almadia_etcd::proto::almadia_v1::Quota;
use almadia_etcd::quota_preset;
use almadia_etcd::spans::Tracer;
use almadia_etcd::{CertificateName, Connection, Limits, ReadError, ServedProtocols};
use almadia_member::Member;
use almadia_server::clients::{ClientListener, ListenerKind};
use almadia_server::internal::failed_handshakes;
use almadia_server::{MemberHandles, StartupHandles, memory_budget_bytes};
use std::convert::Infallible;
use std::error::Error;
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::codegen::tokio_stream::Stream;

/// Exit code for invalid settings, matching clap's code for usage errors.
const EXIT_USAGE: u8 = 2;

/// File descriptors reserved for the WAL, the store, peers and connections being rejected. With a high limit, an eighth
/// of it is reserved instead, because the store keeps every segment open.
const FILES_SPARED: u64 = 512;

/// Interval between readiness checks while the member has no leader.
const READY_PAUSE: Duration = Duration::from_millis(20);

/// Runs a member until shutdown.
pub fn run(flags: &Flags) -> ExitCode {
    let (mut settings, root) = match super::load_for_start(flags) {
        Ok(loaded) => loaded,
        Err(error) => return complain(&error, ExitCode::from(EXIT_USAGE)),
    };
    if let Err(error) = log::start(&settings) {
        return complain(&error, ExitCode::from(EXIT_USAGE));
    }
    if cfg!(unoptimized) {
        tracing::warn!(
            "this build is not optimized; use `cargo build --release` for production and benchmarks"
        );
    }
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    allocator::fit_to_budget(memory_budget_bytes(settings.server.memory_bytes_max));
    if let Err(error) = prepare(&mut settings) {
        return complain(&*error, ExitCode::FAILURE);
    }
    let host = HostInspection::new(flags.clone(), settings.server.data_dir, settings.redacted);
    let (mut edge, initial) = (settings.edge, (settings.initial_quotas, settings.retention));
    fit_to_files(&mut edge.limits);
    let distributed_tracing = DistributedTracing::start(settings.tracing);
    edge.sources.0.push(distributed_tracing.metrics.clone());
    let (faults, tracer) = (settings.fault_injection, distributed_tracing.tracer.clone());
    let serve = Box::new(move |starting| {
        Box::pin(serve(starting, edge, faults, root, initial, tracer, host))
            as Pin<Box<dyn Future<Output = ()>>>
    });
    let ended = almadia_server::run_checked(&settings.checked, serve);
    distributed_tracing.shut_down();
    match ended {
        Ok(()) => {
            log::end(None);
            ExitCode::SUCCESS
        }
        Err(error) => complain(&error, ExitCode::FAILURE),
    }
}

/// Imports etcd's files, then discovers the initial members. Import comes first because it provides the membership.
fn prepare(settings: &mut Settings) -> Result<(), Box<dyn Error>> {
    data_dir::import_from_etcd(&settings.server, settings.etcd_wal_dir.as_deref())?;
    if let Some(discovery) = &settings.discovery {
        discovery.apply(&mut settings.checked)?;
    }
    Ok(())
}

/// Logs a fatal error as the last line, and returns the exit code.
fn complain(error: &dyn Error, code: ExitCode) -> ExitCode {
    let line = almadia_client::output::without_controls(&format!("almadia server: {error}"));
    log::end(Some(&line));
    code
}

/// Serves clients from the beginning of startup until shutdown.
async fn serve(
    starting: StartupHandles,
    edge: almadia_etcd::Config,
    fault_injection: bool,
    root: Option<RootPasswordSetting>,
    (initial_quotas, retention): (Option<Vec<Quota>>, InitialRetention),
    tracer: Option<Arc<dyn Tracer>>,
    host: HostInspection,
) {
    let StartupHandles {
        clients,
        state,
        started,
        stop,
    } = starting;
    let (addresses, others) = (addresses(&clients), others(&clients) + &console(&clients, &edge));
    let (mut config, stopping) = (edge.clone(), stop.clone());
    config.sources.0.push(clients.metrics());
    let (progress, handshakes) = (state.clone(), failed_handshakes(&clients));
    let member = async move {
        let Ok(MemberHandles { member, who, metrics }) = started.await else {
            // The start has failed, and the process ends.
            return std::future::pending().await;
        };
        member.inspector().set_host_inspector(host.inspector(handshakes));
        if let Some(root) = root {
            progress.waits_for(root.waits_for());
            root.enforce(&member).await;
        }
        config.sources.0.push(Arc::new(ProcessMetrics {
            member: member.clone(),
            server: metrics,
            who: who.clone(),
        }));
        if fault_injection {
            tokio::spawn(tell_of_cuts(member.clone(), who.cuts()));
            config.faults = Some(Arc::new(ProcessFaultInjector::new(who)));
        }
        let spawn_until_stop = |task: Pin<Box<dyn Future<Output = ()> + Send>>| {
            let stopping = stopping.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = task => {}
                    () = stopping.requested() => {}
                }
            });
        };
        if let Some(quotas) = initial_quotas {
            spawn_until_stop(Box::pin(quota_preset::apply_initial(member.clone(), quotas)));
        }
        spawn_until_stop(Box::pin(retention.run(member.clone())));
        spawn_until_stop(Box::pin(say_when_ready(member.clone(), addresses, others)));
        (member, config)
    };
    let options = ServeOptions {
        config: edge,
        status: Arc::new(move || state.now()),
        tracer,
    };
    let shutdown = Box::pin(async move {
        stop.requested().await;
        log::SHUTDOWN_FILTER.begin();
    });
    options
        .serve(Box::pin(member), Box::pin(Incoming(clients)), shutdown)
        .await;
}

fn addresses(clients: &ClientListener) -> String {
    clients.urls(ListenerKind::Clients).join(",")
}

/// Returns the protocols served on this kind of listener.
fn served(clients: &ClientListener, entrance: ListenerKind) -> ServedProtocols {
    match entrance {
        ListenerKind::Metrics => ServedProtocols::Metrics,
        ListenerKind::Http => ServedProtocols::Http,
        ListenerKind::Clients if clients.urls(ListenerKind::Http).is_empty() => ServedProtocols::Everything,
        ListenerKind::Clients => ServedProtocols::Grpc,
    }
}

/// Describes the additional listeners for the readiness log message.
fn others(clients: &ClientListener) -> String {
    let all = [("http", ListenerKind::Http), ("metrics", ListenerKind::Metrics)];
    all.into_iter()
        .filter(|(_, entrance)| !clients.urls(*entrance).is_empty())
        .map(|(name, entrance)| format!(", {name} {}", clients.urls(entrance).join(",")))
        .collect()
}

/// Describes the web console's address for the readiness log message, if a browser can reach it.
fn console(clients: &ClientListener, edge: &almadia_etcd::Config) -> String {
    let urls = match clients.urls(ListenerKind::Http) {
        urls if urls.is_empty() => clients.urls(ListenerKind::Clients),
        urls => urls,
    };
    let url = urls.iter().find(|url| edge.console && url.starts_with("http"));
    url.map_or_else(String::new, |url| format!(", console {url}/"))
}

/// Logs one line once the member can answer linearizable reads: it has a leader, and has applied all committed entries.
async fn say_when_ready(member: Member, addresses: String, others: String) {
    while let Err(error) = member.read_barrier().await {
        if error == ReadError::Stopped {
            return;
        }
        tokio::time::sleep(READY_PAUSE).await;
    }
    member.wait_for_vote().await;
    // As in etcd. Commands with `--cluster` find the members by their published client URLs.
    member.wait_until_published().await;
    let status = member.status();
    log::print(&format!(
        "almadia {} is ready: clients {addresses}, member {}, cluster {}, term {}{others}",
        status.name, status.member, status.cluster, status.term
    ));
    // etcd's message: test containers and scripts wait for it.
    tracing::info!("ready to serve client requests");
    // As etcd does for systemd units of type "notify": without it systemd would stop the member as one that never started.
    if let Err(error) = super::systemd::notify_ready() {
        tracing::warn!(%error, "failed to notify systemd that the member is ready; check NOTIFY_SOCKET");
    }
}

/// Adapts the client listener to an endless stream of incoming connections.
struct Incoming(ClientListener);

impl Stream for Incoming {
    type Item = Result<Connection, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_accept(context).map(|connection| {
            let (address, user) = (connection.peer(), connection.user());
            let certificate = user.map(|name| CertificateName(name.to_owned()));
            let served = served(&self.0, connection.entrance());
            Some(Ok(
                Connection::new(Box::new(connection), address, certificate).serving(served)
            ))
        })
    }
}

/// Raises the open file limit to the hard limit, as Go's runtime does for etcd, and caps connections to fit it.
fn fit_to_files(limits: &mut Limits) {
    use rustix::process::{Resource, getrlimit};
    if let Err(error) = almadia_disk::raise_open_files_limit() {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
    let room = getrlimit(Resource::Nofile).current.map_or(u64::MAX, |files| {
        files.saturating_sub(FILES_SPARED.max(files / 8))
    });
    let room = usize::try_from(room).unwrap_or(usize::MAX).max(1);
    if room < limits.connections_max {
        tracing::warn!(
            connections_max = room,
            "lowered --max-client-connections to fit the open file limit; raise the limit (ulimit -n) to allow more \
             connections"
        );
        limits.connections_max = room;
    }
}
