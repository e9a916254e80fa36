//! Tests watches on every member across leader changes and snapshots.

use almadia_command::{Compact, Kind, LogIndex, MemberId, Revision};
use almadia_member::Member;
use almadia_store::watch::{KeyRange, Watch, WatchNotification, Watches};
use almadia_test_cluster::{TestCluster, put};
use std::time::Duration;

/// A watcher of all keys from the first revision, and the events that it received.
struct RecordingWatcher {
    watches: Watches,
    told: Vec<(i64, u32)>,
    compacted: Option<i64>,
}

impl RecordingWatcher {
    fn on(member: &Member) -> Self {
        let mut watches = member.watches().watches();
        watches.add(Watch {
            from: Some(Revision(1)),
            prev: true,
            ..Watch::all(KeyRange::new(&[0], &[0]))
        });
        Self {
            watches,
            told: Vec::new(),
            compacted: None,
        }
    }

    /// Receives events until `revision` is reached or an error occurs.
    async fn read_to(&mut self, revision: i64) {
        let reading = async {
            while self.compacted.is_none() && self.told.last().is_none_or(|(last, _)| *last < revision) {
                match self.watches.next().await.expect("the member is up") {
                    WatchNotification::Events { events, .. } => {
                        for event in events.iter() {
                            let position = (event.record.mod_revision().0, event.record.sub());
                            assert!(
                                self.told.last().is_none_or(|last| *last < position),
                                "ordered, unique"
                            );
                            self.told.push(position);
                            let is_creation = event.record.version() == 1;
                            assert_eq!(event.prev.is_none(), is_creation, "{event:?}");
                        }
                    }
                    WatchNotification::Compacted { compacted, .. } => self.compacted = Some(compacted.0),
                    WatchNotification::Reached { .. } => unreachable!("nobody asked"),
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reading)
            .await
            .expect("everything is told in time");
    }

    /// Asserts that every revision up to `revision` was received exactly once.
    fn has_all(&self, revision: i64) {
        let told: Vec<i64> = self.told.iter().map(|(revision, _)| *revision).collect();
        assert_eq!(told, (2..=revision).collect::<Vec<_>>());
    }
}

async fn write(member: &Member, count: usize) -> i64 {
    let mut revision = 0;
    for number in 0..count {
        let applied = member.propose(put(&format!("{}", number % 3), "value")).await;
        revision = applied.expect("a majority is up").outcome.revision.0;
    }
    revision
}

fn others(world: &TestCluster, one: MemberId) -> Vec<MemberId> {
    world.ids().into_iter().filter(|id| *id != one).collect()
}

/// Watchers on all members receive each event once and in order while the leader is isolated, replaced and reconnected.
#[tokio::test(start_paused = true)]
async fn watch_delivers_events_exactly_once_across_leader_change() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let old = world.leader().await;
    let mut followers: Vec<RecordingWatcher> = world
        .ids()
        .iter()
        .map(|id| RecordingWatcher::on(&world.member(*id)))
        .collect();
    write(&world.member(old), 20).await;
    world.isolate(old, true);
    write(&world.member(others(&world, old)[0]), 20).await;
    world.isolate(old, false);
    let last = write(&world.member(old), 20).await;
    for follower in &mut followers {
        follower.read_to(last).await;
        follower.has_all(last);
    }
}

/// The writes overflow the stream's inbox.
#[tokio::test(start_paused = true)]
async fn compaction_cancels_only_a_watcher_that_does_not_read() {
    let world = TestCluster::new(1);
    world.start_all().await;
    let member = world.member(world.leader().await);
    let [mut reading, mut idle] = [(); 2].map(|()| RecordingWatcher::on(&member));
    let first = write(&member, 1).await;
    reading.read_to(first).await;
    idle.read_to(first).await;
    let revision = write(&member, 1100).await;
    let compact = Kind::Compact(Compact {
        revision,
        physical: false,
    });
    member.propose(compact.into()).await.unwrap();
    reading.read_to(revision).await;
    reading.has_all(revision);
    tokio::time::sleep(Duration::from_secs(8)).await;
    idle.read_to(revision).await;
    assert_eq!(idle.compacted, Some(revision));
}

/// Purges the log past `index`. Entries that replication is reading may briefly delay the purge.
async fn purge_beyond(member: &Member, index: LogIndex) {
    let purging = async {
        loop {
            member.checkpoint_and_purge_all().await.unwrap();
            let page = member.log(LogIndex(0), 1).await.unwrap();
            if page.first.0 == 0 || page.first > index.next() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), purging)
        .await
        .expect("the log goes in time");
}

/// Isolates a member while the others purge their logs, so that it must catch up from a snapshot.
async fn after_a_snapshot(compact: bool) -> (RecordingWatcher, i64) {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let late = others(&world, leader)[0];
    let member = world.member(late);
    let before = write(&member, 10).await;
    let mut follower = RecordingWatcher::on(&member);
    follower.read_to(before).await;
    world.isolate(late, true);
    let leading = world.member(leader);
    let there = write(&leading, 200).await;
    if compact {
        let compact = Compact {
            revision: there - 50,
            physical: true,
        };
        let applied = leading.propose(Kind::Compact(compact).into()).await;
        assert!(applied.expect("a majority is up").outcome.result.is_ok());
    }
    let here = member.log(LogIndex(0), 1).await.unwrap().last;
    for id in others(&world, late) {
        purge_beyond(&world.member(id), here).await;
    }
    world.isolate(late, false);
    let last = write(&leading, 10).await;
    follower.read_to(last).await;
    let first = member.log(LogIndex(0), 1).await.unwrap().first;
    assert!(
        first.0 == 0 || first > here,
        "it was a snapshot: its log begins at {first}, and ended at {here}"
    );
    (follower, last)
}

/// A snapshot replaces the store under an active watcher, which receives all events that the snapshot covers.
#[tokio::test(start_paused = true)]
async fn watch_delivers_events_exactly_once_across_snapshot() {
    let (follower, last) = after_a_snapshot(false).await;
    assert_eq!(follower.compacted, None);
    follower.has_all(last);
}

/// If the missed events were compacted, the watcher receives a compaction error.
#[tokio::test(start_paused = true)]
async fn snapshot_past_compaction_cancels_watch() {
    let (follower, last) = after_a_snapshot(true).await;
    assert_eq!(follower.compacted, Some(last - 60));
    follower.has_all(11);
}

/// A watch from a future revision receives no earlier event, even on a lagging member.
#[tokio::test(start_paused = true)]
async fn watch_from_future_revision_skips_earlier_events() {
    let world = TestCluster::new(3);
    world.start_all().await;
    let leader = world.leader().await;
    let mut watching = Vec::new();
    for id in world.ids() {
        let mut watches = world.member(id).watches().watches();
        let (slot, _) = watches.add(Watch {
            from: Some(Revision(40)),
            ..Watch::all(KeyRange::new(&[0], &[0]))
        });
        watching.push((watches, slot));
    }
    world.isolate(others(&world, leader)[0], true);
    write(&world.member(leader), 30).await;
    world.isolate(others(&world, leader)[0], false);
    write(&world.member(leader), 20).await;
    for (watches, slot) in &mut watching {
        watches.ask_progress(Some(*slot));
        let told = tokio::time::timeout(Duration::from_secs(60), watches.next()).await;
        let Some(WatchNotification::Events { events, .. }) = told.expect("it comes") else {
            panic!("events come first");
        };
        assert_eq!(events[0].record.mod_revision(), Revision(40));
    }
}
