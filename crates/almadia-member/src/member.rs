//! Defines `Member`, the handle for proposing commands, reading state and stopping a running member.
//!
//! All I/O and time go through the injected disk, network and clock. The handle is cheap to clone.

use crate::access::auth_state::AuthState;
use crate::backup::Backup;
use crate::corruption_check::Quarantine;
use crate::forward::service;
use crate::gate::AdmissionState;
use crate::leader::{LeaderRequest, LeaderRequestError, LeaderResponse};
use crate::leases::LeaseClient;
use crate::log_dump::LogPage;
use crate::membership::own::OwnMembership;
use crate::overview::OverviewState;
use crate::proposer::ProposalQueue;
use crate::reads::ReadQueue;
use crate::retained_history::RetentionState;
use crate::storage::MemberStorage;
use almadia_command::{ClusterId, LogIndex, MemberId, Term};
use almadia_consensus::{BackgroundScheduler, ClusterMember, Consensus, FRAME_BYTES_MAX, Lane, Pipe};
use almadia_identity::Phase;
use almadia_store::{Outcome, View, WatchHub};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Maximum command size. A command and its envelope must fit into one peer frame.
pub const COMMAND_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;

/// Timeout of the leadership transfer during shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to a running member. Cheap to clone.
#[derive(Clone)]
pub struct Member {
    pub(crate) inner: Arc<Inner>,
}

/// The member's components. Each keeps its state private to its own module.
pub(crate) struct Inner {
    pub(crate) consensus: Consensus,
    pub(crate) proposals: ProposalQueue,
    pub(crate) reads: ReadQueue,
    pub(crate) auth_state: AuthState,
    pub(crate) leases: LeaseClient,
    pub(crate) membership: OwnMembership,
    pub(crate) storage: MemberStorage,
    pub(crate) quarantine: Quarantine,
    pub(crate) accepted: Arc<service::AcceptedTickets>,
    pub(crate) consensus_runtime: Handle,
    pub(crate) retention: RetentionState,
    pub(crate) overview: OverviewState,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Member({})", self.id())
    }
}

/// An applied command.
#[derive(Clone, Debug)]
pub struct AppliedCommand {
    /// The result of applying the command.
    pub outcome: Outcome,
    /// The log index of the command's entry.
    pub index: LogIndex,
    /// The term of the command's entry.
    pub term: Term,
}

/// Why a read could not be confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Too many reads are queued.
    #[error("too many pending requests; retry later")]
    Busy,
    /// No leader was found before the timeout.
    #[error("there is no leader")]
    NoLeader,
    /// The read was not confirmed before the timeout.
    #[error("timed out waiting for the leader to confirm a linearizable read")]
    TimedOut,
    /// The member is stopping.
    #[error("the member is stopping")]
    Stopped,
    /// This member's state has diverged from its peers.
    #[error("this member is corrupt and is being repaired")]
    Corrupt,
}

/// A member's status.
#[derive(Clone, Debug)]
pub struct Status {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member ID.
    pub member: MemberId,
    /// The member name.
    pub name: String,
    /// The highest term that the member has seen.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<MemberId>,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member is a learner.
    pub is_learner: bool,
    /// The index of the last log entry.
    pub last_log: LogIndex,
    /// The commit index.
    pub committed: LogIndex,
    /// The applied index.
    pub applied: LogIndex,
    /// The size of the segment files, but at least `live_bytes`, because recent data is only in the log. The difference
    /// between the two is garbage.
    pub disk_bytes: u64,
    /// The size of the live keys and values, excluding history.
    pub live_bytes: u64,
    /// Whether writes are rejected because the disk is nearly full or cannot be written.
    pub no_space: bool,
    /// Whether the member's state has diverged. It serves no clients until it is repaired.
    pub corrupt: bool,
    /// All members in the latest membership entry.
    pub members: Vec<ClusterMember>,
}

impl Member {
    pub(crate) fn admission_state(&self) -> AdmissionState {
        self.inner.proposals.admission().gate().state()
    }

    /// Counts a write that a quota rejected before it was submitted.
    pub fn count_quota_rejection(&self) {
        self.inner.proposals.admission().count_refusal(&self.view());
    }

