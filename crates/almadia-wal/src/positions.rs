//! Indexes the file positions of entries, using a few dozen bytes per frame.
//!
//! The index follows the frames on disk, so it lacks queued changes that callers already see. It performs no I/O.

use std::collections::VecDeque;

use almadia_command::LogIndex;

use crate::types::LogId;

/// Consecutive entries in one frame. A frame may contain several versions of an index (entries, a truncation, entries);
/// only the last one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryRun {
    pub first: LogIndex,
    pub last: LogIndex,
    pub sequence: u64,
    pub offset: u64,
    /// Length of the frame, with padding.
    pub frame_bytes: u32,
}

/// A frame's change to the position index. An `EntryRun` gets its position once the frame is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PositionChange {
    Entries { first: LogIndex, last: LogIndex },
    Truncate(LogId),
    Purge(LogId),
}

impl PositionChange {
    /// Appends the entry at `index` to a list of position changes.
    pub(crate) fn add_entry(effects: &mut Vec<PositionChange>, index: LogIndex) {
        match effects.last_mut() {
            Some(PositionChange::Entries { last, .. }) if last.next() == index => *last = index,
            _ => effects.push(PositionChange::Entries {
                first: index,
                last: index,
            }),
        }
    }
}

/// The position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramePosition {
    pub sequence: u64,
    pub offset: u64,
    pub frame_bytes: u32,
}

/// An index of all readable entry runs, sorted by both log index and file position.
#[derive(Debug, Default)]
pub(crate) struct PositionIndex {
    runs: VecDeque<EntryRun>,
    /// The newest entry on disk.
    last: LogIndex,
    /// The purge index on disk. Segments before it may be removed.
    purged: LogIndex,
}

impl PositionIndex {
    /// Creates the index for a log whose older segments were removed.
    pub(crate) fn beginning_after(last: LogIndex, purged: LogIndex) -> Self {
        Self {
            runs: VecDeque::new(),
            last,
            purged,
        }
    }

    pub(crate) fn last(&self) -> LogIndex {
        self.last
    }

    pub(crate) fn first_run(&self) -> Option<&EntryRun> {
        self.runs.front()
    }

    pub(crate) fn apply(&mut self, position: FramePosition, effects: &[PositionChange]) {
        for effect in effects {
            match *effect {
                PositionChange::Entries { first, last } => self.push(position, first, last),
                PositionChange::Truncate(keep) => self.truncate(keep.index),
                PositionChange::Purge(upto) => self.purge(upto.index),
            }
        }
    }

    /// The run that contains an entry.
    pub(crate) fn find(&self, index: LogIndex) -> Option<EntryRun> {
        let at = self.runs.partition_point(|run| run.last < index);
        self.runs.get(at).filter(|run| run.first <= index).copied()
    }

    /// Whether this segment and all older ones are no longer needed.
    pub(crate) fn is_obsolete(&self, sequence: u64) -> bool {
        self.runs.front().is_none_or(|run| run.sequence > sequence)
    }

    fn push(&mut self, position: FramePosition, first: LogIndex, last: LogIndex) {
        let FramePosition {
            sequence,
            offset,
            frame_bytes,
        } = position;
        self.last = last;
        if last <= self.purged {
            return;
        }
        self.runs.push_back(EntryRun {
            first,
            last,
            sequence,
            offset,
            frame_bytes,
        });
    }

    fn truncate(&mut self, keep: LogIndex) {
        while let Some(run) = self.runs.back_mut() {
            if run.first <= keep {
                run.last = run.last.min(keep);
                break;
            }
            self.runs.pop_back();
        }
        self.last = self.last.min(keep.max(self.purged));
    }

    pub(crate) fn purge(&mut self, upto: LogIndex) {
        self.purged = self.purged.max(upto);
        self.last = self.last.max(upto);
        while self.runs.front().is_some_and(|run| run.last <= self.purged) {
            self.runs.pop_front();
        }
    }
}
