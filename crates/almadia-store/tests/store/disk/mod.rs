//! Tests the store's files: crashes, corruption, faults, garbage, snapshots and released formats.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod common;
mod crash;
mod damage;
mod faults;
mod full_volume;
mod garbage;
mod golden;
mod history;
mod model;
mod paging;
mod replay;
mod retained;
mod transfer;
mod watch;
