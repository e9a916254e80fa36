//! Provides a read-only view of the store at one revision.

use crate::alarm::AlarmTable;
use crate::auth::AuthTable;
use crate::bounds::KeyBounds;
use crate::changes::ChangeLists;
use crate::cluster::ClusterTable;
use crate::compaction::{self, SweptRevisions};
use crate::disk::{DiskFootprint, RetainedHistory};
use crate::downgrade::Downgrade;
use crate::hash::{CompactionHashState, HistoryHash};
use crate::import::ImportTable;
use crate::index::{Index, RangeTombstone};
use crate::journal::Journal;
use crate::lease::LeaseTable;
use crate::outcome::{RangeResult, Refusal, TxnResult};
use crate::paging::{EvictedRecords, PinnedRecords};
use crate::quota::QuotaTable;
use crate::read;
use crate::record::{Position, Record, end_of};
use crate::retention::RetentionTable;
use crate::sequence::RecordSequence;
use crate::table;
use crate::txn;
use crate::view_age::ViewGeneration;
use almadia_command::{LeaseId, LogIndex, Range, Revision, Term, Txn};
use bytes::Bytes;
use imbl::OrdMap;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// An immutable view of the store at the time of publication. A long-lived view keeps in memory all data that the store
/// has dropped since.
#[derive(Clone)]
pub struct View {
    pub(crate) applied: (LogIndex, Term),
    pub(crate) membership: Bytes,
    pub(crate) revision: Revision,
    /// The compacted revision, or 0 if there is none. Never above `revision`.
    pub(crate) compacted: Revision,
    pub(crate) index: Index,
    /// The revision log: the records that are neither compacted nor evicted, and those that a checkpoint or a live watcher still needs.
    pub(crate) revlog: RecordSequence,
    /// The range tombstones of the revision log, by the position of their first record.
    pub(crate) range_tombstones: OrdMap<Position, Arc<RangeTombstone>>,
    /// A command that changes more keys uses range tombstones; `None` if they are disabled.
    pub(crate) itemized_keys_max: Option<u64>,
    /// Memory used by the records in the revision log.
    pub(crate) revlog_bytes: u64,
    /// The revision log has every record after this revision. The others are compacted, or in the segments of `paged`.
    pub(crate) released: Revision,
    pub(crate) swept: SweptRevisions,
    /// Encoded size of the versions dropped from the index since loading, and the newest dropped version.
    pub(crate) dropped_bytes: u64,
    pub(crate) last_dropped: Position,
    /// Access to evicted records, or `None` if eviction is disabled.
    pub(crate) paged: Option<EvictedRecords>,
    pub(crate) pinned: PinnedRecords,
    /// Shared by the store and all its views.
    pub(crate) change_lists: Arc<ChangeLists>,
    pub(crate) sizes: Sizes,
    pub(crate) footprint: DiskFootprint,
    pub(crate) leases: LeaseTable,
    pub(crate) auth: AuthTable,
    pub(crate) alarms: AlarmTable,
    pub(crate) downgrade: Downgrade,
    pub(crate) import: ImportTable,
    pub(crate) quotas: QuotaTable,
    pub(crate) retention: Arc<RetentionTable>,
    /// This member's retained history, which outlasts snapshots; `None` outside a member.
    pub(crate) retained: Option<Arc<RetainedHistory>>,
    pub(crate) cluster: ClusterTable,
    pub(crate) journal: Journal,
    /// The hash of all changes except the pending range tombstones.
    pub(crate) hash: HistoryHash,
    /// The state captured at the last locally applied compaction.
    pub(crate) sealed: Option<Arc<CompactionHashState>>,
    /// Shared by the store and all its views. See [`View::note_checkpointed`].
    pub(crate) checkpointed: Arc<AtomicI64>,
    /// Watches have received everything up to this revision; see [`crate::watch`].
    pub(crate) watched: Arc<AtomicI64>,
    pub(crate) generation: ViewGeneration,
}

/// The amount of data in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Number of live keys.
    pub keys: u64,
    /// Number of versions and tombstones that compaction has not dropped.
    pub revisions: u64,
    /// Encoded size of the current versions of all live keys.
    pub live_bytes: u64,
    /// Encoded bytes of all versions and tombstones.
    pub bytes: u64,
}

