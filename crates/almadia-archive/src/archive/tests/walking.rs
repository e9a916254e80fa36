//! Tests walking and resolving archives with several timelines or corrupt objects.

use super::*;

/// Generates single-change revisions, numbered from 1 and one second apart.
fn revisions(count: i64, start_ms: u64) -> Vec<HistoryStep> {
    let step = |revision| {
        let time_ms = start_ms + revision as u64 * 1000;
        HistoryStep {
            item: Some(HistoryItem::Revision(change(
                &mut Rng(0),
                revision,
                0,
                time_ms,
                1,
            ))),
            mark: TimedPosition {
                position: TimelinePosition::new(revision, 0),
                time_ms,
            },
        }
    };
    (1..=count).map(step).collect()
}

fn put_interval(location: &TestLocation, steps: &[HistoryStep]) {
    location.put_snapshot(steps[0].mark);
    location.put_chunk(steps);
}

/// Summarizes a walk, rendering timelines as `t1`, revisions as numbers and notices as their kind.
async fn walked(location: &TestLocation, window: HistoryWindow) -> String {
    let (archive, query, mut words) = (location.open().await, ChangeQuery::everything(), Vec::new());
    let mut walk = archive.walk(|_| true, window, &query).await.unwrap();
    while let Some(next) = walk.next().await.transpose() {
        words.push(match next {
            Ok(WalkItem::Start(point)) => format!("t{}", point.timeline.number),
            Ok(WalkItem::Item(HistoryItem::Revision(one))) => one.revision.to_string(),
            Ok(WalkItem::Item(HistoryItem::Event(_))) => "event".to_owned(),
            Ok(WalkItem::Branch(_)) => "branch".to_owned(),
            Ok(WalkItem::Missing(_)) => "missing".to_owned(),
            Err(_) => "error".to_owned(),
        });
    }
    words.join(" ")
}

#[tokio::test]
async fn walk_includes_rolled_back_changes() {
    for settings in [0, 1] {
        let mut location = TestLocation::new(false);
        put_interval(&location, &revisions(5, START_MS));
        (location.timeline.number, location.timeline.settings) = (2, settings);
        put_interval(&location, &revisions(3, START_MS + 60_000));
        assert_eq!(
            walked(&location, HistoryWindow::since(0)).await,
            "t1 2 3 4 5 branch t2 2 3"
        );
    }
}

/// If two jobs use different settings, the timeline with all keys is read. An ambiguous choice is never guessed.
#[tokio::test]
async fn most_complete_timeline_is_preferred() {
    let (mut location, steps) = (TestLocation::new(false), revisions(9, START_MS));
    put_interval(&location, &steps);
    location.change_settings(&[]);
    put_interval(&location, &steps[2..6]);
    location.change_settings(&["/other/"]);
    put_interval(&location, &steps[3..7]);
    assert_eq!(
        walked(&location, HistoryWindow::since(0)).await,
        "t1 2 3 t2 4 5 6 t1 7 8 9"
    );
    let archive = location.open().await;
    for (target, expected) in [
        (RestoreTarget::Revision(3), Ok(2)),
        (RestoreTarget::Time(START_MS + 5000), Ok(2)),
        (
            RestoreTarget::Revision(7),
            Err("excludes other keys; choose one with --timeline"),
        ),
        (RestoreTarget::Revision(8), Ok(1)),
        (RestoreTarget::Newest, Err("is later but excludes more keys")),
    ] {
        match archive.resolve(target, TimelineFilter::default()).await {
            Ok(point) => assert_eq!(Ok(point.timeline.number), expected, "{target}"),
            Err(error) => assert!(
                expected.is_err_and(|why| error.to_string().contains(why)),
                "{error}"
            ),
        }
    }
}

/// Corruption before a later snapshot causes a notice, and losing the newest changes causes an error.
#[tokio::test]
async fn walk_resumes_at_next_snapshot_after_corruption() {
    for is_deleted in [false, true] {
        let (location, steps) = (TestLocation::new(false), revisions(7, START_MS));
        let chunks = Vec::from_iter(steps.windows(2).map(|pair| location.put_chunk(pair)));
        location.put_snapshot(steps[0].mark);
        location.put_snapshot(steps[3].mark);
        let damage = |at: usize| match is_deleted {
            true => std::fs::remove_file(&chunks[at]).unwrap(),
            false => std::fs::write(&chunks[at], "damaged").unwrap(),
        };
        damage(1);
        assert_eq!(
            walked(&location, HistoryWindow::since(0)).await,
            "t1 2 missing t1 5 6 7"
        );
        assert_eq!(
            walked(&location, HistoryWindow::since(START_MS + 6000)).await,
            "t1 6 7"
        );
        damage(4);
        assert_eq!(
            walked(&location, HistoryWindow::since(0)).await,
            "t1 2 missing t1 5 error"
        );
    }
}
