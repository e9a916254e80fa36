//! Tests the CLI end to end against fake members or a real etcd.

mod bench;
mod buckets;
mod commands;
mod error_classes;
mod fake_s3;
mod process;
mod services;