impl View {
    /// An empty view, at revision 1.
    pub(crate) fn empty() -> Self {
        Self {
            applied: (LogIndex(0), Term(0)),
            membership: Bytes::new(),
            revision: Revision(1),
            compacted: Revision(0),
            index: Index::default(),
            revlog: RecordSequence::default(),
            range_tombstones: OrdMap::new(),
            itemized_keys_max: None,
            released: Revision(0),
            revlog_bytes: 0,
            swept: SweptRevisions::default(),
            dropped_bytes: 0,
            last_dropped: Position::default(),
            paged: None,
            pinned: PinnedRecords::default(),
            change_lists: Arc::default(),
            sizes: Sizes::default(),
            footprint: DiskFootprint::default(),
            leases: LeaseTable::default(),
            auth: AuthTable::default(),
            alarms: AlarmTable::default(),
            downgrade: Downgrade::default(),
            import: ImportTable::default(),
            quotas: QuotaTable::default(),
            retention: Arc::default(),
            retained: None,
            cluster: ClusterTable::default(),
            journal: Journal::default(),
            hash: HistoryHash::default(),
            sealed: None,
            checkpointed: Arc::new(AtomicI64::new(i64::MAX)),
            watched: Arc::new(AtomicI64::new(i64::MAX)),
            generation: ViewGeneration::default(),
        }
    }

    /// The revision of the last change; 1 for an empty store.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The compacted revision: reads below it are rejected. 0 before the first compaction.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Returns the last log entry included in this view.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// The membership of the cluster, as opaque bytes of the consensus layer.
    pub fn membership(&self) -> &Bytes {
        &self.membership
    }

    /// Returns the lease table.
    pub fn leases(&self) -> &LeaseTable {
        &self.leases
    }

    /// Returns the users, roles and permissions.
    pub fn auth(&self) -> &AuthTable {
        &self.auth
    }

    /// The raised alarms.
    pub fn alarms(&self) -> &AlarmTable {
        &self.alarms
    }

    /// Returns the downgrade state.
    pub fn downgrade(&self) -> &Downgrade {
        &self.downgrade
    }

    /// Returns the hash of all changes up to `revision`. The cost is proportional to the number of later changes.
    ///
    /// # Errors
    /// Fails if a read at `revision` would fail.
    pub fn hash_at(&self, revision: Revision) -> Result<HistoryHash, Refusal> {
        if revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        let mut hash = self.complete_hash();
        self.scanning(revision, || {
            self.changes_after(revision)
                .try_for_each(|record| record.map(|record| hash.take_away(&record)))
        })?;
        Ok(hash)
    }

    fn complete_hash(&self) -> HistoryHash {
        let pending = self.index.pending().iter();
        let hashes = pending.map(|pending| self.blocking(|| pending.tombstone.hash()));
        hashes.fold(self.hash, HistoryHash::plus)
    }

    /// Returns the state captured at the last compaction for corruption checks, or `None` if none ran since loading.
    pub fn sealed(&self) -> Option<&Arc<CompactionHashState>> {
        self.sealed.as_ref()
    }

    /// Encodes the metadata tables as manifest sections.
    pub fn sections(&self) -> BTreeMap<String, Bytes> {
        let mut sections = self.sections_without_journal();
        table::save(&self.journal, &mut sections);
        sections
    }

    /// Like [`View::sections`], but omits the journal, which is slow to encode. Intended for frequent comparisons.
    pub fn sections_without_journal(&self) -> BTreeMap<String, Bytes> {
        let mut sections = BTreeMap::new();
        table::save(&self.leases, &mut sections);
        table::save(&self.auth, &mut sections);
        table::save(&self.alarms, &mut sections);
        table::save(&self.downgrade, &mut sections);
        table::save(&self.import, &mut sections);
        table::save(&self.quotas, &mut sections);
        table::save(&*self.retention, &mut sections);
        table::save(&self.cluster, &mut sections);
        table::save(&self.complete_hash(), &mut sections);
        sections
    }

    /// Returns the size statistics, which are maintained incrementally.
    pub fn sizes(&self) -> Sizes {
        Sizes {
            keys: self.index.total().live,
            ..self.sizes
        }
    }

