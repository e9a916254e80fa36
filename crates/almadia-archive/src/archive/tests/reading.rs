//! Tests reading changes and resolving points in intact and corrupt archives.

use almadia_client::key_range::{KeyRange, prefix_range};

use super::*;

/// The indexes of the steps that end a revision or are an event.
fn complete(steps: &[HistoryStep]) -> Vec<usize> {
    (0..steps.len())
        .filter(|at| steps[*at].mark.position.sub == 0)
        .collect()
}

/// However two jobs split a history into chunks, a query returns exactly its changes, in order.
#[tokio::test]
async fn overlapping_chunks_yield_each_change_once() {
    for seed in 0..12 {
        let (mut rng, location) = (Rng(seed), TestLocation::new(seed % 6 == 0));
        // With large values, a chunk has several blocks and several age frames.
        let steps = history(&mut rng, 60, if seed % 3 == 0 { 9000 } else { 5 });
        location.put_snapshot(steps[0].mark);
        location.put_chunks(&mut rng, &steps, 50);
        location.put_chunks(&mut rng, &steps, 12);
        let (archive, ends) = (location.open().await, complete(&steps));
        let one_key = KeyRange {
            key: key(rng.below(20)),
            end: Bytes::new(),
        };
        let (exact, prefix) = (one_key.key.clone(), format!("/{}", rng.below(4)));
        let selective = ChangeQuery {
            ranges: vec![one_key, prefix_range(prefix.as_bytes())],
            events: false,
        };
        let is_selected = |item: &HistoryItem| match item {
            HistoryItem::Revision(one) => {
                let key = &one.changes[0].kv.as_ref().unwrap().key;
                *key == exact || key.starts_with(prefix.as_bytes())
            }
            HistoryItem::Event(_) => false,
        };
        let (from, to) = (ends[rng.below(10)], ends[ends.len() - 1 - rng.below(10)]);
        let mut expected = items(&steps[from..=to]);
        let found = read(&archive, &steps[from], &steps[to], &ChangeQuery::everything()).await;
        assert!(found.unwrap() == expected, "seed {seed}");
        expected.retain(is_selected);
        let found = read(&archive, &steps[from], &steps[to], &selective).await;
        assert!(found.unwrap() == expected, "seed {seed}");
    }
}

/// Resolving a revision excludes later events. Resolving a time includes everything up to that millisecond.
#[tokio::test]
async fn times_and_revisions_resolve_to_their_positions() {
    for seed in 0..6 {
        let (mut rng, location) = (Rng(seed), TestLocation::new(false));
        let steps = history(&mut rng, 40, 1);
        location.put_snapshot(steps[0].mark);
        location.put_chunks(&mut rng, &steps, 8);
        location.put_chunks(&mut rng, &steps, 8);
        let archive = location.open().await;
        let resolve = async |target| {
            archive
                .resolve(target, TimelineFilter::default())
                .await
                .unwrap()
                .position()
        };
        for TimedPosition { position, time_ms } in steps.iter().map(|step| step.mark) {
            let first = steps
                .iter()
                .find(|step| step.mark.position.revision == position.revision);
            assert_eq!(
                resolve(RestoreTarget::Revision(position.revision)).await,
                first.unwrap().mark.position
            );
            let last = steps.iter().rfind(|step| step.mark.time_ms <= time_ms);
            assert_eq!(
                resolve(RestoreTarget::Time(time_ms)).await,
                last.unwrap().mark.position,
                "seed {seed}"
            );
        }
        assert_eq!(
            resolve(RestoreTarget::Newest).await,
            steps[steps.len() - 1].mark.position
        );
    }
}

