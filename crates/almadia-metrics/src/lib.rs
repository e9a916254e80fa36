//! Provides counters, gauges and histograms, and exports them in the Prometheus text format.
//!
//! Each component declares its metrics with [`metrics!`], one per line, next to the code that updates them. An update
//! costs one or two atomic additions. On a scrape, each component writes its metrics to the [`MetricsWriter`], along
//! with values computed on demand. This crate reads no clock.

mod size;
mod writer;

pub use size::format_size;
pub use writer::{IntoNumber, Labels, MetricsWriter, Source};

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A monotonic counter. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Counter(Arc<AtomicU64>);

/// A non-negative value that, unlike a [`Counter`], can also decrease. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Gauge(Counter);

/// A histogram of durations. Clones share the counts.
#[derive(Clone, Debug)]
pub struct Histogram(Arc<Buckets>);

#[derive(Debug)]
struct Buckets {
    /// Upper bounds, in ascending order.
    bounds: Vec<Duration>,
    /// Non-cumulative count for each bucket. The last is the overflow bucket.
    counts: Vec<AtomicU64>,
    sum_ns: AtomicU64,
}

/// A point-in-time copy of a [`Histogram`].
#[derive(Clone, Debug, PartialEq)]
pub struct HistogramSnapshot {
    /// Upper bound in seconds and non-cumulative count of each bucket, in ascending order.
    pub buckets: Vec<(f64, u64)>,
    /// The number of observations above the highest bound.
    pub beyond: u64,
    /// The sum of all durations, in seconds.
    pub sum: f64,
}

/// One metric for each combination of label values. Clones share the metrics.
#[derive(Clone, Debug)]
pub struct Family<M> {
    labels: &'static [&'static str],
    new: fn() -> M,
    by_values: Arc<Mutex<BTreeMap<Vec<String>, M>>>,
}

/// The type of a field declared by [`metrics!`].
pub trait Metric {
    /// Writes the metric under this name.
    fn write(&self, writer: &mut MetricsWriter, name: &'static str, help: &str, labels: Labels<'_>);
}

/// Declares a metrics struct with `Default` and a `write(&self, &mut MetricsWriter, Labels)` method that exports all
/// named metrics.
///
/// ```
/// # use almadia_metrics::{Counter, Histogram, MetricsWriter, metrics};
/// metrics! {
///     /// Example metrics for a mill.
///     #[derive(Debug)]
///     pub struct MillMetrics {
///         pub sacks: Counter => "mill_sacks_total", "Sacks filled.";
///         pub grinding: Histogram = Histogram::of_disk() => "mill_grinding_seconds", "Grinding one sack.";
///         /// Has no metric name, so it is not exported.
///         breaks: Counter;
///     }
/// }
/// let mill = MillMetrics::default();
/// mill.sacks.inc();
/// let mut writer = MetricsWriter::default();
/// mill.write(&mut writer, &[("place", "hill")]);
/// assert!(writer.into_text().contains("mill_sacks_total{place=\"hill\"} 1\n"));
/// ```
#[macro_export]
macro_rules! metrics {
    ($(#[$struct_meta:meta])* $struct_vis:vis struct $struct:ident {$(
        $(#[$meta:meta])* $vis:vis $field:ident: $kind:ty $(= $new:expr)? $(=> $name:literal, $help:literal)?;
    )*}) => {
        $(#[$struct_meta])*
        $struct_vis struct $struct {$(
            $(#[$meta])* $(#[doc = $help])?
            $vis $field: $kind,
        )*}

        impl Default for $struct {
            fn default() -> Self {
                Self {$($field: $crate::metrics!(@new $($new)?),)*}
            }
        }

        impl $struct {
            /// Writes all named metrics with these labels.
            $struct_vis fn write(&self, writer: &mut $crate::MetricsWriter, labels: $crate::Labels<'_>) {
                $($($crate::Metric::write(&self.$field, writer, $name, $help, labels);)?)*
            }
        }
    };
    (@new) => { Default::default() };
    (@new $new:expr) => { $new };
}

impl Counter {
    /// Increments the counter by one.
    pub fn inc(&self) {
        self.inc_by(1);
    }

    /// Increments the counter by `count`.
    pub fn inc_by(&self, count: u64) {
        self.fetch_add(count, Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.load(Relaxed)
    }
}

impl Deref for Counter {
    type Target = AtomicU64;

    fn deref(&self) -> &AtomicU64 {
        &self.0
    }
}

impl Gauge {
    /// Decrements the gauge, undoing an earlier [`Counter::inc`].
    pub fn dec(&self) {
        self.fetch_sub(1, Relaxed);
    }

    /// Replaces the value.
    pub fn set(&self, value: u64) {
        self.store(value, Relaxed);
    }
}

impl Deref for Gauge {
    type Target = Counter;

    fn deref(&self) -> &Counter {
        &self.0
    }
}

impl Histogram {
    /// Creates a histogram with etcd's disk buckets: 1 ms to 8 s.
    pub fn of_disk() -> Self {
        Self::doubling(Duration::from_millis(1), 14)
    }

    /// Creates a histogram with etcd's round-trip buckets: 0.1 ms to 3.2 s.
    pub fn of_network() -> Self {
        Self::doubling(Duration::from_micros(100), 16)
    }

    /// Creates a histogram with etcd's read and apply buckets: 0.1 ms to 52 s.
    pub fn of_requests() -> Self {
        Self::doubling(Duration::from_micros(100), 20)
    }

    /// Creates a histogram whose bounds start at `first` and double.
    pub fn doubling(first: Duration, bounds_count: usize) -> Self {
        Self::with_bounds((0..bounds_count).map(|doublings| first * (1 << doublings)))
    }

    /// Creates a histogram with these bounds, which must be ascending.
    pub fn with_bounds(bounds: impl IntoIterator<Item = Duration>) -> Self {
        let bounds: Vec<Duration> = bounds.into_iter().collect();
        assert!(bounds.is_sorted(), "the bounds rise");
        let counts = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(Buckets {
            bounds,
            counts,
            sum_ns: AtomicU64::new(0),
        }))
    }

    /// Records one duration.
    pub fn note(&self, took: Duration) {
        let bucket = self.0.bounds.partition_point(|bound| *bound < took);
        self.0.counts[bucket].fetch_add(1, Relaxed);
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.0.sum_ns.fetch_add(ns, Relaxed);
    }

    /// Returns a snapshot of the counts.
    pub fn read(&self) -> HistogramSnapshot {
        let mut counts: Vec<u64> = self.0.counts.iter().map(|count| count.load(Relaxed)).collect();
        let beyond = counts.pop().expect("one count more than bounds");
        // Divided once, so that 1.6384 s stays 1.6384: the bounds are labels.
        let bounds = self.0.bounds.iter().map(|bound| bound.as_nanos() as f64 / 1e9);
        HistogramSnapshot {
            buckets: bounds.zip(counts).collect(),
            beyond,
            sum: Duration::from_nanos(self.0.sum_ns.load(Relaxed)).as_secs_f64(),
        }
    }
}

impl HistogramSnapshot {
    /// Returns the total number of observations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum::<u64>() + self.beyond
    }
}

impl<M: Clone> Family<M> {
    /// Creates an empty family. `new` creates each metric on first use of its labels.
    pub fn new(labels: &'static [&'static str], new: fn() -> M) -> Self {
        Self {
            labels,
            new,
            by_values: Arc::default(),
        }
    }

    /// Creates metrics up front, to export them before first use. `values` holds their concatenated label values.
    pub fn showing(self, values: &[&str]) -> Self {
        for labels in values.chunks(self.labels.len()) {
            self.with(labels);
        }
        self
    }

    /// Returns the metric with these label values, in label order. Takes a lock, so hot paths should cache the result.
    pub fn with(&self, values: &[&str]) -> M {
        assert_eq!(values.len(), self.labels.len(), "one value a label");
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        let mut by_values = self.by_values.lock().unwrap_or_else(PoisonError::into_inner);
        by_values.entry(values).or_insert_with(self.new).clone()
    }
}

