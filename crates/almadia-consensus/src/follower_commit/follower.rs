//! Commits what a follower has acknowledged and its leader has announced on one append connection.
//!
//! openraft has no call for this, so it gets the empty append that the leader would send later. It accepts the commit
//! index of such an append even from a former leader, so the entry must really be committed.

use crate::metrics::RaftMetrics;
use crate::raft::{RaftLogId, RaftVote, TypeConfig};
use crate::state_machine::Raft;
use crate::wire::append::SyncNotice;
use almadia_command::planted::Mutant;
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use tokio::sync::watch;

/// Follows the frames of one connection. Cheap to clone; its task ends with the last clone.
#[derive(Clone)]
pub(crate) struct FollowerCommit(watch::Sender<StreamPositions>);

#[derive(Debug, Default)]
struct StreamPositions {
    notice: Option<SyncNotice>,
    /// The last entry that this member has synced for the sender.
    acknowledged: Option<RaftLogId>,
    /// The highest commit index that the sender has sent.
    committed: Option<RaftLogId>,
}

impl StreamPositions {
    /// Returns the leader's vote, and an entry that is committed although the leader has not said so.
    fn committable(&self) -> Option<(RaftVote, RaftLogId)> {
        let SyncNotice { vote, synced } = self.notice?;
        let entry = match Mutant::FollowerCountsUnsynced.is_planted() {
            true => synced,
            false => synced.min(self.acknowledged?),
        };
        (entry.leader_id.term == vote.leader_id.term && Some(entry) > self.committed).then_some((vote, entry))
    }

    fn on_batch(&mut self, batch: &AppendEntriesRequest<TypeConfig>) {
        // An acknowledgement for a later leader does not commit an entry of this term.
        self.notice.take_if(|notice| notice.vote != batch.vote);
        self.committed = self.committed.max(batch.leader_commit);
    }
}

impl FollowerCommit {
    pub(crate) fn start(raft: Raft, metrics: Arc<RaftMetrics>) -> Self {
        let (tx, rx) = watch::channel(StreamPositions::default());
        tokio::spawn(commit_when_due(raft, metrics, rx));
        Self(tx)
    }

    pub(crate) fn on_batch(&self, batch: &AppendEntriesRequest<TypeConfig>) {
        self.0.send_if_modified(|positions| {
            positions.on_batch(batch);
            false
        });
    }

    pub(crate) fn on_notice(&self, notice: SyncNotice) {
        self.update(|positions| positions.notice = Some(notice));
    }

    pub(crate) fn on_acknowledged(&self, last: Option<RaftLogId>) {
        self.update(|positions| positions.acknowledged = last);
    }

    fn update(&self, change: impl FnOnce(&mut StreamPositions)) {
        self.0.send_if_modified(|positions| {
            let before = positions.committable();
            change(positions);
            positions.committable().is_some_and(|due| Some(due) != before)
        });
    }
}

async fn commit_when_due(
    raft: Raft,
    metrics: Arc<RaftMetrics>,
    mut positions: watch::Receiver<StreamPositions>,
) -> Option<()> {
    loop {
        positions.changed().await.ok()?;
        let Some((vote, entry)) = positions.borrow_and_update().committable() else {
            continue;
        };
        metrics.follower_commits.inc();
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: Some(entry),
            entries: Vec::new(),
            leader_commit: Some(entry),
        };
        // A rejection only means that the term is over.
        let _ = raft.append_entries(request).await.ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{from_position, to_position};
    use almadia_command::{LogIndex, Term};

    fn at((index, term): (u64, u64)) -> Option<RaftLogId> {
        from_position(LogIndex(index), Term(term))
    }

    /// Returns what is committed after a notice of entry 7 in term 3, a batch, and an acknowledgement.
    fn committed(batch_term: u64, leader_commit: u64, acknowledged: (u64, u64)) -> Option<u64> {
        let mut positions = StreamPositions {
            notice: Some(SyncNotice {
                vote: RaftVote::new_committed(3, 1),
                synced: at((7, 3)).unwrap(),
            }),
            ..StreamPositions::default()
        };
        positions.on_batch(&AppendEntriesRequest {
            vote: RaftVote::new_committed(batch_term, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: at((leader_commit, 3)),
        });
        positions.acknowledged = at(acknowledged);
        let (_, entry) = positions.committable()?;
        Some(to_position(Some(&entry)).0.0)
    }

    #[test]
    fn commits_only_what_both_have_synced_in_the_term_of_the_notice() {
        assert_eq!(committed(3, 0, (6, 3)), Some(6));
        assert_eq!(committed(3, 0, (9, 3)), Some(7));
        assert_eq!(committed(3, 0, (0, 0)), None);
        assert_eq!(committed(3, 0, (4, 2)), None, "an entry of an earlier term");
        assert_eq!(committed(5, 0, (7, 3)), None, "synced only for a later leader");
        assert_eq!(committed(3, 7, (9, 3)), None, "the leader was first");
    }
}
