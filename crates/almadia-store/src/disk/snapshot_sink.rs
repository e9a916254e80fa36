//! Receives a snapshot, verifies it, then replaces the current state in one step.

use std::collections::BTreeSet;
use std::sync::Arc;

use almadia_command::{LogIndex, Revision, Term};
use almadia_disk::{Disk, DiskFile};
use bytes::Bytes;

use super::error::{Damage, KeeperError};
use super::garbage::Garbage;
use super::keeper::Keeper;
use super::load::load;
use super::manifest::Manifest;
use super::names::{self, INCOMING_DIR, SEGMENT_DIR};
use super::segment::SegmentInfo;
use super::segment_reader::{differs, file_checksum, verify_file};
use super::snapshot_source::{SnapshotFile, list_files};
use crate::Store;

/// A snapshot needs one in this many bytes more than its files have, for the file system's own blocks.
const SPACE_MARGIN_SHARE: u64 = 64;

/// Collects the files of a snapshot. They may arrive in any order, each from its beginning on. Dropping it removes what has arrived, unless
/// it comes from [`Keeper::resume`]. One at a time per data directory.
#[derive(Debug)]
pub struct SnapshotSink {
    disk: Arc<dyn Disk>,
    manifest: Manifest,
    files: Vec<SnapshotFile>,
    arriving: Vec<Arriving>,
    /// Its files outlive it.
    is_resumable: bool,
}

/// A snapshot does not fit into the volume beside the current state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceShortage {
    /// The bytes of its files.
    pub snapshot_bytes: u64,
    /// The bytes of the largest snapshot that would fit.
    pub available_bytes: u64,
}

/// The progress of one file.
#[derive(Debug, Default)]
struct Arriving {
    file: Option<Box<dyn DiskFile>>,
    bytes: u64,
    /// The checksum of the bytes received so far.
    checksum: u32,
    /// An earlier attempt completed the file, and this one has not read it.
    is_unverified: bool,
}

impl SnapshotSink {
    /// Starts with the sender's header.
    ///
    /// # Errors
    /// [`KeeperError::Damaged`] or [`KeeperError::Newer`] for a header that cannot be read, or a failing disk.
    pub fn begin(disk: Arc<dyn Disk>, header: &[u8]) -> Result<Self, KeeperError> {
        let sink = Self::new(disk, header)?;
        remove_incoming(sink.disk.as_ref(), &BTreeSet::new())?;
        Ok(sink)
    }

    fn new(disk: Arc<dyn Disk>, header: &[u8]) -> Result<Self, KeeperError> {
        let manifest = Manifest::decode(header, "the snapshot header")?;
        let files = list_files(&manifest);
        let arriving = files.iter().map(|_| Arriving::default()).collect();
        Ok(Self {
            disk,
            manifest,
            files,
            arriving,
            is_resumable: false,
        })
    }

