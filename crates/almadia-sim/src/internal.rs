//! Exports what only the simulator's binary needs, without a compatibility promise.

pub use crate::mutants::record::{checks_without_bug, recorded_check};
pub use crate::waivers::limits::violated_limits;
