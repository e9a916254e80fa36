//! Divides the memory budget among everything that grows with the data or the load.

use super::PagingBudget;
use crate::view::View;

const MIB: u64 = 1 << 20;

/// Minimum budget for sizing buffers, which must fit a few maximum-size messages. Below it, only the store shrinks.
const BUFFERS_BUDGET_BYTES_MIN: u64 = 256 * MIB;

/// Entries on their way to the WAL may take 1/N of the budget within these bounds. The lower one fits two large requests.
const LOG_BUFFER_SHARE: u64 = 8;
const LOG_BUFFER_BYTES: (u64, u64) = (4 * MIB, 16 * MIB);

/// A consumer of the memory budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemoryConsumer {
    /// The index, resident values and the read cache.
    Store,
    /// Partially received requests.
    PartialRequests,
    /// Writes queued for proposal.
    QueuedWrites,
    /// Large responses that clients have not read.
    LargeResponses,
    /// Small responses that clients have not read.
    SmallResponses,
    /// The text of JSON responses.
    JsonResponses,
    /// Events queued for watch streams.
    WatchInboxes,
    /// Events buffered between the frames of a large watch response.
    WatchSlices,
    /// Watch response frames not yet written to their connections.
    WatchFrames,
}

/// Each share with its name, its percentage of the budget, and the size beyond which more memory does not help.
const SHARES: [(MemoryConsumer, &str, u64, u64); 9] = [
    (MemoryConsumer::Store, "store", 60, u64::MAX),
    (MemoryConsumer::PartialRequests, "partial_requests", 7, u64::MAX),
    (MemoryConsumer::QueuedWrites, "queued_writes", 12, 512 * MIB),
    (MemoryConsumer::LargeResponses, "large_responses", 7, u64::MAX),
    (MemoryConsumer::SmallResponses, "small_responses", 3, u64::MAX),
    (MemoryConsumer::JsonResponses, "json_responses", 4, u64::MAX),
    (MemoryConsumer::WatchInboxes, "watch_inboxes", 2, 128 * MIB),
    (MemoryConsumer::WatchSlices, "watch_slices", 3, 256 * MIB),
    (MemoryConsumer::WatchFrames, "watch_frames", 2, 256 * MIB),
];

const _: () = {
    let (mut index, mut percent) = (0, 0);
    while index < SHARES.len() {
        assert!(SHARES[index].0 as usize == index);
        percent += SHARES[index].2;
        index += 1;
    }
    assert!(percent == 100);
};

/// The division of a memory budget among its consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryPlan {
    budget_bytes: u64,
}

impl MemoryPlan {
    /// Creates the plan for the given budget.
    pub const fn new(budget_bytes: u64) -> Self {
        Self { budget_bytes }
    }

    /// The plan for the current budget. Without paging, the budget is unlimited.
    pub fn of(paging: Option<&PagingBudget>) -> Self {
        Self::new(paging.map_or(u64::MAX, PagingBudget::budget_bytes))
    }

    /// The whole budget; `u64::MAX` if it is unlimited.
    pub fn budget_bytes(self) -> u64 {
        self.budget_bytes
    }

    /// The limit of one share.
    pub fn bytes(self, share: MemoryConsumer) -> u64 {
        let (_, _, percent, bytes_max) = SHARES[share as usize];
        let budget_bytes = match share {
            MemoryConsumer::Store => self.budget_bytes,
            _ => self.budget_bytes.max(BUFFERS_BUDGET_BYTES_MIN),
        };
        (budget_bytes / 100 * percent).min(bytes_max)
    }

    /// The limit on proposed entries, and on unsynced ones. These are mostly the same bytes as the queued writes.
    pub fn log_buffer_bytes(self) -> u64 {
        (self.budget_bytes / LOG_BUFFER_SHARE).clamp(LOG_BUFFER_BYTES.0, LOG_BUFFER_BYTES.1)
    }

    /// The name and the limit of each share.
    pub fn shares(self) -> impl Iterator<Item = (&'static str, u64)> {
        SHARES
            .into_iter()
            .map(move |(share, name, ..)| (name, self.bytes(share)))
    }
}

impl View {
    /// Returns the memory plan for the current budget.
    pub fn memory_plan(&self) -> MemoryPlan {
        MemoryPlan::of(self.paging().map(AsRef::as_ref))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_into_budget() {
        for budget_bytes in [256 * MIB, 1_000_000_007, 64 << 30, u64::MAX] {
            let sum: u64 = MemoryPlan::new(budget_bytes)
                .shares()
                .map(|(_, bytes)| bytes)
                .sum();
            assert!(
                (budget_bytes / 5 * 4..=budget_bytes).contains(&sum),
                "{sum} of {budget_bytes}"
            );
        }
    }
}
