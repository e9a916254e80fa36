//! Tests every service over real sockets and a store without a cluster.
//!
//! Some tests compare with a real etcd if there is one. All are in one test program, since each program would link the edge again; `fuzz`
//! has its own, since it runs long.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod auth;
mod beside;
mod beside_etcd;
mod double;
mod http;
mod kube;
mod lease;
mod maintenance;
mod random;
mod raw;
mod services;
mod spans;
mod watch;
mod wire;
