//! Computes exponentially growing delays between attempts.

use std::time::Duration;

/// A delay that grows with each failure, up to a maximum. It has no jitter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backoff {
    delay: Duration,
    delay_min: Duration,
    delay_max: Duration,
    growth_percent: u32,
}

impl Backoff {
    /// Creates a backoff that starts at `delay_min` and doubles up to `delay_max`.
    pub fn new(delay_min: Duration, delay_max: Duration) -> Self {
        Self {
            delay: delay_min,
            delay_min,
            delay_max,
            growth_percent: 100,
        }
    }

    /// Sets the percentage by which the delay grows, instead of doubling.
    pub fn with_growth_percent(self, growth_percent: u32) -> Self {
        Self {
            growth_percent,
            ..self
        }
    }

    /// The current delay.
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Returns the current delay, and increases the next one.
    pub fn advance(&mut self) -> Duration {
        let delay = self.delay;
        self.delay = (delay + delay * self.growth_percent / 100).min(self.delay_max);
        delay
    }

    /// Resets the delay to the minimum after a success.
    pub fn reset(&mut self) {
        self.delay = self.delay_min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_maximum_until_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));
        assert_eq!(
            [(); 7].map(|()| backoff.advance().as_millis()),
            [10, 20, 40, 80, 160, 200, 200]
        );
        backoff.reset();
        assert_eq!(
            [backoff.delay(), backoff.advance(), backoff.delay()].map(|delay| delay.as_millis()),
            [10, 10, 20]
        );
    }

    /// Delays must be exact to the nanosecond, because the simulator's timelines depend on them.
    #[test]
    fn fifty_percent_growth_rounds_down() {
        let (mut expected, delay_max) = (Duration::from_millis(50), Duration::from_secs(2));
        let mut backoff = Backoff::new(expected, delay_max).with_growth_percent(50);
        for _ in 0..12 {
            assert_eq!(backoff.advance(), expected);
            expected = (expected * 3 / 2).min(delay_max);
        }
        assert_eq!(backoff.delay(), delay_max);
    }
}
