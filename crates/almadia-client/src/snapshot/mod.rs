//! Saves, checks and restores snapshots: `almadia snapshot`.

pub(crate) mod hashkv;
mod progress;
mod rate_limit;
pub mod restore;
pub mod save;
pub(crate) mod spool;
pub mod status;
mod transfer;
mod write_behind;

#[doc(hidden)]
pub use crate::released::etcd_directory;
pub use progress::unpack_progress;
pub use rate_limit::MaxRate;
pub use write_behind::WriteBehind;

use super::cluster::Cluster;
use super::error::CommandError;
use super::output::Report;

/// The subcommands of `almadia snapshot`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of one member's data to a file.
    Save(save::SaveArguments),
    /// Verify a snapshot file and show its hash, revision, key count and size.
    Status(status::StatusArguments),
    /// Restore a snapshot file into a new data directory, for a new cluster.
    Restore(restore::RestoreArguments),
}

/// Runs the command.
pub async fn run(command: &SnapshotCommand, cluster: &Cluster) -> Result<Report, CommandError> {
    match command {
        SnapshotCommand::Save(arguments) => save::run(arguments, cluster).await,
        SnapshotCommand::Status(arguments) => status::run(arguments),
        SnapshotCommand::Restore(arguments) => restore::run(arguments),
    }
}
