//! Reads key ranges from the cluster, and recognizes its refusals.

use almadia_client::error::CommandError;
pub(crate) use almadia_client::internal::RangePager;
use almadia_proto::internal::ServerError;

/// Whether the cluster rejected a request with the given error.
pub(crate) fn is_rejected(error: &CommandError, with: ServerError) -> bool {
    matches!(error, CommandError::Refused { message, .. } if with.matches(message))
}

/// Whether the cluster no longer has the requested revision.
pub(crate) fn is_compacted(error: &CommandError) -> bool {
    is_rejected(error, ServerError::Compacted)
}
