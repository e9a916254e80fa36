//! Keeps the released backend traits, which `backend_adapter` connects to the services.

use crate::backend::member_backend::read_barrier;
use crate::backend::{ClusterMonitor, Identity};
use almadia_command::{Command, Entry, LeaseId, LogIndex, MemberId};
use almadia_member::access::LeaderAuth;
use almadia_member::backup::{Backup, UnconfirmedSnapshot};
use almadia_member::log_dump::LogPage;
use almadia_member::membership::reconcile::ClusterStatus;
use almadia_member::overview::MemberInspector;
use almadia_member::{
    AppliedCommand, ChangeResult, ClientId, DatabaseSize, DefragmentError, Health, LeaderRequestError,
    Member, MemberChangeError, MoveLeaderError, ReadError, Stages, Status, SubmitError, TimeLeft,
};
use almadia_metrics::MetricsWriter;
use almadia_store::{View, WatchHub};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

pub use almadia_member::{MemberStats, ProposeError};

#[doc(hidden)]
pub use crate::backend::{
    AppliedCommand as Applied, IsolatedPeers as CutOff, MemberStats as Vitals, OverviewFuture as Looking,
};

/// The member operations that all services use. The supertraits hold those of individual services.
pub trait Backend:
    ClusterBackend + LeaseBackend + MaintenanceBackend + OverviewBackend + WatchBackend + Send + Sync + 'static
{
    /// Proposes a command and waits until it is applied locally or the request times out (7 s by default, as in etcd).
    ///
    /// # Errors
    /// [`ProposeError`]. Only [`ProposeError::TimedOut`] leaves the outcome unknown.
    fn propose(&self, command: Command) -> impl Future<Output = Result<AppliedCommand, ProposeError>> + Send;

    /// Like [`Backend::propose`], but takes an entry with an author and applies fair queuing by `client`. The default
    /// implementation proposes only the command and rejects control commands as malformed.
    ///
    /// # Errors
    /// [`SubmitError`].
    fn submit(
        &self,
        entry: Entry,
        _client: ClientId,
    ) -> impl Future<Output = Result<AppliedCommand, SubmitError>> + Send {
        async move {
            if entry.control.is_some() {
                return Err(ProposeError::Malformed.into());
            }
            Ok(self.propose(entry.command).await?)
        }
    }

    /// Like [`Backend::submit`], with `timeout` in place of the backend's own request timeout, if it has one.
    ///
    /// # Errors
    /// [`SubmitError`].
    fn submit_within(
        &self,
        entry: Entry,
        client: ClientId,
        _timeout: Duration,
    ) -> impl Future<Output = Result<AppliedCommand, SubmitError>> + Send {
        self.submit(entry, client)
    }

    /// Counts a write that a quota rejected before it was submitted.
    fn count_quota_rejection(&self) {}

    /// Waits until [`Backend::view`] contains every write acknowledged before the call.
    ///
    /// # Errors
    /// [`ReadError`] if that cannot be confirmed within the request timeout.
    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send;

    /// Returns the member's request timeout, if proposals and read barriers are guaranteed to enforce it.
    fn request_limit(&self) -> Option<Duration> {
        None
    }

    /// Waits until the member's state is at least as recent as before its restart, so that serializable reads are safe.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if the member's state is corrupt.
    fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send;

    /// See [`Member::knows_auth_state`]. The defaults of this method and the next two suit a backend without peers.
    fn knows_auth_state(&self) -> bool {
        true
    }

    /// See [`Member::wait_for_auth_state`].
    ///
    /// # Errors
    /// [`ReadError`].
    fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        self.read_barrier()
    }

    /// See [`Member::confirm_auth_state`].
    ///
    /// # Errors
    /// [`ReadError`].
    fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        std::future::ready(Ok(()))
    }

    /// See [`Member::newer_leader_auth`].
    ///
    /// # Errors
    /// [`ReadError`].
    fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send {
        async { self.confirm_auth_state().await.map(|()| None) }
    }

    /// Returns the current view of this member's store.
    fn view(&self) -> Arc<View>;

    /// Returns the member's state.
    fn status(&self) -> Status;

    /// Returns the state of the cluster, as its leader sees it.
    ///
    /// # Errors
    /// [`LeaderRequestError`] when no leader answers.
    fn survey(&self) -> impl Future<Output = Result<ClusterStatus, LeaderRequestError>> + Send {
        async { Err(LeaderRequestError::NoLeader) }
    }

    /// Returns the time since this member was elected, or `None` if it is not the leader.
    fn leadership_age(&self) -> Option<Duration> {
        None
    }

    /// Returns whether a graceful shutdown is in progress.
    fn is_stopping(&self) -> bool {
        false
    }

    /// Returns the member's health. Called for every probe, so it must not block on the disk.
    fn health(&self) -> Health {
        Health::default()
    }

    /// Returns the members that cannot write checkpoints or their WAL, as far as the leader knows.
    fn members_unable_to_write(&self) -> impl Future<Output = Vec<MemberId>> + Send {
        std::future::ready(Vec::new())
    }

    /// Returns the cluster version and the reasons that block its upgrade; `None` if the backend has no cluster.
    fn cluster_version_status(&self) -> Option<almadia_member::ClusterVersionStatus> {
        None
    }

    /// Returns the state of the witness, or `None` without `--witness`.
    fn witness_state(&self) -> Option<almadia_member::WitnessState> {
        None
    }

    /// Returns the cluster time in milliseconds since the Unix epoch, or `None` if it is not known yet.
    fn cluster_time_ms(&self) -> Option<u64> {
        None
    }

    /// Writes the member's metrics.
    fn write_metrics(&self, writer: &mut MetricsWriter) {
        if let Some(vitals) = self.vitals() {
            vitals.member.write_metrics(writer);
        }
    }

    /// Free and total bytes of the volume; 0 where they are unknown.
    fn disk_space(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Returns the space available for a snapshot on a follower that recently rejected one for lack of disk space.
    fn snapshot_bytes_max(&self) -> Option<u64> {
        None
    }

    /// Returns the size at which the quota or the volume makes the member reject writes; 0 if unknown.
    fn quota_bytes(&self) -> u64 {
        self.vitals().map_or(0, |vitals| vitals.member.quota_bytes())
    }

    /// Returns the database sizes that `Status` reports.
    fn database_size(&self) -> DatabaseSize {
        let status = self.status();
        let in_use_bytes = status.live_bytes + self.view().membership().len() as u64;
        DatabaseSize::new(status.disk_bytes, in_use_bytes, self.quota_bytes())
    }

    /// Returns the member's statistics. Kept for compatibility, and used by the default methods above.
    #[doc(hidden)]
    fn vitals(&self) -> Option<MemberStats> {
        None
    }

    /// Returns the scheduler for background work. The default sees no requests and never throttles.
    fn scheduler(&self) -> almadia_member::BackgroundScheduler {
        almadia_member::BackgroundScheduler::default()
    }

    /// Returns the stage timestamps of the command at this log index. Only recent commands have them.
    fn stages(&self, _: LogIndex) -> Stages {
        Stages::default()
    }

    /// Returns the cluster and member IDs. Called for every response, so it must be cheap.
    fn identity(&self) -> Identity;

    /// Returns up to `limit` log entries starting at `from`. A limit of 0 selects the maximum page size.
    ///
    /// # Errors
    /// Returns a message if the log cannot be read.
    fn log(&self, from: LogIndex, limit: usize) -> impl Future<Output = Result<LogPage, String>> + Send;
}