    /// Reads the keys of a range. A revision of 0 or below reads the current state.
    ///
    /// # Errors
    /// [`Refusal`] for an empty key, an unknown sort target, a revision that is compacted or in the future, and an evicted record that
    /// cannot be read.
    pub fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        read::check(range)?;
        let at = read::read_revision(self, range.revision)?;
        let mut answer = read::range(self, range, at)?;
        self.load_all(&mut answer.records)?;
        Ok(answer)
    }

    /// Reads a page of a longer range without counting keys, which at an old revision may cost more than the read.
    ///
    /// # Errors
    /// See [`View::range`].
    pub fn range_uncounted(&self, range: &Range) -> Result<RangeResult, Refusal> {
        read::check(range)?;
        let at = read::read_revision(self, range.revision)?;
        let mut answer = read::range_uncounted(self, range, at)?;
        self.load_all(&mut answer.records)?;
        Ok(answer)
    }

    /// Executes a read-only transaction.
    ///
    /// # Errors
    /// See [`View::range`], for the chosen branch; [`Refusal::NotReadOnly`] when that branch writes.
    pub fn read_txn(&self, txn: &Txn) -> Result<TxnResult, Refusal> {
        let mut answer = txn::read(self, txn)?;
        self.load_txn(&mut answer)?;
        Ok(answer)
    }

    /// Whether a read at this revision (0: the current one) may need evicted records.
    pub fn may_load(&self, revision: i64) -> bool {
        self.paged
            .as_ref()
            .is_some_and(|paged| paged.evicts_values || (1..self.released.0).contains(&revision))
    }

    /// Returns an upper bound of the memory that [`View::range`] needs for evicted records. Visits the same keys, but
    /// reads no files. May stop counting above `bytes_max`.
    pub fn evicted_bytes(&self, range: &Range, bytes_max: u64) -> u64 {
        if !self.may_load(range.revision) {
            return 0;
        }
        read::evicted_bytes(self, range, bytes_max).unwrap_or(0)
    }

    /// Counts the keys in a range without visiting them, including deleted keys that old revisions may still contain.
    pub fn keys_ever(&self, key: &[u8], range_end: &[u8]) -> u64 {
        self.index.span(KeyBounds::new(key, range_end)).inside.entries
    }

    /// The newest version of `key` or its stub, if the key exists.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<Cow<'_, Record>> {
        self.index.get(key)?.at(None)
    }

    /// Inserts a version and updates sizes and leases. Returns it with the previous version, if the key existed.
    pub(crate) fn insert(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<&Record>) -> Record,
    ) -> (Record, Option<Record>) {
        self.expand_within(KeyBounds::new(key, &[]));
        let done = self.index.upsert(key, make);
        let previous = done.previous.filter(|previous| !previous.is_tombstone());
        self.quotas.account(key, &done.change);
        self.account(&done.record, previous.as_ref());
        (done.record, previous)
    }

    /// Updates sizes and leases for a new version. `previous` is the live version that it replaces.
    pub(crate) fn account(&mut self, record: &Record, previous: Option<&Record>) {
        self.footprint.account(record, previous.is_some());
        self.sizes.revisions += 1;
        self.sizes.bytes += record.encoded_len();
        self.sizes.live_bytes -= previous.map_or(0, Record::encoded_len);
        let mut lease = LeaseId(0);
        if !record.is_tombstone() {
            self.sizes.live_bytes += record.encoded_len();
            lease = record.lease();
        }
        self.leases
            .move_key(record.key(), previous.map_or(LeaseId(0), Record::lease), lease);
    }

    /// Records that everything up to `revision` is checkpointed, so that compaction need not retain it. Compaction
    /// retains nothing until the first call, so the checkpoint writer must call this once before the first command is
    /// applied.
    pub fn note_checkpointed(&self, revision: Revision) {
        self.checkpointed.store(revision.0, Ordering::Relaxed);
        self.footprint.note_checkpointed(revision);
    }

    /// Whether a read at the compacted revision or later can still see `record`.
    ///
    /// A tombstone at or below the compacted revision is not live. A segment rewrite must still keep it while an older
    /// segment may contain a version of its key, or a restart would resurrect that version.
    pub fn is_live(&self, record: &Record) -> bool {
        let (main, sub) = record.position();
        if record.is_tombstone() && main <= self.compacted {
            return false;
        }
        let end = end_of(self.compacted).max((main, sub.saturating_add(1)));
        let seen = self
            .index
            .get(record.key())
            .and_then(|entry| entry.before(end).next());
        seen.is_some_and(|seen| seen.position() == record.position())
    }

    /// Returns true if enough records are awaiting eviction to require a checkpoint.
    pub fn needs_checkpoint(&self) -> bool {
        compaction::needs_checkpoint(self)
    }

    /// Returns true if [`crate::Store::compact_slice`] has work to do: a compaction or a deletion is pending, or
    /// a new checkpoint allows records to be released.
    pub fn has_leftovers(&self) -> bool {
        compaction::has_leftovers(self)
    }

    /// Whether compaction still has to drop versions at or below the compacted revision.
    pub fn compaction_pending(&self) -> bool {
        self.swept.compacted < self.compacted
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View")
            .field("applied", &self.applied)
            .field("revision", &self.revision)
            .field("compacted", &self.compacted)
            .field("sizes", &self.sizes())
            .finish_non_exhaustive()
    }
}
