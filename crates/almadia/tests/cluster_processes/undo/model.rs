//! Checks undos of random histories against the reference model, with a concurrent writer and kills.
//!
//! The model holds the store's full history. Revisions that the test did not write are attributed to the undo.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use almadia_etcd::proto::etcdserverpb::kv_client::KvClient;
use almadia_etcd::proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use almadia_model::{KeyValue, Model};
use almadia_sim::rng::SeededRng;
use bytes::Bytes;
use serde_json::Value;
use tonic::transport::Channel;

use super::UndoFixture;

const SEED_COUNT: u64 = 6;
const KEY_COUNT: u64 = 24;
const LEASES: [i64; 8] = [0, 0, 0, 0, 0, 0, 1, 2];

/// Makes random changes under a prefix.
struct RandomWriter {
    kv: KvClient<Channel>,
    rng: SeededRng,
    prefix: String,
    revisions: BTreeSet<i64>,
}

impl RandomWriter {
    /// Makes `count` random changes and returns the last revision written.
    async fn write(&mut self, count: u64) -> i64 {
        for _ in 0..count {
            let key = format!("{}{}", self.prefix, self.rng.below(KEY_COUNT)).into();
            let header = if self.rng.per_mille(300) {
                let request = DeleteRangeRequest {
                    key,
                    ..Default::default()
                };
                let response = self.kv.delete_range(request).await.unwrap().into_inner();
                response.header.filter(|_| response.deleted > 0)
            } else {
                let (value, lease) = (self.rng.draw().to_string().into(), *self.rng.pick(&LEASES));
                let request = PutRequest {
                    key,
                    value,
                    lease,
                    ..Default::default()
                };
                self.kv.put(request).await.unwrap().into_inner().header
            };
            self.revisions.extend(header.map(|header| header.revision));
        }
        *self.revisions.last().unwrap()
    }
}

/// The results of an undo and its reversal.
struct UndoRun {
    model: Model,
    /// The revisions written by the concurrent writer.
    foreign: BTreeSet<i64>,
    point: i64,
    planned: i64,
    /// The last revision before the reversal.
    end: i64,
    takes_locks: bool,
    lines: Vec<Value>,
    is_success: bool,
}

async fn run(site: &UndoFixture, seed: u64) -> UndoRun {
    let client = site.0.client(0).await;
    let prefix = format!("/{seed}/");
    let mut writer = RandomWriter {
        kv: KvClient::new(client.channel()),
        rng: SeededRng::new(seed, "undo"),
        prefix: prefix.clone(),
        revisions: BTreeSet::new(),
    };
    let (point, planned) = (writer.write(30).await, writer.write(30).await);
    let (takes_locks, concurrent_count) = (seed % 4 == 3, seed % 3 * 3);
    let undo = format!(
        "undo --prefix {prefix} --to-revision {point} --live-leases {} {}",
        if takes_locks { "overwrite" } else { "skip" },
        if seed % 2 == 1 { "--delete-created" } else { "" }
    );
    let plan = site.json(&undo, 0);
    let apply = plan.last().unwrap()["apply_command"].as_str().unwrap();
    let spawn = || {
        let mut command = site.command(&format!("{} -o json", &apply["almadia ".len()..]));
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // This line precedes the first write.
        BufReader::new(child.stderr.as_mut().unwrap())
            .read_line(&mut String::new())
            .unwrap();
        child
    };
    writer.write(concurrent_count).await;
    for _ in 0..writer.rng.below(3) {
        let mut child = spawn();
        writer.write(concurrent_count / 3).await;
        for _ in 0..writer.rng.below(4) {
            site.put("/outside", "").await;
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }
    let child = spawn();
    writer.write(concurrent_count).await;
    let output = child.wait_with_output().unwrap();
    let lines = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(&line.unwrap()).unwrap());
    let lines: Vec<Value> = lines.collect();
    writer.write(5).await;
    let end = site.put("/outside", "").await;
    if let Some(reverse) = lines.last().unwrap()["undo_command"].as_str() {
        site.run(&format!("{} --yes", &reverse["almadia ".len()..]));
    }
    UndoRun {
        model: read_model(site, &prefix),
        foreign: writer.revisions,
        point,
        planned,
        end,
        takes_locks,
        lines,
        is_success: output.status.success(),
    }
}

