//! Appends superseded records to a key's history without copying it.
//!
//! The published view shares every history, so a change in place would first copy it, and update the reference count of
//! each of its records. An overwrite instead links its record in front of the history. The links are merged into the
//! history when there are many, and by the next sweep.

use super::changed::FirstChanges;
use super::history::KeyHistory;
use super::version::Version;
use crate::record::{Position, Record};
use triomphe::{Arc, ArcUnion, ArcUnionBorrow};

/// Maximum number of links. A read of an old revision visits them one by one, and dropping them recurses.
const LINKS_MAX: u8 = if cfg!(test) { 3 } else { 16 };

/// A key's superseded versions: linked records, newest first, and then a [`KeyHistory`]. One pointer wide.
#[derive(Clone)]
pub(super) struct HistoryChain(ArcUnion<Link, KeyHistory>);

struct Link {
    record: Record,
    older: Option<HistoryChain>,
    /// The number of links, including this one.
    len: u8,
}

impl HistoryChain {
    /// Appends a record, which must be newer than all existing versions.
    pub(super) fn push(chain: &mut Option<Self>, record: Record) {
        let len = chain.as_ref().and_then(Self::link).map_or(0, |link| link.len) + 1;
        if len > LINKS_MAX {
            return Self::update(chain, |history| history.push(record));
        }
        let older = chain.take();
        *chain = Some(Self(ArcUnion::from_first(Arc::new(Link { record, older, len }))));
    }

    /// Merges the links, and changes the history. Removes the chain if no version is left.
    pub(super) fn update(chain: &mut Option<Self>, change: impl FnOnce(&mut KeyHistory)) {
        let mut history = chain.take().map_or_else(Arc::default, Self::into_history);
        change(Arc::make_mut(&mut history));
        *chain = (!history.is_empty()).then(|| Self(ArcUnion::from_second(history)));
    }

    /// Merges the links into the history.
    pub(super) fn merge(chain: &mut Option<Self>) {
        if chain.as_ref().and_then(Self::link).is_some() {
            Self::update(chain, |_| {});
        }
    }

    fn into_history(self) -> Arc<KeyHistory> {
        // The cache misses of plain reads overlap, whereas those of atomic increments are serialized.
        std::hint::black_box(self.touch());
        let records: Vec<Record> = self.records().cloned().collect();
        let mut history = (self.end().0.as_second()).map_or_else(Arc::default, |history| history.clone_arc());
        drop(self);
        let merged = Arc::make_mut(&mut history);
        records.into_iter().rev().for_each(|record| merged.push(record));
        history
    }

    /// The newest version before `end`.
    pub(super) fn before(&self, end: Position) -> Option<Version<'_>> {
        match self.0.borrow() {
            ArcUnionBorrow::First(link) if link.record.position() < end => {
                Some(Version::Resident(&link.get().record))
            }
            ArcUnionBorrow::First(link) => link.get().older.as_ref()?.before(end),
            ArcUnionBorrow::Second(history) => history.get().before(end),
        }
    }

    pub(super) fn find_changes(&self, found: &mut FirstChanges) {
        for record in self.records() {
            found.add(Version::Resident(record));
        }
        if let Some(history) = self.end().history() {
            history.since(found.start()).all(|version| found.add(version));
        }
    }

    pub(super) fn has_records(&self) -> bool {
        self.history().is_none_or(KeyHistory::has_records)
    }

    pub(super) fn encoded_bytes(&self) -> u64 {
        let linked: u64 = self.records().map(Record::encoded_len).sum();
        linked + self.end().history().map_or(0, KeyHistory::encoded_bytes)
    }

    /// Prefetches the newest records.
    pub(super) fn touch(&self) -> i64 {
        let merged = self.history().map_or(0, KeyHistory::touch);
        self.records()
            .fold(merged, |all, record| all ^ record.mod_revision().0)
    }

    fn link(&self) -> Option<&Link> {
        self.0.as_first().map(|link| link.get())
    }

    /// The whole history, unless there are links.
    pub(super) fn history(&self) -> Option<&KeyHistory> {
        self.0.as_second().map(|history| history.get())
    }

    fn links(&self) -> impl Iterator<Item = &Link> {
        std::iter::successors(self.link(), |link| link.older.as_ref()?.link())
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.links().map(|link| &link.record)
    }

    /// The last element: the history, if there is one.
    fn end(&self) -> &Self {
        self.links()
            .filter_map(|link| link.older.as_ref())
            .last()
            .unwrap_or(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_command::Revision;

    #[test]
    fn appending_to_shared_history_copies_no_record() {
        let record = |revision| Record::tombstone(b"key", (Revision(revision), 0), &[]);
        let (first, mut chain) = (record(1), None);
        HistoryChain::update(&mut chain, |history| history.push(first.clone()));
        let mut published = Vec::new();
        for revision in 2..=1 + i64::from(LINKS_MAX) {
            published.push(chain.clone().unwrap());
            HistoryChain::push(&mut chain, record(revision));
        }
        assert_eq!(first.holders(), 2);

        HistoryChain::push(&mut chain, record(9));
        published.extend(chain);
        let newest = |chain: &HistoryChain| chain.before((Revision(10), 0)).unwrap().revision().0;
        assert_eq!(Vec::from_iter(published.iter().map(newest)), [1, 2, 3, 9]);
        assert_eq!(published[3].links().count(), 0, "a long chain is merged");
    }
}
