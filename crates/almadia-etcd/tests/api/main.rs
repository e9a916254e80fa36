//! Tests every service over real sockets and a standalone store.
//!
//! Some tests compare against a real etcd if available. All share one test binary, so the crate is linked only once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod auth;
mod fuzz;
mod http;
mod kube;
mod kv_like_etcd;
mod lease;
mod maintenance;
mod random;
mod raw;
mod reference_etcd;
mod released;
mod server;
mod services;
mod spans;
mod watch;
mod wire;
