//! Runs the program as a user does, against fake members or a real etcd.
#![allow(clippy::unwrap_used, reason = "a test may fail by it")]

mod bench;
mod buckets;
mod commands;
mod error_classes;
mod fake;
mod services;
