//! Runs the program as a user does, against fake members or a real etcd.

mod bench;
mod buckets;
mod commands;
mod error_classes;
mod fake_s3;
mod process;
mod services;
