//! Sums samples by prefix, key and client, and selects the busiest of each.

use super::{RequestKind, Sample};
use crate::proto::almadia_v1 as pb;
use almadia_proto::message;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum depth of reported prefixes.
const DEPTH_MAX: usize = 6;

/// Writes, written bytes, reads, read bytes, watch events and rejected requests.
type UsageTotals = [f64; 6];

#[derive(Default)]
struct UsageTable(BTreeMap<Bytes, UsageTotals>);

/// Returns the `limit` busiest prefixes, keys and clients by each metric.
pub(crate) fn report(samples: &[(Sample, f64)], limit: usize) -> pb::TopResponse {
    let [mut total, mut prefixes, mut keys, mut clients] = <[UsageTable; 4]>::default();
    for (sample, scale) in samples {
        let sums = sums_of(sample).map(|amount| amount as f64 * scale);
        total.add(Bytes::new(), sums);
        keys.add(sample.key.clone(), sums);
        prefix_lens(&sample.key).for_each(|len| prefixes.add(sample.key.slice(..len), sums));
        client_names(sample)
            .into_iter()
            .for_each(|name| clients.add(name.into(), sums));
    }
    message!(pb::TopResponse {
        total: Some(total.busiest(1).pop().unwrap_or_default()),
        prefixes: prefixes.busiest(limit),
        keys: keys.busiest(limit),
        clients: clients.busiest(limit),
    })
}

fn sums_of(Sample { measures, .. }: &Sample) -> [u64; 6] {
    let (count, bytes, rejected) = (measures.count, measures.bytes, u64::from(measures.is_rejected));
    match measures.kind {
        RequestKind::Write => [count, bytes, 0, 0, 0, rejected],
        RequestKind::Read => [0, 0, count, bytes, 0, rejected],
        RequestKind::WatchEvents => [0, 0, 0, bytes, count, 0],
    }
}

/// Returns the lengths of a key's slash-terminated prefixes, or else of its leading name, such as `job-` in `job-17`.
fn prefix_lens(key: &[u8]) -> impl Iterator<Item = usize> {
    let slashes = (1..key.len()).filter(|at| key[*at] == b'/').map(|at| at + 1);
    let is_flat = slashes.clone().next().is_none();
    let name = (1..key.len()).find(|at| key[*at].is_ascii_digit() || b":-_.".contains(&key[at - 1]));
    slashes.take(DEPTH_MAX).chain(name.filter(|_| is_flat))
}

/// Returns the labels `user@host` and `user@host:port`. Only the first reveals load spread over many connections.
fn client_names(Sample { user, address, .. }: &Sample) -> Vec<String> {
    let at = if user.is_empty() { "" } else { "@" };
    let Some(address) = address else {
        return vec![format!("{user}{at}local")];
    };
    let connection = format!("{user}{at}{address}");
    let host = connection.rsplit_once(':').map_or("", |(host, _)| host);
    vec![host.to_owned(), connection]
}

impl UsageTable {
    fn add(&mut self, name: Bytes, more: UsageTotals) {
        let sums = self.0.entry(name).or_default();
        sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
    }

    /// Returns the rows that rank in the top `limit` by any metric, sorted by name.
    fn busiest(&self, limit: usize) -> Vec<pb::Activity> {
        let (mut rows, mut chosen) = (Vec::from_iter(&self.0), BTreeSet::new());
        for measure in 0..UsageTotals::default().len() {
            rows.sort_by(|(_, one), (_, other)| other[measure].total_cmp(&one[measure]));
            let active = rows.iter().take(limit).filter(|(_, sums)| sums[measure] > 0.0);
            chosen.extend(active.map(|(name, _)| *name));
        }
        let activity = |name: &Bytes| {
            let [writes, written_bytes, reads, read_bytes, watch_events, rejected] =
                self.0[name].map(|sum| sum.round() as u64);
            message!(pb::Activity {
                name: name.clone(),
                writes,
                written_bytes,
                reads,
                read_bytes,
                watch_events,
                rejected,
            })
        };
        chosen.into_iter().map(activity).collect()
    }
}
