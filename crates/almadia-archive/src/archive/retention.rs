//! Decides which objects of an archive have expired.

use std::collections::BTreeMap;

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

/// Returns what expires under the longest retention that frees `bytes`, or nothing if no retention does.
///
/// The newest restorable point up to the timeline `own` always remains, and so do all timelines after that point.
pub fn oldest_objects(catalog: &Catalog, own: Timeline, bytes: u64) -> Vec<String> {
    let is_ancestor = |one: &Timeline| *one <= own && one.is_related(own.cluster_id, own.lineage);
    let heads = Vec::from_iter(
        catalog
            .timelines()
            .into_iter()
            .filter(is_ancestor)
            .filter_map(|one| catalog.head(one)),
    );
    // The snapshots of a timeline with a missing chunk are newer than that point, and remain too.
    let Some(newest) = heads
        .iter()
        .rfind(|head| catalog.base(head.timeline, head.end.position).is_some())
    else {
        return Vec::new();
    };
    let mut older = catalog.clone();
    older.snapshots.retain(|one| one.timeline <= newest.timeline);
    older.chunks.retain(|one| one.timeline <= newest.timeline);
    let mut sizes = BTreeMap::from_iter(older.chunks.iter().map(|one| (one.name(), one.bytes)));
    sizes.extend(older.snapshots.iter().map(|one| (one.name(), one.bytes)));
    // Objects expire only when a snapshot or the end of a timeline becomes old.
    let times = older.snapshots.iter().map(|one| (one.clock_ms, one.mark.time_ms));
    let times = times.chain(heads.iter().map(|head| (head.clock_ms, head.end.time_ms)));
    let mut periods = Vec::from_iter(times.map(|(clock_ms, time_ms)| {
        let age_ms = newest.end.time_ms.checked_sub(time_ms).unwrap_or(u64::MAX);
        age_ms.min(newest.clock_ms.saturating_sub(clock_ms))
    }));
    periods.sort_unstable();
    let names = |keep_ms: &u64| expired(&older, newest, *keep_ms);
    let count = periods
        .partition_point(|keep_ms| names(keep_ms).iter().map(|name| sizes[name]).sum::<u64>() >= bytes);
    periods[..count].last().map(names).unwrap_or_default()
}
