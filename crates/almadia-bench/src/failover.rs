//! Kills the leader and measures the time without acknowledged writes: `almadia bench failover`.
//!
//! Writes are sent to the surviving members at a fixed rate without waiting for responses, so that recovery is detected
//! as early as possible. Only the specified processes are killed.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::engine::load::{self, Load, Plan, Window};
use super::report::markdown;
use super::statistics::median;
use super::target::TargetCluster;
use super::workload::WorkloadSpec;
use super::workload::kind::WorkloadKind;
use super::workload::plain::SimpleWorkload;
use super::workload::values::ValueSource;
use almadia_client::error::{CommandError, EXIT_FAILED};
use almadia_client::foreground::Foreground;
use almadia_client::global::{Address, GlobalOptions, duration};
use almadia_client::login::LoginArguments;
use almadia_client::output::{Report, tell};
use almadia_testbed::writers::longest_silence;

/// Number of connections to each surviving member.
const CONNECTIONS_EACH: usize = 2;
/// Maximum number of calls in flight, which exceeds the number due in the longest run.
const CLIENTS_MAX: usize = 16_384;
/// Timeout for finding a leader before a run.
const LEADER_MAX: Duration = Duration::from_secs(30);

/// The arguments of `almadia bench failover`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Kills the leader's process, and measures the time from the kill until the first write sent after it is acknowledged.

Examples:
  almadia bench failover --endpoints $A,$B,$C --pids 11,12,13
  almadia bench failover --endpoints $A,$B,$C --pids 11,12,13 --runs 10 --restart './start-member.sh'")]
pub struct FailoverArguments {
    /// Process IDs of the members, in the same order as --endpoints.
    #[arg(long, value_delimiter = ',', value_name = "PID,…", required = true)]
    pub pids: Vec<u32>,
    /// Number of times to kill the leader. More than one run requires --restart.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub runs: u32,
    /// Shell command that restarts the killed member. It receives the member's position in --endpoints (from
    /// 0) in ALMADIA_BENCH_MEMBER, and must print the new process ID and return immediately.
    #[arg(long, value_name = "COMMAND")]
    pub restart: Option<String>,
    /// Writes per second.
    #[arg(long, value_name = "N", default_value = "500", value_parser = clap::value_parser!(u32).range(1..=2000))]
    pub rate: u32,
    /// How long to write before the leader is killed.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    pub before: Duration,
    /// How long to keep writing after the leader is killed.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub after: Duration,
}

/// The write outage caused by killing the leader once.
#[derive(Clone, Debug, PartialEq)]
struct WriteOutage {
    /// Time from the kill to the first acknowledgement of a write sent after it, or `None` if there was none.
    to_first_write_ms: Option<f64>,
    /// The longest time without any acknowledgement.
    longest_silence_ms: f64,
    /// Writes that were rejected or never answered, by reason.
    failures: BTreeMap<String, u64>,
}

impl WriteOutage {
    fn failed(&self) -> u64 {
        self.failures.values().sum()
    }
}

/// Runs the measurement.
pub fn run(
    arguments: &FailoverArguments,
    global: &GlobalOptions,
    login: &LoginArguments,
) -> Result<Report, CommandError> {
    let mut target = TargetCluster::new("cluster", &global.endpoints, &arguments.pids, global, login)?;
    check(arguments, &target)?;
    let foreground = Foreground::new()?;
    let mut gaps = Vec::new();
    for run in 0..arguments.runs {
        let leader = foreground.block_on(target.leader(LEADER_MAX))?;
        foreground.block_on(target.log_in())?;
        let gap = measure(arguments, &target, leader)?;
        let shown = gap
            .to_first_write_ms
            .map_or("no write".to_owned(), |gap| format!("{gap:.0} ms"));
        tell(format_args!(
            "run {}: killed {}: {shown}",
            run + 1,
            target.addresses[leader].authority
        ));
        gaps.push(gap);
        if let Some(command) = &arguments.restart {
            target.pids[leader] = restart(command, leader)?;
        }
    }
    Ok(render(&gaps))
}

