//! Runs scripted scenarios, each with its faults and expected timeline.
//!
//! A script has explanatory comments, the seed, the members, and the faults with their times in milliseconds. It ends
//! with the phrases that the timeline must contain (`shows`) and the full timeline (`expect`), which `UPDATE=1`
//! regenerates.

use crate::faults::{Fault, LEADER, ScheduledFault};
use crate::run::{Plan, Report, run};
use almadia_disk::PowerLossMode;
use almadia_member::Settings;

/// A parsed scenario script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Name of the scenario.
    pub name: String,
    /// Description, taken from the script's comments.
    pub story: Vec<String>,
    /// The seed, the members and the faults.
    pub plan: Plan,
    /// Phrases that must appear in the timeline, in this order.
    pub shows: Vec<String>,
    /// The expected timeline.
    pub expected: Vec<String>,
}

/// The name and source text of every built-in scenario.
pub const ALL: &[(&str, &str)] = &[
    ("leader-dies", include_str!("../scenarios/leader-dies.txt")),
    (
        "two-of-three-begin",
        include_str!("../scenarios/two-of-three-begin.txt"),
    ),
    ("figure-8", include_str!("../scenarios/figure-8.txt")),
    (
        "one-way-partition",
        include_str!("../scenarios/one-way-partition.txt"),
    ),
    (
        "rejoin-after-wipe",
        include_str!("../scenarios/rejoin-after-wipe.txt"),
    ),
    (
        "leader-transfer",
        include_str!("../scenarios/leader-transfer.txt"),
    ),
    (
        "joint-change-interrupted",
        include_str!("../scenarios/joint-change-interrupted.txt"),
    ),
    (
        "member-change-interrupted",
        include_str!("../scenarios/member-change-interrupted.txt"),
    ),
    (
        "a-set-grows-and-shrinks",
        include_str!("../scenarios/a-set-grows-and-shrinks.txt"),
    ),
    (
        "a-lost-disk-in-a-set",
        include_str!("../scenarios/a-lost-disk-in-a-set.txt"),
    ),
    (
        "an-old-leader-forgets",
        include_str!("../scenarios/an-old-leader-forgets.txt"),
    ),
    (
        "a-checkpoint-is-awaited",
        include_str!("../scenarios/a-checkpoint-is-awaited.txt"),
    ),
    ("a-lost-log", include_str!("../scenarios/a-lost-log.txt")),
    (
        "a-scale-down-is-cancelled",
        include_str!("../scenarios/a-scale-down-is-cancelled.txt"),
    ),
    (
        "a-scale-down-after-a-crash",
        include_str!("../scenarios/a-scale-down-after-a-crash.txt"),
    ),
    ("a-torn-write", include_str!("../scenarios/a-torn-write.txt")),
    ("a-vote-is-kept", include_str!("../scenarios/a-vote-is-kept.txt")),
    (
        "shown-before-it-was-durable",
        include_str!("../scenarios/shown-before-it-was-durable.txt"),
    ),
    (
        "the-founder-lost-its-disk",
        include_str!("../scenarios/the-founder-lost-its-disk.txt"),
    ),
    (
        "the-old-pod-runs-on",
        include_str!("../scenarios/the-old-pod-runs-on.txt"),
    ),
    (
        "snapshot-interrupted",
        include_str!("../scenarios/snapshot-interrupted.txt"),
    ),
    (
        "slow-disks-elect-a-leader",
        include_str!("../scenarios/slow-disks-elect-a-leader.txt"),
    ),
    (
        "a-late-response",
        include_str!("../scenarios/a-late-response.txt"),
    ),
    (
        "equally-slow-disks",
        include_str!("../scenarios/equally-slow-disks.txt"),
    ),
    (
        "a-long-round-trip",
        include_str!("../scenarios/a-long-round-trip.txt"),
    ),
    (
        "slow-disks-far-apart",
        include_str!("../scenarios/slow-disks-far-apart.txt"),
    ),
    ("a-split-vote", include_str!("../scenarios/a-split-vote.txt")),
    (
        "the-leaders-disk-hangs",
        include_str!("../scenarios/the-leaders-disk-hangs.txt"),
    ),
    (
        "the-leaders-disk-is-full",
        include_str!("../scenarios/the-leaders-disk-is-full.txt"),
    ),
    (
        "a-slow-voter-needs-a-snapshot",
        include_str!("../scenarios/a-slow-voter-needs-a-snapshot.txt"),
    ),
    (
        "a-pod-leaves-a-dead-machine",
        include_str!("../scenarios/a-pod-leaves-a-dead-machine.txt"),
    ),
    (
        "an-abandoned-pod-leads",
        include_str!("../scenarios/an-abandoned-pod-leads.txt"),
    ),
    (
        "a-write-waits-for-the-time",
        include_str!("../scenarios/a-write-waits-for-the-time.txt"),
    ),
];

