//! Records the revisions that a plan's runs have written, for the reverse command.
//!
//! The file is a sequence of revisions, 8 bytes each, little-endian. It is not synced, and it lacks the transactions that
//! were in flight when a run was killed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::saved::SavedPlan;

/// The file that the runs of one plan share, whether they repeat the command or use the printed one.
pub(super) struct ProgressFile {
    path: PathBuf,
    file: File,
}

impl ProgressFile {
    /// Opens the file, and returns the revisions of earlier runs up to `last_revision`.
    pub fn open(
        directory: &Path,
        identity: &str,
        plan: &SavedPlan,
        last_revision: i64,
    ) -> io::Result<(Self, BTreeSet<i64>)> {
        let hash = crc32c::crc32c(identity.as_bytes());
        let path = directory.join(format!(
            "{hash:08x}-{}-{}.written",
            plan.to_revision, plan.plan_revision
        ));
        let mut file = File::options().read(true).append(true).create(true).open(&path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let revisions = bytes
            .as_chunks()
            .0
            .iter()
            .map(|record| i64::from_le_bytes(*record));
        // The rest is left by a power loss, or is from before a restore of the cluster.
        let possible = plan.plan_revision + 1..=last_revision;
        let earlier = Vec::from_iter(revisions.take_while(|revision| possible.contains(revision)));
        file.set_len(size_of_val(&earlier[..]) as u64)?;
        Ok((Self { path, file }, BTreeSet::from_iter(earlier)))
    }

    /// Appends a revision. A full local disk must not stop an undo, so errors are ignored.
    pub fn push(&mut self, revision: i64) {
        let _ = self.file.write_all(&revision.to_le_bytes());
    }

    /// Deletes the file. If that fails, it expires with the saved plans.
    pub fn remove(self) {
        let _ = std::fs::remove_file(self.path);
    }
}
