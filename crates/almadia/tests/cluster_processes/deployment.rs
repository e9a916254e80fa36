//! Runs member processes in a temporary directory for the duration of a test.
//!
//! It waits by polling, never by sleeping for a fixed time.

use almadia_etcd::proto::etcdserverpb::{Member, StatusResponse};
use almadia_testbed::client::MemberClient;
use almadia_testbed::local::{LocalCluster, Plan};
use almadia_testbed::remote::{Leader, RemoteCluster, Statuses, agreed_leader, same_revision};
use almadia_testbed::writers::WriteHistory;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Timeout for each test step, generous enough for a heavily loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A long election timeout for tests that need a stable leader. By default, a one-second stall causes an election.
pub const STABLE_LEADER: &str = "--election-timeout=5000";

/// Timeout for a single request.
const ASK_MAX: Duration = Duration::from_secs(8);

/// The polling interval.
const POLL: Duration = Duration::from_millis(20);

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_almadia");

/// A test fixture for a cluster of member processes.
pub struct Deployment {
    /// The processes.
    pub cluster: LocalCluster,
    /// The members' client URLs.
    pub urls: Vec<String>,
    /// Deleted when the test ends.
    directory: TempDir,
}

impl Deployment {
    /// Configures members without starting them.
    pub fn planned(members: usize) -> Self {
        Self::planned_with(members, &[])
    }

    /// Configures members with extra flags, without starting them.
    pub fn planned_with(members: usize, arguments: &[&str]) -> Self {
        Self::of(members, arguments, LocalCluster::new)
    }

    /// Configures a self-managed cluster, whose members resemble the pods of a StatefulSet.
    pub fn of_set(founders: usize, pods: usize) -> Self {
        Self::of_set_with(founders, pods, &[])
    }

    /// Configures a self-managed cluster with extra flags.
    pub fn of_set_with(founders: usize, pods: usize, arguments: &[&str]) -> Self {
        Self::of(pods, arguments, |plan| LocalCluster::of_set(plan, founders))
    }

    fn of(
        members: usize,
        arguments: &[&str],
        planned: impl FnOnce(Plan) -> std::io::Result<LocalCluster>,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let cluster = planned(Plan {
            program: PROGRAM.into(),
            directory: directory.path().to_owned(),
            members,
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
        })
        .unwrap();
        Self {
            urls: cluster.client_urls(),
            cluster,
            directory,
        }
    }

    /// Returns the directory for the test's own files.
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Starts three members and waits until all of them serve.
    pub async fn of_three() -> (Self, Leader) {
        Self::of_three_with(&[]).await
    }

    /// Starts three members with extra flags, and waits until they serve.
    pub async fn of_three_with(arguments: &[&str]) -> (Self, Leader) {
        let mut deployment = Self::planned_with(3, arguments);
        deployment.cluster.start_all().unwrap();
        let leader = deployment.all_serve().await;
        (deployment, leader)
    }

    /// Waits until every member is ready and follows the same leader. An election only proves that a quorum is up.
    pub async fn all_serve(&self) -> Leader {
        self.first_serve(self.urls.len()).await
    }

    /// Waits until the first `count` members serve and follow one leader.
    pub async fn first_serve(&self, count: usize) -> Leader {
        let has_started = |member: &Member| !member.client_ur_ls.is_empty();
        for ordinal in 0..count {
            self.lists(ordinal, "all client URLs", |members| {
                members.iter().all(has_started)
            })
            .await;
        }
        // A member with fault injection always lists that among its errors.
        let is_notice = |error: &String| error.contains("--enable-fault-injection");
        self.wait("one leader of healthy members", |statuses| {
            let statuses = statuses[..count].to_vec();
            let leader = agreed_leader(&statuses)?;
            let follows = |status: &StatusResponse| {
                status.leader == leader.member && status.errors.iter().all(is_notice)
            };
            let all_follow = statuses.iter().all(|status| status.as_ref().is_ok_and(follows));
            all_follow.then_some(leader)
        })
        .await
    }

