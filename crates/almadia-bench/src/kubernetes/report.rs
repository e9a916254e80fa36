//! Formats per-interval statistics and the summary as text or JSON Lines.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use almadia_client::error::{CommandError, EXIT_FAILED};
use almadia_client::global::Output;
use almadia_client::output::{Report, StdoutState, print_on, size};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::check::{Violations, WatchCheck};
use super::driver::BACKLOG_MAX;
use super::measurements::{Measurements, PeriodStatistics};
use super::setup::ListResult;
use super::{KubernetesArguments, schedule};
use crate::report::{markdown, number};

const TIMELINE_HEADER: [&str; 9] = [
    "seconds",
    "writes/s",
    "p50 ms",
    "p99 ms",
    "max ms",
    "lag p99 ms",
    "gap ms",
    "backlog ms",
    "errors",
];
const QUANTILES: [(&str, f64); 4] = [
    ("p50_ms", 0.5),
    ("p99_ms", 0.99),
    ("p99_9_ms", 0.999),
    ("max_ms", 1.0),
];

/// Prints the initial list results and the header of the per-interval table.
pub fn print_start(
    output: Output,
    arguments: &KubernetesArguments,
    listing: &ListResult,
) -> Result<StdoutState, CommandError> {
    let rate = schedule::writes_per_second(arguments.nodes);
    let text = format!(
        "Each API server listed {} objects ({}) within {:.1?}. Sending {rate} guarded writes/s.\n\n{}\n",
        listing.objects_count,
        size(listing.bytes.cast_signed()),
        listing.elapsed,
        columns(TIMELINE_HEADER)
    );
    let json = json!({
        "type": "start",
        "unix_seconds": SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
        "nodes": arguments.nodes,
        "writes_per_second": rate,
        "objects": listing.objects_count,
        "bytes": listing.bytes,
        "list_seconds": listing.elapsed.as_secs_f64(),
    });
    print_on(output, &text, &json)
}

/// Prints the statistics of one interval. `backlog` is how long the next unsent request is overdue.
pub fn print_interval(
    output: Output,
    period: &PeriodStatistics,
    backlog: Duration,
    check: &WatchCheck,
) -> Result<StdoutState, CommandError> {
    let writes = period.write_latencies_us();
    let mut text = columns([
        format!("{:.1}", period.end.as_secs_f64()),
        format!("{:.0}", period.writes_per_second()),
        quantile_text(&writes, 0.5),
        quantile_text(&writes, 0.99),
        quantile_text(&writes, 1.0),
        quantile_text(&period.watch_lags_us, 0.99),
        period.gap_max.as_millis().to_string(),
        backlog.as_millis().to_string(),
        period.errors.values().sum::<u64>().to_string(),
    ]);
    for (name, count) in [
        ("compactions", period.compactions_count),
        ("failed", period.failed_count),
        ("overloaded, dropped", period.dropped_count),
        ("watch violations so far", check.violations().count),
    ] {
        if count > 0 {
            text += &format!("  {name}: {count}");
        }
    }
    let mut json = period_json("interval", period, check.violations());
    json["backlog_ms"] = json!(backlog.as_secs_f64() * 1e3);
    json["watch_backlog_revisions"] = json!(check.backlog_max());
    print_on(output, &(text + "\n"), &json)
}

/// The summary of the whole run, with its exit code.
pub fn summary(measurements: &Measurements, violations: &Violations) -> Report {
    let total = &measurements.total;
    let mut lines = vec![
        String::new(),
        latency_table(total),
        format!(
            "Acknowledged writes: {} ({:.0}/s). Longest gap: {} ms. Conflicts: {}. Failed requests: {}.",
            total.writes_count,
            total.writes_per_second(),
            total.gap_max.as_millis(),
            total.conflicts_count,
            total.failed_count
        ),
    ];
    lines.extend(
        total
            .errors
            .iter()
            .map(|(reason, count)| format!("Retried: {count} × {reason}")),
    );
    if total.dropped_count > 0 {
        lines.push(format!(
            "The cluster did not keep up: {} requests were dropped, because they could not be sent within {BACKLOG_MAX:?}.",
            total.dropped_count
        ));
    }
    lines.push(match violations.count {
        0 => format!(
            "Watch check passed: {} events, none missed, duplicated or reordered.",
            total.events_count
        ),
        count => format!("Watch check FAILED with {count} violations:"),
    });
    lines.extend(violations.examples.iter().map(|example| format!("  {example}")));
    let mut report = Report::new(lines.join("\n") + "\n", period_json("summary", total, violations));
    if violations.count > 0 || total.writes_count == 0 {
        report.exit_code = EXIT_FAILED;
    }
    report
}

