//! Connects the services to a running member.

use super::api_backend::{ApiBackend, LeaderResult, forward};
use super::{ClusterMonitor, Identity, Member};
use almadia_command::{Entry, LeaseId, LogIndex, MemberId};
use almadia_member::access::LeaderAuth;
use almadia_member::backup::{Backup, UnconfirmedSnapshot};
use almadia_member::internal::{
    MembershipChange, RenewalCondition, RequestError, SettingChange, change_membership, change_setting,
    is_history_incomplete, keep_lease_alive_if, propose,
};
use almadia_member::log_dump::LogPage;
use almadia_member::membership::reconcile::ClusterStatus;
use almadia_member::overview::{MemberInspector, ProcessStatsSource};
use almadia_member::{
    AppliedCommand, BackgroundScheduler, ChangeResult, ClientId, ClusterVersionStatus, DatabaseSize,
    DefragmentError, Health, MoveLeaderError, ReadError, Stages, Status, TimeLeft, WitnessState,
};
use almadia_metrics::MetricsWriter;
use almadia_store::{View, WatchHub};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// A member as the backend of the services.
#[derive(Clone, Debug)]
pub struct MemberBackend(pub Member);

impl MemberBackend {
    fn member(&self) -> &Member {
        &self.0
    }
}

impl ApiBackend for MemberBackend {
    forward! {
        Member, Self::member;
        fn count_quota_rejection(&self);
        fn view(&self) -> Arc<View>;
        fn watches(&self) -> WatchHub;
        fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn knows_auth_state(&self) -> bool;
        fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
        fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send;
        fn draw_lease_id(&self) -> LeaseId;
        fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64>;
        fn keep_lease_alive(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<i64>> + Send;
        fn lease_time_left(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<Option<TimeLeft>>> + Send;
        fn leases_by_expiry(&self) -> impl Future<Output = LeaderResult<Vec<LeaseId>>> + Send;
        fn move_leader(&self, to: MemberId) -> impl Future<Output = Result<(), MoveLeaderError>> + Send;
        fn cluster_status(&self) -> impl Future<Output = LeaderResult<ClusterStatus>> + Send;
        fn older_peer(&self) -> impl Future<Output = Option<MemberId>> + Send;
        fn members_unable_to_write(&self) -> impl Future<Output = Vec<MemberId>> + Send;
        fn status(&self) -> Status;
        fn health(&self) -> Health;
        fn has_leader(&self) -> bool;
        fn leaderless(&self, limit: Duration) -> impl Future<Output = ()> + Send + 'static;
        fn leadership_age(&self) -> Option<Duration>;
        fn is_restricted_learner(&self) -> bool;
        fn awaits_vote(&self) -> bool;
        fn is_stopping(&self) -> bool;
        fn is_fenced(&self) -> bool;
        fn fenced(&self) -> impl Future<Output = ()> + Send + 'static;
        fn database_size(&self) -> DatabaseSize;
        fn disk_space(&self) -> (u64, u64);
        fn snapshot_bytes_max(&self) -> Option<u64>;
        fn backup(&self) -> impl Future<Output = Result<Backup, String>> + Send;
        fn confirm_snapshot(&self) -> impl Future<Output = Result<(), UnconfirmedSnapshot>> + Send;
        fn defragment(&self) -> impl Future<Output = Result<(), DefragmentError>> + Send;
        fn log(&self, from: LogIndex, limit: usize) -> impl Future<Output = Result<LogPage, String>> + Send;
        fn write_metrics(&self, writer: &mut MetricsWriter);
        fn stages(&self, index: LogIndex) -> Stages;
        fn add_to_reports(&self, figures: ProcessStatsSource);
    }

    fn propose(
        &self,
        entry: Entry,
        client: ClientId,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<AppliedCommand, RequestError>> + Send {
        propose(&self.0, entry, client, timeout)
    }

    async fn change_setting(&self, change: SettingChange) -> Result<Option<AppliedCommand>, RequestError> {
        change_setting(&self.0, change).await
    }

    fn keep_lease_alive_if(
        &self,
        lease: LeaseId,
        condition: RenewalCondition,
    ) -> impl Future<Output = LeaderResult<Option<i64>>> + Send {
        keep_lease_alive_if(&self.0, lease, condition)
    }

    fn request_limit(&self) -> Option<Duration> {
        Some(self.0.request_limit())
    }

    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send {
        read_barrier(&self.0)
    }

    fn change_membership(
        &self,
        author: Bytes,
        change: MembershipChange,
    ) -> impl Future<Output = Result<ChangeResult, RequestError>> + Send {
        change_membership(&self.0, author, change)
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster: self.0.cluster(),
            member: self.0.id(),
        }
    }

    fn cluster_version_status(&self) -> Option<ClusterVersionStatus> {
        Some(self.0.cluster_version_status())
    }

    fn witness_state(&self) -> Option<WitnessState> {
        self.0.witness_status().map(|status| status.state)
    }

    fn cluster_time_ms(&self) -> Option<u64> {
        self.0.now_ms()
    }

    fn is_history_incomplete(&self) -> bool {
        is_history_incomplete(&self.0)
    }

    fn scheduler(&self) -> BackgroundScheduler {
        self.0.scheduler().clone()
    }

    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor> {
        Box::new(self.0.cluster_monitor())
    }

    fn inspector(&self) -> Option<MemberInspector> {
        Some(self.0.inspector())
    }
}

pub(crate) async fn read_barrier(member: &Member) -> Result<(), ReadError> {
    member.read_barrier().await?;
    if member.awaits_vote() {
        // `etcdctl endpoint health` is a linearizable read, after which an operator stops the next member. The vote
        // follows within moments; if it does not, the read is still correct.
        let limit = member.request_limit() / 2;
        let _ = Box::pin(tokio::time::timeout(limit, member.wait_for_vote())).await;
    }
    Ok(())
}
