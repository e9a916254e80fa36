//! Streams a member's snapshot to a file: `almadia snapshot save`.
//!
//! The data is written to FILE.part, which is renamed once it is complete, matches the member's SHA-256 checksum and is
//! synced. The content is not parsed.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use almadia_proto::etcdserverpb::SnapshotRequest;
use almadia_snapshot::etcd::is_bbolt;
use almadia_snapshot::internal::{SpaceGuard, check_space};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use serde_json::json;
use tonic::Request;

use super::rate_limit::{MaxRate, RateLimiter};
use super::transfer::SnapshotTransfer;
use crate::cluster::{Cluster, patient_request};
use crate::dialect::is_called_etcdctl;
use crate::error::CommandError;
use crate::etcdctl::PrintableResponse;
use crate::file_argument::write_snapshot;
use crate::interrupt::Interrupt;
use crate::output::{Report, size, tell, tell_line};
use crate::progress::ProgressReporter;

pub use crate::released::snapshot_save::{download_for_backup, stream_for_backup};

/// Length of the trailing SHA-256 checksum.
const DIGEST_BYTES: usize = 32;

/// The arguments of `almadia snapshot save`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Saves the data of the first member that responds, at a single revision. The member keeps serving meanwhile. The
snapshot is written to FILE.part, and replaces FILE only after its SHA-256 has been verified. --timeout applies to
each chunk, not to the whole transfer. A member without a quorum still sends a snapshot, with a warning that
acknowledged writes may be missing.

Examples:
  almadia snapshot save backup.db
  almadia snapshot save for-etcd.db --format etcd
  almadia snapshot save /backup/$(date +%F).db --endpoints almadia-1.almadia-peers:2379")]
pub struct SaveArguments {
    /// Path of the snapshot file to write, or - for standard output.
    pub file: PathBuf,
    /// Snapshot format. An etcd server supports only its own [default: almadia, or etcd when run as etcdctl].
    #[arg(long, value_enum, ignore_case = true)]
    pub format: Option<Format>,
}

/// The format of a snapshot. `almadia snapshot restore` takes both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Almadia's compressed format, which is faster to save and restore.
    Almadia,
    /// etcd's format, which etcdutl 3.5 and later can restore.
    Etcd,
}

/// Runs the command.
pub async fn run(arguments: &SaveArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let save = |file| async { save(&SaveArguments { file, ..*arguments }, cluster).await };
    write_snapshot(&arguments.file, save).await
}

async fn save(arguments: &SaveArguments, cluster: &Cluster) -> Result<Report, CommandError> {
    let part = part_of(&arguments.file)?;
    let mut interrupt = Interrupt::new()?;
    let outcome = tokio::select! {
        outcome = receive(&part, arguments.format, cluster) => outcome,
        _ = interrupt.wait() => Err(CommandError::failed("interrupted; no snapshot was saved")),
    };
    let saved = match outcome.and_then(|saved| rename(&part, &arguments.file).map(|()| saved)) {
        Ok(saved) => saved,
        Err(error) => {
            // The file may not exist; only the first error matters.
            let _ = std::fs::remove_file(&part);
            return Err(error);
        }
    };
    let file = arguments.file.display().to_string();
    let complete = if saved.warning.is_none() {
        "complete and "
    } else {
        ""
    };
    Ok(Report::new(
        format!(
            "{file}: {}, {complete}verified (SHA-256 {})\n",
            size(saved.bytes.cast_signed()),
            saved.digest
        ),
        json!({ "file": file, "bytes": saved.bytes, "sha256": saved.digest, "version": saved.version, "warning": saved.warning }),
    )
    .answering(PrintableResponse::Text(format!(
        "Snapshot saved at {file}\nServer version {}\n",
        saved.version
    ))))
}

pub(crate) struct SavedSnapshot {
    is_etcd: bool,
    pub(crate) bytes: u64,
    digest: String,
    version: String,
    /// A warning that the snapshot may lack acknowledged writes.
    warning: Option<String>,
}

