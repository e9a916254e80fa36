//! Carries the cause of an error in a response header, which other clients ignore.

use crate::almadia_v1::FailureCause;
use crate::error_text::failure_cause;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// The HTTP header, or gRPC metadata, with the name of a [`FailureCause`].
pub const CAUSE_HEADER: &str = "almadia-cause";

/// Adds a cause to a status.
pub fn with_cause(mut status: Status, cause: FailureCause) -> Status {
    let name = MetadataValue::from_static(cause.as_str_name());
    status.metadata_mut().insert(CAUSE_HEADER, name);
    status
}

/// Returns the cause of a status.
pub fn status_cause(status: &Status) -> FailureCause {
    let header = status
        .metadata()
        .get(CAUSE_HEADER)
        .and_then(|name| name.to_str().ok());
    response_cause(header, status.message())
}

/// Returns the cause in a [`CAUSE_HEADER`]. The message counts only without one, as from etcd and earlier releases.
pub fn response_cause(header: Option<&str>, message: &str) -> FailureCause {
    header
        .and_then(FailureCause::from_str_name)
        .unwrap_or_else(|| failure_cause(message))
}
