//! Builds a store from the contents of a checkpoint or a snapshot.

use crate::compaction::{self, CompactionState};
use crate::index::SweepFlags;
use crate::paging::{EvictedRecords, Pager};
use crate::record::{Position, Record};
use crate::table::{self, MetadataTable, TableError};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{LogIndex, Revision, Term};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Eviction effort between budget checks.
const EVICTION_EFFORT: u64 = 1024;

/// The contents of a checkpoint or snapshot.
#[derive(Clone, Debug)]
pub struct RestoredState {
    /// The last log entry that `records` include.
    pub applied: (LogIndex, Term),
    /// The membership of the cluster, as opaque bytes.
    pub membership: Bytes,
    /// The revision of the last change.
    pub revision: Revision,
    /// The compacted revision, 0 for none.
    pub compacted: Revision,
    /// The metadata tables, by name.
    pub sections: BTreeMap<String, Bytes>,
    /// All required records in revision order. May also include compacted records.
    pub records: Vec<Record>,
}

/// An error from restoring a store from invalid contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A record is out of order.
    #[error("failed to load the store: it is corrupt (the record at revision {}.{} is out of order); replace the member or restore a backup", .0.0, .0.1)]
    OutOfOrder((Revision, u32)),
    /// A record's revision or the compacted revision exceeds the store's revision.
    #[error(
        "failed to load the store: it is corrupt (a record has revision {0}, but the store is at {1}); replace the member or restore a backup"
    )]
    Beyond(Revision, Revision),
    /// The revision or the compacted revision is below that of an empty store.
    #[error(
        "failed to load the store: it is corrupt (invalid revision {0} or compacted revision {1}); replace the member or restore a backup"
    )]
    NoState(Revision, Revision),
    /// A record is inconsistent with the previous record of the same key.
    #[error("failed to load the store: it is corrupt (the record at revision {}.{} is inconsistent with the history of its key); replace the member or restore a backup", .0.0, .0.1)]
    Unconnected((Revision, u32)),
    /// A metadata table cannot be decoded.
    #[error("failed to load the store: {0}")]
    Table(#[from] TableError),
}

/// Builds the state that `restored` describes.
pub(crate) fn restore(restored: RestoredState) -> Result<View, RestoreError> {
    let mut restorer = Restorer::new(&restored)?;
    restorer.add(RecordBatch::new(restored.records))?;
    Ok(restorer.finish())
}

/// A batch of consecutive records. They are inserted in key order for CPU cache locality.
pub(crate) struct RecordBatch {
    records: Vec<Record>,
    by_key: Vec<usize>,
}

impl RecordBatch {
    pub(crate) fn new(records: Vec<Record>) -> Self {
        let mut keys: Vec<(&[u8], usize)> = records.iter().map(Record::key).zip(0..).collect();
        keys.sort_unstable();
        let by_key = keys.into_iter().map(|(_, at)| at).collect();
        Self { records, by_key }
    }
}

/// Rebuilds a state in batches. It compacts and evicts after each, so it needs no more memory than the final state.
pub(crate) struct Restorer {
    state: View,
    compaction: CompactionState,
    last: Option<Position>,
}

impl Restorer {
    /// Initializes the state without its records.
    pub(crate) fn new(restored: &RestoredState) -> Result<Self, RestoreError> {
        let RestoredState {
            revision,
            compacted,
            ref sections,
            ..
        } = *restored;
        if revision.0 < 1 || compacted.0 < 0 {
            return Err(RestoreError::NoState(revision, compacted));
        }
        if compacted > revision {
            return Err(RestoreError::Beyond(compacted, revision));
        }
        let mut state = View {
            applied: restored.applied,
            membership: restored.membership.clone(),
            revision,
            compacted,
            // The changes of the compacted revision itself stay for watches that start there.
            released: Revision((compacted.0 - 1).max(0)),
            leases: load_unless(Mutant::RestoreForgetsLeases, sections)?,
            auth: load_unless(Mutant::RestoreForgetsUsers, sections)?,
            alarms: table::load(sections)?,
            downgrade: table::load(sections)?,
            import: table::load(sections)?,
            quotas: table::load(sections)?,
            retention: Arc::new(table::load(sections)?),
            cluster: table::load(sections)?,
            journal: table::load(sections)?,
            hash: load_unless(Mutant::RestoreForgetsHash, sections)?,
            ..View::empty()
        };
        state.swept.compacted = compacted;
        Ok(Self {
            state,
            compaction: CompactionState::default(),
            last: None,
        })
    }

