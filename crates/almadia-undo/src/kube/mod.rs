//! Shows and restores Kubernetes objects by kind and name: `almadia kube`.

mod bursts;
mod cascade;
mod changes;
mod clock;
mod deleted;
mod get;
mod history;
mod listing;
pub(crate) mod object;
pub(crate) mod scan;
pub(crate) mod selector;
#[cfg(test)]
mod tests;
mod window;

use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::global::Output;

/// The arguments of `almadia kube`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The commands use the keys of the Kubernetes API server, and never contact the API server. With --from, the commands
that only read need no running cluster. A TIME is a timestamp with a time zone (2026-03-01T09:30:00Z) or an age (10m).

Examples:
  almadia kube changes --since 2h
  almadia kube deleted --since 1h
  almadia kube history deployment/web -n shop
  almadia kube get secret/db -n shop --at 2h --from s3://backups/prod")]
pub struct KubeArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List what people and their tools did, in bursts, each with the command that undoes it.
    Changes(changes::ChangesArguments),
    /// List deleted objects, grouped under the object whose deletion caused theirs.
    Deleted(deleted::DeletedArguments),
    /// Show the changes to an object as YAML diffs, with their time and field manager.
    History(history::KubeHistoryArguments),
    /// Print a current or earlier version of an object as a manifest for `kubectl apply`, including a Secret's values.
    Get(get::GetArguments),
    /// Undo the changes of an interval, or the deletion or last change of one object, with their consequences.
    Undo(Box<crate::undo::KubeUndoArguments>),
}

/// Runs the command and returns its exit code. Printed commands get the flags in `connection`.
pub(crate) async fn run(
    arguments: &KubeArguments,
    cluster: &Cluster,
    connection: &[String],
    output: Output,
) -> Result<u8, CommandError> {
    match &arguments.command {
        Command::Changes(arguments) => changes::run(arguments, cluster, connection, output).await,
        Command::Deleted(arguments) => deleted::run(arguments, cluster, output).await,
        Command::History(arguments) => history::run(arguments, cluster, output).await,
        Command::Undo(arguments) => crate::undo::run_kube(arguments, cluster, connection, output).await,
        Command::Get(arguments) => get::run(arguments, cluster, output).await,
    }
}
