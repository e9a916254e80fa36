//! Implements group commit: writes queued requests as one frame, syncs, then completes them.
//!
//! There is never more than one unsynced frame (recovery relies on it), and a failed write or sync is never retried.
//! Only creating a new file is retried after the disk was full: until then no call completes.

use almadia_command::planted::Mutant;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;

use almadia_disk::{Disk, DiskError};

use crate::commit_file::CommitFile;
use crate::format::{BLOCK_BYTES, ENTRY_HEADER_BYTES, FrameBuilder, HEADER_BYTES, SegmentHeader, padded};
use crate::log::{SharedLog, WriteRequest};
use crate::options::GroupStats;
use crate::positions::{FramePosition, PositionChange};
use crate::segment::{self, DIRECTORY, PreallocatedSegment, Segment};
use crate::segment_pool::check_space;
use crate::types::{CompletionCallback, Entry, LogId, LogMetadata};
use crate::{Observer, Options, WalError};

/// Upper bound on the encoded size of an item other than an entry.
pub(crate) const SMALL_ITEM_BYTES: usize = 20;

/// Performs the log's file I/O. [`crate::spawn_thread`] drives it in production, and the simulator step by step.
pub struct Writer {
    pub(crate) shared: Arc<SharedLog>,
    current: Arc<Segment>,
    /// The position of the next frame.
    offset: u64,
    /// The checksum of the last frame, in any segment.
    crc: u32,
    /// The log metadata as of the last written frame.
    metadata: LogMetadata,
    /// Requests taken from the queue but not yet in a frame.
    pending: VecDeque<WriteRequest>,
    /// A buffer that is swapped with the queue to avoid allocations.
    queue_buffer: Vec<WriteRequest>,
    /// Number of entries of the first pending request that were already written in earlier frames.
    entries_done: usize,
    /// The latest commit hint.
    commit_hint: Option<LogId>,
    commit_file: CommitFile,
    group: WriteGroup,
    /// The group is ready and needs a new segment, but the disk has no space for it.
    waits_for_space: bool,
    frame_bytes_max: usize,
    segment_bytes_min: u64,
    next_salt: Box<dyn FnMut() -> u64 + Send>,
    on_fatal: Box<dyn FnMut(&WalError) + Send>,
    observer: Box<dyn Observer>,
}

/// The group that is being written.
struct WriteGroup {
    frame: FrameBuilder,
    /// The log metadata after this frame is applied.
    metadata: LogMetadata,
    effects: Vec<PositionChange>,
    truncations: usize,
    /// Callbacks of the calls in this group.
    waiting: Vec<CompletionCallback>,
    /// The frame's position, after it is written.
    position: Option<FramePosition>,
    is_open: bool,
    dropped: Vec<Entry>,
}

/// Turns a spare into the next segment. The header is synced before the rename, and the rename before any frame is
/// written, so every segment file has a valid header.
pub(crate) fn begin_segment(
    disk: &dyn Disk,
    spare: PreallocatedSegment,
    header: &SegmentHeader,
) -> Result<Segment, DiskError> {
    let PreallocatedSegment {
        name: spare_name,
        bytes,
        file,
    } = spare;
    file.write_at(0, &header.encode())?;
    file.sync_all()?;
    let name = segment::segment_name(header.sequence);
    disk.rename(&spare_name, &name)?;
    if !Mutant::LogNameNotSynced.is_planted() {
        disk.sync_dir(DIRECTORY)?;
    }
    Ok(Segment {
        sequence: header.sequence,
        name,
        bytes,
        salt: header.salt,
        file,
    })
}

impl Writer {
    /// A writer that continues at `offset` of the newest segment.
    pub(crate) fn new(
        shared: Arc<SharedLog>,
        current: Arc<Segment>,
        offset: u64,
        crc: u32,
        metadata: LogMetadata,
        options: Options,
    ) -> Self {
        // A frame up to this size fits into every spare, and leaves its last block for an early purge.
        let capacity = (options.segment_bytes_min - HEADER_BYTES) as usize - BLOCK_BYTES;
        Self {
            shared,
            current,
            offset,
            crc,
            metadata,
            pending: VecDeque::new(),
            queue_buffer: Vec::new(),
            entries_done: 0,
            commit_hint: None,
            commit_file: CommitFile::default(),
            group: WriteGroup::new(metadata),
            waits_for_space: false,
            segment_bytes_min: options.segment_bytes_min,
            frame_bytes_max: options.frame_bytes_max.min(capacity),
            next_salt: options.life,
            on_fatal: options.on_fatal,
            observer: options.observer,
        }
    }

