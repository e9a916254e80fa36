//! Implements the log's handle, which the consensus library's log storage calls.
//!
//! Calls update the in-memory state, queue any disk writes for the writer, and return immediately. Only [`Wal::read`]
//! of old entries and [`Wal::prepare_spares`] perform file I/O.

use std::sync::Arc;

use almadia_command::LogIndex;
use almadia_disk::Disk;

use crate::format::{ENTRY_HEADER_BYTES, FrameItem};
use crate::log::{LogState, SharedLog, WriteRequest};
use crate::open;
use crate::positions::EntryRun;
use crate::segment::Segment;
use crate::types::{CompletionCallback, Entry, LogId, Vote};
use crate::writer::Writer;
use crate::{Counters, Options, RecoveredLog, WalError};

/// A cheaply cloneable handle to the log. When the last one is dropped, the writer thread drains the queue and exits.
#[derive(Clone)]
pub struct Wal {
    pub(crate) shared: Arc<SharedLog>,
    _close_on_drop: Arc<CloseOnDrop>,
}

/// Closes the log when the last handle is dropped.
struct CloseOnDrop(Arc<SharedLog>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl std::fmt::Debug for Wal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal")
            .field("purged", &self.purged())
            .field("last", &self.last())
            .finish()
    }
}

impl Wal {
    /// Opens the log in `wal/`, or makes a new one. Everything recovered is synced before this returns.
    pub fn open(disk: Arc<dyn Disk>, options: Options) -> Result<(Wal, Writer, RecoveredLog), WalError> {
        let (shared, writer, recovered) = open::open(disk, options)?;
        let wal = Wal {
            _close_on_drop: Arc::new(CloseOnDrop(Arc::clone(&shared))),
            shared,
        };
        Ok((wal, writer, recovered))
    }

    /// Appends entries: readable when this returns, durable when `done` reports success. They must follow the last one
    /// without a gap (an empty log that was never purged may begin anywhere): a gap is a bug and panics.
    pub fn append(&self, entries: Vec<Entry>, done: CompletionCallback) {
        let mut state = self.shared.lock();
        if let Err(error) = state.check() {
            drop(state);
            return done(Err(error));
        }
        for entry in &entries {
            assert!(
                state.metadata.accepts(entry.index),
                "entry {} does not follow entry {}",
                entry.index,
                state.metadata.last_index()
            );
            state.metadata.last = Some(entry.log_id());
            state.terms.push(entry.log_id());
            state.tail.push(entry.clone());
        }
        state.queue.push(WriteRequest::Append(entries, done));
        self.shared.wake(state);
    }

    /// Persists this member's vote. The caller must not act on it until `done` reports success.
    pub fn save_vote(&self, vote: Vote, done: CompletionCallback) {
        self.request(done, |state, done| {
            state.metadata.vote = Some(vote);
            WriteRequest::Vote(vote, done)
        });
    }

    /// Drops the entries after `index`, which were never committed. 0 drops all. Truncating purged or committed entries
    /// is a bug and panics.
    pub fn truncate_after(&self, index: LogIndex, done: CompletionCallback) {
        self.request(done, |state, done| {
            assert!(
                index >= state.metadata.purged_index(),
                "a truncation never reaches purged entries"
            );
            let committed = state.metadata.committed.map(|id| id.index);
            assert!(
                committed <= Some(index),
                "a truncation never drops committed entries"
            );
            let nothing = LogId {
                term: 0.into(),
                index: 0.into(),
            };
            let keep = state
                .log_id_at(index.min(state.metadata.last_index()))
                .unwrap_or(nothing);
            state.metadata.truncate(keep);
            state.terms.truncate(keep.index);
            state.tail.truncate(keep.index);
            state.assert_tail_ends_log();
            state.unwritten_truncations.push_back(keep.index);
            WriteRequest::Truncate(keep, done)
        });
    }

    pub(crate) fn request(
        &self,
        done: CompletionCallback,
        change: impl FnOnce(&mut LogState, CompletionCallback) -> WriteRequest,
    ) {
        let mut state = self.shared.lock();
        if let Err(error) = state.check() {
            drop(state);
            return done(Err(error));
        }
        let request = change(&mut state, done);
        state.queue.push(request);
        self.shared.wake(state);
    }

