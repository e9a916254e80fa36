//! Writes and reports the backlog of changes that only a checkpoint can free.

use super::Consensus;
use crate::voters;
use almadia_command::MemberId;
use std::time::Duration;

impl Consensus {
    /// Writes a checkpoint so that records can be evicted, unless one has just failed. It does not shorten the log.
    pub async fn checkpoint_backlog(&self) {
        self.checkpoints.write_backlog().await;
    }

    /// Whether the last checkpoint has failed.
    pub fn has_checkpoint_failed(&self) -> bool {
        self.handle.liveness.checkpoints.retry_at().is_some()
    }

    /// The expected duration of a checkpoint.
    pub fn checkpoint_duration(&self) -> Duration {
        self.handle
            .liveness
            .checkpoints
            .last_duration()
            .max(self.keeper.busy_for())
    }

    /// Whether this member leads, and has a majority only with a voter that cannot checkpoint its half-full backlog.
    pub fn needs_backlogged_voter(&self) -> bool {
        voters::needs_backlogged_voter(&self.handle)
    }

    /// The members that cannot write checkpoints or their WAL. Only the leader knows about its peers.
    pub fn members_unable_to_write(&self) -> Vec<MemberId> {
        let term = self.handle.standing.borrow().term;
        let cannot_write = |id: &MemberId| match *id == self.handle.own {
            true => self.health().cannot_write,
            false => voters::health_of(&self.handle, id.0, term).is_some_and(|health| health.cannot_write),
        };
        self.members()
            .iter()
            .map(|member| member.id)
            .filter(cannot_write)
            .collect()
    }

    /// The size of the entries that are committed but not applied.
    pub fn unapplied_bytes(&self) -> u64 {
        self.handle.liveness.unapplied.bytes() as u64
    }

    /// The time for which the next entry has been waiting for a checkpoint.
    pub fn apply_wait(&self) -> Duration {
        self.handle.liveness.checkpoints.apply_wait().unwrap_or_default()
    }
}
