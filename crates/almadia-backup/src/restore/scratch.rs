//! Creates the scratch directory of a restore, and removes those of killed restores.
//!
//! A name does not prove that a restore created a directory. Each scratch directory therefore has a marker file, which
//! contains the directory's random name and is locked while the restore runs.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const MARKER: &str = "ALMADIA-RESTORE";

/// The subdirectory that holds all other files.
const WORK: &str = "work";

/// A new directory `DIR.restoring-RANDOM` next to the data directory `DIR`.
pub(super) struct ScratchDirectory {
    root: PathBuf,
    marker: File,
}

impl ScratchDirectory {
    /// Creates a scratch directory for the absolute path `data_dir`, after removing the abandoned ones.
    pub(super) fn create(data_dir: &Path) -> io::Result<Self> {
        let prefix = data_dir.with_added_extension("restoring-");
        let (parent, prefix_name) = prefix
            .parent()
            .zip(prefix.file_name())
            .ok_or(io::ErrorKind::InvalidInput)?;
        almadia_disk::create_directories(parent, 0o700)?;
        for sibling in fs::read_dir(parent)?.flatten().map(|entry| entry.path()) {
            if name_of(&sibling).starts_with(name_of(&prefix))
                && let Some(abandoned) = Self::open_abandoned(sibling)
            {
                // A leftover only takes space.
                let _ = abandoned.remove();
            }
        }
        let root = tempfile::Builder::new()
            .prefix(prefix_name)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let mut marker = File::create_new(root.path().join(MARKER))?;
        marker.lock()?;
        marker.write_all(name_of(root.path()))?;
        marker.sync_all()?;
        fs::create_dir(root.path().join(WORK))?;
        Ok(Self {
            root: root.keep(),
            marker,
        })
    }

    /// Returns the initially empty directory for the restore's files.
    pub(super) fn path(&self) -> PathBuf {
        self.root.join(WORK)
    }

    /// Removes the directory. The marker goes last, so that the next restore completes an interrupted removal.
    pub(super) fn remove(self) -> io::Result<()> {
        if self.path().exists() {
            fs::remove_dir_all(self.path())?;
        }
        // NFS keeps a deleted file in its directory while it is open.
        drop(self.marker);
        fs::remove_file(self.root.join(MARKER))?;
        fs::remove_dir(&self.root)
    }

    fn open_abandoned(root: PathBuf) -> Option<Self> {
        let path = Some(root.join(MARKER)).filter(|path| path.is_file() && !root.is_symlink())?;
        let marker = File::options().read(true).write(true).open(path).ok()?;
        marker.try_lock().ok()?;
        let (name, mut content) = (name_of(&root), Vec::new());
        (&marker)
            .take(name.len() as u64 + 1)
            .read_to_end(&mut content)
            .ok()?;
        (content == name).then_some(Self { root, marker })
    }
}

fn name_of(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_encoded_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_killed_restores_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let at = |name| parent.path().join(name);
        let create = || ScratchDirectory::create(&at("data")).unwrap();
        let [running, killed, renamed] = [(); 3].map(|()| create());
        fs::write(killed.path().join("half"), "").unwrap();
        fs::rename(&renamed.root, at("data.restoring-kept")).unwrap();
        fs::create_dir_all(at("data.restoring-mine/work")).unwrap();
        drop((killed, renamed));

        create().remove().unwrap();
        for kept in [
            running.path(),
            at("data.restoring-kept/work"),
            at("data.restoring-mine/work"),
        ] {
            assert!(kept.exists(), "{}", kept.display());
        }
        assert_eq!(fs::read_dir(&parent).unwrap().count(), 3);
    }
}
