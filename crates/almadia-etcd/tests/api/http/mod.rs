//! Tests the HTTP endpoints over a loopback socket and an in-memory store.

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