    /// Writes and syncs one group; false when there was nothing to do. Long queues take several steps.
    pub fn step(&mut self) -> Result<bool, WalError> {
        let is_written = self.step_write()?;
        if is_written {
            self.step_sync()?;
        }
        Ok(is_written)
    }

    /// Takes the whole queue and writes as much as fits into a frame. Returns false when the queue is empty, or when
    /// the disk has no space ([`Writer::waits_for_room`]). Otherwise [`Writer::step_sync`] must follow.
    pub fn step_write(&mut self) -> Result<bool, WalError> {
        if !self.waits_for_space {
            assert!(
                !self.group.is_open,
                "a frame is synced before the next is written"
            );
            if self.pending.is_empty() && !self.take_queue()? {
                self.store_hint();
                return Ok(false);
            }
            self.seal_if_requested()?;
            self.group.is_open = true;
            self.fill();
            if self.group.frame.is_empty() {
                return Ok(true);
            }
            self.observer.write_begins();
        }
        match self.write() {
            Ok(is_written) => {
                self.update_waits_for_space(is_written);
                if is_written && Mutant::AckBeforeSync.is_planted() {
                    self.group.waiting.drain(..).for_each(|done| done(Ok(())));
                }
                Ok(is_written)
            }
            Err(_) if Mutant::WriteErrorIgnored.is_planted() => Ok(true),
            Err(error) => Err(self.fail(error)),
        }
    }

    /// Returns true if the last step had no disk space for a new segment. Calls stay pending and the next step retries.
    pub fn waits_for_room(&self) -> bool {
        self.waits_for_space
    }

    fn update_waits_for_space(&mut self, is_written: bool) {
        if self.waits_for_space == is_written {
            self.waits_for_space = !is_written;
            self.shared.lock().waits_for_space = !is_written;
        }
    }

    /// Syncs what [`Writer::step_write`] wrote and completes all calls that wait for it, in order.
    pub fn step_sync(&mut self) -> Result<(), WalError> {
        assert!(self.group.is_open, "there is something to sync");
        if self.group.position.is_some() && !Mutant::SkipSync.is_planted() {
            self.observer.sync_begins();
            if let Err(error) = self.current.file.sync_data()
                && !Mutant::SyncErrorIgnored.is_planted()
            {
                return Err(self.fail(error));
            }
        }
        let stats = self.publish();
        self.observer.group_ends(stats);
        self.group.is_open = false;
        for done in self.group.waiting.drain(..) {
            done(Ok(()));
        }
        // Freed late: an entry's memory may be large, and its caller no longer waits.
        self.group.dropped.clear();
        self.group.frame.shrink_to(2 * self.frame_bytes_max);
        Ok(())
    }

    /// Whether there is work for a step.
    pub fn has_work(&self) -> bool {
        if self.has_unfinished_requests() {
            return true;
        }
        let state = self.shared.lock();
        !state.queue.is_empty()
            || state.metadata.committed > self.stored_hint()
            || (state.is_closing && self.commit_file.needs_sync)
    }

    /// Whether requests were taken from the queue but are not completed.
    pub(crate) fn has_unfinished_requests(&self) -> bool {
        self.group.is_open || !self.pending.is_empty()
    }

    /// The newest hint in a frame or in the commit file.
    pub(crate) fn stored_hint(&self) -> Option<LogId> {
        self.metadata.committed.max(self.commit_file.attempted)
    }

    /// Writes the hint to the commit file. The queue was empty when the hint was read, so its entry is synced.
    fn store_hint(&mut self) {
        let disk = &*self.shared.disk;
        if let Some(commit_hint) = self
            .commit_hint
            .filter(|commit_hint| Some(*commit_hint) > self.stored_hint())
        {
            self.commit_file.write(disk, self.current.salt, commit_hint);
        }
        let is_closing = self.shared.lock().is_closing;
        if is_closing {
            self.commit_file.sync(disk);
        }
    }

