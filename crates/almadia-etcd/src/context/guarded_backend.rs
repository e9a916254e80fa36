//! Wraps the backend so that handlers need a permit to access it.
//!
//! No method returns a view: views come from [`ServiceContext::authorize`](super::ServiceContext::authorize).

use super::RootPermit;
use crate::backend::{
    ApiBackend, Backup, ClusterMonitor, Health, Identity, LeaderRequestError, Status, TimeLeft, active_alarms,
};
use crate::usage::write_quota_metrics;
use almadia_command::{
    Actor, ClusterVersion, Control, ControlKind, Entry, LeaseId, LogIndex, MemberId, Term,
};
use almadia_member::access::Permit;
use almadia_member::backup::UnconfirmedSnapshot;
use almadia_member::internal::{MembershipChange, RequestError};
use almadia_member::log_dump::LogPage;
use almadia_member::membership::reconcile::ClusterStatus;
use almadia_member::overview::ProcessStatsSource;
use almadia_member::{
    ChangeResult, ClientId, ClusterVersionStatus, DatabaseSize, DefragmentError, MoveLeaderError,
};
use almadia_metrics::MetricsWriter;
use almadia_store::watch::Retention;
use almadia_store::{Alarm, WatchHub};
use std::sync::Arc;

/// The permission-checked backend used by handlers. Undocumented methods delegate to [`ApiBackend`].
pub(crate) struct GuardedBackend<B> {
    pub(super) unchecked: Arc<B>,
}

/// The part of a member's status that `/debug/vars` shows without a login, as in etcd.
pub(crate) struct RaftStatus {
    pub(crate) member: MemberId,
    pub(crate) term: Term,
    pub(crate) leader: Option<MemberId>,
    pub(crate) is_leader: bool,
    pub(crate) committed: LogIndex,
    pub(crate) applied: LogIndex,
}

/// Methods that need no permission, because probes, metrics and response headers already expose their data.
impl<B: ApiBackend> GuardedBackend<B> {
    pub(crate) fn identity(&self) -> Identity {
        self.unchecked.identity()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.unchecked.has_leader()
    }

    pub(crate) fn health(&self) -> Health {
        self.unchecked.health()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.unchecked.is_stopping()
    }

    pub(crate) fn awaits_vote(&self) -> bool {
        self.unchecked.awaits_vote()
    }

    pub(crate) fn is_restricted_learner(&self) -> bool {
        self.unchecked.is_restricted_learner()
    }

    pub(crate) fn cluster_version_status(&self) -> Option<ClusterVersionStatus> {
        self.unchecked.cluster_version_status()
    }

    pub(crate) fn witness_state(&self) -> Option<almadia_member::WitnessState> {
        self.unchecked.witness_state()
    }

    pub(crate) fn cluster_time_ms(&self) -> Option<u64> {
        self.unchecked.cluster_time_ms()
    }

    pub(crate) fn is_history_incomplete(&self) -> bool {
        self.unchecked.is_history_incomplete()
    }

    pub(crate) fn database_size(&self) -> DatabaseSize {
        self.unchecked.database_size()
    }

    pub(crate) fn draw_lease_id(&self) -> LeaseId {
        self.unchecked.draw_lease_id()
    }

    pub(crate) fn add_to_reports(&self, figures: ProcessStatsSource) {
        self.unchecked.add_to_reports(figures);
    }

    pub(crate) fn write_metrics(&self, writer: &mut MetricsWriter) {
        self.unchecked.write_metrics(writer);
    }

    pub(crate) fn write_quota_metrics(&self, writer: &mut MetricsWriter) {
        write_quota_metrics(self.unchecked.view().quotas(), writer);
    }

    pub(crate) fn raft_status(&self) -> RaftStatus {
        let Status {
            member,
            term,
            leader,
            is_leader,
            committed,
            applied,
            ..
        } = self.unchecked.status();
        RaftStatus {
            member,
            term,
            leader,
            is_leader,
            committed,
            applied,
        }
    }

    pub(crate) async fn members_unable_to_write(&self) -> Vec<MemberId> {
        self.unchecked.members_unable_to_write().await
    }

    pub(crate) fn active_alarms(&self) -> Vec<Alarm> {
        active_alarms(&self.unchecked.status(), &self.unchecked.view())
    }

