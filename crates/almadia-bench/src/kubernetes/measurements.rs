//! Collects latencies and counts, for each interval and for the whole run.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

/// Maximum recorded latency. Longer ones are clamped.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// Maximum number of distinct error messages. Further ones are counted as "other".
const ERROR_KINDS_MAX: usize = 32;

/// The request type. Each type has its own row in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    NodeLeaseUpdate,
    PodCreate,
    PodUpdate,
    PodDelete,
    EventCreate,
    Get,
    LeaseGrant,
    Compaction,
}

impl RequestKind {
    /// Returns the field name in the JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::NodeLeaseUpdate => "node_lease_update",
            Self::PodCreate => "pod_create",
            Self::PodUpdate => "pod_update",
            Self::PodDelete => "pod_delete",
            Self::EventCreate => "event_create",
            Self::Get => "get",
            Self::LeaseGrant => "lease_grant",
            Self::Compaction => "compaction",
        }
    }

    /// Returns true for guarded writes.
    pub fn is_write(self) -> bool {
        !matches!(self, Self::Get | Self::LeaseGrant | Self::Compaction)
    }
}

/// The final status of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompletionStatus {
    Succeeded,
    /// No attempt succeeded in time.
    Failed,
    /// The request was never sent, because the backlog was too long.
    Dropped,
}

/// The measurements for one period. Requests are attributed to the period in which they complete.
pub struct PeriodStatistics {
    pub start: Duration,
    pub end: Duration,
    /// Latencies by request type. Failed and dropped requests are included, so that they cannot improve a percentile.
    pub latencies_us: BTreeMap<RequestKind, Histogram<u64>>,
    pub watch_lags_us: Histogram<u64>,
    /// Acknowledged guarded writes.
    pub writes_count: u64,
    pub compactions_count: u64,
    pub events_count: u64,
    pub conflicts_count: u64,
    pub failed_count: u64,
    pub dropped_count: u64,
    /// The longest time without an acknowledged write.
    pub gap_max: Duration,
    /// Failed attempts and interrupted watches, by reason.
    pub errors: BTreeMap<String, u64>,
}

impl PeriodStatistics {
    fn new(start: Duration) -> Self {
        Self {
            start,
            end: start,
            latencies_us: BTreeMap::new(),
            watch_lags_us: histogram(),
            writes_count: 0,
            compactions_count: 0,
            events_count: 0,
            conflicts_count: 0,
            failed_count: 0,
            dropped_count: 0,
            gap_max: Duration::ZERO,
            errors: BTreeMap::new(),
        }
    }

    /// The latencies of all guarded writes.
    pub fn write_latencies_us(&self) -> Histogram<u64> {
        let writes = self.latencies_us.iter().filter(|(kind, _)| kind.is_write());
        writes.fold(histogram(), |sum, (_, latencies)| sum + latencies)
    }

    /// The rate of acknowledged guarded writes.
    pub fn writes_per_second(&self) -> f64 {
        self.writes_count as f64 / (self.end - self.start).as_secs_f64()
    }

    fn append(&mut self, next: &Self) {
        self.end = next.end;
        for (kind, latencies) in &next.latencies_us {
            *self.latencies_us.entry(*kind).or_insert_with(histogram) += latencies;
        }
        self.watch_lags_us += &next.watch_lags_us;
        self.writes_count += next.writes_count;
        self.compactions_count += next.compactions_count;
        self.events_count += next.events_count;
        self.conflicts_count += next.conflicts_count;
        self.failed_count += next.failed_count;
        self.dropped_count += next.dropped_count;
        self.gap_max = self.gap_max.max(next.gap_max);
        for (reason, count) in &next.errors {
            self.add_errors(reason, *count);
        }
    }

    fn add_errors(&mut self, reason: &str, count: u64) {
        let is_listed = self.errors.len() < ERROR_KINDS_MAX || self.errors.contains_key(reason);
        *self
            .errors
            .entry(if is_listed { reason } else { "other" }.to_owned())
            .or_default() += count;
    }
}

/// The measurements of a run.
pub struct Measurements {
    /// The aggregate of all finished intervals.
    pub total: PeriodStatistics,
    interval: PeriodStatistics,
    /// When a write was last acknowledged; `None` once no more writes are expected.
    last_write: Option<Duration>,
}

impl Measurements {
    /// Starts the first interval at time zero.
    pub fn new() -> Self {
        Self {
            total: PeriodStatistics::new(Duration::ZERO),
            interval: PeriodStatistics::new(Duration::ZERO),
            last_write: Some(Duration::ZERO),
        }
    }

    /// Records a request once, after its last attempt.
    pub fn record_request(
        &mut self,
        kind: RequestKind,
        completion: CompletionStatus,
        due: Duration,
        now: Duration,
    ) {
        let latencies = self.interval.latencies_us.entry(kind).or_insert_with(histogram);
        latencies.saturating_record(now.saturating_sub(due).as_micros() as u64);
        match completion {
            CompletionStatus::Succeeded if kind.is_write() => {
                self.interval.writes_count += 1;
                self.record_gap(now);
                self.last_write = Some(now);
            }
            CompletionStatus::Succeeded => {
                self.interval.compactions_count += u64::from(kind == RequestKind::Compaction)
            }
            CompletionStatus::Failed => self.interval.failed_count += 1,
            CompletionStatus::Dropped => self.interval.dropped_count += 1,
        }
    }

    /// Records a watch event. `lag` is `None` for a deletion, which has no timestamped value.
    pub fn record_event(&mut self, lag: Option<Duration>) {
        self.interval.events_count += 1;
        if let Some(lag) = lag {
            self.interval
                .watch_lags_us
                .saturating_record(lag.as_micros() as u64);
        }
    }

    /// Counts an attempt whose guard failed because of another write.
    pub fn record_conflict(&mut self) {
        self.interval.conflicts_count += 1;
    }

    /// Counts a failed attempt or an interrupted watch.
    pub fn record_error(&mut self, reason: &str) {
        self.interval.add_errors(reason, 1);
    }

    /// Stops tracking write gaps, so that time spent waiting for watchers is not counted as a gap.
    pub fn end_writes(&mut self, now: Duration) {
        self.record_gap(now);
        self.last_write = None;
    }

    /// Adds the current interval to the total, and returns it.
    pub fn end_interval(&mut self, now: Duration) -> PeriodStatistics {
        self.record_gap(now);
        self.interval.end = now;
        self.total.append(&self.interval);
        std::mem::replace(&mut self.interval, PeriodStatistics::new(now))
    }

    fn record_gap(&mut self, now: Duration) {
        let gap = now.saturating_sub(self.last_write.unwrap_or(now));
        self.interval.gap_max = self.interval.gap_max.max(gap);
    }
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 2).expect("the bounds are valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_gap_ends_only_on_acknowledged_write() {
        let at = Duration::from_secs;
        let mut measurements = Measurements::new();
        measurements.record_request(RequestKind::PodUpdate, CompletionStatus::Succeeded, at(0), at(1));
        measurements.record_request(RequestKind::Get, CompletionStatus::Succeeded, at(1), at(2));
        measurements.record_request(RequestKind::PodUpdate, CompletionStatus::Dropped, at(1), at(3));
        assert_eq!(measurements.end_interval(at(4)).gap_max, at(3));
        measurements.end_writes(at(6));
        measurements.end_interval(at(20));
        let total = measurements.total;
        assert_eq!(
            (
                total.gap_max,
                total.writes_count,
                total.write_latencies_us().len()
            ),
            (at(5), 1, 2)
        );
    }
}
