//! Purges the log as far as the checkpoints, lagging members and the free space allow.

use super::Maintenance;
use super::retention::{LogRetention, LogUsage};
use almadia_command::LogIndex;
use almadia_consensus::ConsensusStopped;
use almadia_disk::internal::{VolumePlan, or_unlimited};
use almadia_store::disk::DiskStore;

impl Maintenance {
    /// Purges the log. `previous` is the second most recent regular checkpoint. Eviction checkpoints are more frequent
    /// and are ignored, so that they do not shorten the log available to lagging followers.
    pub(super) async fn purge(
        &self,
        previous: LogIndex,
        retention: &mut LogRetention,
        log_is_short: bool,
    ) -> Result<(), ConsensusStopped> {
        let progress = self.consensus.progress();
        retention.sample(progress.purged, progress.last, self.wal.counters().bytes);
        let purgeable = self.keeper.run(move |keeper: &mut DiskStore| {
            // A log that cannot grow gets no further checkpoint, which would release the previous one.
            if log_is_short && let Err(error) = keeper.release_previous() {
                tracing::debug!(%error, "failed to release the previous checkpoint");
            }
            keeper.purgeable()
        });
        let Ok((index, _)) = purgeable.await else {
            return Ok(());
        };
        let (usage, replicated) = (self.log_usage(progress.applied), self.consensus.replicated());
        let usual = previous.min(retention.purgeable(usage, replicated.iter().map(|(_, last)| *last)));
        // A late follower then gets a snapshot; that is better than a log that cannot continue.
        let unneeded = if self.wal.waits_for_room() {
            usual.max(retention.purgeable_when_full(
                LogUsage {
                    transferred: None,
                    ..usage
                },
                &replicated,
                0,
            ))
        } else if self.disk_plan().is_low() {
            usual.max(retention.purgeable_when_full(usage, &replicated, self.wal.next_spare_bytes()))
        } else {
            usual
        };
        let repeated = self.consensus.repeated_transfer();
        let rate = repeated.and_then(|duration| retention.transfer_rate(usage, duration));
        let previous_rate = self
            .gate
            .update(|state| std::mem::replace(&mut state.log_bytes_per_second, rate));
        if let (None, Some(bytes_per_second)) = (previous_rate, rate) {
            tracing::warn!(
                bytes_per_second,
                "limiting writes until a member has installed its snapshot, because the log would outgrow its volume. \
                 Enlarge the volume of the WAL"
            );
        }
        retention.note_replicated(replicated);
        let upto = index.min(unneeded);
        assert!(
            upto <= index && upto <= progress.applied,
            "only entries that are applied and in both kept checkpoints are purged"
        );
        if upto > progress.purged {
            self.consensus.purge(upto).await?;
        }
        Ok(())
    }

    fn log_usage(&self, applied: LogIndex) -> LogUsage {
        LogUsage {
            applied,
            snapshot_bytes: self.sizes.disk_bytes.get(),
            volume: VolumePlan::new(or_unlimited(self.disk.wal_space()), 0),
            own_log_bytes: self.disk.separate_wal_space().map(|_| self.wal.disk_bytes()),
            transferred: self.consensus.purgeable(),
        }
    }
}
