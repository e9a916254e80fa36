//! Keeps the record of a witness in an S3 bucket or in an etcd cluster.
//!
//! It never interprets the record.

pub mod command;
mod config;
mod etcd;
mod etcd_session;
mod hedge;
mod renewable;
mod s3;
mod url;
mod worker;

pub use config::{WitnessConfig, WitnessCredentials};

/// The start of the keys of `almadia_witness::self_test`.
const SCRATCH_PREFIX: &str = "self-test/";
