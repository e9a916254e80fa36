//! Decides which objects of an archive have expired.

use super::catalog::Catalog;
use super::name::{Chunk, Snapshot, Timeline};

/// Returns the objects that are not needed to restore any point within `keep_ms` before `newest`. Deleting them in the
/// returned order never leaves a gap in a chain.
///
/// Nothing expires unless `newest` is restorable. Timelines of an unrelated cluster never expire.
pub fn expired(catalog: &Catalog, newest: &Chunk, keep_ms: u64) -> Vec<String> {
    if catalog.base(newest.timeline, newest.end.position).is_none() {
        return Vec::new();
    }
    // The retention clock ignores jumps of the cluster time, but can run ahead while two jobs write. So both must agree,
    // except about a time in the future: a restore has set the cluster time back.
    let is_old = |clock_ms: u64, time_ms: u64| {
        let age_ms = newest.end.time_ms.checked_sub(time_ms);
        newest.clock_ms.saturating_sub(clock_ms) >= keep_ms && age_ms.is_none_or(|age_ms| age_ms >= keep_ms)
    };
    // The points before the first snapshot of a timeline are restored from its predecessor.
    let needs_predecessor = |timeline: &Timeline| {
        let first = catalog.snapshots_of(*timeline).first();
        first.is_none_or(|one| !is_old(one.clock_ms, one.mark.time_ms))
    };
    let successors = catalog.timelines().into_iter().filter(needs_predecessor);
    let continued = Vec::from_iter(successors.filter_map(|one| Some(catalog.predecessor(one)?.timeline)));
    let mut names = Vec::new();
    for timeline in catalog.timelines() {
        if !timeline.is_related(newest.timeline.cluster_id, newest.timeline.lineage) {
            continue;
        }
        let (snapshots, chunks) = (catalog.snapshots_of(timeline), catalog.chunks_of(timeline));
        let base = snapshots
            .iter()
            .rposition(|one| is_old(one.clock_ms, one.mark.time_ms));
        let (older, kept) = snapshots.split_at(base.unwrap_or(0));
        // The last chunk stays: the job resumes from its name.
        let head = catalog.head(timeline);
        let is_needed = |chunk: &Chunk| base.is_none() || chunk.end >= kept[0].mark || Some(*chunk) == head;
        names.extend(older.iter().map(Snapshot::name));
        names.extend(chunks.iter().filter(|chunk| !is_needed(chunk)).map(Chunk::name));
        if timeline != newest.timeline
            && !continued.contains(&timeline)
            && kept.iter().all(|one| is_old(one.clock_ms, one.mark.time_ms))
            && head.is_none_or(|head| is_old(head.clock_ms, head.end.time_ms))
        {
            names.extend(
                chunks
                    .iter()
                    .rev()
                    .filter(|chunk| is_needed(chunk))
                    .map(Chunk::name),
            );
            names.extend(kept.iter().map(Snapshot::name));
        }
    }
    names
}