fn check(arguments: &FailoverArguments, target: &TargetCluster) -> Result<(), CommandError> {
    if target.pids.len() != target.addresses.len() {
        return Err(CommandError::usage(format!(
            "--pids has {} entries but --endpoints has {}; specify one process ID per endpoint, in the same order",
            target.pids.len(),
            target.addresses.len()
        )));
    }
    if arguments.runs > 1 && arguments.restart.is_none() {
        return Err(CommandError::usage(
            "more than one run requires --restart; otherwise the cluster would lose its quorum",
        ));
    }
    if (arguments.before + arguments.after).as_secs_f64() * f64::from(arguments.rate) > CLIENTS_MAX as f64 {
        return Err(CommandError::usage(format!(
            "the test would send more than {CLIENTS_MAX} writes; reduce --rate, --before or --after"
        )));
    }
    Ok(())
}

fn measure(
    arguments: &FailoverArguments,
    target: &TargetCluster,
    leader: usize,
) -> Result<WriteOutage, CommandError> {
    let others = target
        .addresses
        .iter()
        .enumerate()
        .filter(|(at, _)| *at != leader);
    let connections: Vec<Address> = others
        .flat_map(|(_, address)| vec![address.clone(); CONNECTIONS_EACH])
        .collect();
    if connections.is_empty() {
        return Err(CommandError::usage(
            "a failover test needs at least three members in --endpoints",
        ));
    }
    let from = Instant::now();
    let kill_at = from + arguments.before;
    let window = Window {
        from,
        until: Some(kill_at + arguments.after),
    };
    let plan = Plan {
        connections,
        clients: CLIENTS_MAX,
        rate: Some(f64::from(arguments.rate)),
        window,
        keep_calls: true,
    };
    let spec = WorkloadSpec {
        kind: WorkloadKind::Put,
        keys: 1_000,
        value_bytes: 64,
        values: ValueSource::Random,
        stamps_from: from,
    };
    let pid = Pid::from_raw(target.pids[leader].cast_signed())
        .ok_or_else(|| CommandError::usage("0 is not a valid process ID"))?;
    let (load, killed) = std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            load::run_as(
                target.token(),
                &plan,
                &mut SimpleWorkload::new(spec, 0, CLIENTS_MAX, 1),
            )
        });
        std::thread::sleep(kill_at.saturating_duration_since(Instant::now()));
        let killed = Instant::now();
        let outcome = kill_process(pid, Signal::KILL);
        let load = running
            .join()
            .map_err(|_| CommandError::failed("the load generator panicked"))?;
        outcome.map_err(|error| CommandError::failed(format!("cannot kill process {}: {error}", pid)))?;
        Ok::<_, CommandError>((load, killed))
    })?;
    Ok(gap(&load, killed))
}

fn gap(load: &Load, killed: Instant) -> WriteOutage {
    let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
    let first = load
        .calls
        .iter()
        .filter(|(began, _)| *began >= killed)
        .map(|(_, ended)| *ended)
        .min();
    let silence = longest_silence(load.calls.iter().map(|(_, ended)| *ended)).unwrap_or_default();
    WriteOutage {
        to_first_write_ms: first.map(|first| milliseconds(first - killed)),
        longest_silence_ms: milliseconds(silence),
        failures: load.failures.clone(),
    }
}

/// Restarts the member and returns its PID.
fn restart(command: &str, member: usize) -> Result<u32, CommandError> {
    let failed = |why: String| CommandError::failed(format!("--restart failed: {why}"));
    let output = Command::new("sh")
        .args(["-c", command])
        .env("ALMADIA_BENCH_MEMBER", member.to_string())
        .stderr(std::process::Stdio::inherit())
        .output()
        .map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let pid = text
        .split_ascii_whitespace()
        .next()
        .and_then(|word| word.parse().ok());
    match pid {
        Some(pid) if output.status.success() => Ok(pid),
        _ => Err(failed(format!(
            "the command ended with {} and printed '{}' instead of a process ID",
            output.status,
            text.trim()
        ))),
    }
}

