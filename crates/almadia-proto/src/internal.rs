//! Exports items for the other crates of this workspace, without a compatibility promise.

pub use crate::error_text::{ServerError, failure_cause, link_failure_cause};
pub use crate::status_cause::{CAUSE_HEADER, response_cause, status_cause, with_cause};

/// Request metadata that limits `Quotas.List` to one prefix. A field would take `Copy` from the released message.
pub const QUOTA_PREFIX: &str = "almadia-quota-prefix-bin";