    /// Purges the entries up to `upto`. It may be beyond the log's end (after a snapshot), which empties the log.
    /// [`Wal::prepare_spares`] removes the files later, after the purge is durable.
    pub fn purge_to(&self, upto: LogId) {
        let mut dropped = Vec::new();
        let mut state = self.shared.lock();
        if state.check().is_err() || upto.index <= state.metadata.purged_index() {
            return;
        }
        let last = state.metadata.last_index();
        state.terms.purge(upto.index, last);
        state.metadata.purge(upto);
        state.tail.purge(upto.index, &mut dropped);
        state.assert_tail_ends_log();
        state.queue.push(WriteRequest::Purge(upto));
        self.shared.wake(state);
    }

    /// Records a commit hint. It is written with the next group, or to a separate file when the log is idle, and causes
    /// no extra sync until the log closes. A hint past the end of the log or older than the last one is ignored.
    pub fn save_committed(&self, committed: LogId) {
        let mut state = self.shared.lock();
        state.metadata.commit(committed);
        if state.is_writer_idle {
            self.shared.wake(state);
        }
    }

    /// Requests a sync of the commit hint, by writing the current vote again. Does nothing without a vote.
    pub fn sync_committed(&self) {
        if self.vote().is_some() {
            self.request(Box::new(drop), |state, done| {
                WriteRequest::Vote(state.metadata.vote.expect("a vote is never removed"), done)
            });
        }
    }

    /// Reads entries in `from..to_exclusive`, limited to the end of the log and to `bytes_max`, but at least one if any
    /// exists. Old entries are read from disk and verified.
    pub fn read(
        &self,
        from: LogIndex,
        to_exclusive: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, WalError> {
        let mut batch = ReadBatch {
            entries: Vec::new(),
            bytes: 0,
            bytes_max,
        };
        let mut next = from;
        loop {
            let (segment, run) = {
                let state = self.shared.lock();
                match find(&state, next, to_exclusive, &mut batch)? {
                    None => return Ok(batch.entries),
                    Some(found) => found,
                }
            };
            let entries = match read_run(&segment, &run, next, to_exclusive) {
                Ok(entries) => entries,
                Err(error) => return Err(self.purged_meanwhile(next).unwrap_or(error)),
            };
            for entry in entries {
                next = entry.index.next();
                if !batch.add(entry) {
                    return Ok(batch.entries);
                }
            }
        }
    }

    /// Returns whether [`Wal::read`] can currently serve entries starting at `from` without disk I/O.
    pub fn is_in_memory(&self, from: LogIndex) -> bool {
        self.shared.lock().tail.first().is_some_and(|first| first <= from)
    }

    /// Checks for a concurrent purge. A purged segment may be overwritten during a read, which is not corruption.
    fn purged_meanwhile(&self, index: LogIndex) -> Option<WalError> {
        let first = self.shared.lock().first_index();
        (index < first).then_some(WalError::Purged { index, first })
    }

    /// Returns the log ID at `index`, if that entry exists or is the last purged one.
    pub fn log_id_at(&self, index: LogIndex) -> Option<LogId> {
        self.shared.lock().log_id_at(index)
    }

    /// The first and the last entry's index; None when there is no entry.
    pub fn first_last(&self) -> Option<(LogIndex, LogIndex)> {
        let state = self.shared.lock();
        let (first, last) = (state.first_index(), state.metadata.last_index());
        (first <= last).then_some((first, last))
    }

    /// The newest entry; the last purged one when there is none.
    pub fn last(&self) -> Option<LogId> {
        self.shared.lock().metadata.last
    }

    /// The newest purged entry.
    pub fn purged(&self) -> Option<LogId> {
        self.shared.lock().metadata.purged
    }

    /// Returns the latest vote, which may not be durable yet.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.lock().metadata.vote
    }

    /// Returns the latest commit hint.
    pub fn committed(&self) -> Option<LogId> {
        self.shared.lock().metadata.committed
    }

    /// Returns the totals since the log was opened.
    pub fn counters(&self) -> Counters {
        self.shared.lock().counters
    }

