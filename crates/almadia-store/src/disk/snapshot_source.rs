//! Lists the files of a snapshot and pins them during a transfer.

use std::sync::{Arc, Mutex, PoisonError};

use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, Term};
use almadia_disk::{Disk, DiskFile};
use bytes::Bytes;

use super::disk_store::DiskStore;
use super::error::{Damage, StorageError};
use super::manifest::Manifest;
use super::names::{self, OUTGOING_DIR};
use super::segment::SegmentInfo;
use super::segment_reader::{differs, file_checksum};
use crate::View;

/// One file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The file name, for display only. Sender and receiver identify files by their index in the list.
    pub name: String,
    /// The file size.
    pub bytes: u64,
    /// CRC32C of the whole file.
    pub checksum: u32,
}

/// The store at one log index, as a set of pinned files. It holds disk space, not memory, until it is dropped. Reads
/// block the calling thread.
#[derive(Debug)]
pub struct SnapshotSource {
    disk: Arc<dyn Disk>,
    header: Bytes,
    applied: (LogIndex, Term),
    files: Vec<SnapshotFile>,
    /// One pin for each entry of `files`.
    pins: Vec<PinnedSegment>,
    /// The running checksum of the file being read.
    summed: Mutex<RunningChecksum>,
}

/// Keeps a segment readable after the disk store has removed it.
#[derive(Debug)]
struct PinnedSegment {
    /// The name of a hard link, which needs no file descriptor, or of the segment itself if `open` is set.
    name: String,
    /// An open handle to the segment, used if the volume does not support hard links, or the name is lost.
    open: Option<Arc<dyn DiskFile>>,
}

/// The running checksum of a partially read file.
#[derive(Debug, Default)]
struct RunningChecksum {
    file: usize,
    bytes: u64,
    checksum: u32,
}

impl DiskStore {
    /// Checkpoints `view` and creates a snapshot from it, using one link per segment.
    ///
    /// # Errors
    /// Fails on a disk error, leaving no files behind.
    pub fn snapshot(&mut self, view: &View) -> Result<SnapshotSource, StorageError> {
        self.checkpoint(view)?;
        self.snapshot_of_checkpoint()
    }

    /// Creates a snapshot from the newest checkpoint. It needs no free space.
    ///
    /// # Errors
    /// Fails on a disk error, leaving no files behind.
    pub fn snapshot_of_checkpoint(&mut self) -> Result<SnapshotSource, StorageError> {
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
                Ok(()) => PinnedSegment {
                    name: link,
                    open: None,
                },
                Err(_) => PinnedSegment {
                    name: segment.name(),
                    open: Some(self.open_segment(segment)?),
                },
            });
        }
        Ok(source)
    }

    /// Prefers the pager's handle, which needs neither the file's name nor another file descriptor.
    fn open_segment(&self, segment: &SegmentInfo) -> Result<Arc<dyn DiskFile>, StorageError> {
        let paged = self.pager.as_ref().map(|pager| pager.newest.load_full());
        match paged
            .iter()
            .flat_map(|set| &set.open)
            .find(|open| open.info == *segment)
        {
            Some(open) => Ok(open.file.clone()),
            None => Ok(self.disk.open(&segment.name())?.into()),
        }
    }
}

/// Lists the files that a manifest references.
pub(super) fn list_files(manifest: &Manifest) -> Vec<SnapshotFile> {
    let file = |segment: &SegmentInfo| {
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
    /// Returns the header, which the receiver passes to [`super::SnapshotSink::begin`].
    pub fn header(&self) -> &Bytes {
        &self.header
    }

    /// Returns the last log entry included in the snapshot.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// The files to send.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Returns the total size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Reads up to `bytes_max` bytes of a file at `offset`, or none at its end. The last chunk is returned only if the
    /// whole-file checksum matches, so that local corruption cannot reach a peer or a backup.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] instead of the last chunk of a corrupt file, [`StorageError::Transfer`] for an invalid
    /// file or offset, or a disk error.
    pub fn read(&self, file: usize, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let outside = || {
            StorageError::Transfer(format!(
                "requested offset {offset} of file number {file} is out of range"
            ))
        };
        let wanted = self.files.get(file).ok_or_else(outside)?;
        let left = wanted.bytes.checked_sub(offset).ok_or_else(outside)?;
        let mut bytes = vec![0; left.min(bytes_max as u64) as usize];
        let pin = &self.pins[file];
        let linked;
        let opened = match &pin.open {
            Some(open) => &**open,
            None => {
                linked = self.disk.open(&pin.name)?;
                &*linked
            }
        };
        opened.read_at(offset, &mut bytes)?;
        let summed = self.sum_up(file, offset, &bytes);
        if bytes.is_empty() || offset + (bytes.len() as u64) < wanted.bytes {
            return Ok(bytes.into());
        }
        // If the caller did not read the file in order from its beginning, read it once more here.
        let checksum = summed.map_or_else(|| file_checksum(opened, wanted.bytes), Ok)?;
        if differs(checksum, wanted.checksum) {
            return Err(Damage::new(&pin.name, "file checksum mismatch").into());
        }
        Ok(bytes.into())
    }

    /// Updates and returns the running checksum, or `None` if the file was not read sequentially.
    fn sum_up(&self, file: usize, offset: u64, bytes: &[u8]) -> Option<u32> {
        let mut summed = self.summed.lock().unwrap_or_else(PoisonError::into_inner);
        if offset == 0 {
            *summed = RunningChecksum {
                file,
                ..RunningChecksum::default()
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
