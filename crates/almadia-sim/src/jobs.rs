//! Splits the work across processes and aggregates their results.
//!
//! Each process runs one single-threaded simulation at a time. Tokio has process-wide counters, so concurrent
//! simulations would affect each other.

use crate::report::RunTotals;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

#[doc(hidden)]
pub use self::WorkShare as Share;

/// Prefix of the line in which a child process reports its totals.
const SUM: &str = "SUM ";

/// The subset of the work assigned to one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkShare {
    /// Zero-based index of this share.
    pub index: u64,
    /// The number of shares.
    pub of: u64,
}

impl WorkShare {
    /// The share that covers all the work.
    pub const WHOLE: Self = Self { index: 0, of: 1 };

    /// Parses the command-line form `INDEX/OF`.
    ///
    /// # Errors
    /// Returns a message if the text is malformed or the index is out of range.
    pub fn parse(text: &str) -> Result<Self, String> {
        let numbers = text.split_once('/');
        let parsed = numbers.and_then(|(index, of)| Some((index.parse().ok()?, of.parse().ok()?)));
        match parsed {
            Some((index, of)) if index < of => Ok(Self { index, of }),
            _ => Err(format!("--share wants INDEX/OF, not {text:?}")),
        }
    }

    /// Returns whether the work item at `position` belongs to this share.
    pub fn has(self, position: u64) -> bool {
        position % self.of == self.index
    }
}

/// Prints a share's totals as its last line of output.
pub fn tell(sum: &RunTotals) {
    println!(
        "{SUM}{}",
        serde_json::to_string(sum).expect("numbers and names have a form in JSON")
    );
}

/// Runs this binary once for each of `jobs` shares and forwards the output. Returns the combined totals and whether all
/// jobs succeeded.
///
/// # Errors
/// Fails if a process cannot be started.
pub fn run(arguments: &[String], jobs: u64) -> Result<(RunTotals, bool), String> {
    let program =
        std::env::current_exe().map_err(|error| format!("this program cannot be found: {error}"))?;
    let started = (0..jobs).map(|index| {
        let share = format!("{index}/{jobs}");
        let mut command = Command::new(&program);
        command
            .args(arguments)
            .args(["--share", &share])
            .stdout(Stdio::piped());
        command.spawn().map_err(|error| format!("job {share}: {error}"))
    });
    let started: Vec<_> = started.collect::<Result<_, _>>()?;
    let readers = started.into_iter().map(|mut child| {
        std::thread::spawn(move || {
            let mut told = None;
            let output = child.stdout.take().expect("it was asked for");
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                match line.strip_prefix(SUM) {
                    Some(sum) => told = serde_json::from_str::<RunTotals>(sum).ok(),
                    None => println!("{line}"),
                }
            }
            let is_good = child.wait().is_ok_and(|status| status.success());
            (told, is_good)
        })
    });
    let readers: Vec<_> = readers.collect();
    let mut sum = RunTotals::default();
    let mut is_good = true;
    for reader in readers {
        let (told, was_good) = reader.join().expect("reading lines does not panic");
        // A process that reported no totals did not finish.
        is_good &= was_good && told.is_some();
        sum.merge(told.unwrap_or_default());
    }
    Ok((sum, is_good))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_partition_the_work() {
        let shares = [0, 1, 2].map(|index| WorkShare { index, of: 3 });
        for position in 0..10 {
            assert_eq!(shares.iter().filter(|share| share.has(position)).count(), 1);
        }
        assert!(WorkShare::WHOLE.has(7));
    }

    #[test]
    fn parse_rejects_invalid_shares() {
        assert_eq!(WorkShare::parse("1/2"), Ok(WorkShare { index: 1, of: 2 }));
        for wrong in ["2/2", "1", "x/2", ""] {
            assert!(WorkShare::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
