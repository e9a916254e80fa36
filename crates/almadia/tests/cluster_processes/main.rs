//! Tests the requirements in `tests/REQUIREMENTS.md` with real processes on loopback.
//!
//! Most tests start members with `almadia server`, inject a fault, and check the result. They share one test binary to
//! avoid linking the whole product repeatedly.
#![allow(clippy::unwrap_used, reason = "a test may fail by it")]

mod backups;
mod budget;
mod client;
mod command_line;
mod data_directories;
mod demo;
mod deployment;
mod discovery;
mod disturbances;
mod etcd_directories;
mod etcdctl;
mod faults;
mod graceful_shutdown;
mod hostile;
mod identity;
mod incidents;
mod installers;
mod leader_priority;
mod logs;
mod lost_quorum;
mod membership;
mod metrics;
mod migration;
mod new_addresses;
mod quotas;
mod recovery;
mod revocation;
mod self_managed;
mod serving;
mod soak;
mod static_bootstrap;
mod steady_writers;
mod tls;
mod unattended;
mod undo;
mod verify;
mod witness;
