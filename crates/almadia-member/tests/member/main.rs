//! Tests complete members in virtual time, with one file per topic.
//!
//! Disks and the network are in memory. All tests share one binary, so that consensus is compiled only once.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on may panic")]

mod applying;
mod back_pressure;
mod batching;
mod captured_log;
mod catching_up;
mod cluster;
mod cluster_clock;
mod cluster_version;
mod consensus;
mod corruption;
mod disk_full;
mod erasure;
mod eviction;
mod fairness;
mod follower_commit;
mod health;
mod leader_lease;
mod leaderless;
mod learners;
mod leases;
mod limits;
mod log_messages;
mod lost_files;
mod lost_quorum;
mod membership;
mod new_voter;
mod once;
mod overview;
mod power_loss;
mod random_fills;
mod reconcile;
mod restore;
mod retained_history;
mod retention;
mod rollback;
mod round_trips;
mod scrubbing;
mod settings;
mod stopping;
mod transfer;
mod watching;
mod witness;
