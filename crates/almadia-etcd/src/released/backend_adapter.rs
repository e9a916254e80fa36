//! Lets every implementation of the released backend traits serve as an [`ApiBackend`].

use super::backend::{
    Backend, ClusterBackend, LeaseBackend, MaintenanceBackend, OverviewBackend, WatchBackend,
};
use crate::backend::api_backend::{ApiBackend, LeaderResult, forward};
use crate::backend::{ClusterMonitor, Identity};
use crate::error::ApiError;
use almadia_command::{Entry, LeaseId, LogIndex, MemberId};
use almadia_member::access::LeaderAuth;
use almadia_member::backup::{Backup, UnconfirmedSnapshot};
use almadia_member::internal::{
    MembershipChange, RenewalCondition, RequestError, SettingChange, is_administrator,
};
use almadia_member::log_dump::LogPage;
use almadia_member::membership::reconcile::ClusterStatus;
use almadia_member::overview::{MemberInspector, ProcessStatsSource};
use almadia_member::{
    AppliedCommand, BackgroundScheduler, ChangeResult, ClientId, ClusterVersionStatus, DatabaseSize,
    DefragmentError, Health, MemberChangeError, MoveLeaderError, ProposeError, ReadError, Stages, Status,
    SubmitError, TimeLeft, WitnessState,
};
use almadia_metrics::MetricsWriter;
use almadia_store::{View, WatchHub};
use bytes::Bytes;
use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

impl<B: Backend> ApiBackend for B {
    forward! {
        Backend, identity;
        fn count_quota_rejection(&self);
        fn request_limit(&self) -> Option<Duration>;
        fn view(&self) -> Arc<View>;
        fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn knows_auth_state(&self) -> bool;
        fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send;
        fn members_unable_to_write(&self) -> impl Future<Output = Vec<MemberId>> + Send;
        fn identity(&self) -> Identity;
        fn status(&self) -> Status;
        fn health(&self) -> Health;
        fn leadership_age(&self) -> Option<Duration>;
        fn is_stopping(&self) -> bool;
        fn cluster_version_status(&self) -> Option<ClusterVersionStatus>;
        fn witness_state(&self) -> Option<WitnessState>;
        fn cluster_time_ms(&self) -> Option<u64>;
        fn database_size(&self) -> DatabaseSize;
        fn disk_space(&self) -> (u64, u64);
        fn snapshot_bytes_max(&self) -> Option<u64>;
        fn log(&self, from: LogIndex, limit: usize) -> impl Future<Output = Result<LogPage, String>> + Send;
        fn scheduler(&self) -> BackgroundScheduler;
        fn write_metrics(&self, writer: &mut MetricsWriter);
        fn stages(&self, index: LogIndex) -> Stages;
    }
    forward! {
        ClusterBackend, identity;
        fn move_leader(&self, to: MemberId) -> impl Future<Output = Result<(), MoveLeaderError>> + Send;
        fn older_peer(&self) -> impl Future<Output = Option<MemberId>> + Send;
        fn is_restricted_learner(&self) -> bool;
        fn awaits_vote(&self) -> bool;
    }
    forward! {
        LeaseBackend, identity;
        fn draw_lease_id(&self) -> LeaseId;
        fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64>;
        fn keep_lease_alive(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<i64>> + Send;
        fn lease_time_left(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<Option<TimeLeft>>> + Send;
        fn leases_by_expiry(&self) -> impl Future<Output = LeaderResult<Vec<LeaseId>>> + Send;
    }
    forward! {
        WatchBackend, identity;
        fn watches(&self) -> WatchHub;
        fn has_leader(&self) -> bool;
        fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static;
        fn is_fenced(&self) -> bool;
        fn fenced(&self) -> impl Future<Output = ()> + Send + 'static;
    }
    forward! {
        MaintenanceBackend, identity;
        fn backup(&self) -> impl Future<Output = Result<Backup, String>> + Send;
        fn confirm_snapshot(&self) -> impl Future<Output = Result<(), UnconfirmedSnapshot>> + Send;
        fn defragment(&self) -> impl Future<Output = Result<(), DefragmentError>> + Send;
    }
    forward! {
        OverviewBackend, identity;
        fn add_to_reports(&self, figures: ProcessStatsSource);
        fn cluster_monitor(&self) -> Box<dyn ClusterMonitor>;
        fn inspector(&self) -> Option<MemberInspector>;
    }

    /// The released traits cannot check a condition on the leader, so the caller checks the permission itself.
    async fn keep_lease_alive_if(&self, _: LeaseId, _: RenewalCondition) -> LeaderResult<Option<i64>> {
        Ok(None)
    }

    fn cluster_status(&self) -> impl Future<Output = LeaderResult<ClusterStatus>> + Send {
        self.survey()
    }

    async fn propose(
        &self,
        entry: Entry,
        client: ClientId,
        timeout: Option<Duration>,
    ) -> Result<AppliedCommand, RequestError> {
        Ok(match timeout {
            None => self.submit(entry, client).await?,
            Some(timeout) => self.submit_within(entry, client, timeout).await?,
        })
    }

    /// The released traits cannot order the changes, so the check and the write are separate steps.
    async fn change_setting(&self, change: SettingChange) -> Result<Option<AppliedCommand>, RequestError> {
        Backend::read_barrier(self).await?;
        if change.conflicts_with(&Backend::view(self)) {
            return Ok(None);
        }
        Ok(Some(self.submit(change.entry, ClientId::default()).await?))
    }

    async fn change_membership(
        &self,
        author: Bytes,
        change: MembershipChange,
    ) -> Result<ChangeResult, RequestError> {
        let by = author.clone();
        let changed = match change {
            MembershipChange::Add {
                peer_urls,
                is_learner,
            } => self.add_member_by(by, peer_urls, is_learner).await,
            MembershipChange::Remove(id) => self.remove_member_by(by, id).await,
            MembershipChange::Update(id, peer_urls) => self.update_member_by(by, id, peer_urls).await,
            MembershipChange::Promote(id) => self.promote_member_by(by, id).await,
        };
        changed.map_err(|error| match error {
            // The released type reports a denied permission as a timeout.
            MemberChangeError::TimedOut if !is_administrator(&Backend::view(self), &author) => {
                RequestError::PermissionDenied
            }
            error => error.into(),
        })
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        RequestError::from(SubmitError::from(error)).into()
    }
}

impl From<MemberChangeError> for ApiError {
    fn from(error: MemberChangeError) -> Self {
        RequestError::from(error).into()
    }
}
