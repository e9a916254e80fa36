//! Selects the members to which a command sends its request.

use super::cluster::Cluster;
use super::error::CommandError;
use super::global::Address;
use super::members;

pub use crate::released::fan_out::{Asked, EachArguments, EndpointResponse, ask, somebody};

/// The members to ask.
#[derive(Clone, Debug, clap::Args)]
pub struct FanOutArguments {
    /// Use the endpoints of all cluster members instead of only those in --endpoints.
    #[arg(long)]
    pub cluster: bool,
}

/// The addresses from the command line, or those of all started members.
pub async fn addresses(arguments: &FanOutArguments, cluster: &Cluster) -> Result<Vec<Address>, CommandError> {
    if !arguments.cluster {
        return Ok(cluster.addresses().to_vec());
    }
    Ok(members::client_addresses(
        &members::list(cluster, false).await?,
        cluster.security(),
    ))
}