fn columns(cells: [impl std::fmt::Display; TIMELINE_HEADER.len()]) -> String {
    cells.map(|cell| format!("{cell:>10}")).join(" ")
}

fn latency_table(period: &PeriodStatistics) -> String {
    let writes = period.write_latencies_us();
    let requests = period
        .latencies_us
        .iter()
        .map(|(kind, latencies)| (kind.name(), latencies));
    let row = |(name, latencies): (&str, &Histogram<u64>)| {
        let mut row = vec![name.replace('_', " "), latencies.len().to_string()];
        row.extend(QUANTILES.map(|(_, quantile)| quantile_text(latencies, quantile)));
        row
    };
    let all = requests.chain([
        ("all guarded writes", &writes),
        ("watch lag", &period.watch_lags_us),
    ]);
    let rows: Vec<_> = all.map(row).collect();
    markdown(
        &["request", "count", "p50 ms", "p99 ms", "p99.9 ms", "max ms"],
        &rows,
    )
}

fn period_json(kind: &str, period: &PeriodStatistics, violations: &Violations) -> Value {
    let requests = period
        .latencies_us
        .iter()
        .map(|(kind, latencies)| (kind.name(), latency_json(latencies)));
    json!({
        "type": kind,
        "start_seconds": period.start.as_secs_f64(),
        "end_seconds": period.end.as_secs_f64(),
        "requests": requests.collect::<Value>(),
        "writes": distribution_json(&period.write_latencies_us()),
        "watch_lag": distribution_json(&period.watch_lags_us),
        "acknowledged_writes": period.writes_count,
        "writes_per_second": period.writes_per_second(),
        "gap_max_ms": period.gap_max.as_secs_f64() * 1e3,
        "events": period.events_count,
        "compactions": period.compactions_count,
        "conflicts": period.conflicts_count,
        "failed": period.failed_count,
        "dropped": period.dropped_count,
        "errors": period.errors,
        "violations": violations.count,
        "violation_examples": violations.examples,
    })
}

fn latency_json(latencies_us: &Histogram<u64>) -> Value {
    let mut json =
        Value::from_iter(QUANTILES.map(|(name, quantile)| (name, quantile_ms(latencies_us, quantile))));
    json["count"] = json!(latencies_us.len());
    json
}

/// Includes the histogram buckets, so that percentiles can be computed across several intervals.
fn distribution_json(latencies_us: &Histogram<u64>) -> Value {
    let mut buckets = BTreeMap::<u64, u64>::new();
    for recorded in latencies_us.iter_recorded() {
        let ms = recorded.value_iterated_to().div_ceil(1000).max(1);
        let two_digits = ms.next_multiple_of(10_u64.pow(ms.ilog10().saturating_sub(1)));
        *buckets.entry(two_digits).or_default() += recorded.count_at_value();
    }
    let mut json = latency_json(latencies_us);
    json["buckets_ms"] = json!(buckets);
    json
}

fn quantile_ms(latencies_us: &Histogram<u64>, quantile: f64) -> Option<f64> {
    (!latencies_us.is_empty()).then(|| latencies_us.value_at_quantile(quantile) as f64 / 1e3)
}

fn quantile_text(latencies_us: &Histogram<u64>, quantile: f64) -> String {
    quantile_ms(latencies_us, quantile).map_or("–".to_owned(), |ms| number(ms, false))
}

#[cfg(test)]
mod tests {
    use super::super::measurements::{CompletionStatus, RequestKind};
    use super::*;

    #[test]
    fn summary_fails_on_violation_or_without_writes() {
        let (mut measurements, mut violations) = (Measurements::new(), Violations::default());
        assert_eq!(summary(&measurements, &violations).exit_code, EXIT_FAILED);
        for now in [4_200, 123_000].map(Duration::from_micros) {
            measurements.record_request(
                RequestKind::PodCreate,
                CompletionStatus::Succeeded,
                Duration::ZERO,
                now,
            );
            measurements.end_interval(now);
        }
        let report = summary(&measurements, &violations);
        assert_eq!(report.exit_code, 0);
        assert_eq!(report.json["writes"]["buckets_ms"], json!({"5": 1, "130": 1}));
        violations.count = 1;
        assert_eq!(summary(&measurements, &violations).exit_code, EXIT_FAILED);
    }
}
