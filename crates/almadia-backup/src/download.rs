//! Defines the snapshot download flags.

use almadia_client::snapshot::MaxRate;

#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct DownloadArguments {
    /// Maximum bytes per second at which a snapshot is read from a member, such as 20MiB. etcd is always read at full
    /// speed [default: no limit].
    #[arg(long, value_name = "SIZE")]
    pub(crate) max_rate: Option<MaxRate>,
}
