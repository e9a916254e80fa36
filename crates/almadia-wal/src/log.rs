//! Holds the state that the handle and the writer share, and the queue between them.
//!
//! One lock protects it, which is never held during file access.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use almadia_command::{LogIndex, Term};
use almadia_disk::Disk;

use crate::positions::PositionIndex;
use crate::segment::{PreallocatedSegment, Segment, UnfinishedSpare};
use crate::tail::TailCache;
use crate::types::{CompletionCallback, Entry, LogId, LogMetadata, Vote};
use crate::{Counters, WalError};

/// A request queued for the writer.
pub(crate) enum WriteRequest {
    Append(Vec<Entry>, CompletionCallback),
    Vote(Vote, CompletionCallback),
    Truncate(LogId, CompletionCallback),
    Purge(LogId),
    /// Continues the log in this zeroed file; see [`crate::internal::seal`].
    Seal(PreallocatedSegment, CompletionCallback),
}

impl WriteRequest {
    pub(crate) fn into_done(self) -> Option<CompletionCallback> {
        match self {
            WriteRequest::Append(_, done)
            | WriteRequest::Vote(_, done)
            | WriteRequest::Truncate(_, done)
            | WriteRequest::Seal(_, done) => Some(done),
            WriteRequest::Purge(_) => None,
        }
    }
}

pub(crate) struct LogState {
    /// The metadata visible to callers, including queued changes.
    pub metadata: LogMetadata,
    pub terms: TermIndex,
    pub tail: TailCache,
    /// Entry positions in the synced frames.
    pub positions: PositionIndex,
    /// Indexes of the queued truncations, in order. `positions` after the smallest one belong to dropped entries.
    pub unwritten_truncations: VecDeque<LogIndex>,
    /// All segments, from the oldest to the active one, with consecutive numbers.
    pub segments: VecDeque<Arc<Segment>>,
    pub spares: VecDeque<PreallocatedSegment>,
    /// The newest segment whose contents must be erased when it is purged, or 0.
    pub sealed: u64,
    /// Unused files that may have entries from before the last seal. They are zeroed or removed.
    pub unerased: Vec<PreallocatedSegment>,
    pub next_spare: u64,
    /// Size of the next preallocated segment.
    pub spare_bytes: u64,
    /// See [`crate::Wal::leave_free`].
    pub reserved_bytes: u64,
    /// Pending requests. The caller bounds the queue: consensus stops appending while 16 MiB are unsynced
    /// (`SyncMonitor`), even while the writer waits for disk space. Every queued entry is also in the tail.
    pub queue: Vec<WriteRequest>,
    pub is_writer_waiting: bool,
    /// Whether the writer no longer expects a group that would carry a new commit hint.
    pub is_writer_idle: bool,
    /// Whether the writer is blocked until there is disk space for a new segment.
    pub waits_for_space: bool,
    pub is_closing: bool,
    pub stopped: Option<Arc<WalError>>,
    pub counters: Counters,
}

impl LogState {
    /// Creates the initial state, before recovery.
    pub(crate) fn new(spares: VecDeque<PreallocatedSegment>, next_spare: u64, spare_bytes: u64) -> Self {
        Self {
            metadata: LogMetadata::default(),
            terms: TermIndex::default(),
            tail: TailCache::default(),
            positions: PositionIndex::default(),
            unwritten_truncations: VecDeque::new(),
            segments: VecDeque::new(),
            spares,
            sealed: 0,
            unerased: Vec::new(),
            next_spare,
            spare_bytes,
            reserved_bytes: 0,
            queue: Vec::new(),
            is_writer_waiting: false,
            is_writer_idle: false,
            waits_for_space: false,
            is_closing: false,
            stopped: None,
            counters: Counters::default(),
        }
    }

    /// Returns an error if the log is closed or has failed.
    pub(crate) fn check(&self) -> Result<(), WalError> {
        match &self.stopped {
            Some(cause) => Err(WalError::Stopped(Arc::clone(cause))),
            None if self.is_closing => Err(WalError::Closed),
            None => Ok(()),
        }
    }

    /// The index of the first entry, or of the next one if the log is empty.
    pub(crate) fn first_index(&self) -> LogIndex {
        match self.metadata.purged {
            Some(purged) => purged.index.next(),
            None => self.terms.first().unwrap_or(LogIndex(1)),
        }
    }

    pub(crate) fn log_id_at(&self, index: LogIndex) -> Option<LogId> {
        if let Some(id) = [self.metadata.purged, self.metadata.last]
            .into_iter()
            .flatten()
            .find(|id| id.index == index)
        {
            return Some(id);
        }
        if index < self.first_index() || index > self.metadata.last_index() {
            return None;
        }
        Some(LogId {
            term: self.terms.find(index)?,
            index,
        })
    }

