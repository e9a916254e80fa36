//! Defines the workload types and their defaults.

/// A kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum WorkloadKind {
    /// Write random keys.
    Put,
    /// Read random keys with linearizable reads.
    Get,
    /// Read random keys with serializable reads.
    SerializableGet,
    /// Read ranges of 500 keys.
    Range,
    /// Update keys with compare-and-swap transactions.
    Txn,
    /// List a prefix in pages of 500 keys, as Kubernetes does.
    List,
    /// Count all keys under a prefix.
    Count,
    /// 50% txn, 40% get and 10% list.
    Mix,
    /// Simulate kube-apiserver: reads, paged lists, guarded writes and watches.
    Kube,
    /// Renew leases, with one stream per client.
    Keepalive,
    /// Deliver the events of a fixed rate of puts to watchers; one operation is one delivered event.
    Watch,
}

impl WorkloadKind {
    /// All workload types.
    pub const ALL: [WorkloadKind; 11] = [
        Self::Put,
        Self::Get,
        Self::SerializableGet,
        Self::Range,
        Self::Txn,
        Self::List,
        Self::Count,
        Self::Mix,
        Self::Kube,
        Self::Keepalive,
        Self::Watch,
    ];

    /// Returns the name shown in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::SerializableGet => "serializable get",
            Self::Range => "range of 500",
            Self::Txn => "compare-and-swap txn",
            Self::List => "list, limit 500",
            Self::Count => "count_only",
            Self::Mix => "mix",
            Self::Kube => "kube",
            Self::Keepalive => "lease keepalive",
            Self::Watch => "watch",
        }
    }

    /// Returns the default client counts.
    pub fn clients_default(self) -> &'static [usize] {
        match self {
            Self::Put => &[1, 64, 256, 1024],
            Self::Range | Self::List => &[16],
            Self::Count => &[4],
            _ => &[64],
        }
    }

    /// Returns the default watcher counts, where 0 means no watchers.
    pub fn watchers_default(self) -> &'static [usize] {
        match self {
            Self::Watch => &[1, 100, 1000],
            // Three apiservers, each with a watch on objects and one on events.
            Self::Kube => &[6],
            _ => &[0],
        }
    }

    /// Returns the default rate in operations per second, or `None` for closed-loop load.
    pub fn rate_default(self, watchers: usize) -> Option<f64> {
        // At most 50,000 events per second, which one core can send; fewer than 20 puts per second would be too few for a p99.
        (self == Self::Watch).then(|| (50_000.0 / watchers as f64).clamp(20.0, 200.0))
    }

    /// Whether watchers receive the writes.
    pub fn is_watched(self) -> bool {
        self.watchers_default() != [0]
    }

    /// Returns true if the workload writes values, so that its name includes their size.
    pub fn writes(self) -> bool {
        matches!(self, Self::Put | Self::Txn | Self::Mix | Self::Kube | Self::Watch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_put_rate_decreases_with_watcher_count() {
        let rates = [1, 100, 1_000, 10_000].map(|watchers| WorkloadKind::Watch.rate_default(watchers));
        assert_eq!(rates, [Some(200.0), Some(200.0), Some(50.0), Some(20.0)]);
        assert_eq!(WorkloadKind::Put.rate_default(0), None);
    }
}
