//! Finds a range's changes in the compacted revision, whose tombstones the index lacks.
//!
//! A large revision consists of a few deletions, each in key order. One scan finds them, and all readers search them.

use crate::bounds::KeyBounds;
use crate::index::FirstChanges;
use crate::outcome::Refusal;
use crate::steps;
use crate::view::View;
use almadia_command::Revision;
use std::ops::Range;
use std::sync::Arc;

/// Searching a run stops at this many records, which are read in any case.
const UNSEARCHED_MAX: u32 = if cfg!(test) { 1 } else { 8 };

/// The changes of one revision, as runs of consecutive sub-revisions with ascending keys.
pub(super) struct SortedRuns {
    revision: Revision,
    runs: Vec<Range<u32>>,
}

impl View {
    /// Adds the changes within `bounds`, and a few others.
    pub(super) fn find_compacted_changes(
        &self,
        bounds: KeyBounds<'_>,
        found: &mut FirstChanges,
    ) -> Result<(), Refusal> {
        let mut read = self.change_reader(true);
        let mut narrow = |mut subs: Range<u32>, is_before: &dyn Fn(&[u8]) -> bool| {
            while subs.end - subs.start > UNSEARCHED_MAX {
                steps::count();
                let middle = subs.start.midpoint(subs.end);
                match is_before(read((self.compacted, middle))?.key()) {
                    true => subs.start = middle + 1,
                    false => subs.end = middle,
                }
            }
            Ok::<_, Refusal>(subs)
        };
        for run in &self.sorted_runs()?.runs {
            let start = narrow(run.clone(), &|key| key < bounds.start)?.start;
            let end = narrow(run.clone(), &|key| key < bounds.start || bounds.contains(key))?.end;
            found.add_all(self.compacted, start..end);
        }
        Ok(())
    }

    fn sorted_runs(&self) -> Result<Arc<SortedRuns>, Refusal> {
        let cached = self.change_lists.compacted.load_full();
        if let Some(runs) = cached.filter(|runs| runs.revision == self.compacted) {
            return Ok(runs);
        }
        let runs = Arc::new(self.blocking(|| self.scan_runs())?);
        self.change_lists.compacted.store(Some(runs.clone()));
        Ok(runs)
    }

    fn scan_runs(&self) -> Result<SortedRuns, Refusal> {
        let (revision, mut runs, mut last_key) = (self.compacted, Vec::<Range<u32>>::new(), Vec::new());
        for record in self.changes_from((revision, 0)) {
            steps::count();
            let record = record?;
            match runs.last_mut() {
                _ if record.mod_revision() > revision => break,
                Some(run) if run.end == record.sub() && *last_key <= *record.key() => run.end += 1,
                _ => runs.push(record.sub()..record.sub() + 1),
            }
            record.key().clone_into(&mut last_key);
        }
        Ok(SortedRuns { revision, runs })
    }
}
