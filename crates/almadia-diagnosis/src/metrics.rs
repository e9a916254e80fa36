//! Looks up samples in the Prometheus text format.

use almadia_proto::almadia_v1::MemberFacts;

/// Splits a scrape into the lines of [`MemberFacts::metrics`]. Omits the zeros of gRPC methods, which are most of it.
pub fn metric_samples(text: &str) -> Vec<String> {
    let samples = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    samples
        .filter(|line| !(line.starts_with("grpc_") && line.ends_with(" 0")))
        .map(str::to_owned)
        .collect()
}

#[derive(Clone, Copy)]
pub(crate) struct MetricSample<'a> {
    /// The labels with their braces, or nothing.
    pub(crate) labels: &'a str,
    pub(crate) value: f64,
}

impl<'a> MetricSample<'a> {
    /// Returns the value of the last label, still escaped. That is the only label of most metrics.
    pub(crate) fn label(&self) -> &'a str {
        let label = self
            .labels
            .strip_suffix("\"}")
            .and_then(|labels| labels.rsplit_once("=\""));
        label.map_or("", |(_, value)| value)
    }

    /// Returns the value of a label that cannot contain a comma or a quote.
    pub(crate) fn label_of(&self, name: &str) -> &'a str {
        let mut labels = self.labels.split(['{', ',', '}']);
        let value = labels.find_map(|label| label.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().trim_matches('"')
    }
}

/// Returns the samples of a metric. The name may include all labels of one sample.
pub(crate) fn samples<'a>(facts: &'a MemberFacts, name: &str) -> impl Iterator<Item = MetricSample<'a>> {
    facts.metrics.iter().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let value = value.parse().ok()?;
        (labels.is_empty() || labels.starts_with('{')).then_some(MetricSample { labels, value })
    })
}
