//! Keeps superseded items working, as aliases and adapters.

pub(crate) mod backend;
mod backend_adapter;
mod serve;

pub use almadia_member::{ProposeError, SubmitError};
pub use backend::{Backend, ClusterBackend, LeaseBackend, MaintenanceBackend, OverviewBackend, WatchBackend};
pub use serve::{
    serve, serve_member, serve_starting, serve_starting_member, serve_starting_member_traced,
    serve_starting_traced,
};

#[doc(hidden)]
pub use crate::error::ApiError as Fault;
#[doc(hidden)]
pub use crate::transport::connection_info::ConnectionInfo as Originated;
#[doc(hidden)]
pub use crate::{
    ApiService as Edge, AppliedCommand as Applied, IsolatedPeers as CutOff, OverviewFuture as Looking,
    ServedProtocols as Served,
};
#[doc(hidden)]
pub use almadia_metrics::MetricsWriter as Sheet;

/// The former path of [`almadia_snapshot::etcd`].
#[doc(hidden)]
pub mod snapshot {
    pub use almadia_snapshot::etcd::{
        DirectoryError, EtcdMembership, EtcdSnapshot, FileStatus, ReadError, cut_over_alarm, is_bbolt,
        is_cut_over, record_of,
    };
}
