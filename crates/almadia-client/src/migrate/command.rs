//! Defines the arguments of `almadia migrate`, and selects the procedure for the source.

use std::path::PathBuf;

use super::source::MigrationSource;
use super::{from_etcd, kine, unreachable_source, verify};
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::file_argument::named_path;
use crate::global::GlobalOptions;
use crate::output::Report;

pub(crate) const AFTER_HELP: &str = "\
Copies the keys with their revisions and history, and all leases, users and roles, into the empty cluster at
--endpoints, then follows etcd's changes. The new cluster rejects other writes until the cut-over. You can stop the
command at any time and run it again to resume. --user applies to both clusters and needs the root role. TMPDIR must
have enough free space for a snapshot of etcd.

--from may also name kine, the SQL datastore of k3s, which is detected automatically. The command then copies the
current keys with their revisions and TTLs, and exits. kine cannot block writes, so stop its clients before --cut-over.

To go back to etcd, run 'almadia snapshot save --format etcd FILE', or without a server 'almadia backup restore
DATA-DIR --etcd-snapshot FILE', and then 'etcdutl snapshot restore FILE'.

Examples:
  almadia migrate --from etcd-0:2379,etcd-1:2379 --endpoints almadia:2379
  almadia migrate --from etcd-0:2379,etcd-1:2379 --endpoints almadia:2379 --verify
  almadia migrate --from etcd-0:2379,etcd-1:2379 --endpoints almadia:2379 --cut-over
  almadia migrate --from unix:///run/kine.sock --endpoints almadia:2379 --cut-over";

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
    #[arg(long, value_name = "FILE", value_parser = named_path())]
    pub from_cacert: Option<PathBuf>,
    /// Client certificate for etcd [default: --cert].
    #[arg(long, value_name = "FILE", requires = "from_key", value_parser = named_path())]
    pub from_cert: Option<PathBuf>,
    /// Private key of --from-cert [default: --key].
    #[arg(long, value_name = "FILE", requires = "from_cert", value_parser = named_path())]
    pub from_key: Option<PathBuf>,
    /// Change nothing: compare all keys with etcd's at the last copied revision, and print the lag. Run it beside the
    /// command that copies. Exits with code 1 if a key differs.
    #[arg(long, conflicts_with = "cut_over")]
    pub verify: bool,
}

/// Runs the command.
pub async fn migrate(
    arguments: &MigrateArguments,
    cluster: &Cluster,
    global: &GlobalOptions,
) -> Result<Report, CommandError> {
    let source = source_cluster(arguments, global)?;
    if kine::is_kine(&source).await.map_err(unreachable_source)? {
        return match arguments.verify {
            true => Err(CommandError::usage(
                "--verify needs etcd, because no copy follows kine; each run without --verify compares all of kine's keys",
            )),
            false => kine::run(&source, cluster, arguments.cut_over).await,
        };
    }
    let source = MigrationSource::connect(source, cluster).await?;
    match arguments.verify {
        true => verify::compare_clusters(source, cluster).await,
        false => from_etcd(arguments.cut_over, source, cluster).await,
    }
}

/// Creates an unauthenticated client for `--from`.
fn source_cluster(arguments: &MigrateArguments, global: &GlobalOptions) -> Result<Cluster, CommandError> {
    let mut tls = global.tls.clone();
    tls.cacert = arguments.from_cacert.clone().or(tls.cacert);
    tls.cert = arguments.from_cert.clone().or(tls.cert);
    tls.key = arguments.from_key.clone().or(tls.key);
    Cluster::new(&GlobalOptions::of(arguments.from.clone(), global.timeout, tls))
}
