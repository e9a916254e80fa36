//! Checks a snapshot file and shows its content: `almadia snapshot status`.
//!
//! It reads every byte of the file, as a restore would, and writes nothing unless the file is compressed.

use std::path::PathBuf;

use almadia_snapshot::SnapshotFile;
use almadia_snapshot::etcd::FileStatus;
use almadia_store::disk::Summary;
use serde_json::json;

use crate::error::CommandError;
use crate::etcdctl::record::{self, Column};
use crate::file_argument::snapshot_path;
use crate::global::Output;
use crate::output::{Report, size, table};

/// The arguments of `almadia snapshot status`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Verifies the SHA-256 and reads every record. No disk space is needed, except that a compressed file is
unpacked in TMPDIR or next to the file. The hash equals the result of 'almadia hashkv' at the snapshot's revision.
With --write-out, the hash of a file in etcd's format is the one that etcdutl reports.

Examples:
  almadia snapshot status backup.db
  almadia snapshot status backup.db -o json")]
pub struct StatusArguments {
    /// Snapshot file, folder of snapshots, or - for standard input.
    pub file: PathBuf,
}

/// Runs the command.
pub fn run(arguments: &StatusArguments) -> Result<Report, CommandError> {
    run_as(arguments, Output::Text)
}

/// Runs the command with the given output format, which may be one of etcdutl's.
pub fn run_as(arguments: &StatusArguments, output: Output) -> Result<Report, CommandError> {
    let arguments = &StatusArguments {
        file: snapshot_path(&arguments.file)?,
    };
    let cannot =
        |why: &dyn std::fmt::Display| CommandError::failed(format!("{}: {why}", arguments.file.display()));
    let mut file = SnapshotFile::open(&arguments.file, true).map_err(CommandError::failed)?;
    let (bytes, digest, format) = (file.bytes, file.digest.clone(), file.format());
    let etcd_status = match output {
        Output::Etcdctl(_) => file.etcd_status().map_err(|error| cannot(&error))?,
        Output::Text | Output::Json => None,
    };
    let summary = file.inspect(None).map_err(|error| cannot(&error))?;
    let json = json!({
        "file": arguments.file.display().to_string(),
        "hash": summary.hash.folded(),
        "revision": summary.revision.get(),
        "compact_revision": summary.compacted.get(),
        "keys": summary.keys,
        "leases": summary.leases,
        "bytes": bytes,
        "sha256": digest,
        "format": format,
        "users": summary.users,
        "roles": summary.roles,
        "auth_enabled": summary.is_auth_enabled,
        "alarms": summary.alarms,
    });
    let report = Report::new(text(&summary, bytes, format), json);
    Ok(match output {
        Output::Etcdctl(form) => {
            report.answering(record::render(form.kind, &columns(&summary, bytes, etcd_status))?)
        }
        Output::Text | Output::Json => report,
    })
}

fn text(summary: &Summary, bytes: u64, format: &str) -> String {
    let (titles, row): (Vec<&str>, Vec<String>) = [
        ("HASH", format!("{:x}", summary.hash.folded())),
        ("REVISION", summary.revision.get().to_string()),
        ("COMPACTED", summary.compacted.get().to_string()),
        ("KEYS", summary.keys.to_string()),
        ("LEASES", summary.leases.to_string()),
        ("SIZE", size(bytes.cast_signed())),
        ("FORMAT", format.to_owned()),
        ("USERS", summary.users.to_string()),
    ]
    .into_iter()
    .unzip();
    table(&titles, &[row])
}

/// Returns etcdutl's columns. Almadia snapshots have no buckets to hash and no storage version, so they report their
/// own hash and an empty version.
fn columns(summary: &Summary, bytes: u64, etcd_status: Option<FileStatus>) -> [Column; 5] {
    let (hash, bytes, version) = match etcd_status {
        Some(status) => (status.hash, status.bytes, status.storage_version),
        None => (summary.hash.folded(), bytes, String::new()),
    };
    [
        Column::hexadecimal(["HASH", "hash", "Hash"], hash),
        Column::new(["REVISION", "revision", "Revision"], summary.revision.get()),
        Column::new(["TOTAL KEYS", "totalKey", "Keys"], summary.keys),
        Column::size(["TOTAL SIZE", "totalSize", "Size"], bytes),
        Column::new(["VERSION", "version", "Version"], version),
    ]
}
