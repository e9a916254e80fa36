//! Applies a command to the state deterministically.
//!
//! The outcome depends only on the state and the command. No command can cause a panic.

use crate::auth;
use crate::bounds::KeyBounds;
use crate::hash::{CapturedTables, CompactionHashState};
use crate::import;
use crate::index::{KeySet, RangeTombstone};
use crate::journal::EventContent;
use crate::lease;
use crate::outcome::{CommandResponse, RangeResult, Refusal};
use crate::quota;
use crate::read;
use crate::record::{Position, Record, RecordParts};
use crate::txn::{self, TxnExecutor};
use crate::view::View;
use almadia_command::planted::Mutant;
use almadia_command::{
    AlarmKind, Command, DeleteRange, Kind, LeaseId, Operation, OperationKind, Put, Range, Revision, Term, Txn,
};
use std::borrow::Cow;
use std::sync::Arc;

/// Whether a client is waiting for the command's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseMode {
    Yes,
    No,
}

/// [`apply_command`] without provenance.
#[cfg(test)]
pub(crate) fn apply(
    state: &mut View,
    term: Term,
    command: &Command,
    heard: ResponseMode,
) -> Result<CommandResponse, Refusal> {
    apply_command(state, term, command, &[], heard)
}

/// Applies a command from an entry of `term` to the state, and journals it. The encoded `provenance` is attached to the
/// resulting revision or event. `heard` affects only the response, never the state.
pub(crate) fn apply_command(
    state: &mut View,
    term: Term,
    command: &Command,
    provenance: &[u8],
    heard: ResponseMode,
) -> Result<CommandResponse, Refusal> {
    let kind = command.kind.as_ref().ok_or(Refusal::EmptyOperation)?;
    check_alarms(state, kind)?;
    auth::check(state, command)?;
    import::check(state, kind)?;
    let before = state.revision;
    let answer = execute(state, term, kind, provenance, heard)?;
    if let Some(content) = EventContent::of(kind) {
        state.record_event(content, provenance, state.revision != before);
    }
    Ok(answer)
}

fn execute(
    state: &mut View,
    term: Term,
    kind: &Kind,
    provenance: &[u8],
    heard: ResponseMode,
) -> Result<CommandResponse, Refusal> {
    match kind {
        Kind::Put(put) => quota::enforce(state, kind, heard, |state| apply_put(state, put, provenance)),
        Kind::DeleteRange(delete) => apply_delete(state, delete, provenance, heard),
        Kind::Txn(txn) => quota::enforce(state, kind, heard, |state| {
            apply_txn(state, txn, provenance, heard)
        }),
        Kind::Compact(compact) => apply_compact(state, Revision(compact.revision)),
        Kind::LeaseGrant(grant) => lease::apply_grant(state, grant),
        Kind::LeaseRevoke(revoke) => lease::apply_revoke(state, term, revoke, provenance),
        Kind::LeaseCheckpoint(checkpoint) => lease::apply_checkpoint(state, term, checkpoint),
        Kind::Auth(change) => auth::apply_change(state, change),
        Kind::Alarm(change) => Ok(CommandResponse::Alarm(state.alarms.change(change))),
        Kind::Downgrade(change) => state.downgrade.change(change),
        Kind::Import(step) => import::apply(state, step, provenance),
    }
}

/// Rejects commands that an active alarm forbids. As in etcd, NOSPACE forbids storing data, and CORRUPT forbids all
/// changes except to alarms.
fn check_alarms(state: &View, kind: &Kind) -> Result<(), Refusal> {
    if state.alarms.is_raised(AlarmKind::Corrupt) && !matches!(kind, Kind::Alarm(_) | Kind::Auth(_)) {
        return Err(Refusal::Corrupt);
    }
    if state.alarms.is_raised(AlarmKind::NoSpace) && stores(kind) {
        return Err(Refusal::NoSpace);
    }
    Ok(())
}

/// Returns true if the command consumes space that compaction cannot reclaim.
pub fn stores(kind: &Kind) -> bool {
    match kind {
        Kind::Put(_) | Kind::LeaseGrant(_) | Kind::Import(_) => true,
        Kind::Txn(txn) => txn.success.iter().chain(&txn.failure).any(operation_stores),
        Kind::DeleteRange(_)
        | Kind::Compact(_)
        | Kind::LeaseRevoke(_)
        | Kind::LeaseCheckpoint(_)
        | Kind::Auth(_)
        | Kind::Alarm(_)
        | Kind::Downgrade(_) => false,
    }
}

