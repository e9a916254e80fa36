//! Decides how much of the applied log is kept for members that lag.

use almadia_command::LogIndex;

/// Entries that every member keeps before its applied index.
const KEPT_ENTRIES: u64 = 10_000;

/// The same in bytes, so that large entries do not keep gigabytes of log.
const KEPT_BYTES: u64 = 32 * 1024 * 1024;

/// For a member that lags further, the leader keeps a log of up to these fractions of a snapshot's size and of the free
/// space. A large store takes longer to restart than the usual log lasts, so every restart would end in a snapshot.
const SNAPSHOT_SHARE: u64 = 2;
const FREE_SPACE_SHARE: u64 = 8;

/// The inputs of that decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogRetention {
    pub(super) applied: LogIndex,
    pub(super) average_entry_bytes: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) free_bytes: u64,
}

impl LogRetention {
    /// The last entry that may be purged. `replicated` has each member's last entry on a leader, and is empty elsewhere.
    /// It has 0 for a member that has not responded to this leader yet, such as the previous leader while it restarts.
    pub(super) fn purgeable(&self, replicated: impl Iterator<Item = LogIndex>) -> LogIndex {
        let entries_in = |bytes: u64| bytes / self.average_entry_bytes.max(1);
        let keeping = |entries: u64| LogIndex(self.applied.0.saturating_sub(entries));
        let usual = keeping(KEPT_ENTRIES.min(entries_in(KEPT_BYTES)));
        let bytes_max = (self.snapshot_bytes / SNAPSHOT_SHARE).min(self.free_bytes / FREE_SPACE_SHARE);
        if bytes_max <= KEPT_BYTES {
            return usual;
        }
        let earliest = keeping(entries_in(bytes_max));
        let needed = replicated.map(|last| if last.0 == 0 { earliest } else { last });
        needed.filter(|last| *last >= earliest).fold(usual, LogIndex::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPLIED: u64 = 10_000_000;
    const LARGE: LogRetention = LogRetention {
        applied: LogIndex(APPLIED),
        average_entry_bytes: 1000,
        snapshot_bytes: 4_000_000_000,
        free_bytes: 100_000_000_000,
    };

    fn kept(retention: LogRetention, lags: &[u64]) -> u64 {
        APPLIED
            - retention
                .purgeable(lags.iter().map(|lag| LogIndex(APPLIED - lag)))
                .0
    }

    #[test]
    fn large_entries_keep_fewer_of_them() {
        for (average_entry_bytes, expected) in [(0, KEPT_ENTRIES), (300, KEPT_ENTRIES), (1 << 20, 32)] {
            assert_eq!(
                kept(
                    LogRetention {
                        average_entry_bytes,
                        ..LARGE
                    },
                    &[0]
                ),
                expected
            );
        }
    }

    #[test]
    fn the_log_is_kept_for_a_member_until_a_snapshot_is_cheaper() {
        assert_eq!(kept(LARGE, &[0, 500_000]), 500_000);
        assert_eq!(kept(LARGE, &[2_000_001, 500_000]), 500_000);
        assert_eq!(kept(LARGE, &[0, APPLIED]), 2_000_000, "its position is unknown");
    }

    #[test]
    fn a_small_store_or_volume_keeps_only_the_usual_log() {
        let (snapshot_bytes, free_bytes) = (60_000_000, 200_000_000);
        for small in [
            LogRetention {
                snapshot_bytes,
                ..LARGE
            },
            LogRetention { free_bytes, ..LARGE },
        ] {
            assert_eq!(kept(small, &[20_000, APPLIED]), KEPT_ENTRIES);
        }
    }
}
