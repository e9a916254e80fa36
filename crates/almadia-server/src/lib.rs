//! Runs a member on real sockets, disks, clocks and randomness.
//!
//! This crate provides the I/O for `almadia-member`, and has no cluster logic or client protocol. The binary adds the
//! client services through [`run_from_start`]. Reading order: `config` (settings), `server` (startup and shutdown),
//! `peers` (transport between members), `clients`.

pub mod clients;
pub mod config;
pub mod discovery;
mod first_start;
mod handshakes;
mod inspection;
mod kubernetes;
mod leader_label;
mod listen;
mod log_throttle;
mod memory;
mod metrics;
pub mod peers;
mod released;
mod server;
pub mod signals;
mod starting;
pub mod target_size;
pub mod tls;
mod transport;

pub use listen::ListenError;
pub use memory::memory_budget_bytes;
pub use metrics::{BodyVitals, PeerTraffic, ServerMetrics, Traffic};
#[doc(hidden)]
pub use released::{NOT_YET, Serve, Serving, Started, Starting, chance, data_dir, run, url, wished};
pub use server::{Server, ServerError, run_checked, run_from_start};
pub use starting::{MemberHandles, ServeFromStart, StartupHandles, StartupState};

/// Items for Almadia's own crates, without a compatibility promise.
#[doc(hidden)]
pub mod internal {
    pub use crate::inspection::{FailedHandshakes, check_tls_files, failed_handshakes};
}
