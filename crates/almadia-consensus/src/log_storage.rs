//! Stores openraft's log in `almadia-wal`.
//!
//! Entries are readable in memory when `append` returns. The log's thread reports to openraft when they are synced. Votes,
//! truncations and purges go through the same queue in the same order.

use crate::entry::to_entry;
use crate::liveness::Liveness;
use crate::log_reader::LogReader;
use crate::metrics::RaftMetrics;
use crate::raft::{RaftEntry, RaftLogId, RaftVote, TypeConfig, from_position, from_vote};
use crate::raft::{to_index, to_position, to_vote};
use crate::saved_term::SavedTerm;
use crate::state_machine::NewestCheckpoint;
use almadia_command::LogIndex;
use almadia_command::planted::Mutant;
use almadia_wal::{Entry, LogId, Vote, Wal, WalError};
use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// openraft's log storage, backed by the WAL.
#[derive(Clone, Debug)]
pub struct LogStorage {
    wal: Wal,
    checkpoint: NewestCheckpoint,
    saved_term: SavedTerm,
    metrics: Arc<RaftMetrics>,
    liveness: Arc<Liveness>,
    reader: LogReader,
    /// The last entry whose sync has completed. It may have been truncated since.
    pub(crate) synced: watch::Sender<Option<RaftLogId>>,
    /// The last vote that openraft has saved. The WAL's may lack its committed flag.
    saved_vote: Arc<Mutex<Option<RaftVote>>>,
    /// The membership entries appended since the start and not yet applied. openraft needs them for its responses.
    unapplied_memberships: Arc<Mutex<Vec<RaftEntry>>>,
    /// Set while openraft loads its state after the [replay](crate::replay). It then gets no commit index, so that it
    /// applies nothing, and no commands, because it only searches the log for terms and memberships.
    pub(crate) is_loading: Arc<AtomicBool>,
}

impl LogStorage {
    /// Wraps a WAL for use by openraft.
    pub fn new(
        reader: LogReader,
        checkpoint: NewestCheckpoint,
        saved_term: SavedTerm,
        metrics: Arc<RaftMetrics>,
        liveness: Arc<Liveness>,
    ) -> Self {
        let wal = reader.wal.clone();
        if let Some(vote) = wal.vote() {
            saved_term.raise(vote.term);
        }
        Self {
            synced: watch::Sender::new(wal.last().and_then(|last| from_position(last.index, last.term))),
            saved_vote: Arc::new(Mutex::new(wal.vote().as_ref().map(from_vote))),
            wal,
            checkpoint,
            saved_term,
            metrics,
            liveness,
            reader,
            unapplied_memberships: Arc::default(),
            is_loading: Arc::default(),
        }
    }

    /// Returns whether the WAL already has this vote, ignoring its committed flag. Raft needs only the term and
    /// candidate on disk, which saves every member one sync per election.
    fn has_synced(&self, vote: Vote) -> bool {
        let saved = self.wal.vote();
        saved.is_some_and(|saved| (saved.term, saved.member) == (vote.term, vote.member))
    }

    fn bounds(&self, range: &impl RangeBounds<u64>) -> (LogIndex, LogIndex) {
        let from = match range.start_bound() {
            Bound::Included(start) => to_index(*start),
            Bound::Excluded(start) => to_index(*start).next(),
            Bound::Unbounded => LogIndex(1),
        };
        let to = match range.end_bound() {
            Bound::Included(end) => to_index(*end).next(),
            Bound::Excluded(end) => to_index(*end),
            Bound::Unbounded => self.wal.last().map_or(LogIndex(1), |last| last.index.next()),
        };
        (from, to)
    }

    fn saved_vote(&self) -> MutexGuard<'_, Option<RaftVote>> {
        self.saved_vote.lock().expect("no panic while the vote is locked")
    }

    fn memberships(&self) -> MutexGuard<'_, Vec<RaftEntry>> {
        self.unapplied_memberships
            .lock()
            .expect("no panic while the memberships are locked")
    }
}

fn without_command(mut entry: RaftEntry) -> RaftEntry {
    if matches!(entry.payload, EntryPayload::Normal(_)) {
        entry.payload = EntryPayload::Blank;
    }
    entry
}

fn log_id(log_id: &RaftLogId) -> LogId {
    let (index, term) = to_position(Some(log_id));
    LogId { index, term }
}

