//! Copies new changes from the store to the retained history, in bounded steps.

use super::catalog::HistoryFile;
use super::directory::{HistoryDirectory, TemporaryFile, expired_before_ms};
use super::file::HistoryWriter;
use crate::bounds::prefix_end;
use crate::changes::{ChangePage, ChangeQuery};
use crate::disk::disk_store::{DiskStore, Options};
use crate::disk::error::{Damage, StorageError};
use crate::disk::segment_writer::SegmentWriter;
use crate::record::{Position, end_of};
use crate::{Refusal, View};
use almadia_command::planted::Mutant;
use almadia_command::{RetentionPolicy, Revision};
use bytes::Bytes;

/// The changes of one step, in blocks.
const STEP_BLOCKS: u64 = 32;

/// Maximum number of steps that a checkpoint waits for. A crash before the remaining ones leaves a gap.
const CHECKPOINT_STEPS_MAX: usize = 1024;

/// A file takes at most 1/N of the history's space, because files are removed whole.
const FILE_SHARE: u64 = 16;

/// After this many consecutive failures, compacted changes are given up, so that their memory is freed.
const FAILURES_MAX: u32 = 3;

/// The revisions that the next file will cover.
pub(super) struct OpenInterval {
    after: Revision,
    start_ms: u64,
    next: Position,
    /// `None` until the interval has a retained change.
    content: Option<(HistoryWriter, TemporaryFile)>,
}

impl OpenInterval {
    fn new(after: Revision, start_ms: u64) -> Self {
        Self {
            after,
            start_ms,
            next: end_of(after),
            content: None,
        }
    }

    pub(super) fn len_bytes(&self) -> u64 {
        self.content.as_ref().map_or(0, |(writer, _)| writer.len_bytes())
    }
}

impl DiskStore {
    /// Copies some changes of `view` to the retained history. Returns true if more remain. Errors are logged, because
    /// they must not affect the store.
    pub fn retain_history(&mut self, view: &View) -> bool {
        let bytes_max = self.history_bytes_max(view);
        let Some(history) = &mut self.history else {
            return false;
        };
        let policy = view.retention.active();
        let Some(policy) = history.adopt_series(view).then_some(policy).flatten() else {
            return false;
        };
        let mut step = WriteStep {
            history,
            view,
            policy,
            bytes_max,
            options: self.options,
            next_generation: &mut self.next_generation,
        };
        let outcome = step.run();
        if let Err(error) = &outcome {
            history.failures = history.failures.saturating_add(1);
            if history.failures == 1 {
                tracing::warn!(%error, "failed to write the retained history; retrying");
            } else if history.failures >= FAILURES_MAX {
                history.note_written(view.compacted);
            }
        }
        history.trim(bytes_max, 0);
        outcome.unwrap_or(false)
    }

    /// Retains the changes that a checkpoint of `view` is about to drop for good.
    pub(in crate::disk) fn retain_compacted_history(&mut self, view: &View) {
        for _ in 0..CHECKPOINT_STEPS_MAX {
            if !view.is_history_overdue() || !self.retain_history(view) {
                return;
            }
        }
    }
}

impl HistoryDirectory {
    fn note_written(&self, revision: Revision) {
        let (series, written) = {
            let mut state = self.shared.state();
            state.written = state.written.max(revision);
            (state.series, state.written)
        };
        self.release_views(|pinned| pinned.view.retention.series <= series && pinned.until <= written);
    }
}

struct WriteStep<'a> {
    history: &'a mut HistoryDirectory,
    view: &'a View,
    policy: &'a RetentionPolicy,
    bytes_max: u64,
    options: Options,
    next_generation: &'a mut u64,
}

