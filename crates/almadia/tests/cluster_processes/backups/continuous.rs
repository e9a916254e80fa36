//! Archives a member with `backup follow`, and restores points of the archive.
//!
//! `scripts/interop/archive.sh` tests failures against a real S3 store.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use almadia_etcd::proto::etcdserverpb::LeaseGrantRequest;
use almadia_etcd::proto::etcdserverpb::lease_client::LeaseClient;
use futures_util::{StreamExt, stream};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{almadia, json as parsed};
use crate::deployment::{Deployment, PROGRAM, STABLE_LEADER, failed, succeeded};

/// A key pair for this test only.
const RECIPIENT: &str = "age12v6xktetgpjsy6zkzwurxe309m44sxax0pr0d9ntdumjs5akkq6qf4v0kh";
const IDENTITY: &str = "AGE-SECRET-KEY-1LV7KTEV0NMV2P4FT6T6WUU2FYAPMJ00HS3M6Y8FTA0397REMAQVQAL86AX";

/// Kills the job if the test fails.
struct ArchiverProcess(Child);

impl Drop for ArchiverProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn follow(cluster: &Deployment, location: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args([
        "backup",
        "follow",
        location,
        "--keep-for=7d",
        "--exclude=/events/",
        "--timeout=1m",
    ]);
    command.args(["--recipient", RECIPIENT, "--endpoints", &cluster.urls[0]]);
    command
}

fn start(mut command: Command) -> ArchiverProcess {
    ArchiverProcess(command.stderr(Stdio::null()).spawn().unwrap())
}

async fn exit_code(cluster: &Deployment, job: &mut ArchiverProcess) -> Option<i32> {
    let observe = || job.0.try_wait().unwrap().ok_or("the job is running".to_owned());
    cluster.until(observe).await.code()
}

/// Waits until this timeline is restorable up to this revision.
async fn archived(cluster: &Deployment, location: &str, timeline: u32, revision: i64) {
    let is_wanted = |one: &Value| one["timeline"] == timeline && one["to_revision"] == revision;
    let observe = || {
        let listed = parsed(&almadia(&["backup", "list", location, "-o", "json"]));
        let is_there = listed.as_array().unwrap().iter().any(is_wanted);
        is_there.then_some(()).ok_or(listed.to_string())
    };
    cluster.until(observe).await;
}

fn restore(location: &str, identity: &Path, heir: &Deployment, words: &[&str]) -> std::process::Output {
    let member = &heir.cluster.members()[0];
    let mut command = Command::new(PROGRAM);
    command.args([
        "backup",
        "restore",
        location,
        "-o",
        "json",
        "--name",
        &member.name,
    ]);
    command.args([
        "--initial-cluster",
        &format!("{}={}", member.name, member.peer_url),
    ]);
    command
        .args(["--initial-cluster-token", super::TOKEN])
        .args(words);
    command
        .arg("--identity")
        .arg(identity)
        .arg("--data-dir")
        .arg(&member.data_dir);
    command.output().unwrap()
}

async fn started(mut cluster: Deployment) -> Deployment {
    cluster.cluster.start_all().unwrap();
    cluster.all_serve().await;
    cluster
}

fn run(cluster: &Deployment, line: &str) -> String {
    succeeded(&cluster.almadia(&Vec::from_iter(line.split(' ').chain(["--timeout=1m"]))))
}

/// An encrypted archive survives a killed job and restores a revision exactly. The restored cluster can continue it,
/// but an unrelated one cannot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archive_restores_earlier_revision() {
    let old = started(Deployment::planned(1)).await;
    let (folder, identity) = (old.directory().join("backups"), old.directory().join("identity"));
    std::fs::write(&identity, IDENTITY).unwrap();
    let location = folder.to_str().unwrap();
    run(&old, "put /events/a 2");
    let killed = start(follow(&old, location));
    archived(&old, location, 1, 2).await;
    drop(killed);
    for line in [
        "lease grant 2h --id 5b",
        "put /app/a 3 --lease 5b",
        "role add before",
        "put /app/b 4",
    ] {
        run(&old, line);
    }
    let expected = parsed(&old.almadia(&["get", "/app/", "--prefix", "-o", "json"]));
    for line in ["role add after", "lease revoke 5b", "del /app/b"] {
        run(&old, line);
    }
    let mut job = start(follow(&old, location));
    archived(&old, location, 1, 6).await;
    kill_process(Pid::from_child(&job.0), Signal::TERM).unwrap();
    assert_eq!(exit_code(&old, &mut job).await, Some(0));
    run(
        &old,
        &format!("backup create {location} --keep 1 --recipient {RECIPIENT}"),
    );
    let verified = run(
        &old,
        &format!("backup verify {location} --identity {}", identity.display()),
    );
    assert!(verified.contains("are intact"), "{verified}");

    let heir = Deployment::planned_with(1, &["--initial-cluster-token", super::TOKEN]);
    let line = failed(&restore(location, &identity, &heir, &["--to-revision=7"]));
    assert!(
        line.contains("the nearest restorable point is revision 6"),
        "{line}"
    );
    assert!(!heir.cluster.members()[0].data_dir.exists());
    let restored = parsed(&restore(location, &identity, &heir, &["--to-revision=4"]));
    assert_eq!(
        (&restored["keys"], &restored["excluded_prefixes"]),
        (&json!(2), &json!(["/events/"]))
    );
    assert_eq!(restored["later_access_changes"], 1, "{restored}");
    let heir = started(heir).await;
    let found = parsed(&heir.almadia(&["get", "/app/", "--prefix", "-o", "json"]));
    assert_eq!(
        (&found["kvs"], &found["revision"]),
        (&expected["kvs"], &json!(4)),
        "{found}"
    );
    let roles = run(&heir, "role list");
    assert!(roles.contains("before") && !roles.contains("after"), "{roles}");
    assert!(run(&heir, "lease ttl 5b --keys").contains("/app/a"));

    undo_needs_the_timeline(&heir, location, &identity);

    let _job = start(follow(&heir, location));
    archived(&heir, location, 2, 4).await;
    an_unrelated_cluster_is_refused(location).await;
}