fn part_of(file: &Path) -> Result<PathBuf, CommandError> {
    let Some(name) = file.file_name() else {
        return Err(CommandError::usage(format!(
            "'{}' is not a valid file name",
            file.display()
        )));
    };
    let mut name = OsString::from(name);
    name.push(".part");
    Ok(file.with_file_name(name))
}

/// Creates a file that only its owner can read: a backup holds all keys, and the secret that signs tokens.
fn create(part: &Path) -> std::io::Result<File> {
    match std::fs::remove_file(part) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(part)
}

fn cannot_write(path: &Path) -> impl Fn(std::io::Error) -> CommandError {
    move |error| CommandError::failed(format!("cannot write {}: {error}", path.display()))
}

async fn receive(
    part: &Path,
    format: Option<Format>,
    cluster: &Cluster,
) -> Result<SavedSnapshot, CommandError> {
    let file = create(part).map_err(cannot_write(part))?;
    let usual = if is_called_etcdctl() {
        Format::Etcd
    } else {
        Format::Almadia
    };
    let saved = download(
        &mut super::WriteBehind::new(&file),
        part,
        format.unwrap_or(usual),
        cluster,
    )
    .await?;
    if format.is_some_and(|format| saved.is_etcd != (format == Format::Etcd)) {
        return Err(CommandError::failed(
            "the member does not support the requested --format: it is etcd or an older Almadia release; no \
             snapshot was saved",
        ));
    }
    file.sync_all().map_err(cannot_write(part))?;
    Ok(saved)
}

/// Writes a member's snapshot to `file`, and checks its SHA-256. `path` is used in error messages.
pub(crate) async fn download(
    file: &mut (dyn Write + Send),
    path: &Path,
    format: Format,
    cluster: &Cluster,
) -> Result<SavedSnapshot, CommandError> {
    // A member sends etcd's format to a request without Almadia's metadata.
    let request: fn() -> _ = match format {
        Format::Almadia => || patient_request(SnapshotRequest {}),
        Format::Etcd => || Request::new(SnapshotRequest {}),
    };
    download_by(request, file, path, cluster, None).await
}

/// Streams a backup snapshot to a writer, limited to `max_rate` unless it is etcd's. Returns true if the member
/// confirmed that it has all acknowledged writes. The member records a backup only after `ReportBackup`.
pub async fn stream_for_backup_at(
    max_rate: Option<MaxRate>,
    out: &mut (dyn Write + Send),
    path: &Path,
    cluster: &Cluster,
) -> Result<bool, CommandError> {
    let saved = download_by(backup_request, out, path, cluster, max_rate).await?;
    Ok(saved.warning.is_none())
}

pub(crate) fn backup_request() -> Request<SnapshotRequest> {
    let mut request = patient_request(SnapshotRequest {});
    request.metadata_mut().insert(almadia_proto::BACKUP_JOB, 1.into());
    request
}

pub(crate) async fn download_by(
    request: fn() -> Request<SnapshotRequest>,
    file: &mut (dyn Write + Send),
    path: &Path,
    cluster: &Cluster,
    max_rate: Option<MaxRate>,
) -> Result<SavedSnapshot, CommandError> {
    let mut transfer = SnapshotTransfer::open(request, cluster).await?;
    if let Some(warning) = &transfer.warning {
        tell(format!("warning: {warning}"));
    }
    let mut received = DownloadState::new();
    let mut limiter = RateLimiter::new(max_rate);
    let mut progress = ProgressReporter::new();
    let (mut version, mut is_etcd) = (String::new(), false);
    // `path` names no file if the writer is a pipe or a buffer.
    let mut space = (path.is_file() || path.is_dir()).then(|| SpaceGuard::new((), path));
    while let Some(piece) = transfer.next().await? {
        is_etcd |= received.bytes == 0 && is_bbolt(&piece.blob);
        if received.bytes == 0 && is_etcd && max_rate.is_some() {
            tell_line("almadia: --max-rate does not apply to etcd, which a slowly read snapshot can stall");
            limiter = RateLimiter::new(None);
        }
        if let Some(space) = &mut space {
            if received.bytes == 0 {
                check_space(path, piece.remaining_bytes).map_err(cannot_write(path))?;
            }
            space.admit(piece.blob.len() as u64).map_err(cannot_write(path))?;
        }
        received.take(&piece.blob);
        file.write_all(&piece.blob).map_err(cannot_write(path))?;
        let (done, total) = (
            received.bytes,
            received.bytes.saturating_add(piece.remaining_bytes),
        );
        progress.show_share(done, total, || {
            format!(
                "{} of {} saved",
                size(done.cast_signed()),
                size(total.cast_signed())
            )
        });
        limiter.consume(piece.blob.len()).await;
        version = piece.version;
    }
    let digest = received.check()?;
    Ok(SavedSnapshot {
        is_etcd,
        bytes: received.bytes,
        digest,
        version,
        warning: transfer.warning,
    })
}

