//! Writes metrics in the Prometheus text format, version 0.0.4.

use crate::{Counter, Gauge, HistogramSnapshot};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

/// A source of metrics. It is called at every scrape, so it must be cheap and must not block.
pub trait Source: Send + Sync {
    /// Writes the current metrics.
    fn write(&self, writer: &mut MetricsWriter);
}

/// Names and values of a metric's labels.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// Builds the response body of one scrape.
#[derive(Debug, Default)]
pub struct MetricsWriter(BTreeMap<&'static str, String>);

impl MetricsWriter {
    /// The HTTP content type of the Prometheus text format.
    pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

    /// Writes a gauge.
    pub fn gauge(&mut self, name: &'static str, help: &str, value: impl IntoNumber) {
        self.gauge_of(name, help, &[], value);
    }

    /// Writes a gauge with labels.
    pub fn gauge_of(&mut self, name: &'static str, help: &str, labels: Labels<'_>, value: impl IntoNumber) {
        write_sample(
            self.family(name, help, "gauge"),
            name,
            &rendered(labels),
            value.into_number(),
        );
    }

    /// Writes a counter.
    pub fn counter(&mut self, name: &'static str, help: &str, value: impl IntoNumber) {
        self.counter_of(name, help, &[], value);
    }

    /// Writes a counter with labels.
    pub fn counter_of(&mut self, name: &'static str, help: &str, labels: Labels<'_>, value: impl IntoNumber) {
        write_sample(
            self.family(name, help, "counter"),
            name,
            &rendered(labels),
            value.into_number(),
        );
    }

    /// Writes a histogram.
    pub fn durations(&mut self, name: &'static str, help: &str, counted: &HistogramSnapshot) {
        self.durations_of(name, help, &[], counted);
    }

    /// Writes a histogram with labels.
    pub fn durations_of(
        &mut self,
        name: &'static str,
        help: &str,
        labels: Labels<'_>,
        counted: &HistogramSnapshot,
    ) {
        let text = self.family(name, help, "histogram");
        let labels = rendered(labels);
        let comma = if labels.is_empty() { "" } else { "," };
        let (bucket, mut cumulated) = (format!("{name}_bucket"), 0);
        for (bound, count) in &counted.buckets {
            cumulated += count;
            write_sample(
                text,
                &bucket,
                &format!("{labels}{comma}le=\"{bound}\""),
                cumulated as f64,
            );
        }
        let count = counted.count() as f64;
        write_sample(text, &bucket, &format!("{labels}{comma}le=\"+Inf\""), count);
        write_sample(text, &format!("{name}_sum"), &labels, counted.sum);
        write_sample(text, &format!("{name}_count"), &labels, count);
    }

    fn family(&mut self, name: &'static str, help: &str, kind: &str) -> &mut String {
        self.0.entry(name).or_insert_with(|| {
            let help = help.replace('\\', r"\\").replace('\n', r"\n");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
        })
    }

    /// Returns the minimum value written for this counter or gauge.
    pub fn least(&self, name: &str) -> Option<f64> {
        let samples = self.0.get(name)?.lines().filter(|line| !line.starts_with('#'));
        samples
            .filter_map(|line| line.rsplit_once(' ')?.1.parse().ok())
            .reduce(f64::min)
    }

    /// Returns the text of all metrics, sorted by name.
    pub fn into_text(self) -> String {
        self.0.into_values().collect()
    }
}

fn write_sample(text: &mut String, name: &str, labels: &str, value: f64) {
    let written = match labels {
        "" => writeln!(text, "{name} {value}"),
        _ => writeln!(text, "{name}{{{labels}}} {value}"),
    };
    written.expect("a string takes everything");
}

/// Formats labels, without the enclosing braces.
fn rendered(labels: Labels<'_>) -> String {
    let mut text = String::new();
    for (name, value) in labels {
        let comma = if text.is_empty() { "" } else { "," };
        let value = value
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('\n', r"\n");
        write!(text, "{comma}{name}=\"{value}\"").expect("a string takes everything");
    }
    text
}

/// A metric value. Values above 2^53 are rounded, as they are in Prometheus.
pub trait IntoNumber {
    /// Converts the value to a float.
    fn into_number(self) -> f64;
}

macro_rules! into_number {
    ($($kind:ty: $value:ident => $number:expr;)*) => {$(
        impl IntoNumber for $kind {
            fn into_number(self) -> f64 {
                let $value = self;
                $number
            }
        }
    )*};
}

into_number! {
    f64: value => value;
    u32: value => value.into();
    u64: value => value as f64;
    i64: value => value as f64;
    usize: value => value as f64;
    bool: value => u8::from(value).into();
    &AtomicU64: value => value.load(Ordering::Relaxed) as f64;
    &Counter: value => value.get() as f64;
    &Gauge: value => value.get() as f64;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Histogram;
    use std::time::Duration;

    #[test]
    fn output_matches_prometheus_text_format() {
        let mut writer = MetricsWriter::default();
        writer.gauge("almadia_b", "B\\\n.", true);
        writer.counter_of("almadia_a_total", "A.", &[("To", "7"), ("as", "\\\"\n")], 3u64);
        writer.counter_of("almadia_a_total", "A.", &[("To", "8")], 4u64);
        let histogram = Histogram::doubling(Duration::from_millis(1), 2);
        histogram.note(Duration::from_millis(2));
        histogram.note(Duration::from_secs(1));
        writer.durations("almadia_c_seconds", "C.", &histogram.read());
        let expected = r#"# HELP almadia_a_total A.
# TYPE almadia_a_total counter
almadia_a_total{To="7",as="\\\"\n"} 3
almadia_a_total{To="8"} 4
# HELP almadia_b B\\\n.
# TYPE almadia_b gauge
almadia_b 1
# HELP almadia_c_seconds C.
# TYPE almadia_c_seconds histogram
almadia_c_seconds_bucket{le="0.001"} 0
almadia_c_seconds_bucket{le="0.002"} 1
almadia_c_seconds_bucket{le="+Inf"} 2
almadia_c_seconds_sum 1.002
almadia_c_seconds_count 2
"#;
        assert_eq!(writer.into_text(), expected);
    }
}