    /// The size of the log's files, spares included.
    pub fn disk_bytes(&self) -> u64 {
        let state = self.shared.lock();
        let spares: u64 = state
            .spares
            .iter()
            .chain(&state.unerased)
            .map(|spare| spare.bytes)
            .sum();
        spares + state.segments.iter().map(|segment| segment.bytes).sum::<u64>()
    }

    /// Returns true if queued calls are blocked until there is disk space for a new segment.
    pub fn waits_for_room(&self) -> bool {
        self.shared.lock().waits_for_space
    }

    /// Whether a write or sync has failed.
    pub fn is_stopped(&self) -> bool {
        self.shared.lock().stopped.is_some()
    }

    /// Closes the log. New calls are rejected, but queued requests are still written.
    pub fn close(&self) {
        self.shared.close();
    }
}

/// Collects entries from the tail starting at `next`, or returns their location on disk. Returns `None` when done.
fn find(
    state: &LogState,
    next: LogIndex,
    to_exclusive: LogIndex,
    batch: &mut ReadBatch,
) -> Result<Option<(Arc<Segment>, EntryRun)>, WalError> {
    if let Some(cause) = &state.stopped {
        return Err(WalError::Stopped(Arc::clone(cause)));
    }
    if next >= to_exclusive || next > state.metadata.last_index() {
        return Ok(None);
    }
    let first = state.first_index();
    if next < first {
        return Err(WalError::Purged { index: next, first });
    }
    if state.tail.first().is_some_and(|first| first <= next) {
        for entry in state
            .tail
            .from(next)
            .take_while(|entry| entry.index < to_exclusive)
        {
            if !batch.add(entry.clone()) {
                break;
            }
        }
        return Ok(None);
    }
    let mut run = state
        .positions
        .find(next)
        .expect("an entry is in the tail or on disk");
    // Queued truncations are not reflected in the positions yet. Later entries are dropped or in the tail.
    let before_tail = state
        .tail
        .first()
        .map_or(LogIndex(u64::MAX), |first| LogIndex(first.get() - 1));
    run.last = run.last.min(state.metadata.last_index()).min(before_tail);
    let oldest = state
        .segments
        .front()
        .expect("there is always a segment")
        .sequence;
    let segment = &state.segments[(run.sequence - oldest) as usize];
    Ok(Some((Arc::clone(segment), run)))
}

/// Reads a run's entries from `from` on. If the frame has several versions of one, the last counts.
fn read_run(
    segment: &Segment,
    run: &EntryRun,
    from: LogIndex,
    to_exclusive: LogIndex,
) -> Result<Vec<Entry>, WalError> {
    let frame = segment.read_known_frame(run.offset, run.frame_bytes)?;
    let damaged = |what| segment.damaged(run.offset, what);
    let mut entries: Vec<Entry> = Vec::new();
    for item in frame.items() {
        let item = item.map_err(|_| damaged("a record has a valid checksum but an unknown format"))?;
        let FrameItem::Entry(entry) = item else { continue };
        let offset = entry.index.get().checked_sub(from.get());
        entries.truncate(offset.map_or(0, |offset| offset as usize));
        if offset.is_some() {
            entries.push(entry);
        }
    }
    let wanted = run.last.next().min(to_exclusive).get() - from.get();
    entries.truncate(wanted as usize);
    let is_complete = entries
        .iter()
        .zip(from.get()..)
        .all(|(entry, index)| entry.index.get() == index);
    if !is_complete || entries.len() as u64 != wanted {
        return Err(damaged("expected log entries are missing"));
    }
    if entries
        .iter()
        .any(|entry| crc32c::crc32c(&entry.data) != entry.checksum)
    {
        return Err(damaged("an entry's data does not match its checksum"));
    }
    Ok(entries)
}

/// Collects entries up to a size limit.
struct ReadBatch {
    entries: Vec<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl ReadBatch {
    /// Adds an entry, or returns false if it would exceed the limit.
    fn add(&mut self, entry: Entry) -> bool {
        let bytes = self.bytes + ENTRY_HEADER_BYTES + entry.data.len();
        if bytes > self.bytes_max && !self.entries.is_empty() {
            return false;
        }
        self.bytes = bytes;
        self.entries.push(entry);
        true
    }
}