impl Backend for Member {
    fn propose(&self, command: Command) -> impl Future<Output = Result<AppliedCommand, ProposeError>> + Send {
        Self::propose(self, command)
    }

    fn submit(
        &self,
        entry: Entry,
        client: ClientId,
    ) -> impl Future<Output = Result<AppliedCommand, SubmitError>> + Send {
        Self::submit_within(self, entry, client, Self::request_limit(self))
    }

    fn submit_within(
        &self,
        entry: Entry,
        client: ClientId,
        timeout: Duration,
    ) -> impl Future<Output = Result<AppliedCommand, SubmitError>> + Send {
        Self::submit_within(self, entry, client, timeout)
    }

    fn count_quota_rejection(&self) {
        Self::count_quota_rejection(self);
    }

    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        read_barrier(self)
    }

    fn request_limit(&self) -> Option<Duration> {
        Some(Self::request_limit(self))
    }

    fn log(&self, from: LogIndex, limit: usize) -> impl Future<Output = Result<LogPage, String>> + Send {
        Self::log(self, from, limit)
    }

    fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::recovered(self)
    }

    fn knows_auth_state(&self) -> bool {
        Self::knows_auth_state(self)
    }

    fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::wait_for_auth_state(self)
    }

    fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        Self::confirm_auth_state(self)
    }

    fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send {
        Self::newer_leader_auth(self)
    }

    fn view(&self) -> Arc<View> {
        Self::view(self)
    }

    fn status(&self) -> Status {
        Self::status(self)
    }

    fn is_stopping(&self) -> bool {
        Self::is_stopping(self)
    }

    fn health(&self) -> Health {
        Self::health(self)
    }

    async fn members_unable_to_write(&self) -> Vec<MemberId> {
        Self::members_unable_to_write(self).await
    }

    fn cluster_version_status(&self) -> Option<almadia_member::ClusterVersionStatus> {
        Some(Self::cluster_version_status(self))
    }

    fn witness_state(&self) -> Option<almadia_member::WitnessState> {
        self.witness_status().map(|status| status.state)
    }

    fn survey(&self) -> impl Future<Output = Result<ClusterStatus, LeaderRequestError>> + Send {
        Self::survey(self)
    }

    fn leadership_age(&self) -> Option<Duration> {
        Self::leadership_age(self)
    }

    fn write_metrics(&self, writer: &mut MetricsWriter) {
        Self::write_metrics(self, writer);
    }

    fn cluster_time_ms(&self) -> Option<u64> {
        Self::now_ms(self)
    }

    fn quota_bytes(&self) -> u64 {
        Self::quota_bytes(self)
    }

    fn database_size(&self) -> DatabaseSize {
        Self::database_size(self)
    }

    fn disk_space(&self) -> (u64, u64) {
        Self::disk_space(self)
    }

    fn snapshot_bytes_max(&self) -> Option<u64> {
        Self::snapshot_bytes_max(self)
    }

    fn vitals(&self) -> Option<MemberStats> {
        Some(Self::vitals(self))
    }

    fn scheduler(&self) -> almadia_member::BackgroundScheduler {
        Self::scheduler(self).clone()
    }

    fn stages(&self, index: LogIndex) -> Stages {
        Self::stages(self, index)
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster: self.cluster(),
            member: self.id(),
        }
    }
}

