//! Shows and restores Kubernetes objects by kind and name: `almadia kube`.

mod cascade;
mod deleted;
mod get;
mod history;
pub(crate) mod object;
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
  almadia kube deleted --since 1h
  almadia kube history deployment/web -n shop
  almadia kube get secret/db -n shop --at 2h --from s3://backups/prod")]
pub struct KubeArguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List deleted objects, grouped under the object whose deletion caused theirs.
    Deleted(deleted::DeletedArguments),
    /// Show the changes to an object as YAML diffs, with their time and field manager.
    History(history::KubeHistoryArguments),
    /// Print a current or earlier version of an object as a manifest for `kubectl apply`, including a Secret's values.
    Get(get::GetArguments),
    /// Undo the deletion or the last change of an object, with the dependents and owners that went with it.
    Undo(Box<crate::undo::KubeUndoArguments>),
}

/// Runs the command and returns its exit code.
pub(crate) async fn run(
    arguments: &KubeArguments,
    cluster: &Cluster,
    output: Output,
) -> Result<u8, CommandError> {
    match &arguments.command {
        Command::Deleted(arguments) => deleted::run(arguments, cluster, output).await,
        Command::History(arguments) => history::run(arguments, cluster, output).await,
        Command::Undo(arguments) => crate::undo::run_kube(arguments, cluster, output).await,
        Command::Get(arguments) => get::run(arguments, cluster, output).await,
    }
}
