//! Generates load with a minimal HTTP/2 client, to leave CPU time for the servers.
//!
//! A gRPC library costs ten microseconds or more per call; on a small machine the benchmark would measure that instead
//! of the server. `load` runs a plan on threads and `subscription` reads long-lived streams. `socket` drives one
//! `connection`, which is built on `frame` and `hpack`. Only the benchmark uses this module.

pub mod connection;
pub mod frame;
pub mod hpack;
pub mod huffman;
pub mod load;
pub mod method;
pub mod socket;
pub mod subscription;