    /// Returns the client URLs of all members, for the content security policy of the console's login page.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        let members = self.unchecked.status().members.into_iter();
        members.flat_map(|member| member.info.client_urls).collect()
    }

    /// Returns the target etcd version of the pending downgrade, or an empty string.
    pub(crate) fn downgrade_target(&self) -> String {
        self.unchecked.view().downgrade().target().to_owned()
    }

    pub(crate) fn scheduler(&self) -> almadia_member::BackgroundScheduler {
        self.unchecked.scheduler()
    }

    pub(crate) fn lease_count(&self) -> usize {
        self.unchecked.view().leases().len()
    }

    pub(crate) fn live_watch_count(&self) -> usize {
        self.unchecked.watches().live()
    }
}

/// Methods that require an authorized request.
impl<B: ApiBackend> GuardedBackend<B> {
    pub(crate) fn status(&self, _: &Permit) -> Status {
        self.unchecked.status()
    }

    pub(crate) async fn cluster_status(&self, _: &Permit) -> Result<ClusterStatus, LeaderRequestError> {
        self.unchecked.cluster_status().await
    }

    pub(crate) fn renew_lease_at_once(&self, _: &Permit, lease: LeaseId) -> Option<i64> {
        self.unchecked.renew_lease_at_once(lease)
    }

    pub(crate) async fn keep_lease_alive(
        &self,
        _: &Permit,
        lease: LeaseId,
    ) -> Result<i64, LeaderRequestError> {
        self.unchecked.keep_lease_alive(lease).await
    }

    pub(crate) async fn lease_time_left(
        &self,
        _: &Permit,
        lease: LeaseId,
    ) -> Result<Option<TimeLeft>, LeaderRequestError> {
        self.unchecked.lease_time_left(lease).await
    }

    pub(crate) async fn leases_by_expiry(&self, _: &Permit) -> Result<Vec<LeaseId>, LeaderRequestError> {
        self.unchecked.leases_by_expiry().await
    }

    /// See [`WatchHub::retention`].
    pub(crate) fn retention(&self, _: &Permit) -> Arc<Retention> {
        self.unchecked.watches().retention()
    }
}

/// Methods that require the `root` role.
impl<B: ApiBackend> GuardedBackend<B> {
    pub(crate) async fn log(&self, _: &RootPermit, from: LogIndex, limit: usize) -> Result<LogPage, String> {
        self.unchecked.log(from, limit).await
    }

    pub(crate) async fn confirm_snapshot(&self, _: &RootPermit) -> Result<(), UnconfirmedSnapshot> {
        self.unchecked.confirm_snapshot().await
    }

    pub(crate) async fn backup(&self, _: &RootPermit) -> Result<Backup, String> {
        self.unchecked.backup().await
    }

    pub(crate) async fn defragment(&self, _: &RootPermit) -> Result<(), DefragmentError> {
        self.unchecked.defragment().await
    }

    pub(crate) async fn move_leader(&self, _: &RootPermit, to: MemberId) -> Result<(), MoveLeaderError> {
        self.unchecked.move_leader(to).await
    }

    pub(crate) async fn older_peer(&self, _: &RootPermit) -> Option<MemberId> {
        self.unchecked.older_peer().await
    }

    pub(crate) fn cluster_monitor(&self, _: &RootPermit) -> Box<dyn ClusterMonitor> {
        self.unchecked.cluster_monitor()
    }

    pub(crate) fn watches(&self, _: &RootPermit) -> WatchHub {
        self.unchecked.watches()
    }

    pub(crate) async fn change_membership(
        &self,
        root: &RootPermit,
        change: MembershipChange,
    ) -> Result<ChangeResult, RequestError> {
        self.unchecked.change_membership(root.author(), change).await
    }

    /// Tries to append a no-op entry that advances the log time, if the cluster version supports timestamps.
    pub(crate) async fn advance_log_time(&self, _: &RootPermit, client: ClientId) {
        if self.unchecked.view().cluster_version() >= ClusterVersion::HISTORY {
            let mut entry = Entry::from(Control::from(ControlKind::AdvanceTime(())));
            entry.command.actor = Some(Actor::internal());
            let _ = self.unchecked.propose(entry, client, None).await;
        }
    }
}
