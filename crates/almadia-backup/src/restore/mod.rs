//! Atomically restores a backup or a point of an archive.
//!
//! In a self-managed cluster only the first member restores, as a single-member cluster, and the others join it.
//! Restored IDs derive from the backup, so a member that restored again after losing its disk would vote under its old
//! ID without its log.

mod data_directory;
mod destination;
mod etcd_file;
mod majority;
mod report;
mod scratch;
mod wal_replay;

use std::fs;

use std::path::{Path, PathBuf};
use std::time::Duration;

use almadia_archive::archive::{self, Archive, RestorePoint, RestoreTarget, TimelineFilter};
use almadia_archive::cannot_use;
use almadia_archive::encryption::IdentityArguments;
use almadia_archive::location::{self, BackupLocation};
use almadia_archive::point::PointArguments;
use almadia_client::error::CommandError;
use almadia_client::internal::write_snapshot;
use almadia_client::output::{Report, tell};
use almadia_client::snapshot::restore::{self, RestoreArguments};
use almadia_identity::MEMBERS_MAX;
use almadia_identity::Phase;
use almadia_identity::{IDENT_FILE, Identity};
use futures_util::future::join_all;
use scratch::ScratchDirectory;
use serde_json::{Value, json};

const ANSWER_MAX: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The flags that describe a restored member, which a snapshot file does not have.
const MEMBER_FLAGS: [&str; 7] = [
    "data_dir",
    "name",
    "group",
    "initial_cluster",
    "initial_cluster_token",
    "initial_advertise_peer_urls",
    "metrics_pattern",
];

#[derive(Debug, clap::Args)]
pub(crate) struct BackupRestoreArguments {
    #[command(flatten)]
    snapshot: RestoreArguments,
    #[command(flatten)]
    point: PointArguments,
    #[command(flatten)]
    identity: IdentityArguments,
    /// Write a new snapshot file for `etcdutl snapshot restore` instead of a data directory. The source may then also be
    /// the data directory of a stopped member, which is not changed. Use - for standard output.
    #[arg(long, value_name = "FILE", conflicts_with_all = MEMBER_FLAGS)]
    etcd_snapshot: Option<PathBuf>,
    #[command(flatten)]
    directory: data_directory::DataDirectoryArguments,
    /// For an init container: the members' metrics URL, with %d in place of the ordinal. Only the member with
    /// ordinal 0 restores, and only if no member has data.
    #[arg(long, value_name = "URL", requires = "cluster_size")]
    metrics_pattern: Option<String>,
    /// With --metrics-pattern, the number of members that must respond before the restore starts.
    #[arg(long, value_name = "COUNT", requires = "metrics_pattern", value_parser = clap::value_parser!(u32).range(1..=i64::from(MEMBERS_MAX)))]
    cluster_size: Option<u32>,
}

pub(crate) async fn run(
    arguments: &BackupRestoreArguments,
    retry_for: Duration,
) -> Result<Report, CommandError> {
    let snapshot = &arguments.snapshot;
    if let Some(file) = &arguments.etcd_snapshot {
        return write_snapshot(file, |file| export(arguments, file, retry_for)).await;
    }
    let directory = snapshot.directory();
    let directory = std::path::absolute(&directory).map_err(cannot_use(&directory))?;
    let has_data = directory.exists()
        && fs::read_dir(&directory)
            .map_err(cannot_use(&directory))?
            .next()
            .is_some();
    let skip = |reason: &str| {
        Ok(Report::new(
            format!("not restored: {reason}\n"),
            json!({ "skipped": reason }),
        ))
    };
    match arguments.metrics_pattern.as_deref().zip(arguments.cluster_size) {
        None if has_data => {
            // A new volume may have `lost+found`, and emptying a mount point would not help.
            destination::resolve(&directory)?;
            Err(CommandError::failed(format!(
                "{} is not empty: specify a new or empty --data-dir",
                directory.display()
            )))
        }
        Some(_) if has_data => skip("this member already has data"),
        Some(_) if !snapshot.name.ends_with("-0") => {
            skip("this member will receive its data from the leader")
        }
        Some((pattern, size)) if has_cluster(pattern, size).await? => {
            skip("the cluster already exists, and this member will join it")
        }
        _ => {
            let directory = destination::resolve(&directory)?;
            restore_place(
                &BackupLocation::open(&snapshot.file, retry_for)?,
                arguments,
                &directory,
            )
            .await
        }
    }
}

async fn export(
    arguments: &BackupRestoreArguments,
    file: PathBuf,
    retry_for: Duration,
) -> Result<Report, CommandError> {
    let file = std::path::absolute(&file).map_err(cannot_use(&file))?;
    if file.symlink_metadata().is_ok() {
        return Err(CommandError::failed(format!(
            "{} exists: specify a new file for --etcd-snapshot",
            file.display()
        )));
    }
    let place = BackupLocation::open(&arguments.snapshot.file, retry_for)?;
    restore_place(&place, arguments, &file).await
}

/// Restores to `path`: the data directory, or the file of `--etcd-snapshot`.
async fn restore_place(
    place: &BackupLocation,
    arguments: &BackupRestoreArguments,
    path: &Path,
) -> Result<Report, CommandError> {
    if data_directory::is_source(place, arguments).await? {
        return data_directory::export(arguments, path).await;
    }
    let scope = TimelineFilter {
        timeline: arguments.point.timeline,
        cluster_id: None,
    };
    if let Some((archive, mut point)) = choose_point(place, arguments, scope).await? {
        loop {
            match restore_point(&archive, point, arguments, path).await {
                Err(error) => point = archive.substitute(point, scope).await.ok_or(error)?,
                restored => return restored,
            }
        }
    }
    let identities = arguments.identity.load()?;
    let restore = async |mut staged: RestoreArguments, scratch: &Path| {
        staged.file = identities.decrypt_file(place.fetch(scratch).await?, scratch)?;
        Ok((restore::run(&staged)?.json, ()))
    };
    Ok(restore_whole(arguments, path, restore).await?.0)
}

