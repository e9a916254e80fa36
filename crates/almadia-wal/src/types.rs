//! Defines the contents of the log as plain values, independent of the file format.

use std::fmt;

use almadia_command::{LogIndex, MemberId, Term};
use bytes::Bytes;

use crate::WalError;

/// Called once when an operation is durable or has permanently failed. It runs on the WAL thread, or on the caller's if
/// the log is stopped or closed, so it must be cheap and must not block on the log.
pub type CompletionCallback = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// The kind of an entry. The discriminants are part of the on-disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A no-op entry that marks the start of a term.
    Blank = 0,
    /// A proposed state machine command.
    Command = 1,
    /// A membership configuration.
    Membership = 2,
}

impl EntryKind {
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(EntryKind::Blank),
            1 => Some(EntryKind::Command),
            2 => Some(EntryKind::Membership),
            _ => None,
        }
    }
}

/// A log entry. Clones share the data.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Log index, starting at 1.
    pub index: LogIndex,
    /// Term of the leader that created the entry.
    pub term: Term,
    /// The kind of entry.
    pub kind: EntryKind,
    /// `crc32c` of `data`. The proposer computes it; verified when the entry is read from a file.
    pub checksum: u32,
    /// The payload, up to about 2 MiB.
    pub data: Bytes,
}

/// Omits the data, which may be large or sensitive.
impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            index,
            term,
            kind,
            checksum,
            data,
        } = self;
        write!(
            f,
            "Entry({index} of term {term}, {kind:?}, {} bytes, {checksum:08x})",
            data.len()
        )
    }
}

impl Entry {
    /// Creates an entry and computes its checksum.
    pub fn new(index: LogIndex, term: Term, kind: EntryKind, data: Bytes) -> Self {
        Self {
            index,
            term,
            kind,
            checksum: crc32c::crc32c(&data),
            data,
        }
    }

    /// The entry's id.
    pub fn log_id(&self) -> LogId {
        LogId {
            term: self.term,
            index: self.index,
        }
    }
}

/// Uniquely identifies an entry within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// Term of the entry.
    pub term: Term,
    /// Index of the entry.
    pub index: LogIndex,
}

/// This member's vote in its latest known term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The term of the vote.
    pub term: Term,
    /// The candidate that got the vote.
    pub member: MemberId,
    /// Whether a quorum granted the vote, which makes the candidate the leader.
    pub committed: bool,
}

/// The log's state at a given position. Each segment's header contains it, so that older segments can be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogMetadata {
    pub vote: Option<Vote>,
    /// Lower bound on the commit index.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The newest entry, or the last purged one when there is none.
    pub last: Option<LogId>,
}

impl LogMetadata {
    pub(crate) fn last_index(&self) -> LogIndex {
        self.last.map_or(LogIndex(0), |last| last.index)
    }

    pub(crate) fn purged_index(&self) -> LogIndex {
        self.purged.map_or(LogIndex(0), |purged| purged.index)
    }

    /// Returns whether an entry may be appended at `index`. An empty log that was never purged may begin anywhere.
    pub(crate) fn accepts(&self, index: LogIndex) -> bool {
        index > LogIndex(0) && self.last.is_none_or(|last| index == last.index.next())
    }

    /// Drops the entries after `keep`. The purge position is unchanged.
    pub(crate) fn truncate(&mut self, keep: LogId) {
        if keep.index < self.last_index() {
            let keep = (keep.index > LogIndex(0)).then_some(keep);
            self.last = if keep.map_or(LogIndex(0), |keep| keep.index) < self.purged_index() {
                self.purged
            } else {
                keep
            };
        }
    }

    /// Purges entries up to `upto`, which may be past the end of the log after a snapshot.
    pub(crate) fn purge(&mut self, upto: LogId) {
        if upto.index > self.purged_index() {
            self.purged = Some(upto);
        }
        // This includes the last index itself, whose term may differ after a snapshot.
        if upto.index >= self.last_index() {
            self.last = Some(upto);
        }
    }

    /// Records a commit hint, unless it is older than the current one or past the end of the log.
    pub(crate) fn commit(&mut self, committed: LogId) {
        let is_newer = self.committed.is_none_or(|old| old.index < committed.index);
        if is_newer && committed.index <= self.last_index() {
            self.committed = Some(committed);
        }
    }
}
