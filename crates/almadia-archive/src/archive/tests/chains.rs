//! Tests object names, chunk chains and retention without file I/O.

use std::collections::BTreeSet;

use super::*;

const YEAR_MS: u64 = 365 * 86_400_000;

fn timeline(number: u32) -> Timeline {
    Timeline {
        number,
        cluster_id: number.into(),
        lineage: 7,
        ..Timeline::default()
    }
}

/// Returns the mark at `second` for a cluster that writes one revision per second.
fn mark(second: u64) -> TimedPosition {
    TimedPosition {
        position: TimelinePosition::new(second as i64, 0),
        time_ms: START_MS + second * 1000,
    }
}

fn chunk(timeline: Timeline, start: u64, end: u64) -> Chunk {
    Chunk {
        timeline,
        start: mark(start),
        end: mark(end),
        clock_ms: end * 1000,
        ..Chunk::default()
    }
}

fn snapshot(timeline: Timeline, second: u64) -> Snapshot {
    Snapshot {
        timeline,
        mark: mark(second),
        clock_ms: second * 1000,
        ..Snapshot::default()
    }
}

fn catalog(names: &BTreeSet<String>) -> Catalog {
    Catalog::of(names.iter().map(|name| (name.clone(), 1)))
}

/// Builds a chain of an initial snapshot followed by ten-second chunks.
fn chain(timeline: Timeline, start: u64, end: u64) -> BTreeSet<String> {
    let chunks = (start..end)
        .step_by(10)
        .map(|at| chunk(timeline, at, at + 10).name());
    chunks.chain([snapshot(timeline, start).name()]).collect()
}

fn restorable(catalog: &Catalog) -> BTreeSet<i64> {
    let intervals = catalog.intervals().into_iter();
    intervals
        .flat_map(|one| one.first.revision..=one.last.revision)
        .collect()
}

#[test]
fn names_match_golden_format_and_unknown_names_are_ignored() {
    let timeline = Timeline {
        is_encrypted: true,
        ..timeline(2)
    };
    let prefix = "t0002-0000000000000002-7-00000000_000000000001-0-0-1772357401000";
    let name = format!("{prefix}_000000000003-0-0-1772357403000_0-0_3000.chunk.age");
    assert_eq!(Chunk::parse(&name, 0), Some(chunk(timeline, 1, 3)));
    assert_eq!(
        Snapshot::parse(&format!("{prefix}_0_1000.db.age"), 0),
        Some(snapshot(timeline, 1))
    );
    let others = (0..name.len() - 4).map(|at| name[..at].to_owned());
    let huge = name.replace("000000000003", &i64::MAX.to_string());
    let others = others.chain([format!("{name}.bak"), huge, chunk(timeline, 3, 1).name()]);
    assert!(catalog(&others.collect()).timelines().is_empty());
}

/// For any set of chunks, exactly the revisions reachable from a snapshot through contiguous chunks are restorable, and
/// deleting the covered chunks changes nothing.
#[test]
fn intervals_match_exhaustive_search() {
    for seed in 0..200 {
        let (mut rng, one) = (Rng(seed), timeline(1));
        let spans = Vec::from_iter((0..rng.below(14)).map(|_| (rng.below(30) as u64, rng.below(9) as u64)));
        let bases = [rng.below(30) as u64, rng.below(30) as u64];
        let chunks = spans
            .iter()
            .map(|(start, length)| chunk(one, *start, start + length).name());
        let mut names: BTreeSet<_> = chunks.chain(bases.map(|at| snapshot(one, at).name())).collect();
        let is_archived = |at: u64| {
            spans
                .iter()
                .any(|(start, length)| (start + 1..=start + length).contains(&at))
        };
        let is_reached = |at: &u64| {
            bases
                .iter()
                .any(|base| base <= at && (base + 1..=*at).all(is_archived))
        };
        let expected: BTreeSet<_> = (0..40).filter(is_reached).map(|at| at as i64).collect();
        let full = catalog(&names);
        assert_eq!(restorable(&full), expected, "seed {seed}");
        for at in 0..40 {
            assert_eq!(
                full.base(one, TimelinePosition::new(at, 0)).is_some(),
                expected.contains(&at),
                "seed {seed}"
            );
        }
        let last = spans
            .iter()
            .map(|(start, length)| start + length)
            .chain(bases)
            .max()
            .unwrap();
        let is_whole = (bases[0].min(bases[1]) + 1..=last).all(is_archived);
        assert_eq!(full.holes().is_empty(), is_whole, "seed {seed}");
        for covered in full.covered() {
            names.remove(&covered.name());
        }
        assert_eq!(restorable(&catalog(&names)), expected, "seed {seed}");
    }
}

