//! Implements a disk on a file system directory, locked for exclusive use.
//!
//! Operations are never retried, because the on-disk state is unknown after a failed sync. The caller decides how to
//! proceed; the WAL stops.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is the one place where the outside world's files come in"
)]

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, StatVfs};
use rustix::io::Errno;

use crate::direct::DirectWriter;
use crate::internal::FileId;
use crate::{Disk, DiskError, DiskFile, Space};

/// Name of the directory's lock file.
const LOCK_NAME: &str = "LOCK";

/// Owner-only access, because the directory contains values and credentials.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Reported for a volume of unknown size: 1 EiB, all free. No threshold is ever reached, so only a failed write shows
/// that the volume is full.
pub(crate) const UNSIZED: Space = Space {
    free_bytes: 1 << 60,
    total_bytes: 1 << 60,
};

/// A disk backed by a file system directory, which stays locked until this is dropped.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
    /// The directory that `root` named when it was locked.
    directory: File,
    /// Kept open: the lock lasts as long as the descriptor.
    _lock: File,
}

impl RealDisk {
    /// Opens and locks `root`, creating it and its parents with mode 0700 if necessary.
    ///
    /// Fails with a descriptive error if another process or `RealDisk` holds the lock.
    pub fn open(root: &Path) -> Result<Self, DiskError> {
        let shown = root.display().to_string();
        make_directory(root).map_err(failed("create directory", &shown))?;
        let lock_path = root.join(LOCK_NAME);
        let lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(&lock_path)
            .map_err(failed("open", &lock_path.display().to_string()))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self {
                root: root.to_owned(),
                directory: File::open(root.join(".")).map_err(failed("open", &shown))?,
                _lock: lock,
            }),
            Err(Errno::WOULDBLOCK) => Err(DiskError {
                action: "lock",
                name: shown,
                cause: io::Error::new(
                    ErrorKind::ResourceBusy,
                    "the directory is in use by another process; stop that process, or choose another --data-dir",
                ),
            }),
            Err(errno) => Err(failed("lock", &shown)(errno.into())),
        }
    }

    /// Resolves a name to a path. Rejects names that escape the root, because snapshots contain names from peers.
    fn path(&self, action: &'static str, name: &str) -> Result<PathBuf, DiskError> {
        if !crate::is_inside(name) {
            let cause = io::Error::new(ErrorKind::InvalidInput, "the path is outside the data directory");
            return Err(failed(action, name)(cause));
        }
        Ok(self.root.join(name))
    }

    fn open_with(
        &self,
        action: &'static str,
        name: &str,
        options: &OpenOptions,
    ) -> Result<Box<dyn DiskFile>, DiskError> {
        let file = options
            .open(self.path(action, name)?)
            .map_err(failed(action, name))?;
        Ok(Box::new(RealFile {
            file,
            direct: None,
            name: name.to_owned(),
        }))
    }

    /// Opens a second descriptor for direct writes of whole blocks.
    fn with_direct(&self, name: &str, file: Box<dyn DiskFile>) -> Result<Box<dyn DiskFile>, DiskError> {
        // Closes the first one and opens it again: simpler than taking it apart, and rare.
        drop(file);
        let path = self.path("open", name)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(failed("open", name))?;
        Ok(Box::new(RealFile {
            file,
            direct: DirectWriter::open(&path),
            name: name.to_owned(),
        }))
    }
}

impl Disk for RealDisk {
    fn create(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(FILE_MODE);
        self.open_with("create", name, &options)
    }

    fn open(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.open_with("open", name, OpenOptions::new().read(true).write(true))
    }

