//! Decides whether a connection has stalled, by comparing its counters between checks.
//!
//! The caller supplies the current time.

use super::activity::{ActivitySnapshot, CloseReason};
use std::time::{Duration, Instant};

/// Tracks the header and idle timeouts of a connection.
#[derive(Debug)]
pub(super) struct IdleTimer {
    header_timeout: Duration,
    idle_timeout: Duration,
    last: ActivitySnapshot,
    /// Start of the header timeout: the start of the connection, or the first check that saw partial headers.
    head_since: Option<Instant>,
    quiet_since: Instant,
}

impl IdleTimer {
    /// Creates the timer for a new connection.
    pub(super) fn new(header_timeout: Duration, idle_timeout: Duration, now: Instant) -> Self {
        Self {
            header_timeout,
            idle_timeout,
            last: ActivitySnapshot::default(),
            head_since: Some(now),
            quiet_since: now,
        }
    }

    /// Returns the check interval, which is also the precision of the header timeout.
    pub(super) fn pause(&self) -> Duration {
        self.header_timeout.min(self.idle_timeout) / 2
    }

    /// Returns when the connection became idle.
    pub(super) fn quiet_since(&self) -> Instant {
        self.quiet_since
    }

    /// Compares the counters with the previous check, and returns the reason to close the connection, if any.
    pub(super) fn look(&mut self, seen: ActivitySnapshot, now: Instant) -> Option<CloseReason> {
        let last = std::mem::replace(&mut self.last, seen);
        if seen.is_working || seen.begun != last.begun {
            self.head_since = None;
            self.quiet_since = now;
            return None;
        }
        // HTTP/2 multiplexes headers with other frames, so incomplete headers fall under the idle timeout.
        if seen.is_http2 {
            self.head_since = None;
        } else if seen.read != last.read && self.head_since.is_none() {
            self.head_since = Some(now);
        }
        if seen.written != last.written {
            self.quiet_since = now;
        }
        let waited = |since: Instant| now.saturating_duration_since(since);
        if self
            .head_since
            .is_some_and(|since| waited(since) >= self.header_timeout)
        {
            return Some(CloseReason::SlowHeaders);
        }
        (waited(self.quiet_since) >= self.idle_timeout).then_some(CloseReason::Idle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Duration = Duration::from_secs(10);
    const IDLE: Duration = Duration::from_secs(60);

    /// Runs one check per second, and returns the time in seconds and the reason if the connection is closed.
    fn watch(seen: impl IntoIterator<Item = ActivitySnapshot>) -> Option<(usize, CloseReason)> {
        let start = Instant::now();
        let mut patience = IdleTimer::new(HEADER, IDLE, start);
        seen.into_iter().enumerate().find_map(|(second, seen)| {
            let now = start + Duration::from_secs(second as u64 + 1);
            patience.look(seen, now).map(|ending| (second + 1, ending))
        })
    }

    fn seen(read: u64, begun: u64) -> ActivitySnapshot {
        ActivitySnapshot {
            read,
            begun,
            ..ActivitySnapshot::default()
        }
    }

    #[test]
    fn missing_or_slow_headers_time_out() {
        assert_eq!(watch([seen(0, 0); 100]), Some((10, CloseReason::SlowHeaders)));
        assert_eq!(
            watch((0..100).map(|second| seen(second, 0))),
            Some((10, CloseReason::SlowHeaders))
        );
        // After a request, the timeout starts at the first byte of the next one.
        let next = (0..100).map(|second: u64| seen(50 + second.saturating_sub(20), 1));
        assert_eq!(watch(next), Some((32, CloseReason::SlowHeaders)));
        // Occasional bytes do not reset the timeout.
        let seldom = (0..100).map(|second: u64| seen(50 + second / 7, 1));
        assert_eq!(watch(seldom), Some((18, CloseReason::SlowHeaders)));
    }

    #[test]
    fn in_flight_requests_keep_connection_open() {
        let working = ActivitySnapshot {
            is_working: true,
            ..seen(50, 1)
        };
        assert_eq!(watch([working; 1000]), None);
        assert_eq!(watch((0..1000).map(|second| seen(second, second))), None);
    }

    #[test]
    fn connection_without_requests_times_out() {
        assert_eq!(watch([seen(50, 1); 100]), Some((61, CloseReason::Idle)));
        let http2 = |read| ActivitySnapshot {
            is_http2: true,
            ..seen(read, 0)
        };
        assert_eq!(
            watch((0..100).map(http2)),
            Some((60, CloseReason::Idle)),
            "pings are no requests"
        );
        let sending = (0..100).map(|written| ActivitySnapshot {
            written,
            ..seen(50, 1)
        });
        assert_eq!(watch(sending), None, "an answer is still being taken");
    }
}
