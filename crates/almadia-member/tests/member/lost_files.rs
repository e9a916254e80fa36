//! Tests members whose files are deleted or replaced while they run.

use crate::captured_log::CapturedLog;
use crate::restore::{backup_of, restored};
use almadia_disk::{Disk, MemDisk};
use almadia_member::HealthProblem;
use almadia_store::PagingBudget;
use almadia_store::disk::{DiskStore, Options};
use almadia_test_cluster::{TestCluster, TestStorage, drop_log, put};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const FIRST_WAL: &str = "wal/0000000000000001.wal";

pub fn all_files(disk: &MemDisk) -> Vec<String> {
    let list = |dir: &'static str| {
        let names = disk.list(dir.trim_end_matches('/')).unwrap();
        names.into_iter().map(move |name| format!("{dir}{name}"))
    };
    ["", "wal/", "seg/", "retained/", "snap-in/", "snap-out/"]
        .into_iter()
        .flat_map(list)
        .collect()
}

fn remove(disk: &MemDisk, prefix: &str) {
    for name in all_files(disk).iter().filter(|name| name.starts_with(prefix)) {
        disk.remove(name).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn idle_member_stops_acknowledging_and_still_saves_everything() {
    let losses: [(_, fn(&MemDisk)); 7] = [
        ("IDENT", |disk| remove(disk, "")),
        ("IDENT", |disk| remove(disk, "IDENT")),
        ("MANIFEST-", |disk| remove(disk, "MANIFEST")),
        ("seg/", |disk| remove(disk, "seg/")),
        (FIRST_WAL, |disk| remove(disk, FIRST_WAL)),
        (FIRST_WAL, |disk| {
            disk.open(FIRST_WAL).unwrap().set_len(0).unwrap()
        }),
        (FIRST_WAL, |disk| {
            let bytes = disk.contents(FIRST_WAL).unwrap();
            disk.create("copy").unwrap().write_at(0, &bytes).unwrap();
            disk.rename("copy", FIRST_WAL).unwrap();
        }),
    ];
    for (file, lose) in losses {
        let (log, world) = (CapturedLog::start(), TestCluster::new(1));
        let id = world.ids()[0];
        let member = world
            .start_with(id, TestStorage::paged(PagingBudget::new(u64::MAX, |work| work())))
            .await;
        member.propose(put("in a segment", "v")).await.unwrap();
        drop_log(&member).await;
        sleep(SECOND).await;
        member.propose(put("in the log", "v")).await.unwrap();
        lose(world.disk(id));
        sleep(SECOND).await;

        assert!(member.propose(put("late", "v")).await.is_err(), "{file}");
        assert_eq!(member.health().problem, Some(HealthProblem::FilesLost));
        log.expect_line(&["ERROR", "leaving the quorum", file]);
        timeout(2 * SECOND, member.leaderless(SECOND)).await.unwrap();
        let remaining = all_files(world.disk(id));
        assert!(member.defragment().await.is_err());
        let (disk, _) = restored(&backup_of(&world, id).await, 1, "a");
        let (_, mut store) = DiskStore::open(Arc::new(disk), Options::deterministic()).unwrap();
        assert_eq!(store.publish().sizes().keys, member.view().sizes().keys);
        assert_eq!(all_files(world.disk(id)), remaining);
        world.stop(id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn others_continue_but_cannot_count_on_the_member() {
    for is_leader in [true, false] {
        let world = TestCluster::new(3);
        world.start_all().await;
        let (leader, mut ids) = (world.leader().await, world.ids());
        ids.sort_by_key(|id| (*id == leader) != is_leader);
        remove(world.disk(ids[0]), "wal/");
        sleep(SECOND).await;
        let survivor = world.member(ids[2]);
        survivor.propose(put("k", "v")).await.unwrap();
        world.crash(ids[1]).await;
        assert!(survivor.propose(put("k", "v")).await.is_err());
        assert!(survivor.read_barrier().await.is_err() && !survivor.has_leader());
    }
}
