//! Checks and restores snapshot files with the command lines of etcd's runbooks.

use crate::deployment::{Deployment, PROGRAM, succeeded};
use serde_json::Value;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

/// Runs a command line, including the program name, in `directory` and with no usable temporary directory.
fn run(directory: &Path, line: &str) -> Output {
    let mut words = line.split(' ');
    let mut command = Command::new(PROGRAM);
    command
        .arg0(words.next().unwrap())
        .args(words)
        .current_dir(directory);
    command.env("TMPDIR", directory.join("absent")).output().unwrap()
}

/// Starts a member with two keys at revision 4, and saves the snapshots `almadia.db` and `etcd.db`.
async fn with_snapshots() -> Deployment {
    let mut deployment = Deployment::planned(1);
    deployment.cluster.start_all().unwrap();
    deployment.leader_above(0).await;
    for key in ["a", "b", "a"] {
        deployment.client(0).await.put(key, "value").await.unwrap();
    }
    for format in ["almadia", "etcd"] {
        let file = deployment.directory().join(format!("{format}.db"));
        succeeded(&deployment.almadia(&["snapshot", "save", "--format", format, file.to_str().unwrap()]));
    }
    deployment
}

/// Also covers `hashkv`. Neither command needs a temporary directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_status_matches_etcdutl_formats() {
    let deployment = with_snapshots().await;
    let print = |line: &str| succeeded(&run(deployment.directory(), line));
    let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let at_member = json(&succeeded(
        &deployment.almadia(&["hashkv", "--rev", "3", "-o", "json"]),
    ));
    for file in ["almadia.db", "etcd.db"] {
        let size = deployment.directory().join(file).metadata().unwrap().len() - 32;
        let status = print(&format!("etcdctl snapshot status {file} -w json"));
        let hash = json(&status)["hash"].as_u64().unwrap();
        assert_eq!(
            status,
            format!(
                "{{\"hash\":{hash},\"revision\":4,\"totalKey\":2,\"totalSize\":{size},\"version\":\"\"}}\n"
            )
        );
        assert!(print(&format!("etcdutl snapshot status {file}")).starts_with(&format!("{hash:x}, 4, 2, ")));
        assert_eq!(
            print(&format!("almadia -w fields snapshot status {file}")),
            format!("\"Hash\" : {hash}\n\"Revision\" : 4\n\"Keys\" : 2\n\"Size\" : {size}\n\"Version\" : \n")
        );
        let table = print(&format!(
            "etcdutl --write-out=table --timeout 0 snapshot status {file}"
        ));
        assert!(
            table.contains("│ REVISION │ TOTAL KEYS │ TOTAL SIZE │ VERSION │"),
            "{table}"
        );
        let hash = &at_member["members"][0]["hash"];
        assert_eq!(
            print(&format!("etcdutl hashkv {file} --rev 3")),
            format!("{hash}, 3, -1\n")
        );
    }
    assert!(print("etcdutl version").starts_with("etcdutl version: 3."));
}

/// Flags may appear anywhere, the data directory defaults to `NAME.etcd`, and the file may be compressed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_accepts_etcdutl_command_lines() {
    let deployment = with_snapshots().await;
    let directory = deployment.directory();
    // A zstd frame (RFC 8878) with a window of 1 MiB and one raw block.
    let snapshot = std::fs::read(directory.join("etcd.db")).unwrap();
    let block = (u32::try_from(snapshot.len()).unwrap() << 3 | 1).to_le_bytes();
    let packed = [b"\x28\xb5\x2f\xfd\x00\x50", &block[..3], &snapshot].concat();
    std::fs::write(directory.join("etcd.db.zst"), packed).unwrap();
    let urls = "--initial-advertise-peer-urls http://b:1,http://a:1";
    for (line, written) in [
        (
            "etcdctl --data-dir first --name m snapshot restore etcd.db",
            "first",
        ),
        (
            "etcdutl snapshot --data-dir=second restore almadia.db --skip-hash-check=true",
            "second",
        ),
        (
            "etcdutl snapshot restore etcd.db --wal-dir wal --initial-memory-map-size 1",
            "default.etcd",
        ),
        (
            "etcdctl snapshot restore etcd.db --name m1 --mark-compacted=false",
            "m1.etcd",
        ),
        ("almadia snapshot restore etcd.db --name m1", "m1.almadia"),
        (
            &format!("etcdutl snapshot restore etcd.db --name m2 {urls}"),
            "m2.etcd",
        ),
        (
            &format!(
                "etcdutl snapshot restore etcd.db --name m3 --initial-cluster m3=http://a:1,m3=http://b:1 {urls}"
            ),
            "m3.etcd",
        ),
        (
            "etcdutl snapshot restore etcd.db.zst --data-dir deep/unpacked",
            "deep/unpacked",
        ),
    ] {
        let printed = succeeded(&run(directory, line));
        assert!(printed.contains("at revision 4 with 2 keys"), "{line}: {printed}");
        assert!(directory.join(written).is_dir(), "{line}");
    }
    let status = |file: &str| succeeded(&run(directory, &format!("etcdutl snapshot status {file}")));
    assert_eq!(status("etcd.db.zst"), status("etcd.db"));
}
