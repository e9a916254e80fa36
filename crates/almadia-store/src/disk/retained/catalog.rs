//! Names the files of the retained history, and finds them by revision.

use almadia_command::Revision;
use std::collections::VecDeque;

pub(super) const DIRECTORY: &str = "retained";

/// The space that even an empty file is assumed to take.
const FILE_BYTES_MIN: u64 = 4096;

/// A file with all retained changes of the revisions `after + 1..=last`. Any later changes in it are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HistoryFile {
    pub(super) series: u64,
    pub(super) after: Revision,
    pub(super) last: Revision,
    /// A time at which `after` was the current revision.
    pub(super) start_ms: u64,
    /// No change in the file is later than this.
    pub(super) end_ms: u64,
    /// The file's length, which is 0 if the interval has no retained change.
    pub(super) bytes: u64,
}

impl HistoryFile {
    /// The name has all fields, so that a start reads no file.
    pub(super) fn name(&self) -> String {
        let Self {
            series,
            after,
            last,
            start_ms,
            end_ms,
            bytes,
        } = self;
        format!(
            "{DIRECTORY}/{series}-{:019}-{:019}-{start_ms}-{end_ms}-{bytes}.seg",
            after.0, last.0
        )
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut fields = name.rsplit('/').next()?.strip_suffix(".seg")?.split('-');
        let mut next = || fields.next()?.parse::<i64>().ok();
        let file = Self {
            series: next()?.cast_unsigned(),
            after: Revision(next()?),
            last: Revision(next()?),
            start_ms: next()?.cast_unsigned(),
            end_ms: next()?.cast_unsigned(),
            bytes: next()?.cast_unsigned(),
        };
        (file.after < file.last && file.name() == name).then_some(file)
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.bytes.max(FILE_BYTES_MIN)
    }

    fn contains(&self, other: &Self) -> bool {
        self.after <= other.after && other.last <= self.last
    }
}

/// Files in order of their revisions. They may overlap and have gaps, but none contains another.
#[derive(Debug, Default)]
pub(super) struct FileCatalog {
    files: VecDeque<HistoryFile>,
    bytes: u64,
}

impl FileCatalog {
    /// Adds a file, and returns those that have become redundant, which may be the file itself.
    pub(super) fn insert(&mut self, file: HistoryFile) -> Vec<HistoryFile> {
        if let Some(other) = self.covering(file.last).filter(|other| other.contains(&file)) {
            return Vec::from_iter((other != file).then_some(file));
        }
        let start = self.files.partition_point(|other| other.after < file.after);
        let end = self.files.partition_point(|other| other.last <= file.last);
        let redundant = Vec::from_iter(self.files.drain(start..end));
        self.files.insert(start, file);
        let freed_bytes = redundant.iter().map(HistoryFile::disk_bytes);
        self.bytes = freed_bytes.fold(self.bytes.saturating_add(file.disk_bytes()), u64::saturating_sub);
        redundant
    }

    pub(super) fn remove(&mut self, file: &HistoryFile) -> Option<HistoryFile> {
        let at = self.files.iter().position(|other| other == file)?;
        self.bytes = self.bytes.saturating_sub(file.disk_bytes());
        self.files.remove(at)
    }

    pub(super) fn covering(&self, revision: Revision) -> Option<HistoryFile> {
        let at = self.files.partition_point(|file| file.last < revision);
        self.files.get(at).filter(|file| file.after < revision).copied()
    }

    pub(super) fn oldest(&self) -> Option<HistoryFile> {
        self.files.front().copied()
    }

    pub(super) fn newest(&self) -> Option<HistoryFile> {
        self.files.back().copied()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = HistoryFile> + ExactSizeIterator {
        self.files.iter().copied()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}