    fn create_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        let file = self.create(name)?;
        self.with_direct(name, file)
    }

    fn open_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        let file = self.open(name)?;
        self.with_direct(name, file)
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        let path = self.path("create directory", name)?;
        make_directory(&path).map_err(failed("create directory", name))
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        let path = self.path("list", dir)?;
        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("list", dir)(error)),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(failed("list", dir))?;
            let is_file = entry.file_type().map_err(failed("list", dir))?.is_file();
            // A name that is not UTF-8 is not one of ours.
            if let (true, Ok(name)) = (is_file, entry.file_name().into_string()) {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let (from_path, to_path) = (self.path("rename", from)?, self.path("rename", to)?);
        std::fs::rename(from_path, to_path).map_err(|cause| failed("rename", &both(from, to))(cause))
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let (from_path, to_path) = (self.path("link", from)?, self.path("link", to)?);
        std::fs::hard_link(from_path, to_path).map_err(|cause| failed("link", &both(from, to))(cause))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        std::fs::remove_file(self.path("remove", name)?).map_err(failed("remove", name))
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        let path = self.path("sync directory", dir)?;
        File::open(path)
            .and_then(|directory| directory.sync_all())
            .map_err(failed("sync directory", dir))
    }

    fn space(&self) -> Result<Space, DiskError> {
        space_of(rustix::fs::statvfs(&self.root))
            .map_err(|errno| failed("read the free space of", &self.root.display().to_string())(errno.into()))
    }

    fn has_lost(&self, name: &str, open: Option<&dyn DiskFile>) -> bool {
        use ErrorKind::{NotADirectory, NotFound};
        let (name, open) = match name {
            "" => (".", self.directory.metadata().ok().as_ref().map(id_of)),
            _ => (name, open.and_then(DiskFile::id)),
        };
        match self.root.join(name).metadata() {
            Ok(named) => open.is_some_and(|open| open != id_of(&named)),
            Err(error) => matches!(error.kind(), NotFound | NotADirectory),
        }
    }
}

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Writer for aligned blocks, if this is a log file and the file system supports direct I/O.
    direct: Option<DirectWriter>,
    name: String,
}

impl DiskFile for RealFile {
    fn len(&self) -> Result<u64, DiskError> {
        Ok(self
            .file
            .metadata()
            .map_err(failed("read the size of", &self.name))?
            .len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.file
            .read_exact_at(buffer, offset)
            .map_err(failed("read", &self.name))
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let (len, flags) = (buffer.len(), rustix::io::ReadWriteFlags::NOWAIT);
        rustix::io::preadv2(&self.file, &mut [io::IoSliceMut::new(buffer)], offset, flags) == Ok(len)
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn prefetch(&self, offset: u64, len: u64) -> bool {
        let len = std::num::NonZeroU64::new(len);
        len.is_some() && rustix::fs::fadvise(&self.file, offset, len, rustix::fs::Advice::WillNeed).is_ok()
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        if let Some(direct) = &self.direct
            && direct
                .try_write_at(offset, bytes)
                .map_err(failed("write", &self.name))?
        {
            return Ok(());
        }
        self.file
            .write_all_at(bytes, offset)
            .map_err(failed("write", &self.name))
    }

    /// Uses `fadvise`, which makes Linux start writing back dirty pages. `sync_file_range` would need `unsafe`.
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn start_writeback(&self, appended: std::ops::Range<u64>) {
        const PIECE_BYTES: u64 = 1024 * 1024;
        let [start, end] = [appended.start, appended.end].map(|offset| offset - offset % PIECE_BYTES);
        if let len @ Some(_) = std::num::NonZeroU64::new(end.saturating_sub(start)) {
            // The final sync reports any error.
            let _ = rustix::fs::fadvise(&self.file, start, len, rustix::fs::Advice::DontNeed);
        }
    }

    /// On macOS, the standard library uses `F_FULLFSYNC` for both kinds of sync, which also flushes the drive's cache.
    fn sync_data(&self) -> Result<(), DiskError> {
        self.file.sync_data().map_err(failed("sync", &self.name))
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        self.file.sync_all().map_err(failed("sync", &self.name))
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.file.set_len(len).map_err(failed("resize", &self.name))
    }

    fn id(&self) -> Option<FileId> {
        self.file.metadata().ok().as_ref().map(id_of)
    }
}

fn id_of(metadata: &Metadata) -> FileId {
    FileId(metadata.dev(), metadata.ino())
}

/// Converts the result of `statvfs`. A volume of unknown size (ramfs, some FUSE file systems) reports no blocks or does
/// not support the call.
fn space_of(volume: Result<StatVfs, Errno>) -> Result<Space, Errno> {
    match volume {
        Ok(volume) if volume.f_blocks > 0 && volume.f_frsize > 0 => Ok(Space {
            free_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
            total_bytes: volume.f_blocks.saturating_mul(volume.f_frsize),
        }),
        Ok(_) | Err(Errno::NOSYS | Errno::OPNOTSUPP) => Ok(UNSIZED),
        Err(errno) => Err(errno),
    }
}

fn both(from: &str, to: &str) -> String {
    format!("{from} to {to}")
}

fn failed(action: &'static str, name: &str) -> impl FnOnce(io::Error) -> DiskError {
    move |cause| DiskError {
        action,
        name: name.to_owned(),
        cause,
    }
}

/// Creates a directory and its ancestors and syncs their parents, so that a crash cannot lose files synced inside.
fn make_directory(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let above = path.parent().unwrap_or(Path::new(""));
    make_directory(above)?;
    match DirBuilder::new().mode(DIRECTORY_MODE).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => {}
        other => other?,
    }
    let above = if above.as_os_str().is_empty() {
        Path::new(".")
    } else {
        above
    };
    File::open(above)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_open_reports_directory_in_use() {
        let place = tempfile::tempdir().unwrap();
        let root = place.path().join("a/b");
        let first = RealDisk::open(&root).unwrap();
        let error = RealDisk::open(&root).unwrap_err();
        assert!(error.to_string().contains("in use"), "{error}");
        drop(first);
        RealDisk::open(&root).unwrap();
    }

    #[test]
    fn directories_have_owner_only_permissions() {
        use std::os::unix::fs::PermissionsExt;
        let place = tempfile::tempdir().unwrap();
        let root = place.path().join("a/b");
        let disk = RealDisk::open(&root).unwrap();
        disk.create_dir("wal").unwrap();
        disk.create("wal/1").unwrap();
        let mode = |path: &str| std::fs::metadata(root.join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(""), mode("wal"), mode("wal/1")), (0o700, 0o700, 0o600));
    }

