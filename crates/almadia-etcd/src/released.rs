//! Re-exports items under their former names for backward compatibility.

#[doc(hidden)]
pub use crate::error::ApiError as Fault;
#[doc(hidden)]
pub use crate::transport::connection_info::ConnectionInfo as Originated;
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
