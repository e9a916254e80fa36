//! Simulates whole clusters deterministically from a seed and checks their invariants.
//!
//! Never linked into the product. [`world`] simulates machines, disks and the network on one thread, [`faults`] injects
//! faults, [`clients`] generates load, and [`run`] combines them. [`history`] records what clients observed, and
//! [`checks`] has one module per invariant.

// The future of a simulated client contains those of the API layer, the member and openraft.
#![recursion_limit = "256"]

mod amplification;
pub mod checks;
pub mod clients;
mod distance;
pub mod faults;
mod features;
pub mod history;
#[doc(hidden)]
pub mod internal;
pub mod jobs;
pub mod mutants;
mod pair;
pub mod panics;
mod released;
pub mod report;
pub mod rng;
pub mod run;
pub mod scenario;
pub mod shrink;
pub mod speed;
pub mod theme;
pub mod trace;
pub mod waivers;
pub mod watchdog;
pub mod world;

#[doc(hidden)]
pub use released::{chance, pace};
