//! Exports items for the other crates of this workspace, without a compatibility promise.

pub use crate::error_text::{ServerError, failure_cause, unexpected_member_name};
