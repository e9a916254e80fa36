//! Presents a data volume and a separate WAL volume as one disk.

use std::sync::Arc;

use crate::{Disk, DiskError, DiskFile, Space};

/// The directory that is on the WAL volume.
const WAL_DIRECTORY: &str = "wal";

/// A disk whose directory `wal` is on another disk. A file cannot be renamed or linked from one to the other.
#[derive(Debug)]
pub struct SplitDisk {
    data: Arc<dyn Disk>,
    wal: Arc<dyn Disk>,
}

impl SplitDisk {
    /// Combines two disks. Paths are unchanged, so WAL files are in `wal/` on the second disk.
    pub fn new(data: Arc<dyn Disk>, wal: Arc<dyn Disk>) -> Self {
        Self { data, wal }
    }

    fn of(&self, name: &str) -> &dyn Disk {
        if is_in_wal(name) { &*self.wal } else { &*self.data }
    }

    fn of_both(&self, action: &'static str, from: &str, to: &str) -> Result<&dyn Disk, DiskError> {
        if is_in_wal(from) != is_in_wal(to) {
            return Err(DiskError {
                action,
                name: format!("{from} to {to}"),
                cause: std::io::ErrorKind::CrossesDevices.into(),
            });
        }
        Ok(self.of(from))
    }
}

impl Disk for SplitDisk {
    fn create(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.of(name).create(name)
    }

    fn open(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.of(name).open(name)
    }

    fn create_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.of(name).create_for_log(name)
    }

    fn open_for_log(&self, name: &str) -> Result<Box<dyn DiskFile>, DiskError> {
        self.of(name).open_for_log(name)
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        self.of(name).create_dir(name)
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        self.of(dir).list(dir)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.of_both("rename", from, to)?.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.of_both("link", from, to)?.link(from, to)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.of(name).remove(name)
    }

    /// Only the data volume's root is synced for `""`, so that a slow WAL volume does not delay checkpoints. The caller
    /// of [`SplitDisk::new`] makes `wal/` durable.
    fn sync_dir(&self, dir: &str) -> Result<(), DiskError> {
        self.of(dir).sync_dir(dir)
    }

    fn space(&self) -> Result<Space, DiskError> {
        self.data.space()
    }

    fn separate_wal_space(&self) -> Option<Result<Space, DiskError>> {
        Some(self.wal.space())
    }

    fn has_lost(&self, name: &str, open: Option<&dyn DiskFile>) -> bool {
        self.of(name).has_lost(name, open)
    }
}

fn is_in_wal(name: &str) -> bool {
    name.split('/').next() == Some(WAL_DIRECTORY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    #[test]
    fn only_the_wal_directory_is_on_the_second_disk() {
        let (data, wal) = (MemDisk::new(), MemDisk::new());
        let disk = SplitDisk::new(Arc::new(data.clone()), Arc::new(wal.clone()));
        disk.create_dir("wal").unwrap();
        disk.create("wallet").unwrap();
        disk.create_for_log("wal/1").unwrap();
        disk.rename("wal/1", "wal/2").unwrap();
        assert!(disk.rename("wal/2", "2").is_err() && disk.link("wallet", "wal/3").is_err());
        let names = |disk: &MemDisk| [disk.list("").unwrap(), disk.list("wal").unwrap()].concat();
        assert_eq!([names(&data), names(&wal)], [["wallet"], ["2"]]);
    }
}