/// Renames the file and syncs its directory, so that the name survives a crash.
fn rename(part: &Path, file: &Path) -> Result<(), CommandError> {
    let cannot = &cannot_write(file);
    std::fs::rename(part, file).map_err(cannot)?;
    let directory = file
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(cannot)
}

/// The state of a download. The trailing bytes are not hashed until more arrive, because they may be the checksum.
struct DownloadState {
    sum: Context,
    bytes: u64,
    held_back: Vec<u8>,
}

impl DownloadState {
    fn new() -> Self {
        Self {
            sum: Context::new(&SHA256),
            bytes: 0,
            held_back: Vec::new(),
        }
    }

    fn take(&mut self, piece: &Bytes) {
        self.bytes += piece.len() as u64;
        self.held_back.extend_from_slice(piece);
        let sure = self.held_back.len().saturating_sub(DIGEST_BYTES);
        self.sum.update(&self.held_back[..sure]);
        self.held_back.drain(..sure);
    }

    /// The checksum in hexadecimal, if it matches the data.
    fn check(&self) -> Result<String, CommandError> {
        let hexadecimal = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let sum = self.sum.clone().finish();
        if self.bytes <= DIGEST_BYTES as u64 || *sum.as_ref() != self.held_back[..] {
            return Err(CommandError::failed(format!(
                "the received snapshot is corrupt: its SHA-256 does not match after {} bytes; no snapshot was \
                 saved, so try again",
                self.bytes
            )));
        }
        Ok(hexadecimal(sum.as_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::digest::digest;

    fn check(pieces: &[&[u8]]) -> Result<String, CommandError> {
        let mut received = DownloadState::new();
        for piece in pieces {
            received.take(&Bytes::copy_from_slice(piece));
        }
        received.check()
    }

    /// Only complete, unmodified data passes, regardless of chunking.
    #[test]
    fn checksum_is_verified() {
        let content = vec![7; 1000];
        let sum = digest(&SHA256, &content);
        let sum = sum.as_ref();
        let whole = [&content[..], sum].concat();
        assert!(check(&[&whole]).is_ok());
        assert!(check(&[&content, sum]).is_ok());
        for cut in [1, 500, 990, 1000, 1010, 1031] {
            assert!(check(&[&whole[..cut], &whole[cut..]]).is_ok(), "{cut}");
            assert!(check(&[&whole[..cut]]).is_err(), "{cut}");
        }
        assert!(check(&[&content[1..], sum]).is_err());
        assert!(check(&[]).is_err());
        // A checksum without data is no snapshot.
        assert!(check(&[digest(&SHA256, &[]).as_ref()]).is_err());
    }

    /// The permissions are restricted even if an interrupted download left a file behind.
    #[test]
    fn snapshot_file_is_readable_only_by_owner() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let part = directory.path().join("a.part");
        std::fs::write(&part, "left over, for all to read").unwrap();
        let file = create(&part).unwrap();
        let metadata = file.metadata().unwrap();
        assert_eq!(
            (metadata.permissions().mode() & 0o777, metadata.len()),
            (0o600, 0)
        );
    }

    #[test]
    fn partial_file_is_next_to_destination() {
        let part = |file: &str| part_of(Path::new(file)).ok();
        assert_eq!(part("a/b.db"), Some(PathBuf::from("a/b.db.part")));
        assert_eq!(part("/"), None);
    }
}
