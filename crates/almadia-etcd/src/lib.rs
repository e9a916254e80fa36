//! Serves etcd's v3 API: translates its gRPC services into commands and reads of one member.
//!
//! This is the only crate that knows etcd's services, status codes and error messages. It keeps only local state, such
//! as the login throttle, the compactor and the console's history. It validates the form of a request; the store checks
//! its content.
//!
//! Request path: `serve` (connections) → [`ApiService`] (router) → `transport` (bytes to message) → [`check`]
//! (validation) → [`translate`] (message to command) → [`backend`] (the member) → `encode` (outcome to bytes). Errors
//! are in [`error`].
//!
//! Module dependency order: `router` → `http`, `services` → `context` → `messages`, `transport`, `auth` → `spans` →
//! `slow` → `backend`, `error`.

mod auth;
pub mod backend;
mod compactor;
mod config;
mod context;
pub mod error;
mod http;
mod limits;
mod messages;
mod metrics;
pub mod proto;
pub mod quota_preset;
mod released;
mod retention_defaults;
mod router;
mod serve;
mod services;
pub mod slow;
pub mod spans;
mod transport;
mod usage;

pub use almadia_member::ClientId;
pub use almadia_metrics::{IntoNumber, Labels, Source};
pub use almadia_proto::password::password_in;
pub use auth::{AuthConfig, Jwt, JwtError, RootPassword, TokenKind};
pub use backend::{
    AppliedCommand, ClusterMember, ClusterMonitor, EventKind, FaultSwitch, Health, HealthProblem, Identity,
    IsolatedPeers, LeaderRequestError, Member, MemberInfo, MemberObservation, OverviewFuture, ReadError,
    Report, ReportedEvent, Status, TimeLeft,
};
pub use compactor::AutoCompaction;
pub use config::Config;
pub use error::ApiError;
pub use http::startup::StartupStatus;
pub use limits::Limits;
pub use messages::{check, position, translate};
pub use metrics::Sources;
pub use released::*;
pub use router::ApiService;
pub use serve::{Connection, Connections, Transport};
pub use transport::activity::Activity;
pub use transport::client_connection::ClientConnection;
pub use transport::coalesce::{self, Coalesced};
pub use transport::connection_info::ServedProtocols;
pub use transport::connection_info::{CertificateName, ConnectionInfo, Origin};

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::backend::api_backend::ApiBackend;
    pub use crate::backend::member_backend::MemberBackend;
    pub use crate::metrics::symptoms::symptom;
    pub use crate::retention_defaults::{default_retention, kubernetes_policy, unretained_prefixes};
    pub use crate::serve::ServeOptions;
    pub use almadia_proto::internal::{ServerError, failure_cause};
    pub use almadia_store::internal::{PolicyOrigin, policy_origin};
}
