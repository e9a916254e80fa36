//! Applies the reserve of a volume to the files of a restore.

use std::path::Path;
use std::sync::{Arc, Mutex};

use almadia_disk::{Disk, DiskError, DiskFile, Space};

use super::SpaceGuard;

type SharedGuard = Arc<Mutex<SpaceGuard<()>>>;

/// A disk whose files fail like a [`SpaceGuard`].
#[derive(Debug)]
pub struct GuardedDisk {
    disk: Arc<dyn Disk>,
    guard: SharedGuard,
}

#[derive(Debug)]
struct GuardedFile {
    file: Box<dyn DiskFile>,
    name: String,
    guard: SharedGuard,
}

impl GuardedDisk {
    /// Guards `disk`, which is the directory `path`.
    pub fn wrap(disk: Arc<dyn Disk>, path: &Path) -> Arc<dyn Disk> {
        let guard = Arc::new(Mutex::new(SpaceGuard::new((), path)));
        Arc::new(Self { disk, guard })
    }

    fn guarded(&self, file: Box<dyn DiskFile>, name: &str) -> Box<dyn DiskFile> {
        let (name, guard) = (name.to_owned(), Arc::clone(&self.guard));
        Box::new(GuardedFile { file, name, guard })
    }
}

impl Disk for GuardedDisk {
    fn create(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        Ok(self.guarded(self.disk.create(name)?, name))
    }

    fn open(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        Ok(self.guarded(self.disk.open(name)?, name))
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        self.disk.create_dir(name)
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        self.disk.list(dir)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.link(from, to)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.disk.remove(name)
    }

    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.disk.sync_dir(dir)
    }

    fn space(&self) -> Result<Space, DiskError> {
        self.disk.space()
    }
}

impl DiskFile for GuardedFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let admitted = self
            .guard
            .lock()
            .expect("a guard does not panic")
            .admit(bytes.len() as u64);
        admitted.map_err(|cause| DiskError {
            action: "write",
            name: self.name.clone(),
            cause,
        })?;
        self.file.write_at(offset, bytes)
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.file.read_at(offset, buffer)
    }

    fn start_writeback(&self, appended: std::ops::Range<u64>) {
        self.file.start_writeback(appended);
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        self.file.sync_all()
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.file.set_len(len)
    }
}
