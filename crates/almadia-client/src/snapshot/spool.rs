//! Downloads a snapshot in etcd's format into an unnamed temporary file.

use std::fs::File;
use std::time::{Duration, Instant};

use almadia_snapshot::etcd::EtcdSnapshot;
use almadia_store::disk::ForeignState;

use super::WriteBehind;
use super::save::{Format, download};
use crate::cluster::Cluster;
use crate::error::CommandError;
use crate::output::tell_line;

const DOWNLOADS_MAX: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Downloads and opens a snapshot. The file is removed even if the process crashes.
pub(crate) async fn spool(cluster: &Cluster) -> Result<(EtcdSnapshot<File>, ForeignState), CommandError> {
    let (directory, mut count) = (std::env::temp_dir(), 1);
    let file = loop {
        let (file, started_at) = (tempfile::tempfile().map_err(cannot_spool)?, Instant::now());
        match download(&mut WriteBehind::new(&file), &directory, Format::Etcd, cluster).await {
            Err(CommandError::Failed(reason)) if count < DOWNLOADS_MAX => {
                tell_line(&format!("almadia: {reason}"))
            }
            outcome => break outcome.map(|_| file)?,
        }
        drop(file);
        count += 1;
        // The member gets at least as long to recover as it has been sending.
        tokio::time::sleep(started_at.elapsed() + RETRY_PAUSE).await;
    };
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
