//! Decides how much of the applied log is kept for members that lag.
//!
//! Retention is bounded regardless of how slow a follower is.

use almadia_command::{LogIndex, MemberId};
use almadia_disk::internal::VolumePlan;
use std::collections::VecDeque;
use std::time::Duration;

/// Number of applied entries that every member retains, capped in bytes at half a checkpoint interval.
const KEPT_ENTRIES: u64 = 10_000;

/// The log retained for a lagging member may reach 1/N of the snapshot size. A large store's restart outlasts the
/// default retention, so without this every restart would require a snapshot.
const SNAPSHOT_SHARE: u64 = 2;

/// Writes are not slowed down further for a transfer that takes longer than this.
const PACED_TRANSFER_MAX: Duration = Duration::from_secs(300);

/// Maximum number of log size samples per checkpoint interval.
const SAMPLES_PER_CHECKPOINT: u64 = 256;

/// The inputs of a retention decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogUsage {
    pub(super) applied: LogIndex,
    pub(super) snapshot_bytes: u64,
    pub(super) volume: VolumePlan,
    /// The size of the log's files, if they have a volume of their own.
    pub(super) own_log_bytes: Option<u64>,
    /// The highest index that active snapshot transfers allow to be purged, or `None` if there are none.
    pub(super) transferred: Option<LogIndex>,
}

/// Maps byte limits to log indexes by sampling. Entry sizes vary by a factor of 10,000, so an average is unusable.
#[derive(Debug)]
pub(super) struct LogRetention {
    checkpoint_bytes: u64,
    /// Samples of the last log index and the bytes written since startup, oldest first.
    samples: VecDeque<(LogIndex, u64)>,
    /// Each peer's match index at the previous decision.
    replicated: Vec<(MemberId, LogIndex)>,
}

impl LogRetention {
    pub(super) fn new(checkpoint_bytes: u64) -> Self {
        Self {
            checkpoint_bytes,
            samples: VecDeque::new(),
            replicated: Vec::new(),
        }
    }

    /// Records a sample for a log that spans the indexes `(purged, last]`.
    pub(super) fn sample(&mut self, purged: LogIndex, last: LogIndex, written_bytes: u64) {
        let step = self.checkpoint_bytes / SAMPLES_PER_CHECKPOINT;
        if self
            .samples
            .back()
            .is_none_or(|(_, bytes)| written_bytes > bytes + step)
        {
            self.samples.push_back((last, written_bytes));
        }
        while self.samples.get(1).is_some_and(|(index, _)| *index <= purged) {
            self.samples.pop_front();
        }
    }

    /// Returns the highest index that may be purged. `replicated` yields each member's match index, and is empty on
    /// followers. The index is 0 for a member that has not responded yet, such as a restarting former leader.
    pub(super) fn purgeable(&self, usage: LogUsage, replicated: impl Iterator<Item = LogIndex>) -> LogIndex {
        let share_bytes = usage.volume.lagging_log_bytes_max;
        let usual_bytes = (self.checkpoint_bytes / 2).min(share_bytes);
        let usual = LogIndex(usage.applied.0.saturating_sub(KEPT_ENTRIES)).max(self.keeping(usual_bytes));

        let lagging_bytes = (usage.snapshot_bytes / SNAPSHOT_SHARE).min(share_bytes);
        let earliest = if lagging_bytes > usual_bytes {
            self.keeping(lagging_bytes)
        } else {
            usual
        };
        let lagging = replicated
            .map(|last| if last.0 == 0 { earliest } else { last })
            .filter(|last| *last >= earliest);

        let (available_bytes, _) = usage.volume.transfer_log_bytes(usage.own_log_bytes);
        let transfer_bytes = self.transfer_bytes_max(usage).min(available_bytes);
        let transfer = usage
            .transferred
            .map(|last| last.max(self.keeping(transfer_bytes)));
        lagging
            .chain(transfer)
            .fold(usual.min(usage.applied), LogIndex::min)
    }

    /// Returns the bytes per second at which the log outlasts a transfer of twice `duration`. Returns `None` if the volume
    /// is not what limits the log, because the receiver is then slower than the clients and must not delay them.
    pub(super) fn transfer_rate(&self, usage: LogUsage, duration: Duration) -> Option<u64> {
        let (_, capacity_bytes) = usage.volume.transfer_log_bytes(usage.own_log_bytes);
        let seconds = duration.min(PACED_TRANSFER_MAX).as_secs() + 1;
        (capacity_bytes < self.transfer_bytes_max(usage)).then_some(capacity_bytes / (2 * seconds))
    }

    /// A follower that needs more log than this is receiving data more slowly than clients write it.
    fn transfer_bytes_max(&self, usage: LogUsage) -> u64 {
        usage.snapshot_bytes + 2 * self.checkpoint_bytes
    }