impl Scenario {
    /// Parses a script.
    ///
    /// # Errors
    /// Returns a message with the number of the invalid line.
    pub fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut scenario = Scenario {
            name: name.to_owned(),
            story: Vec::new(),
            plan: Plan {
                seed: 1,
                size: 3,
                is_set: false,
                theme: None,
                settings: Settings::default(),
                late: Vec::new(),
                until_ms: 20_000,
                faults: Vec::new(),
            },
            shows: Vec::new(),
            expected: Vec::new(),
        };
        let mut expects = false;
        for (number, line) in text.lines().enumerate() {
            if expects {
                scenario.expected.push(line.to_owned());
            } else if let Some(words) = line.strip_prefix('#') {
                scenario.story.push(words.trim().to_owned());
            } else if let Some(words) = line.strip_prefix("shows ") {
                scenario.shows.push(words.to_owned());
            } else if line == "expect" {
                expects = true;
            } else if !line.is_empty() {
                let wrong = |reason| format!("{name}, line {}: {reason}", number + 1);
                scenario.take(line).map_err(wrong)?;
            }
        }
        Ok(scenario)
    }

    fn take(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["seed", number] => self.plan.seed = parse(number)?,
            ["pods", number] => {
                self.plan.size = parse(number)? as usize;
                self.plan.is_set = true;
            }
            ["late", host, "at", ms] => self.plan.late.push((machine(host)?, parse(ms)?)),
            ["members", number] => self.plan.size = parse(number)? as usize,
            ["batches", entries] => self.plan.settings.batch_entries_max = parse(entries)?,
            ["until", ms] => self.plan.until_ms = parse(ms)?,
            ["at", ms, rest @ ..] => {
                let (at_ms, fault) = (parse(ms)?, fault(rest)?);
                self.plan.faults.push(ScheduledFault { at_ms, fault });
            }
            _ => return Err(format!("cannot be read: {line:?}")),
        }
        Ok(())
    }

    /// Runs the scenario.
    pub fn run(&self) -> Report {
        run(&self.plan)
    }

    /// Returns the first phrase in `shows` that is missing from the timeline or out of order. This ensures that a
    /// regenerated timeline still matches the script's intent.
    pub fn missing(&self, timeline: &[String]) -> Option<&str> {
        let mut lines = timeline.iter();
        let mut is_shown = |words: &String| lines.any(|line| line.contains(words.as_str()));
        let missing = self.shows.iter().find(|words| !is_shown(words));
        missing.map(String::as_str)
    }

    /// Formats the timeline as it appears in a script.
    pub fn lines(report: &Report) -> Vec<String> {
        let told = report.timeline.iter();
        let mut lines: Vec<String> = told.map(|(at_ms, text)| format!("{at_ms:>6} {text}")).collect();
        let failed = report.failures.iter();
        lines.extend(failed.map(|failure| format!("FAILED {}: {}", failure.check, failure.text)));
        lines
    }

    /// Replaces the expected timeline of a script.
    pub fn with_expected(text: &str, lines: &[String]) -> String {
        let script = text.split("\nexpect\n").next().unwrap_or(text).trim_end();
        format!("{script}\n\nexpect\n{}\n", lines.join("\n"))
    }
}

fn parse(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("{word:?} is no number"))
}

/// Parses `m2`, `leader`, or `leader+1`, which is the machine after the leader at injection time.
fn machine(word: &str) -> Result<usize, String> {
    if let Some(behind) = word.strip_prefix("leader") {
        let behind = behind.strip_prefix('+').map_or(Ok(0), parse)?;
        return Ok(LEADER + behind as usize);
    }
    let number = word
        .strip_prefix('m')
        .ok_or_else(|| format!("{word:?} is no machine"))?;
    Ok(parse(number)? as usize)
}

fn group(words: &str) -> Result<u64, String> {
    words
        .split(',')
        .try_fold(0, |group, word| Ok(group | 1 << machine(word)?))
}

