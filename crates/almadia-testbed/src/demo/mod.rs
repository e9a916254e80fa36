//! Runs `almadia demo`: kills the leader under load and checks every acknowledged write.
//!
//! It starts a local cluster, and uses the store like any client.

mod screen;
mod show;
mod witness;

use crate::local::{LocalCluster, Plan, new_directory};
use almadia_client::foreground::Foreground;
use almadia_client::global::Output;
use almadia_client::internal::named_path;
use almadia_client::interrupt::{Interrupt, ReceivedSignal};
use almadia_client::output::{print, tell};
use screen::DemoPrinter;
use serde_json::json;
use show::{DemoResults, DemoRun};
use std::path::PathBuf;
use std::process::ExitCode;

pub use crate::released::{Flags, run};

pub(crate) const AFTER_HELP: &str = "\
Examples:
  almadia demo
  almadia demo --members 5
  almadia demo --witness       two members that survive the loss of either
  almadia demo --keep          leave the cluster running, and print how to use and stop it";

/// The arguments of `almadia demo`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = AFTER_HELP)]
#[non_exhaustive]
pub struct DemoArguments {
    /// Number of members.
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(3..=9))]
    pub(crate) members: u8,
    /// Leave the cluster running after the demo, with fault injection enabled.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Stop the cluster after the demo, but keep its data and logs.
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// Directory for data and logs [default: a new temporary directory].
    #[arg(long, value_name = "DIR", value_parser = named_path())]
    pub(crate) directory: Option<PathBuf>,
    /// Run two members and a witness, and show a takeover.
    #[arg(long, conflicts_with = "members")]
    pub(crate) witness: bool,
}

/// The outcome of the demo.
enum DemoOutcome {
    Passed,
    /// An error occurred or a check failed.
    Failed(String),
    /// A signal stopped the demo.
    Stopped(ReceivedSignal),
}

impl DemoOutcome {
    /// Returns the exit code, which is 128 plus the signal number after a signal.
    fn exit_code(&self) -> u8 {
        match self {
            Self::Passed => 0,
            Self::Failed(_) => 1,
            Self::Stopped(ReceivedSignal::Hangup) => 129,
            Self::Stopped(ReceivedSignal::Interrupt) => 130,
            Self::Stopped(ReceivedSignal::Terminate) => 143,
        }
    }

    fn reason(&self) -> Option<&str> {
        match self {
            Self::Passed => None,
            Self::Failed(reason) => Some(reason),
            Self::Stopped(_) => Some("interrupted by a signal"),
        }
    }
}

/// Runs the demo. The exit code indicates whether all checks passed.
pub fn run_with(arguments: &DemoArguments, output: Output) -> ExitCode {
    let performed = Foreground::with_threads(2)
        .map_err(|error| error.to_string())
        .and_then(|foreground| foreground.block_on(perform(arguments, output)));
    performed.unwrap_or_else(|reason| {
        tell(format_args!("almadia demo: {reason}"));
        ExitCode::FAILURE
    })
}

/// Runs the demo until it completes or is interrupted, then keeps or removes the directory according to the flags.
async fn perform(flags: &DemoArguments, output: Output) -> Result<ExitCode, String> {
    // Before anything exists that needs a clean-up.
    let mut interrupt = Interrupt::new().map_err(|error| error.to_string())?;
    let mut plan = plan(flags)?;
    let witness = flags.witness.then(|| witness::start(&mut plan)).transpose();
    let witness = witness.map_err(|error| format!("cannot start the witness: {error}"))?;
    let directory = &plan.directory;
    let cluster =
        LocalCluster::new(plan.clone()).map_err(|error| format!("cannot find free ports: {error}"))?;
    let mut show = DemoRun::new(DemoPrinter::new(output == Output::Json), cluster, witness);
    show.screen.line(format!(
        "almadia demo: {} members on this machine, data and logs in {}",
        plan.members,
        directory.display()
    ));
    let end = tokio::select! {
        result = show.run() => result.map_or_else(DemoOutcome::Failed, |()| DemoOutcome::Passed),
        signal = interrupt.wait() => DemoOutcome::Stopped(signal),
    };
    if let DemoOutcome::Failed(reason) = &end {
        show.report_failure(reason);
    }
    if output == Output::Json {
        print_json(&show.facts, end.reason(), show.cluster.client_urls());
    }
    if flags.keep && matches!(end, DemoOutcome::Passed) {
        show.hand_over(directory);
        return Ok(ExitCode::SUCCESS);
    }
    show.cluster.kill_all();
    show.witness.iter_mut().for_each(LocalCluster::kill_all);
    // After a failure the data help to find the reason.
    if flags.keep_data || matches!(end, DemoOutcome::Failed(_)) {
        show.screen
            .line(format!("data and logs are in {}", directory.display()));
    } else if let Err(error) = std::fs::remove_dir_all(directory) {
        show.screen
            .line(format!("cannot remove {}: {error}", directory.display()));
    }
    show.screen.line(match end {
        DemoOutcome::Passed => "PASS: all checks succeeded",
        DemoOutcome::Failed(_) => "FAIL",
        DemoOutcome::Stopped(_) => "stopped: all members have been shut down",
    });
    Ok(ExitCode::from(end.exit_code()))
}

fn plan(flags: &DemoArguments) -> Result<Plan, String> {
    let program = std::env::current_exe();
    let program = program.map_err(|error| format!("cannot locate the almadia binary: {error}"))?;
    let directory = make_directory(flags);
    Ok(Plan {
        program,
        directory: directory.map_err(|error| format!("cannot create the data directory: {error}"))?,
        members: usize::from(flags.members),
        // For `almadia fault`. The members listen only on loopback.
        arguments: Vec::from_iter(flags.keep.then(|| "--enable-fault-injection".into())),
    })
}

fn print_json(facts: &DemoResults, reason: Option<&str>, endpoints: Vec<String>) {
    let summary = json!({
        "passed": reason.is_none(),
        "reason": reason,
        "endpoints": endpoints,
        "acknowledged": facts.acknowledged,
        "unknown": facts.unknown,
        "lost": facts.lost,
        "writes_stood_still_ms": facts.silence.map(|silence| silence.as_millis() as u64),
        "terms": facts.terms,
        "revision": facts.revision,
    });
    // After a closed pipe no summary is needed.
    let _ = print(format!("{summary}\n").as_bytes());
}

/// Creates a new directory, or uses an existing empty one.
fn make_directory(flags: &DemoArguments) -> std::io::Result<PathBuf> {
    if let Some(directory) = &flags.directory {
        std::fs::create_dir_all(directory)?;
        let empty = std::fs::read_dir(directory)?.next().is_none();
        let message = || format!("{} is not empty", directory.display());
        return if empty {
            directory.canonicalize()
        } else {
            Err(std::io::Error::other(message()))
        };
    }
    new_directory("almadia-demo")
}