    fn take_queue(&mut self) -> Result<bool, WalError> {
        let mut state = self.shared.lock();
        if let Some(cause) = &state.stopped {
            return Err(WalError::Stopped(Arc::clone(cause)));
        }
        std::mem::swap(&mut state.queue, &mut self.queue_buffer);
        self.commit_hint = state.metadata.committed;
        drop(state);
        self.pending.extend(self.queue_buffer.drain(..));
        Ok(!self.pending.is_empty())
    }

    fn seal_if_requested(&mut self) -> Result<(), WalError> {
        let is_seal = matches!(self.pending.front(), Some(WriteRequest::Seal(..)));
        let Some(WriteRequest::Seal(spare, done)) = is_seal.then(|| self.pending.pop_front()).flatten()
        else {
            return Ok(());
        };
        match self.rotate(spare) {
            Ok(()) => {
                let state = &mut *self.shared.lock();
                state.sealed = self.current.sequence - 1;
                state.unerased.extend(state.spares.drain(..));
            }
            Err(error) if is_missing(&error) => {
                done(Err(error.into()));
                return Ok(());
            }
            Err(error) => {
                self.group.waiting.push(done);
                return Err(self.fail(error));
            }
        }
        done(Ok(()));
        Ok(())
    }

    /// Moves requests into the frame until it is full, or up to a seal.
    fn fill(&mut self) {
        self.group.begin(self.metadata);
        while let Some(request) = self.pending.front() {
            let WriteRequest::Append(entries, _) = request else {
                if matches!(request, WriteRequest::Seal(..))
                    || !self.group.fits(SMALL_ITEM_BYTES, self.frame_bytes_max)
                {
                    return;
                }
                self.group.add_small(request);
                self.finish_request();
                continue;
            };
            for entry in &entries[self.entries_done..] {
                if !self
                    .group
                    .fits(ENTRY_HEADER_BYTES + entry.data.len(), self.frame_bytes_max)
                {
                    return;
                }
                self.group.add_entry(entry);
                self.entries_done += 1;
            }
            self.finish_request();
        }
        self.group.add_hint(self.commit_hint);
    }

    fn finish_request(&mut self) {
        self.entries_done = 0;
        let done = self.pending.pop_front().and_then(WriteRequest::into_done);
        self.group.waiting.extend(done);
    }

    /// Writes the group's frame. Returns false if there is no space for a required new segment.
    fn write(&mut self) -> Result<bool, DiskError> {
        let frame_bytes = padded(self.group.frame.len());
        if !self.make_space(frame_bytes as u64)? {
            self.write_purge_early()?;
            return Ok(false);
        }
        let crc = self.group.frame.seal(self.current.salt, self.offset);
        self.current
            .file
            .write_at(self.offset, self.group.frame.bytes())?;
        let frame_bytes = u32::try_from(frame_bytes).expect("a frame is far below 4 GiB");
        self.group.position = Some(FramePosition {
            sequence: self.current.sequence,
            offset: self.offset,
            frame_bytes,
        });
        (self.offset, self.crc, self.metadata) =
            (self.offset + u64::from(frame_bytes), crc, self.group.metadata);
        Ok(true)
    }

    /// Switches to a new segment if a frame needs one. Returns false if the disk is full.
    fn make_space(&mut self, frame_bytes: u64) -> Result<bool, DiskError> {
        let end = self.offset + frame_bytes;
        if end < self.current.bytes {
            return Ok(true);
        }
        // The last block is kept for an early purge, unless a next segment is certain.
        while let Some(spare) = self.take_spare(HEADER_BYTES + frame_bytes + BLOCK_BYTES as u64)? {
            if end == self.current.bytes {
                self.shared.lock().spares.push_front(spare);
                return Ok(true);
            }
            match self.rotate(spare) {
                Err(error) if is_missing(&error) => continue,
                rotated => rotated?,
            }
            // A busy log gets larger segments; an idle member stays small.
            let mut state = self.shared.lock();
            state.spare_bytes = (state.spare_bytes * 2).min(self.shared.segment_bytes_max);
            return Ok(true);
        }
        Ok(false)
    }

