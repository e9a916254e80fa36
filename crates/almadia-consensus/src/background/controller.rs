//! Adjusts the time share of background work based on request latency.
//!
//! The share increases additively each period and is halved when request latency exceeds the baseline by more than it
//! varies without background work. It stays at the minimum while there is an apply backlog.
//! The controller does not read the clock.

use super::Foreground;
use std::time::Duration;

/// The minimum share, which is also the additive increment.
pub(super) const SHARE_MIN: f64 = 1.0 / 32.0;

/// Requests count as delayed when their latency exceeds this multiple of the baseline.
const TOLERANCE: f64 = 1.25;

/// They must also exceed it by this multiple of the jitter, which normally distributed noise does in 1% of the periods.
const JITTER_FACTOR: f64 = 2.0;

/// Limits the effect of a single stall on the jitter.
const JITTER_SAMPLE_MAX: f64 = 1.0;

/// Weight of the latest period in the moving averages of the baseline latency and the jitter.
const BASELINE_WEIGHT: f64 = 1.0 / 16.0;

#[derive(Debug, Default)]
pub(super) struct ShareController {
    /// The share under load, as a number of increments above the minimum.
    steps: u32,
    has_requests: bool,
    /// The number of batches in this period that waited too long to be applied, less the number of the others.
    backlog_balance: i32,
    latencies: [LatencyTracker; 2],
}

#[derive(Debug, Default)]
struct LatencyTracker {
    sum: Duration,
    count: u32,
    baseline_seconds: Option<f64>,
    /// The latency of the previous period, if that counted towards the baseline.
    previous_seconds: Option<f64>,
    /// The mean change between such periods, as the natural logarithm of their ratio.
    jitter: f64,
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

    pub(super) fn record_apply_start(&mut self, is_late: bool) {
        self.backlog_balance += if is_late { 1 } else { -1 };
    }

    pub(super) fn end_period(&mut self, had_work: bool) {
        if std::mem::take(&mut self.backlog_balance) > 0 {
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
            .as_secs_f64()
            .max(1e-6);
        let baseline = self.baseline_seconds.get_or_insert(mean);
        let is_delayed = mean > *baseline * TOLERANCE.max((JITTER_FACTOR * self.jitter).exp());
        if let Some(previous) = self.previous_seconds.filter(|_| is_baseline) {
            let change = (mean / previous).ln().abs().min(JITTER_SAMPLE_MAX);
            self.jitter += (change - self.jitter) * BASELINE_WEIGHT;
        }
        self.previous_seconds = is_baseline.then_some(mean);
        if is_baseline || mean < *baseline / 2.0 {
            // Latencies span orders of magnitude, so an arithmetic mean would remember one stall for long.
            *baseline = baseline.powf(1.0 - BASELINE_WEIGHT) * mean.powf(BASELINE_WEIGHT);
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
            controller.record_apply_start(true);
            controller.end_period(true);
            assert_eq!(controller.share(), SHARE_MIN);
        }
        assert_eq!(run(controller, true, |_| 2), [1.0; 20]);
    }

    /// Returns a latency between 4 and 12 ms that does not depend on the share.
    fn noise() -> impl Fn(f64) -> u64 {
        let period = std::cell::Cell::new(0);
        move |_| [4, 9, 5, 6, 12, 4, 7][period.replace(period.get() + 1) % 7]
    }

    #[test]
    fn usual_variation_does_not_throttle() {
        let (controller, noise) = (&mut ShareController::default(), noise());
        run(controller, false, &noise);
        assert_eq!(run(controller, true, &noise), [1.0; 20]);
        let shares = run(controller, true, |share| {
            noise(share) + 20 * u64::from(share > 0.25)
        });
        assert!(shares.iter().all(|share| *share < 0.3), "{shares:?}");
    }

    #[test]
    fn single_late_batch_is_no_backlog() {
        let controller = &mut ShareController::default();
        run(controller, true, |_| 2);
        for is_late in [false, true, false] {
            controller.record_apply_start(is_late);
        }
        controller.record(Foreground::Write, Duration::from_millis(2));
        controller.end_period(true);
        assert_eq!(controller.share(), 1.0);
    }

    #[test]
    fn unrelated_latency_does_not_throttle_forever() {
        let controller = &mut ShareController::default();
        run(controller, false, |_| 2);
        assert_eq!(run(controller, true, |_| 20).last(), Some(&1.0));
    }
}
