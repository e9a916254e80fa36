//! Tests RangeStream, gRPC health and reflection, and Almadia's own services.

mod health;
mod history;
mod quotas;
mod range_stream;
mod reflection;

pub use reflection::served_methods;

use crate::server::TestServer;