    /// Returns the highest index that may be purged while the volume is nearly full. Peers may be as full, with no
    /// space for a snapshot. The log is therefore kept for those that advance, and up to `bytes_max` for the others.
    pub(super) fn purgeable_when_full(
        &self,
        usage: LogUsage,
        replicated: &[(MemberId, LogIndex)],
        bytes_max: u64,
    ) -> LogIndex {
        let is_awaited = |peer: &&(MemberId, LogIndex)| {
            !self.replicated.contains(peer)
                || self.bytes_after(peer.1).is_some_and(|bytes| bytes <= bytes_max)
        };
        let awaited = replicated.iter().filter(is_awaited).map(|(_, last)| *last);
        awaited
            .chain(usage.transferred)
            .fold(usage.applied, LogIndex::min)
    }

    pub(super) fn note_replicated(&mut self, replicated: Vec<(MemberId, LogIndex)>) {
        self.replicated = replicated;
    }

    /// Returns an upper bound on the size of the log after `index`, or `None` if it precedes all samples.
    fn bytes_after(&self, index: LogIndex) -> Option<u64> {
        let (_, then) = self.samples.iter().rfind(|(last, _)| *last <= index)?;
        Some(self.samples.back()?.1 - then)
    }

    /// Returns the highest sampled index that is followed by at least `bytes` of log.
    fn keeping(&self, bytes: u64) -> LogIndex {
        let written = self.samples.back().map_or(0, |(_, written)| *written);
        let sample = self.samples.iter().rfind(|(_, then)| written - then >= bytes);
        sample.map_or(LogIndex(0), |(last, _)| *last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPLIED: u64 = 10_000_000;
    const MB: u64 = 1_000_000;

    fn with_free(free_bytes: u64) -> LogUsage {
        let total_bytes = u64::MAX;
        LogUsage {
            applied: LogIndex(APPLIED),
            snapshot_bytes: 4_000 * MB,
            volume: VolumePlan::new(
                almadia_disk::Space {
                    free_bytes,
                    total_bytes,
                },
                0,
            ),
            own_log_bytes: None,
            transferred: None,
        }
    }

    fn large() -> LogUsage {
        with_free(100_000 * MB)
    }

    /// Creates the retention state for a log of 1,000-byte entries.
    fn retention() -> LogRetention {
        let mut retention = LogRetention::new(64 * MB);
        for last in (0..=APPLIED).step_by(1000) {
            retention.sample(LogIndex(0), LogIndex(last), last * 1000);
        }
        retention
    }

    fn kept(usage: LogUsage, lags: &[u64]) -> u64 {
        let replicated = lags.iter().map(|lag| LogIndex(APPLIED - lag));
        APPLIED - retention().purgeable(usage, replicated).0
    }

    #[test]
    fn retention_uses_actual_entry_sizes() {
        assert_eq!(kept(large(), &[0]), KEPT_ENTRIES);
        let (mut retention, applied) = (retention(), LogIndex(APPLIED + 100));
        for count in 1..=100 {
            retention.sample(
                LogIndex(APPLIED),
                LogIndex(APPLIED + count),
                APPLIED * 1000 + count * MB,
            );
        }
        assert_eq!(retention.samples.len(), 101);
        assert_eq!(
            retention
                .purgeable(LogUsage { applied, ..large() }, std::iter::empty())
                .0,
            applied.0 - 32
        );
    }

    #[test]
    fn log_is_retained_for_lagging_member_until_snapshot_is_cheaper() {
        assert_eq!(kept(large(), &[0, 500_000]), 500_000);
        assert_eq!(kept(large(), &[2_000_001, 500_000]), 500_000);
        assert_eq!(kept(large(), &[0, APPLIED]), 2_000_000, "its position is unknown");
    }

    #[test]
    fn small_store_or_volume_uses_default_retention() {
        let (snapshot_bytes, free_bytes) = (60 * MB, 200 * MB);
        for small in [
            LogUsage {
                snapshot_bytes,
                ..large()
            },
            with_free(free_bytes),
        ] {
            assert_eq!(kept(small, &[20_000, APPLIED]), KEPT_ENTRIES);
        }
    }

    #[test]
    fn log_retention_is_bounded_during_snapshot_transfer() {
        let since = |lag| LogUsage {
            transferred: Some(LogIndex(APPLIED - lag)),
            ..large()
        };
        assert_eq!(kept(since(3_000_000), &[]), 3_000_000);
        assert_eq!(kept(since(9_000_000), &[]), 4_128_000);
        assert_eq!(
            kept(
                LogUsage {
                    volume: with_free(200 * MB).volume,
                    ..since(9_000_000)
                },
                &[]
            ),
            100_000
        );
    }
}