fn fault(words: &[&str]) -> Result<Fault, String> {
    Ok(match words {
        ["kill", host, "for", ms] => Fault::Kill {
            host: machine(host)?,
            down_ms: parse(ms)?,
        },
        ["power-loss", host, "for", ms] => Fault::PowerLoss {
            host: machine(host)?,
            loss: PowerLossMode::DropUnsynced,
            down_ms: parse(ms)?,
        },
        ["torn-power-loss", host, seed, "for", ms] => Fault::PowerLoss {
            host: machine(host)?,
            loss: PowerLossMode::Seeded(parse(seed)?),
            down_ms: parse(ms)?,
        },
        ["slow-disk", host, sync_ms, "for", ms] => Fault::SlowDisk {
            host: machine(host)?,
            sync_ms: parse(sync_ms)?,
            for_ms: parse(ms)?,
        },
        ["hang-disk", host, "for", ms] => Fault::hung_disk(machine(host)?, parse(ms)?),
        ["full-disk", host, "for", ms] => Fault::FullDisk {
            host: machine(host)?,
            for_ms: parse(ms)?,
        },
        ["delay", one_way_ms, "for", ms] => Fault::SlowNetwork {
            spread_ms: parse(one_way_ms)?,
            for_ms: parse(ms)?,
        },
        ["pause", host, "for", ms] => Fault::Pause {
            host: machine(host)?,
            for_ms: parse(ms)?,
        },
        ["cut", hosts, "for", ms] => Fault::Partition {
            group: group(hosts)?,
            resets: false,
            for_ms: parse(ms)?,
        },
        ["deaf", host, "for", ms] => Fault::OneWay {
            host: machine(host)?,
            is_deaf: true,
            for_ms: parse(ms)?,
        },
        ["mute", host, "for", ms] => Fault::OneWay {
            host: machine(host)?,
            is_deaf: false,
            for_ms: parse(ms)?,
        },
        ["hold-own", "for", ms] => Fault::HoldOwn { for_ms: parse(ms)? },
        ["transfer", "to", host] => Fault::Transfer { to: machine(host)? },
        ["purge", host] => Fault::Purge { host: machine(host)? },
        ["lose-log", host] => Fault::LoseLog { host: machine(host)? },
        ["replace", host] => Fault::Replace { host: machine(host)? },
        ["grow"] => Fault::Grow,
        ["shrink", host] => Fault::Shrink { host: machine(host)? },
        _ => return fault_of_a_set(words),
    })
}

fn fault_of_a_set(words: &[&str]) -> Result<Fault, String> {
    Ok(match words {
        ["scale", "to", size] => Fault::Scale {
            size: parse(size)? as u32,
        },
        [
            "cancel-scale-down",
            "within",
            within_ms,
            "without-leader",
            "for",
            ms,
        ] => Fault::CancelScaleDown {
            within_ms: parse(within_ms)?,
            down_ms: parse(ms)?,
        },
        ["lose", host, "for", ms] => Fault::LosePod {
            ordinal: machine(host)?,
            down_ms: parse(ms)?,
        },
        ["move", host, "unknown", "for", ms] => Fault::MovePod {
            ordinal: machine(host)?,
            down_ms: 500,
            stale_ms: parse(ms)?,
        },
        ["give-up", host, "for", ms] => Fault::Namesake {
            ordinal: machine(host)?,
            is_cut: true,
            for_ms: parse(ms)?,
        },
        ["double", host, "for", ms] => Fault::Namesake {
            ordinal: machine(host)?,
            is_cut: false,
            for_ms: parse(ms)?,
        },
        ["swap", one, other, "for", ms] => Fault::SwapVolumes {
            one: machine(one)?,
            other: machine(other)?,
            for_ms: parse(ms)?,
        },
        _ => return Err(format!("no such fault: {}", words.join(" "))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_parses_and_has_expectations() {
        for (name, text) in ALL {
            let scenario = Scenario::parse(name, text).unwrap();
            assert!(!scenario.story.is_empty(), "{name} says what it shows");
            assert!(!scenario.plan.faults.is_empty(), "{name} does something");
            assert!(!scenario.shows.is_empty(), "{name} says what must be seen");
            assert_eq!(scenario.missing(&scenario.expected), None, "{name} shows it");
            assert!(
                !scenario.expected.iter().any(|line| line.starts_with("FAILED")),
                "{name} expects a failure"
            );
        }
    }

    #[test]
    fn required_phrases_must_appear_in_order() {
        let missing = |script: &str| {
            let scenario = Scenario::parse("x", &format!("{script}expect\n  4 one\n  5 two\n")).unwrap();
            scenario.missing(&scenario.expected).map(str::to_owned)
        };
        assert_eq!(missing("shows one\nshows two\n"), None);
        assert_eq!(missing("shows two\nshows one\n").as_deref(), Some("one"));
        assert_eq!(missing("shows two\nshows two\n").as_deref(), Some("two"));
    }

    #[test]
    fn parse_error_includes_line_number() {
        let error = Scenario::parse("x", "# a story\nat 5 explode m0\n").unwrap_err();
        assert_eq!(error, "x, line 2: no such fault: explode m0");
    }
}
