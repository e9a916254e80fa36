//! Stores one snapshot and deletes the oldest ones: `almadia backup create`.

use std::num::NonZeroUsize;

use almadia_archive::DeleteOutcome;
use almadia_archive::archive::{self, Catalog};
use almadia_archive::cannot_use;
use almadia_archive::encryption::{Recipients, SUFFIX};
use almadia_archive::location::{self, BackupLocation};
use almadia_client::cluster::Cluster;
use almadia_client::error::CommandError;
use almadia_client::output::{Report, size, tell_line};
use almadia_client::snapshot::WriteBehind;
use almadia_client::snapshot::save;
use serde_json::json;

use crate::download::DownloadArguments;

pub(crate) async fn run(
    place: &BackupLocation,
    keep: Option<NonZeroUsize>,
    download: DownloadArguments,
    recipients: &Recipients,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    // First, so that wrong credentials cost no snapshot, and a wrong clock cannot make the new backup the oldest.
    let earlier = place.list().await?;
    if recipients.is_empty() && is_encrypted(place, earlier.keys().next_back()).await {
        tell_line(&format!(
            "almadia: warning: {place} has encrypted backups, but this one is not encrypted; specify --recipient"
        ));
    }
    let name = location::new_name() + if recipients.is_empty() { "" } else { SUFFIX };
    let file = place.stage()?;
    let path = file.path().to_owned();
    let mut out = recipients
        .encrypt(WriteBehind::new(file.as_file()))
        .map_err(cannot_use(&path))?;
    save::stream_for_backup_at(download.max_rate, &mut out, &path, cluster).await?;
    let written = out.finish().and_then(|_| file.as_file().metadata());
    let bytes = written.map_err(cannot_use(&path))?.len();
    place.store(file, &name).await?;
    let expired = keep.map_or(0, |keep| (earlier.len() + 1).saturating_sub(keep.get()));
    let mut deleted = 0_usize;
    for old in earlier.keys().take(expired) {
        let deletion = place.delete(old).await;
        match deletion.map_err(|error| {
            CommandError::failed(format!(
                "backup {name} was stored, but removing old backups failed: {error}"
            ))
        })? {
            DeleteOutcome::Deleted => deleted += 1,
            // Not a failure: a job that is repeated would only store more locked backups.
            DeleteOutcome::Locked(why) => tell_line(&format!(
                "almadia: old backup {place}/{old} is locked and was not deleted; a later run will try again: \
                 {why}"
            )),
        }
    }
    let text = format!(
        "{place}/{name}: {} stored, {deleted} older backup(s) deleted\n",
        size(bytes.cast_signed())
    );
    Ok(Report::new(
        text,
        json!({ "name": name, "bytes": bytes, "deleted": deleted }),
    ))
}

/// Whether the newest backup or the archive's last timeline is encrypted. The job may lack permission to list the archive.
async fn is_encrypted(place: &BackupLocation, newest: Option<&String>) -> bool {
    let catalog = Catalog::load(&place.subfolder(archive::FOLDER))
        .await
        .unwrap_or_default();
    newest.is_some_and(|name| name.ends_with(SUFFIX))
        || catalog.timelines().last().is_some_and(|last| last.is_encrypted)
}
