//! Finds the lowest of the recent latencies.
//!
//! A busy CPU delays most samples, but rarely all. The lowest one is therefore the time that the link or the disk takes.

use std::time::Duration;

/// The minimum of the last `COUNT` to `2 * COUNT` samples. It is zero until there are `COUNT`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatencyFloor<const COUNT: u32> {
    previous: Duration,
    current: Option<Duration>,
    count: u32,
}

impl<const COUNT: u32> LatencyFloor<COUNT> {
    pub(super) fn record(&mut self, latency: Duration) {
        let lowest = self.current.map_or(latency, |lowest| lowest.min(latency));
        (self.current, self.count) = (Some(lowest), self.count + 1);
        if self.count == COUNT {
            (self.previous, self.current, self.count) = (lowest, None, 0);
        }
    }

    pub(super) fn get(&self) -> Duration {
        self.current
            .map_or(self.previous, |lowest| lowest.min(self.previous))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_falls_at_once_and_rises_after_a_whole_window() {
        let mut floor = LatencyFloor::<2>::default();
        let floors = [9, 8, 50, 9, 1, 9, 9, 9].map(|ms| {
            floor.record(Duration::from_millis(ms));
            floor.get().as_millis()
        });
        assert_eq!(floors, [0, 8, 8, 9, 1, 1, 1, 9]);
    }
}
