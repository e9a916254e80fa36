//! Restores a running cluster's backup into a new cluster of processes.
//!
//! A file with one corrupt byte is rejected. The new cluster has all data and none of the old IDs.

mod continuous;
mod etcdutl;

use crate::deployment::{Deployment, PATIENCE, PROGRAM, STABLE_LEADER, almadia_at, failed, succeeded};
use almadia_etcd::proto::etcdserverpb as pb;
use almadia_etcd::proto::mvccpb::KeyValue;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The token of the new cluster.
const TOKEN: &str = "restored-1";

/// The revision bump, which exceeds the number of revisions that the test writes.
const BUMP: i64 = 1_000_000;

/// Runs a command that needs no cluster.
fn almadia(words: &[&str]) -> Output {
    Command::new(PROGRAM).args(words).output().unwrap()
}

#[track_caller]
fn json(output: &Output) -> Value {
    serde_json::from_str(&succeeded(output)).unwrap()
}

/// The cluster to restore into, whose members initially have no data directories.
struct RestoredCluster {
    deployment: Deployment,
    list: String,
}

impl RestoredCluster {
    fn planned() -> Self {
        let deployment = Deployment::planned_with(3, &["--initial-cluster-token", TOKEN]);
        let members = deployment.cluster.members();
        let each = members
            .iter()
            .map(|member| format!("{}={}", member.name, member.peer_url));
        Self {
            list: each.collect::<Vec<_>>().join(","),
            deployment,
        }
    }

    fn data_dir(&self, ordinal: usize) -> &Path {
        &self.deployment.cluster.members()[ordinal].data_dir
    }

    /// Runs `snapshot restore` for a member's directory.
    fn restore(&self, file: &Path, ordinal: usize) -> Output {
        let bump = BUMP.to_string();
        let member = &self.deployment.cluster.members()[ordinal];
        Command::new(PROGRAM)
            .args(["snapshot", "restore", "-o", "json", "--mark-compacted"])
            .args(["--bump-revision", &bump, "--name", &member.name])
            .args(["--initial-cluster", &self.list])
            .args(["--initial-cluster-token", TOKEN])
            .arg("--data-dir")
            .arg(&member.data_dir)
            .arg(file)
            .output()
            .unwrap()
    }
}

/// Writes data before the backup: keys, one of them with a lease, a role and a user. Returns all keys.
async fn filled(old: &Deployment) -> Vec<KeyValue> {
    for number in 0..50 {
        let client = old.client(number % 3).await;
        client
            .put(&format!("k/{number:02}"), &"v".repeat(number * 100))
            .await
            .unwrap();
    }
    for words in [
        &["del", "k/07"][..],
        &["lease", "grant", "2h", "--id", "5b"],
        &["put", "k/leased", "me", "--lease", "5b"],
        &["role", "add", "reader"],
        &["role", "grant", "reader", "read", "k/", "--prefix"],
        &["user", "add", "root:rootish"],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "ann:secret"],
        &["user", "grant-role", "ann", "reader"],
    ] {
        succeeded(&old.almadia(words));
    }
    old.caught_up().await;
    old.client(0).await.contents("k/").await.unwrap().pairs
}

/// Checks that `snapshot status` matches the member's status. `status` and `restore` must reject a corrupt or truncated
/// file with a one-line error, and `restore` must leave no files behind.
fn is_checked(file: &Path, old: &Deployment, heirs: &RestoredCluster, revision: i64) {
    let path = file.to_str().unwrap();
    let reported = json(&almadia(&["snapshot", "status", path, "-o", "json"]));
    let rev = revision.to_string();
    let hashes = json(&old.almadia(&["hashkv", "--cluster", "--rev", &rev, "-o", "json"]));
    let hash = &hashes["members"][0]["hash"];
    assert!(hash.as_u64() > Some(0), "{hashes}");
    assert_eq!(
        (&reported["revision"], &reported["hash"]),
        (&revision.into(), hash),
        "{reported}"
    );
    assert_eq!(
        (&reported["keys"], &reported["leases"]),
        (&50.into(), &1.into()),
        "{reported}"
    );

    let whole = std::fs::read(file).unwrap();
    assert_eq!(
        reported["bytes"].as_u64().unwrap() + 32,
        whole.len() as u64,
        "and the SHA-256"
    );
    let wrong = file.with_file_name("wrong.db");
    let places = [0, 100, whole.len() / 2, whole.len() - 40, whole.len() - 1];
    let flipped = places.map(|place| {
        let mut bytes = whole.clone();
        bytes[place] ^= 1;
        (format!("byte {place} is wrong"), bytes)
    });
    let cut =
        [0, 31, whole.len() / 2, whole.len() - 1].map(|len| (format!("cut to {len}"), whole[..len].to_vec()));
    for (how, bytes) in flipped.into_iter().chain(cut) {
        std::fs::write(&wrong, bytes).unwrap();
        let line = failed(&almadia(&["snapshot", "status", wrong.to_str().unwrap()]));
        assert!(line.starts_with("almadia: "), "{how}: {line}");
        failed(&heirs.restore(&wrong, 0));
        assert!(!heirs.data_dir(0).exists(), "{how}: a directory is left");
    }
}

