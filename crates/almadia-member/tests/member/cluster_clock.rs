//! Tests the recorded timestamps and authors in clusters with skewed clocks.

use crate::captured_log::CapturedLog;
use almadia_command::{Author, Cause, Kind, LeaseGrant, MemberId, Put};
use almadia_member::Member;
use almadia_member::node::ForceNewCluster;
use almadia_store::EventKind;
use almadia_test_cluster::{TestCluster, TestStorage, put};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
const SECOND: Duration = Duration::from_secs(1);

/// A cluster with a configurable wall clock offset for each member.
struct Cluster {
    world: TestCluster,
    origin: Instant,
    errors_ms: Vec<Arc<AtomicI64>>,
}

fn true_time_ms(origin: Instant) -> i64 {
    56 * YEAR_MS + origin.elapsed().as_millis() as i64
}

impl Cluster {
    async fn start(errors_ms: &[i64]) -> Self {
        let (world, origin) = (TestCluster::new(errors_ms.len() as u64), Instant::now());
        let errors_ms: Vec<_> = errors_ms.iter().map(|ms| Arc::new(AtomicI64::new(*ms))).collect();
        for (id, error_ms) in world.ids().into_iter().zip(errors_ms.clone()) {
            let clock = move || (true_time_ms(origin) + error_ms.load(Ordering::Relaxed)) as u64;
            world.set_wall_clock(id, Arc::new(clock));
        }
        world.start_all().await;
        Self {
            world,
            origin,
            errors_ms,
        }
    }

    fn set_error(&self, id: MemberId, error_ms: i64) {
        let position = self.world.ids().iter().position(|one| *one == id).unwrap();
        self.errors_ms[position].store(error_ms, Ordering::Relaxed);
    }

    /// Writes through a member, and checks that the timestamp is between the real request and response times.
    async fn write_on_time(&self, id: MemberId) {
        let before = true_time_ms(self.origin);
        let time_ms = write(&self.world.member(id)).await;
        let expected = before - 10..=true_time_ms(self.origin) + 10;
        assert!(expected.contains(&time_ms), "{time_ms} is not in {expected:?}");
    }
}

/// Writes a key and returns the timestamp of the new revision.
async fn write(member: &Member) -> i64 {
    member.propose(put("k", "v")).await.unwrap();
    let view = member.view();
    view.provenance(view.revision()).time_ms as i64
}