fn operation_stores(operation: &Operation) -> bool {
    match &operation.kind {
        Some(OperationKind::Put(_)) => true,
        Some(OperationKind::Txn(txn)) => txn.success.iter().chain(&txn.failure).any(operation_stores),
        Some(OperationKind::Range(_) | OperationKind::DeleteRange(_)) | None => false,
    }
}

fn apply_put(state: &mut View, put: &Put, provenance: &[u8]) -> Result<CommandResponse, Refusal> {
    txn::check_key(&put.key)?;
    txn::check_lease(state, put)?;
    txn::check_kept(state, put)?;
    let mut writer = RevisionWriter::new(state, provenance);
    let answer = writer.put(put)?;
    writer.finish();
    Ok(answer)
}

fn apply_delete(
    state: &mut View,
    delete: &DeleteRange,
    provenance: &[u8],
    heard: ResponseMode,
) -> Result<CommandResponse, Refusal> {
    txn::check_key(&delete.key)?;
    let mut writer = RevisionWriter::new(state, provenance);
    writer.heard = heard;
    let answer = writer.delete(delete)?;
    writer.finish();
    Ok(answer)
}

fn apply_txn(
    state: &mut View,
    txn: &Txn,
    provenance: &[u8],
    heard: ResponseMode,
) -> Result<CommandResponse, Refusal> {
    let path = txn::decide(state, txn)?;
    // A delete up to the end of the key space may delete what a later put of this transaction needs as its previous value. (The check for
    // duplicate keys allows this; etcd panics here.) So keep the state before the transaction.
    let deletes = txn::any(txn, &path, |operation| {
        matches!(operation, OperationKind::DeleteRange(_))
    });
    let keeps = |put: &Put| put.ignore_value || put.ignore_lease;
    let may_fail = deletes
        && txn::any(
            txn,
            &path,
            |operation| matches!(operation, OperationKind::Put(put) if keeps(put)),
        );
    // A value that is needed half-way may be unreadable.
    let may_load = txn::any(txn, &path, |operation| match operation {
        OperationKind::Put(put) => put.ignore_value && state.may_load(0),
        OperationKind::Range(range) => read::is_by_value(range) && state.may_load(range.revision),
        OperationKind::DeleteRange(_) | OperationKind::Txn(_) => false,
    });
    let before = (may_fail || may_load).then(|| state.clone());
    let mut writer = RevisionWriter::new(state, provenance);
    writer.heard = heard;
    let done = txn::execute(txn, &path, &mut writer);
    writer.finish();
    if done.is_err() {
        *state = before.expect("nothing else fails after the checks");
    }
    done.map(CommandResponse::Txn)
}

fn apply_compact(state: &mut View, revision: Revision) -> Result<CommandResponse, Refusal> {
    if revision <= state.compacted {
        return Err(Refusal::Compacted);
    }
    if revision > state.revision {
        return Err(Refusal::FutureRevision);
    }
    let before = std::mem::replace(&mut state.compacted, revision);
    state.sealed = Some(Arc::new(seal(state, before)));
    Ok(CommandResponse::Compact)
}

/// Captures the current state in constant time, for comparison between members.
fn seal(state: &View, compacted_before: Revision) -> CompactionHashState {
    CompactionHashState {
        index: state.applied.0,
        revision: state.revision,
        compacted_before,
        history: state.hash,
        pending: (state.index.pending().iter())
            .map(|pending| pending.tombstone.clone())
            .collect(),
        tables: CapturedTables {
            leases: state.leases.without_keys(),
            auth: state.auth.clone(),
            alarms: state.alarms.clone(),
            membership: state.membership.clone(),
            cluster: state.cluster.clone(),
            journal: state.journal.clone(),
            quotas: state.quotas.clone(),
            retention: state.retention.clone(),
        },
    }
}

/// Writes the changes of one command, if any, as a single revision.
struct RevisionWriter<'a> {
    state: &'a mut View,
    main: Revision,
    /// Number of changes so far, which is also the next sub-revision.
    changes: u32,
    /// Memory of the records so far.
    bytes: u64,
    provenance: &'a [u8],
    heard: ResponseMode,
}

impl<'a> RevisionWriter<'a> {
    fn new(state: &'a mut View, provenance: &'a [u8]) -> Self {
        let main = Revision(state.revision.0 + 1);
        Self {
            state,
            main,
            changes: 0,
            bytes: 0,
            provenance,
            heard: ResponseMode::Yes,
        }
    }

    /// Commits the command's changes as a revision.
    fn finish(self) {
        if self.changes > 0 {
            self.state.revision = self.main;
        }
    }

    /// Adds a version to the index and the revision log, and updates the size statistics.
    fn add(&mut self, key: &[u8], make: impl FnOnce(Option<&Record>) -> Record) -> Option<Record> {
        let (record, previous) = self.state.insert(key, make);
        self.log(record);
        previous
    }

