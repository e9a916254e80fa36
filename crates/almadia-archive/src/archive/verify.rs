//! Reads every object of an archive, and checks that none is missing.

use std::collections::{BTreeMap, BTreeSet};

use almadia_client::error::CommandError;

use super::Archive;
use super::catalog::RestorePoint;
use super::chunk::ChunkReader;
use super::format::ChangeQuery;
use super::name::{Chunk, Snapshot, Timeline};
use super::object::ReadError;
use super::resolve::{RestoreTarget, TimelineFilter};

/// What the chunks say about the snapshots that should exist.
#[derive(Default)]
struct SnapshotEvidence {
    /// The chunks that were stored without a base snapshot.
    awaiting: BTreeSet<Chunk>,
    /// The first snapshots that jobs without a retention have named, each with the retention clock of its last mention.
    permanent: BTreeMap<Snapshot, u64>,
    /// The retention clock of the last chunk whose job may have deleted snapshots.
    pruned_ms: Option<u64>,
}

impl Archive {
    /// Verifies all objects and returns their count and any warnings. The error describes the first failure.
    pub async fn verify(&self) -> Result<(usize, Vec<String>), CommandError> {
        let mut evidence = SnapshotEvidence::default();
        let (mut verified, mut first_damaged) = (BTreeSet::new(), None);
        // If chunks vanish meanwhile, the listing is repeated, and the second pass finds those that replaced them.
        for _ in 0..2 {
            // The newest first, because a running job replaces them soon.
            for chunk in self.catalog().chunks.iter().rev() {
                if verified.contains(&chunk.name()) {
                    continue;
                }
                let outcome = self.verify_chunk(*chunk, &mut evidence).await;
                if self.note(chunk.name(), outcome, &mut verified).await? {
                    first_damaged = Some(RestorePoint::at(chunk.timeline, chunk.start));
                }
            }
        }
        for snapshot in &self.catalog().snapshots {
            let outcome = self.verify_snapshot(*snapshot).await;
            if self.note(snapshot.name(), outcome, &mut verified).await? {
                first_damaged.get_or_insert(RestorePoint::at(snapshot.timeline, snapshot.mark));
            }
        }
        self.check_verified(first_damaged)?;
        Ok((verified.len(), self.check_snapshots(&evidence)?))
    }

    async fn verify_chunk(&self, chunk: Chunk, evidence: &mut SnapshotEvidence) -> Result<(), ReadError> {
        let reader = ChunkReader::open(self, chunk).await?;
        evidence.add(chunk, &reader);
        reader.read(&ChangeQuery::everything()).await.map(drop)
    }

    async fn verify_snapshot(&self, snapshot: Snapshot) -> Result<(), ReadError> {
        if snapshot.timeline.is_etcd() {
            let (mut reader, state) = self.open_etcd_snapshot(snapshot, &std::env::temp_dir()).await?;
            return state
                .inspect(None, reader.records()?)
                .map(drop)
                .map_err(ReadError::damaged);
        }
        let snapshot = self.open_snapshot(snapshot, &std::env::temp_dir()).await?;
        snapshot.inspect(None).map(drop).map_err(ReadError::damaged)
    }

    /// Records a verification result, and returns true if the object is corrupt.
    async fn note(
        &self,
        name: String,
        outcome: Result<(), ReadError>,
        verified: &mut BTreeSet<String>,
    ) -> Result<bool, CommandError> {
        let is_damaged = matches!(outcome, Err(ReadError::Damaged(_)));
        match outcome {
            Ok(()) => drop(verified.insert(name)),
            Err(error) => self.discard(name, error).await?,
        }
        Ok(is_damaged)
    }

    fn check_verified(&self, first_damaged: Option<RestorePoint>) -> Result<(), CommandError> {
        if let [damage, others @ ..] = &self.damages()[..] {
            let cause = match others.len() {
                0 => damage.clone(),
                count => format!("{damage} ({count} more objects are damaged)"),
            };
            return Err(match first_damaged {
                Some(point) => self.error_at(point, cause),
                None => self.error_near(RestoreTarget::Newest, TimelineFilter::default(), cause),
            });
        }
        self.check_complete()?;
        match self.unfinished() {
            Some(cause) => Err(self.error_near(RestoreTarget::Newest, TimelineFilter::default(), cause)),
            None => Ok(()),
        }
    }

    /// Fails if a lost snapshot has made a whole timeline unrestorable. Only warns if an interrupted job could have
    /// left the archive in the same state.
    fn check_snapshots(&self, evidence: &SnapshotEvidence) -> Result<Vec<String>, CommandError> {
        let (catalog, mut warnings) = (self.catalog(), Vec::new());
        for timeline in catalog.timelines() {
            let (number, chunks) = (timeline.number, catalog.chunks_of(timeline).iter());
            let once_restorable = chunks
                .filter(|chunk| !evidence.awaiting.contains(chunk))
                .map(|chunk| chunk.end)
                .min();
            match (once_restorable, catalog.snapshots_of(timeline).first()) {
                (Some(end), None) => {
                    let cause = format!(
                        "{self}: the snapshot of timeline {number} is missing; copy it back, or delete the \
                         timeline's objects (t{number:04}-*)"
                    );
                    return Err(self.error_at(RestorePoint::at(timeline, end), cause));
                }
                (_, Some(first)) if let Some(lost) = evidence.lost_before(first) => warnings.push(format!(
                    "{self}: the first snapshot of timeline {number} is missing, although the archive has \
                     no retention; the points before {} need {}",
                    RestorePoint::at(timeline, first.mark),
                    lost.name()
                )),
                (Some(end), Some(first)) if end.position < first.mark.position => warnings.push(format!(
                    "{self}: the snapshot for the changes of timeline {number} before {} is missing, or \
                     has expired",
                    RestorePoint::at(timeline, first.mark)
                )),
                _ => warnings.extend(self.incompleteness(timeline)),
            }
        }
        Ok(warnings)
    }

    /// Returns a message if the newest timeline has no snapshot or no chunk.
    pub fn unfinished(&self) -> Option<String> {
        self.incompleteness(self.catalog().newest_timeline()?)
    }

    /// Returns a message if the timeline has no snapshot or no chunk.
    pub fn incompleteness(&self, timeline: Timeline) -> Option<String> {
        let (catalog, number) = (self.catalog(), timeline.number);
        match (catalog.snapshots_of(timeline), catalog.chunks_of(timeline)) {
            ([], _) => Some(format!(
                "{self}: the snapshot of timeline {number} is missing, or is not finished yet"
            )),
            (_, []) => Some(format!("{self}: every chunk of timeline {number} is missing")),
            _ => None,
        }
    }
}

impl SnapshotEvidence {
    fn add(&mut self, chunk: Chunk, reader: &ChunkReader<'_>) {
        if let Some(first) = reader.first_snapshot() {
            let clock_ms = self.permanent.entry(first).or_default();
            *clock_ms = chunk.clock_ms.max(*clock_ms);
        } else if reader.awaits_snapshot() {
            self.awaiting.insert(chunk);
        } else {
            self.pruned_ms = self.pruned_ms.max(Some(chunk.clock_ms));
        }
    }

    /// Returns an earlier snapshot of the timeline than `first`, if one existed and cannot have expired.
    fn lost_before(&self, first: &Snapshot) -> Option<&Snapshot> {
        let unexpired = self
            .permanent
            .iter()
            .filter(|(_, clock_ms)| Some(**clock_ms) > self.pruned_ms);
        unexpired
            .map(|(named, _)| named)
            .find(|named| named.timeline == first.timeline && named.mark < first.mark)
    }
}
