//! Looks up samples in the Prometheus text format.

use std::collections::BTreeMap;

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

/// Replaces the prefixes of quotas with numbers, so that the samples of one quota still match each other.
pub fn hide_prefixes(members: &mut [MemberFacts]) {
    let mut numbers = BTreeMap::new();
    for line in members.iter_mut().flat_map(|member| &mut member.metrics) {
        if let Some((name, rest)) = line.split_once("{prefix=") {
            let ((prefix, value), next) = (rest.rsplit_once("} ").unwrap_or_default(), numbers.len() + 1);
            let number = numbers.entry(prefix.to_owned()).or_insert(next);
            *line = format!("{name}{{prefix=\"(hidden {number})\"}} {value}");
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct MetricSample<'a> {
    /// The labels with their braces, or nothing.
    pub(super) labels: &'a str,
    pub(super) value: f64,
}

impl<'a> MetricSample<'a> {
    /// Returns the value of the last label, still escaped. That is the only label of most metrics.
    pub(super) fn label(&self) -> &'a str {
        let label = self
            .labels
            .strip_suffix("\"}")
            .and_then(|labels| labels.rsplit_once("=\""));
        label.map_or("", |(_, value)| value)
    }

    /// Returns the value of a label that cannot contain a comma or a quote.
    pub(super) fn label_of(&self, name: &str) -> &'a str {
        let mut labels = self.labels.split(['{', ',', '}']);
        let value = labels.find_map(|label| label.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().trim_matches('"')
    }
}

/// Returns the samples of a metric. The name may include all labels of one sample.
pub(super) fn samples<'a>(facts: &'a MemberFacts, name: &str) -> impl Iterator<Item = MetricSample<'a>> {
    facts.metrics.iter().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let value = value.parse().ok()?;
        (labels.is_empty() || labels.starts_with('{')).then_some(MetricSample { labels, value })
    })
}

pub(super) fn value(facts: &MemberFacts, name: &str) -> Option<f64> {
    samples(facts, name).next().map(|sample| sample.value)
}

pub(super) fn is_set(facts: &MemberFacts, name: &str) -> bool {
    value(facts, name).is_some_and(|value| value > 0.0)
}

/// Returns the labels of the samples that are above 0.
pub(super) fn active_labels<'a>(facts: &'a MemberFacts, name: &str) -> impl Iterator<Item = &'a str> {
    samples(facts, name)
        .filter(|sample| sample.value > 0.0)
        .map(|sample| sample.label())
}

pub(super) fn by_peer(facts: &MemberFacts, name: &str) -> BTreeMap<u64, f64> {
    samples(facts, name)
        .filter_map(|sample| Some((u64::from_str_radix(sample.label(), 16).ok()?, sample.value)))
        .collect()
}