#[tokio::test(start_paused = true)]
async fn first_write_of_term_has_correct_time_despite_skewed_clock() {
    for error_ms in [YEAR_MS, -YEAR_MS] {
        for wrong in 0..3 {
            let mut errors_ms = [0; 3];
            errors_ms[wrong] = error_ms;
            let cluster = Cluster::start(&errors_ms).await;
            let (world, wrong) = (&cluster.world, cluster.world.ids()[wrong]);
            cluster.write_on_time(wrong).await;

            // Two members remain, and their clocks disagree.
            let down = world.ids().into_iter().find(|id| *id != wrong).unwrap();
            let up: Vec<_> = world.ids().into_iter().filter(|id| *id != down).collect();
            world.crash(down).await;
            sleep(3 * SECOND).await;
            cluster.write_on_time(wrong).await;
            for id in &up {
                world.member(*id).read_barrier().await.unwrap();
            }
            for id in &up {
                world.crash(*id).await;
            }
            for id in &up {
                world.start(*id).await;
            }
            cluster.write_on_time(wrong).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leader_clock_step_affects_metric_but_not_log() {
    for size in [1, 2, 5] {
        let cluster = Cluster::start(&vec![0; size]).await;
        let leader = cluster.world.leader().await;
        cluster.write_on_time(leader).await;
        cluster.set_error(leader, YEAR_MS);
        sleep(SECOND).await;
        for id in cluster.world.ids() {
            cluster.write_on_time(id).await;
        }
        let mut metrics = almadia_metrics::MetricsWriter::default();
        cluster.world.member(leader).write_metrics(&mut metrics);
        let text = metrics.into_text();
        let value = |line: &str| {
            line.strip_prefix("almadia_cluster_clock_offset_seconds ")?
                .parse()
                .ok()
        };
        let offset: f64 = text.lines().find_map(value).unwrap();
        assert!((offset - YEAR_MS as f64 / 1000.0).abs() < 1.0, "{offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn timestamps_advance_after_clocks_step_back_one_year() {
    let cluster = Cluster::start(&[YEAR_MS; 3]).await;
    let ids = cluster.world.ids();
    let mut last_ms = write(&cluster.world.member(ids[0])).await;
    ids.iter().for_each(|id| cluster.set_error(*id, 0));
    for id in ids {
        sleep(10 * SECOND).await;
        let time_ms = write(&cluster.world.member(id)).await;
        assert!(
            (8900..9500).contains(&(time_ms - last_ms)),
            "{}",
            time_ms - last_ms
        );
        last_ms = time_ms;
    }
}

#[tokio::test(start_paused = true)]
async fn membership_changes_are_journaled_with_time_and_author() {
    let mut cluster = Cluster::start(&[0; 3]).await;
    let leader = cluster.world.leader().await;
    let follower = cluster.world.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.write_on_time(follower).await;
    sleep(SECOND).await;
    let (member, author) = (cluster.world.member(follower), Author::client("al", "", "h:1"));
    let added = member.add_member_by(author.encode_bytes(), vec!["http://new:1".to_owned()], false);
    let added = added.await.unwrap().member;
    cluster.world.admit(added);
    cluster.world.start(added).await;
    sleep(3 * SECOND).await;
    member
        .remove_member_by(author.encode_bytes(), added)
        .await
        .unwrap();

    let view = member.view();
    let events = view.journal().events_from(1);
    let events: Vec<_> = events
        .filter(|event| event.kind == EventKind::Membership)
        .collect();
    let (client, automatic) = (author.encode_bytes(), Author::from(Cause::Cluster).encode_bytes());
    let expected = [
        ("add", &client),
        ("publish", &automatic),
        ("promote", &automatic),
        ("remove", &client),
    ];
    assert_eq!(events.len(), expected.len(), "{events:?}");
    for (event, (verb, author)) in events.iter().zip(expected) {
        assert!(event.description().starts_with(verb), "{event:?}");
        assert_eq!(&event.provenance.author, author, "{event:?}");
        let age_ms = true_time_ms(cluster.origin) - event.provenance.time_ms as i64;
        assert!((-10..10_000).contains(&age_ms), "{event:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn forced_cluster_keeps_version_and_timestamps() {
    let cluster = Cluster::start(&[0; 3]).await;
    let (world, survivor) = (&cluster.world, cluster.world.leader().await);
    let time_ms = write(&world.member(survivor)).await;
    let before = world.member(survivor).view();
    sleep(SECOND).await;
    for id in world.ids() {
        world.crash(id).await;
    }
    let mut force = ForceNewCluster::default();
    force.is_set = true;
    let member = world
        .try_start(survivor, TestStorage::default(), &force)
        .await
        .unwrap();
    cluster.write_on_time(survivor).await;
    assert_eq!(member.view().cluster_version(), before.cluster_version());
    assert_eq!(
        member.view().provenance(before.revision()).time_ms as i64,
        time_ms
    );
}

#[tokio::test(start_paused = true)]
async fn clock_steps_do_not_affect_leases_or_elections() {
    let (log, cluster) = (CapturedLog::start(), Cluster::start(&[0; 3]).await);
    let leader = cluster.world.member(cluster.world.leader().await);
    let grant = LeaseGrant { id: 1, ttl: 60 };
    leader.propose(Kind::LeaseGrant(grant).into()).await.unwrap();
    let leased = Put {
        key: "leased".into(),
        lease: 1,
        ..Put::default()
    };
    leader.propose(Kind::Put(leased).into()).await.unwrap();
    let (term, ids) = (leader.term(), cluster.world.ids());

    ids.iter().for_each(|id| cluster.set_error(*id, YEAR_MS));
    sleep(20 * SECOND).await;
    write(&leader).await;
    cluster.set_error(leader.id(), 2 * YEAR_MS);
    sleep(10 * SECOND).await;
    log.expect_line(&["this member's clock differs from the cluster clock"]);
    ids.iter().for_each(|id| cluster.set_error(*id, -YEAR_MS));
    sleep(29 * SECOND).await;
    log.expect_line(&["the cluster clock is ahead of the members' clocks"]);
    assert!(almadia_test_cluster::get(&leader, "leased").await.is_some());
    sleep(2 * SECOND).await;
    assert!(almadia_test_cluster::get(&leader, "leased").await.is_none());
    assert_eq!(leader.term(), term);
}
