//! Runs the acceptance suite, with fixed test names and output: `almadia verify`.
//!
//! It tests a running cluster, or three members that it starts itself. It uses only client APIs: etcd's, and Almadia's
//! log and fault injection services. It undoes every fault that it injects, even if it fails or is interrupted.

mod agreement;
mod cluster;
mod first;
mod hooks;
mod lines;
mod load;
mod own;
mod prerequisites;
mod reporter;
mod scenarios;
mod small_disk;
mod writing;

use std::time::Instant;

use serde_json::{Value, json};

use self::cluster::TestCluster;
use self::hooks::{HookArguments, Hooks};
use self::lines::AcceptanceTest;
use self::own::ManagedMembers;
use self::prerequisites::cannot;
use self::reporter::Reporter;
use almadia_client::check::OutputLanguage;
use almadia_client::cluster::Cluster;
use almadia_client::error::{CommandError, EXIT_FAILED};
use almadia_client::global::Output;
use almadia_client::interrupt::Interrupt;
use almadia_client::output::Report;

/// The arguments of `almadia verify`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Runs against the cluster at --endpoints, or with --local against a temporary cluster. Tests that isolate members
require --enable-fault-injection on the members, and are left out otherwise. The tests write keys under
almadia-verify/ and delete them afterwards. The command prints PASS and exits with code 0 if no test failed;
otherwise it prints FAIL and exits with code 1.

Examples:
  almadia verify --local                      run all tests on three temporary members
  almadia verify --endpoints almadia-0.almadia-peers:2379
  almadia verify --lang en --only T3
  almadia verify --local --disruptive         also inject faults under load
  almadia verify --disruptive --kill-command 'kubectl delete pod $MEMBER --force --grace-period=0' \\
    --scale-command 'kubectl scale statefulset almadia --replicas $SIZE'")]
pub struct VerifyArguments {
    /// Output language.
    #[arg(long, value_enum, default_value = "es")]
    pub lang: OutputLanguage,
    /// Run only the tests whose name contains this text. The flag can be repeated.
    #[arg(long, value_name = "TEXT")]
    pub only: Vec<String>,
    /// Start three temporary members on this machine, test them, and stop them.
    #[arg(long)]
    pub local: bool,
    /// Also inject faults while clients write: kill the leader, partition the network, wipe a disk, scale,
    /// and fill a disk.
    #[arg(long)]
    pub disruptive: bool,
    /// Commands for changes that no call can make.
    #[command(flatten)]
    pub hooks: HookArguments,
}

/// The result of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
enum TestOutcome {
    Passed,
    Failed(String),
    LeftOut(String),
}

struct FinishedTest {
    name: &'static str,
    outcome: TestOutcome,
    lines: Vec<String>,
    took_ms: u64,
}

/// Runs the command, printing results as they become known. The last line is always PASS or FAIL.
pub async fn run(
    arguments: &VerifyArguments,
    output: Output,
    cluster: &Cluster,
) -> Result<Report, CommandError> {
    let chosen = choose(arguments)?;
    let mut reporter = Reporter::new(arguments.lang, output);
    let ended = verify(&chosen, arguments, cluster, &mut reporter).await;
    let done = match ended {
        Ok(done) => done,
        Err(error) => {
            reporter.ends(false)?;
            return Err(error);
        }
    };
    report(&done, &mut reporter)
}

async fn verify(
    chosen: &[AcceptanceTest],
    arguments: &VerifyArguments,
    cluster: &Cluster,
    reporter: &mut Reporter,
) -> Result<Vec<FinishedTest>, CommandError> {
    let hooks = Hooks {
        arguments: arguments.hooks.clone(),
    };
    let mut interrupt = Interrupt::new()?;
    let mut cluster = if arguments.local {
        TestCluster::of_own(ManagedMembers::plan()?)?
    } else {
        TestCluster::open(cluster).await?
    };
    let mut done = Vec::new();
    let ended = tokio::select! {
        ended = run_all(chosen, &mut cluster, reporter, &hooks, &mut done) => ended,
        _ = interrupt.wait() => Err(CommandError::failed("interrupted; injected faults have been undone")),
    };
    cluster.mend().await;
    cluster.sweep().await;
    let failed = ended.is_err()
        || done
            .iter()
            .any(|done| matches!(done.outcome, TestOutcome::Failed(_)));
    if let Some(own) = cluster.own {
        own.clear(failed);
    }
    ended.map(|()| done)
}

