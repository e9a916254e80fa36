//! Forwards proposals and reads from followers to the leader.
//!
//! [`client`] keeps one pipe to the leader, and [`service`] serves it on the leader. Outcomes are not sent back,
//! because the follower computes them when it applies the entries.

pub mod client;
#[cfg(test)]
mod fuzz;
pub mod service;
pub mod wire;