/// Submits a WAL operation and waits for its completion.
async fn synced(call: impl FnOnce(Box<dyn FnOnce(Result<(), WalError>) + Send>)) -> Result<(), io::Error> {
    let (done, wait) = oneshot::channel();
    call(Box::new(move |result| {
        // openraft may have stopped waiting.
        let _ = done.send(result);
    }));
    match wait.await {
        Ok(result) => result.map_err(io::Error::other),
        Err(_) => Err(io::Error::other("the WAL writer thread has exited")),
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let position = |id: Option<LogId>| id.and_then(|id| from_position(id.index, id.term));
        Ok(LogState {
            last_purged_log_id: position(self.wal.purged()),
            last_log_id: position(self.wal.last()),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        let (mut vote, liveness, started_at) = (to_vote(vote), &self.liveness, Instant::now());
        vote.committed |= Mutant::VoteSavedAsWon.is_planted();
        self.saved_term.raise(vote.term);
        if Mutant::VoteBeforeSync.is_planted() {
            self.wal.save_vote(vote, Box::new(|_| {}));
        } else if !self.has_synced(vote) {
            let saved = synced(|done| self.wal.save_vote(vote, done));
            liveness.syncs.blocking(saved).await?;
        }
        *self.saved_vote() = Some(from_vote(&vote));
        if vote.committed {
            liveness.pacing.leader_established();
        } else {
            liveness
                .pacing
                .voted(vote.term, started_at.elapsed(), liveness.round_trip());
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            let committed = log_id(&committed);
            self.metrics.committed.note(committed.index, Instant::now());
            self.liveness.unapplied.committed(committed.index);
            self.wal.save_committed(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftLogId>, io::Error> {
        if self.is_loading.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let committed = if Mutant::CommittedHintAhead.is_planted() {
            self.wal.last()
        } else {
            self.wal.committed()
        };
        Ok(committed.and_then(|id| from_position(id.index, id.term)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().inspect(|entry| {
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                self.memberships().push(entry.clone());
            }
        });
        let entries: Vec<_> = entries.map(|entry| to_entry(&entry)).collect();
        if Mutant::AppendBeforeSync.is_planted() {
            self.wal.append(entries, Box::new(|_| {}));
            callback.io_completed(Ok(()));
            return Ok(());
        }
        let last = entries.last().map(|entry| entry.index);
        let (metrics, liveness) = (self.metrics.clone(), self.liveness.clone());
        let size = |entry: &Entry| size_of::<Entry>() + entry.data.len();
        let bytes = entries.iter().map(size).sum();
        liveness.syncs.submitted(bytes);
        if let Some(last) = last {
            liveness.unapplied.appended(last, bytes);
            metrics.received.note(last, Instant::now());
        }
        let position = entries
            .last()
            .and_then(|entry| from_position(entry.index, entry.term));
        let (runtime, synced) = (Handle::current(), self.synced.clone());
        if Mutant::AnnouncedBeforeSync.is_planted() {
            let synced = synced.clone();
            tokio::spawn(async move { synced.send_replace(position) });
        }
        let done = move |result: Result<(), WalError>| {
            // The WAL's thread has no clock of its own in the simulator.
            let _clock = runtime.enter();
            liveness.syncs.completed();
            if let (Some(last), Ok(())) = (last, &result) {
                metrics.persisted.note(last, Instant::now());
                synced.send_replace(position);
            }
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.wal.append(entries, Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        let keep = to_position(last.as_ref()).0;
        self.liveness.unapplied.truncated(keep);
        let truncated = synced(|done| self.wal.truncate_after(keep, done));
        self.liveness.syncs.blocking(truncated).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        let (upto, checkpointed) = (log_id(&upto), self.checkpoint.index());
        assert!(
            upto.index <= checkpointed,
            "the log is purged up to {}, but the newest checkpoint ends at {checkpointed}",
            upto.index
        );
        self.wal.purge_to(upto);
        Ok(())
    }
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<RaftEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let ((from, to), mut entries) = (self.bounds(&range), Vec::new());
        loop {
            let next = LogIndex(from.0 + entries.len() as u64);
            let batch = self.reader.read_batch(next, to).await?;
            match self.is_loading.load(Ordering::Relaxed) {
                _ if batch.is_empty() => return Ok(entries),
                true => entries.extend(batch.into_iter().map(without_command)),
                false => entries.extend(batch),
            }
        }
    }

    /// Lists the entries to apply, without their commands and without disk I/O. openraft collects the whole range, which
    /// may not fit in memory after an outage, so the state machine reads the commands itself.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<RaftEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let ((from, to), wal) = (self.bounds(&range), &self.wal);
        let is_listed = |entry: &mut RaftEntry| to_index(entry.log_id.index) < to;
        let memberships: Vec<_> = self.memberships().extract_if(.., is_listed).collect();
        let term_at = move |index| wal.log_id_at(LogIndex(index)).map(|id| id.term);
        let only_term = term_at(from.0).filter(|first| Some(*first) == term_at(to.0 - 1));
        stream::iter((from.0..to.0).map(move |index| {
            let term = only_term.or_else(|| term_at(index));
            let log_id = term
                .and_then(|term| from_position(LogIndex(index), term))
                .ok_or_else(|| io::Error::other(format!("the log lacks the committed entry {index}")))?;
            let membership = memberships.iter().find(|entry| entry.log_id == log_id);
            let payload = membership.map_or(EntryPayload::Blank, |entry| entry.payload.clone());
            Ok(RaftEntry { log_id, payload })
        }))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftEntry>, io::Error> {
        // The log may be truncated meanwhile. openraft discards the entries then, because the leader has changed.
        self.reader.read_batch(to_index(start), to_index(end)).await
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        if Mutant::VoteForgotten.is_planted() {
            return Ok(None);
        }
        Ok(*self.saved_vote())
    }
}
