//! Tests HTTP next to gRPC, over a loopback socket and a store in memory.
//!
//! Test names begin with their row of SURFACE.md.

mod authors;
pub mod client;
mod console;
mod endpoints;
mod fencing;
mod gateway;
mod history;
mod hostile;
pub mod identity;
mod like_etcd;
mod member_health;
mod slow;
mod streams;
mod usage;
