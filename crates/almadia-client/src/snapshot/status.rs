//! Checks a snapshot file and shows its content: `almadia snapshot status`.
//!
//! It unpacks every byte of the file into a temporary directory, as a restore would, and removes it again.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use almadia_disk::{Disk, RealDisk};
use almadia_store::disk::Options;
use serde_json::json;

use super::file::SnapshotFile;
use crate::error::CommandError;
use crate::output::{Report, size, table};

/// The arguments of `almadia snapshot status`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Checks the SHA-256 and unpacks everything into a temporary directory (TMPDIR), so it takes room there and about as long as
a restore. The hash is the one that `almadia hashkv` showed at that revision, or shows after a restore.

Examples:
  almadia snapshot status backup.db
  almadia snapshot status backup.db -o json")]
pub struct StatusArguments {
    /// The file.
    pub file: PathBuf,
}

/// Runs the command.
pub fn run(arguments: &StatusArguments) -> Result<Report, CommandError> {
    let file = SnapshotFile::open(&arguments.file, true)?;
    let (bytes, digest, format) = (file.bytes, file.digest.clone(), file.format());
    let scratch = tempfile::Builder::new()
        .prefix("almadia-snapshot-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    let scratch = scratch
        .map_err(|error| CommandError::failed(format!("cannot make a temporary directory: {error}")))?;
    let cannot =
        |why: &dyn std::fmt::Display| CommandError::failed(format!("{}: {why}", arguments.file.display()));
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(scratch.path()).map_err(|error| cannot(&error))?);
    let options = Options {
        reserve_bytes_max: 0,
        ..Options::default()
    };
    let mut store = file
        .unpack(&disk, options, None)
        .map_err(|error| cannot(&error))?;
    let view = store.publish();
    let hash = view
        .hash_at(view.revision())
        .map_err(|error| cannot(&error))?
        .folded();
    let (revision, compacted, keys) = (view.revision().get(), view.compacted().get(), view.sizes().keys);
    let row = vec![
        format!("{hash:x}"),
        revision.to_string(),
        compacted.to_string(),
        keys.to_string(),
        view.leases().len().to_string(),
        size(bytes.cast_signed()),
        format.to_owned(),
        view.auth().users().count().to_string(),
    ];
    let text = table(
        &[
            "HASH",
            "REVISION",
            "COMPACTED",
            "KEYS",
            "LEASES",
            "SIZE",
            "FORMAT",
            "USERS",
        ],
        &[row],
    );
    let json = json!({
        "file": arguments.file.display().to_string(),
        "hash": hash,
        "revision": revision,
        "compact_revision": compacted,
        "keys": keys,
        "leases": view.leases().len(),
        "bytes": bytes,
        "sha256": digest,
        "format": format,
        "users": view.auth().users().count(),
        "roles": view.auth().roles().count(),
        "auth_enabled": view.auth().is_enabled(),
        "alarms": view.alarms().raised().count(),
    });
    Ok(Report::new(text, json))
}
