//! Provides access to all versions of one key in a leaf.

use super::PendingTombstone;
use super::leaf::Leaf;
use super::version::Version;
use crate::record::{Position, Record, end_of};
use almadia_command::Revision;
use std::borrow::Cow;

/// One key's versions.
#[derive(Clone, Copy)]
pub(crate) struct EntryRef<'a> {
    pub(super) leaf: &'a Leaf,
    pub(super) slot: usize,
    pub(super) pending: &'a [PendingTombstone],
}

impl<'a> EntryRef<'a> {
    pub(crate) fn key(self) -> Vec<u8> {
        self.leaf.key(self.slot)
    }

    /// The newest version, which may be a tombstone.
    #[inline(always)]
    pub(crate) fn newest(self) -> Version<'a> {
        (self.pending_before((Revision(i64::MAX), 0))).unwrap_or_else(|| self.leaf.newest(self.slot))
    }

    #[inline(always)]
    fn newest_before(self, end: Position) -> Option<Version<'a>> {
        (self.pending_before(end)).or_else(|| self.leaf.before(self.slot, end))
    }

    /// Returns the key's pending tombstone, if it has one before `end`.
    #[inline(always)]
    fn pending_before(self, end: Position) -> Option<Version<'a>> {
        let oldest = self.pending.first()?;
        if end <= oldest.tombstone.first().position() || !self.leaf.is_live(self.slot) {
            return None;
        }
        self.find_pending(end)
    }

    #[cold]
    fn find_pending(self, end: Position) -> Option<Version<'a>> {
        let key = self.key();
        let position = (self.pending.iter()).find_map(|pending| pending.position_of(&key))?;
        (position < end).then(|| self.leaf.tombstone_at(self.slot, position))
    }

    /// Returns the version visible at `revision` (by default the latest), or `None` if the key did not exist.
    #[inline(always)]
    pub(crate) fn version_at(self, revision: Option<Revision>) -> Option<Version<'a>> {
        let seen = match revision {
            Some(revision) => self.newest_before(end_of(revision))?,
            None if self.leaf.is_live(self.slot) => self.newest(),
            None => return None,
        };
        (!seen.is_tombstone()).then_some(seen)
    }

    /// Returns the version visible at `revision` as a record or stub.
    #[inline(always)]
    pub(crate) fn at(self, revision: Option<Revision>) -> Option<Cow<'a, Record>> {
        self.version_at(revision).map(|version| self.record(version))
    }

    /// The versions before `end`, newest first, tombstones included.
    pub(crate) fn before(self, mut end: Position) -> impl Iterator<Item = Version<'a>> {
        std::iter::from_fn(move || {
            self.newest_before(end)
                .inspect(|version| end = version.position())
        })
    }

    /// Returns the record for `version`, or a stub if it is evicted.
    #[inline(always)]
    pub(crate) fn record(self, version: Version<'a>) -> Cow<'a, Record> {
        match version {
            Version::Resident(record) => Cow::Borrowed(record),
            Version::Evicted(metadata) => Cow::Owned(metadata.record(&self.key())),
        }
    }
}
