//! Runs members as processes in a temporary directory that end with the test.
//!
//! It waits by polling, never by sleeping for a fixed time.

use almadia_etcd::proto::etcdserverpb::Member;
use almadia_testbed::client::MemberClient;
use almadia_testbed::local::{LocalCluster, Plan};
use almadia_testbed::remote::{Leader, RemoteCluster, Statuses, agreed_leader, same_revision};
use almadia_testbed::writers::WriteHistory;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The time limit of each step, on a machine that is busy with other tests.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// One question to one member.
const ASK_MAX: Duration = Duration::from_secs(8);

/// The program under test.
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_almadia");

/// A cluster of processes with its helpers for tests.
pub struct Deployment {
    /// The processes.
    pub cluster: LocalCluster,
    /// The members' client URLs.
    pub urls: Vec<String>,
    /// Deleted when the test ends.
    directory: TempDir,
}

impl Deployment {
    /// Members that do not run yet.
    pub fn planned(members: usize) -> Self {
        Self::planned_with(members, &[])
    }

    /// The same with more flags.
    pub fn planned_with(members: usize, arguments: &[&str]) -> Self {
        Self::of(members, arguments, LocalCluster::new)
    }

    /// A set that this many members form, like the pods of a StatefulSet.
    pub fn of_set(founders: usize, pods: usize) -> Self {
        Self::of(pods, &[], |plan| LocalCluster::of_set(plan, founders))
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

    /// The directory for the test's own files.
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Starts three members and waits for a leader.
    pub async fn of_three() -> (Self, Leader) {
        let mut deployment = Self::planned(3);
        deployment.cluster.start_all().unwrap();
        let leader = deployment.leader_above(0).await;
        (deployment, leader)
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
            Err(last) => panic!("waited in vain for {what}: {last}\n{}", self.last_words()),
        }
    }

    /// The members as their clients reach them.
    pub fn remote(&self) -> RemoteCluster {
        RemoteCluster::at(&self.urls).unwrap()
    }

    /// The cluster's members as one of them has them, if it does in time.
    pub async fn members(&self, ordinal: usize) -> Result<Vec<Member>, String> {
        let asked = async { self.remote().client(ordinal).await?.members().await };
        let asked = tokio::time::timeout(ASK_MAX, asked).await;
        asked.unwrap_or_else(|late| Err(late.to_string()))
    }

    /// Each member's status.
    pub async fn statuses(&self) -> Statuses {
        self.remote().statuses().await
    }

    /// Checks that no promise was broken while clients wrote, and that the first members have all acknowledged writes under this
    /// prefix.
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

    /// Waits until a member has logged these words.
    pub async fn says(&self, ordinal: usize, words: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let found = self
                .cluster
                .last_words(ordinal, 500)
                .into_iter()
                .find(|line| line.contains(words));
            if let Some(line) = found {
                return line;
            }
            assert!(
                Instant::now() < deadline,
                "almadia-{ordinal} does not say `{words}`:\n{}",
                self.last_words()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The last log lines of all members.
    pub fn last_words(&self) -> String {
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

/// Standard output of a command that must succeed.
#[track_caller]
pub fn succeeded(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let complaints = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {complaints}{text}", output.status);
    text
}

/// Runs a member that must refuse to start; returns the one line with the reason.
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

/// The one line that explains a failure; the command must have printed nothing else.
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
