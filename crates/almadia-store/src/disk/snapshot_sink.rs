//! Receives a snapshot, verifies it, then replaces the current state in one step.

use std::collections::BTreeSet;
use std::sync::Arc;

use almadia_command::{LogIndex, Revision, Term};
use almadia_disk::internal::VolumePlan;
use almadia_disk::{Disk, DiskFile};
use bytes::Bytes;

use super::disk_store::DiskStore;
use super::error::{Damage, StorageError};
use super::garbage::GarbageStats;
use super::load::load;
use super::manifest::Manifest;
use super::names::{self, INCOMING_DIR, SEGMENT_DIR};
use super::segment::SegmentInfo;
use super::segment_reader::{differs, file_checksum, verify_file};
use super::snapshot_source::{SnapshotFile, list_files};
use crate::Store;

/// Receives the files of a snapshot, in any order but each sequentially. Dropping the sink removes the received files,
/// unless it was created by [`DiskStore::resume`]. Only one sink may exist per data directory.
#[derive(Debug)]
pub struct SnapshotSink {
    disk: Arc<dyn Disk>,
    manifest: Manifest,
    files: Vec<SnapshotFile>,
    arriving: Vec<IncomingFile>,
    /// Whether the received files are kept when the sink is dropped.
    is_resumable: bool,
}

/// Indicates that the volume cannot hold a snapshot in addition to the current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceShortage {
    /// Total size of the snapshot's files.
    pub snapshot_bytes: u64,
    /// Size of the largest snapshot that would fit.
    pub available_bytes: u64,
}

/// The transfer progress of one file.
#[derive(Debug, Default)]
struct IncomingFile {
    file: Option<Box<dyn DiskFile>>,
    bytes: u64,
    /// The checksum of the bytes received so far.
    checksum: u32,
    /// Whether an earlier attempt completed the file and this attempt has not verified it yet.
    is_unverified: bool,
}

impl SnapshotSink {
    /// Starts a transfer from the sender's header.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] or [`StorageError::Newer`] for an unreadable header, or a disk error.
    pub fn begin(disk: Arc<dyn Disk>, header: &[u8]) -> Result<Self, StorageError> {
        let sink = Self::new(disk, header)?;
        remove_incoming(sink.disk.as_ref(), &BTreeSet::new())?;
        Ok(sink)
    }

    fn new(disk: Arc<dyn Disk>, header: &[u8]) -> Result<Self, StorageError> {
        let manifest = Manifest::decode(header, "the snapshot header")?;
        let files = list_files(&manifest);
        let arriving = files.iter().map(|_| IncomingFile::default()).collect();
        Ok(Self {
            disk,
            manifest,
            files,
            arriving,
            is_resumable: false,
        })
    }

    /// Reuses files from earlier attempts that belong to this snapshot, and removes the others.
    fn adopt_files(&mut self) -> Result<(), StorageError> {
        let found: BTreeSet<String> = self.disk.list(INCOMING_DIR)?.into_iter().collect();
        let mut adopted = BTreeSet::new();
        for (segment, arriving) in self.manifest.segments.iter().zip(&mut self.arriving) {
            let [partial, complete] = [false, true].map(|is_complete| names::incoming(segment, is_complete));
            if found.contains(&complete) {
                arriving.bytes = segment.bytes;
                arriving.is_unverified = true;
                adopted.insert(complete);
            } else if found.contains(&partial) {
                // The file was never synced. The whole-file checksum detects any corruption from a power loss.
                let file = self.disk.open(&incoming(segment, false))?;
                let bytes = file.len()?.min(segment.bytes.saturating_sub(1));
                let checksum = file_checksum(file.as_ref(), bytes)?;
                *arriving = IncomingFile {
                    file: Some(file),
                    bytes,
                    checksum,
                    is_unverified: false,
                };
                adopted.insert(partial);
            }
        }
        remove_incoming(self.disk.as_ref(), &adopted)
    }

    /// Returns the shortage if the rest of the snapshot does not fit, or `None` if it fits or free space is unknown.
    pub fn shortage(&self) -> Option<SpaceShortage> {
        let space = self.disk.space().ok().filter(|space| space.total_bytes > 0)?;
        let sum = |bytes: &mut dyn Iterator<Item = u64>| bytes.fold(0, u64::saturating_add);
        let snapshot_bytes = sum(&mut self.files.iter().map(|file| file.bytes));
        let received_bytes = sum(&mut self.arriving.iter().map(|arriving| arriving.bytes));
        let available_bytes = VolumePlan::new(space, 0)
            .snapshot_bytes_max
            .saturating_add(received_bytes);
        (snapshot_bytes > available_bytes).then_some(SpaceShortage {
            snapshot_bytes,
            available_bytes,
        })
    }

