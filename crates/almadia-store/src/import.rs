//! Imports another cluster's revisions, rejecting other writes until the import completes.

use crate::auth::AuthTable;
use crate::journal::EventContent;
use crate::outcome::{CommandResponse, ImportRefusal, Refusal};
use crate::record::{Record, end_of};
use crate::restore::follows;
use crate::table::{MetadataTable, TableError};
use crate::view::View;
use almadia_command::{AuthChangeKind, Import, ImportBatch, Kind, Revision};
use bytes::Bytes;
use prost::Message;

/// Maximum batch size. Larger batches are rejected, because their parts are buffered in memory and in the manifest.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// Upper bound for imported revisions and versions, so that incrementing them never overflows.
pub(crate) const NUMBER_MAX: i64 = i64::MAX / 2;

/// Import progress, empty if no import has started. Omits `Debug` because batch parts may contain password hashes.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(crate) struct ImportTable {
    #[prost(fixed64, tag = "1")]
    source: u64,
    #[prost(fixed64, tag = "2")]
    importer: u64,
    #[prost(uint64, tag = "3")]
    next_step: u64,
    /// The parts of the next batch received so far.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    parts: Vec<Bytes>,
    #[prost(bool, tag = "5")]
    is_finished: bool,
}

impl ImportTable {
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }
}

impl MetadataTable for ImportTable {
    const SECTION: &'static str = "import";

    fn encode(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        Message::decode(bytes).map_err(|error| TableError::new(Self::SECTION, error))
    }
}

impl View {
    /// Whether an import has begun and is not finished: the data may be incomplete.
    pub fn is_importing(&self) -> bool {
        self.has_import() && !self.import.is_finished
    }

    /// Whether an import has ever begun.
    pub fn has_import(&self) -> bool {
        self.import.next_step > 0
    }
}

/// Rejects the commands that would make the store differ from the source of its import.
pub(crate) fn check(state: &View, kind: &Kind) -> Result<(), Refusal> {
    match kind {
        _ if !state.is_importing() => Ok(()),
        Kind::Import(_) | Kind::Alarm(_) | Kind::Compact(_) | Kind::LeaseCheckpoint(_) => Ok(()),
        Kind::Auth(change) if matches!(change.kind, Some(AuthChangeKind::FirstSecret(_))) => Ok(()),
        _ => Err(ImportRefusal::InProgress.into()),
    }
}

/// Applies an import step, attaching `provenance` to its revisions. Only the import's start and end are journaled.
pub(crate) fn apply(
    state: &mut View,
    import: &Import,
    provenance: &[u8],
) -> Result<CommandResponse, Refusal> {
    let (table, was_importing) = (&state.import, state.is_importing());
    let is_current = state.has_import() && (table.source, table.importer) == (import.source, import.importer);
    match import.step {
        step if is_current && step < table.next_step => {}
        step if is_current && step == table.next_step && !table.is_finished => {
            let before = state.clone();
            add_part(state, import, provenance).inspect_err(|_| *state = before)?;
        }
        0 => begin(state, import)?,
        _ => return Err(ImportRefusal::Superseded.into()),
    }
    if state.is_importing() != was_importing {
        state.record_event(EventContent::Import(was_importing), provenance, false);
    }
    Ok(CommandResponse::Import {
        is_finished: state.import.is_finished,
    })
}

fn begin(state: &mut View, import: &Import) -> Result<(), ImportRefusal> {
    let has_users = state.auth.users().count() + state.auth.roles().count() > 0;
    if !state.has_import() {
        if state.revision > Revision(1) || !state.leases.is_empty() || has_users {
            return Err(ImportRefusal::NotEmpty);
        }
    } else if state.import.source != import.source {
        return Err(ImportRefusal::OtherSource);
    }
    if !state.import.is_finished {
        state.import = ImportTable {
            source: import.source,
            importer: import.importer,
            next_step: 1,
            ..ImportTable::default()
        };
    }
    Ok(())
}

fn add_part(state: &mut View, import: &Import, provenance: &[u8]) -> Result<(), ImportRefusal> {
    let table = &mut state.import;
    table.next_step += 1;
    table.parts.push(import.part.clone());
    if table.buffered_bytes() > BATCH_BYTES_MAX {
        return Err(ImportRefusal::TooLarge);
    }
    if !import.is_last_part {
        return Ok(());
    }
    let batch = ImportBatch::decode(Bytes::from(std::mem::take(&mut table.parts).concat()));
    batch
        .ok()
        .and_then(|batch| add_batch(state, &batch, provenance))
        .ok_or(ImportRefusal::Inconsistent)
}

/// Applies a batch. Returns `None` if the resulting state would fail to load at the next startup.
fn add_batch(state: &mut View, batch: &ImportBatch, provenance: &[u8]) -> Option<()> {
    (state.revision.0..NUMBER_MAX)
        .contains(&batch.revision)
        .then_some(())?;
    let mut next = end_of(state.revision);
    state.revision = Revision(batch.revision);
    state.compacted = state.compacted.max(state.revision.min(Revision(batch.compacted)));
    for record in &batch.records {
        let mut record = Record::decode(record.sub, &record.encoded).filter(is_possible)?;
        if record.sub() == 0 && !provenance.is_empty() {
            record = record.with_provenance_bytes(provenance);
        }
        (next..end_of(state.revision))
            .contains(&record.position())
            .then_some(())?;
        next = (record.mod_revision(), record.sub().checked_add(1)?);
        state.leases.add_placeholder(record.lease(), state.applied.0);
        let (record, previous) = state.insert(record.key(), |_| record.clone());
        (record.mod_revision() <= state.compacted || follows(previous.as_ref(), &record)).then_some(())?;
        if let Some(previous) = previous {
            state.leases.remove_if_unused(previous.lease());
        }
        state.hash.add(&record);
        state.log(record);
    }
    if let Some(auth) = &batch.auth {
        state.auth = AuthTable::imported(auth);
    }
    if batch.is_final {
        state.leases.replace(&batch.leases, state.applied.0);
        state.import.is_finished = true;
    }
    Some(())
}

/// Returns true if the record is a valid result of a put or a delete.
pub(crate) fn is_possible(record: &Record) -> bool {
    let is_put = (1..NUMBER_MAX).contains(&record.version())
        && (Revision(2)..=record.mod_revision()).contains(&record.create_revision());
    record.mod_revision() > Revision(1) && (is_put || record.is_tombstone())
}
