//! Looks up a revision's time and author, and maps timestamps to revisions.
//!
//! Timestamps are monotonic, so a binary search over the history suffices and no separate index is needed.

use crate::outcome::Refusal;
use crate::provenance::{self, Provenance};
use crate::view::View;
use almadia_command::Revision;

impl View {
    /// The time and author of a revision. They are unknown if it is older than
    /// [`ClusterVersion::HISTORY`](almadia_command::ClusterVersion), if its first record has been compacted, or if that
    /// record cannot be read. May block on disk I/O.
    pub fn provenance(&self, revision: Revision) -> Provenance {
        let first = (self.may_have_provenance(revision)).then(|| self.records_at([(revision, 0)]).next());
        first
            .flatten()
            .and_then(|record| record.provenance())
            .unwrap_or_default()
    }

    /// The earliest time that [`View::revision_at`] can look up; `None` if no time is known. May block on disk I/O.
    ///
    /// # Errors
    /// [`Refusal::Corrupt`] when an evicted record cannot be read.
    pub fn earliest_time_ms(&self) -> Result<Option<u64>, Refusal> {
        let Some((start, start_ms)) = self.cluster.history_start() else {
            return Ok(None);
        };
        if self.compacted <= start && start_ms > 0 {
            return Ok(Some(start_ms));
        }
        let first = self.first_dated(self.compacted.max(Revision(start.0 + 1)))?;
        let time_ms = first.map_or(self.time_ms(), |(_, time_ms)| time_ms);
        Ok((time_ms > 0).then_some(time_ms))
    }

    /// Returns the last revision known to have been created at or before `time_ms`, or `None` if that precedes
    /// [`View::earliest_time_ms`]. May block on disk I/O.
    ///
    /// # Errors
    /// [`Refusal::Corrupt`] when an evicted record cannot be read.
    pub fn revision_at(&self, time_ms: u64) -> Result<Option<Revision>, Refusal> {
        let (Some((start, _)), Some(earliest_ms)) = (self.cluster.history_start(), self.earliest_time_ms()?)
        else {
            return Ok(None);
        };
        if time_ms < earliest_ms {
            return Ok(None);
        }
        if time_ms >= self.time_ms() {
            return Ok(Some(self.revision));
        }
        let (mut low, mut high) = (self.compacted.max(start).0, self.revision.0);
        while low < high {
            let middle = high - (high - low) / 2;
            match self.first_dated(Revision(middle))? {
                Some((revision, found_ms)) if found_ms <= time_ms => low = revision.0,
                _ => high = middle - 1,
            }
        }
        Ok(Some(Revision(low)))
    }

    pub(crate) fn may_have_provenance(&self, revision: Revision) -> bool {
        (self.cluster.history_start()).is_some_and(|(start, _)| revision > start)
    }

    /// Returns the first timestamped revision at or after `from`, and its time. Imports and restores may skip
    /// revisions.
    pub(crate) fn first_dated(&self, from: Revision) -> Result<Option<(Revision, u64)>, Refusal> {
        for record in self.changes_from((from, 0)) {
            let record = record?;
            let time_ms = provenance::time_ms(record.provenance_bytes());
            if time_ms > 0 {
                return Ok(Some((record.mod_revision(), time_ms)));
            }
        }
        Ok(None)
    }
}
