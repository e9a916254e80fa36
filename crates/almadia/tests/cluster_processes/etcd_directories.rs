//! Tests startup from etcd 3.7.1 data directories, and etcd's procedures for the `member` directory.
//!
//! `scripts/etcd/write-directories.py` makes the directories. `scripts/interop/runbooks.py` runs whole procedures with
//! etcd's tools.

use crate::deployment::{Deployment, PROGRAM, refused, succeeded};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Copies one of etcd's directories to `member` in a data directory.
fn put_member(name: &str, data_dir: &Path) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/etcd_directories")
        .join(name);
    for part in ["snap", "wal"] {
        let target = data_dir.join("member").join(part);
        fs::create_dir_all(&target).unwrap();
        for entry in fs::read_dir(source.join(part)).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), target.join(entry.file_name())).unwrap();
        }
    }
}

fn planned_on(name: &str, members: usize) -> (Deployment, PathBuf) {
    let deployment = Deployment::planned(members);
    let data_dir = deployment.cluster.members()[0].data_dir.clone();
    put_member(name, &data_dir);
    (deployment, data_dir)
}

/// Starts the first member, which must be a cluster of one, and reads `color`.
async fn start_and_read(deployment: &mut Deployment) -> String {
    deployment.cluster.start(0).unwrap();
    read_color(deployment).await
}

async fn read_color(deployment: &Deployment) -> String {
    deployment
        .wait("a leader", |statuses| {
            statuses[0].as_ref().ok().filter(|one| one.leader != 0).map(drop)
        })
        .await;
    let words = ["get", "color", "--print-value-only", "--timeout=60s"];
    succeeded(&crate::deployment::almadia_at(&deployment.urls[..1], &words))
        .trim()
        .to_owned()
}

/// Returns a stopped member in which the key `color` has the value `old`.
async fn used() -> (Deployment, PathBuf) {
    let mut deployment = Deployment::planned(1);
    deployment.cluster.start(0).unwrap();
    deployment.leader_above(0).await;
    deployment.client(0).await.put("color", "old").await.unwrap();
    succeeded(&deployment.almadia(&[
        "snapshot",
        "save",
        deployment.directory().join("old.db").to_str().unwrap(),
    ]));
    deployment.cluster.kill_all();
    let data_dir = deployment.cluster.members()[0].data_dir.clone();
    (deployment, data_dir)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_or_stopped_directory_is_imported_once() {
    for name in ["restored-red-alone", "stopped-red-alone"] {
        let (mut deployment, data_dir) = planned_on(name, 1);
        let database = fs::read(data_dir.join("member/snap/db")).unwrap();
        assert_eq!(start_and_read(&mut deployment).await, "red");
        deployment.client(0).await.put("color", "blue").await.unwrap();
        deployment.cluster.kill_all();
        assert_eq!(start_and_read(&mut deployment).await, "blue");
        assert!(fs::read(data_dir.join("set-aside/etcd-1/snap/db")).unwrap() == database);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn possibly_incomplete_directory_is_rejected_unchanged() {
    for (name, words) in [
        ("killed-alone", "with SIGTERM"),
        ("stopped-one-of-two", "almadia migrate"),
    ] {
        let (deployment, data_dir) = planned_on(name, 1);
        let line = refused(deployment.cluster.command(0)).await;
        assert!(line.contains(words), "{line}");
        assert_eq!(fs::read_dir(data_dir).unwrap().count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_honors_wal_dir_flag() {
    let (mut deployment, data_dir) = planned_on("stopped-red-alone", 1);
    let wal_dir = deployment.directory().join("wal");
    fs::rename(data_dir.join("member/wal"), &wal_dir).unwrap();
    assert!(refused(deployment.cluster.command(0)).await.contains("--wal-dir"));
    let mut command = deployment.cluster.command(0);
    command.arg("--wal-dir").arg(wal_dir);
    deployment.cluster.start_as(0, command).unwrap();
    assert_eq!(read_color(&deployment).await, "red");
}

/// The two snapshots have the same revision, and etcd gives all three directories one cluster id. Members with
/// different cluster ids refuse each other in the handshake.
#[test]
fn only_members_with_same_data_get_same_cluster_id() {
    let [a, b, c] = ["restored-red-a", "restored-red-b", "restored-tan-c"].map(|name| {
        let directory = tempfile::tempdir().unwrap();
        put_member(name, directory.path());
        let group = almadia_server::config::group_from_token(name);
        let imported = almadia_client::snapshot::etcd_directory::import(directory.path(), None, group);
        imported.unwrap().unwrap()
    });
    let names: Vec<&str> = a
        .identity
        .initial
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    assert_eq!(
        (names, b.identity.member),
        (vec!["a", "b", "c"], a.identity.initial[1].id)
    );
    assert_eq!(
        (a.identity.cluster, &a.identity.initial),
        (b.identity.cluster, &b.identity.initial)
    );
    assert_eq!(a.revision, c.revision);
    assert_ne!(a.identity.cluster, c.identity.cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_member_cluster_warns_about_other_listed_members() {
    let (mut deployment, _) = planned_on("restored-red-alone", 3);
    deployment.cluster.start(0).unwrap();
    deployment
        .says_all(0, &["single-member cluster", "almadia-1", "almadia-2"])
        .await;
}

/// Gardener's etcd-backup-restore deletes a data directory that lacks `member/wal`, and aborts on any other error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_member_dir_is_served_and_missing_one_is_rejected() {
    let (mut deployment, data_dir) = used().await;
    assert_eq!(
        fs::metadata(data_dir.join("member/wal")).unwrap_err().kind(),
        ErrorKind::NotADirectory
    );
    fs::remove_file(data_dir.join("member")).unwrap();
    assert!(
        refused(deployment.cluster.command(0))
            .await
            .contains("\"member\" was removed")
    );
    put_member("restored-red-alone", &data_dir);
    assert_eq!(start_and_read(&mut deployment).await, "red");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_member_dir_is_rejected_but_in_place_restore_works() {
    let (mut deployment, data_dir) = used().await;
    assert_eq!(start_and_read(&mut deployment).await, "old");
    deployment.client(0).await.put("color", "damaged").await.unwrap();
    deployment.cluster.kill_all();
    let (snapshot, beside) = (
        deployment.directory().join("old.db"),
        deployment.directory().join("beside"),
    );
    let restore = |target: &Path| {
        let mut command = Command::new(PROGRAM);
        command
            .args(["snapshot", "restore"])
            .arg(&snapshot)
            .arg("--data-dir")
            .arg(target);
        succeeded(&command.output().unwrap())
    };
    restore(&beside);
    fs::rename(beside.join("member"), data_dir.join("member")).unwrap();
    assert!(
        refused(deployment.cluster.command(0))
            .await
            .contains("from another directory")
    );
    fs::remove_file(data_dir.join("member")).unwrap();
    restore(&data_dir);
    assert_eq!(start_and_read(&mut deployment).await, "old");
}
