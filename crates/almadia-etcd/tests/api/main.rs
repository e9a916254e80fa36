//! Tests every service over real sockets and a store without a cluster.
//!
//! Some tests compare with a real etcd if there is one. All are in one test program, since each program would link the edge again.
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
mod server;
mod services;
mod spans;
mod watch;
mod wire;
