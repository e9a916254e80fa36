//! Parses URLs, resolves names and configures TLS, for both members and clients.

pub mod dns;
pub mod initial_cluster;
pub mod tls;
pub mod url;
