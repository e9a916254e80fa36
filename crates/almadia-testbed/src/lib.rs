//! Runs and watches clusters of processes.
//!
//! `demo` shows one, `verify` tests one, the benchmark finds its leader, and the program's own tests break theirs.

pub mod client;
pub mod demo;
pub mod local;
pub mod remote;
pub mod verify;
pub mod writers;