/// Checks that a watch from a pre-backup revision fails and reports the revision to restart from.
async fn old_watches_begin_anew(heirs: &Deployment, revision: i64, compacted: i64) {
    let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        start_revision: revision,
        ..Default::default()
    });
    let requests = [pb::WatchRequest {
        request_union: Some(create),
    }];
    let mut client = WatchClient::new(heirs.client(1).await.channel());
    let requests = tonic::codegen::tokio_stream::iter(requests);
    let mut answers = client.watch(requests).await.unwrap().into_inner();
    let reported = async {
        loop {
            let answer = answers.message().await.unwrap().expect("it says why");
            assert_eq!(answer.events.len(), 0, "{answer:?}");
            if answer.canceled {
                return answer.compact_revision;
            }
        }
    };
    let reported = tokio::time::timeout(PATIENCE, reported)
        .await
        .expect("it is told");
    assert_eq!(reported, compacted);
}

/// Checks that users are restored with their passwords and permissions.
fn users_are_there(heirs: &Deployment) {
    succeeded(&heirs.almadia(&["auth", "enable"]));
    let as_user = |user: &str, words: &[&str]| {
        let words: Vec<&str> = words.iter().copied().chain(["--user", user]).collect();
        heirs.almadia(&words)
    };
    assert_eq!(succeeded(&as_user("ann:secret", &["get", "k/leased"])), "me\n");
    for (user, words) in [
        ("ann:secret", &["put", "k/leased", "you"][..]),
        ("ann:wrong", &["get", "k/leased"]),
    ] {
        failed(&as_user(user, words));
    }
    succeeded(&as_user("root:rootish", &["auth", "disable"]));
}

/// Returns the IDs of a cluster and of its members, from their responses.
async fn ids(of: &Deployment) -> Vec<u64> {
    let all = of.statuses().await;
    let headers = all.iter().map(|status| status.header.unwrap());
    let ids: Vec<u64> = headers
        .flat_map(|header| [header.cluster_id, header.member_id])
        .collect();
    assert!(ids.len() == 6 && ids.iter().all(|id| *id != 0), "{ids:?}");
    ids
}

/// Saves a snapshot, makes one more write, verifies the file, and restores it into the new members' directories.
async fn made_heirs(old: &Deployment, revision: i64) -> RestoredCluster {
    let file: PathBuf = old.directory().join("backup.db");
    let words = ["snapshot", "save", file.to_str().unwrap(), "-o", "json"];
    let saved = json(&almadia_at(&old.urls[1..2], &words));
    let len = std::fs::metadata(&file).unwrap().len();
    assert_eq!(saved["bytes"].as_u64(), Some(len));
    old.client(2).await.put("k/00", "after the backup").await.unwrap();
    let heirs = RestoredCluster::planned();
    is_checked(&file, old, &heirs, revision);
    for ordinal in 0..3 {
        let made = json(&heirs.restore(&file, ordinal));
        let expected = (&(revision + BUMP).into(), &50.into());
        assert_eq!((&made["revision"], &made["keys"]), expected, "{made}");
        let again = failed(&heirs.restore(&file, ordinal));
        assert!(again.contains("the data directory is not empty"), "{again}");
    }
    heirs
}

/// Checks that every member serves all restored keys, and that the lease kept its key and TTL.
async fn everything_is_there(heirs: &Deployment, pairs: &[KeyValue]) {
    for ordinal in 0..3 {
        let contents = heirs.client(ordinal).await.contents("k/").await;
        let mut found = contents.unwrap().pairs;
        found.retain(|pair| pair.key != b"k/new"[..]);
        assert_eq!(
            found, pairs,
            "almadia-{ordinal}: keys, values, revisions, versions, leases"
        );
    }
    let lease = json(&heirs.almadia(&["lease", "ttl", "5b", "--keys", "-o", "json"]));
    let expected = (&7200.into(), &"k/leased".into());
    assert_eq!(
        (&lease["granted_ttl"], &lease["keys"][0]["key"]),
        expected,
        "{lease}"
    );
    assert!((1..=7200).contains(&lease["ttl"].as_i64().unwrap()), "{lease}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_restored_into_new_cluster() {
    let (mut old, _) = Deployment::of_three_with(&[STABLE_LEADER]).await;
    let pairs = filled(&old).await;
    let revision = old.caught_up().await;
    let mut heirs = made_heirs(&old, revision).await;
    let old_ids = ids(&old).await;
    old.cluster.kill_all();

    let heirs = &mut heirs.deployment;
    heirs.cluster.start_all().unwrap();
    heirs.all_serve().await;
    let new_ids = ids(heirs).await;
    let comes_back = new_ids.iter().any(|id| old_ids.contains(id));
    assert!(!comes_back, "{new_ids:x?} after {old_ids:x?}");

    old_watches_begin_anew(heirs, revision, revision + BUMP).await;
    let next = heirs.client(0).await.put("k/new", "v").await.unwrap();
    assert_eq!(next, revision + BUMP + 1);
    heirs.caught_up().await;
    everything_is_there(heirs, &pairs).await;
    users_are_there(heirs);
}
