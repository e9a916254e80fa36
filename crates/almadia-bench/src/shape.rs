//! Derives the workloads and their parameters from the command line.

use std::time::Instant;

use super::BenchCommand;
use super::disturbance::Disturbance;
use super::flags::WorkloadSelector;
use super::target::MemberSelection;
use super::watchers::WatchOptions;
use super::workload::kind::WorkloadKind;
use super::workload::values::ValueSource;
use super::workload::{KEY_PREFIX, KEY_PREFIX_END, STAMP_BYTES, WorkloadSpec, kube};
use almadia_client::error::CommandError;

/// A workload with its parameters, reported as one table row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BenchmarkCase {
    /// The workload type.
    pub kind: WorkloadKind,
    /// Size of written values.
    pub value_bytes: usize,
    /// Number of concurrent clients.
    pub clients: usize,
    /// Number of watchers, or 0 if the workload has none.
    pub watchers: usize,
}

impl BenchCommand {
    /// Returns every selected combination of workload and parameters.
    pub(crate) fn shapes(&self) -> Result<Vec<BenchmarkCase>, CommandError> {
        let mut shapes = Vec::new();
        for kind in self.kinds() {
            for value_bytes in self.value_sizes(kind) {
                for clients in self.client_counts(kind.clients_default()) {
                    let watchers = self.watcher_counts(kind);
                    shapes.extend(watchers.into_iter().map(|watchers| BenchmarkCase {
                        kind,
                        value_bytes,
                        clients,
                        watchers,
                    }));
                }
            }
        }
        let own_keys = |shape: &BenchmarkCase| (shape.clients * kube::OBJECTS_EACH) as u64;
        let has_too_few =
            |shape: &&BenchmarkCase| shape.kind == WorkloadKind::Kube && own_keys(shape) > self.keys;
        match shapes.iter().find(has_too_few) {
            Some(shape) => Err(CommandError::usage(format!(
                "the kube workload with {} clients requires --keys {} or more, because each client writes {} \
                 keys of its own",
                shape.clients,
                own_keys(shape),
                kube::OBJECTS_EACH
            ))),
            None => Ok(shapes),
        }
    }

    /// Returns the selected disturbances.
    pub(crate) fn disturbances(&self) -> Vec<Disturbance> {
        let named = self.words.iter().filter_map(|word| match word {
            WorkloadSelector::Disturbance(disturbance) => Some(*disturbance),
            WorkloadSelector::Loads(_) => None,
        });
        named.collect()
    }

    /// Returns the client counts from the command line, or the defaults.
    pub(crate) fn client_counts(&self, default: &[usize]) -> Vec<usize> {
        match &self.clients[..] {
            [] => default.to_vec(),
            given => given.iter().map(|clients| *clients as usize).collect(),
        }
    }

    /// Returns the number of connections for `clients` clients.
    pub(crate) fn connections_of(&self, clients: usize) -> usize {
        connections(self.connections, clients)
    }

    /// Returns the number of connections. With `--target any`, the default is rounded up to balance the members.
    pub(crate) fn even_connections_of(&self, clients: usize, members_count: usize) -> usize {
        let count = self.connections_of(clients);
        match (self.target, self.connections) {
            (MemberSelection::Any, None) => count.next_multiple_of(members_count).min(clients),
            _ => count,
        }
    }

    /// Returns the number of connections for `watchers` watchers.
    pub(crate) fn watch_connections_of(&self, watchers: usize) -> usize {
        connections(self.single.watch_connections, watchers)
    }

    /// Returns the calls per second, or `None` for closed-loop load.
    pub(crate) fn rate_of(&self, shape: BenchmarkCase) -> Option<f64> {
        self.rate.or(shape.kind.rate_default(shape.watchers))
    }

    /// Builds the workload specification.
    pub(crate) fn spec(&self, kind: WorkloadKind, value_bytes: usize) -> WorkloadSpec {
        let values = match self.single.compressible {
            true => ValueSource::compressible(value_bytes),
            false => ValueSource::Random,
        };
        WorkloadSpec {
            kind,
            keys: self.keys,
            value_bytes,
            values,
            stamps_from: Instant::now(),
        }
    }

    /// Returns the options for the watchers that run alongside the workload.
    pub(crate) fn watching(&self, shape: BenchmarkCase) -> WatchOptions {
        let is_kube = shape.kind == WorkloadKind::Kube;
        WatchOptions {
            watchers: shape.watchers,
            per_stream: usize::from(self.single.watches_per_stream),
            ranges: match is_kube {
                true => kube::WATCHED.to_vec(),
                false => vec![(KEY_PREFIX, KEY_PREFIX_END)],
            },
            start_revision: 0,
            as_kubernetes: is_kube,
        }
    }

