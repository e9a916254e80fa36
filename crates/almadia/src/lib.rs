//! Provides the server configuration and the client commands of the `almadia` binary.

pub mod completions;
#[cfg(test)]
mod error_text_tests;
#[cfg(test)]
mod reference_page;
mod released;
pub mod renew_secrets;
pub mod server;
pub mod usage;

#[doc(hidden)]
pub use released::{bench, cert, commands, demo, read};