    /// Takes over the files of earlier attempts that this snapshot has too, and removes the others.
    fn adopt_files(&mut self) -> Result<(), KeeperError> {
        let found: BTreeSet<String> = self.disk.list(INCOMING_DIR)?.into_iter().collect();
        let mut adopted = BTreeSet::new();
        for (segment, arriving) in self.manifest.segments.iter().zip(&mut self.arriving) {
            let [partial, complete] = [false, true].map(|is_complete| names::incoming(segment, is_complete));
            if found.contains(&complete) {
                arriving.bytes = segment.bytes;
                arriving.is_unverified = true;
                adopted.insert(complete);
            } else if found.contains(&partial) {
                // It was never synced. If a power loss has damaged it, the checksum of the whole file shows that.
                let file = self.disk.open(&incoming(segment, false))?;
                let bytes = file.len()?.min(segment.bytes.saturating_sub(1));
                let checksum = file_checksum(file.as_ref(), bytes)?;
                *arriving = Arriving {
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

    /// Whether the volume is too small for the rest of the snapshot; `None` also when it does not report its space.
    pub fn shortage(&self) -> Option<SpaceShortage> {
        let space = self.disk.space().ok().filter(|space| space.total_bytes > 0)?;
        let sum = |bytes: &mut dyn Iterator<Item = u64>| bytes.fold(0, u64::saturating_add);
        let snapshot_bytes = sum(&mut self.files.iter().map(|file| file.bytes));
        let received_bytes = sum(&mut self.arriving.iter().map(|arriving| arriving.bytes));
        let available_bytes =
            (space.free_bytes - space.free_bytes / SPACE_MARGIN_SHARE).saturating_add(received_bytes);
        (snapshot_bytes > available_bytes).then_some(SpaceShortage {
            snapshot_bytes,
            available_bytes,
        })
    }

    /// Removes what has arrived, also of a sink that could be resumed.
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

    /// The membership at that entry; opaque, as in [`crate::View::membership`].
    pub fn membership(&self) -> &Bytes {
        &self.manifest.membership
    }

    /// How many bytes of a file have arrived: the sender continues there.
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

    /// Takes a piece of a file, which must begin where the last one ended.
    ///
    /// # Errors
    /// [`KeeperError::Transfer`] for a piece that does not fit (nothing is written); [`KeeperError::Damaged`] for the last piece of a file
    /// that differs from what its sender wrote (send the file again); or a failing disk (the piece may be sent again).
    pub fn write(&mut self, file: usize, offset: u64, bytes: &[u8]) -> Result<(), KeeperError> {
        let (Some(wanted), Some(arriving)) = (self.files.get(file), self.arriving.get_mut(file)) else {
            return Err(KeeperError::Transfer(format!(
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
            return Err(KeeperError::Transfer(why));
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
        // After a failed sync nothing is known about the file's content, so it is sent again as a damaged one is.
        let verified = match differs(checksum, wanted.checksum) {
            true => Err(Damage::new(&wanted.name, "checksum mismatch in the received file").into()),
            false => target.sync_all().map_err(KeeperError::from),
        };
        *arriving = Arriving::default();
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
    /// A file is damaged or unreadable. All such files are removed, so that only they are sent again.
    pub fn verify_resumed_files(&mut self) -> Result<(), KeeperError> {
        let mut result = Ok(());
        for (segment, arriving) in self.manifest.segments.iter().zip(&mut self.arriving) {
            let name = incoming(segment, true);
            if std::mem::take(&mut arriving.is_unverified)
                && let Err(error) = verify_file(self.disk.as_ref(), &name, segment)
            {
                *arriving = Arriving::default();
                self.disk.remove(&name)?;
                result = Err(error);
            }
        }
        result
    }

    /// Verifies everything and makes the snapshot the state of `keeper`, with one manifest: a crash at any point leaves the old state or
    /// this one. Returns the store built from it. The log up to [`SnapshotSink::applied`] is then no longer needed. The log after it
    /// belongs to this state only if its entries follow directly.
    ///
    /// # Errors
    /// Damage, or a failing disk: the state of `keeper` is unchanged, and the received files are removed.
    pub fn finish(mut self, keeper: &mut Keeper) -> Result<Store, KeeperError> {
        self.is_resumable = false;
        let (have, sent) = (keeper.checkpointed().0, self.manifest.applied.0);
        if sent < have {
            let why = format!(
                "it ends at log index {sent}, but this member already has a checkpoint at index {have}"
            );
            return Err(KeeperError::Transfer(why));
        }
        if let Some((file, bytes)) = self.next() {
            let wanted = &self.files[file];
            let why = format!(
                "{} is incomplete: received {bytes} of {} bytes",
                wanted.name, wanted.bytes
            );
            return Err(KeeperError::Transfer(why));
        }
        keeper.take_over(&self.manifest)
    }
}

impl Drop for SnapshotSink {
    /// If removing fails, the next open removes the files.
    fn drop(&mut self) {
        self.arriving.clear();
        if !self.is_resumable {
            let _ = remove_incoming(self.disk.as_ref(), &BTreeSet::new());
        }
    }
}

impl Keeper {
    /// Starts to receive a snapshot into this keeper's directory; see [`SnapshotSink::begin`].
    ///
    /// # Errors
    /// As [`SnapshotSink::begin`].
    pub fn receive(&self, header: &[u8]) -> Result<SnapshotSink, KeeperError> {
        SnapshotSink::begin(self.disk.clone(), header)
    }

    /// As [`Keeper::receive`], but continues with the files that earlier calls have received, also before a restart and of another
    /// snapshot, as far as this snapshot has them too. Received files stay until a checkpoint here reaches the snapshot's log index.
    ///
    /// # Errors
    /// As [`SnapshotSink::begin`].
    pub fn resume(&mut self, header: &[u8]) -> Result<SnapshotSink, KeeperError> {
        let mut sink = SnapshotSink::new(self.disk.clone(), header)?;
        sink.adopt_files()?;
        let index = sink.applied().0.0;
        self.incoming = Some(index);
        self.disk
            .create(&names::inside(INCOMING_DIR, &names::incoming_marker(index)))?;
        sink.is_resumable = true;
        Ok(sink)
    }

    /// Removes the files of an interrupted transfer once the state here has reached its snapshot. If that fails, the next open does it.
    pub(super) fn discard_obsolete_incoming(&mut self) {
        if self
            .incoming
            .take_if(|index| *index <= self.current.applied.0.0)
            .is_some()
        {
            let _ = remove_incoming(self.disk.as_ref(), &BTreeSet::new());
        }
    }

    /// Makes the files in [`INCOMING_DIR`] and the manifest that came with them the state.
    fn take_over(&mut self, sent: &Manifest) -> Result<Store, KeeperError> {
        // With new generations of this member: the sender's may name other files here.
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

    /// Verifies a state and makes it the only one. Its segments must be synced and in place.
    pub(super) fn replace_state(&mut self, manifest: Manifest) -> Result<Store, KeeperError> {
        let paging = self.pager.as_ref().map(|pager| &pager.paging);
        let loaded = load(self.disk.as_ref(), &manifest, self.options.load_threads, paging);
        let mut store = loaded.inspect_err(|_| self.give_up_segments(&manifest.segments, false))?;
        let new = manifest.segments.clone();
        self.abandon_rewrite();
        if let Err(error) = self.commit(manifest) {
            self.give_up_segments(&new, error.may_be_named);
            return Err(error.into());
        }
        self.garbage = Garbage::default();
        self.pager = store.pager();
        self.forget_previous();
        store.publish().note_checkpointed(Revision(self.current.revision));
        Ok(store)
    }

    fn move_in(&self, segments: &[SegmentInfo]) -> Result<(), KeeperError> {
        for segment in segments {
            self.disk.rename(&incoming(segment, true), &segment.name())?;
        }
        self.disk.sync_dir(SEGMENT_DIR)?;
        Ok(())
    }

    /// The state before a snapshot cannot be a fallback: the log between the two is missing here.
    fn forget_previous(&mut self) {
        let dropped = self.previous.take();
        self.prune(dropped);
    }
}

fn incoming(segment: &SegmentInfo, is_complete: bool) -> String {
    names::inside(INCOMING_DIR, &names::incoming(segment, is_complete))
}

/// Removes the received files except those with these plain names. Goes on after an error, and returns the last.
fn remove_incoming(disk: &dyn Disk, kept: &BTreeSet<String>) -> Result<(), KeeperError> {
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
