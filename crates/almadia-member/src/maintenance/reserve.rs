//! Reserves disk space for high-priority writes, and reports the largest key prefixes.

use crate::gate::{DiskSpace, ResourcePressure};

use almadia_store::View;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between reports of the largest prefixes.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A sample of the volume's usage.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskReading {
    pub(super) level: DiskSpace,
    pub(super) free_bytes: u64,
    /// The free space that WAL files and the next checkpoint need, without the reserve.
    pub(super) headroom_bytes: u64,
    /// Below this much free space, low-priority writes are rejected.
    pub(super) low_priority_bytes: u64,
    pub(super) spare_bytes: u64,
    /// Bytes written to the WAL since the start.
    pub(super) written_bytes: u64,
}

/// Decides how long high-priority overwrites may continue on a nearly full volume.
#[derive(Debug, Default)]
pub(super) struct DiskReserve {
    /// The WAL byte counter at the time when free space fell below half of the headroom.
    short_since_bytes: Option<u64>,
}

impl DiskReserve {
    /// Returns the disk margin. The reserve is exhausted once half of the headroom is used and another half of a WAL
    /// file is written. That allowance needs no free space, as WAL files are preallocated, and keeps heartbeats working
    /// while a checkpoint briefly uses the headroom. The remainder is kept for deletions and compactions.
    pub(super) fn margin(&mut self, disk: DiskReading) -> ResourcePressure {
        let is_short = disk.level != DiskSpace::Sufficient && disk.free_bytes < disk.headroom_bytes / 2;
        self.short_since_bytes = is_short.then(|| self.short_since_bytes.unwrap_or(disk.written_bytes));
        match self.short_since_bytes {
            Some(since) if disk.written_bytes.saturating_sub(since) > disk.spare_bytes / 2 => {
                ResourcePressure::Spent
            }
            _ if disk.free_bytes < disk.low_priority_bytes => ResourcePressure::Narrow,
            _ => ResourcePressure::Wide,
        }
    }
}

/// Logs the largest key prefixes while a limit is near or reached.
#[derive(Debug, Default)]
pub(super) struct PrefixUsageLog {
    /// When the last report was made, and whether puts were rejected then.
    last: Option<(Instant, bool)>,
}

impl PrefixUsageLog {
    pub(super) fn report(&mut self, view: &View, rejects_puts: bool) {
        let is_recent =
            |(at, rejected): (Instant, bool)| at.elapsed() < REPORT_INTERVAL && rejected >= rejects_puts;
        if self.last.is_some_and(is_recent) || view.sizes().keys == 0 {
            return;
        }
        self.last = Some((Instant::now(), rejects_puts));
        let consumers = view.space_consumers();
        tracing::warn!(
            largest_prefix = %consumers.largest,
            fastest_growing_prefix = %consumers.fastest_growing,
            "the store is running out of disk space, memory or storage quota. Run `almadia du` and `almadia top` to find the cause"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_survives_brief_shortage_but_not_sustained_writes() {
        let mut reserve = DiskReserve::default();
        let mut margin = |free_bytes, written_bytes| {
            reserve.margin(DiskReading {
                level: if free_bytes < 120 {
                    DiskSpace::Low
                } else {
                    DiskSpace::Sufficient
                },
                free_bytes,
                headroom_bytes: 100,
                low_priority_bytes: 160,
                spare_bytes: 20,
                written_bytes,
            })
        };
        assert_eq!(
            [margin(160, 0), margin(159, 0)],
            [ResourcePressure::Wide, ResourcePressure::Narrow]
        );
        assert_eq!(
            [margin(50, 500), margin(0, 1000), margin(0, 1010)],
            [ResourcePressure::Narrow; 3]
        );
        assert_eq!(
            [margin(49, 1011), margin(50, 1011)],
            [ResourcePressure::Spent, ResourcePressure::Narrow]
        );
    }
}