impl Metric for Counter {
    fn write(&self, writer: &mut MetricsWriter, name: &'static str, help: &str, labels: Labels<'_>) {
        writer.counter_of(name, help, labels, self.get());
    }
}

impl Metric for Gauge {
    fn write(&self, writer: &mut MetricsWriter, name: &'static str, help: &str, labels: Labels<'_>) {
        writer.gauge_of(name, help, labels, self.get());
    }
}

impl Metric for Histogram {
    fn write(&self, writer: &mut MetricsWriter, name: &'static str, help: &str, labels: Labels<'_>) {
        writer.durations_of(name, help, labels, &self.read());
    }
}

impl<M: Metric> Metric for Family<M> {
    fn write(&self, writer: &mut MetricsWriter, name: &'static str, help: &str, labels: Labels<'_>) {
        for (values, metric) in &*self.by_values.lock().unwrap_or_else(PoisonError::into_inner) {
            let own = self.labels.iter().copied().zip(values.iter().map(String::as_str));
            metric.write(
                writer,
                name,
                help,
                &labels.iter().copied().chain(own).collect::<Vec<_>>(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_counted_in_first_matching_bucket() {
        let histogram = Histogram::doubling(Duration::from_millis(1), 3);
        for ms in [0, 1, 2, 3, 4, 5, 60] {
            histogram.note(Duration::from_millis(ms));
        }
        let read = histogram.read();
        assert_eq!(read.buckets, [(0.001, 2), (0.002, 1), (0.004, 2)]);
        assert_eq!((read.beyond, read.count()), (2, 7));
        assert!((read.sum - 0.075).abs() < 1e-9, "{}", read.sum);
    }

    /// Dashboards made for etcd compute quantiles from these bounds.
    #[test]
    fn bucket_bounds_match_etcd() {
        let bounds = |histogram: Histogram| {
            let buckets = histogram.read().buckets;
            (buckets.len(), buckets[0].0, buckets[buckets.len() - 1].0)
        };
        assert_eq!(bounds(Histogram::of_disk()), (14, 0.001, 8.192));
        assert_eq!(bounds(Histogram::of_network()), (16, 0.0001, 3.2768));
        assert_eq!(bounds(Histogram::of_requests()), (20, 0.0001, 52.4288));
        assert_eq!(Histogram::of_requests().read().buckets[14].0, 1.6384);
    }

    #[test]
    fn family_has_one_metric_per_label_combination() {
        let family = Family::new(&["code", "method"], Counter::default);
        family.with(&["OK", "Put"]).inc();
        family.with(&["OK", "Put"]).inc();
        family.with(&["OK", "Get"]);
        let mut writer = MetricsWriter::default();
        family.write(&mut writer, "calls_total", "Calls.", &[]);
        let expected = "# HELP calls_total Calls.\n# TYPE calls_total counter\n\
            calls_total{code=\"OK\",method=\"Get\"} 0\ncalls_total{code=\"OK\",method=\"Put\"} 2\n";
        assert_eq!(writer.into_text(), expected);
    }
}
