//! Reads compacted changes from the retained history, and looks up its times.

use super::RetainedHistory;
use super::catalog::HistoryFile;
use super::file::HistoryReader;
use super::filter::ChangeFilter;
use crate::changes::{ChangePage, ChangeQuery, PageContent, SCANNED_BYTES_MAX};
use crate::disk::error::StorageError;
use crate::outcome::Refusal;
use crate::record::{Position, end_of};
use crate::view::View;
use almadia_command::Revision;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Maximum number of files that one page searches, so that a stream makes progress on a slow disk too.
const PAGE_FILES_MAX: usize = 32;

/// The disk space of a member's retained history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetainedUsage {
    /// The size of the files.
    pub bytes: u64,
    /// The size above which the oldest files are removed early; 0 while nothing is retained.
    pub bytes_max: u64,
}

/// Where the compacted changes of a revision are.
pub(super) enum ChangeSource {
    File(HistoryFile),
    Pinned(Arc<View>),
}

impl View {
    /// The disk space of the retained history, as of the storage thread's last check.
    pub fn retained_usage(&self) -> RetainedUsage {
        (self.retained.as_ref()).map_or_else(RetainedUsage::default, |history| history.state().usage)
    }

    /// The oldest compacted revision after which this member has all retained changes.
    pub fn oldest_retained_revision(&self) -> Option<Revision> {
        self.retained_sources().last().map(|(after, _)| after)
    }

    /// The time of [`View::oldest_retained_revision`]. May block on disk I/O.
    ///
    /// # Errors
    /// [`Refusal::Corrupt`] when an evicted record cannot be read.
    pub fn oldest_retained_time_ms(&self) -> Result<Option<u64>, Refusal> {
        let time_ms = self
            .retained_sources()
            .last()
            .map(|(after, source)| match source {
                ChangeSource::File(file) => Ok(file.start_ms),
                ChangeSource::Pinned(view) => view.time_of_state(after),
            });
        time_ms.transpose()
    }

    /// For a time before [`View::earliest_time_ms`], returns a revision at which the retained keys were as at that time.
    /// Blocks on disk I/O.
    ///
    /// # Errors
    /// See [`View::read_retained_changes`].
    pub fn retained_revision_at(&self, time_ms: u64) -> Result<Option<Revision>, Refusal> {
        for (after, source) in self.retained_sources() {
            match source {
                ChangeSource::Pinned(view) => {
                    if let Some(found) = view.revision_at(time_ms)? {
                        return Ok((found >= after).then_some(found));
                    }
                }
                ChangeSource::File(file) if file.start_ms <= time_ms => {
                    return self.blocking(|| self.revision_in(&file, time_ms)).map(Some);
                }
                ChangeSource::File(_) => {}
            }
        }
        Ok(None)
    }

    fn revision_in(&self, file: &HistoryFile, time_ms: u64) -> Result<Revision, Refusal> {
        let mut found = file.after;
        self.read_file(file, |reader| {
            let mut blocks = reader.all_blocks();
            reader.seek(&mut blocks, |first| (1..=time_ms).contains(&first.time_ms()))?;
            reader.scan(&mut blocks, Position::default(), |change| {
                if change.time_ms() > time_ms {
                    return Some(ControlFlow::Break(()));
                }
                found = change.position.0;
                Some(ControlFlow::Continue(()))
            })
        })?;
        Ok(found)
    }