    /// Enables eviction. `bytes` is the total record size. The pager needs the segments before [`Restorer::finish`].
    pub(crate) fn page(&mut self, pager: Arc<Pager>, bytes: u64) {
        let evict_to = if bytes < pager.paging.recent_bytes() {
            Revision(0)
        } else {
            self.state.revision
        };
        self.state.released = self.state.released.max(evict_to);
        self.state.paged = Some(EvictedRecords {
            segments: pager.newest.load_full(),
            pager,
            evict_to,
            evicts_values: false,
        });
    }

    pub(crate) fn add(&mut self, run: RecordBatch) -> Result<(), RestoreError> {
        let state = &mut self.state;
        let Some(first) = run.records.first().map(Record::mod_revision) else {
            return Ok(());
        };
        for record in &run.records {
            if self.last.replace(record.position()) >= Some(record.position()) {
                return Err(RestoreError::OutOfOrder(record.position()));
            }
            if record.mod_revision() > state.revision {
                return Err(RestoreError::Beyond(record.mod_revision(), state.revision));
            }
            if record.mod_revision() > state.released {
                state.log(record.clone());
            }
        }
        for record in run.by_key.iter().map(|at| &run.records[*at]) {
            let (_, previous) = state.insert(record.key(), |_| record.clone());
            // After the compacted revision no version may be missing: counting the keys at an old revision relies on it.
            if record.mod_revision() > state.compacted && !follows(previous.as_ref(), record) {
                return Err(RestoreError::Unconnected(record.position()));
            }
        }
        let has_stubs = run.records.iter().any(Record::is_stub);
        drop(run);
        if let Some(paged) = state.paged.as_mut().filter(|_| has_stubs) {
            assert_eq!(state.released, state.revision, "no stub is in the revision log");
            paged.evicts_values = true;
        }
        if first <= state.compacted.max(state.released) {
            // No stub may stay in the index as if it were a record.
            let visits = SweepFlags::SUPERSEDED | SweepFlags::VALUES.when(has_stubs);
            self.compaction.sweep_history(state, visits, u64::MAX);
        }
        // The run has added values behind the sweep, so a sweep that ends here has not evicted all.
        for _ in 0..2 {
            while self
                .compaction
                .evict_values(state, state.released, EVICTION_EFFORT)
            {}
            state.swept.values = Revision(0);
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> View {
        compaction::adopt_segments(&mut self.state);
        self.state.fit_cache();
        self.state
    }
}

fn load_unless<T: MetadataTable + Default>(
    bug: Mutant,
    sections: &BTreeMap<String, Bytes>,
) -> Result<T, TableError> {
    if bug.is_planted() {
        Ok(T::default())
    } else {
        table::load(sections)
    }
}

pub(crate) fn follows(live: Option<&Record>, record: &Record) -> bool {
    follows_version(live.map(|live| (live.create_revision(), live.version())), record)
}

/// Returns true if `record` is a valid successor to a live record with the given create revision and version.
pub(crate) fn follows_version(live: Option<(Revision, i64)>, record: &Record) -> bool {
    match (live, record.is_tombstone()) {
        (live, true) => live.is_some(),
        (None, false) => record.version() == 1 && record.create_revision() == record.mod_revision(),
        (Some((created, version)), false) => {
            version.checked_add(1) == Some(record.version()) && record.create_revision() == created
        }
    }
}
