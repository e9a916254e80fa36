//! Runs one member: bootstrap, proposals, reads, leases, membership and maintenance.
//!
//! Generic over disk, peer network, clock and randomness, so that whole clusters run in a simulator. It never opens a
//! socket. [`Member`] is the interface for the services and the binary. [`bootstrap`] runs before the member starts.

pub mod access;
mod admission;
mod apply_events;
pub mod backup;
pub mod bootstrap;
mod corruption_check;
mod database_size;
pub mod event_log;
pub mod fair_queue;
mod file_test;
mod forward;
mod gate;
pub mod handshake;
mod health;
mod leader;
mod leaderless;
mod leases;
mod limits;
pub mod log_dump;
mod log_erasure;
mod maintenance;
mod member;
pub mod membership;
mod metrics;
pub mod name_pattern;
pub mod node;
mod overlap;
pub mod overview;
mod propose;
mod proposer;
mod reads;
mod released;
mod request_error;
mod retained_history;
mod settings;
mod start;
mod storage;
mod versions;
mod waiters;
mod witness;

pub use almadia_consensus::{BackgroundJob, BackgroundScheduler, Urgency};
pub use almadia_consensus::{ClusterClock, ClusterVersionStatus, WallClock};
pub use almadia_consensus::{ClusterMember, Health, HealthProblem, LeaderState, MemberInfo, Role, Settings};
pub use almadia_identity::Phase;
pub use almadia_witness::{WitnessState, WitnessStatus, WitnessStore};
pub use database_size::{DatabaseSize, DefragmentError};
pub use fair_queue::ClientId;
pub use leader::LeaderRequestError;
pub use leases::TimeLeft;
pub use limits::{Limits, MemoryBudget};
pub use member::{AppliedCommand, COMMAND_BYTES_MAX, Member, ReadError, Status};
pub use membership::{ChangeResult, ChangeRules, MemberChangeError, MembershipRefusal, MoveLeaderError};
pub use metrics::{RequestMetrics, Stages};
pub use released::proposals::{ProposeError, SubmitError};
pub use released::stats::{Files, MemberStats};
#[doc(hidden)]
pub use released::*;
pub use start::MemberOptions;

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::leader_check::{RenewalCondition, is_administrator, renewal_condition};
    pub use crate::leases::keep_lease_alive_if;
    pub use crate::membership::change_client::{MembershipChange, change_membership};
    pub use crate::metrics::{MemberLoad, load};
    pub use crate::overview::inspection::{dial_cause, test_data_files};
    pub use crate::propose::propose;
    pub use crate::request_error::{RequestError, Shortage};
    pub use crate::retained_history::{is_cluster_new, is_history_incomplete};
    pub use crate::settings::{ExpectedSetting, SettingChange, change_setting};
    pub use almadia_consensus::DialCause;
    pub use almadia_disk::Space;
    pub use almadia_disk::internal::VolumePlan;
}
