//! Tests that a member rejects an unusable data directory and leaves it unchanged.

use crate::deployment::{Deployment, refused, succeeded};
use crate::identity::with_flag;

/// The file that identifies the directory's owner, and the position of the format version in it.
const IDENT: &str = "IDENT";
const VERSION_AT: usize = 8;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_in_use_is_rejected() {
    let (deployment, _) = Deployment::of_three().await;
    let mut command = deployment.cluster.command(0);
    // All other resources are free, so that only the directory can be the reason.
    command.args([
        "--listen-client-urls",
        "http://127.0.0.1:0",
        "--listen-peer-urls",
        "http://127.0.0.1:0",
    ]);
    let line = refused(command).await;
    let directory = deployment.cluster.members()[0].data_dir.display().to_string();
    assert!(line.contains(&directory) && line.contains("process"), "{line}");
}

/// A member with `--wal-dir` must not start without that directory's contents.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn separate_wal_directory_is_used_and_required() {
    let mut deployment = Deployment::planned(1);
    let [wal_dir, moved] = ["fast", "moved"].map(|name| deployment.directory().join(name));
    let command = with_flag(&deployment, 0, "--wal-dir", wal_dir.to_str().unwrap());
    deployment.cluster.start_as(0, command).unwrap();
    deployment.leader_above(0).await;
    deployment.client(0).await.put("key", "value").await.unwrap();
    deployment.cluster.kill(&[0]);
    std::fs::rename(&wal_dir, &moved).unwrap();
    let line = refused(with_flag(&deployment, 0, "--wal-dir", wal_dir.to_str().unwrap())).await;
    assert!(
        line.contains("WAL directory") && line.contains("missing"),
        "{line}"
    );
    let command = with_flag(&deployment, 0, "--wal-dir", moved.to_str().unwrap());
    deployment.cluster.start_as(0, command).unwrap();
    deployment.leader_above(0).await;
    assert!(succeeded(&deployment.almadia(&["get", "key"])).contains("value"));
}

/// The error must state the cause and the remedy.
#[tokio::test]
async fn startup_fails_if_data_dir_is_file_or_port_is_in_use() {
    let deployment = Deployment::planned(1);
    let directory = deployment.cluster.members()[0].data_dir.clone();
    std::fs::create_dir_all(directory.parent().unwrap()).unwrap();
    std::fs::write(&directory, "a file").unwrap();
    let line = refused(deployment.cluster.command(0)).await;
    assert!(
        line.contains(&directory.display().to_string()) && line.contains("set --data-dir to a directory"),
        "{line}"
    );
    std::fs::remove_file(&directory).unwrap();
    for flag in ["--listen-peer-urls", "--listen-client-urls"] {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", taken.local_addr().unwrap());
        let line = refused(with_flag(&deployment, 0, flag, &url)).await;
        assert!(
            line.contains(&url) && line.contains("choose another port"),
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_format_is_rejected() {
    let (mut deployment, _) = Deployment::of_three().await;
    deployment.cluster.kill(&[0]);
    let path = deployment.cluster.members()[0].data_dir.join(IDENT);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[VERSION_AT] += 1;
    std::fs::write(&path, &bytes).unwrap();
    let line = refused(deployment.cluster.command(0)).await;
    assert!(line.contains("newer"), "{line}");
    assert_eq!(std::fs::read(&path).unwrap(), bytes, "nothing was changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_identity_file_is_rejected() {
    let (mut deployment, _) = Deployment::of_three().await;
    deployment.cluster.kill(&[0]);
    std::fs::remove_file(deployment.cluster.members()[0].data_dir.join(IDENT)).unwrap();
    let line = refused(deployment.cluster.command(0)).await;
    assert!(line.contains(IDENT), "{line}");
}

/// Neither a member nor a restore may start empty in etcd's directory, which would look like data loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_etcd_directory_is_rejected() {
    let deployment = Deployment::planned(1);
    let directory = deployment.cluster.members()[0].data_dir.clone();
    for kept in ["wal", "snap"] {
        let kept = directory.join("member").join(kept);
        std::fs::create_dir_all(&kept).unwrap();
        std::fs::write(kept.join("0"), "etcd's").unwrap();
        let line = refused(deployment.cluster.command(0)).await;
        assert!(
            line.contains("almadia migrate") && line.contains("--data-dir"),
            "{line}"
        );
        std::fs::remove_dir_all(kept).unwrap();
    }
}

/// After corruption in the middle of the log, the member must stop rather than vote with a truncated log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_log_is_rejected_with_file_and_offset() {
    let (mut deployment, _) = Deployment::of_three().await;
    for number in 0..50 {
        deployment
            .client(0)
            .await
            .put(&format!("k/{number}"), &"v".repeat(500))
            .await
            .unwrap();
    }
    deployment.caught_up().await;
    deployment.cluster.kill(&[0]);
    let logs = deployment.cluster.members()[0].data_dir.join("wal");
    let mut files: Vec<_> = std::fs::read_dir(&logs)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    let damaged = files.iter().find(|path| {
        std::fs::read(path)
            .unwrap()
            .windows(100)
            .any(|window| window == [b'v'; 100])
    });
    let damaged = damaged.expect("the log holds what was written");
    let mut bytes = std::fs::read(damaged).unwrap();
    let at = bytes
        .windows(100)
        .position(|window| window == [b'v'; 100])
        .expect("just found");
    bytes[at] ^= 1;
    std::fs::write(damaged, &bytes).unwrap();
    let line = refused(deployment.cluster.command(0)).await;
    let name = damaged.file_name().unwrap().to_str().unwrap();
    assert!(line.contains(name) && line.contains("at byte"), "{line}");
}
