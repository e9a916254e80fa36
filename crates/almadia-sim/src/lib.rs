//! Runs whole clusters from a seed and checks what they promise.
//!
//! Never linked into the product. [`world`] has the machines, disks and the network, on one thread; [`faults`] disturb them;
//! [`clients`] use them; [`run`] combines these. [`history`] is what clients saw, as plain data; [`checks`] has one file for each
//! promise.

// The future of a simulated client contains those of the API layer, the member and openraft.
#![recursion_limit = "256"]

pub mod chance;
pub mod checks;
pub mod clients;
pub mod faults;
mod features;
pub mod history;
pub mod jobs;
pub mod mutants;
pub mod pace;
pub mod panics;
pub mod report;
pub mod run;
pub mod scenario;
pub mod shrink;
pub mod theme;
pub mod trace;
pub mod watchdog;
pub mod world;
