//! `almadia-sim`: runs whole clusters from seeds and reports the results.

use almadia_sim::jobs::WorkShare;
use almadia_sim::report::{MinimumCoverage, RunTotals, print_batch_failure, print_failure, print_timeline};
use almadia_sim::run::{Plan, Report, is_same_again, run, run_with_waivers};
use almadia_sim::scenario::{ALL, Scenario};
use almadia_sim::speed::core_us;
use std::process::ExitCode;
use std::time::Instant;

/// The production allocator, which also speeds up the simulator's many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: cargo sim [options]

  --seeds N         run N seeds (default 200), from --from on
  --from N          the first seed (default 1); the million seeds from 1000000000000 are amplifying histories,
                    those from 2000000000000 are pairs with a witness, and those from 3000000000000 are distant members
  --seconds N       the seconds of fault injection in each run (default 360)
  --seed N          run one seed
  --trace           with --seed: print its timeline
  --twice           run every seed twice and compare the hashes
  --twice-every N   run every Nth seed twice
  --at-least-hours N, --at-least-operations N
                    fail when the simulated time, or the number of checked calls, is below N in total
  --at-least-at-once N
                    fail unless N faults were active at the same time in some run
  --at-least-demanded N
                    fail unless writes were demanded for N percent of the simulated time
  --every-fault     fail when a kind of fault has not happened in any seed
  --jobs N          use N processes (also with mutants and regressions)
  --bug NAME        with a planted bug (also with --script)
  mutants [--all]   catch every planted bug with its recorded seed, or search for one (--from N --tries N --bug NAME);
                    only the recorded check counts, and every check must be recorded for some bug;
                    --recorded fails on a bug without a recorded seed instead of searching for one
  scenarios         run the scenarios and compare their timelines; UPDATE=1 rewrites the expected timelines
  --story NAME      run one scenario and print its timeline
  --script FILE     run your own script, in the format of crates/almadia-sim/scenarios
  regressions       run the seeds of earlier failures
  bugs              list the names of the planted bugs";

struct Arguments(Vec<String>);