    /// Sends an idempotent request to the leader, which may be this member, and retries until it responds.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if there is no response within the request timeout.
    pub(crate) async fn ask_leader(
        &self,
        request: LeaderRequest,
    ) -> Result<LeaderResponse, LeaderRequestError> {
        self.inner.leases.leader_client().ask(request).await
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.inner.consensus
    }

    /// Waits until [`Member::view`] reflects all writes that any member acknowledged before this call.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.inner.reads.barrier().await
    }

    /// Waits until serializable reads are safe. Right after a start, the member may not have reapplied everything that
    /// it served before. Without a leader, the wait ends after the request timeout, so that such reads work without a
    /// quorum.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the member's state has diverged, [`ReadError::TimedOut`] if there is a leader but the
    /// member has not caught up within the request timeout, and [`ReadError::Stopped`] if it stops first.
    pub async fn recovered(&self) -> Result<(), ReadError> {
        self.inner.reads.recovered().await
    }

    /// Returns true once the member has reapplied everything that it served before its restart.
    pub fn has_recovered(&self) -> bool {
        self.inner.reads.has_recovered()
    }

    /// Returns true while this member rejects clients because its state has diverged.
    pub fn is_fenced(&self) -> bool {
        self.inner.quarantine.is_active()
    }

    /// Waits until the member is fenced. Earlier responses may already have been wrong.
    pub fn fenced(&self) -> impl Future<Output = ()> + Send + 'static {
        self.inner.quarantine.raised()
    }

    /// Returns the scheduler that paces background work.
    pub fn scheduler(&self) -> &BackgroundScheduler {
        self.inner.consensus.scheduler()
    }

    /// Returns the latest published view.
    pub fn view(&self) -> Arc<View> {
        self.inner.consensus.view()
    }

    /// Subscribes to changes of this member's own store.
    pub fn watches(&self) -> WatchHub {
        self.inner.storage.watches().clone()
    }

    /// Returns the highest term that the member has seen, for response headers.
    pub fn term(&self) -> Term {
        self.inner.consensus.standing().borrow().term
    }

    /// This member's status.
    pub fn status(&self) -> Status {
        let inner = &self.inner;
        let standing = *inner.consensus.standing().borrow();
        let progress = inner.consensus.progress();
        let members = inner.consensus.applied_members();
        let view = self.view();
        let live_bytes = view.sizes().live_bytes;
        Status {
            cluster: self.cluster(),
            member: self.id(),
            name: inner.membership.name().to_owned(),
            term: standing.term,
            leader: standing.leader,
            is_leader: standing.leading,
            is_learner: members
                .iter()
                .any(|member| member.id == self.id() && member.is_learner),
            last_log: progress.last,
            committed: progress.committed,
            applied: view.applied().0,
            disk_bytes: inner
                .storage
                .sizes()
                .disk_bytes
                .load(Ordering::Relaxed)
                .max(live_bytes),
            live_bytes,
            no_space: self.admission_state().access().rejects_puts() || self.health().cannot_write,
            corrupt: inner.quarantine.is_active(),
            members,
        }
    }

    /// Returns the commit index. Cheaper than [`Member::status`].
    pub fn committed(&self) -> LogIndex {
        self.inner.consensus.progress().committed
    }

    /// Returns true while WAL writes are blocked by a full disk. The member acknowledges nothing until space is freed.
    pub fn log_waits_for_room(&self) -> bool {
        self.inner.storage.log_waits_for_room()
    }

    /// Reads a range of this member's log for inspection or comparison.
    ///
    /// # Errors
    /// Returns an error message if the log cannot be read.
    pub async fn log(&self, from: LogIndex, limit: usize) -> Result<LogPage, String> {
        self.inner.storage.read_log(from, limit, self.committed()).await
    }

    /// Creates a backup of this member's applied state.
    ///
    /// # Errors
    /// Returns an error message if the disk fails.
    pub async fn backup(&self) -> Result<Backup, String> {
        Backup::open(
            self.inner.storage.keeper().clone(),
            self.inner.consensus.newest_view(),
        )
        .await
    }

    /// Returns whether this member is the leader and has begun to transfer its leadership. It then accepts no writes.
    pub fn is_transferring_leadership(&self) -> bool {
        let state = *self.standing().borrow();
        state.leading
            && self.consensus().leader_loss_cause(state.term) == almadia_consensus::LeaderLossCause::Transfer
    }

    /// Subscribes to the leadership state.
    pub fn standing(&self) -> watch::Receiver<almadia_consensus::LeaderState> {
        self.inner.consensus.standing()
    }

    /// Serves a pipe that a peer opened. Bootstrap pipes are for members without a cluster.
    pub fn accept(&self, lane: Lane, from: MemberId, pipe: Pipe) {
        let inner = &self.inner;
        let _on_consensus_runtime = inner.consensus_runtime.enter();
        match lane {
            Lane::Forward => {
                let context = service::ForwardContext {
                    consensus: inner.consensus.clone(),
                    accepted: inner.accepted.clone(),
                    admission: inner.proposals.admission().clone(),
                    leader_service: inner.leases.leader_client().leader_service.clone(),
                    member: Arc::downgrade(inner),
                };
                drop(tokio::spawn(service::serve(context, from, pipe)));
            }
            Lane::Control | Lane::Append | Lane::Snapshot => inner.consensus.accept(lane, from, pipe),
            Lane::Founding => {
                tracing::warn!(peer = %from, "rejected bootstrap connection from peer: this member already belongs to a cluster")
            }
        }
    }

    /// Takes a checkpoint and purges all log entries that it covers. Used by tests, and to force a snapshot transfer.
    ///
    /// # Errors
    /// Fails if consensus has stopped.
    pub async fn checkpoint_and_purge_all(&self) -> Result<(), almadia_consensus::ConsensusStopped> {
        let consensus = &self.inner.consensus;
        let applied = self.view().applied().0;
        consensus.checkpoint().await?;
        while consensus.progress().checkpoint < applied {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        consensus.purge(applied).await
    }

    /// Waits until consensus stops or fails, and returns the reason. Unless it requested the stop or has lost its
    /// files, the process must exit, because the member no longer participates in the cluster.
    pub async fn ended(&self) -> almadia_consensus::ConsensusStopped {
        self.inner.consensus.ended().await
    }

    /// Stops consensus without a leadership transfer, to simulate a crash in tests.
    pub async fn abandon(&self) {
        self.inner.consensus.shutdown().await;
    }

    /// Transfers leadership if this member is the leader, and continues as a follower.
    pub async fn resign(&self) {
        if !self.has_lost_files() {
            self.inner.consensus.resign_with(self.transfer_leadership()).await;
        }
    }

    async fn transfer_leadership(&self) {
        if self.is_surplus() {
            // Consensus does that by itself and knows the best successor: other members may be about to leave, too.
            let mut standing = self.standing();
            let follows = standing.wait_for(|standing| !standing.leading);
            if tokio::time::timeout(TRANSFER_TIMEOUT, follows).await.is_ok() {
                return;
            }
        }
        let hand_over = self.inner.consensus.hand_over(self.id());
        match tokio::time::timeout(TRANSFER_TIMEOUT, hand_over).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to transfer leadership before shutdown; the remaining members will elect a leader")
            }
            Err(_) => tracing::warn!("leadership transfer timed out; continuing shutdown"),
        }
    }

    /// Transfers leadership, if held, and stops consensus. All acknowledged entries are already synced.
    pub async fn shutdown(&self) {
        self.resign().await;
        // Consensus may be waiting for the sync of a vote, or begin to wait while it ends; without free space that would never finish.
        // Closing the log ends the wait.
        let close_when_full = async {
            self.inner.storage.close_log_when_full().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = close_when_full => {}
            () = self.inner.consensus.shutdown() => {}
        }
    }

    /// Stops all background file I/O after a shutdown: checkpoints, garbage collection and spare files. Wait for this
    /// before wiping the data directory, or new files may appear in it. A normal stop can skip it, because this work
    /// can be interrupted at any point.
    pub async fn end_file_work(&self) {
        self.inner.storage.keeper().end().await;
    }

    /// Returns the lifecycle phase of this running member.
    pub fn phase(&self) -> Phase {
        if self.inner.membership.is_removed() {
            Phase::Removed
        } else if self.is_stopping() && self.is_surplus() {
            Phase::Leaving
        } else if self.is_stopping() {
            Phase::Stopping
        } else if self.is_learner() {
            Phase::Learner
        } else {
            Phase::Member
        }
    }
}