/// After a clean shutdown, the trailing empty chunk makes the loss of the last changes detectable.
#[test]
fn trailing_empty_chunk_is_retained() {
    let [first, changes, last] = [(0, 0), (0, 9), (9, 9)].map(|(start, end)| chunk(timeline(1), start, end));
    let mut names = BTreeSet::from([
        first.name(),
        changes.name(),
        last.name(),
        snapshot(timeline(1), 0).name(),
    ]);
    assert_eq!(
        Vec::from_iter(catalog(&names).covered().iter().map(Chunk::name)),
        [first.name()]
    );
    names.remove(&changes.name());
    assert_eq!(catalog(&names).holes().len(), 1);
}

/// Wherever pruning is interrupted, every point of the retention period is restorable and no chain has a gap.
#[test]
fn retention_never_breaks_a_chain() {
    for seed in 0..30 {
        let mut rng = Rng(seed);
        let mut names = &chain(timeline(1), 0, 100) | &chain(timeline(2), 100, 200);
        for _ in 0..6 {
            let (number, at) = (rng.below(2) as u32 + 1, rng.below(85) as u64);
            let at = at + u64::from(number - 1) * 100;
            names.extend([
                snapshot(timeline(number), at).name(),
                chunk(timeline(number), at, at + 15).name(),
            ]);
        }
        let (head, keep) = (chunk(timeline(2), 190, 200), rng.below(220) as i64);
        for name in expired(&catalog(&names), &head, keep as u64 * 1000) {
            assert!(names.remove(&name));
            let left = catalog(&names);
            assert_eq!(left.holes(), [], "seed {seed}");
            assert!(
                restorable(&left).is_superset(&((200 - keep).max(0)..=200).collect()),
                "seed {seed}"
            );
        }
        let left = catalog(&names);
        let is_old = |one: &&Snapshot| one.mark.position.revision <= 200 - keep;
        assert!(left.snapshots.iter().filter(is_old).count() <= 1, "seed {seed}");
        assert_eq!(left.chunks_of(timeline(1)).is_empty(), keep <= 100, "seed {seed}");
    }
}

#[test]
fn nothing_expires_on_clock_jump_missing_snapshot_or_foreign_cluster() {
    let old = chain(timeline(1), 0, 100);
    let expired_with =
        |new: BTreeSet<String>, head: Chunk| expired(&catalog(&(&old | &new)), &head, 50_000).len();
    let head = chunk(timeline(2), 190, 200);
    assert_eq!(expired_with(chain(timeline(2), 100, 200), head), old.len());
    assert_eq!(expired_with([head.name()].into(), head), 0);
    let unrelated = Timeline {
        lineage: 8,
        ..timeline(2)
    };
    assert_eq!(
        expired_with(chain(unrelated, 100, 200), chunk(unrelated, 190, 200)),
        0
    );
    let mut jumped = chunk(timeline(2), 110, 120);
    jumped.end.time_ms += YEAR_MS;
    assert_eq!(
        expired_with(&chain(timeline(2), 100, 110) | &[jumped.name()].into(), jumped),
        0
    );
}

#[test]
fn timeline_is_retained_while_successor_needs_it() {
    let (old, new) = (
        chain(timeline(1), 0, 100),
        Timeline {
            number: 2,
            settings: 1,
            ..timeline(1)
        },
    );
    let head = chunk(new, 100, 200);
    let both = catalog(&(&old | &[head.name(), snapshot(new, 150).name()].into()));
    assert_eq!(restorable(&both), (0..=200).collect());
    assert_eq!(
        [60_000, 50_000].map(|keep_ms| expired(&both, &head, keep_ms).len()),
        [0, old.len()]
    );
}

/// Each object has one byte. The job's own timeline has no snapshot yet, so the last restorable point is 200.
#[test]
fn space_is_freed_from_the_oldest_points_and_never_from_the_last() {
    let own = chunk(timeline(3), 300, 310);
    let mut all = &chain(timeline(1), 0, 90) | &chain(timeline(2), 100, 200);
    all.extend([
        snapshot(timeline(1), 45).name(),
        snapshot(timeline(2), 155).name(),
        own.name(),
    ]);
    for (bytes, first) in [
        (1, 45),
        (5, 45),
        (6, 100),
        (11, 100),
        (12, 155),
        (17, 155),
        (18, 0),
    ] {
        let mut names = all.clone();
        for name in retention::oldest_objects(&catalog(&all), own.timeline, bytes) {
            assert!(names.remove(&name) && catalog(&names).holes().is_empty());
        }
        let expected = restorable(&catalog(&all)).split_off(&first);
        assert_eq!(restorable(&catalog(&names)), expected, "{bytes}");
        assert!(names.contains(&own.name()));
    }
}
