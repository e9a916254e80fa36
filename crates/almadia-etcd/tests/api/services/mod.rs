//! Tests RangeStream (B1.10), gRPC's health (B9.1) and reflection (B9.2).

mod health;
mod history;
mod quotas;
mod range_stream;
mod reflection;

pub use reflection::served_methods;

use crate::double::Scene;
use tonic::transport::Channel;

impl Scene {
    async fn channel(&self) -> Channel {
        crate::double::connect(&format!("http://{}", self.address)).await
    }
}
