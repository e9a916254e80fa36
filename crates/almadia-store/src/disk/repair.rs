//! Detects corrupt segments and rebuilds them from memory, intact blocks and peers.

use std::collections::{BTreeMap, BTreeSet};

use almadia_command::Revision;

use super::disk_store::DiskStore;
use super::error::{Damage, StorageError};
use super::garbage::GarbageStats;
use super::rewrite::SegmentRewrite;
use super::segment::SegmentInfo;
use super::segment_reader::verify_file;
use crate::View;
use crate::bounds::{KeyBounds, UpperBound};
use crate::paging::EvictedRecords;
use crate::record::{Position, Record, end_of};

/// The result of one call of [`DiskStore::scrub`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScrubResult {
    /// There are no segments.
    Nothing,
    /// The segment with this name is intact.
    Clean(String),
    /// This file was corrupt. The newest manifest is complete and no longer references it.
    Repaired(Damage),
}

impl DiskStore {
    /// Verifies the next retained segment. A corrupt segment is rebuilt from `view`, at a cost proportional to the
    /// segments that must be replaced with it. A full round takes one call per segment.
    ///
    /// # Errors
    /// Fails on a disk error or a failed repair. The next round detects the corruption again.
    pub fn scrub(&mut self, view: &View) -> Result<ScrubResult, StorageError> {
        let Some(segment) = self.next_to_scrub() else {
            return Ok(ScrubResult::Nothing);
        };
        self.scrubbed = segment.generation;
        let name = segment.name();
        let damage = match verify_file(self.disk.as_ref(), &name, &segment) {
            Ok(()) => return Ok(ScrubResult::Clean(name)),
            Err(StorageError::Damaged(damage)) => damage,
            Err(error) => Damage::new(&name, error.to_string()),
        };
        self.repair(segment.generation, view, &mut Vec::new())?;
        Ok(ScrubResult::Repaired(damage))
    }

    /// Scrubs all segments, for a caller that has just encountered a corrupt file. Returns the repaired files.
    ///
    /// # Errors
    /// See [`DiskStore::scrub`].
    pub fn scrub_all(&mut self, view: &View) -> Result<Vec<Damage>, StorageError> {
        let mut mended = Vec::new();
        for _ in self.kept_generations() {
            if let ScrubResult::Repaired(damage) = self.scrub(view)? {
                mended.push(damage);
            }
        }
        Ok(mended)
    }

    /// Repairs the segments that [`View::has_damage`] reports. Returns the positions of records that cannot be
    /// recovered locally. Fetch them with a peer's [`View::records_at`] and call again, passing them as `supplied`. If
    /// no peer has them, see [`DiskStore::abandon_provenance`].
    ///
    /// # Errors
    /// Fails on a disk error. The call may be retried.
    pub fn repair_damaged(
        &mut self,
        view: &View,
        supplied: Vec<Record>,
    ) -> Result<Vec<Position>, StorageError> {
        let mut missing = Vec::new();
        let Some(pager) = self
            .pager
            .clone()
            .filter(|_| view.applied().0 >= self.current.applied.0)
        else {
            return Ok(missing);
        };
        pager
            .repairs()
            .supplied
            .extend(supplied.into_iter().map(|record| (record.position(), record)));
        let damaged = pager.repairs().damaged.clone();
        for generation in damaged {
            // The read may have failed only once, or in a file that has been replaced since.
            let segment = self
                .current
                .segments
                .iter()
                .find(|segment| segment.generation == generation)
                .copied();
            if let Some(segment) =
                segment.filter(|it| verify_file(self.disk.as_ref(), &it.name(), it).is_err())
            {
                match self.repair(generation, view, &mut missing) {
                    Ok(()) => tracing::warn!(file = segment.name(), "repaired a corrupt segment file"),
                    Err(_) if !missing.is_empty() => return Ok(missing),
                    Err(error) => return Err(error),
                }
            }
            pager.repairs().damaged.remove(&generation);
        }
        pager.repairs().supplied.clear();
        pager.repairs().abandoned.clear();
        Ok(missing)
    }

    /// Lets the current repair continue without the time and author of the deletions at these positions. Call it only for positions
    /// that no peer can supply, because the loss is permanent. The repair still waits for missing values.
    pub fn abandon_provenance(&mut self, positions: &[Position]) {
        if let Some(pager) = &self.pager {
            pager.repairs().abandoned.extend(positions);
        }
    }

    /// Selects the next segment by generation, so that added and removed segments do not disturb the round.
    fn next_to_scrub(&self) -> Option<SegmentInfo> {
        let kept = || self.kept().flat_map(|manifest| &manifest.segments);
        let next = kept()
            .filter(|segment| segment.generation > self.scrubbed)
            .min_by_key(|it| it.generation);
        next.or_else(|| kept().min_by_key(|segment| segment.generation))
            .copied()
    }