async fn an_unrelated_cluster_is_refused(location: &str) {
    let unrelated = started(Deployment::planned_with(1, &["--initial-cluster-token", "other"])).await;
    run(&unrelated, "put a b");
    let mut refused = ArchiverProcess(
        follow(&unrelated, location)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    assert_eq!(exit_code(&unrelated, &mut refused).await, Some(1));
    let line = std::io::read_to_string(refused.0.stderr.take().unwrap()).unwrap();
    assert!(line.contains("the archive of another cluster"), "{line}");
}

/// Checks that an undo requires an explicit timeline, because the original's archive could equally be a clone's.
fn undo_needs_the_timeline(heir: &Deployment, location: &str, identity: &Path) {
    let undo = format!(
        "undo /app/b --to-revision 4 --from {location} --identity {}",
        identity.display()
    );
    let line = failed(&heir.almadia(&Vec::from_iter(undo.split(' ').chain(["--timeout=1m"]))));
    assert!(line.contains("add --timeline 1"), "{line}");
    assert!(run(heir, &format!("{undo} --timeline 1")).contains("nothing to write"));
}

/// Unless the history is compacted, neither a journal overflow nor a settings change may leave a gap in the archive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_catches_up_after_dropped_lease_events() {
    let cluster = started(Deployment::planned_with(1, &[STABLE_LEADER])).await;
    let (folder, identity) = (
        cluster.directory().join("backups"),
        cluster.directory().join("identity"),
    );
    std::fs::write(&identity, IDENTITY).unwrap();
    let location = folder.to_str().unwrap();
    run(&cluster, "put /app/a 2");
    let killed = start(follow(&cluster, location));
    archived(&cluster, location, 1, 2).await;
    drop(killed);
    for line in [
        "lease grant 2h --id 5b",
        "put /app/b 3 --lease 5b",
        "role add later",
    ] {
        run(&cluster, line);
    }
    let channel = tonic::transport::Endpoint::new(cluster.urls[0].clone())
        .unwrap()
        .connect_lazy();
    let grant = async |_| {
        let request = LeaseGrantRequest { id: 0, ttl: 7200 };
        LeaseClient::new(channel.clone())
            .lease_grant(request)
            .await
            .unwrap();
    };
    stream::iter(0..13_000).for_each_concurrent(200, grant).await;
    run(&cluster, "put /app/c 4");
    let mut changed = follow(&cluster, location);
    changed.arg("--exclude=/other/");
    let _job = start(changed);
    archived(&cluster, location, 2, 4).await;

    let (identity, directory) = (identity.display(), cluster.directory().join("restored"));
    let line = format!(
        "backup restore {location} --to-revision 3 --identity {identity} --data-dir {}",
        directory.display()
    );
    let restored = cluster.almadia(&Vec::from_iter(line.split(' ')));
    let (text, warnings) = (succeeded(&restored), String::from_utf8_lossy(&restored.stderr));
    assert!(
        text.contains("with 2 keys") && text.contains("single-member cluster"),
        "{text}"
    );
    assert!(warnings.contains("not restored: add role later"), "{warnings}");
    let history = cluster.almadia(&["history", "--from", location, &format!("--identity={identity}")]);
    let notices = String::from_utf8_lossy(&history.stderr);
    assert!(
        notices.contains("events were not archived") && !notices.contains("gap"),
        "{notices}"
    );
    let plain = cluster.almadia(&["backup", "create", location, "--timeout=1m"]);
    assert!(
        String::from_utf8_lossy(&plain.stderr).contains("this one is not encrypted"),
        "{plain:?}"
    );
}
