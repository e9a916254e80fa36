//! Starts a member's tasks.
//!
//! Consensus starts first, followed by the leader clients, the leader's tasks and maintenance. After [`Member::start`]
//! returns, all work happens in those tasks.

use crate::access::auth_state::{self, AuthState};
use crate::apply_events::{self, AppliedUpdates};
use crate::corruption_check::{HashChecker, HashReporter, Quarantine};
use crate::event_log;
use crate::forward::client;
use crate::gate::WriteGate;
use crate::health;
use crate::leader::{LeaderClient, LeaderService};
use crate::leases::{LeaseClient, Lessor, LessorContext};
use crate::limits::Limits;
use crate::maintenance::{CHECKPOINT_BYTES, Maintenance, SizeMetrics};
use crate::member::{Inner, Member};
use crate::membership::change_service::ChangeService;
use crate::membership::maintenance::{self as membership_maintenance, PublishedInfo};
use crate::membership::own::OwnMembership;
use crate::overview;
use crate::proposer::{self, ProposalQueue};
use crate::reads::ReadQueue;
use crate::retained_history::RetentionState;
use crate::settings::SettingService;
use crate::storage::MemberStorage;
use almadia_command::{ClusterId, MemberId};
use almadia_consensus::{
    Consensus, ConsensusDependencies, ConsensusStopped, MemberInfo, PeerNetwork, Settings, StartOptions,
    StorageHandle,
};
use almadia_disk::Disk;
use almadia_store::{Store, WatchHub};
use almadia_wal::Wal;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// The settings and resources that a member starts with.
pub struct MemberOptions {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member ID.
    pub own: MemberId,
    /// The member name.
    pub name: String,
    /// The bootstrap members of the cluster.
    pub founders: Vec<(MemberId, MemberInfo)>,
    /// The consensus timing settings.
    pub settings: Settings,
    /// The request timeout, after which the outcome is reported as unknown.
    pub request_limit: Duration,
    /// The resource limits.
    pub limits: Limits,
    /// The advertised client URLs.
    pub client_urls: Vec<String>,
    /// A source of uniformly distributed random numbers, used for new member IDs.
    pub random: Box<dyn FnMut() -> u64 + Send>,
    /// The random incarnation number of this process.
    pub drawn: u32,
    /// The disk that holds the log and the store.
    pub disk: Arc<dyn Disk>,
    /// The write-ahead log.
    pub wal: Wal,
    /// The store as loaded from its manifest.
    pub store: Store,
    /// The handle of the storage thread.
    pub keeper: StorageHandle,
    /// The network used to dial peers.
    pub network: Arc<dyn PeerNetwork>,
    /// The runtime for consensus. It is separate from the client runtime, so that load does not delay heartbeats.
    pub consensus_runtime: Handle,
}

/// The leader-side services, and the client for sending requests to the leader.
struct LeaderServices {
    hash_checker: HashChecker,
    change_service: ChangeService,
    leader_client: LeaderClient,
}

impl LeaderServices {
    fn start(
        timing: &LeaderServiceOptions,
        consensus: &Consensus,
        forward: &mpsc::Sender<client::ForwardMessage>,
        proposals: &ProposalQueue,
        updates: &AppliedUpdates,
    ) -> Self {
        let lessor = Lessor::start(LessorContext {
            consensus: consensus.clone(),
            proposals: proposals.clone(),
            applied: updates.applied.clone(),
            leases: updates.leases.clone(),
        });
        // A few heartbeats may be lost before a member counts as down.
        let silent_max = Duration::from_millis(2 * timing.election_max_ms).max(Duration::from_secs(1));
        let hash_checker = HashChecker::new(timing.own, consensus.clone(), silent_max);
        let change_service = ChangeService::new(timing.own, consensus.clone(), silent_max);
        let leader_service = LeaderService::new(
            consensus.clone(),
            lessor,
            hash_checker.clone(),
            change_service.clone(),
            SettingService::new(consensus.clone(), proposals.clone()),
        );
        let leader_client = LeaderClient {
            consensus: consensus.clone(),
            forward: forward.clone(),
            leader_service,
            timeout: timing.request_limit,
        };
        Self {
            hash_checker,
            change_service,
            leader_client,
        }
    }
}

/// The options that the leader's services need.
#[derive(Clone, Copy)]
struct LeaderServiceOptions {
    own: MemberId,
    election_max_ms: u64,
    request_limit: Duration,
}

impl LeaderServiceOptions {
    fn of(parts: &MemberOptions) -> Self {
        Self {
            own: parts.own,
            election_max_ms: parts.settings.election_max_ms,
            request_limit: parts.request_limit,
        }
    }
}

/// The state that the maintenance tasks share with the rest of the member.
struct HealthSignals {
    quarantine: Quarantine,
    sizes: Arc<SizeMetrics>,
}