impl Arguments {
    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|argument| argument == name)
    }

    fn value(&self, name: &str) -> Option<&str> {
        let at = self.0.iter().position(|argument| argument == name)?;
        self.0.get(at + 1).map(String::as_str)
    }

    fn number(&self, name: &str) -> Result<Option<u64>, String> {
        let Some(text) = self.value(name) else {
            return Ok(None);
        };
        let number = text.parse();
        number
            .map(Some)
            .map_err(|_| format!("{name} expects a number, not {text:?}"))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments(std::env::args().skip(1).collect());
    if arguments.has("--help") || arguments.has("help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    if !cfg!(tokio_unstable) {
        return again(&arguments);
    }
    almadia_sim::panics::keep();
    almadia_sim::watchdog::start();
    let done = if arguments.has("mutants") {
        mutants(&arguments)
    } else if arguments.has("bugs") {
        bugs()
    } else if arguments.has("regressions") {
        regressions(&arguments)
    } else if arguments.has("scenarios") {
        scenarios()
    } else if let Some(name) = arguments.value("--story") {
        story(name)
    } else if let Some(path) = arguments.value("--script") {
        plant(&arguments).and_then(|()| script(path))
    } else {
        seeds(&arguments)
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(text) => {
            eprintln!("{text}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Re-executes through `cargo sim`, which builds tokio with support for seeding.
fn again(arguments: &Arguments) -> ExitCode {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let status = std::process::Command::new(cargo)
        .arg("sim")
        .args(&arguments.0)
        .status();
    match status {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("failed to run cargo sim: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Splits the work across several processes and returns the totals.
fn in_jobs(arguments: &Arguments, jobs: u64) -> Result<(RunTotals, bool), String> {
    let given = &arguments.0;
    let at = given.iter().position(|argument| argument == "--jobs");
    let at = at.expect("the number of jobs was read from there");
    let rest: Vec<String> = [&given[..at], &given[at + 2..]].concat();
    almadia_sim::jobs::run(&rest, jobs)
}

/// Returns this process's share of the work and the number of worker processes to start.
fn share_and_jobs(arguments: &Arguments) -> Result<(Option<WorkShare>, u64), String> {
    let share = arguments.value("--share").map(WorkShare::parse).transpose()?;
    Ok((share, arguments.number("--jobs")?.unwrap_or(1)))
}

fn seeds(arguments: &Arguments) -> Result<bool, String> {
    let began = Instant::now();
    let (share, jobs) = share_and_jobs(arguments)?;
    let (sum, is_good) = if jobs > 1 {
        in_jobs(arguments, jobs)?
    } else {
        run_seeds(arguments, share.unwrap_or(WorkShare::WHOLE))?
    };
    if share.is_some() {
        almadia_sim::jobs::tell(&sum);
        return Ok(is_good);
    }
    println!("{sum}");
    println!("in {:.0} s", began.elapsed().as_secs_f64());
    let floors = MinimumCoverage {
        hours: arguments.number("--at-least-hours")?.unwrap_or(0),
        operations: arguments.number("--at-least-operations")?.unwrap_or(0),
        at_once: arguments.number("--at-least-at-once")?.unwrap_or(0) as usize,
        every_fault: arguments.has("--every-fault"),
    };
    let demanded_min = arguments.number("--at-least-demanded")?.unwrap_or(0);
    let mut missing = almadia_sim::internal::violated_limits(&sum.waivers);
    missing.extend(floors.missing(&sum));
    missing.extend(sum.waivers.shortfall(demanded_min));
    for missing in &missing {
        println!("INSUFFICIENT COVERAGE: {missing}");
    }
    Ok(is_good && missing.is_empty())
}

fn run_seeds(arguments: &Arguments, share: WorkShare) -> Result<(RunTotals, bool), String> {
    plant(arguments)?;
    let seconds = arguments.number("--seconds")?.unwrap_or(360);
    let (first, count) = match arguments.number("--seed")? {
        Some(seed) => (seed, 1),
        None => (
            arguments.number("--from")?.unwrap_or(1),
            arguments.number("--seeds")?.unwrap_or(200),
        ),
    };
    let twice_every = match arguments.has("--twice") {
        true => Some(1),
        false => arguments.number("--twice-every")?,
    };
    let mut sum = RunTotals::default();
    let began = Instant::now();
    let mut is_good = true;
    for seed in (first..first + count).filter(|seed| share.has(seed - first)) {
        let plan = Plan::draw(seed, seconds * 1000);
        let before_us = core_us();
        let (report, waivers) = run_with_waivers(&plan);
        sum.waivers.merge(&waivers);
        if let Some((before_us, after_us)) = before_us.zip(core_us()) {
            sum.pace.add(plan.size, report.simulated_ms, after_us - before_us);
        }
        if twice_every.is_some_and(|every| ((seed - first) / share.of).is_multiple_of(every)) {
            sum.twice += 1;
            if let Err(parting) = is_same_again(&plan, &report) {
                println!("seed {seed}: {parting}");
                is_good = false;
            }
        }
        if arguments.has("--trace") {
            print_timeline(&report, usize::MAX);
        }
        sum.add(&report);
        if count == 1 || arguments.has("--verbose") {
            println!("seed {seed}: {} members, hash {:016x}", plan.size, report.hash);
        }
        if !report.failures.is_empty() {
            is_good = false;
            match count {
                1 => print_failure(&plan, &report),
                _ => print_batch_failure(&plan, &report),
            }
        } else if (seed - first + 1).is_multiple_of(20) {
            println!(
                "{} seeds, {:.0} s",
                seed - first + 1,
                began.elapsed().as_secs_f64()
            );
        }
    }
    Ok((sum, is_good))
}

/// Runs every scenario and compares its timeline with the expected one.
fn scenarios() -> Result<bool, String> {
    let updates = std::env::var_os("UPDATE").is_some_and(|value| value == "1");
    let mut is_good = true;
    for (name, text) in ALL {
        let scenario = Scenario::parse(name, text)?;
        let report = scenario.run();
        let lines = Scenario::lines(&report);
        let is_same = lines == scenario.expected;
        let missing = scenario.missing(&lines);
        is_good &= report.failures.is_empty() && missing.is_none() && (is_same || updates);
        println!("{name}: {}", if is_same { "as expected" } else { "DIFFERENT" });
        if let Some(words) = missing {
            println!(
                "  the timeline lacks {words:?}, or has it in another order; change the faults, not the `shows` lines"
            );
        } else if updates {
            let path = format!("crates/almadia-sim/scenarios/{name}.txt");
            let written = std::fs::write(&path, Scenario::with_expected(text, &lines));
            written.map_err(|error| format!("{path}: {error}"))?;
        } else if !is_same {
            let differs = lines
                .iter()
                .zip(&scenario.expected)
                .find(|(one, other)| one != other);
            println!("  first difference: {differs:?}; UPDATE=1 rewrites the expected timelines");
        }
        print_failed_checks(&report);
    }
    Ok(is_good)
}

fn print_failed_checks(report: &Report) {
    for failure in &report.failures {
        println!("  FAILED {}: {}", failure.check, failure.text);
    }
}

/// Runs one scenario and prints its timeline.
fn story(name: &str) -> Result<bool, String> {
    let names: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
    let found = ALL.iter().find(|(other, _)| *other == name);
    let (_, text) =
        found.ok_or_else(|| format!("there is no scenario {name:?}; there are {}", names.join(", ")))?;
    tell(&Scenario::parse(name, text)?)
}

/// Runs a script from a file and prints its timeline.
fn script(path: &str) -> Result<bool, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    tell(&Scenario::parse(path, &text)?)
}

fn tell(scenario: &Scenario) -> Result<bool, String> {
    for line in &scenario.story {
        println!("{line}");
    }
    println!();
    let report = scenario.run();
    print_timeline(&report, usize::MAX);
    print_failed_checks(&report);
    println!(
        "\n{} client calls, {} entries committed in {} terms, {} checks failed",
        report.history.calls.len(),
        report.entries,
        report.terms,
        report.failures.len()
    );
    Ok(report.failures.is_empty())
}

/// Runs each regression seed twice.
fn regressions(arguments: &Arguments) -> Result<bool, String> {
    let (share, jobs) = share_and_jobs(arguments)?;
    if jobs > 1 {
        return Ok(in_jobs(arguments, jobs)?.1);
    }
    let mut is_good = true;
    for (position, (seed, seconds, what)) in (0..).zip(almadia_sim::report::regressions()) {
        if share.is_some_and(|share| !share.has(position)) {
            continue;
        }
        let plan = Plan::draw(seed, seconds * 1000);
        let report = run(&plan);
        let same = is_same_again(&plan, &report);
        println!("seed {seed}, {seconds} s: {what}");
        if let Err(parting) = &same {
            println!("  {parting}");
        }
        if !report.failures.is_empty() {
            print_batch_failure(&plan, &report);
        }
        is_good &= same.is_ok() && report.failures.is_empty();
    }
    if share.is_some() {
        almadia_sim::jobs::tell(&RunTotals::default());
    }
    Ok(is_good)
}

#[cfg(feature = "planted")]
fn bug_of(name: &str) -> Result<almadia_command::planted::Mutant, String> {
    let mut all = almadia_command::planted::Mutant::ALL.iter();
    let bug = all.find(|bug| bug.name() == name).copied();
    bug.ok_or_else(|| format!("there is no bug {name:?}"))
}

#[cfg(feature = "planted")]
fn plant(arguments: &Arguments) -> Result<(), String> {
    if let Some(name) = arguments.value("--bug") {
        bug_of(name)?.plant();
    }
    Ok(())
}

#[cfg(not(feature = "planted"))]
fn plant(arguments: &Arguments) -> Result<(), String> {
    if arguments.has("--bug") {
        return Err("this build has no planted bugs; run `cargo sim` instead".to_owned());
    }
    Ok(())
}

#[cfg(feature = "planted")]
fn mutants(arguments: &Arguments) -> Result<bool, String> {
    let (share, jobs) = share_and_jobs(arguments)?;
    let (sum, is_good) = if jobs > 1 {
        in_jobs(arguments, jobs)?
    } else {
        catch_bugs(arguments, share.unwrap_or(WorkShare::WHOLE))?
    };
    if share.is_some() {
        almadia_sim::jobs::tell(&sum);
        return Ok(is_good);
    }
    println!("{} of {} planted bugs caught", sum.caught, sum.planted);
    let unproven = almadia_sim::internal::checks_without_bug();
    for check in &unproven {
        println!("NO PLANTED BUG is recorded for the check {check:?}");
    }
    Ok(is_good && sum.caught == sum.planted && unproven.is_empty())
}

#[cfg(feature = "planted")]
fn catch_bugs(arguments: &Arguments, share: WorkShare) -> Result<(RunTotals, bool), String> {
    use almadia_command::planted::Mutant;
    use almadia_sim::mutants::{SEEDS_MAX, catch, is_clean, recorded};
    let from = arguments.number("--from")?.unwrap_or(1);
    let tries = arguments.number("--tries")?.unwrap_or(SEEDS_MAX);
    let bugs = match arguments.value("--bug") {
        Some(name) => vec![bug_of(name)?],
        None => Mutant::ALL.to_vec(),
    };
    let mut sum = RunTotals::default();
    // Caches whether each run passes without a bug. Otherwise its failure proves nothing.
    let mut clean = std::collections::BTreeMap::new();
    let own = (0u64..).zip(&bugs).filter(|(position, _)| share.has(*position));
    for (_, bug) in own {
        sum.planted += 1;
        if arguments.has("--recorded") && recorded(bug.name()).is_none() {
            println!(
                "{:<24}    -  NOT ON RECORD: cargo sim mutants --bug {0}",
                bug.name()
            );
            continue;
        }
        match catch(*bug, !arguments.has("--all"), from, tries) {
            Some(caught) if *clean.entry(caught.by).or_insert_with(|| is_clean(caught.by)) => {
                sum.caught += 1;
                println!(
                    "{:<24} {:>4}  {}",
                    bug.name(),
                    caught.by.to_string(),
                    caught.check
                );
                if arguments.has("--verbose") {
                    println!("    {}", caught.text);
                }
            }
            Some(caught) => println!(
                "{:<24} {:>4}  fails without the planted bug too",
                bug.name(),
                caught.by.to_string()
            ),
            None => print_miss(*bug, tries),
        }
    }
    let is_good = sum.caught == sum.planted;
    Ok((sum, is_good))
}

#[cfg(feature = "planted")]
fn print_miss(bug: almadia_command::planted::Mutant, tries: u64) {
    use almadia_sim::mutants::{attempt, recorded};
    println!("{:<24}    -  NOT CAUGHT by {tries} seeds", bug.name());
    if let Some(check) = almadia_sim::internal::recorded_check(bug.name())
        && let Some(other) = recorded(bug.name()).and_then(|by| attempt(bug, by))
    {
        println!(
            "    {check:?} must catch it; run {} fails {:?}",
            other.by, other.check
        );
    }
}

#[cfg(feature = "planted")]
fn bugs() -> Result<bool, String> {
    for bug in almadia_command::planted::Mutant::ALL {
        println!("{}", bug.name());
    }
    Ok(true)
}

#[cfg(not(feature = "planted"))]
fn mutants(_: &Arguments) -> Result<bool, String> {
    Err("this build has no planted bugs; run `cargo sim` instead".to_owned())
}

#[cfg(not(feature = "planted"))]
fn bugs() -> Result<bool, String> {
    Err("this build has no planted bugs; run `cargo sim` instead".to_owned())
}