    /// Polls a member's linearizable member list until it meets the expectation.
    pub async fn lists(
        &self,
        ordinal: usize,
        what: &str,
        is_expected: impl Fn(&[Member]) -> bool,
    ) -> Vec<Member> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.members(ordinal).await {
                Ok(members) if is_expected(&members) => return members,
                last => assert!(
                    Instant::now() < deadline,
                    "timed out waiting for {what}: {last:?}\n{}",
                    self.log_tails()
                ),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Retries `observe` until it succeeds. Panics with its last error on timeout.
    pub async fn until<T>(&self, mut observe: impl FnMut() -> Result<T, String>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match observe() {
                Ok(observed) => return observed,
                Err(last) => assert!(
                    Instant::now() < deadline,
                    "timed out: {last}\n{}",
                    self.log_tails()
                ),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Polls `read` until its output contains all `parts`, and returns that output.
    pub async fn until_contains(&self, parts: &[&str], mut read: impl FnMut() -> String) -> String {
        self.until(|| {
            let text = read();
            match parts.iter().find(|part| !text.contains(**part)) {
                Some(missing) => Err(format!("no `{missing}` in:\n{text}")),
                None => Ok(text),
            }
        })
        .await
    }

    /// Waits for a leader in a term above this one.
    pub async fn leader_above(&self, term: u64) -> Leader {
        let found = |statuses: &Statuses| agreed_leader(statuses).filter(|leader| leader.term > term);
        self.wait("a leader", found).await
    }

    /// Waits until all members have applied all entries and report the same revision.
    pub async fn caught_up(&self) -> i64 {
        self.wait("all members at one revision", same_revision).await
    }

    /// Waits until `found` returns a value.
    pub async fn wait<T>(&self, what: &str, found: impl FnMut(&Statuses) -> Option<T>) -> T {
        match self.remote().wait_for(PATIENCE, found).await {
            Ok(found) => found,
            Err(last) => panic!("timed out waiting for {what}: {last}\n{}", self.log_tails()),
        }
    }

    /// Returns a client-side handle for the cluster.
    pub fn remote(&self) -> RemoteCluster {
        RemoteCluster::at(&self.urls).unwrap()
    }

    /// Fetches the member list from one member, with a timeout.
    pub async fn members(&self, ordinal: usize) -> Result<Vec<Member>, String> {
        let asked = async { self.remote().client(ordinal).await?.members().await };
        let asked = tokio::time::timeout(ASK_MAX, asked).await;
        asked.unwrap_or_else(|late| Err(late.to_string()))
    }

    /// Polls until all members respond, and returns their statuses.
    pub async fn statuses(&self) -> Vec<StatusResponse> {
        let all = |statuses: &Statuses| statuses.iter().map(|status| status.clone().ok()).collect();
        self.wait("the status of every member", all).await
    }

    /// Asserts that the write history has no violations, and that the first `members` have all acknowledged writes
    /// under `prefix`.
    pub async fn holds(&self, history: &WriteHistory, prefix: &str, members: usize) {
        assert_eq!(history.violations, Vec::<String>::new());
        let members = RemoteCluster::at(&self.urls[..members]).unwrap();
        assert_eq!(members.holds(history, prefix).await, Ok(()));
    }

    /// Connects to one member directly.
    pub async fn client(&self, ordinal: usize) -> MemberClient {
        MemberClient::connect(&self.urls[ordinal]).await.unwrap()
    }

    /// Runs a client command against all members.
    pub fn almadia(&self, words: &[&str]) -> Output {
        almadia_at(&self.urls, words)
    }

    /// Waits until a member has logged this text.
    pub async fn says(&self, ordinal: usize, words: &str) -> String {
        self.says_all(ordinal, &[words]).await
    }

    /// Waits until a member has logged one line with all these parts. Similar lines before it do not matter.
    pub async fn says_all(&self, ordinal: usize, parts: &[&str]) -> String {
        self.until(|| {
            let mut lines = self.cluster.last_words(ordinal, usize::MAX).into_iter();
            let found = lines.find(|line| parts.iter().all(|part| line.contains(part)));
            found.ok_or_else(|| format!("almadia-{ordinal} has logged no line with {parts:?}"))
        })
        .await
    }

    /// Empties a stopped member's log output, so that [`Self::says`] finds no line of an earlier start.
    pub fn clear_log(&self, ordinal: usize) {
        std::fs::write(&self.cluster.members()[ordinal].log_file, "").unwrap();
    }

    /// Returns the last log lines of all members.
    pub fn log_tails(&self) -> String {
        let each = |ordinal| self.cluster.last_words(ordinal, 15).join("\n");
        (0..self.urls.len())
            .map(|ordinal| format!("almadia-{ordinal}:\n{}\n", each(ordinal)))
            .collect()
    }
}

/// Runs a client command against these members.
pub fn almadia_at(urls: &[String], words: &[&str]) -> Output {
    Command::new(PROGRAM)
        .args(words)
        .args(["--endpoints", &urls.join(",")])
        .output()
        .unwrap()
}

/// Asserts that the command succeeded, and returns its standard output.
#[track_caller]
pub fn succeeded(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {complaints}{text}", output.status);
    text
}

/// Asserts that the member fails to start, and returns its one-line error.
pub async fn refused(mut command: Command) -> String {
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let deadline = Instant::now() + PATIENCE;
    while child.try_wait().unwrap().is_none() {
        if Instant::now() > deadline {
            child.kill().unwrap();
            panic!("it did not refuse to start");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success(), "it started");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let complaints: Vec<&str> = text
        .lines()
        .filter(|line| line.starts_with("almadia server: "))
        .collect();
    assert_eq!(complaints.len(), 1, "one clear line, not: {text}");
    complaints[0].to_owned()
}

/// Returns the error of a failed command, and asserts that it printed only that line.
#[track_caller]
pub fn failed(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert_eq!(
        (output.stdout.as_slice(), text.lines().count()),
        (&b""[..], 1),
        "{text}"
    );
    text
}
