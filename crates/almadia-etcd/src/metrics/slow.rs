//! Counts slow requests, and times the stages of writes.

use crate::slow::{PARTS, Part, Parts, WRITE_STAGES};
use almadia_metrics::{Counter, Family, Histogram, metrics};
use std::time::Duration;

metrics! {
    /// Metrics of slow requests. Clones share state.
    #[derive(Clone, Debug)]
    pub(crate) struct SlowCounters {
        by_part: Family<Counter> = Family::new(&["part"], Counter::default).showing(&PARTS)
            => "almadia_slow_requests_total", "Total number of requests slower than --slow-request-threshold, by the phase that took longest.";
        stages: Family<Histogram> = Family::new(&["stage"], Histogram::of_requests).showing(&WRITE_STAGES)
            => "almadia_write_stage_seconds", "Time in seconds that writes spent in each stage. One in 16 writes is measured.";
        applies: Counter
            => "etcd_server_slow_apply_total", "The total number of slow apply requests (likely overloaded from slow disk).";
        confirmations: Counter
            => "etcd_server_slow_read_indexes_total", "The total number of pending read indexes not in sync with leader's or timed out read index requests.";
    }
}

impl SlowCounters {
    /// Counts a slow request, and each phase that alone exceeded the threshold. `is_confirmed` means that the request
    /// waited only for a read barrier.
    pub(crate) fn note(&self, parts: &Parts, threshold: Duration, is_confirmed: bool) {
        self.by_part.with(&[parts.longest()]).inc();
        // etcd counts reading a range as applying, too.
        if parts.apply + parts.read >= threshold {
            self.applies.inc();
        }
        if is_confirmed && parts.quorum >= threshold {
            self.confirmations.inc();
        }
    }

    /// Records the time of each stage of one write.
    pub(crate) fn note_stages(&self, times: [Duration; WRITE_STAGES.len()]) {
        for (stage, time) in WRITE_STAGES.into_iter().zip(times) {
            self.stages.with(&[stage]).note(time);
        }
    }

    /// Returns the number of slow requests per phase.
    pub(crate) fn read(&self) -> [(Part, u64); PARTS.len()] {
        PARTS.map(|part| (part, self.by_part.with(&[part]).get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(parts: Parts, is_confirmed: bool, expected: [u64; 2]) {
        let counters = SlowCounters::default();
        counters.note(&parts, Duration::from_millis(100), is_confirmed);
        let counted = [&counters.applies, &counters.confirmations].map(Counter::get);
        assert_eq!(counted, expected, "{parts:?}");
    }

    #[test]
    fn slow_counters_follow_etcd_definitions() {
        let ms = Duration::from_millis;
        let nothing = Parts::default();
        check(
            Parts {
                apply: ms(100),
                ..nothing
            },
            false,
            [1, 0],
        );
        check(
            Parts {
                read: ms(250),
                ..nothing
            },
            true,
            [1, 0],
        );
        check(
            Parts {
                quorum: ms(250),
                ..nothing
            },
            true,
            [0, 1],
        );
        check(
            Parts {
                quorum: ms(250),
                ..nothing
            },
            false,
            [0, 0],
        );
        // A login, a change of the cluster: nothing is applied or read.
        check(
            Parts {
                password: ms(250),
                change: ms(250),
                ..nothing
            },
            true,
            [0, 0],
        );
        check(
            Parts {
                queue: ms(60),
                apply: ms(60),
                ..nothing
            },
            false,
            [0, 0],
        );
    }
}
