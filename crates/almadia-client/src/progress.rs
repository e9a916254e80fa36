//! Shows the progress of long-running operations on standard error.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use crate::output::{tell, tell_part};

const INTERVAL: Duration = Duration::from_secs(10);
/// Update interval on a terminal, where each line overwrites the previous one.
const INTERVAL_TERMINAL: Duration = Duration::from_millis(200);

/// Prints progress lines at a limited rate.
pub struct ProgressReporter {
    is_terminal: bool,
    begun: Instant,
    shown_at: Option<Instant>,
}

impl ProgressReporter {
    /// Starts the first interval.
    #[expect(clippy::new_without_default, reason = "it reads the clock")]
    pub fn new() -> Self {
        Self {
            is_terminal: std::io::stderr().is_terminal(),
            begun: Instant::now(),
            shown_at: None,
        }
    }

    /// Prints a progress line if the update interval has elapsed.
    pub fn show(&mut self, line: impl FnOnce() -> String) {
        let (interval, end) = if self.is_terminal {
            (INTERVAL_TERMINAL, "      \r")
        } else {
            (INTERVAL, "\n")
        };
        if self.shown_at.unwrap_or(self.begun).elapsed() >= interval {
            self.shown_at = Some(Instant::now());
            tell_part(format_args!("almadia: {}{end}", line()));
        }
    }

    /// Prints a progress line with the estimated remaining time, if the update interval has elapsed.
    pub(crate) fn show_share(&mut self, done: u64, total: u64, line: impl FnOnce() -> String) {
        let begun = self.begun;
        self.show(|| {
            match (begun.elapsed().as_millis() * u128::from(total.saturating_sub(done)))
                .checked_div(done.into())
            {
                Some(left_ms) => format!("{}, {} s left", line(), left_ms.div_ceil(1000)),
                None => line(),
            }
        });
    }
}

impl Drop for ProgressReporter {
    fn drop(&mut self) {
        if self.is_terminal && self.shown_at.is_some() {
            tell("");
        }
    }
}
