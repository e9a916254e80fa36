//! Keeps the record of a witness in an S3 bucket or in an etcd cluster.
//!
//! It never interprets the record, and never repeats a write whose outcome is unknown.

pub mod command;
mod config;
mod etcd;
mod hedge;
mod s3;
mod url;
mod worker;

pub use config::{WitnessConfig, WitnessCredentials};
