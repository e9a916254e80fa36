//! Tests `almadia history` and `almadia undo`, with and without an archive.

mod by_name;
mod compactions;
mod intervals;
mod model;
mod namespace;
mod plans;
mod points;
mod reading;
mod retained;
mod snapshots;

use crate::deployment::{Deployment, PROGRAM, STABLE_LEADER, failed, succeeded};
use serde_json::{Value, json};
use std::process::{Child, Command, Output, Stdio};

/// A cluster of one member, whose commands keep their saved plans in the test's directory.
struct UndoFixture(Deployment);

impl UndoFixture {
    async fn start(flags: &[&str]) -> Self {
        let mut deployment = Deployment::planned_with(1, &[&[STABLE_LEADER], flags].concat());
        deployment.cluster.start_all().unwrap();
        deployment.all_serve().await;
        Self(deployment)
    }

    fn command(&self, line: &str) -> Command {
        self.command_at(line, &self.0.urls[0])
    }

    fn command_at(&self, line: &str, endpoint: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command
            .args(line.split_whitespace())
            .current_dir(self.0.directory());
        command.args(["--endpoints", endpoint, "--timeout", "60s"]);
        command.env("XDG_STATE_HOME", self.0.directory());
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    #[track_caller]
    fn run_all(&self, lines: &[&str]) {
        for line in lines {
            succeeded(&self.run(line));
        }
    }

    /// Returns the JSON Lines of a command that must end with this exit code.
    #[track_caller]
    fn json(&self, line: &str, exit_code: i32) -> Vec<Value> {
        let output = self.run(&format!("{line} -o json"));
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        let lines = str::from_utf8(&output.stdout).unwrap().lines();
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    async fn put(&self, key: &str, value: &str) -> i64 {
        self.0.client(0).await.put(key, value).await.unwrap()
    }

    /// Compacts all revisions so far.
    async fn compact(&self) {
        self.run_all(&[&format!("compact {}", self.put("/other", "").await)]);
    }

    /// Starts to archive all keys but the excluded ones in the directory `archive`, and waits for the first snapshot.
    async fn follow(&self, excluded: &str) -> BackgroundProcess {
        let mut command = self.command(&format!("backup follow archive --exclude {excluded}"));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let follower = BackgroundProcess(command.spawn().unwrap());
        self.until_archived("/any", "").await;
        follower
    }

    /// Waits until the archived history of the key contains the text.
    async fn until_archived(&self, key: &str, text: &str) {
        let check = || match self.run(&format!("history {key} --from archive")) {
            output if output.status.success() && String::from_utf8_lossy(&output.stdout).contains(text) => {
                Ok(())
            }
            output => Err(format!("{output:?}")),
        };
        self.0.until(check).await;
    }

    /// Returns the keys under `/app/` as `KEY=VALUE` words.
    async fn contents(&self) -> String {
        let pairs = self.0.client(0).await.contents("/app/").await.unwrap().pairs;
        let words = pairs
            .iter()
            .map(|pair| format!("{}={}", pair.key[5..].escape_ascii(), pair.value.escape_ascii()));
        Vec::from_iter(words).join(" ")
    }
}

/// Extracts the given fields from the summary line.
fn summary(lines: &[Value], fields: &[&str]) -> Value {
    fields
        .iter()
        .map(|field| lines.last().unwrap()[field].clone())
        .collect()
}

/// `--yes` must not overwrite changes that were made after the plan.
#[tokio::test]
async fn undo_applies_shown_plan_and_can_be_undone() {
    let site = UndoFixture::start(&["--max-txn-ops=3"]).await;
    site.run_all(&["lease grant 1h --id 5b", "put /app/lock me --lease 5b"]);
    for key in ["a", "b", "c", "d", "e"] {
        site.put(&format!("/app/{key}"), "old").await;
    }
    let time = site.json("history /app/e", 0)[0]["time"]
        .as_str()
        .unwrap()
        .to_owned();
    site.run_all(&[
        "lease revoke 5b",
        "del /app/a /app/c",
        "put /app/c bad",
        "put /app/d bad",
        "put /app/e bad",
    ]);
    site.put("/app/new", "1").await;

    let undo = format!("undo --prefix /app/ --to-time {time}");
    let fields = ["applied", "restored", "reverted", "kept", "skipped", "conflicts"];
    assert_eq!(
        summary(&site.json(&undo, 0), &fields),
        json!([false, 2, 3, 1, 1, 0])
    );
    site.run_all(&["put /app/b theirs", "put /app/c theirs", "del /app/d"]);
    let before = site.contents().await;
    assert_eq!(before, "b=theirs c=theirs e=bad new=1");

    let applied = site.json(&format!("{undo} --yes"), 1);
    assert_eq!(summary(&applied, &fields), json!([true, 1, 1, 1, 1, 3]));
    assert_eq!(site.contents().await, "a=old b=theirs c=theirs e=old new=1");
    let reverse = applied.last().unwrap()["undo_command"].as_str().unwrap();
    site.run_all(&[&format!("{} --yes", reverse.strip_prefix("almadia ").unwrap())]);
    assert_eq!(site.contents().await, before);

    site.run_all(&[&format!("{undo} --delete-created --expired-leases detach --yes")]);
    assert_eq!(site.contents().await, "a=old b=old c=old d=old e=old lock=me");
    let error = site.run(&format!("undo /app/a --to-time {}", time.trim_end_matches('Z')));
    let error = String::from_utf8(error.stderr).unwrap();
    assert!(
        error.contains("has no time zone") && error.contains("nearest restorable point"),
        "{error}"
    );
}

/// Rerunning the command completes an interrupted undo. Without permission for every key, it writes none.
#[tokio::test]
async fn undo_is_resumed_and_needs_permission_for_every_key() {
    let site = UndoFixture::start(&["--max-txn-ops=3", "--bcrypt-cost=4"]).await;
    let mut revision = 0;
    for key in ["a", "b", "c", "d"] {
        revision = site.put(&format!("/app/{key}"), "1").await;
    }
    site.run_all(&["del /app/ --prefix", "quota set /app/ --keys 2"]);
    let undo = format!("undo --prefix /app/ --to-revision {revision} --yes");
    assert_eq!(site.json(&undo, 1).len(), 2);
    site.run_all(&["quota delete /app/"]);
    assert_eq!(
        summary(&site.json(&undo, 0), &["restored", "already_done"]),
        json!([2, 2])
    );
    assert_eq!(site.contents().await, "a=1 b=1 c=1 d=1");

    site.run_all(&[
        "del /app/ --prefix",
        "role add app",
        "role grant app read /app/ --prefix",
        "role grant app write /app/a /app/d",
        "user add ann:secret",
        "user grant-role ann app",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ]);
    let error = failed(&site.run(&format!("{undo} --user ann:secret")));
    assert!(error.contains("write permission for /app/d"), "{error}");
    assert_eq!(succeeded(&site.run("get /app/ --prefix --user ann:secret")), "");
    let has_events = |user: &str| {
        let lines = site.json(&format!("history --user {user}:secret"), 0);
        assert!(lines.iter().any(|line| line["key"] == "/app/a"), "{lines:?}");
        lines.iter().any(|line| line["kind"] == "auth")
    };
    assert!(has_events("root") && !has_events("ann"));
}

/// An earlier state that fits the quota must be restorable. A selection that matches no keys is an error.
#[tokio::test]
async fn undo_frees_quota_before_restoring_keys() {
    let site = UndoFixture::start(&["--max-txn-ops=3"]).await;
    site.put("/app/y", "1").await;
    site.put("/app/a", "large").await;
    let revision = site.put("/app/b", "1").await;
    site.run_all(&[
        "quota set /app/ --keys 3 --bytes 25",
        "del /app/b",
        "put /app/a 1",
        "put /app/y large",
        "put /app/z 1",
        &format!("undo --prefix /app/ --to-revision {revision} --delete-created --yes"),
    ]);
    assert_eq!(site.contents().await, "a=large b=1 y=1");
    let error = failed(&site.run(&format!("undo /app/ --to-revision {revision} --yes")));
    assert!(error.contains("no key matches /app/"), "{error}");
}

/// Kills a background command when the test ends.
struct BackgroundProcess(Child);

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The archive must not be used for excluded keys or for another cluster.
#[tokio::test]
async fn archive_serves_history_and_undo_after_compaction() {
    let site = UndoFixture::start(&[]).await;
    site.put("/app/config", "first").await;
    let follower = site.follow("/app/beat").await;
    let history = "history /app/config --from archive --values";
    site.put("/app/beat", "1").await;
    let revision = site.put("/app/config", "second").await;
    site.put("/app/beat", "2").await;
    site.run_all(&["del /app/config"]);
    site.until_archived("/app/config", "delete /app/config").await;
    drop(follower);
    site.run_all(&[&format!("compact {}", revision + 2)]);

    let changes = site.json(history, 0);
    let fields = |at: usize| summary(&changes[..=at], &["type", "revision", "previous_value", "value"]);
    assert_eq!(fields(0), json!(["put", revision, "first", "second"]));
    assert_eq!(fields(1), json!(["delete", revision + 2, "second", null]));
    assert!(
        changes[1]["author"]["address"]
            .as_str()
            .unwrap()
            .starts_with("127.")
    );

    let undo = format!("undo --prefix /app/ --to-revision {revision} --delete-created --yes");
    let error = failed(&site.run(&undo));
    assert!(
        error.contains("is compacted") && error.contains("nearest restorable point"),
        "{error}"
    );
    site.run_all(&[&format!("{undo} --from archive")]);
    assert_eq!(site.contents().await, "beat=2 config=second");

    let other = UndoFixture::start(&[]).await;
    let archive = site.0.directory().join("archive");
    let error = failed(&other.command(&undo).arg("--from").arg(archive).output().unwrap());
    assert!(error.contains("cluster"), "{error}");
    assert_eq!(other.contents().await, "");
}
