//! Tests the WAL end to end, on an in-memory disk by default.

mod support;

mod basics;
mod bit_repair;
mod commit_file;
mod damage;
mod faults;
mod format;
mod model;
mod power;
mod spares;
