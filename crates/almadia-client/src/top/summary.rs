//! Aggregates the activity of all members and formats the busiest rows.

use std::collections::BTreeMap;

use almadia_proto::almadia_v1::{Activity, TopResponse};
use bytes::Bytes;
use serde_json::{Value, json};

use super::TopOrder;
use crate::output::{Report, table};
use crate::usage_output::{bytes, name, named};

/// A prefix is omitted if a single, more specific row accounts for at least this fraction of its activity.
const DOMINANT_SHARE: f64 = 0.9;

const HEADER: [&str; 6] = [
    "WRITES/S",
    "WRITTEN/S",
    "READS/S",
    "READ/S",
    "EVENTS/S",
    "REJECTED/S",
];

/// The activity of the members that responded.
#[derive(Debug, Default)]
pub(super) struct ActivitySummary {
    members: Vec<String>,
    missing: Vec<String>,
    total: ActivityRates,
    prefixes: BTreeMap<Bytes, ActivityRates>,
    keys: BTreeMap<Bytes, ActivityRates>,
    clients: BTreeMap<Bytes, ActivityRates>,
}

/// Request, byte and event rates per second.
#[derive(Clone, Copy, Debug, Default)]
struct ActivityRates {
    writes: f64,
    written_bytes: f64,
    reads: f64,
    read_bytes: f64,
    watch_events: f64,
    rejected: f64,
}

impl ActivitySummary {
    /// Adds a member's response, or records the member as missing.
    pub(super) fn add(&mut self, member: &str, response: Option<&TopResponse>) {
        let Some(response) = response else {
            return self.missing.push(member.to_owned());
        };
        self.members.push(member.to_owned());
        let seconds = response.interval_ms.max(1) as f64 / 1000.0;
        self.total
            .add(&response.total.clone().unwrap_or_default(), seconds);
        for (sums, rows) in [
            (&mut self.prefixes, &response.prefixes),
            (&mut self.keys, &response.keys),
            (&mut self.clients, &response.clients),
        ] {
            for row in rows {
                sums.entry(row.name.clone()).or_default().add(row, seconds);
            }
        }
    }

    /// Renders the first `limit` rows of each table.
    pub(super) fn render(&self, order: TopOrder, limit: usize) -> Report {
        let mut text = format!("Members: {}", name(self.members.join(", ").as_bytes()));
        if !self.missing.is_empty() {
            text += &format!("; no response from {}", name(self.missing.join(", ").as_bytes()));
        }
        text.push('\n');
        let mut json = json!({
            "members": self.members,
            "missing_members": self.missing,
            "total": self.total.json(),
        });
        let is_longer: fn(&[u8]) -> bool = |_| true;
        for (list, field, sums, is_below) in [
            ("prefixes", "prefix", &self.prefixes, is_longer),
            ("keys", "key", &self.keys, |_| false),
            ("clients", "client", &self.clients, |rest| rest.starts_with(b":")),
        ] {
            let rows = busiest(sums, order, limit, is_below);
            json[list] = rows
                .iter()
                .map(|(key, rates)| named(field, key, rates.json()))
                .collect();
            let mut cells = Vec::from_iter(rows.iter().map(|(key, rates)| rates.cells(name(key))));
            cells.extend((list == "prefixes").then(|| self.total.cells("(total)".to_owned())));
            let label = field.to_uppercase();
            text += &format!("\n{}", table(&[&HEADER[..], &[label.as_str()]].concat(), &cells));
        }
        Report::new(text, json)
    }
}

/// Returns the busiest rows. `is_below` takes the suffix of a longer name and decides whether that row is a child.
fn busiest(
    sums: &BTreeMap<Bytes, ActivityRates>,
    order: TopOrder,
    limit: usize,
    is_below: fn(&[u8]) -> bool,
) -> Vec<(&Bytes, &ActivityRates)> {
    let is_dominated = |key: &Bytes, rates: &ActivityRates| {
        let following = sums.range(key.clone()..).skip(1);
        let mut longer = following.map_while(|(other, part)| Some((other.strip_prefix(&key[..])?, part)));
        longer.any(|(rest, part)| is_below(rest) && part.of(order) >= DOMINANT_SHARE * rates.of(order))
    };
    let mut rows = Vec::from_iter(sums);
    rows.retain(|(key, rates)| rates.of(order) > 0.0 && !is_dominated(key, rates));
    rows.sort_by(|(_, one), (_, other)| other.of(order).total_cmp(&one.of(order)));
    rows.truncate(limit);
    rows
}