impl WriteStep<'_> {
    /// An error discards the open interval, so the next step starts it again.
    fn run(&mut self) -> Result<bool, StorageError> {
        let view = self.view;
        let Some(mut open) = self.history.open.take() else {
            self.history.open = self.begin().map_err(unreadable)?;
            return Ok(self.history.open.is_some());
        };
        let pinned = self.history.shared.state().pinned_with(open.next.0).cloned();
        let Some(source) = (view.compacted < open.next.0)
            .then_some(view)
            .or(pinned.as_deref())
        else {
            // A snapshot or an import has skipped the revision.
            if Mutant::RetainedGapIgnored.is_planted() {
                open.next = end_of(view.compacted);
                self.history.open = Some(open);
                return Ok(true);
            }
            self.history.note_written(open.next.0);
            return Ok(true);
        };
        let page = self.read(source, open.next).map_err(unreadable)?;
        self.append(&mut open, &page)?;
        if open.len_bytes() >= self.bytes_max {
            tracing::warn!(
                bytes_max = self.bytes_max,
                "the disk has no space for the retained history; undo on this member will end at the last compaction"
            );
            self.history.note_written(source.revision);
            return Ok(source.revision < view.revision);
        }
        let has_more = open.next.0 <= view.revision;
        if self.is_complete(&open, has_more) && open.next <= end_of(source.revision) {
            open = self.close(open, source)?;
        }
        self.history.open = Some(open);
        Ok(has_more)
    }

    /// Starts at the oldest change that is available, wanted and not written. Returns `None` for an outdated view.
    fn begin(&self) -> Result<Option<OpenInterval>, Refusal> {
        self.history.note_written(self.view.retained_since());
        let (written, pinned) = {
            let state = self.history.shared.state();
            (state.written, state.pinned.first().cloned())
        };
        let pinned = pinned.filter(|pinned| pinned.until <= self.view.compacted);
        let source = pinned.as_ref().map_or(self.view, |pinned| &pinned.view);
        let expired = source.revision_at(expired_before_ms(self.view, 0))?;
        let after = written.max(source.compacted).max(expired.unwrap_or_default());
        if after > source.revision {
            return Ok(None);
        }
        self.history.note_written(after);
        Ok(Some(OpenInterval::new(after, source.time_of_state(after)?)))
    }

    fn read(&self, source: &View, from: Position) -> Result<ChangePage, Refusal> {
        let mut query = match &self.policy.prefixes[..] {
            [prefix] => ChangeQuery::new(prefix.clone(), prefix_end(prefix).into(), from),
            _ => ChangeQuery::new(Bytes::new(), Bytes::new(), from),
        };
        (query.previous, query.fills_cache) = (true, false);
        query.bytes_max = (STEP_BLOCKS * self.options.block_bytes as u64).min(self.file_bytes());
        source.read_changes(&query, |key| self.policy.selects(key))
    }

    fn append(&mut self, open: &mut OpenInterval, page: &ChangePage) -> Result<(), StorageError> {
        let disk = &self.history.shared.disk;
        for change in &page.changes {
            let (writer, _) = match &mut open.content {
                Some(content) => content,
                none => {
                    let file = TemporaryFile::new(disk, self.next_generation);
                    // Each record has two versions.
                    let segment =
                        SegmentWriter::create(&**disk, file.generation, 2 * self.options.block_bytes)?;
                    none.insert((HistoryWriter::new(segment), file))
                }
            };
            writer.push(change)?;
        }
        open.next = page.next;
        Ok(())
    }

    /// An interval without changes stays open until a compaction reaches it, so that an idle member writes nothing.
    fn is_complete(&self, open: &OpenInterval, has_more: bool) -> bool {
        let is_awaited = open.after < self.view.compacted && self.view.compacted < open.next.0;
        let is_due = |(writer, _): &(HistoryWriter, _)| {
            !has_more || writer.has_many_keys() || writer.len_bytes() >= self.file_bytes()
        };
        open.next.1 == 0 && (is_awaited || open.content.as_ref().is_some_and(is_due))
    }

    fn file_bytes(&self) -> u64 {
        (self.options.segment_bytes / 4).min(self.bytes_max / FILE_SHARE)
    }

    /// Adds the interval's file, and returns the next interval.
    fn close(&mut self, open: OpenInterval, source: &View) -> Result<OpenInterval, StorageError> {
        let last = Revision(open.next.0.0 - 1);
        let end_ms = source.time_of_state(last).map_err(unreadable)?;
        let mut file = HistoryFile {
            series: self.view.retention.series,
            after: open.after,
            last,
            start_ms: open.start_ms,
            end_ms,
            bytes: 0,
        };
        let before = self.history.shared.state().files.covering(open.after);
        let mut content = None;
        if let Some((writer, temporary)) = open.content {
            (file.bytes, content) = (writer.finish()?, Some(temporary));
        } else if let Some(empty) = before.filter(|before| before.bytes == 0) {
            (file.after, file.start_ms) = (empty.after, empty.start_ms);
        }
        self.history.add(file, content)?;
        self.history.note_written(last);
        self.history.failures = 0;
        Ok(OpenInterval::new(last, end_ms))
    }
}

fn unreadable(refusal: Refusal) -> StorageError {
    Damage::new("a segment", refusal.to_string()).into()
}
