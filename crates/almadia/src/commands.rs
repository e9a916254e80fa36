//! Re-exports the commands that talk to a cluster.

pub use almadia_cli::{ClientCommand, run, run_as};

#[doc(hidden)]
pub use crate::released::commands::*;