impl ActivityRates {
    fn add(&mut self, activity: &Activity, seconds: f64) {
        self.writes += activity.writes as f64 / seconds;
        self.written_bytes += activity.written_bytes as f64 / seconds;
        self.reads += activity.reads as f64 / seconds;
        self.read_bytes += activity.read_bytes as f64 / seconds;
        self.watch_events += activity.watch_events as f64 / seconds;
        self.rejected += activity.rejected as f64 / seconds;
    }

    fn of(&self, order: TopOrder) -> f64 {
        match order {
            TopOrder::Load => {
                self.writes + self.reads + self.watch_events + (self.written_bytes + self.read_bytes) / 1024.0
            }
            TopOrder::Writes => self.writes,
            TopOrder::WrittenBytes => self.written_bytes,
            TopOrder::Reads => self.reads,
            TopOrder::ReadBytes => self.read_bytes,
            TopOrder::WatchEvents => self.watch_events,
            TopOrder::Rejected => self.rejected,
        }
    }

    fn cells(&self, label: String) -> Vec<String> {
        let count = |rate: f64| format!("{rate:.*}", usize::from(rate > 0.0 && rate < 10.0));
        let size = |rate: f64| bytes(rate.ceil() as u64);
        vec![
            count(self.writes),
            size(self.written_bytes),
            count(self.reads),
            size(self.read_bytes),
            count(self.watch_events),
            count(self.rejected),
            label,
        ]
    }

    fn json(&self) -> Value {
        let rounded = |rate: f64| (rate * 100.0).round() / 100.0;
        json!({
            "writes_per_second": rounded(self.writes),
            "written_bytes_per_second": rounded(self.written_bytes),
            "reads_per_second": rounded(self.reads),
            "read_bytes_per_second": rounded(self.read_bytes),
            "watch_events_per_second": rounded(self.watch_events),
            "rejected_per_second": rounded(self.rejected),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use almadia_proto::message;

    fn response(interval_ms: u64, rows: &[(&'static str, u64)]) -> TopResponse {
        let row = |&(name, writes): &(&'static str, u64)| {
            message!(Activity {
                name: name.into(),
                writes
            })
        };
        let rows = Vec::from_iter(rows.iter().map(row));
        message!(TopResponse {
            interval_ms,
            prefixes: rows.clone(),
            keys: rows,
        })
    }

    #[test]
    fn sums_members_and_lists_most_specific_prefix_first() {
        let mut summary = ActivitySummary::default();
        summary.add(
            "a",
            Some(&response(
                2000,
                &[("/r/", 200), ("/r/cm/", 200), ("/r/cm/x/", 200)],
            )),
        );
        summary.add("b", Some(&response(4000, &[("/r/", 20), ("/r/\x1b/", 20)])));
        summary.add("c", None);
        let report = summary.render(TopOrder::Load, 10);
        let rows = |list: &str, field: &str| {
            let row = |row: &Value| format!("{} {}", row[field].as_str().unwrap(), row["writes_per_second"]);
            Vec::from_iter(report.json[list].as_array().unwrap().iter().map(row))
        };
        assert_eq!(rows("prefixes", "prefix"), ["/r/cm/x/ 100.0", "/r/\x1b/ 5.0"]);
        assert_eq!(rows("keys", "key")[0], "/r/ 105.0");
        let text = String::from_utf8(report.text).unwrap();
        assert!(text.starts_with("Members: a, b; no response from c\n"), "{text}");
        assert!(text.contains(r"/r/\u{1b}/"), "{text}");
    }
}