    /// Removes the received files, even if the sink is resumable.
    pub fn discard(mut self) {
        self.is_resumable = false;
    }

    /// The files to receive.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// The last log entry that is in the snapshot.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.manifest.applied
    }

    /// Returns the snapshot's membership as opaque bytes, like [`crate::View::membership`].
    pub fn membership(&self) -> &Bytes {
        &self.manifest.membership
    }

    /// Returns the number of bytes received for a file, which is the offset at which the sender resumes.
    pub fn received(&self, file: usize) -> Option<u64> {
        self.arriving.get(file).map(|arriving| arriving.bytes)
    }

    /// The first incomplete file and the offset to continue at; None when all are complete.
    pub fn next(&self) -> Option<(usize, u64)> {
        let missing = |(at, file): (usize, &SnapshotFile)| {
            let bytes = self.arriving[at].bytes;
            (bytes < file.bytes).then_some((at, bytes))
        };
        self.files.iter().enumerate().find_map(missing)
    }

    /// Writes a chunk of a file, which must start where the previous chunk ended.
    ///
    /// # Errors
    /// [`StorageError::Transfer`] for a misplaced chunk (nothing is written); [`StorageError::Damaged`] for the last
    /// chunk of a file with a checksum mismatch (resend the file); or a disk error (the chunk may be resent).
    pub fn write(&mut self, file: usize, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let (Some(wanted), Some(arriving)) = (self.files.get(file), self.arriving.get_mut(file)) else {
            return Err(StorageError::Transfer(format!(
                "received data for unknown file number {file}"
            )));
        };
        let fits = offset == arriving.bytes && bytes.len() as u64 <= wanted.bytes - offset;
        if !fits {
            let len = bytes.len();
            let have = arriving.bytes;
            let why = format!(
                "unexpected chunk of {len} bytes at offset {offset} of {}; {have} of {} bytes have been received",
                wanted.name, wanted.bytes
            );
            return Err(StorageError::Transfer(why));
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let segment = &self.manifest.segments[file];
        let target = match &arriving.file {
            Some(target) => target,
            None => arriving.file.insert(self.disk.create(&incoming(segment, false))?),
        };
        target.write_at(offset, bytes)?;
        let end = offset + bytes.len() as u64;
        target.start_writeback(offset..end);
        let checksum = crc32c::crc32c_append(arriving.checksum, bytes);
        if end < wanted.bytes {
            (arriving.bytes, arriving.checksum) = (end, checksum);
            return Ok(());
        }
        // After a failed sync the file's content is unknown, so it is resent like a corrupt file.
        let verified = match differs(checksum, wanted.checksum) {
            true => Err(Damage::new(&wanted.name, "checksum mismatch in the received file").into()),
            false => target.sync_all().map_err(StorageError::from),
        };
        *arriving = IncomingFile::default();
        let (partial, complete) = (incoming(segment, false), incoming(segment, true));
        verified
            .and_then(|()| Ok(self.disk.rename(&partial, &complete)?))
            .inspect_err(|_| drop(self.disk.remove(&partial)))?;
        arriving.bytes = end;
        Ok(())
    }

    /// Verifies the files that earlier attempts completed. Call it once all files have arrived: on an unreliable link,
    /// reading them at each resumption could take longer than a connection lasts.
    ///
    /// # Errors
    /// Fails if a file is corrupt or unreadable. All such files are removed, so that only they are resent.
    pub fn verify_resumed_files(&mut self) -> Result<(), StorageError> {
        let mut result = Ok(());
        for (segment, arriving) in self.manifest.segments.iter().zip(&mut self.arriving) {
            let name = incoming(segment, true);
            if std::mem::take(&mut arriving.is_unverified)
                && let Err(error) = verify_file(self.disk.as_ref(), &name, segment)
            {
                *arriving = IncomingFile::default();
                self.disk.remove(&name)?;
                result = Err(error);
            }
        }
        result
    }

    /// Verifies the snapshot and installs it atomically in `disk_store`: a crash at any point leaves either the old or the
    /// new state. Returns the loaded store. The log up to [`SnapshotSink::applied`] is then no longer needed. Later log
    /// entries belong to this state only if they follow without a gap.
    ///
    /// # Errors
    /// Fails on corruption or a disk error. The state of `disk_store` is unchanged, and the received files are removed.
    pub fn finish(mut self, disk_store: &mut DiskStore) -> Result<Store, StorageError> {
        self.is_resumable = false;
        let (have, sent) = (disk_store.checkpointed().0, self.manifest.applied.0);
        if sent < have {
            let why = format!(
                "it ends at log index {sent}, but this member already has a checkpoint at index {have}"
            );
            return Err(StorageError::Transfer(why));
        }
        if let Some((file, bytes)) = self.next() {
            let wanted = &self.files[file];
            let why = format!(
                "{} is incomplete: received {bytes} of {} bytes",
                wanted.name, wanted.bytes
            );
            return Err(StorageError::Transfer(why));
        }
        disk_store.take_over(&self.manifest)
    }
}

