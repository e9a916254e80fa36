//! Coordinates purges of the log with the transfers that need its entries.
//!
//! After a transfer, the receiver needs the entries that follow the snapshot. openraft resumes from the checkpoint that
//! was the latest when the transfer began. If those entries were purged in the meantime, the leader would send another
//! snapshot, indefinitely on a busy cluster. The maintenance task therefore checks which entries transfers still need.
//!
//! A requested purge takes precedence. openraft postpones a purge while any stream needs the entries, so append streams
//! and snapshot transfers abort when they block a purge.

use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// How long the log is retained after a snapshot transfer, so that the receiver can catch up.
const CATCH_UP_TIME: Duration = Duration::from_secs(30);

/// Maximum time that a follower can delay a purge, so that a slightly lagging follower needs no snapshot.
pub const PURGE_DELAY_MAX: Duration = Duration::from_millis(250);

/// Tracks in-flight and recently completed snapshot transfers. Shared between clones.
#[derive(Clone, Debug, Default)]
pub struct PurgeGuards(Arc<Mutex<GuardTable>>);

#[derive(Debug, Default)]
struct GuardTable {
    next: u64,
    transfers: BTreeMap<u64, GuardedTransfer>,
    /// The requested purge index and the time since which a purge has been pending.
    requested: Option<(LogIndex, Instant)>,
    /// The duration and the end of the last completed transfer, if the log after it was purged in the meantime.
    wasted: Option<(Duration, Instant)>,
}

#[derive(Debug)]
struct GuardedTransfer {
    snapshot_index: LogIndex,
    /// Expiry time, set once the transfer has completed.
    until: Option<Instant>,
}

/// Retains the log for one transfer. Dropping the guard releases it, unless the snapshot was delivered.
#[derive(Debug)]
pub struct PurgeGuard {
    purge_guards: PurgeGuards,
    number: u64,
    started_at: Instant,
}

impl PurgeGuards {
    /// Keeps every entry after `snapshot_index` while the transfer is in flight.
    pub fn hold(&self, snapshot_index: LogIndex) -> PurgeGuard {
        let mut table = self.table();
        let number = table.next;
        table.next += 1;
        table.transfers.insert(
            number,
            GuardedTransfer {
                snapshot_index,
                until: None,
            },
        );
        PurgeGuard {
            purge_guards: self.clone(),
            number,
            started_at: Instant::now(),
        }
    }

    /// Returns the highest index that transfers allow to be purged, or `None` without a transfer.
    pub fn purgeable(&self) -> Option<LogIndex> {
        let (mut table, now) = (self.table(), Instant::now());
        table
            .transfers
            .retain(|_, transfer| transfer.until.is_none_or(|until| now < until));
        table
            .transfers
            .values()
            .map(|transfer| transfer.snapshot_index)
            .min()
    }

    /// Returns the expected duration of a transfer in flight that repeats one whose log was purged before it completed.
    /// The expectation expires, so that a receiver that hangs does not slow the cluster down indefinitely.
    pub fn repeated_transfer(&self) -> Option<Duration> {
        let table = self.table();
        let (duration, ended_at) = table.wasted?;
        let is_in_flight = table.transfers.values().any(|transfer| transfer.until.is_none());
        (is_in_flight && ended_at.elapsed() < 2 * duration + CATCH_UP_TIME).then_some(duration)
    }

    /// Records a request to purge up to `upto`. `purged` is the last index already purged.
    pub fn request_purge(&self, upto: LogIndex, purged: LogIndex) {
        let mut table = self.table();
        let waiting = table.requested.filter(|(earlier, _)| *earlier > purged);
        let (earlier, since) = waiting.unwrap_or((purged, Instant::now()));
        table.requested = Some((upto.max(earlier), since));
    }

    /// Returns whether an overdue purge covers entries needed by a follower whose log ends at `last`.
    pub fn is_overtaken(&self, last: LogIndex) -> bool {
        let requested = self
            .table()
            .requested
            .filter(|_| !Mutant::FollowerPinsLog.is_planted());
        requested.is_some_and(|(upto, since)| last < upto && since.elapsed() >= PURGE_DELAY_MAX)
    }

    /// Runs `work` for a follower whose log ends at `last`. Cancels it and returns `None` if it blocks a purge.
    pub async fn unless_overtaken<T>(&self, last: LogIndex, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(PURGE_DELAY_MAX, &mut work).await {
                Ok(output) => return Some(output),
                Err(_) if self.is_overtaken(last) => return None,
                Err(_) => {}
            }
        }
    }

    fn table(&self) -> MutexGuard<'_, GuardTable> {
        self.0.lock().expect("no panic while the guards are locked")
    }
}

impl PurgeGuard {
    /// Records that the snapshot has arrived, and keeps the entries after it for [`CATCH_UP_TIME`].
    pub fn keep_for_catch_up(self) {
        let (table, now) = (&mut *self.purge_guards.table(), Instant::now());
        if let Some(transfer) = table.transfers.get_mut(&self.number) {
            let is_wasted = table
                .requested
                .is_some_and(|(upto, _)| upto > transfer.snapshot_index);
            transfer.until = Some(now + CATCH_UP_TIME);
            table.wasted = is_wasted.then_some((now - self.started_at, now));
        }
    }
}

impl Drop for PurgeGuard {
    fn drop(&mut self) {
        let mut table = self.purge_guards.table();
        if table
            .transfers
            .get(&self.number)
            .is_some_and(|transfer| transfer.until.is_none())
        {
            table.transfers.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The oldest transfer sets the limit. A failed transfer releases the log at once, a successful one after a delay.
    #[tokio::test(start_paused = true)]
    async fn log_is_retained_for_snapshot_receivers() {
        let purge_guards = PurgeGuards::default();
        assert_eq!(purge_guards.purgeable(), None);
        let (first, second) = (purge_guards.hold(LogIndex(7)), purge_guards.hold(LogIndex(9)));
        assert_eq!(purge_guards.purgeable(), Some(LogIndex(7)));
        drop(first);
        assert_eq!(purge_guards.purgeable(), Some(LogIndex(9)));
        second.keep_for_catch_up();
        tokio::time::advance(CATCH_UP_TIME - Duration::from_millis(1)).await;
        assert_eq!(purge_guards.purgeable(), Some(LogIndex(9)));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(purge_guards.purgeable(), None);
    }
}