fn choose(arguments: &VerifyArguments) -> Result<Vec<AcceptanceTest>, CommandError> {
    let disruptive = AcceptanceTest::DISRUPTIVE
        .into_iter()
        .filter(|_| arguments.disruptive);
    let all: Vec<AcceptanceTest> = AcceptanceTest::ALL.into_iter().chain(disruptive).collect();
    let only = &arguments.only;
    let is_wanted =
        |test: &AcceptanceTest| only.is_empty() || only.iter().any(|text| test.name().contains(text));
    let chosen: Vec<AcceptanceTest> = all.iter().copied().filter(is_wanted).collect();
    if chosen.is_empty() {
        let names: Vec<&str> = all.iter().map(|test| test.name()).collect();
        return Err(CommandError::usage(format!(
            "no test matches --only; the available tests are {}",
            names.join(", ")
        )));
    }
    Ok(chosen)
}

async fn run_all(
    chosen: &[AcceptanceTest],
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
    done: &mut Vec<FinishedTest>,
) -> Result<(), CommandError> {
    cluster.start_own().await?;
    for test in chosen {
        let began = Instant::now();
        let outcome = run_one(*test, cluster, reporter, hooks).await?;
        cluster.mend().await;
        done.push(FinishedTest {
            name: test.name(),
            outcome,
            lines: reporter.take_lines(),
            took_ms: began.elapsed().as_millis() as u64,
        });
    }
    Ok(())
}

async fn run_one(
    test: AcceptanceTest,
    cluster: &mut TestCluster,
    reporter: &mut Reporter,
    hooks: &Hooks,
) -> Result<TestOutcome, CommandError> {
    if let Some(reason) = cannot(test, cluster, hooks, reporter.language()) {
        reporter.left_out(test.name(), &reason)?;
        return Ok(TestOutcome::LeftOut(reason));
    }
    reporter.opens(test.name())?;
    let ended = match test {
        AcceptanceTest::Start => first::start(cluster).await,
        AcceptanceTest::FirstLeader => first::first_leader(cluster, reporter).await,
        AcceptanceTest::NewLeader => first::new_leader(cluster, reporter).await,
        AcceptanceTest::ThreeOperations => first::three_operations(cluster).await,
        AcceptanceTest::FollowerCut => agreement::follower_cut(cluster, reporter).await,
        AcceptanceTest::NoAgreement => agreement::no_agreement(cluster, reporter).await,
        AcceptanceTest::AtTheSameTime => agreement::at_the_same_time(cluster, reporter).await,
        disruptive => scenarios::run(disruptive, cluster, reporter, hooks).await,
    };
    match ended {
        Ok(()) => {
            reporter.passed(test.name())?;
            Ok(TestOutcome::Passed)
        }
        Err(reason) => {
            reporter.failed(test.name(), &reason)?;
            Ok(TestOutcome::Failed(reason))
        }
    }
}

fn report(done: &[FinishedTest], reporter: &mut Reporter) -> Result<Report, CommandError> {
    let count = |is: fn(&TestOutcome) -> bool| done.iter().filter(|done| is(&done.outcome)).count();
    let failed = count(|outcome| matches!(outcome, TestOutcome::Failed(_)));
    let left_out = count(|outcome| matches!(outcome, TestOutcome::LeftOut(_)));
    let passed = count(|outcome| matches!(outcome, TestOutcome::Passed));
    // If no test ran, nothing is proved.
    let is_passed = failed == 0 && passed > 0;
    reporter.sums_up(passed, left_out, failed, is_passed)?;
    let tests: Vec<Value> = done.iter().map(json_of).collect();
    let mut report = Report::new("", json!({ "passed": is_passed, "tests": tests }));
    if !is_passed {
        report.exit_code = EXIT_FAILED;
    }
    Ok(report)
}

fn json_of(done: &FinishedTest) -> Value {
    let (result, reason) = match &done.outcome {
        TestOutcome::Passed => ("passed", None),
        TestOutcome::Failed(reason) => ("failed", Some(reason)),
        TestOutcome::LeftOut(reason) => ("left out", Some(reason)),
    };
    json!({
        "name": done.name, "result": result, "reason": reason, "lines": done.lines, "took_ms": done.took_ms,
    })
}