impl Drop for SnapshotSink {
    /// Removes the received files unless the sink is resumable. If that fails, the next open removes them.
    fn drop(&mut self) {
        self.arriving.clear();
        if !self.is_resumable {
            let _ = remove_incoming(self.disk.as_ref(), &BTreeSet::new());
        }
    }
}

impl DiskStore {
    /// Starts receiving a snapshot into the data directory.
    ///
    /// # Errors
    /// See [`SnapshotSink::begin`].
    pub fn receive(&self, header: &[u8]) -> Result<SnapshotSink, StorageError> {
        SnapshotSink::begin(self.disk.clone(), header)
    }

    /// Like [`DiskStore::receive`], but reuses matching files from earlier calls, even across restarts and from other
    /// snapshots. Received files are kept until a local checkpoint reaches the snapshot's log index.
    ///
    /// # Errors
    /// See [`SnapshotSink::begin`].
    pub fn resume(&mut self, header: &[u8]) -> Result<SnapshotSink, StorageError> {
        let mut sink = SnapshotSink::new(self.disk.clone(), header)?;
        sink.adopt_files()?;
        if sink.shortage().is_some() {
            self.discard_retained_history();
        }
        let index = sink.applied().0.0;
        self.incoming = Some(index);
        self.disk
            .create(&names::inside(INCOMING_DIR, &names::incoming_marker(index)))?;
        sink.is_resumable = true;
        Ok(sink)
    }

    /// Removes an interrupted transfer's files once the local state has caught up. The next open retries on failure.
    pub(super) fn discard_obsolete_incoming(&mut self) {
        if self
            .incoming
            .take_if(|index| *index <= self.current.applied.0.0)
            .is_some()
        {
            let _ = remove_incoming(self.disk.as_ref(), &BTreeSet::new());
        }
    }

    /// Installs the files in [`INCOMING_DIR`] and their manifest as the current state.
    fn take_over(&mut self, sent: &Manifest) -> Result<Store, StorageError> {
        // Assign local generations, because the sender's may collide with local files.
        let segments: Vec<SegmentInfo> = sent
            .segments
            .iter()
            .zip(self.next_generation..)
            .map(|(it, generation)| SegmentInfo { generation, ..*it })
            .collect();
        self.next_generation += segments.len() as u64;
        let manifest = Manifest {
            segments,
            next_generation: self.next_generation,
            ..sent.clone()
        };
        self.move_in(&manifest.segments)
            .inspect_err(|_| self.give_up_segments(&manifest.segments, false))?;
        self.replace_state(manifest)
    }

    /// Verifies a state and replaces all others with it. Its segments must be synced and in place.
    pub(super) fn replace_state(&mut self, manifest: Manifest) -> Result<Store, StorageError> {
        let paging = self.pager.as_ref().map(|pager| &pager.paging);
        let loaded = load(self.disk.as_ref(), &manifest, self.options.load_threads, paging);
        let mut store = loaded.inspect_err(|_| self.give_up_segments(&manifest.segments, false))?;
        let new = manifest.segments.clone();
        self.abandon_rewrite();
        if let Err(error) = self.commit(manifest) {
            self.give_up_segments(&new, error.may_be_named);
            return Err(error.into());
        }
        self.garbage = GarbageStats::default();
        self.pager = store.pager();
        self.forget_previous();
        store.publish().note_checkpointed(Revision(self.current.revision));
        Ok(store)
    }

    fn move_in(&self, segments: &[SegmentInfo]) -> Result<(), StorageError> {
        for segment in segments {
            self.disk.rename(&incoming(segment, true), &segment.name())?;
        }
        self.disk.sync_dir(SEGMENT_DIR)?;
        Ok(())
    }

    /// Drops the previous manifest. It is no fallback after a snapshot, because the log entries in between are missing.
    fn forget_previous(&mut self) {
        let dropped = self.previous.take();
        self.prune(dropped);
    }
}

fn incoming(segment: &SegmentInfo, is_complete: bool) -> String {
    names::inside(INCOMING_DIR, &names::incoming(segment, is_complete))
}

/// Removes all received files except `kept`. Continues after an error, and returns the last one.
fn remove_incoming(disk: &dyn Disk, kept: &BTreeSet<String>) -> Result<(), StorageError> {
    let mut result = Ok(());
    for name in disk
        .list(INCOMING_DIR)?
        .iter()
        .filter(|name| !kept.contains(*name))
    {
        result = disk.remove(&names::inside(INCOMING_DIR, name)).and(result);
    }
    Ok(result?)
}
