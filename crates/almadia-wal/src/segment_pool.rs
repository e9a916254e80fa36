//! Recycles or erases purged segments, detects lost ones, and keeps spare ones ready.
//!
//! It runs on the storage thread, never in the hot path, and never touches the active segment.

use std::io::ErrorKind;
use std::sync::{Arc, MutexGuard, PoisonError};

use almadia_disk::DiskError;
use almadia_disk::internal::VolumePlan;

use crate::log::{SharedLog, WriteRequest};
use crate::segment::{self, DIRECTORY, PreallocatedSegment, UnfinishedSpare};
use crate::wal::Wal;
use crate::{CompletionCallback, WalError};

/// The zeros that one call of [`Wal::fill_spare`] writes. The next sync of the log may have to wait for them.
const FILL_SLICE_BYTES: u64 = 128 * 1024;

/// The result of one maintenance run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentPool {
    /// Number of spares created.
    pub made: u64,
    /// Purged segments that became spares.
    pub recycled: u64,
    /// Purged segments and surplus spares that were removed.
    pub removed: u64,
    /// Number of spare segments available.
    pub ready: u64,
}

/// Returns the name of a segment that something other than the log has removed, replaced or truncated.
pub fn lost_segment(wal: &Wal) -> Option<String> {
    // A segment that is being retired has no name, but is still listed.
    let _maintenance = wal.lock_maintenance();
    let segments = wal.shared.lock().segments.clone();
    let lost = segments.iter().find(|segment| {
        wal.shared.disk.has_lost(&segment.name, Some(&*segment.file))
            || segment.file.len().is_ok_and(|bytes| bytes < segment.bytes)
    });
    lost.map(|segment| segment.name.clone())
}

/// Zeroes a spare, and asks the writer to continue in it. Once `done` reports success, no older file is reused with its
/// contents. A restart forgets that.
pub fn seal(wal: &Wal, done: CompletionCallback) -> Result<(), WalError> {
    let _maintenance = wal.lock_maintenance();
    let spare = wal.shared.lock().spares.pop_back();
    let mut next = spare
        .map(UnfinishedSpare::overwriting)
        .map_or_else(|| wal.begin_spare(), Ok)?;
    next.fill(&*wal.shared.disk, u64::MAX)?;
    wal.request(done, |_, done| WriteRequest::Seal(next.spare, done));
    Ok(())
}

/// Zeroes or removes the files from before the last [`seal`]. Returns false if some still await a synced purge.
pub fn erase_sealed(wal: &Wal) -> Result<bool, WalError> {
    match wal.prepare_spares() {
        // A new spare is not needed for this, and is attempted only after all old files have been reused.
        Err(WalError::Disk(error)) if error.cause.kind() == ErrorKind::StorageFull => {}
        prepared => _ = prepared?,
    }
    wal.shared.disk.sync_dir(DIRECTORY)?;
    let state = wal.shared.lock();
    Ok(state.unerased.is_empty()
        && state
            .segments
            .iter()
            .all(|segment| segment.sequence > state.sealed))
}

impl Wal {
    /// Recycles or removes fully purged segments, and creates spares up to [`crate::Options::spares_min`]. The storage
    /// thread must call this about once a second and after each purge.
    ///
    /// An error does not endanger stored data, and the call may be retried. While it keeps failing on a full disk, the
    /// member should reject new proposals, because the writer blocks when it needs a spare and cannot create one.
    pub fn prepare_spares(&self) -> Result<SegmentPool, WalError> {
        self.maintain(true)
    }

    /// Like [`Wal::prepare_spares`], but leaves new spares to [`Wal::fill_spare`] unless there is none at all.
    pub fn recycle_segments(&self) -> Result<SegmentPool, WalError> {
        self.maintain(false)
    }

    /// Whether there are fewer spares than [`crate::Options::spares_min`].
    pub fn lacks_spares(&self) -> bool {
        self.spares_ready() < self.shared.spares_min
    }

    /// Writes a small part of a missing spare. An error is like that of [`Wal::prepare_spares`].
    pub fn fill_spare(&self) -> Result<(), WalError> {
        self.fill_missing(&mut self.lock_maintenance(), FILL_SLICE_BYTES)
            .map(drop)
    }

    pub(crate) fn lock_maintenance(&self) -> MutexGuard<'_, Option<UnfinishedSpare>> {
        self.shared
            .maintenance
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn maintain(&self, creates_spares: bool) -> Result<SegmentPool, WalError> {
        let mut unfinished = self.lock_maintenance();
        let mut result = SegmentPool::default();
        self.fit_spares_to_volume();
        let kept_max = self.spares_kept_max();
        while self.retire_oldest(kept_max, &mut result)? {}
        while self.remove_surplus_spare(kept_max, &mut result)? {}
        let creates_spares = creates_spares || self.spares_ready() == 0;
        while creates_spares && self.fill_missing(&mut unfinished, u64::MAX)? {
            result.made += 1;
        }
        if let Some(surplus) = unfinished.take_if(|_| !self.lacks_spares()) {
            self.shared.disk.remove(&surplus.spare.name)?;
        }
        result.ready = self.shared.lock().spares.len() as u64;
        self.shared.notify_space();
        Ok(result)
    }

    fn volume_plan(&self) -> Option<VolumePlan> {
        let space = self.shared.disk.wal_space().ok()?;
        Some(VolumePlan::new(space, self.shared.lock().reserved_bytes))
    }

    /// Limits the spare size, so that two spares and the used segments fit on a small volume.
    fn fit_spares_to_volume(&self) {
        if let Some(plan) = self.volume_plan() {
            let mut state = self.shared.lock();
            state.spare_bytes = state.spare_bytes.min(plan.wal_segment_bytes_max);
        }
    }

