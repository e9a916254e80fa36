//! Tests RangeStream (B1.10), gRPC's health (B9.1) and reflection (B9.2).

mod health;
mod history;
mod quotas;
mod range_stream;
mod reflection;

pub use reflection::served_methods;

use crate::server::TestServer;