fn render(gaps: &[WriteOutage]) -> Report {
    let rows: Vec<Vec<String>> = gaps
        .iter()
        .enumerate()
        .map(|(at, gap)| {
            vec![
                (at + 1).to_string(),
                gap.to_first_write_ms
                    .map_or("none".to_owned(), |gap| format!("{gap:.0}")),
                format!("{:.0}", gap.longest_silence_ms),
                gap.failed().to_string(),
            ]
        })
        .collect();
    let mut text = markdown(
        &[
            "run",
            "ms from kill to first write",
            "ms of longest silence",
            "failed",
        ],
        &rows,
    );
    text.push_str(&failures(gaps));
    let all: Vec<f64> = gaps.iter().filter_map(|gap| gap.to_first_write_ms).collect();
    let middle = median(all.iter().copied());
    if let Some(middle) = middle {
        let (min, max) = all.iter().fold((f64::MAX, f64::MIN), |(min, max), gap| {
            (min.min(*gap), max.max(*gap))
        });
        text.push_str(&format!(
            "\nmedian {middle:.0} ms, from {min:.0} to {max:.0} ms, {} runs\n",
            gaps.len()
        ));
    }
    let runs: Vec<_> = gaps
        .iter()
        .map(|gap| {
            json!({
                "to_first_write_ms": gap.to_first_write_ms,
                "longest_silence_ms": gap.longest_silence_ms,
                "failed": gap.failed(),
                "failures": gap.failures,
            })
        })
        .collect();
    let mut report = Report::new(text, json!({ "median_ms": middle, "runs": runs }));
    if all.len() < gaps.len() {
        report.exit_code = EXIT_FAILED;
    }
    report
}

/// Formats the failures, one line per run and reason. Returns an empty string if there are none.
fn failures(gaps: &[WriteOutage]) -> String {
    let mut text = String::new();
    for (run, gap) in (1..).zip(gaps) {
        for (reason, count) in &gap.failures {
            text += &format!("\nfailed: run {run}: {count} × {reason}");
        }
    }
    if !text.is_empty() {
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write sent before the kill and acknowledged after it does not end the gap.
    #[test]
    fn outage_ends_with_first_write_sent_after_leader_kill() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut load = Load::empty();
        load.calls = vec![
            (at(0), at(1)),
            (at(90), at(101)),
            (at(600), at(902)),
            (at(110), at(905)),
        ];
        let gap = gap(&load, at(100));
        assert_eq!(gap.to_first_write_ms.map(f64::round), Some(802.0));
        assert_eq!(gap.longest_silence_ms.round(), 801.0);
        let report = render(&[gap]);
        assert!(String::from_utf8_lossy(&report.text).contains("median 802 ms"));
        assert_eq!(report.exit_code, 0);
    }

    #[test]
    fn failed_writes_are_reported_by_reason() {
        let mut load = Load::empty();
        load.note_failure("no leader", 3);
        load.note_failure("timed out", 1);
        let now = Instant::now();
        let report = render(&[gap(&Load::empty(), now), gap(&load, now)]);
        let text = String::from_utf8_lossy(&report.text);
        let lines = "\nfailed: run 2: 3 × no leader\nfailed: run 2: 1 × timed out\n";
        assert!(text.ends_with(lines), "{text}");
        let run = &report.json["runs"][1];
        assert_eq!(run["failed"], 4);
        assert_eq!(run["failures"], json!({ "no leader": 3, "timed out": 1 }));
    }

    #[test]
    fn run_fails_without_write_after_kill() {
        let gap = gap(&Load::empty(), Instant::now());
        assert_eq!(
            (gap.to_first_write_ms, render(&[gap]).exit_code),
            (None, EXIT_FAILED)
        );
    }
}
