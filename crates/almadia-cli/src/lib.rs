//! Defines and dispatches the client commands.
//!
//! An async function is compiled in the crate that polls it. This crate polls all client commands, so that they are
//! optimized for size, and not with the server's costlier settings.

mod commands;
#[doc(hidden)]
pub mod internal;
mod released;

pub use released::{ClientCommand, run, run_as, usage_commands, verify_migration};
