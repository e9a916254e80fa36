//! Provides the commands of `etcdutl`, which work on files instead of a running cluster.

use std::path::{Path, PathBuf};

use serde_json::Value;

pub use crate::dialect::is_called_etcdutl;
use crate::error::CommandError;
use crate::file_argument::named_path;
use crate::global::Output;
use crate::output::{Report, tell};
use crate::snapshot::{hashkv, restore, status};
use crate::version;

/// The commands under the name `etcdutl`.
#[derive(Clone, Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum EtcdutlCommand {
    /// Verify and restore snapshot files.
    #[command(subcommand)]
    Snapshot(FileCommand),
    /// Show the hash of the key-value history in a snapshot file.
    Hashkv {
        /// Snapshot file, folder of snapshots, or - for standard input.
        file: PathBuf,
        /// Hash the history up to this revision [default: the latest].
        #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true, value_parser = clap::value_parser!(i64).range(0..))]
        rev: i64,
    },
    /// Do nothing (accepted for compatibility): a running member releases disk space automatically.
    Defrag {
        /// Data directory of the member.
        #[arg(long, value_name = "DIR", value_parser = named_path())]
        data_dir: PathBuf,
    },
    /// Not supported: Almadia data directories have no etcd storage version.
    #[command(hide = true)]
    Migrate {
        /// Ignored.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Show the etcd version that Almadia is compatible with.
    Version,
}

/// The subcommands of `etcdutl snapshot`.
#[derive(Clone, Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum FileCommand {
    /// Verify a snapshot file and show its hash, revision, key count and size.
    Status(status::StatusArguments),
    /// Restore a snapshot file into a new data directory, for a new cluster.
    Restore(restore::RestoreArguments),
}

/// Runs the command.
pub fn run(command: &EtcdutlCommand, output: Output) -> Result<Report, CommandError> {
    match command {
        EtcdutlCommand::Snapshot(FileCommand::Status(arguments)) => status::run_as(arguments, output),
        EtcdutlCommand::Snapshot(FileCommand::Restore(arguments)) => restore::run(arguments),
        EtcdutlCommand::Hashkv { file, rev } => hashkv::run(file, *rev, output),
        EtcdutlCommand::Defrag { data_dir } => defrag(data_dir),
        EtcdutlCommand::Migrate { .. } => Err(CommandError::failed(
            "etcdutl migrate is not supported: Almadia data directories have no etcd storage version. To move \
             data to etcd, run 'etcdctl snapshot save' and restore the file with etcd's own etcdutl",
        )),
        EtcdutlCommand::Version => Ok(version::report("etcdutl")),
    }
}

fn defrag(data_dir: &Path) -> Result<Report, CommandError> {
    let failed = |why: &dyn std::fmt::Display| {
        CommandError::failed(format!(
            "Failed to defragment etcd data[{}] ({why})",
            data_dir.display()
        ))
    };
    std::fs::read_dir(data_dir).map_err(|error| failed(&error))?;
    if data_dir.join("member/snap/db").exists() {
        return Err(failed(
            &"the directory contains an etcd database, which Almadia cannot defragment; use etcd's own etcdutl",
        ));
    }
    tell(
        "almadia: nothing was changed: Almadia needs no offline defragmentation; to release disk space now, \
         run 'etcdctl defrag' against the running member",
    );
    Ok(Report::new("", Value::Null))
}
