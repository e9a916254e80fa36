//! Provides test utilities that depend on no other Almadia crate.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod mutate;
mod rng;
mod skipped;

pub use mutate::fuzz;
pub use rng::TestRng;
pub use skipped::skipped;
