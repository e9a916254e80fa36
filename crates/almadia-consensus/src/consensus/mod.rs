//! Defines the API of consensus, in types that do not expose openraft.
//!
//! [`Consensus`] starts the other modules and delegates to them. None of them depends on it.

mod backlog;
mod leadership;
mod members;
mod pair;
mod purge;
mod status;

use crate::applier::{Applier, ApplyPace, ApplySink};
use crate::back_pressure;
use crate::background::BackgroundScheduler;
use crate::batch_delay::BatchDelay;
use crate::clock::WallClock;
use crate::clock_sync;
use crate::cluster_version::VersionUpgrader;
use crate::elections::{self, RestartVoteDelay};
use crate::error::{ConsensusStopped, ended};
use crate::follower_commit::Announcer;
use crate::group_commit::{GroupCommit, ProposalBatch};
use crate::idle::{self, Ticker};
use crate::inbound::{self, ControlService, ControlTraffic};
use crate::leader_lease::{LeaderLease, SentLeaderState};
use crate::leader_state::{self, LastContact, RaftStatus};
use crate::liveness::Liveness;
use crate::log_reader::LogReader;
use crate::log_storage::LogStorage;
use crate::metrics::RaftMetrics;
use crate::network::{Lane, PeerAddress, PeerNetwork, Pipe};
use crate::outbound::{self, OutboundSnapshotSource, PeerClientFactory};
use crate::raft::{RaftLogId, RaftNode, RejectionSink};
use crate::raft_handle::RaftHandle;
use crate::read_index::ReadIndexService;
use crate::replay;
use crate::saved_term::SavedTerm;
use crate::settings::Settings;
use crate::state_machine::{CheckpointWriter, StateMachine};
use crate::storage_thread::{NewestView, StorageHandle};
use crate::witness::{self, Register, Witness, WitnessOptions};
use almadia_command::membership::MemberInfo;
use almadia_command::{ClusterVersion, LogIndex, MemberId, Proposal, Term};
use almadia_store::{Store, View};
use almadia_wal::Wal;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, Sleep};

/// The dependencies needed to start consensus.
pub struct ConsensusDependencies {
    /// ID of the local member.
    pub own: MemberId,
    /// Raft timer settings.
    pub settings: Settings,
    /// The write-ahead log.
    pub wal: Wal,
    /// The store as restored from its manifest.
    pub store: Store,
    /// Handle to the storage thread.
    pub keeper: StorageHandle,
    /// Connections to peers.
    pub network: Arc<dyn PeerNetwork>,
    /// Receives applied batches.
    pub sink: Arc<dyn ApplySink>,
}

/// The optional settings of consensus.
#[derive(Clone)]
#[non_exhaustive]
pub struct StartOptions {
    /// This member's input to the [`ClusterClock`](crate::ClusterClock). The default is none.
    pub wall_clock: Option<WallClock>,
    /// The highest cluster version that this member accepts. Defaults to the latest.
    pub cluster_version_max: ClusterVersion,
    /// Runtime for applying expensive batches and reading old entries. Needs timers. Defaults to the consensus runtime.
    pub apply_runtime: Option<Handle>,
    /// Simulates the time needed to apply entries. The default is none.
    pub apply_pace: Option<ApplyPace>,
    /// How long a batch of writes may wait for further writes.
    pub batch_delay: BatchDelay,
    /// Lets either of two voters continue alone. The default is none.
    pub witness: Option<WitnessOptions>,
}

impl Default for StartOptions {
    fn default() -> Self {
        Self {
            wall_clock: None,
            cluster_version_max: ClusterVersion::LATEST,
            apply_runtime: None,
            apply_pace: None,
            batch_delay: BatchDelay::default(),
            witness: None,
        }
    }
}

/// Handle to a member's consensus instance. Cheap to clone.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) handle: RaftHandle,
    raft_status: watch::Receiver<RaftStatus>,
    last_contact: LastContact,
    metrics: Arc<RaftMetrics>,
    saved_term: SavedTerm,
    reads: Arc<ReadIndexService>,
    versions: Arc<VersionUpgrader>,
    ticker: Ticker,
    wal: Wal,
    /// The last entry that this member has synced.
    synced: watch::Receiver<Option<RaftLogId>>,
    group_commit: GroupCommit,
    checkpoints: CheckpointWriter,
    pub(crate) keeper: StorageHandle,
    network: Arc<dyn PeerNetwork>,
    state: OutboundSnapshotSource,
    receptions: inbound::InboundSnapshots,
    /// True while this member rejects entries from the leader.
    rejects_entries: Arc<watch::Sender<bool>>,
    pub(crate) lease: LeaderLease,
    vote_delay: RestartVoteDelay,
    witness: Option<Arc<Witness>>,
}

