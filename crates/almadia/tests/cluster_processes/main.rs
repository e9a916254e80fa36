//! Tests the promises of `tests/MISSION.md` with real processes on loopback.
//!
//! Every test starts its own members with `almadia server`, breaks something, and checks the result. All are one test program,
//! since each program would link the whole product again.
#![allow(clippy::unwrap_used, reason = "a test may fail by it")]

mod backups;
mod budget;
mod command_line;
mod data_directories;
mod demo;
mod deployment;
mod discovery;
mod disturbances;
mod etcd_directories;
mod etcdctl;
mod farewell;
mod faults;
mod hostile;
mod identity;
mod installers;
mod leader_priority;
mod listed;
mod logs;
mod lost_quorum;
mod membership;
mod metrics;
mod migration;
mod new_addresses;
mod quotas;
mod recovery;
mod revocation;
mod serving;
mod sets;
mod steady;
mod tls;
mod unattended;
mod undo;
mod verify;
