//! Adds a witness, its faults and its checks to runs that start with two members.

mod failover;
mod faults;
mod store;

pub(crate) use failover::{FailoverChecker, is_protected};
pub(crate) use faults::{WitnessFaults, draw_plan};
pub(crate) use store::SimWitness;

/// The seeds of pairs.
pub(crate) const SEEDS: std::ops::Range<u64> = 2_000_000_000_000..2_000_001_000_000;
