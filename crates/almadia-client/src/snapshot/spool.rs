//! Downloads a snapshot in etcd's format into an unnamed temporary file.

use std::fs::File;

use almadia_snapshot::etcd::EtcdSnapshot;
use almadia_store::disk::ForeignState;

use super::WriteBehind;
use super::save::{Format, download};
use crate::cluster::Cluster;
use crate::error::CommandError;

/// Downloads and opens a snapshot. The file is removed even if the process crashes.
pub(crate) async fn spool(cluster: &Cluster) -> Result<(EtcdSnapshot<File>, ForeignState), CommandError> {
    let file = tempfile::tempfile().map_err(cannot_spool)?;
    download(
        &mut WriteBehind::new(&file),
        &std::env::temp_dir(),
        Format::Etcd,
        cluster,
    )
    .await?;
    let opened = tokio::task::spawn_blocking(|| EtcdSnapshot::open(file)).await;
    opened.map_err(CommandError::failed)?.map_err(unreadable)
}

pub(crate) fn cannot_spool(error: impl std::fmt::Display) -> CommandError {
    CommandError::failed(format!(
        "cannot use a temporary file in {} (set TMPDIR for another directory): {error}",
        std::env::temp_dir().display()
    ))
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> CommandError {
    CommandError::failed(format!("cannot read the snapshot received from etcd: {error}"))
}