/// A modified, truncated or extended chunk is reported as corrupt, along with the last point before it.
#[tokio::test]
async fn any_chunk_corruption_is_detected() {
    for (is_encrypted, rounds) in [(false, 300), (true, 20)] {
        let (mut rng, location) = (Rng(1), TestLocation::new(is_encrypted));
        let steps = history(&mut rng, 30, 5);
        let middle = complete(&steps)[8];
        location.put_snapshot(steps[0].mark);
        location.put_chunk(&steps[..=middle]);
        let path = location.put_chunk(&steps[middle..]);
        let intact = std::fs::read(&path).unwrap();
        let nearest = RestorePoint::at(location.timeline, steps[middle].mark);
        for round in 0..rounds {
            let (mut bytes, at) = (intact.clone(), rng.below(intact.len()));
            match round % 4 {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, rng.below(256) as u8),
                _ => bytes[at] ^= 1 + rng.below(255) as u8,
            }
            std::fs::write(&path, bytes).unwrap();
            let found = read(
                &location.open().await,
                &steps[0],
                &steps[steps.len() - 1],
                &ChangeQuery::everything(),
            )
            .await;
            let error = found.unwrap_err().to_string();
            // A damaged recipient in the age header cannot be told from a wrong key.
            let is_named = error.contains("is damaged") && error.ends_with(&format!("point is {nearest}"));
            assert!(
                is_named || (is_encrypted && error.contains("another key")),
                "{round}: {error}"
            );
        }
    }
}

#[tokio::test]
async fn single_key_query_skips_unrelated_blocks() {
    let (mut rng, location) = (Rng(2), TestLocation::new(false));
    let steps = history(&mut rng, 40, 9000);
    location.put_snapshot(steps[0].mark);
    let path = location.put_chunk(&steps);
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(path, bytes).unwrap();
    let archive = location.open().await;
    let read_prefix = async |prefix: &str| {
        let query = ChangeQuery {
            ranges: vec![prefix_range(prefix.as_bytes())],
            events: false,
        };
        read(&archive, &steps[0], &steps[steps.len() - 1], &query).await
    };
    assert!(!read_prefix("/0").await.unwrap().is_empty());
    assert!(read_prefix("/3").await.is_err());
}

/// A reader tolerates a merge that replaces the listed chunks, and a corrupt chunk that has a copy.
#[tokio::test]
async fn reader_falls_back_on_missing_or_corrupt_chunk() {
    let (mut rng, location) = (Rng(3), TestLocation::new(false));
    let steps = history(&mut rng, 30, 5);
    let (first, last, query) = (&steps[0], &steps[steps.len() - 1], ChangeQuery::everything());
    location.put_snapshot(first.mark);
    let tails = [
        location.put_chunk(&steps[..=10]),
        location.put_chunk(&steps[10..]),
    ];
    let archive = location.open().await;
    let merged = location.put_chunk(&steps);
    std::fs::remove_file(&tails[1]).unwrap();
    assert_eq!(read(&archive, first, last, &query).await.unwrap(), items(&steps));
    location.put_chunk(&steps[10..]);
    std::fs::copy(&tails[0], merged).unwrap();
    let archive = location.open().await;
    assert_eq!(read(&archive, first, last, &query).await.unwrap(), items(&steps));
    assert!(archive.damages()[0].contains("the content of another chunk"));
}

