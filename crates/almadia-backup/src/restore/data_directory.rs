//! Exports the data directory of a stopped member as an etcd snapshot.
//!
//! Recovery writes to the WAL and the store, so it runs on a copy. The result is then restored like any backup.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use almadia_archive::archive::Archive;
use almadia_archive::cannot_use;
use almadia_archive::location::BackupLocation;
use almadia_client::error::CommandError;
use almadia_client::output::{Report, tell_line};
use almadia_client::snapshot::restore::{self, RestoreArguments};
use almadia_disk::RealDisk;
use almadia_identity::{IDENT_FILE, Identity};
use almadia_store::PagingBudget;
use almadia_store::disk::{self, ArchiveSource, Options};
use serde_json::Value;

use super::etcd_file::VALUES_BYTES_MAX;
use super::wal_replay::{RecoveredStore, RecoveryError};
use super::{BackupRestoreArguments, restore_whole};

#[derive(Debug, clap::Args)]
pub(super) struct DataDirectoryArguments {
    /// When exporting a data directory, the location of its separate WAL directory [default: its last --wal-dir].
    #[arg(long, value_name = "DIR", requires = "etcd_snapshot")]
    from_wal_dir: Option<PathBuf>,
    /// When exporting a data directory, also apply the WAL entries that the member does not know to be committed, as
    /// --force-new-cluster does.
    #[arg(long, requires = "etcd_snapshot")]
    include_unconfirmed: bool,
}

/// Returns whether the source is a data directory. One that also holds backups remains a backup location.
pub(super) async fn is_source(
    place: &BackupLocation,
    arguments: &BackupRestoreArguments,
) -> Result<bool, CommandError> {
    let (source, flags) = (&arguments.snapshot.file, &arguments.directory);
    if source.join(IDENT_FILE).is_file() {
        if place.list().await?.is_empty() && Archive::find(place, &arguments.identity).await?.is_none() {
            return Ok(true);
        }
        tell_line(
            "almadia: warning: using the backups in this data directory; to export the member's own data, move them elsewhere",
        );
    }
    if flags.include_unconfirmed || flags.from_wal_dir.is_some() {
        return Err(CommandError::usage(format!(
            "--include-unconfirmed and --from-wal-dir apply only to a member's data directory, not to {}",
            source.display()
        )));
    }
    Ok(false)
}

/// Writes the snapshot to the absolute path `file`.
pub(super) async fn export(arguments: &BackupRestoreArguments, file: &Path) -> Result<Report, CommandError> {
    check(arguments, file)?;
    let restore = async |staged: RestoreArguments, scratch: &Path| {
        let (copy, flags) = (scratch.join("copy"), &arguments.directory);
        almadia_data_dir::copy_stopped(&staged.file, flags.from_wal_dir.as_deref(), &copy)
            .map_err(CommandError::failed)?;
        let restored = restore_copy(&copy, &staged, flags.include_unconfirmed).map_err(|error| {
            CommandError::failed(format!("cannot export {}: {error}", staged.file.display()))
        })?;
        std::fs::remove_dir_all(&copy).map_err(cannot_use(&copy))?;
        Ok(restored)
    };
    let (mut report, omitted) = restore_whole(arguments, file, restore).await?;
    if omitted > 0 {
        tell_line(&format!(
            "almadia: warning: the last {omitted} command(s) in the WAL are left out, because this member does not know \
             whether they were committed. They may have been acknowledged; to keep them, add --include-unconfirmed"
        ));
    }
    report.json["omitted_unconfirmed"] = omitted.into();
    Ok(report)
}

fn check(arguments: &BackupRestoreArguments, file: &Path) -> Result<(), CommandError> {
    let (source, point) = (&arguments.snapshot.file, &arguments.point);
    let root = source.canonicalize().map_err(cannot_use(source))?;
    let parent = file.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    let problem = if arguments.etcd_snapshot.is_none() {
        "export it with --etcd-snapshot FILE, and then restore that file"
    } else if point.to_time.is_some() || point.to_revision.is_some() || point.timeline.is_some() {
        "--to-time, --to-revision and --timeline need an archive"
    } else if parent.is_some_and(|parent| parent.starts_with(root)) {
        "specify a file outside it for --etcd-snapshot"
    } else {
        return Ok(());
    };
    Err(CommandError::failed(format!(
        "{} is a member's data directory: {problem}",
        source.display()
    )))
}

/// Returns the JSON of `snapshot restore`, and the number of commands that are left out.
fn restore_copy(
    copy: &Path,
    staged: &RestoreArguments,
    includes_unconfirmed: bool,
) -> Result<(Value, u64), RecoveryError> {
    almadia_snapshot::raise_open_files_limit();
    let identity = Identity::read(&std::fs::read(copy.join(IDENT_FILE))?)?;
    let mut recovered = RecoveredStore::open(
        Arc::new(RealDisk::open(copy)?),
        identity.member,
        includes_unconfirmed,
    )?;
    if recovered.may_be_stale {
        tell_line(
            "almadia: warning: this member's peer may have taken over and accepted later writes; export its data directory \
             too, and use the file with the higher revision",
        );
    }
    let view = recovered.store.publish();
    let source = ArchiveSource::new(recovered.files.snapshot(&view)?);
    // The restore builds its own index.
    drop((view, recovered.store));
    let backup =
        disk::Archive::open(BackupReader { source, offset: 0 })?.paged(PagingBudget::eager(VALUES_BYTES_MAX));
    let report = restore::run_with(staged, backup.revision(), "", |disk, beginning| {
        backup.unpack(disk.clone(), Options::default(), Some(beginning), drop)
    })?;
    Ok((report.json, recovered.omitted_count))
}

struct BackupReader {
    source: ArchiveSource,
    offset: u64,
}

impl Read for BackupReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self
            .source
            .read(self.offset, buffer.len())
            .map_err(io::Error::other)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }
}