    /// Returns the name shown in tables.
    pub(crate) fn name_of(&self, shape: BenchmarkCase) -> String {
        let name = shape.kind.name();
        match (shape.kind, self.rate_of(shape)) {
            (WorkloadKind::Watch, Some(rate)) => format!(
                "{name}, {}, {rate:.0} puts/s of {} B",
                counted(shape.watchers),
                shape.value_bytes
            ),
            (kind, _) if kind.writes() => format!("{name} {} B", shape.value_bytes),
            _ => name.to_owned(),
        }
    }

    fn kinds(&self) -> Vec<WorkloadKind> {
        if self.words.is_empty() {
            return vec![WorkloadKind::Put];
        }
        let mut kinds: Vec<WorkloadKind> = Vec::new();
        for word in &self.words {
            let WorkloadSelector::Loads(named) = word else {
                continue;
            };
            for kind in named {
                if !kinds.contains(kind) {
                    kinds.push(*kind);
                }
            }
        }
        kinds
    }

    /// Returns the value sizes to test, which are only relevant to write workloads.
    fn value_sizes(&self, kind: WorkloadKind) -> Vec<usize> {
        let all = self.value_bytes.iter().map(|bytes| *bytes as usize);
        // A value tells the watchers when its put was due.
        let min = if kind.is_watched() { STAMP_BYTES } else { 0 };
        all.map(|bytes| bytes.max(min))
            .take(if kind.writes() { usize::MAX } else { 1 })
            .collect()
    }

    fn watcher_counts(&self, kind: WorkloadKind) -> Vec<usize> {
        match &self.single.watchers[..] {
            given if kind.is_watched() && !given.is_empty() => {
                given.iter().map(|watchers| *watchers as usize).collect()
            }
            _ => kind.watchers_default().to_vec(),
        }
    }
}

/// Formats a watcher count for display.
pub fn counted(watchers: usize) -> String {
    match watchers {
        1 => "1 watcher".to_owned(),
        many => format!("{many} watchers"),
    }
}

fn connections(given: Option<u16>, clients: usize) -> usize {
    let default = match clients {
        0..=1 => 1,
        2..=64 => 4,
        65..=256 => 8,
        _ => 16,
    };
    given.map_or(default, usize::from).min(clients)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    fn arguments(words: &[&str]) -> BenchCommand {
        let command = BenchCommand::augment_args(clap::Command::new("bench"));
        let words = ["bench"].iter().chain(words);
        let matches = command.try_get_matches_from(words).expect("a valid command line");
        BenchCommand::from_arg_matches(&matches).expect("a valid command line")
    }

    fn names(words: &[&str]) -> Vec<String> {
        let arguments = arguments(words);
        let shapes = arguments.shapes().expect("possible");
        shapes.iter().map(|shape| arguments.name_of(*shape)).collect()
    }

    #[test]
    fn each_workload_has_its_own_defaults() {
        assert_eq!(arguments(&[]).shapes().expect("possible").len(), 4);
        assert_eq!(
            names(&["watch", "--watchers", "1,2000", "--value-bytes", "1"]),
            [
                "watch, 1 watcher, 200 puts/s of 8 B",
                "watch, 2000 watchers, 25 puts/s of 8 B"
            ]
        );
        assert_eq!(
            names(&["get", "keepalive", "get", "--value-bytes", "1,2"]).len(),
            2
        );
        let kube = arguments(&["kube", "compaction", "--rate", "5"]);
        let shapes = kube.shapes().expect("possible");
        assert_eq!((shapes.len(), shapes[0].watchers), (1, 6));
        assert_eq!(kube.disturbances(), [Disturbance::Compaction]);
        assert_eq!(kube.watching(shapes[0]).ranges.len(), 2);
        assert_eq!(arguments(&["slow-watcher"]).shapes().expect("possible"), []);
    }

    #[test]
    fn all_members_get_the_same_number_of_connections() {
        let counts = |words| [1, 64, 1024].map(|clients| arguments(words).even_connections_of(clients, 3));
        assert_eq!(counts(&[]), [1, 4, 16]);
        assert_eq!(counts(&["--target=any"]), [1, 6, 18]);
        assert_eq!(counts(&["--target=any", "--connections=4"]), [1, 4, 4]);
    }

    #[test]
    fn kube_requires_enough_keys_for_each_client() {
        assert!(arguments(&["kube", "--keys", "1023"]).shapes().is_err());
        assert!(arguments(&["kube", "--keys", "1024"]).shapes().is_ok());
    }
}
