//! Adjusts the time share of background work based on request latency.
//!
//! The share increases additively each period and is halved when request latency clearly exceeds the baseline. It stays
//! at the minimum while there is an apply backlog. The controller does not read the clock.

use super::Foreground;
use std::time::Duration;

/// The minimum share, which is also the additive increment.
pub(super) const SHARE_MIN: f64 = 1.0 / 32.0;

/// Requests count as delayed when their latency exceeds this multiple of the baseline.
const TOLERANCE: f64 = 1.25;

/// Weight of the latest period in the moving average of the baseline latency.
const BASELINE_WEIGHT: f64 = 1.0 / 16.0;

#[derive(Debug, Default)]
pub(super) struct ShareController {
    /// The share under load, as a number of increments above the minimum.
    steps: u32,
    has_requests: bool,
    has_backlog: bool,
    latencies: [LatencyTracker; 2],
}

#[derive(Debug, Default)]
struct LatencyTracker {
    sum: Duration,
    count: u32,
    baseline_seconds: Option<f64>,
}

impl ShareController {
    pub(super) fn share(&self) -> f64 {
        match self.has_requests {
            true => SHARE_MIN * f64::from(1 + self.steps),
            false => 1.0,
        }
    }

    pub(super) fn record(&mut self, kind: Foreground, latency: Duration) {
        let recorded = &mut self.latencies[kind as usize];
        recorded.sum += latency;
        recorded.count += 1;
    }

    pub(super) fn record_backlog(&mut self) {
        self.has_backlog = true;
    }

    pub(super) fn end_period(&mut self, had_work: bool) {
        if std::mem::take(&mut self.has_backlog) {
            // Latency under overload must not become the baseline.
            for latency in &mut self.latencies {
                latency.end_period(false);
            }
            (self.steps, self.has_requests) = (0, true);
            return;
        }
        // A delay that outlasts the lowest share has another cause, such as more load.
        let is_baseline = !had_work || self.steps == 0;
        let verdicts = self
            .latencies
            .each_mut()
            .map(|latency| latency.end_period(is_baseline));
        self.has_requests = verdicts.iter().any(Option::is_some);
        if !had_work || verdicts.contains(&Some(true)) {
            self.steps /= 2;
        } else if SHARE_MIN * f64::from(1 + self.steps) < 1.0 {
            self.steps += 1;
        }
    }
}

impl LatencyTracker {
    /// Ends the period and returns whether requests were delayed, or `None` if there were no requests.
    fn end_period(&mut self, is_baseline: bool) -> Option<bool> {
        let mean = std::mem::take(&mut self.sum)
            .checked_div(std::mem::take(&mut self.count))?
            .as_secs_f64();
        let baseline = self.baseline_seconds.get_or_insert(mean);
        let is_delayed = mean > *baseline * TOLERANCE;
        if is_baseline || mean < *baseline / 2.0 {
            // Latencies span orders of magnitude, so an arithmetic mean would remember one stall for long.
            *baseline = baseline.max(1e-6).powf(1.0 - BASELINE_WEIGHT) * mean.max(1e-6).powf(BASELINE_WEIGHT);
        }
        Some(is_delayed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs 100 periods, in which the latency in milliseconds depends on the share. Returns the last shares.
    fn run(controller: &mut ShareController, had_work: bool, latency_ms: impl Fn(f64) -> u64) -> Vec<f64> {
        let period = |_| {
            controller.record(
                Foreground::Write,
                Duration::from_millis(latency_ms(controller.share())),
            );
            controller.end_period(had_work);
            controller.share()
        };
        Vec::from_iter((0..100).map(period)).split_off(80)
    }

    #[test]
    fn share_stays_below_level_that_delays_requests() {
        let controller = &mut ShareController::default();
        run(controller, false, |_| 2);
        assert_eq!(run(controller, true, |_| 2), [1.0; 20]);
        let shares = run(controller, true, |share| if share > 0.25 { 20 } else { 2 });
        assert!(
            shares.iter().all(|share| (0.125..0.3).contains(share)),
            "{shares:?}"
        );
        controller.end_period(true);
        assert_eq!(controller.share(), 1.0, "an idle member");
    }

    #[test]
    fn persistent_backlog_keeps_minimum_share() {
        let controller = &mut ShareController::default();
        run(controller, true, |_| 2);
        for _ in 0..100 {
            controller.record(Foreground::Write, Duration::from_secs(5));
            controller.record_backlog();
            controller.end_period(true);
            assert_eq!(controller.share(), SHARE_MIN);
        }
        assert_eq!(run(controller, true, |_| 2), [1.0; 20]);
    }

    #[test]
    fn unrelated_latency_does_not_throttle_forever() {
        let controller = &mut ShareController::default();
        run(controller, false, |_| 2);
        assert_eq!(run(controller, true, |_| 20).last(), Some(&1.0));
    }
}
