//! Runs and monitors clusters of member processes.
//!
//! It is used by `demo`, `verify`, the benchmark's leader detection, and the binary's fault tests.

pub mod client;
pub mod demo;
pub mod local;
mod released;
pub mod remote;
pub mod verify;
pub mod writers;