    /// Writes and syncs a queued purge before the group that waits for space, if that frees a segment for the group.
    fn write_purge_early(&mut self) -> Result<(), DiskError> {
        let has_space = self.offset + BLOCK_BYTES as u64 <= self.current.bytes;
        let Some(upto) = self.early_purge().filter(|_| has_space) else {
            return Ok(());
        };
        let mut frame = FrameBuilder::new();
        frame.clear();
        frame.purge(upto);
        self.crc = frame.seal(self.current.salt, self.offset);
        self.current.file.write_at(self.offset, frame.bytes())?;
        self.current.file.sync_data()?;
        self.offset += frame.bytes().len() as u64;
        self.metadata.purge(upto);
        self.group.metadata.purge(upto);
        self.shared.lock().positions.purge(upto.index);
        Ok(())
    }

    /// Returns the part of the queued purges that concerns synced entries, if it makes the oldest segment obsolete.
    fn early_purge(&self) -> Option<LogId> {
        let state = self.shared.lock();
        let requested = state.metadata.purged?;
        let upto = match self.metadata.last? {
            last if requested.index <= last.index => requested,
            last if requested.term == last.term => last,
            // After a snapshot, the last entries may conflict with the leader's.
            _ => self.metadata.committed?,
        };
        let oldest = state.segments.front()?.sequence;
        let first_kept = state.positions.find(upto.index.next());
        let frees_segment = !state.positions.is_obsolete(oldest)
            && first_kept.map_or(self.current.sequence, |run| run.sequence) > oldest;
        let is_synced = upto.index > self.metadata.purged_index() && upto.index <= state.synced_index();
        (frees_segment && is_synced).then_some(upto)
    }

    /// Switches to a new segment. All frames in the old one are already synced.
    fn rotate(&mut self, spare: PreallocatedSegment) -> Result<(), DiskError> {
        let header = SegmentHeader {
            sequence: self.current.sequence + 1,
            salt: (self.next_salt)(),
            previous_crc: self.crc,
            metadata: self.metadata,
        };
        let segment = Arc::new(begin_segment(&*self.shared.disk, spare, &header)?);
        let mut state = self.shared.lock();
        state.segments.push_back(Arc::clone(&segment));
        state.counters.rotations += 1;
        drop(state);
        (self.current, self.offset) = (segment, HEADER_BYTES);
        self.observer.segment_begins();
        Ok(())
    }