/// Starts the log, store and disk maintenance tasks.
fn start_maintenance(
    own: MemberId,
    runtime: &Handle,
    (keeper, wal, watches, disk, limits, checkpoint_bytes): (
        &StorageHandle,
        &Wal,
        &WatchHub,
        Arc<dyn Disk>,
        Limits,
        u64,
    ),
    gate: Arc<WriteGate>,
    network: Arc<dyn PeerNetwork>,
    leading: &LeaderServices,
    updates: &AppliedUpdates,
) -> HealthSignals {
    let consensus = &leading.leader_client.consensus;
    let health = HealthSignals {
        quarantine: Quarantine::default(),
        sizes: Arc::default(),
    };
    let hash_reporter = HashReporter {
        own,
        consensus: consensus.clone(),
        keeper: keeper.clone(),
        leader_client: leading.leader_client.clone(),
        hash_checker: leading.hash_checker.clone(),
        quarantine: health.quarantine.clone(),
        installed: updates.installed.clone(),
    };
    let ended = consensus.clone();
    runtime.spawn(async move {
        tokio::select! {
            () = hash_reporter.run() => {}
            _ = ended.ended() => {}
        }
    });
    let maintenance = Maintenance {
        own,
        network,
        consensus: consensus.clone(),
        keeper: keeper.clone(),
        wal: wal.clone(),
        disk,
        gate,
        limits,
        checkpoint_bytes,
        sizes: health.sizes.clone(),
        waiters: updates.waiters.clone(),
        watches: watches.clone(),
    };
    runtime.spawn(maintenance.run());
    health
}

impl Member {
    /// Starts a member on the current (client) runtime and on `consensus_runtime`. The future is boxed for the same
    /// reason as in [`Consensus::start`].
    ///
    /// # Errors
    /// Fails if consensus cannot start from the log and the store.
    pub fn start(
        parts: MemberOptions,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ConsensusStopped>> + Send>> {
        Self::start_with(parts, StartOptions::default(), CHECKPOINT_BYTES)
    }

    pub(crate) fn start_with(
        parts: MemberOptions,
        options: StartOptions,
        checkpoint_bytes: u64,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ConsensusStopped>> + Send>> {
        Box::pin(Self::assemble(parts, options, checkpoint_bytes))
    }

    async fn assemble(
        parts: MemberOptions,
        options: StartOptions,
        checkpoint_bytes: u64,
    ) -> Result<Self, ConsensusStopped> {
        almadia_consensus::stir_rng(parts.own.0 ^ u64::from(parts.drawn) << 32);
        let (sink, updates) = apply_events::subscribe(&parts.store, parts.drawn);
        let watches = parts.store.watches();
        tokio::spawn(watches.clone().run());
        let (timing, retention) = (LeaderServiceOptions::of(&parts), RetentionState::new(&parts));
        let runtime = parts.consensus_runtime;
        let (own, wal, keeper) = (parts.own, parts.wal.clone(), parts.keeper.clone());
        let consensus = ConsensusDependencies {
            own,
            settings: parts.settings,
            wal: parts.wal,
            store: parts.store,
            keeper: parts.keeper,
            network: parts.network.clone(),
            sink,
        };
        let consensus = start_consensus(&runtime, consensus, options, parts.founders).await?;
        let (network, waiters) = (parts.network, updates.waiters.clone());
        let forward = client::start(&runtime, own, consensus.clone(), network.clone(), waiters);
        let (waiters, limit) = (updates.waiters.clone(), parts.request_limit);
        let proposals = proposer::start(&runtime, own, consensus.clone(), waiters, forward, limit);
        let forward = client::start_for_requests(own, consensus.clone(), network.clone());
        let leading = LeaderServices::start(&timing, &consensus, &forward, &proposals, &updates);
        let gate = proposals.admission().gate().clone();
        let (disk, limits) = (parts.disk, parts.limits);
        let storage = (&keeper, &wal, &watches, disk, limits, checkpoint_bytes);
        let health = start_maintenance(own, &runtime, storage, gate, network.clone(), &leading, &updates);
        let info = PublishedInfo {
            name: parts.name,
            client_urls: parts.client_urls,
        };
        let quarantine = health.quarantine.clone();
        let reads = ReadQueue::start(
            consensus.clone(),
            &updates,
            forward,
            quarantine,
            wal.last(),
            limit,
        );
        let leases = LeaseClient::new(own, parts.drawn, leading.leader_client, limit);
        let changes = leading.change_service;
        let inner = Arc::new(Inner {
            consensus,
            proposals,
            reads,
            auth_state: AuthState::default(),
            leases,
            membership: OwnMembership::new(parts.cluster, own, info, limit, parts.random, &changes),
            storage: MemberStorage::new(watches, wal, keeper, health.sizes),
            quarantine: health.quarantine,
            accepted: Arc::default(),
            consensus_runtime: runtime.clone(),
            retention,
            overview: overview::OverviewState::new(network, parts.drawn),
        });
        let member = Self { inner };
        member.spawn_tasks(updates.installed, changes);
        Ok(member)
    }

    /// Spawns the health monitor, event log, membership maintenance and retained history tasks.
    fn spawn_tasks(&self, installed: watch::Receiver<u64>, changes: ChangeService) {
        let runtime = &self.inner.consensus_runtime;
        runtime.spawn(auth_state::track(self.clone()));
        runtime.spawn(health::monitor(self.clone()));
        runtime.spawn(event_log::observe(self.clone(), installed));
        runtime.spawn(membership_maintenance::run(self.clone(), changes));
        runtime.spawn(crate::retained_history::run(self.clone()));
    }
}

async fn start_consensus(
    runtime: &Handle,
    parts: ConsensusDependencies,
    options: StartOptions,
    founders: Vec<(MemberId, MemberInfo)>,
) -> Result<Consensus, almadia_consensus::ConsensusStopped> {
    let started = runtime.spawn(async move {
        let consensus = Consensus::start_with(parts, options).await?;
        consensus.found(&founders).await?;
        Ok(consensus)
    });
    started.await.expect("starting consensus does not panic")
}
