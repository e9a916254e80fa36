//! Starts `almadia make-mirror`, with the flags that etcdctl lacks.

use super::{MakeMirrorArguments, MirrorWriter, mirror};
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::global::{GlobalOptions, Output};
use crate::output::Report;
use crate::quota_guard::QuotaGuard;

/// The arguments of `almadia make-mirror`.
#[derive(Clone, Debug, clap::Args)]
pub struct MirrorArguments {
    #[command(flatten)]
    common: MakeMirrorArguments,
    /// Do not stop before a member of the destination reaches its storage quota. etcd then rejects the puts of all
    /// clients.
    #[arg(long)]
    ignore_quota: bool,
}

impl From<MakeMirrorArguments> for MirrorArguments {
    fn from(common: MakeMirrorArguments) -> Self {
        Self {
            common,
            ignore_quota: false,
        }
    }
}

/// Runs the command.
pub async fn make_mirror(
    arguments: &MirrorArguments,
    output: Output,
    cluster: &Cluster,
    global: &GlobalOptions,
) -> Result<Report, CommandError> {
    let mut writer = MirrorWriter::new(&arguments.common, global)?;
    if !arguments.ignore_quota {
        writer.quota = QuotaGuard::open(&writer.cluster).await;
    }
    mirror(&arguments.common, writer, output, cluster).await
}
