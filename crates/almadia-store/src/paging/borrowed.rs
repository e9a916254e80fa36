//! Returns record references that live as long as their view, even for evicted records.
//!
//! These functions cannot return errors, and records read from disk stay in memory until the view is dropped. The
//! server therefore does not use them.

use crate::outcome::Refusal;
use crate::record::Record;
use crate::view::View;
use almadia_command::Revision;
use std::borrow::Cow;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Records that were read from disk and borrowed by callers. A clone is empty.
#[derive(Default)]
pub(crate) struct PinnedRecords {
    count: AtomicU64,
    root: Node,
}

/// A node of an append-only binary tree. The bits of a record's index give its path from the root.
#[derive(Default)]
struct Node {
    record: OnceLock<Record>,
    children: OnceLock<Box<[Node; 2]>>,
}

impl Clone for PinnedRecords {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl View {
    /// The newest version of `key`, if the key exists.
    ///
    /// # Panics
    /// Panics if the record is evicted and unreadable. [`View::range`] returns an error instead.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        Some(self.pin(self.load(self.newest(key)?)))
    }

    /// Like [`View::changes_after`], but also includes compacted records that are not yet checkpointed.
    ///
    /// # Panics
    /// Panics if an evicted record cannot be read.
    pub fn records_after(&self, revision: Revision) -> impl Iterator<Item = &Record> {
        self.changes_after(revision).map(|record| self.pin(record))
    }

    /// Like [`View::history`], but returns references.
    ///
    /// # Panics
    /// Panics if an evicted record cannot be read.
    pub fn versions(&self, key: &[u8], below: Option<Revision>) -> impl Iterator<Item = &Record> {
        self.history(key, below).map(|record| self.pin(record))
    }

    fn pin<'a>(&'a self, record: Result<Cow<'a, Record>, Refusal>) -> &'a Record {
        let record = match record.expect("an evicted record can be read") {
            Cow::Borrowed(record) => return record,
            Cow::Owned(record) => record,
        };
        let (mut node, mut path) = (
            &self.pinned.root,
            self.pinned.count.fetch_add(1, Ordering::Relaxed),
        );
        while path > 0 {
            node = &node.children.get_or_init(Box::default)[(path % 2) as usize];
            path /= 2;
        }
        node.record.get_or_init(|| record)
    }
}
