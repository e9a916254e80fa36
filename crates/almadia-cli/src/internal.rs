//! Exports items for the other crates of this workspace, without a compatibility promise.

pub use crate::commands::{ClientCommand, run};