    /// Counts a change, and adds it to the hash and the revision log.
    fn log(&mut self, record: Record) {
        self.count(1);
        self.bytes += record.memory_bytes();
        self.state.hash.add(&record);
        self.state.log(record);
    }

    fn count(&mut self, changes: u64) {
        self.changes = u32::try_from(u64::from(self.changes) + changes)
            .expect("one command changes fewer than 2^32 keys");
    }

    fn delete_range(&mut self, bounds: KeyBounds<'_>) {
        if self.state.index.span(bounds).inside.live > 0 {
            self.state.expand_within(bounds);
            let index = &self.state.index;
            self.delete_keys(Box::new(index.live_keys(index.span(bounds))));
        }
    }

    /// Deletes these keys, which must all exist.
    fn delete_keys(&mut self, keys: Box<dyn KeySet>) {
        if !self
            .state
            .needs_range_tombstone(&*keys, self.changes.into(), self.bytes)
        {
            return keys.keys_from(0).for_each(|key| self.delete_key(&key));
        }
        let tombstone = RangeTombstone::new(keys, (self.main, self.changes), self.provenance);
        self.count(tombstone.len());
        self.state.add_range_tombstone(tombstone);
    }

    fn delete_key(&mut self, key: &[u8]) {
        let record = Record::tombstone(key, (self.main, self.changes), self.provenance);
        let previous = self.add(key, |_| record);
        assert!(previous.is_some(), "only a key that exists is deleted");
    }
}

/// Deletes these keys, which must all exist, in one revision.
pub(crate) fn delete_keys(state: &mut View, keys: Box<dyn KeySet>, provenance: &[u8]) {
    let mut writer = RevisionWriter::new(state, provenance);
    writer.delete_keys(keys);
    writer.finish();
}

impl TxnExecutor for RevisionWriter<'_> {
    fn revision(&self) -> Revision {
        if self.changes > 0 {
            self.main
        } else {
            self.state.revision
        }
    }

    fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        if self.heard == ResponseMode::No {
            return Ok(RangeResult::default());
        }
        let at = read::in_transaction(self.state, range.revision)?;
        read::range(self.state, range, at)
    }

    fn put(&mut self, put: &Put) -> Result<CommandResponse, Refusal> {
        txn::check_kept(self.state, put)?;
        let (position, provenance) = ((self.main, self.changes), self.provenance);
        let kept = put.ignore_value.then(|| self.state.newest(&put.key)).flatten();
        let mut kept = kept.map(Cow::into_owned);
        if let Some(stub) = kept.as_mut().filter(|kept| kept.is_stub()) {
            // The put supersedes this version, so caching it would only add to the memory of a large copy.
            self.state.load_stubs([stub], false)?;
        }
        let previous = self.add(&put.key, |newest| {
            let live = newest.filter(|newest| !newest.is_tombstone());
            put_over(kept.as_ref().or(live), put, position, provenance)
        });
        Ok(CommandResponse::Put {
            prev: previous.filter(|_| put.prev_kv),
        })
    }

    fn delete(&mut self, delete: &DeleteRange) -> Result<CommandResponse, Refusal> {
        let (mut prev, changes_before) = (Vec::new(), self.changes);
        let bounds = KeyBounds::new(&delete.key, &delete.range_end);
        if delete.prev_kv && self.heard == ResponseMode::Yes {
            prev.extend(self.state.index.seen(bounds, None).map(Cow::into_owned));
            prev.shrink_to_fit();
        }
        if !delete.range_end.is_empty() {
            self.delete_range(bounds);
        } else if self.state.newest(&delete.key).is_some() {
            self.delete_key(&delete.key);
        }
        let deleted = i64::from(self.changes - changes_before);
        Ok(CommandResponse::DeleteRange { deleted, prev })
    }
}

/// Builds the new record for a put, given the key's current record.
fn put_over(live: Option<&Record>, put: &Put, (main, sub): Position, provenance: &[u8]) -> Record {
    let value = if put.ignore_value {
        live.map_or(&[][..], Record::value)
    } else {
        &put.value
    };
    let live = live.map(Record::parts);
    let lease = if put.ignore_lease {
        live.map_or(LeaseId(0), |live| live.lease)
    } else {
        LeaseId(put.lease)
    };
    let parts = RecordParts {
        main,
        sub,
        create_revision: live.map_or(main, |live| live.create_revision),
        version: live.map_or(0, |live| live.version)
            + i64::from(live.is_none() || !Mutant::VersionStays.is_planted()),
        lease,
        tombstone: false,
        key: &put.key,
        value,
    };
    Record::stamped(parts, provenance)
}
