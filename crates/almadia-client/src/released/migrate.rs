//! Adapts the arguments of `almadia migrate` that lack `--verify`.

use std::path::PathBuf;

use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::global::GlobalOptions;
use crate::migrate::command::{self as current, AFTER_HELP};
use crate::output::Report;

/// The arguments of `almadia migrate`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct MigrateArguments {
    /// Client URLs of the etcd cluster, or the URL of kine, to migrate from.
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub from: Vec<String>,
    /// Finish the migration: compare all keys, block writes to etcd, and enable writes on the new cluster.
    #[arg(long)]
    pub cut_over: bool,
    /// CA bundle for verifying etcd [default: --cacert].
    #[arg(long, value_name = "FILE")]
    pub from_cacert: Option<PathBuf>,
    /// Client certificate for etcd [default: --cert].
    #[arg(long, value_name = "FILE", requires = "from_key")]
    pub from_cert: Option<PathBuf>,
    /// Private key of --from-cert [default: --key].
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    pub from_key: Option<PathBuf>,
}

impl From<MigrateArguments> for current::MigrateArguments {
    fn from(arguments: MigrateArguments) -> Self {
        Self {
            from: arguments.from,
            cut_over: arguments.cut_over,
            from_cacert: arguments.from_cacert,
            from_cert: arguments.from_cert,
            from_key: arguments.from_key,
            verify: false,
        }
    }
}

/// Runs the command.
pub async fn run(
    arguments: &MigrateArguments,
    cluster: &Cluster,
    global: &GlobalOptions,
) -> Result<Report, CommandError> {
    current::migrate(&arguments.clone().into(), cluster, global).await
}

pub mod verify {
    use super::{Cluster, CommandError, GlobalOptions, MigrateArguments, Report, current};
    use clap::Args;

    const FLAG: &str = "verify";

    /// Defines `--verify`, for a command with [`MigrateArguments`].
    pub fn flag() -> clap::Arg {
        let command = current::MigrateArguments::augment_args(clap::Command::new("migrate"));
        let flag = command.get_arguments().find(|flag| flag.get_id() == FLAG);
        flag.expect("the command has this flag").clone()
    }

    /// Returns whether the matches of a command with [`flag`] select [`run`].
    pub fn is_requested(matches: &clap::ArgMatches) -> bool {
        matches.get_flag(FLAG)
    }

    /// Runs `almadia migrate --verify`.
    pub async fn run(
        arguments: &MigrateArguments,
        target: &Cluster,
        global: &GlobalOptions,
    ) -> Result<Report, CommandError> {
        let arguments = current::MigrateArguments {
            verify: true,
            ..arguments.clone().into()
        };
        current::migrate(&arguments, target, global).await
    }
}
