//! Replaces the current manifest in one atomic step.

use almadia_command::planted::Mutant;
use almadia_disk::{Disk, DiskError};

use super::disk_store::DiskStore;
use super::error::{StorageError, is_no_space};
use super::manifest::{MANIFEST_BYTES_MAX, Manifest};
use super::names;
use super::reserve;

/// A failure to commit a manifest.
pub(super) struct CommitError {
    pub(super) cause: DiskError,
    /// Whether the rename may have succeeded anyway, so that a restart may find this manifest and need its segments.
    pub(super) may_be_named: bool,
}

impl From<CommitError> for StorageError {
    fn from(error: CommitError) -> Self {
        error.cause.into()
    }
}

impl DiskStore {
    /// Writes `manifest` under the next number. Its segments must be synced, with their final names. On success it is
    /// the current manifest, the current one becomes the previous one, and files that neither references are removed.
    ///
    /// On an error the state stays unchanged. Numbers are never reused, so a manifest whose rename had an unknown
    /// outcome cannot be mistaken for a later one.
    pub(super) fn commit(&mut self, mut manifest: Manifest) -> Result<(), CommitError> {
        manifest.number = self.next_number;
        manifest.next_generation = self.next_generation;
        self.next_number += 1;
        let name = names::manifest(manifest.number);
        let bytes = manifest.encode();
        if bytes.len() as u64 > MANIFEST_BYTES_MAX {
            // An oversized manifest would be rejected at startup.
            let len = bytes.len();
            let why =
                format!("the manifest size of {len} bytes exceeds the limit of {MANIFEST_BYTES_MAX} bytes");
            return Err(CommitError {
                cause: DiskError {
                    action: "write",
                    name,
                    cause: std::io::Error::new(std::io::ErrorKind::FileTooLarge, why),
                },
                may_be_named: false,
            });
        }
        self.write_manifest(&name, &bytes)?;
        self.manifest_bytes = bytes.len() as u64;
        let dropped = self
            .previous
            .replace(std::mem::replace(&mut self.current, manifest));
        self.free_unused();
        self.prune(dropped);
        self.discard_obsolete_incoming();
        Ok(())
    }

    fn write_manifest(&mut self, name: &str, bytes: &[u8]) -> Result<(), CommitError> {
        let temporary = names::temporary(name);
        let disk = self.disk.as_ref();
        let mut written = write_file(disk, &temporary, bytes);
        if written.as_ref().is_err_and(is_no_space) && reserve::give_up(disk) {
            tracing::warn!(
                "disk is full: used reserved space to write {name}. Free up space or enlarge the data volume"
            );
            written = write_file(disk, &temporary, bytes);
        }
        if let Err(cause) = written {
            return Err(CommitError {
                cause,
                may_be_named: false,
            });
        }
        let renamed = disk.rename(&temporary, name).and_then(|()| disk.sync_dir(""));
        renamed.map_err(|cause| {
            let _ = disk.remove(&temporary);
            let _ = disk.remove(name);
            self.leftovers.push(name.to_owned());
            CommitError {
                cause,
                may_be_named: true,
            }
        })
    }

    /// Removes files that no retained manifest references. Failures are retried with the next manifest.
    pub(super) fn prune(&mut self, dropped: Option<Manifest>) {
        let kept = self.kept_generations();
        if let Some(dropped) = dropped {
            self.leftovers.push(names::manifest(dropped.number));
            let unnamed = dropped
                .segments
                .iter()
                .filter(|segment| !kept.contains(&segment.generation));
            for segment in unnamed {
                self.leftovers.push(segment.name());
                let keys = self.key_files.take(&segment.generation);
                self.leftovers.extend(keys.map(names::key_file));
            }
        }
        let disk = self.disk.as_ref();
        self.leftovers.retain(|name| {
            let removed = disk.remove(name);
            removed.is_err_and(|error| error.cause.kind() != std::io::ErrorKind::NotFound)
        });
    }
}

/// Writes and syncs a file; on an error it removes the file.
fn write_file(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    let file = disk.create(name)?;
    let mut written = file.write_at(0, bytes);
    if !Mutant::ManifestNotSynced.is_planted() {
        written = written.and_then(|()| file.sync_all());
    }
    written.inspect_err(|_| {
        let _ = disk.remove(name);
    })
}
