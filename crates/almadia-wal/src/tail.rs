//! Caches the newest entries in memory, including those that are not yet durable.
//!
//! Unsynced entries are never evicted.

use std::collections::VecDeque;

use almadia_command::LogIndex;

use crate::types::Entry;

/// The in-memory suffix of the log.
#[derive(Debug, Default)]
pub(crate) struct TailCache {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl TailCache {
    pub(crate) fn first(&self) -> Option<LogIndex> {
        self.entries.front().map(|entry| entry.index)
    }

    pub(crate) fn last(&self) -> Option<LogIndex> {
        self.entries.back().map(|entry| entry.index)
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        assert!(
            self.last().is_none_or(|last| last.next() == entry.index),
            "the entries in memory are consecutive"
        );
        self.bytes += cost(&entry);
        self.entries.push_back(entry);
    }

    /// Iterates over the entries starting at `index`.
    pub(crate) fn from(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        let skip = self
            .first()
            .map_or(0, |first| index.get().saturating_sub(first.get()));
        self.entries.range((skip as usize).min(self.entries.len())..)
    }

    pub(crate) fn truncate(&mut self, keep: LogIndex) {
        while self.entries.back().is_some_and(|entry| entry.index > keep) {
            self.bytes -= self.entries.pop_back().map_or(0, |entry| cost(&entry));
        }
    }

    /// Moves entries up to `upto` into `dropped`, so that they are freed outside the lock.
    pub(crate) fn purge(&mut self, upto: LogIndex, dropped: &mut Vec<Entry>) {
        while self.entries.front().is_some_and(|entry| entry.index <= upto) {
            self.drop_first(dropped);
        }
    }

    /// Evicts the oldest entries into `dropped` until the tail fits in `bytes_max`. Keeps entries after `synced`.
    pub(crate) fn shrink(&mut self, bytes_max: usize, synced: LogIndex, dropped: &mut Vec<Entry>) {
        while self.bytes > bytes_max && self.entries.front().is_some_and(|entry| entry.index <= synced) {
            self.drop_first(dropped);
        }
    }

    fn drop_first(&mut self, dropped: &mut Vec<Entry>) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= cost(&entry);
            dropped.push(entry);
        }
    }
}

/// Estimates the memory usage of an entry.
fn cost(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}