impl Consensus {
    /// Starts consensus on the current tokio runtime, which it keeps for its tasks.
    ///
    /// The future is boxed so that openraft is compiled with this crate: an async function is compiled where it is awaited.
    ///
    /// # Errors
    /// When the log or the store cannot be loaded.
    pub fn start(
        parts: ConsensusDependencies,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ConsensusStopped>> + Send>> {
        Self::start_with(parts, StartOptions::default())
    }

    /// Like [`Consensus::start`], with options.
    ///
    /// # Errors
    /// When the log or the store cannot be loaded.
    pub fn start_with(
        parts: ConsensusDependencies,
        options: StartOptions,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ConsensusStopped>> + Send>> {
        Box::pin(async move {
            let liveness = Arc::new(Liveness::new(parts.settings));
            let plan = parts.store.views().load().memory_plan();
            liveness.syncs.set_bytes_max(plan.log_buffer_bytes() as usize);
            if let Some(wall_clock) = options.wall_clock.clone() {
                liveness.clock.set_wall_clock(wall_clock);
            }
            let register = options
                .witness
                .clone()
                .map(|witness| Register::new(witness, parts.keeper.clone()));
            let mut consensus = Self::assemble(parts, liveness, options, register.as_ref()).await?;
            consensus.witness = register.map(|register| consensus.start_witness(register));
            let handle = &consensus.handle;
            tokio::spawn(clock_sync::run(handle.clone(), consensus.ticker));
            tokio::spawn(consensus.versions.clone().run());
            tokio::spawn(consensus.announcer().run(consensus.synced.clone()));
            let (raft, status) = (handle.raft.clone(), consensus.raft_status.clone());
            tokio::spawn(idle::pause_ticks_while_alone(raft, handle.own, status));
            Ok(consensus)
        })
    }

    async fn assemble(
        parts: ConsensusDependencies,
        liveness: Arc<Liveness>,
        options: StartOptions,
        register: Option<&Register>,
    ) -> Result<Self, ConsensusStopped> {
        let (own, settings, wal) = (parts.own, parts.settings, parts.wal);
        let (keeper, network) = (parts.keeper, parts.network);
        let voted = wal.vote();
        let vote_delay = RestartVoteDelay::after_start(voted, Instant::now(), liveness.lease);
        let (metrics, saved_term) = (Arc::<RaftMetrics>::default(), SavedTerm::default());
        let mut applier = Applier::new(parts.store, own, parts.sink, metrics.clone(), liveness.clone());
        applier.pace = options.apply_pace;
        let runtime = options.apply_runtime.clone().unwrap_or_else(Handle::current);
        let reader = LogReader::new(wal.clone(), options.apply_runtime);
        let (machine, view) =
            StateMachine::new(applier, reader.clone(), keeper.clone(), runtime).map_err(ended)?;
        let (checkpoint, term) = (machine.newest_checkpoint(), saved_term.clone());
        let log = LogStorage::new(reader, checkpoint, term, metrics.clone(), liveness.clone());
        let (checkpoints, views) = (machine.checkpoints(), view.clone());
        let state = OutboundSnapshotSource::new(keeper.clone(), NewestView::new(move || views.load_full()));
        let announced = SentLeaderState::default();
        let outbound = PeerClientFactory::new(
            own,
            network.clone(),
            state.clone(),
            announced.clone(),
            metrics.clone(),
            liveness.clone(),
        );
        let (read_links, synced) = (outbound.read_links(), log.synced.subscribe());
        let raft = replay::start_raft(own, settings, outbound, (log, machine), &liveness).await?;
        witness::check_start(register, &raft, own, &view.load_full()).await?;
        elections::campaign_after(&raft, own, voted, vote_delay);
        let term = saved_term.clone();
        let lease = LeaderLease::new(own, &raft, announced.clone(), term, liveness.clone());
        let (last_contact, term) = (LastContact::default(), saved_term.clone());
        let (standing, raft_status) =
            leader_state::follow(&raft, own, metrics.clone(), last_contact.clone(), term);
        let handle = RaftHandle {
            raft,
            own,
            standing,
            view,
            liveness,
        };
        let reads = ReadIndexService::new(handle.clone(), saved_term.clone(), announced, read_links);
        Ok(Self {
            group_commit: GroupCommit::start(handle.clone(), options.batch_delay),
            versions: Arc::new(VersionUpgrader::new(handle.clone(), options.cluster_version_max)),
            reads: Arc::new(reads),
            ticker: Ticker::new(),
            handle,
            raft_status,
            last_contact,
            metrics,
            saved_term,
            wal,
            synced,
            checkpoints,
            keeper,
            network,
            state,
            receptions: inbound::InboundSnapshots::default(),
            rejects_entries: Arc::new(watch::channel(false).0),
            lease,
            vote_delay,
            witness: None,
        })
    }

    fn announcer(&self) -> Announcer {
        Announcer {
            handle: self.handle.clone(),
            wal: self.wal.clone(),
            sent: self.lease.announced.clone(),
        }
    }

    /// Returns the scheduler for the member's background work.
    pub fn scheduler(&self) -> &BackgroundScheduler {
        self.keeper.scheduler()
    }

    /// Returns an interval that ticks immediately and is then aligned with the other periodic tasks.
    pub fn ticks(&self, period: Duration) -> Interval {
        self.ticker.ticks(period)
    }

    /// Sleeps until the next aligned tick, which is at most `period` away.
    pub fn next_tick(&self, period: Duration) -> Sleep {
        self.ticker.next_tick(period)
    }

    /// Sets the wall clock, in milliseconds since the Unix epoch, unless the start options had one. Only the first call
    /// has an effect.
    pub fn set_wall_clock(&self, clock: fn() -> u64) {
        self.handle.liveness.clock.set_wall_clock(Arc::new(clock));
    }

    /// Bootstraps the cluster with `members` as voters. Every initial member must pass the same list. Does nothing if
    /// the log already has entries or `members` is empty.
    ///
    /// # Errors
    /// [`ConsensusStopped`] when consensus has ended.
    pub async fn found(&self, members: &[(MemberId, MemberInfo)]) -> Result<(), ConsensusStopped> {
        // A member that joins an existing cluster does not bootstrap.
        if members.is_empty() || self.handle.raft.is_initialized().await.map_err(ended)? {
            return Ok(());
        }
        let members: BTreeMap<u64, RaftNode> = members
            .iter()
            .map(|(id, info)| (id.0, info.clone().into()))
            .collect();
        match self.handle.raft.initialize(members).await {
            Ok(()) => Ok(()),
            // A leader has already replicated its entries to this member.
            Err(RaftError::APIError(_)) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(ended(error)),
        }
    }

    /// Serves an inbound peer connection. The caller must handle the `Founding` and `Forward` lanes itself.
    pub fn accept(&self, lane: Lane, from: MemberId, pipe: Pipe) {
        let raft = self.handle.raft.clone();
        match lane {
            Lane::Control => {
                let consensus = self.clone();
                let is_removed = move || consensus.is_removed(from);
                let service = ControlService {
                    raft,
                    wal: self.wal.clone(),
                    synced: self.synced.clone(),
                    vote_delay: self.vote_delay,
                    last_contact: self.last_contact.clone(),
                    saved_term: self.saved_term.clone(),
                    liveness: self.handle.liveness.clone(),
                    version_max: self.versions.version_max,
                };
                drop(tokio::spawn(async move {
                    // A leader's connection for reads ends together with its other one.
                    if service.serve(is_removed, from, pipe).await != ControlTraffic::OnlyReads {
                        elections::campaign_after_leader_exit(
                            from,
                            service.raft,
                            service.saved_term,
                            &service.liveness,
                        )
                        .await;
                    }
                }));
            }
            Lane::Append if *self.rejects_entries.borrow() => {}
            Lane::Append => {
                let (liveness, rejects_entries) =
                    (self.handle.liveness.clone(), self.rejects_entries.subscribe());
                drop(tokio::spawn(inbound::serve_append(
                    raft,
                    liveness,
                    self.metrics.clone(),
                    rejects_entries,
                    from,
                    pipe,
                )));
            }
            Lane::Snapshot => {
                let (keeper, receptions) = (self.keeper.clone(), self.receptions.clone());
                let reception = inbound::serve_snapshot(raft.clone(), keeper, receptions, from, pipe);
                let liveness = self.handle.liveness.clone();
                drop(tokio::spawn(back_pressure::yield_to_snapshot(
                    reception, raft, liveness,
                )));
            }
            Lane::Founding | Lane::Forward => unreachable!("almadia-member serves this lane itself"),
        }
    }

    /// Queues proposals, in order, for this member to append as leader of `term`. Waits while too much of the log is
    /// unsynced or unapplied and, in a new cluster, until the cluster version is decided.
    ///
    /// `rejections` receives the proposals that were not appended because this member is not the leader of `term`. All
    /// other outcomes reach the proposer through [`ApplySink::applied`]. Once an entry of a later term is applied, any
    /// proposal that is still pending will never be applied.
    ///
    /// # Errors
    /// [`ConsensusStopped`] when consensus has ended; then the outcome of the proposals is unknown.
    pub async fn submit(
        &self,
        proposals: impl IntoIterator<Item = Proposal>,
        term: Term,
        rejections: &Arc<dyn RejectionSink>,
    ) -> Result<(), ConsensusStopped> {
        self.versions.wait_for_first_version(term).await;
        if !self.handle.liveness.accepts_entries() && !self.wait_for_disk(term).await {
            for proposal in proposals {
                rejections.refused(proposal.ticket());
            }
            return Ok(());
        }
        let batch = ProposalBatch {
            proposals: proposals.into_iter().collect(),
            term,
            rejections: rejections.clone(),
        };
        self.group_commit.submit(batch).await
    }

    /// How long a batch of writes may wait for further writes, given the present latency of the network and the disk.
    pub fn batch_delay(&self) -> BatchDelay {
        self.group_commit
            .delay
            .unless_io_bound(self.handle.liveness.io_time())
    }

    /// Waits until the log has capacity. Returns false if this member loses leadership of `term` first.
    async fn wait_for_disk(&self, term: Term) -> bool {
        let mut standing = self.standing();
        tokio::select! {
            biased;
            _ = standing.wait_for(|standing| !standing.leading || standing.term != term) => false,
            () = self.handle.liveness.wait_to_accept_entries() => true,
        }
    }

    /// The newest published view.
    pub fn view(&self) -> Arc<View> {
        self.handle.view()
    }

    /// Returns a handle for loading the latest view.
    pub fn newest_view(&self) -> NewestView {
        self.state.newest.clone()
    }

    /// Writes a checkpoint of the latest view. A failure, such as a full disk, is logged and may be retried, because
    /// the log still has all entries.
    ///
    /// # Errors
    /// [`ConsensusStopped`] if consensus has stopped.
    pub async fn checkpoint(&self) -> Result<(), ConsensusStopped> {
        if self.checkpoints.make().await.is_err() {
            return Ok(());
        }
        self.handle.raft.trigger().snapshot().await.map_err(ended)
    }

    /// Returns the space available for a snapshot on a follower that recently rejected one for lack of disk space.
    pub fn snapshot_bytes_max(&self) -> Option<u64> {
        self.state.shortage.available_bytes()
    }

    /// Drops a bounded number of compacted versions between apply batches. Returns true if more remain.
    ///
    /// # Errors
    /// [`ConsensusStopped`] if consensus has stopped.
    pub async fn compact_slice(&self, revisions_max: usize) -> Result<bool, ConsensusStopped> {
        let slice = self
            .handle
            .raft
            .with_state_machine(move |machine: &mut StateMachine| {
                Box::pin(machine.compact_slice(revisions_max))
            });
        slice.await.map_err(ended)
    }

    /// Sets whether this member accepts entries from the leader. A diverged member rejects them, but still votes based
    /// on its log while it waits for a snapshot from [`Consensus::send_state_to`].
    pub fn set_takes_entries(&self, takes: bool) {
        self.rejects_entries.send_replace(!takes);
    }

    /// Sends a snapshot of the leader's latest state to a member and returns its index once it is installed. A member
    /// that has already applied that index keeps its own state.
    ///
    /// # Errors
    /// Fails if the member is unknown or unreachable, or rejects the snapshot.
    pub async fn send_state_to(&self, member: MemberId) -> Result<LogIndex, String> {
        let members = self.members();
        let target = members
            .into_iter()
            .find(|candidate| candidate.id == member)
            .ok_or_else(|| format!("member {member} is not in the cluster"))?;
        let address = PeerAddress {
            member,
            name: target.info.name,
            urls: target.info.peer_urls,
        };
        let dialled = self.network.dial(address, Lane::Snapshot).await;
        let pipe = dialled.map_err(|error| error.to_string())?;
        let position = self.view().applied().0;
        // Read the vote after dialing, because this member may have become a candidate meanwhile.
        let vote = self.handle.raft.metrics().borrow_watched().vote;
        if !vote.committed || vote.leader_id.voted_for != self.handle.own.0 {
            return Err("this member is no longer the leader".to_owned());
        }
        let sent = outbound::send_snapshot(member, pipe, vote, &self.state, &self.metrics).await;
        sent.map_err(|error| error.to_string())?;
        Ok(position)
    }

    /// Waits until consensus stops, through [`Consensus::shutdown`] or an error, and returns the reason.
    pub async fn ended(&self) -> ConsensusStopped {
        // This channel closes when openraft stops.
        let mut status = self.raft_status.clone();
        while status.changed().await.is_ok() {}
        if let Some(fatal) = self.witness.as_ref().and_then(|witness| witness.fatal.get()) {
            return fatal.clone();
        }
        match &self.handle.raft.metrics().borrow_watched().running_state {
            Err(error) => ended(error),
            Ok(()) => ended("the member is shutting down"),
        }
    }

    /// Stops consensus. After it returns, this member sends no vote, entry or response.
    pub async fn shutdown(&self) {
        self.saved_term.end();
        if let Err(error) = self.handle.raft.shutdown().await {
            tracing::warn!(%error, "failed to shut down Raft cleanly");
        }
        self.handle.liveness.unapplied.abandon(LogIndex(u64::MAX));
    }
}
