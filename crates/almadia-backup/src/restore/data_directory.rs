//! Exports the data directories of stopped members as an etcd snapshot.
//!
//! Recovery writes to the WAL and the store, so it runs on a copy. The result is then restored like any backup.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use almadia_archive::archive::Archive;
use almadia_archive::cannot_use;
use almadia_archive::location::BackupLocation;
use almadia_client::error::CommandError;
use almadia_client::internal::named_path;
use almadia_client::output::{Report, tell_line};
use almadia_client::snapshot::restore::{self, RestoreArguments};
use almadia_data_dir::internal::copied_bytes;
use almadia_disk::RealDisk;
use almadia_identity::{IDENT_FILE, Identity};
use almadia_snapshot::internal::{GuardedDisk, check_space};
use almadia_store::PagingBudget;
use almadia_store::disk::{self, ArchiveSource, Options};
use serde_json::Value;

use super::etcd_file::VALUES_BYTES_MAX;
use super::majority::{MemberLog, elect};
use super::wal_replay::{RecoveredStore, RecoveryError};
use super::{BackupRestoreArguments, restore_whole};

#[derive(Debug, clap::Args)]
pub(super) struct DataDirectoryArguments {
    /// When exporting a data directory, those of other stopped members. With a majority of the voters, the export has
    /// every acknowledged write.
    #[arg(value_name = "DIR", requires = "etcd_snapshot", value_parser = named_path())]
    other_directories: Vec<PathBuf>,
    /// When exporting a data directory, the location of its separate WAL directory. For several data directories, give
    /// one for each, in the same order [default: its last --wal-dir].
    #[arg(long, value_name = "DIR", requires = "etcd_snapshot", value_parser = named_path())]
    from_wal_dir: Vec<PathBuf>,
    /// When exporting a data directory, also apply the WAL entries that the member does not know to be committed, as
    /// --force-new-cluster does.
    #[arg(long, requires = "etcd_snapshot")]
    include_unconfirmed: bool,
}

/// The directories of one stopped member.
struct StoppedMember<'a> {
    directory: &'a Path,
    wal_dir: Option<&'a Path>,
}

/// Returns whether the source is a data directory. One that also holds backups remains a backup location.
pub(super) async fn is_source(
    place: &BackupLocation,
    arguments: &BackupRestoreArguments,
) -> Result<bool, CommandError> {
    let (source, flags) = (&arguments.snapshot.file, &arguments.directory);
    if !flags.other_directories.is_empty() {
        return Ok(true);
    }
    if source.join(IDENT_FILE).is_file() {
        if place.list().await?.is_empty() && Archive::find(place, &arguments.identity).await?.is_none() {
            return Ok(true);
        }
        tell_line(
            "almadia: warning: using the backups in this data directory; to export the member's own data, move them elsewhere",
        );
    }
    if flags.include_unconfirmed || !flags.from_wal_dir.is_empty() {
        return Err(CommandError::usage(format!(
            "--include-unconfirmed and --from-wal-dir apply only to a member's data directory, not to {}",
            source.display()
        )));
    }
    Ok(false)
}

/// Writes the snapshot to the absolute path `file`.
pub(super) async fn export(arguments: &BackupRestoreArguments, file: &Path) -> Result<Report, CommandError> {
    let members = members(arguments)?;
    members
        .iter()
        .try_for_each(|member| check(arguments, member.directory, file))?;
    let restore = async |staged: RestoreArguments, scratch: &Path| {
        let is_alone = members.len() == 1;
        let member = if is_alone {
            &members[0]
        } else {
            most_up_to_date(&members, scratch)?
        };
        let includes_unconfirmed = !is_alone || arguments.directory.include_unconfirmed;
        member.recover(scratch, includes_unconfirmed, |_, recovered| {
            if is_alone && recovered.may_be_stale {
                tell_line("almadia: warning: this member's peer may have taken over and accepted later writes; specify the \
                     data directories of both");
            } else if is_alone && recovered.membership.voters.iter().any(|voters| voters.ids.len() > 1) {
                tell_line("almadia: warning: other members may have later acknowledged writes; to export them all, \
                    specify the data directories of a majority");
            }
            restore_store(recovered, &staged)
        })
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

fn members(arguments: &BackupRestoreArguments) -> Result<Vec<StoppedMember<'_>>, CommandError> {
    let (others, given) = (
        &arguments.directory.other_directories,
        &arguments.directory.from_wal_dir,
    );
    let wal_dirs = match given.len() {
        // As for any flag, the last one counts.
        count if others.is_empty() => &given[count.saturating_sub(1)..],
        count if count == 0 || count == others.len() + 1 => given,
        _ => {
            return Err(CommandError::usage(
                "specify --from-wal-dir once for each data directory, in the same order",
            ));
        }
    };
    let directories = [&arguments.snapshot.file].into_iter().chain(others).enumerate();
    Ok(directories
        .map(|(at, directory)| StoppedMember {
            directory,
            wal_dir: wal_dirs.get(at).map(PathBuf::as_path),
        })
        .collect())
}

fn most_up_to_date<'a>(
    members: &'a [StoppedMember<'a>],
    scratch: &Path,
) -> Result<&'a StoppedMember<'a>, CommandError> {
    let mut logs = Vec::new();
    for member in members {
        logs.push(member.recover(scratch, true, |identity, recovered| {
            Ok(MemberLog {
                directory: member.directory,
                cluster: identity.cluster,
                member: identity.member,
                last: recovered.last,
                membership: recovered.membership,
            })
        })?);
    }
    let chosen = &members[elect(&logs).map_err(CommandError::failed)?];
    tell_line(&format!(
        "almadia: exporting {}, which has the newest log of this majority",
        chosen.directory.display()
    ));
    Ok(chosen)
}

fn check(arguments: &BackupRestoreArguments, source: &Path, file: &Path) -> Result<(), CommandError> {
    if !source.join(IDENT_FILE).try_exists().map_err(cannot_use(source))? {
        return Err(CommandError::failed(format!(
            "{} is not a member's data directory",
            source.display()
        )));
    }
    let point = &arguments.point;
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

impl StoppedMember<'_> {
    /// Recovers a copy in `scratch`, which exists only while `work` runs.
    fn recover<T>(
        &self,
        scratch: &Path,
        includes_unconfirmed: bool,
        work: impl FnOnce(Identity, RecoveredStore) -> Result<T, RecoveryError>,
    ) -> Result<T, CommandError> {
        let copy = scratch.join("copy");
        check_space(scratch, copied_bytes(self.directory, self.wal_dir)).map_err(cannot_use(scratch))?;
        almadia_data_dir::copy_stopped(self.directory, self.wal_dir, &copy).map_err(CommandError::failed)?;
        almadia_snapshot::raise_open_files_limit();
        let recover = || {
            let identity = Identity::read(&std::fs::read(copy.join(IDENT_FILE))?)?;
            let disk = GuardedDisk::wrap(Arc::new(RealDisk::open(&copy)?), &copy);
            let recovered = RecoveredStore::open(disk, identity.member, includes_unconfirmed)?;
            work(identity, recovered)
        };
        let result = recover().map_err(|error| {
            CommandError::failed(format!("cannot export {}: {error}", self.directory.display()))
        })?;
        std::fs::remove_dir_all(&copy).map_err(cannot_use(&copy))?;
        Ok(result)
    }
}

/// Returns the JSON of `snapshot restore`, and the number of commands that are left out.
fn restore_store(
    mut recovered: RecoveredStore,
    staged: &RestoreArguments,
) -> Result<(Value, u64), RecoveryError> {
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