/// Selects the archive point to restore. Returns `None` if none was requested and a standalone backup is the newest.
async fn choose_point(
    place: &BackupLocation,
    arguments: &BackupRestoreArguments,
    scope: TimelineFilter,
) -> Result<Option<(Archive, RestorePoint)>, CommandError> {
    let archive = Archive::find(place, &arguments.identity).await?;
    let target = match (arguments.point.target(), &archive) {
        (Ok(target), _) => target.map_or(RestoreTarget::Newest, RestoreTarget::from),
        (Err(bad), None) => return Err(bad.into_error(None)),
        (Err(bad), Some(archive)) => {
            let guess = RestoreTarget::from(bad.guess);
            let exact = archive.resolve(guess, scope).await.ok();
            let nearest = exact.or_else(|| archive.catalog().nearest(guess, scope));
            return Err(bad.into_error(nearest.map(|point| point.to_string())));
        }
    };
    if target == RestoreTarget::Newest && scope.timeline.is_none() {
        let end = archive
            .as_ref()
            .and_then(|archive| archive.catalog().nearest(target, scope));
        let backup_ms = place
            .list()
            .await?
            .keys()
            .next_back()
            .and_then(|name| location::time_ms(name));
        if archive.is_none() || backup_ms > end.map(|end| end.time_ms.cast_signed()) {
            return Ok(None);
        }
    }
    let archive = archive.ok_or_else(|| archive::absent(place))?;
    let point = archive.resolve(target, scope).await?;
    Ok(Some((archive, point)))
}

async fn restore_point(
    archive: &Archive,
    point: RestorePoint,
    arguments: &BackupRestoreArguments,
    path: &Path,
) -> Result<Report, CommandError> {
    let restore =
        async |staged: RestoreArguments, scratch: &Path| archive.restore(point, &staged, scratch).await;
    let (mut report, restored) = restore_whole(arguments, path, restore).await?;
    report::add_point(
        &mut report,
        archive,
        point,
        &restored,
        arguments.snapshot.bump_revision,
    )
    .await;
    Ok(report)
}

/// Restores atomically. The `restore` callback receives arguments that point to a temporary data directory, and a
/// scratch directory. It returns the `snapshot restore` JSON and a value that is passed through to the caller.
async fn restore_whole<T>(
    arguments: &BackupRestoreArguments,
    path: &Path,
    restore: impl AsyncFnOnce(RestoreArguments, &Path) -> Result<(Value, T), CommandError>,
) -> Result<(Report, T), CommandError> {
    let scratch_directory =
        ScratchDirectory::create(path).map_err(cannot_use(path.parent().unwrap_or(path)))?;
    let scratch = scratch_directory.path();
    let cannot = cannot_use(&scratch);
    let outcome = async {
        let data_dir = scratch.join(".data");
        let staged = RestoreArguments {
            data_dir: data_dir.clone(),
            ..arguments.snapshot.clone()
        };
        let (json, result) = restore(staged, &scratch).await?;
        if arguments.etcd_snapshot.is_some() {
            return Ok((etcd_file::write(&data_dir, &scratch, path)?, result));
        }
        let identity = fs::read(data_dir.join(IDENT_FILE)).map_err(&cannot)?;
        let identity = Identity::read(&identity).map_err(CommandError::failed)?;
        destination::replace(&data_dir, path)?;
        Ok((
            report::of_cluster(json, &identity, &path.to_string_lossy()),
            result,
        ))
    }
    .await;
    scratch_directory.remove().map_err(cannot)?;
    outcome
}

/// Waits until another member belongs to a cluster, or all are waiting to bootstrap. An unresponsive member may have
/// data.
///
/// The cluster may have been scaled beyond `size`, so all ordinals are probed. Only beyond `size` does an unresponsive
/// member count as absent.
async fn has_cluster(pattern: &str, size: u32) -> Result<bool, CommandError> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(ANSWER_MAX)
        .build()
        .map_err(CommandError::failed)?;
    let mut urls: Vec<String> = (1..MEMBERS_MAX)
        .map(|ordinal| pattern.replace("%d", &ordinal.to_string()))
        .collect();
    urls.dedup();
    let mut awaited = None;
    loop {
        let phases = join_all(urls.iter().map(|url| phase(&client, url))).await;
        if phases
            .iter()
            .any(|phase| matches!(phase, Some(Phase::Member | Phase::Learner)))
        {
            return Ok(true);
        }
        let may_have_data = |(ordinal, phase): (u32, Option<Phase>)| match phase {
            Some(Phase::Founding) => false,
            None | Some(Phase::Admission | Phase::Removed) => ordinal < size,
            Some(_) => true,
        };
        let Some(unknown) = (1..MEMBERS_MAX).zip(phases).position(may_have_data) else {
            return Ok(false);
        };
        if awaited.replace(unknown) != Some(unknown) {
            tell(format!(
                "almadia: waiting for the member at {} to report whether it has data",
                urls[unknown]
            ));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

async fn phase(client: &reqwest::Client, url: &str) -> Option<Phase> {
    let metrics = client
        .get(format!("{url}/metrics"))
        .send()
        .await
        .ok()?
        .text()
        .await
        .ok()?;
    Phase::ALL
        .into_iter()
        .find(|phase| metrics.contains(&format!("{}{{state=\"{}\"}} 1", Phase::METRIC, phase.name())))
}