#[tokio::test]
async fn errors_report_cause_and_nearest_restorable_point() {
    let (mut rng, mut location) = (Rng(4), TestLocation::new(false));
    let steps = history(&mut rng, 200, 1);
    let at = |revision| {
        steps
            .iter()
            .position(|step| step.mark.position.revision == revision)
            .unwrap()
    };
    location.put_snapshot(steps[at(5)].mark);
    location.put_chunk(&steps[at(5)..=at(10)]);
    location.timeline.number = 2;
    location.put_snapshot(steps[at(30)].mark);
    location.put_chunk(&steps[at(30)..=at(40)]);
    location.put_chunk(&steps[at(50)..=at(60)]);
    let archive = location.open().await;
    for (target, cause, nearest) in [
        (RestoreTarget::Revision(2), "before the beginning", 5),
        (RestoreTarget::Time(START_MS - 1), "before the beginning", 5),
        (RestoreTarget::Revision(12), "in a gap", 10),
        (
            RestoreTarget::Time(steps[at(30)].mark.time_ms - 1),
            "in a gap",
            30,
        ),
        (
            RestoreTarget::Revision(55),
            "a chunk of timeline 2 is missing",
            40,
        ),
        (RestoreTarget::Newest, "a chunk of timeline 2 is missing", 40),
        (RestoreTarget::Revision(61), "after the end", 40),
        (RestoreTarget::Time(u64::MAX), "after the end", 40),
    ] {
        let error = archive
            .resolve(target, TimelineFilter::default())
            .await
            .unwrap_err()
            .to_string();
        let nearest = format!("the nearest restorable point is revision {nearest} (");
        assert!(
            error.contains(cause) && error.contains(&nearest),
            "{target}: {error}"
        );
    }
    assert!(archive.check_complete().is_err());
    assert!(archive.check_cluster(0xb, 7).is_ok());
    let error = archive.check_cluster(0xb, 8).unwrap_err().to_string();
    assert!(error.contains("another cluster"), "{error}");
}

/// A revision number that a restored cluster has reused is never resolved silently.
#[tokio::test]
async fn revision_in_two_histories_is_ambiguous() {
    let (mut rng, mut location) = (Rng(5), TestLocation::new(false));
    let old = history(&mut rng, 40, 1);
    location.put_snapshot(old[0].mark);
    location.put_chunk(&old);
    // The same cluster ID: it was restored twice with the same flags.
    location.timeline.number = 2;
    let mut restored = vec![HistoryStep {
        item: None,
        mark: old[0].mark,
    }];
    let mark = TimedPosition {
        position: TimelinePosition::new(2, 0),
        time_ms: START_MS + 60_000,
    };
    let item = Some(HistoryItem::Revision(change(&mut rng, 2, 0, mark.time_ms, 1)));
    restored.push(HistoryStep { item, mark });
    location.put_snapshot(old[0].mark);
    location.put_chunk(&restored);
    let archive = location.open().await;
    let resolve = async |target, timeline| {
        archive
            .resolve(
                target,
                TimelineFilter {
                    timeline,
                    cluster_id: None,
                },
            )
            .await
    };
    let error = resolve(RestoreTarget::Revision(2), None)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("ambiguous") && error.contains("--timeline"),
        "{error}"
    );
    for (target, timeline, expected) in [
        (RestoreTarget::Revision(2), Some(1), 1),
        (RestoreTarget::Revision(1), None, 1),
        (RestoreTarget::Revision(3), None, 1),
        (RestoreTarget::Newest, None, 2),
    ] {
        assert_eq!(
            resolve(target, timeline).await.unwrap().timeline.number,
            expected,
            "{target}"
        );
    }
}

#[tokio::test]
async fn encrypted_archive_can_be_listed_but_not_read_without_key() {
    let (mut rng, mut location) = (Rng(6), TestLocation::new(true));
    let steps = history(&mut rng, 10, 1);
    location.put_snapshot(steps[0].mark);
    let stored = std::fs::read(location.put_chunk(&steps)).unwrap();
    assert!(!stored.windows(7).any(|bytes| bytes == b"skipped"));
    assert_eq!(
        location.open().await.excluded(location.timeline).await.unwrap(),
        ["/skipped/"]
    );
    let other = key_pair(location.root.path()).1;
    for (identity, cause) in [
        (other, "another key"),
        (IdentityArguments::default(), "is encrypted: "),
    ] {
        location.keys.1 = identity;
        let archive = location.open().await;
        assert_eq!(archive.intervals().len(), 1);
        let error = archive.excluded(location.timeline).await.unwrap_err().to_string();
        assert!(
            error.contains(cause) && error.contains("nearest restorable point"),
            "{error}"
        );
    }
}