/// Membership changes and leadership transfers for the Cluster service. The leader performs a change, and the local
/// member responds once it has observed it.
pub trait ClusterBackend {
    /// Adds a member with a new ID.
    ///
    /// # Errors
    /// [`MemberChangeError`]. A rejected request changes nothing.
    fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send;

    /// Removes a member permanently.
    ///
    /// # Errors
    /// As above.
    fn remove_member(
        &self,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send;

    /// Sets the URLs at which peers reach a member.
    ///
    /// # Errors
    /// As above.
    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send;

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// As above.
    fn promote_member(
        &self,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send;

    /// Like [`ClusterBackend::add_member`], with an encoded author for the journal. The default ignores the author.
    ///
    /// # Errors
    /// As above.
    fn add_member_by(
        &self,
        _author: Bytes,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        self.add_member(peer_urls, is_learner)
    }

    /// Like [`ClusterBackend::remove_member`], with an encoded author for the journal. The default ignores the author.
    ///
    /// # Errors
    /// As above.
    fn remove_member_by(
        &self,
        _author: Bytes,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        self.remove_member(id)
    }

    /// Like [`ClusterBackend::update_member`], with an encoded author for the journal. The default ignores the author.
    ///
    /// # Errors
    /// As above.
    fn update_member_by(
        &self,
        _author: Bytes,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        self.update_member(id, peer_urls)
    }

    /// Like [`ClusterBackend::promote_member`], with an encoded author for the journal. The default ignores the author.
    ///
    /// # Errors
    /// As above.
    fn promote_member_by(
        &self,
        _author: Bytes,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        self.promote_member(id)
    }

    /// Transfers leadership to another member, and waits until that member is the leader.
    ///
    /// # Errors
    /// [`MoveLeaderError`].
    fn move_leader(&self, to: MemberId) -> impl Future<Output = Result<(), MoveLeaderError>> + Send;

    /// Returns whether this member is a learner. Called for every request, so it must be cheap.
    fn is_learner(&self) -> bool;

    /// Returns whether this member has etcd's learner restrictions, which read replicas do not. Must be cheap.
    fn is_restricted_learner(&self) -> bool {
        self.is_learner()
    }

    /// Returns whether this member is waiting to be promoted to voter.
    fn awaits_vote(&self) -> bool {
        false
    }

    /// Returns a peer that is unresponsive or does not support all commands of this release, if any.
    fn older_peer(&self) -> impl Future<Output = Option<MemberId>> + Send {
        async { None }
    }
}

impl ClusterBackend for Member {
    fn add_member(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::add_member(self, peer_urls, is_learner)
    }

    fn remove_member(
        &self,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::remove_member(self, id)
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::update_member(self, id, peer_urls)
    }

    fn promote_member(
        &self,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::promote_member(self, id)
    }

    fn add_member_by(
        &self,
        author: Bytes,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::add_member_by(self, author, peer_urls, is_learner)
    }

    fn remove_member_by(
        &self,
        author: Bytes,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::remove_member_by(self, author, id)
    }

    fn update_member_by(
        &self,
        author: Bytes,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::update_member_by(self, author, id, peer_urls)
    }

    fn promote_member_by(
        &self,
        author: Bytes,
        id: MemberId,
    ) -> impl Future<Output = Result<ChangeResult, MemberChangeError>> + Send {
        Self::promote_member_by(self, author, id)
    }

    fn move_leader(&self, to: MemberId) -> impl Future<Output = Result<(), MoveLeaderError>> + Send {
        Self::move_leader(self, to)
    }

    fn is_learner(&self) -> bool {
        Self::is_learner(self)
    }

    fn is_restricted_learner(&self) -> bool {
        Self::is_restricted_learner(self)
    }

    fn awaits_vote(&self) -> bool {
        Self::awaits_vote(self)
    }

    fn older_peer(&self) -> impl Future<Output = Option<MemberId>> + Send {
        Self::older_peer(self)
    }
}

/// Backend operations for the Lease service. Only the leader tracks the remaining TTLs.
pub trait LeaseBackend {
    /// Generates a random positive lease ID.
    fn draw_lease_id(&self) -> LeaseId;

    /// Non-blocking fast path of [`LeaseBackend::keep_lease_alive`], available only on the leader.
    fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64>;

    /// Renews a lease and returns its time to live in seconds; 0 when there is no such lease.
    ///
    /// # Errors
    /// [`LeaderRequestError`] when the leader did not answer within the member's request limit.
    fn keep_lease_alive(
        &self,
        lease: LeaseId,
    ) -> impl Future<Output = Result<i64, LeaderRequestError>> + Send;

    /// Returns a lease's remaining time; `None` when there is no such lease, or it has expired.
    ///
    /// # Errors
    /// As [`LeaseBackend::keep_lease_alive`].
    fn lease_time_left(
        &self,
        lease: LeaseId,
    ) -> impl Future<Output = Result<Option<TimeLeft>, LeaderRequestError>> + Send;

    /// Returns all leases, ordered by expiry time.
    ///
    /// # Errors
    /// As [`LeaseBackend::keep_lease_alive`].
    fn leases_by_expiry(&self) -> impl Future<Output = Result<Vec<LeaseId>, LeaderRequestError>> + Send;
}

impl LeaseBackend for Member {
    fn draw_lease_id(&self) -> LeaseId {
        Self::draw_lease_id(self)
    }

    fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64> {
        Self::renew_lease_at_once(self, lease)
    }

    fn keep_lease_alive(
        &self,
        lease: LeaseId,
    ) -> impl Future<Output = Result<i64, LeaderRequestError>> + Send {
        Self::keep_lease_alive(self, lease)
    }

    fn lease_time_left(
        &self,
        lease: LeaseId,
    ) -> impl Future<Output = Result<Option<TimeLeft>, LeaderRequestError>> + Send {
        Self::lease_time_left(self, lease)
    }

    fn leases_by_expiry(&self) -> impl Future<Output = Result<Vec<LeaseId>, LeaderRequestError>> + Send {
        Self::leases_by_expiry(self)
    }
}

/// Provides key changes for the Watch service, and termination conditions for all streams.
pub trait WatchBackend {
    /// Returns the watch hub of the local store.
    fn watches(&self) -> WatchHub;

    /// Returns whether a leader is confirmed to be alive.
    fn has_leader(&self) -> bool;

    /// Waits until the member has been continuously without a leader for `limit`.
    fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static;

    /// Returns whether the member is in quarantine, because its state differs from the other members'.
    fn is_fenced(&self) -> bool;

    /// Waits until the member is quarantined.
    fn fenced(&self) -> impl Future<Output = ()> + Send + 'static;
}

impl WatchBackend for Member {
    fn watches(&self) -> WatchHub {
        Self::watches(self)
    }

    fn has_leader(&self) -> bool {
        Self::has_leader(self)
    }

    fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static {
        Self::leaderless(self, limit)
    }

    fn is_fenced(&self) -> bool {
        Self::is_fenced(self)
    }

    fn fenced(&self) -> impl Future<Output = ()> + Send + 'static {
        Self::fenced(self)
    }
}

/// Backend operations for the Maintenance service: backups and defragmentation.
pub trait MaintenanceBackend {
    /// Creates a backup of the applied state. It holds disk space, not memory, until it is dropped.
    ///
    /// # Errors
    /// Returns a message on a disk error.
    fn backup(&self) -> impl Future<Output = Result<Backup, String>> + Send;