    /// Takes or creates a spare segment, or returns `None` if the disk is full or the directory is missing. This may be
    /// retried, because a new spare contains no acknowledged data.
    fn take_spare(&mut self, bytes_min: u64) -> Result<Option<PreallocatedSegment>, DiskError> {
        let mut state = self.shared.lock();
        if let Some(position) = state.spares.iter().position(|spare| spare.bytes >= bytes_min) {
            return Ok(state.spares.remove(position));
        }
        // Counts each missed spare only once.
        state.counters.spares_missed += u64::from(!self.waits_for_space);
        let wanted = state.spare_bytes.max(bytes_min);
        drop(state);
        // If there is no space for the usual size, there may be for the smallest.
        for bytes in [wanted, self.segment_bytes_min.max(bytes_min)] {
            match self.make_spare(bytes) {
                Ok(spare) => return Ok(Some(spare)),
                Err(error) if is_out_of_space(&error) || is_missing(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn make_spare(&self, bytes: u64) -> Result<PreallocatedSegment, DiskError> {
        let mut state = self.shared.lock();
        let name = segment::spare_name(state.next_spare);
        state.next_spare += 1;
        drop(state);
        let disk = &*self.shared.disk;
        check_space(&self.shared, &name, bytes)?;
        segment::make_spare(disk, name, bytes)
    }

    /// Makes the synced group readable from disk.
    fn publish(&mut self) -> GroupStats {
        let group = &mut self.group;
        let stats = GroupStats {
            entries: u64::from(group.frame.entries()),
            bytes: group
                .position
                .map_or(0, |position| u64::from(position.frame_bytes)),
            calls: group.waiting.len() as u64,
        };
        let mut state = self.shared.lock();
        let state = &mut *state;
        if let Some(position) = group.position {
            state.positions.apply(position, &group.effects);
            state.unwritten_truncations.drain(..group.truncations);
            let synced = state.synced_index();
            state
                .tail
                .shrink(self.shared.tail_bytes_max, synced, &mut group.dropped);
            state.counters.groups += 1;
        }
        state.counters.entries += stats.entries;
        state.counters.bytes += stats.bytes;
        stats
    }

    /// Stops the log after a disk error. The on-disk state is unknown until a restart.
    fn fail(&mut self, error: DiskError) -> WalError {
        let error = WalError::from(error);
        self.group.is_open = false;
        let stopped = WalError::Stopped(Arc::new(error.clone()));
        let mut state = self.shared.lock();
        state.stopped = Some(Arc::new(error.clone()));
        drop(state);
        // Call this first: in production it aborts the process before any caller sees data that is not durable.
        (self.on_fatal)(&error);
        self.fail_pending_calls(&stopped);
        error
    }

    fn fail_pending_calls(&mut self, error: &WalError) {
        let queue = std::mem::take(&mut self.shared.lock().queue);
        let requests = self
            .pending
            .drain(..)
            .chain(queue)
            .filter_map(WriteRequest::into_done);
        for done in self.group.waiting.drain(..).chain(requests) {
            done(Err(error.clone()));
        }
    }
}

/// Whether the error only means that the disk (or this user's quota) is full.
fn is_out_of_space(error: &DiskError) -> bool {
    matches!(
        error.cause.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Whether another program has removed a spare or the directory. That must not end the process, which may hold the last
/// copy of the data. The member finds out with [`crate::internal::lost_segment`].
fn is_missing(error: &DiskError) -> bool {
    matches!(error.cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.close();
        self.fail_pending_calls(&WalError::Closed);
    }
}

impl WriteGroup {
    fn new(metadata: LogMetadata) -> Self {
        Self {
            frame: FrameBuilder::new(),
            metadata,
            effects: Vec::new(),
            truncations: 0,
            waiting: Vec::new(),
            position: None,
            is_open: false,
            dropped: Vec::new(),
        }
    }

    fn begin(&mut self, metadata: LogMetadata) {
        self.frame.clear();
        self.effects.clear();
        (self.metadata, self.truncations, self.position) = (metadata, 0, None);
    }

    /// Returns whether an item fits in the frame. The first item always does.
    fn fits(&self, bytes: usize, bytes_max: usize) -> bool {
        self.frame.is_empty() || self.frame.len() + bytes <= bytes_max
    }

    fn add_entry(&mut self, entry: &Entry) {
        assert!(self.metadata.accepts(entry.index), "entries are queued in order");
        self.metadata.last = Some(entry.log_id());
        PositionChange::add_entry(&mut self.effects, entry.index);
        self.frame.entry(entry);
    }

    fn add_small(&mut self, request: &WriteRequest) {
        match request {
            WriteRequest::Append(..) => unreachable!("entries are added one by one"),
            WriteRequest::Seal(..) => unreachable!("a seal lies between two frames"),
            WriteRequest::Vote(vote, _) => {
                self.metadata.vote = Some(*vote);
                self.frame.vote(*vote);
            }
            WriteRequest::Truncate(keep, _) => {
                self.metadata.truncate(*keep);
                self.effects.push(PositionChange::Truncate(*keep));
                self.truncations += 1;
                if !Mutant::TruncationForgotten.is_planted() {
                    self.frame.truncate(*keep);
                }
            }
            WriteRequest::Purge(upto) => {
                // This has no effect if the purge was already written early.
                self.metadata.purge(*upto);
                self.effects.push(PositionChange::Purge(*upto));
                self.frame.purge(*upto);
            }
        }
    }

    fn add_hint(&mut self, commit_hint: Option<LogId>) {
        let Some(commit_hint) = commit_hint else { return };
        let before = self.metadata.committed;
        self.metadata.commit(commit_hint);
        if self.metadata.committed != before && !self.frame.is_empty() {
            self.frame.committed(commit_hint);
        } else {
            self.metadata.committed = before;
        }
    }
}