fn read_model(site: &UndoFixture, prefix: &str) -> Model {
    let mut model = Model::default();
    for line in site.json(&format!("history --prefix {prefix} --values"), 0) {
        let text = |field: &str| Bytes::from(line[field].as_str().unwrap_or_default().to_owned());
        let number = |field: &str| line[field].as_i64().unwrap_or(0);
        model.record(KeyValue {
            key: text("key"),
            value: text("value"),
            create_revision: number("create_revision"),
            mod_revision: number("revision"),
            version: number("version"),
            lease: line["lease"].as_str().map_or(0, |lease| lease.parse().unwrap()),
        });
    }
    model
}

impl UndoRun {
    fn content(&self, key: &[u8], revision: i64) -> Option<(&Bytes, i64)> {
        self.model
            .get(key, revision)
            .map(|pair| (&pair.value, pair.lease))
    }

    fn own_writes(&self) -> impl Iterator<Item = &KeyValue> {
        self.model
            .changes()
            .iter()
            .filter(|change| !self.foreign.contains(&change.mod_revision))
    }

    /// Checks that every key is restored or reported, and that only another client causes conflicts.
    fn check_report(&self) {
        let (summary, steps) = self.lines.split_last().unwrap();
        let verified = summary["verified_revision"].as_i64().unwrap();
        let actions = BTreeMap::from_iter(steps.iter().map(|line| {
            (
                line["key"].as_str().unwrap().as_bytes(),
                line["action"].as_str().unwrap(),
            )
        }));
        for key in self.model.changes().iter().map(|change| &change.key) {
            let mut changes = self.model.changes().iter().filter(|change| change.key == key);
            let is_foreign = |revision| revision > self.planned && self.foreign.contains(&revision);
            let is_true = match actions.get(&key[..]).copied() {
                Some("conflict") => changes.any(|change| is_foreign(change.mod_revision)),
                Some("skip") => !self.takes_locks && changes.any(|change| change.lease != 0),
                Some("keep") => self.content(key, self.point).is_none(),
                _ => self.content(key, verified) == self.content(key, self.point),
            };
            assert!(is_true, "{key:?}: {:?}", self.lines);
        }
        let conflict_count = actions.values().filter(|action| **action == "conflict").count();
        assert_eq!(summary["conflicts"], conflict_count);
        assert_eq!(self.is_success, conflict_count == 0);
    }

    /// Checks that each write restores the earlier value, respects guards and locks, and is reversed if untouched.
    fn check_writes(&self) {
        for write in self.own_writes().filter(|write| write.mod_revision <= self.end) {
            let (key, revision) = (&write.key, write.mod_revision);
            let replaced = self.model.get(key, revision - 1);
            assert_eq!(
                self.content(key, revision),
                self.content(key, self.point),
                "{write:?}"
            );
            assert_eq!(replaced, self.model.get(key, self.planned), "{write:?}");
            let keeps_holder =
                replaced.map_or(write.lease == 0, |pair| [0, write.lease].contains(&pair.lease));
            assert!(self.takes_locks || keeps_holder, "{write:?}");
            if !self
                .changes_after(key, self.planned)
                .any(|change| self.foreign.contains(&change.mod_revision))
            {
                assert_eq!(
                    self.content(key, i64::MAX),
                    self.content(key, self.planned),
                    "{write:?}"
                );
            }
        }
    }

    /// Checks that the reversal replaces only the undo's writes. The writer may have preempted a planned deletion.
    fn check_reverse(&self) {
        for write in self.own_writes().filter(|write| write.mod_revision > self.end) {
            let is_own = match self.model.get(&write.key, self.end) {
                Some(pair) => !self.foreign.contains(&pair.mod_revision),
                None => self.content(&write.key, self.point).is_none(),
            };
            assert!(is_own, "{write:?}");
        }
    }

    fn changes_after(&self, key: &[u8], revision: i64) -> impl Iterator<Item = &KeyValue> {
        self.model
            .changes()
            .iter()
            .filter(move |change| change.key == key && change.mod_revision > revision)
    }
}

/// The report and the exit code must be accurate, no concurrent change may be lost, and the reversal must be exact.
#[tokio::test]
async fn random_histories_agree_with_model() {
    let site = UndoFixture::start(&["--max-txn-ops=3"]).await;
    site.run_all(&["lease grant 1h --id 1", "lease grant 1h --id 2"]);
    for seed in 0..SEED_COUNT {
        let run = run(&site, seed).await;
        println!("seed {seed}: {}", run.lines.last().unwrap());
        run.check_report();
        run.check_writes();
        run.check_reverse();
    }
}
