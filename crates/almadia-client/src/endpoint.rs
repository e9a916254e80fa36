//! Provides `status`, `health` and `hashkv` under etcdctl's names: `almadia endpoint`.

use super::cluster::Cluster;
use super::error::CommandError;
use super::global::Output;
use super::hashkv::{self, HashKvArguments};
use super::health::{self, HealthArguments};
use super::output::Report;
use super::status::{self, StatusArguments};

/// The arguments of `almadia endpoint`.
#[derive(Clone, Debug, clap::Args)]
pub struct EndpointArguments {
    /// Use the endpoints of all cluster members instead of only those in --endpoints.
    #[arg(long, global = true)]
    pub cluster: bool,
    /// The request.
    #[command(subcommand)]
    pub command: EndpointCommand,
}

/// The subcommands of `almadia endpoint`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum EndpointCommand {
    /// Show the status of each endpoint (same as 'almadia status').
    Status(StatusArguments),
    /// Check the health of each endpoint (same as 'almadia health').
    Health(HealthArguments),
    /// Show the hash of each endpoint's key-value history (same as 'almadia hashkv').
    Hashkv(HashKvArguments),
}

/// Runs the command.
pub async fn run(
    arguments: &EndpointArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    match &arguments.command {
        EndpointCommand::Status(arguments) => status::run(arguments, cluster).await,
        EndpointCommand::Health(arguments) => health::run_as(arguments, output, cluster).await,
        EndpointCommand::Hashkv(arguments) => hashkv::run(arguments, output, cluster).await,
    }
}
