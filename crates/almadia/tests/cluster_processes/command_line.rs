//! Tests the JSON output (`-o json`) of every client command against real members.
//!
//! Commands are enumerated from the clap definition. The `client` module covers text output and errors.

use crate::deployment::{Deployment, PATIENCE, PROGRAM, STABLE_LEADER, succeeded};
use crate::membership::GrowingCluster;
use almadia::commands::ClientCommand;
use clap::Subcommand;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Instant;

/// Commands that are covered by other tests.
const ELSEWHERE: [(&str, &str); 6] = [
    ("verify", "verify.rs"),
    ("fault isolate", "faults.rs"),
    ("fault heal", "faults.rs"),
    ("fault status", "faults.rs"),
    ("fault crash", "faults.rs"),
    ("migrate", "migration.rs"),
];

/// Collects the full names of all leaf commands.
fn leaves(of: &clap::Command, path: &str, into: &mut BTreeSet<String>) {
    if !of.has_subcommands() {
        into.insert(path.to_owned());
    }
    for below in of.get_subcommands() {
        leaves(below, format!("{path} {}", below.get_name()).trim(), into);
    }
}

fn all_commands() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let program = ClientCommand::augment_subcommands(clap::Command::new("almadia"));
    leaves(&program, "", &mut found);
    found
}

/// Runs commands and records which ones were covered.
struct CommandRunner<'a> {
    deployment: &'a Deployment,
    all: BTreeSet<String>,
    done: BTreeSet<String>,
}

impl<'a> CommandRunner<'a> {
    fn new(deployment: &'a Deployment) -> Self {
        Self {
            deployment,
            all: all_commands(),
            done: BTreeSet::new(),
        }
    }

    fn command(&mut self, words: &[&str]) -> Command {
        let two = words[..words.len().min(2)].join(" ");
        let name = [two.as_str(), words[0]]
            .into_iter()
            .find(|name| self.all.contains(*name))
            .unwrap_or_else(|| panic!("there is no command {words:?}"));
        self.done.insert(name.to_owned());
        let mut command = Command::new(PROGRAM);
        command
            .args(["-o", "json", "--endpoints", &self.deployment.urls.join(",")])
            .args(words);
        command
    }

