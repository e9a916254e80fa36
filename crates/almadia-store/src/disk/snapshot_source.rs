//! Lists the files of a snapshot and keeps them while a peer receives them.

use std::sync::{Arc, Mutex, PoisonError};

use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, Term};
use almadia_disk::{Disk, DiskFile};
use bytes::Bytes;

use super::error::{Damage, KeeperError};
use super::keeper::Keeper;
use super::manifest::Manifest;
use super::names::{self, OUTGOING_DIR};
use super::segment_reader::{differs, file_checksum};
use crate::View;

/// One file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// Its plain name, for people; sender and receiver identify files by their position in the list.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// CRC32C of all of it.
    pub checksum: u32,
}

/// The store at one log index, as files that cannot vanish. It holds disk space, not memory, until it is dropped. Reading blocks, so call it on
/// a thread that may block.
#[derive(Debug)]
pub struct SnapshotSource {
    disk: Arc<dyn Disk>,
    header: Bytes,
    applied: (LogIndex, Term),
    files: Vec<SnapshotFile>,
    /// In the order of `files`.
    pins: Vec<Pin>,
    /// The checksum of the file that is being read, so far.
    summed: Mutex<Summed>,
}

/// Keeps a segment readable after the keeper has removed it.
#[derive(Debug)]
struct Pin {
    /// A hard link, which needs no descriptor; or the segment's own name if `open` is set.
    name: String,
    /// The segment, on a volume without hard links.
    open: Option<Box<dyn DiskFile>>,
}

/// The checksum of a file's beginning.
#[derive(Debug, Default)]
struct Summed {
    file: usize,
    bytes: u64,
    checksum: u32,
}

impl Keeper {
    /// Makes a checkpoint of `view` and a snapshot of it. Costs the checkpoint and one link per segment.
    ///
    /// # Errors
    /// A failing disk; no files remain.
    pub fn snapshot(&mut self, view: &View) -> Result<SnapshotSource, KeeperError> {
        self.checkpoint(view)?;
        self.snapshots_made += 1;
        let mut source = SnapshotSource {
            disk: Arc::clone(&self.disk),
            header: self.current.encode().into(),
            applied: self.current.applied,
            files: list_files(&self.current),
            pins: Vec::new(),
            summed: Mutex::default(),
        };
        for segment in &self.current.segments {
            let plain = format!("{}-{}.seg", self.snapshots_made, segment.generation);
            let link = names::inside(OUTGOING_DIR, &plain);
            // File systems differ in the error for a missing feature (EPERM, EOPNOTSUPP, ENOSYS, EIO), so any error counts.
            source.pins.push(match self.disk.link(&segment.name(), &link) {
                Ok(()) => Pin {
                    name: link,
                    open: None,
                },
                Err(_) => Pin {
                    name: segment.name(),
                    open: Some(self.disk.open(&segment.name())?),
                },
            });
        }
        Ok(source)
    }
}

/// The files that a manifest names.
pub(super) fn list_files(manifest: &Manifest) -> Vec<SnapshotFile> {
    let file = |segment: &super::segment::SegmentInfo| {
        let name = segment.name().rsplit('/').next().unwrap_or_default().to_owned();
        SnapshotFile {
            name,
            bytes: segment.bytes,
            checksum: segment.checksum,
        }
    };
    manifest.segments.iter().map(file).collect()
}

impl SnapshotSource {
    /// The receiver needs this first: [`super::SnapshotSink::begin`] takes it.
    pub fn header(&self) -> &Bytes {
        &self.header
    }

    /// The last log entry that is in it.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// The files to send.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Reads up to `bytes_max` bytes of a file from `offset` on; none at its end. Returns the last bytes only when the checksum of the
    /// whole file is right: damage on this disk must not reach a peer or a backup.
    ///
    /// # Errors
    /// [`KeeperError::Damaged`] instead of a damaged file's end, [`KeeperError::Transfer`] for a file or offset that does not exist, or a
    /// failing disk.
    pub fn read(&self, file: usize, offset: u64, bytes_max: usize) -> Result<Bytes, KeeperError> {
        let outside = || {
            KeeperError::Transfer(format!(
                "requested offset {offset} of file number {file} is out of range"
            ))
        };
        let wanted = self.files.get(file).ok_or_else(outside)?;
        let left = wanted.bytes.checked_sub(offset).ok_or_else(outside)?;
        let mut bytes = vec![0; left.min(bytes_max as u64) as usize];
        let pin = &self.pins[file];
        let linked;
        let opened = match &pin.open {
            Some(open) => open,
            None => {
                linked = self.disk.open(&pin.name)?;
                &linked
            }
        };
        opened.read_at(offset, &mut bytes)?;
        let summed = self.sum_up(file, offset, &bytes);
        if bytes.is_empty() || offset + (bytes.len() as u64) < wanted.bytes {
            return Ok(bytes.into());
        }
        // If the caller did not read the file in order from its beginning, read it once more here.
        let checksum = summed.map_or_else(|| file_checksum(opened.as_ref(), wanted.bytes), Ok)?;
        if differs(checksum, wanted.checksum) {
            return Err(Damage::new(&pin.name, "file checksum mismatch").into());
        }
        Ok(bytes.into())
    }

    /// The checksum of the file up to the end of `bytes`, if the caller read all of it in order.
    fn sum_up(&self, file: usize, offset: u64, bytes: &[u8]) -> Option<u32> {
        let mut summed = self.summed.lock().unwrap_or_else(PoisonError::into_inner);
        if offset == 0 {
            *summed = Summed {
                file,
                ..Summed::default()
            };
        }
        if (summed.file, summed.bytes) != (file, offset) {
            return None;
        }
        summed.bytes += bytes.len() as u64;
        summed.checksum = crc32c::crc32c_append(summed.checksum, bytes);
        Some(summed.checksum)
    }
}

impl Drop for SnapshotSource {
    /// Removes the hard links. If that fails, the next open removes them.
    fn drop(&mut self) {
        if Mutant::SnapshotFilesKept.is_planted() {
            return;
        }
        for pin in self.pins.iter().filter(|pin| pin.open.is_none()) {
            let _ = self.disk.remove(&pin.name);
        }
    }
}
