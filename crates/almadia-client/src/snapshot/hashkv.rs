//! Computes the hash of the history in a snapshot file: `etcdutl hashkv`.

use std::path::Path;

use almadia_command::Revision;
use almadia_snapshot::SnapshotFile;
use serde_json::json;

use crate::error::CommandError;
use crate::etcdctl::record::{self, Column};
use crate::file_argument::snapshot_path;
use crate::global::Output;
use crate::output::Report;

/// Computes the hash up to `revision` (0 for the latest), matching `endpoint hashkv` after a restore.
pub(crate) fn run(path: &Path, revision: i64, output: Output) -> Result<Report, CommandError> {
    let path = &snapshot_path(path)?;
    let failed = |why: &dyn std::fmt::Display| CommandError::failed(format!("{}: {why}", path.display()));
    let file = SnapshotFile::open(path, true).map_err(CommandError::failed)?;
    let revision = if revision == 0 {
        file.revision()
    } else {
        Revision(revision)
    };
    let summary = file.inspect(Some(revision)).map_err(|error| failed(&error))?;
    if revision > summary.revision {
        return Err(failed(&"mvcc: required revision is a future revision"));
    } else if revision < summary.compacted {
        return Err(failed(&"mvcc: required revision has been compacted"));
    }
    let (hash, compacted) = (summary.hash.folded(), summary.compacted.get());
    let json = json!({ "hash": hash, "revision": revision.get(), "compact_revision": compacted });
    let report = Report::new(format!("{hash}\n"), json);
    let Output::Etcdctl(form) = output else {
        return Ok(report);
    };
    let columns = [
        Column::new(["HASH", "hash", "Hash"], hash),
        Column::new(["HASH REVISION", "hashRevision", "Hash revision"], revision.get()),
        Column::new(
            ["COMPACT REVISION", "compactRevision", "Compact revision"],
            if compacted == 0 { -1 } else { compacted },
        ),
    ];
    Ok(report.answering(record::render(form.kind, &columns)?))
}