    /// Returns the maximum number of spare segments to keep, given the free disk space.
    fn spares_kept_max(&self) -> usize {
        let few = self.shared.spares_min + 1;
        match self.volume_plan() {
            Some(plan) if plan.keeps_extra_spares => self.shared.spares_kept_max.max(few),
            _ => few,
        }
    }

    fn remove_surplus_spare(&self, kept_max: usize, result: &mut SegmentPool) -> Result<bool, WalError> {
        let spare = {
            let mut state = self.shared.lock();
            state.check()?;
            if state.unerased.len() > self.shared.spares_min.saturating_sub(state.spares.len()) {
                state.unerased.pop()
            } else if state.spares.len() > kept_max {
                state.spares.pop_back()
            } else {
                return Ok(false);
            }
        };
        if let Some(spare) = spare {
            self.shared.disk.remove(&spare.name)?;
            result.removed += 1;
        }
        Ok(true)
    }

    /// Keeps the log from growing into the last `bytes` of its volume, provided that a purge can supply its next file.
    /// The log could otherwise take the space of the checkpoint that must precede that purge.
    pub fn leave_free(&self, bytes: u64) {
        self.shared.lock().reserved_bytes = bytes;
    }

    /// The number of spares that are ready for the writer.
    pub fn spares_ready(&self) -> usize {
        self.shared.lock().spares.len()
    }

    /// The size of the next spare; depends on the size of the volume.
    pub fn next_spare_bytes(&self) -> u64 {
        self.fit_spares_to_volume();
        self.shared.lock().spare_bytes
    }

    /// Removes the oldest segment if it is obsolete. Each removal is synced before the next, so that a crash cannot
    /// leave a gap in the sequence numbers.
    fn retire_oldest(&self, kept_max: usize, result: &mut SegmentPool) -> Result<bool, WalError> {
        let writable_bytes = self.volume_plan().map_or(u64::MAX, |plan| plan.writable_bytes);
        let (oldest, spare_name) = {
            let mut state = self.shared.lock();
            state.check()?;
            let Some(oldest) = state.segments.front().map(Arc::clone) else {
                return Ok(false);
            };
            if state.segments.len() < 2 || !state.positions.is_obsolete(oldest.sequence) {
                return Ok(false);
            }
            // On a full volume, a spare of another size is better than one that cannot be created.
            let is_needed = state.spares.len() < self.shared.spares_min && writable_bytes < state.spare_bytes;
            let is_wanted = is_needed || state.spares.len() < kept_max && oldest.bytes == state.spare_bytes;
            let spare_name = is_wanted.then(|| segment::spare_name(state.next_spare));
            state.next_spare += u64::from(is_wanted);
            (oldest, spare_name)
        };
        let disk = &*self.shared.disk;
        match &spare_name {
            Some(name) => disk.rename(&oldest.name, name)?,
            None => disk.remove(&oldest.name)?,
        }
        // Only now, and even if the next call fails: the file no longer has its name.
        let is_synced = disk.sync_dir(DIRECTORY);
        let mut state = self.shared.lock();
        let retired = state.segments.pop_front();
        assert!(
            retired.is_some_and(|retired| Arc::ptr_eq(&retired, &oldest)) && !state.segments.is_empty(),
            "only the oldest segment is retired, and never the one being written"
        );
        is_synced?;
        if let Some(name) = spare_name {
            let spare = PreallocatedSegment {
                name,
                bytes: oldest.bytes,
                file: Arc::clone(&oldest.file),
            };
            match oldest.sequence <= state.sealed {
                true => state.unerased.push(spare),
                false => state.spares.push_back(spare),
            }
            result.recycled += 1;
        } else {
            result.removed += 1;
        }
        Ok(true)
    }

    /// Writes up to `bytes_max` of a missing spare. Returns true if it has completed one.
    fn fill_missing(
        &self,
        unfinished: &mut Option<UnfinishedSpare>,
        bytes_max: u64,
    ) -> Result<bool, WalError> {
        self.shared.lock().check()?;
        if !self.lacks_spares() {
            return Ok(false);
        }
        let mut next = unfinished.take().map_or_else(|| self.begin_spare(), Ok)?;
        let is_complete = next.fill(&*self.shared.disk, bytes_max)?;
        match is_complete {
            true => self.shared.lock().spares.push_back(next.spare),
            false => *unfinished = Some(next),
        }
        Ok(is_complete)
    }

    fn begin_spare(&self) -> Result<UnfinishedSpare, DiskError> {
        self.fit_spares_to_volume();
        let mut state = self.shared.lock();
        if let Some(spare) = state.unerased.pop() {
            return Ok(UnfinishedSpare::overwriting(spare));
        }
        let (name, bytes) = (segment::spare_name(state.next_spare), state.spare_bytes);
        state.next_spare += 1;
        drop(state);
        check_space(&self.shared, &name, bytes)?;
        UnfinishedSpare::create(&*self.shared.disk, name, bytes)
    }
}

/// Checks the free space before allocating. Repeated doomed attempts would consume the space that a checkpoint needs to
/// free more. Succeeds if the disk cannot report its free space.
pub(crate) fn check_space(shared: &SharedLog, name: &str, bytes: u64) -> Result<(), DiskError> {
    let state = shared.lock();
    let can_recycle =
        state.segments.len() + state.spares.len() > shared.spares_min.max(1) && bytes <= state.spare_bytes;
    let reserved_bytes = if can_recycle { state.reserved_bytes } else { 0 };
    drop(state);
    match shared.disk.wal_space() {
        Ok(space) if space.free_bytes < bytes + reserved_bytes => Err(DiskError {
            action: "allocate",
            name: name.to_owned(),
            cause: ErrorKind::StorageFull.into(),
        }),
        _ => Ok(()),
    }
}