    /// Asserts that the in-memory tail is empty or ends at the last log index. Reads rely on this invariant.
    pub(crate) fn assert_tail_ends_log(&self) {
        assert!(
            self.tail
                .last()
                .is_none_or(|last| last == self.metadata.last_index()),
            "the entries in memory end where the log ends"
        );
    }

    /// Returns the index up to which the synced entries match the tail.
    pub(crate) fn synced_index(&self) -> LogIndex {
        self.unwritten_truncations
            .iter()
            .copied()
            .fold(self.positions.last(), LogIndex::min)
    }
}

/// Maps log indexes to terms. Run-length encoded as (first index, term), because terms rarely change.
#[derive(Debug, Default)]
pub(crate) struct TermIndex(VecDeque<(LogIndex, Term)>);

impl TermIndex {
    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.0.front().map(|(first, _)| *first)
    }

    pub(crate) fn push(&mut self, id: LogId) {
        if self.0.back().is_none_or(|(_, term)| *term != id.term) {
            self.0.push_back((id.index, id.term));
        }
    }

    pub(crate) fn find(&self, index: LogIndex) -> Option<Term> {
        let after = self.0.partition_point(|(first, _)| *first <= index);
        after.checked_sub(1).map(|position| self.0[position].1)
    }

    pub(crate) fn truncate(&mut self, keep: LogIndex) {
        while self.0.back().is_some_and(|(first, _)| *first > keep) {
            self.0.pop_back();
        }
    }

    /// Removes runs that end at or before `upto`; all of them when the log ends there.
    pub(crate) fn purge(&mut self, upto: LogIndex, last: LogIndex) {
        if upto >= last {
            self.0.clear();
        }
        while self.0.get(1).is_some_and(|(first, _)| *first <= upto.next()) {
            self.0.pop_front();
        }
    }
}

pub(crate) struct SharedLog {
    pub disk: Arc<dyn Disk>,
    state: Mutex<LogState>,
    /// Notified when the queue is no longer empty and the writer waits.
    work_available: Condvar,
    /// Notified when there are new spares, and when the log closes.
    space_available: Condvar,
    /// The spare that maintenance is filling. The lock serializes maintenance runs.
    pub maintenance: Mutex<Option<UnfinishedSpare>>,
    pub tail_bytes_max: usize,
    pub spares_min: usize,
    pub spares_kept_max: usize,
    pub segment_bytes_max: u64,
}

impl SharedLog {
    pub(crate) fn new(disk: Arc<dyn Disk>, state: LogState, options: &crate::Options) -> Self {
        Self {
            disk,
            state: Mutex::new(state),
            work_available: Condvar::new(),
            space_available: Condvar::new(),
            maintenance: Mutex::new(None),
            tail_bytes_max: options.tail_bytes_max,
            spares_min: options.spares_min,
            spares_kept_max: options.spares_kept_max,
            segment_bytes_max: options.segment_bytes_max,
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LogState> {
        // Poisoned means that an assertion failed on another thread: in production the process is about to end.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the writer. Costs a system call only when it sleeps.
    pub(crate) fn wake(&self, mut state: MutexGuard<'_, LogState>) {
        let is_waiting = std::mem::take(&mut state.is_writer_waiting);
        drop(state);
        if is_waiting {
            self.work_available.notify_one();
        }
    }

    /// Waits up to `limit` for a request or close, ignoring hints.
    pub(crate) fn wait_for_request(&self, limit: Duration) {
        let mut state = self.lock();
        state.is_writer_idle = false;
        if state.queue.is_empty() && !state.is_closing {
            state.is_writer_waiting = true;
            drop(self.work_available.wait_timeout(state, limit));
        }
    }

    /// Waits for a request, a hint newer than `stored_hint`, or close. Returns false once closed and drained.
    pub(crate) fn wait(&self, stored_hint: Option<LogId>) -> bool {
        let mut state = self.lock();
        state.is_writer_idle = true;
        loop {
            if !state.queue.is_empty() {
                return true;
            }
            if state.is_closing || state.stopped.is_some() {
                return false;
            }
            if state.metadata.committed > stored_hint {
                return true;
            }
            state.is_writer_waiting = true;
            state = self
                .work_available
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Waits up to `limit` for space for a new segment. Returns false if the log is closed.
    pub(crate) fn wait_for_space(&self, limit: Duration) -> bool {
        let state = self.lock();
        if state.is_closing {
            return false;
        }
        let waited = self.space_available.wait_timeout(state, limit);
        !waited.unwrap_or_else(PoisonError::into_inner).0.is_closing
    }

    pub(crate) fn notify_space(&self) {
        self.space_available.notify_one();
    }

    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.is_closing = true;
        self.wake(state);
        self.notify_space();
    }
}