    /// Waits until a snapshot has every write that was acknowledged before this call.
    ///
    /// # Errors
    /// [`UnconfirmedSnapshot`] if the member cannot confirm that it is up to date.
    fn confirm_snapshot(&self) -> impl Future<Output = Result<(), UnconfirmedSnapshot>> + Send {
        std::future::ready(Ok(()))
    }

    /// Waits until the disk space of all compacted revisions is reclaimed.
    ///
    /// # Errors
    /// [`DefragmentError`].
    fn defragment(&self) -> impl Future<Output = Result<(), DefragmentError>> + Send {
        std::future::ready(Ok(()))
    }
}

impl MaintenanceBackend for Member {
    fn defragment(&self) -> impl Future<Output = Result<(), DefragmentError>> + Send {
        Self::defragment(self)
    }

    fn backup(&self) -> impl Future<Output = Result<Backup, String>> + Send {
        Self::backup(self)
    }

    fn confirm_snapshot(&self) -> impl Future<Output = Result<(), UnconfirmedSnapshot>> + Send {
        Self::confirm_snapshot(self)
    }
}

/// Provides the state of all members to the console.
pub trait OverviewBackend {
    /// Returns a monitor for the members' states, which is idle until it is polled.
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor>;

    /// Adds the API layer's statistics to this member's reports.
    fn add_to_reports(&self, _figures: almadia_member::overview::ProcessStatsSource) {}

    /// Returns the diagnostic operations; `None` for a backend without peers or a disk.
    fn inspector(&self) -> Option<MemberInspector> {
        None
    }
}

impl OverviewBackend for Member {
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor> {
        Box::new(Self::cluster_monitor(self))
    }

    fn add_to_reports(&self, figures: almadia_member::overview::ProcessStatsSource) {
        Self::add_to_reports(self, figures);
    }

    fn inspector(&self) -> Option<MemberInspector> {
        Some(Self::inspector(self))
    }
}
