//! Parses URLs and configures TLS, for both members and clients.

pub mod initial_cluster;
pub mod tls;
pub mod url;