    /// Replaces the segment with this generation. Writes two manifests, so that neither retained one references it.
    /// Fails if records cannot be recovered locally, and adds them to `missing`.
    pub(super) fn repair(
        &mut self,
        rotten: u64,
        view: &View,
        missing: &mut Vec<Position>,
    ) -> Result<(), StorageError> {
        if view.applied().0 < self.current.applied.0 {
            // The view is too old to replace anything. The next round brings a newer one.
            return Ok(());
        }
        self.abandon_rewrite();
        let at = self
            .current
            .segments
            .iter()
            .position(|segment| segment.generation == rotten);
        if let Some(at) = at {
            self.write_again(at, view, missing)?;
        }
        let names_it = |segment: &SegmentInfo| segment.generation == rotten;
        if self
            .previous
            .as_ref()
            .is_some_and(|previous| previous.segments.iter().any(names_it))
        {
            self.commit(self.current.clone())?;
        }
        Ok(())
    }

    /// Rebuilds the segment at `at` from the index. The index lacks compacted tombstones, so older segments that may
    /// depend on such tombstones are rewritten too.
    fn write_again(
        &mut self,
        at: usize,
        view: &View,
        missing: &mut Vec<Position>,
    ) -> Result<(), StorageError> {
        let (segments, compacted) = (&self.current.segments, view.compacted().0);
        let rotten = segments[at];
        let mut records = Some(retained(view, &rotten, missing)?);
        let needs_tombstones = |older: &SegmentInfo| {
            rotten.counts.tombstones > 0 && rotten.first < compacted && older.clean_at() < compacted
        };
        let start = segments[..at].iter().position(needs_tombstones).unwrap_or(at);
        let mut rewrite = SegmentRewrite::new(segments, start..at + 1, compacted, &self.sized_options());
        let disk = self.disk.clone();
        rewrite.run(self, view, |segment| {
            if *segment == rotten {
                return Ok(records.take());
            }
            let is_damaged = verify_file(disk.as_ref(), &segment.name(), segment).is_err();
            is_damaged.then(|| retained(view, segment, missing)).transpose()
        })?;
        self.garbage = GarbageStats::default();
        self.end_rewrite(rewrite, view)
    }
}

/// Returns, in order, the segment's records that are still visible to reads or watches. Scans all keys.
fn retained(
    view: &View,
    segment: &SegmentInfo,
    missing: &mut Vec<Position>,
) -> Result<Vec<Record>, StorageError> {
    let (compacted, revisions) = (view.compacted(), Revision(segment.first)..=Revision(segment.last));
    // Records or stubs; `None` where only the position is known.
    let mut wanted: BTreeMap<Position, Option<Record>> = BTreeMap::new();
    // The index drops the tombstones of the compacted revision itself, but a watch may start there.
    if view.last_dropped.0 == compacted && revisions.contains(&compacted) {
        wanted.extend((0..=view.last_dropped.1).map(|sub| ((compacted, sub), None)));
    }
    for entry in view.index.forward(view.index.span(KeyBounds {
        start: &[],
        end: UpperBound::Open,
    })) {
        let versions = entry.before(end_of(*revisions.end()));
        let versions = versions.take_while(|version| version.revision() >= compacted.max(*revisions.start()));
        let seen = entry
            .version_at(Some(compacted))
            .filter(|seen| revisions.contains(&seen.revision()));
        wanted.extend(
            versions
                .chain(seen)
                .map(|version| (version.position(), Some(entry.record(version).into_owned()))),
        );
    }
    let evicted = |wanted: &BTreeMap<Position, Option<Record>>| -> Vec<Position> {
        let stubs = wanted
            .iter()
            .filter(|(_, record)| record.as_ref().is_none_or(Record::is_stub));
        stubs.map(|(position, _)| *position).collect()
    };
    // An evicted tombstone is complete in the index, except for its provenance.
    let lacks_provenance = |record: &&Record| {
        let (revision, sub) = record.position();
        let is_first_tombstone = record.is_tombstone() && sub == 0;
        is_first_tombstone && record.provenance_bytes().is_empty() && view.may_have_provenance(revision)
    };
    let tombstones = wanted.values().flatten().filter(lacks_provenance);
    let mut unread: BTreeSet<Position> = tombstones.map(Record::position).chain(evicted(&wanted)).collect();
    for record in view.records_at(unread.clone()) {
        let place = wanted.entry(record.position()).or_default();
        if place.as_ref().is_none_or(|stub| stub.is_stub_of(&record)) {
            unread.remove(&record.position());
            *place = Some(record);
        }
    }
    *missing = evicted(&wanted);
    let is_awaited = |paged: &EvictedRecords| !unread.is_subset(&paged.pager.repairs().abandoned);
    if !missing.is_empty() || view.paged.as_ref().is_some_and(is_awaited) {
        *missing = unread.into_iter().collect();
    }
    if !missing.is_empty() {
        return Err(Damage::new(
            &segment.name(),
            format!("{} records must be fetched from a peer", missing.len()),
        )
        .into());
    }
    Ok(wanted.into_values().flatten().collect())
}