    /// Like [`View::read_changes`], for the compacted revisions and the keys that the policy selects. The page ends at
    /// the compacted revision or earlier. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if this member has not retained the first revision; [`Refusal::Corrupt`] for an unreadable file.
    pub fn read_retained_changes(
        &self,
        query: &ChangeQuery,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<ChangePage, Refusal> {
        ChangeFilter::new(query, Vec::new()).read_retained(self, query, is_wanted)
    }

    fn read_page(
        &self,
        file: &HistoryFile,
        query: &ChangeQuery,
        filter: &mut ChangeFilter,
        scanned_bytes: &mut u64,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<ChangePage, Refusal> {
        let mut content = PageContent::new(query);
        let mut next = end_of(query.last.min(file.last)).max(query.from);
        self.read_file(file, |reader| {
            let mut blocks = match filter.unread.take() {
                Some((other, from, blocks)) if (other, from) == (*file, query.from) => blocks,
                _ => {
                    let mut blocks = reader.select(filter)?;
                    if query.from > end_of(file.after) {
                        reader.seek(&mut blocks, |first| first.position <= query.from)?;
                    }
                    blocks
                }
            };
            reader.scan(&mut blocks, query.from, |change| {
                let has_scanned_enough = *scanned_bytes >= SCANNED_BYTES_MAX || change.position >= next;
                let end = content.end_before(change.position);
                if let Some(end) = end.or(has_scanned_enough.then_some(change.position)) {
                    next = next.min(end);
                    return Some(ControlFlow::Break(()));
                }
                *scanned_bytes += change.len_bytes();
                if filter.contains(change.key) && is_wanted(change.key) && change.is_accepted_by(filter)? {
                    content.push(change.decode(query.previous)?);
                }
                Some(ControlFlow::Continue(()))
            })?;
            filter.unread = Some((*file, next, blocks));
            Ok(())
        })?;
        Ok(ChangePage {
            changes: content.changes,
            next,
        })
    }

    /// Runs `read` unless the file is empty.
    fn read_file(
        &self,
        file: &HistoryFile,
        read: impl FnOnce(&mut HistoryReader) -> Result<(), StorageError>,
    ) -> Result<(), Refusal> {
        let Some(history) = self.retained.as_ref().filter(|_| file.bytes > 0) else {
            return Ok(());
        };
        HistoryReader::open(&*history.disk, file.name(), file)
            .and_then(|mut reader| read(&mut reader))
            .map_err(|error| history.note_failure(file, &error))
    }

    /// Iterates backwards from the compacted revision up to the first gap, with the revision before each source.
    pub(super) fn retained_sources(&self) -> impl Iterator<Item = (Revision, ChangeSource)> {
        let newest = self.retained_source(self.compacted);
        std::iter::successors(newest, |(after, _)| self.retained_source(*after))
    }

    fn retained_source(&self, revision: Revision) -> Option<(Revision, ChangeSource)> {
        self.retention
            .active()
            .filter(|_| revision > self.retained_since())?;
        let state = self.retained.as_ref()?.state();
        if let Some(file) = state.file_with(self, revision) {
            return Some((file.after, ChangeSource::File(file)));
        }
        // A view from an earlier series has changes that were not to be retained.
        let view =
            (state.pinned_with(revision)).filter(|view| view.retention.series == self.retention.series)?;
        Some((
            view.compacted.max(self.retained_since()),
            ChangeSource::Pinned(view.clone()),
        ))
    }
}

impl ChangeFilter {
    /// Like [`View::read_changes`], for the selected changes.
    ///
    /// # Errors
    /// As there.
    pub fn read(
        &self,
        view: &View,
        query: &ChangeQuery,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<ChangePage, Refusal> {
        let judged = ChangeQuery {
            previous: query.previous || self.is_skipped.is_some(),
            ..query.clone()
        };
        let mut page = view.read_changes(&judged, |key| self.contains(key) && is_wanted(key))?;
        page.changes.retain(|change| self.accepts(change));
        if !query.previous {
            page.changes.iter_mut().for_each(|change| change.previous = None);
        }
        Ok(page)
    }

    /// Like [`View::read_retained_changes`], for the selected changes.
    ///
    /// # Errors
    /// As there.
    pub fn read_retained(
        &mut self,
        view: &View,
        query: &ChangeQuery,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<ChangePage, Refusal> {
        let policy = view.retention.active().ok_or(Refusal::Compacted)?;
        let mut query = ChangeQuery {
            last: query.last.min(view.compacted),
            ..query.clone()
        };
        let mut file = match view.retained_source(query.from.0).ok_or(Refusal::Compacted)?.1 {
            ChangeSource::Pinned(view) => {
                return self.read(&view, &query, |key| policy.selects(key) && is_wanted(key));
            }
            ChangeSource::File(file) => file,
        };
        let (mut file_count, mut scanned_bytes) = (1, 0);
        view.blocking(|| {
            loop {
                let page = view.read_page(&file, &query, self, &mut scanned_bytes, &is_wanted)?;
                let is_passed =
                    page.changes.is_empty() && file.last < page.next.0 && page.next.0 <= query.last;
                match view.retained_source(page.next.0) {
                    Some((_, ChangeSource::File(next))) if is_passed && file_count < PAGE_FILES_MAX => {
                        (file, query.from, file_count) = (next, page.next, file_count + 1);
                    }
                    _ => return Ok(page),
                }
            }
        })
    }
}

impl RetainedHistory {
    /// Turns a corrupt file into a gap, which a peer's file can close.
    pub(super) fn note_failure(&self, file: &HistoryFile, error: &StorageError) -> Refusal {
        if !matches!(error, StorageError::Damaged(_)) {
            tracing::warn!(%error, "failed to read the retained history");
            return Refusal::Corrupt;
        }
        // The file may have expired during the read.
        if self.state().files.remove(file).is_none() {
            return Refusal::Compacted;
        }
        self.state().damaged.push(*file);
        tracing::error!(%error, "found a corrupt file in the retained history; copying its changes from a peer. Check the disk for hardware errors");
        Refusal::Corrupt
    }
}