    #[test]
    fn moved_or_replaced_directory_is_lost() {
        let place = tempfile::tempdir().unwrap();
        let (root, moved) = (place.path().join("a"), place.path().join("b"));
        let disk = RealDisk::open(&root).unwrap();
        let file = disk.create("1").unwrap();
        let lost =
            || [("", None), ("1", Some(&*file)), ("1", None)].map(|(name, open)| disk.has_lost(name, open));
        assert_eq!(lost(), [false; 3]);
        std::fs::rename(&root, &moved).unwrap();
        assert_eq!(lost(), [true; 3]);
        RealDisk::open(&root).unwrap().create("1").unwrap();
        assert_eq!(lost(), [true, true, false]);
    }

    #[test]
    fn rejects_names_outside_root() {
        let place = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(place.path()).unwrap();
        for name in ["../x", "/x", "a/../../x", "a//b", "./x", "a/"] {
            assert!(disk.create(name).is_err(), "{name}");
        }
    }

    #[test]
    fn space_reports_plausible_volume_size() {
        let place = tempfile::tempdir().unwrap();
        let space = RealDisk::open(place.path()).unwrap().space().unwrap();
        assert!(space.total_bytes > 0 && space.free_bytes <= space.total_bytes);
    }

    #[test]
    fn volume_of_unknown_size_is_not_full() {
        let place = tempfile::tempdir().unwrap();
        let volume = |f_blocks, f_frsize| {
            space_of(Ok(StatVfs {
                f_blocks,
                f_frsize,
                f_bavail: 0,
                ..rustix::fs::statvfs(place.path()).unwrap()
            }))
        };
        assert_eq!(volume(0, 4096), Ok(UNSIZED));
        assert_eq!(volume(10, 0), Ok(UNSIZED));
        assert_eq!(space_of(Err(Errno::NOSYS)), Ok(UNSIZED));
        assert_eq!(space_of(Err(Errno::IO)), Err(Errno::IO));
        let full = volume(10, 4096).unwrap();
        assert_eq!((full.free_bytes, full.total_bytes), (0, 40_960));
    }
}
