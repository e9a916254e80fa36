//! Lists the operations of a member that the services use.

use super::{ClusterMonitor, Identity};
use almadia_command::{Entry, LeaseId, LogIndex, MemberId};
use almadia_member::access::LeaderAuth;
use almadia_member::backup::{Backup, UnconfirmedSnapshot};
use almadia_member::internal::{MembershipChange, RenewalCondition, RequestError, SettingChange};
use almadia_member::log_dump::LogPage;
use almadia_member::membership::reconcile::ClusterStatus;
use almadia_member::overview::{MemberInspector, ProcessStatsSource};
use almadia_member::{
    AppliedCommand, BackgroundScheduler, ChangeResult, ClientId, ClusterVersionStatus, DatabaseSize,
    DefragmentError, Health, LeaderRequestError, MoveLeaderError, ReadError, Stages, Status, TimeLeft,
    WitnessState,
};
use almadia_metrics::MetricsWriter;
use almadia_store::{View, WatchHub};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

pub(crate) type LeaderResult<T> = Result<T, LeaderRequestError>;

/// The operations of a member that the services use. No method has a default, so that a backend cannot leave out a
/// check by accident.
#[allow(
    missing_docs,
    reason = "the method of `Member` with the same name has the contract"
)]
pub trait ApiBackend: Send + Sync + 'static {
    // Writes.
    /// See [`almadia_member::internal::propose`].
    fn propose(
        &self,
        entry: Entry,
        client: ClientId,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<AppliedCommand, RequestError>> + Send;
    /// See [`almadia_member::internal::change_setting`].
    fn change_setting(
        &self,
        change: SettingChange,
    ) -> impl Future<Output = Result<Option<AppliedCommand>, RequestError>> + Send;
    fn count_quota_rejection(&self);
    /// Returns the request timeout, if proposals and read barriers enforce it themselves.
    fn request_limit(&self) -> Option<Duration>;

    // Reads.
    fn view(&self) -> Arc<View>;
    fn watches(&self) -> WatchHub;
    fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    fn recovered(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    fn knows_auth_state(&self) -> bool;
    fn wait_for_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    fn confirm_auth_state(&self) -> impl Future<Output = Result<(), ReadError>> + Send;
    fn newer_leader_auth(&self) -> impl Future<Output = Result<Option<LeaderAuth>, ReadError>> + Send;

    // Leases.
    fn draw_lease_id(&self) -> LeaseId;
    fn renew_lease_at_once(&self, lease: LeaseId) -> Option<i64>;
    fn keep_lease_alive(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<i64>> + Send;
    /// See [`almadia_member::internal::keep_lease_alive_if`].
    fn keep_lease_alive_if(
        &self,
        lease: LeaseId,
        condition: RenewalCondition,
    ) -> impl Future<Output = LeaderResult<Option<i64>>> + Send;
    fn lease_time_left(&self, lease: LeaseId) -> impl Future<Output = LeaderResult<Option<TimeLeft>>> + Send;
    fn leases_by_expiry(&self) -> impl Future<Output = LeaderResult<Vec<LeaseId>>> + Send;

    // Membership.
    /// See [`almadia_member::internal::change_membership`].
    fn change_membership(
        &self,
        author: Bytes,
        change: MembershipChange,
    ) -> impl Future<Output = Result<ChangeResult, RequestError>> + Send;
    fn move_leader(&self, to: MemberId) -> impl Future<Output = Result<(), MoveLeaderError>> + Send;
    fn cluster_status(&self) -> impl Future<Output = LeaderResult<ClusterStatus>> + Send;
    fn older_peer(&self) -> impl Future<Output = Option<MemberId>> + Send;
    fn members_unable_to_write(&self) -> impl Future<Output = Vec<MemberId>> + Send;

    // State. Every request or probe calls some of these, so they must be cheap.
    /// Returns the IDs for response headers.
    fn identity(&self) -> Identity;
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
    /// Returns `None` for a backend without a cluster.
    fn cluster_version_status(&self) -> Option<ClusterVersionStatus>;
    /// Returns `None` without `--witness`.
    fn witness_state(&self) -> Option<WitnessState>;
    /// See [`Member::now_ms`](almadia_member::Member::now_ms).
    fn cluster_time_ms(&self) -> Option<u64>;

    // Storage.
    /// See [`almadia_member::internal::is_history_incomplete`].
    fn is_history_incomplete(&self) -> bool {
        false
    }
    fn database_size(&self) -> DatabaseSize;
    fn disk_space(&self) -> (u64, u64);
    fn snapshot_bytes_max(&self) -> Option<u64>;
    fn backup(&self) -> impl Future<Output = Result<Backup, String>> + Send;
    fn confirm_snapshot(&self) -> impl Future<Output = Result<(), UnconfirmedSnapshot>> + Send;
    fn defragment(&self) -> impl Future<Output = Result<(), DefragmentError>> + Send;
    fn log(&self, from: LogIndex, limit: usize) -> impl Future<Output = Result<LogPage, String>> + Send;
    fn scheduler(&self) -> BackgroundScheduler;

    // Monitoring.
    fn write_metrics(&self, writer: &mut MetricsWriter);
    fn stages(&self, index: LogIndex) -> Stages;
    fn add_to_reports(&self, figures: ProcessStatsSource);
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor>;
    /// Returns `None` for a backend without peers or a disk.
    fn inspector(&self) -> Option<MemberInspector>;
}

/// Implements each method by the function of the same name of `$to`, which gets `$receiver(self)`.
macro_rules! forward {
    ($to:ident, $receiver:expr; $(fn $name:ident(&self $(, $arg:ident: $type:ty)*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self $(, $arg: $type)*) $(-> $result)? {
            $to::$name($receiver(self) $(, $arg)*)
        })*
    };
}
pub(crate) use forward;