    /// Runs a command that must succeed; returns its JSON.
    #[track_caller]
    fn json(&mut self, words: &[&str]) -> Value {
        let output = self.command(words).output().unwrap();
        serde_json::from_str(&succeeded(&output)).unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Runs a command with data on standard input, and returns its JSON.
    #[track_caller]
    fn fed(&mut self, words: &[&str], input: &str) -> Value {
        let mut command = self.command(words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        serde_json::from_str(&succeeded(&child.wait_with_output().unwrap())).unwrap()
    }

    /// Checks one value in a command's JSON.
    #[track_caller]
    fn tells(&mut self, words: &[&str], place: &str, expected: &Value) {
        let printed = self.json(words);
        assert_eq!(
            printed.pointer(place),
            Some(expected),
            "{words:?} at {place}: {printed}"
        );
    }

    /// Starts a command that runs until it is interrupted.
    fn runs(&mut self, words: &[&str]) -> RunningCommand {
        let mut child = self.command(words).stdout(Stdio::piped()).spawn().unwrap();
        RunningCommand {
            lines: BufReader::new(child.stdout.take().unwrap()),
            child,
        }
    }
}

/// A running command; killed when the test ends.
struct RunningCommand {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl RunningCommand {
    fn line(&mut self) -> Value {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    /// Sends SIGINT, and asserts that the command exits successfully without further output.
    fn interrupt(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        let mut rest = String::new();
        self.lines.read_to_string(&mut rest).unwrap();
        assert_eq!((self.child.wait().unwrap().code(), rest.as_str()), (Some(0), ""));
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // After a successful test it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn keys(shell: &mut CommandRunner) {
    shell.tells(&["put", "color", "red"], "/revision", &2.into());
    shell.tells(&["get", "color"], "/kvs/0/value", &"red".into());
    shell.tells(&["put", "color", "blue", "--prev"], "/prev/value", &"red".into());
    let streamed = shell.json(&["get", "--prefix", "c", "--stream"]);
    assert_eq!(streamed["value"], "blue", "{streamed}");
    let script = "value(\"color\") = \"blue\"\n\nput color green\n\nget color\n";
    let changed = shell.fed(&["txn"], script);
    assert_eq!(
        (&changed["succeeded"], &changed["revision"]),
        (&true.into(), &4.into())
    );
    let seen = shell.json(&["watch", "color", "--rev", "4", "--limit", "1"]);
    assert_eq!(
        (&seen["type"], &seen["kv"]["value"]),
        (&"put".into(), &"green".into()),
        "{seen}"
    );
    shell.tells(&["del", "color"], "/deleted", &1.into());
    shell.tells(&["compact", "4", "--physical"], "/compacted", &4.into());
    shell.tells(&["check"], "/ok", &true.into());
}

fn leases(shell: &mut CommandRunner) {
    shell.tells(&["lease", "grant", "10m", "--id", "5b"], "/ttl", &600.into());
    shell.json(&["put", "leased", "v", "--lease", "5b"]);
    shell.tells(&["lease", "list"], "/leases", &json!(["5b"]));
    shell.tells(&["lease", "keep-alive", "5b", "--once"], "/ttl", &600.into());
    shell.tells(
        &["lease", "ttl", "5b", "--keys"],
        "/keys",
        &json!([{ "key": "leased" }]),
    );
    shell.tells(&["lease", "revoke", "5b"], "/revoked", &json!(["5b"]));
    shell.tells(&["get", "--prefix", "leased"], "/count", &0.into());
}

fn locks_and_elections(shell: &mut CommandRunner) {
    let mut lock = shell.runs(&["lock", "job"]);
    let held = lock.line();
    assert!(held["key"].as_str().unwrap().starts_with("job/"), "{held}");
    shell.tells(&["get", "--prefix", "job/"], "/count", &1.into());
    lock.interrupt();
    shell.tells(&["get", "--prefix", "job/"], "/count", &0.into());
    let mut leader = shell.runs(&["elect", "chair", "ann"]);
    assert_eq!(leader.line()["value"], "ann");
    let mut onlooker = shell.runs(&["elect", "chair", "--listen"]);
    assert_eq!(onlooker.line()["value"], "ann");
    onlooker.interrupt();
    leader.interrupt();
    shell.tells(&["get", "--prefix", "chair/"], "/count", &0.into());
}

/// Checks that existing keys and new changes are mirrored to another prefix in the same cluster.
fn mirrors(shell: &mut CommandRunner) {
    shell.json(&["put", "from/a", "1"]);
    shell.json(&["put", "from/b", "2"]);
    let there = shell.deployment.urls.join(",");
    let mut mirror = shell.runs(&["make-mirror", "--prefix", "from/", "--dest-prefix", "to/", &there]);
    assert_eq!(mirror.line()["copied"], 2);
    shell.json(&["del", "from/a"]);
    shell.json(&["put", "from/c", "3"]);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let copied = shell.json(&["get", "--prefix", "to/"]);
        let keys = [0, 1, 2].map(|at| copied["kvs"][at]["key"].as_str().unwrap_or_default());
        if keys == ["to/b", "to/c", ""] {
            break;
        }
        assert!(Instant::now() < deadline, "{copied}");
    }
    mirror.interrupt();
}

fn care(shell: &mut CommandRunner) {
    let status = shell.json(&["status", "--cluster"]);
    let members = status["members"].as_array().unwrap();
    assert_eq!(members.len(), 3, "{status}");
    let follower = members.iter().find(|member| member["leader"] == false).unwrap();
    assert_eq!(follower["health"]["leader_priority"], 0, "{status}");
    let endpoints = shell.json(&["endpoint", "status", "--cluster"]);
    assert_eq!(endpoints["members"].as_array().map(Vec::len), Some(3));
    shell.tells(&["endpoint", "health"], "/healthy", &true.into());
    shell.tells(&["endpoint", "hashkv"], "/different", &false.into());
    let version = shell.json(&["version"]);
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
    let health = shell.json(&["health", "--cluster"]);
    assert_eq!(
        (&health["healthy"], health["members"].as_array().unwrap().len()),
        (&true.into(), 3)
    );
    let moved = shell.json(&["move-leader", follower["name"].as_str().unwrap()]);
    assert_eq!(
        (&moved["leader"], &moved["before"]),
        (&follower["id"], &follower["leader_id"])
    );
    shell.tells(&["alarm", "list"], "/raised", &json!([]));
    shell.tells(&["alarm", "disarm"], "/cleared", &json!([]));
    let log = shell.json(&["log", "--from", "1", "--limit", "3"]);
    let indexes = [0, 1, 2].map(|at| log["entries"][at]["index"].as_u64());
    assert_eq!(indexes, [Some(1), Some(2), Some(3)], "{log}");
    let defragmented = shell.json(&["defrag", "--cluster"]);
    let answers = defragmented["members"].as_array().unwrap();
    assert!(answers.len() == 3 && answers.iter().all(|member| member["error"].is_null()));
    for (words, done) in [
        (&["downgrade", "validate", "3.6"][..], None),
        (&["downgrade", "enable", "3.6"], Some("3.6.0")),
        (&["downgrade", "cancel"], None),
    ] {
        shell.json(words);
        if let Some(target) = done {
            // A change that has begun cannot begin again; the error is the cluster's.
            let again = shell.command(words).output().unwrap();
            let text = String::from_utf8_lossy(&again.stderr).into_owned();
            assert!(
                !again.status.success() && text.contains("downgrade"),
                "{target}: {text}"
            );
        }
    }
}

/// Checks that all members and a snapshot report the same hash at the same revision.
async fn copies(shell: &mut CommandRunner<'_>) {
    let revision = shell.deployment.caught_up().await.to_string();
    let hashes = shell.json(&["hashkv", "--cluster", "--rev", &revision]);
    assert_eq!(hashes["different"], false, "{hashes}");
    let hash = [0, 1, 2].map(|at| hashes["members"][at]["hash"].as_u64());
    assert!(hash[0].is_some() && hash == [hash[0]; 3], "{hashes}");
    let directory = shell.deployment.directory();
    let (file, heir) = (directory.join("all.db"), directory.join("heir"));
    let (file, heir) = (file.to_str().unwrap(), heir.to_str().unwrap());
    let bytes = shell.json(&["snapshot", "save", file])["bytes"].clone();
    assert_eq!(bytes.as_u64(), Some(std::fs::metadata(file).unwrap().len()));
    let held = shell.json(&["snapshot", "status", file]);
    assert_eq!(
        (held["hash"].as_u64(), held["revision"].to_string()),
        (hash[0], revision.clone())
    );
    let restored = shell.json(&["snapshot", "restore", file, "--data-dir", heir]);
    assert_eq!(
        (restored["revision"].to_string(), &restored["keys"]),
        (revision, &held["keys"])
    );
}

fn users(shell: &mut CommandRunner) {
    shell.tells(&["role", "add", "r"], "/role", &"r".into());
    shell.json(&["role", "grant", "r", "read", "a", "c"]);
    shell.tells(&["role", "list"], "/roles", &json!(["r"]));
    let permissions = shell.json(&["role", "get", "r"]);
    assert_eq!(
        permissions["permissions"].as_array().map(Vec::len),
        Some(1),
        "{permissions}"
    );
    shell.tells(&["user", "add", "root:r"], "/user", &"root".into());
    shell.json(&["user", "grant-role", "root", "root"]);
    shell.tells(&["user", "add", "ann:a"], "/user", &"ann".into());
    shell.json(&["user", "grant-role", "ann", "r"]);
    shell.tells(&["user", "get", "ann"], "/roles", &json!(["r"]));
    shell.tells(&["user", "list"], "/users", &json!(["ann", "root"]));
    let changed = shell.fed(&["user", "passwd", "ann"], "b\n");
    assert_eq!(changed["user"], "ann");
    shell.tells(&["auth", "enable"], "/enabled", &true.into());
    shell.tells(&["auth", "status"], "/enabled", &true.into());
    shell.tells(&["get", "a", "--count", "--user", "ann:b"], "/count", &0.into());
    // Any user may read a member's status, but nothing else.
    shell.tells(&["status", "--user", "ann:b"], "/members/0/errors", &json!([]));
    assert!(!shell.command(&["status"]).output().unwrap().status.success());
    shell.tells(
        &["auth", "disable", "--user", "root:r"],
        "/enabled",
        &false.into(),
    );
    shell.json(&["user", "revoke-role", "ann", "r"]);
    shell.tells(&["user", "get", "ann"], "/roles", &json!([]));
    shell.json(&["role", "revoke", "r", "a", "c"]);
    shell.tells(&["role", "get", "r"], "/permissions", &json!([]));
    shell.json(&["role", "delete", "r"]);
    shell.tells(&["role", "list"], "/roles", &json!([]));
    shell.json(&["user", "delete", "ann"]);
    shell.tells(&["user", "list"], "/users", &json!(["root"]));
}

/// Waits until the `status` output contains `words`. Members poll for changes every 100 ms.
fn wait_for_status(shell: &mut CommandRunner<'_>, words: &str) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let printed = shell.command(&["status"]).output().unwrap().stdout;
        let printed = String::from_utf8(printed).unwrap();
        if printed.contains(words) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "timed out waiting for {words}: {printed}"
        );
    }
}

/// Adds, starts and promotes a learner, then updates its address and removes it.
async fn members(growing: &mut GrowingCluster, done: &mut BTreeSet<String>) {
    let url = growing.peer_url(3);
    let mut shell = CommandRunner::new(&growing.deployment);
    // Only three of the four run so far.
    let added = shell.json(&["member", "add", "almadia-3", "--peer-urls", &url, "--learner"]);
    assert_eq!(
        (&added["member"]["learner"], &added["member"]["started"]),
        (&true.into(), &false.into())
    );
    done.append(&mut shell.done);
    // As printed, pasted into a shell.
    let mut pasted = Command::new("sh");
    let path = std::path::Path::new(PROGRAM).parent().unwrap();
    let path = format!("{}:{}", path.display(), std::env::var("PATH").unwrap());
    pasted
        .args(["-c", &format!("exec {}", added["command"].as_str().unwrap())])
        .env("PATH", path)
        .current_dir(growing.deployment.directory());
    growing.deployment.cluster.start_as(3, pasted).unwrap();
    let named = |members: &[almadia_etcd::proto::etcdserverpb::Member]| {
        members.iter().any(|member| member.name == "almadia-3")
    };
    growing.lists(0, "the learner tells its name", named).await;
    let mut shell = CommandRunner::new(&growing.deployment);
    wait_for_status(&mut shell, "was added manually as a learner");
    let deadline = Instant::now() + PATIENCE;
    while !shell
        .command(&["member", "promote", "almadia-3"])
        .output()
        .unwrap()
        .status
        .success()
    {
        assert!(Instant::now() < deadline, "{}", growing.deployment.log_tails());
    }
    wait_for_status(&mut shell, "was manually promoted");
    let elsewhere = url.replace("127.0.0.1", "localhost");
    shell.tells(
        &["member", "update", "almadia-3", "--peer-urls", &elsewhere],
        "/member/peer_urls",
        &json!([elsewhere]),
    );
    let listed = shell.json(&["member", "list"]);
    let listed: Vec<&Value> = listed["members"].as_array().unwrap().iter().collect();
    let own = listed
        .iter()
        .find(|member| member["name"] == "almadia-3")
        .unwrap();
    assert_eq!(
        (listed.len(), &own["learner"], &own["peer_urls"][0]),
        (4, &false.into(), &elsewhere.into())
    );
    shell.tells(
        &["member", "remove", "almadia-3"],
        "/member/name",
        &"almadia-3".into(),
    );
    let left = shell.json(&["members"]);
    assert_eq!(left["members"].as_array().map(Vec::len), Some(3), "{left}");
    wait_for_status(&mut shell, "was removed");
    done.append(&mut shell.done);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_produces_correct_json() {
    let mut growing = GrowingCluster::with(3, 4, &[STABLE_LEADER]).await;
    growing.deployment.urls.truncate(3);
    let mut shell = CommandRunner::new(&growing.deployment);
    keys(&mut shell);
    leases(&mut shell);
    locks_and_elections(&mut shell);
    mirrors(&mut shell);
    care(&mut shell);
    copies(&mut shell).await;
    users(&mut shell);
    let mut done = shell.done;
    members(&mut growing, &mut done).await;
    let elsewhere = ELSEWHERE.map(|(command, _)| command.to_owned());
    assert!(done.is_disjoint(&BTreeSet::from(elsewhere.clone())));
    done.extend(elsewhere);
    assert_eq!(done, all_commands());
}
