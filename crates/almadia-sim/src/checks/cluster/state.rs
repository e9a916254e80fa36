//! Checks state machine safety: at every applied index all members have the same state.
//!
//! The expected state is the result of applying all committed entries in order, without a restart.

use super::Observation;
use super::commit::CommittedTerms;
use super::log_matching::ObservedEntries;
use super::{log_time, quotas, retained};
use crate::history::{Change, Event, EventType, KeyValue};
use crate::rng::mix;
use almadia_command::{ClusterVersion, Command, Kind, LogIndex, Proposal, Range, Revision, Term};
use almadia_disk::{Disk, MemDisk};
use almadia_store::disk::{Archive, Options};
use almadia_store::{Provenance, Record, Refusal, Store, View};
use almadia_wal::{Entry, EntryKind};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of old revisions to compact after each entry.
const SLICE: usize = 64;

/// The table of membership change announcements. Journaling a change consumes one, which the reference never does.
const CLUSTER_TABLE: &str = "cluster";

/// Digest of the state that is compared with the reference store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StateDigest {
    revision: i64,
    compacted: i64,
    history: u64,
    tables: u64,
    version: ClusterVersion,
    time_ms: u64,
    quota_usage: u64,
}

/// Digest of the state that members have but the reference store lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberDigest {
    membership: u32,
    cluster_table: u32,
    last_event: u64,
}

/// A reference replica that applies every committed entry and never restarts.
pub struct Reference {
    store: Store,
    sums: Vec<StateDigest>,
    /// Digest of the first member observed at each index.
    member_sums: BTreeMap<u64, MemberDigest>,
    /// Timestamp of each command by log index, once the cluster records timestamps.
    times_ms: BTreeMap<u64, u64>,
    changes: Vec<Change>,
    /// Every committed membership entry, in order.
    membership_entries: Vec<Entry>,
}

impl Default for Reference {
    fn default() -> Self {
        let mut store = Store::empty();
        let (sum, _) = sums_of(&store.publish());
        Self {
            store,
            sums: vec![sum],
            member_sums: BTreeMap::new(),
            times_ms: BTreeMap::new(),
            changes: Vec::new(),
            membership_entries: Vec::new(),
        }
    }
}

impl Reference {
    /// Applies the entries committed since the last call.
    pub fn catch_up(&mut self, committed: &CommittedTerms, slots: &ObservedEntries) -> Result<(), String> {
        while (self.sums.len() as u64) <= committed.len() {
            let index = self.sums.len() as u64;
            let term = committed.term_at(index).unwrap_or_default();
            let entry = slots.entry(index, term);
            let entry = entry.ok_or_else(|| format!("entry {index} of term {term} was never seen"))?;
            self.apply(entry)?;
        }
        Ok(())
    }

    /// The last committed revision.
    pub(super) fn revision(&self) -> i64 {
        self.store.revision().0
    }

    /// The committed state.
    pub(crate) fn view(&self) -> Arc<View> {
        self.store.views().load()
    }

    /// Returns a command's timestamp: 0 if unknown, or `None` if the cluster did not record timestamps yet.
    pub(super) fn time_of(&self, index: u64) -> Option<u64> {
        self.times_ms.get(&index).copied()
    }

    fn apply_command(
        &mut self,
        index: LogIndex,
        term: Term,
        entry: &almadia_command::Entry,
    ) -> Result<(), String> {
        names_its_term(&entry.command)?;
        let before = self.view();
        let outcome = self.store.apply_entry(index, term, entry);
        let after = self.store.publish();
        let time_ms = log_time::check_entry(&before, entry, &after)?;
        self.times_ms.extend(time_ms.map(|time_ms| (index.0, time_ms)));
        match (&outcome.result, &entry.command.kind) {
            (Err(Refusal::NoSpace), Some(Kind::Put(put))) => quotas::check_rejected(&before, put),
            _ if after.revision() == before.revision() && entry.control.is_none() => Ok(()),
            _ => quotas::check_entry(&before, &after),
        }
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), String> {
        let (index, term) = (LogIndex(entry.index.0), Term(entry.term.0));
        let before = self.store.revision();
        match entry.kind {
            EntryKind::Blank => self.store.note_applied(index, term),
            EntryKind::Membership => {
                self.store.set_membership(index, term, entry.data.clone());
                self.membership_entries.push(entry.clone());
            }
            EntryKind::Command => {
                let applied = self.apply_command(index, term, &content_of(entry)?);
                applied.map_err(|text| format!("entry {index}: {text}"))?;
            }
        }
        let view = self.store.publish();
        self.sums.push(sums_of(&view).0);
        if view.revision() != before {
            if view.revision().0 != before.0 + 1 {
                return Err(format!(
                    "entry {index} made revision {} of {before}",
                    view.revision()
                ));
            }
            let events = view.records_after(before).map(event).collect();
            self.changes.push(Change {
                member: u64::MAX,
                revision: view.revision().0,
                events,
            });
        }
        self.store.compact_slice(SLICE);
        Ok(())
    }

    /// Compares a member's state with the reference at the same index.
    pub fn check(&mut self, observation: &Observation) -> Result<(), String> {
        let index = observation.view.applied().0.0;
        let Some(wanted) = self.sums.get(index as usize) else {
            return Err(format!(
                "it has applied {index}, committed is {}",
                self.sums.len() - 1
            ));
        };
        let (found, own) = sums_of(&observation.view);
        if found != *wanted {
            return Err(format!("its state at {index} is {found:?}, wanted {wanted:?}"));
        }
        let first = *self.member_sums.entry(index).or_insert(own);
        if first != own {
            return Err(format!("at {index} it has {own:?}, another member had {first:?}"));
        }
        Ok(())
    }

    /// Compares all readable records of a member, because a matching stored checksum does not prove them correct.
    pub fn check_whole(&self, view: &View) -> Result<(), String> {
        let own = self.store.views().load();
        let newest = view.revision();
        if newest <= own.revision() {
            retained::check(view, &self.changes)?;
        }
        if newest < own.compacted() || newest > own.revision() {
            return Ok(());
        }
        let oldest = own.compacted().max(view.compacted());
        let content = |view: &View| -> Result<[Vec<StoredRecord>; 3], Refusal> {
            let changes = view.changes_after(oldest).collect::<Result<Vec<_>, _>>()?;
            let changes = changes
                .iter()
                .take_while(|record| record.mod_revision() <= newest)
                .map(|record| (key_value(record), record.provenance()));
            let keys = |revision| {
                let stored = |record: &Record| (key_value(record), None);
                view.range(&everything_at(revision))
                    .map(|answer| answer.records.iter().map(stored).collect())
            };
            Ok([changes.collect(), keys(oldest.max(Revision(1)))?, keys(newest)?])
        };
        match (content(view), content(&own)) {
            (Ok(found), Ok(wanted)) => {
                let mut parts = ["changes", "keys", "keys"].into_iter().zip(found).zip(wanted);
                parts.try_for_each(|((what, found), wanted)| same(what, found, wanted))
            }
            // Only disk corruption excuses this error. Otherwise a record is missing from the segments.
            (Err(Refusal::Corrupt), _) if view.has_damage() => Ok(()),
            (Err(refusal), _) | (_, Err(refusal)) => Err(format!(
                "revisions {oldest} to {newest} cannot be read: {refusal}"
            )),
        }
    }

    /// Restores a backup to an empty disk and compares it with the reference at the backup's index.
    pub fn check_backup(&self, bytes: &[u8]) -> Result<(), String> {
        self.unpack_and_check(bytes).map(drop)
    }

    /// Like [`Reference::check_backup`], and returns the backup's state.
    pub(super) fn unpack_and_check(&self, bytes: &[u8]) -> Result<Arc<View>, String> {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        let unpacked = Archive::open(bytes)
            .and_then(|archive| archive.unpack(disk, Options::deterministic(), None, |_| {}));
        let mut store = unpacked.map_err(|error| error.to_string())?;
        let view = store.publish();
        let index = view.applied().0.0;
        let wanted = self
            .sums
            .get(index as usize)
            .ok_or_else(|| format!("it is of {index}, which is not committed"))?;
        let (found, own) = sums_of(&view);
        if let Some(first) = self
            .member_sums
            .get(&index)
            .filter(|first| first.last_event != own.last_event)
        {
            return Err(format!("at {index} it has {own:?}, a member had {first:?}"));
        }
        if found != *wanted {
            return Err(format!("its state at {index} is {found:?}, wanted {wanted:?}"));
        }
        self.check_whole(&view).map(|()| view)
    }

    /// Every committed membership entry, in order.
    pub fn membership_entries(&self) -> &[Entry] {
        &self.membership_entries
    }

    /// The store's revision after an entry.
    pub fn revision_after(&self, index: u64) -> Option<i64> {
        self.sums.get(index as usize).map(|sum| sum.revision)
    }

    /// All changes, in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }
}

/// A record, with the time and author of its revision if it is the revision's first change.
type StoredRecord = (KeyValue, Option<Provenance>);

fn same(what: &str, found: Vec<StoredRecord>, wanted: Vec<StoredRecord>) -> Result<(), String> {
    let both = found.iter().zip(&wanted);
    if let Some((found, wanted)) = both.clone().find(|(found, wanted)| found != wanted) {
        return Err(format!("of its {what}, {found:?} should be {wanted:?}"));
    }
    match found.len() == wanted.len() {
        true => Ok(()),
        false => Err(format!("it has {} {what}, wanted {}", found.len(), wanted.len())),
    }
}

fn everything_at(revision: Revision) -> Range {
    Range {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        revision: revision.0,
        ..Range::default()
    }
}

/// Checks that an internal lease revocation carries its term, so that it is rejected in any other term. Only the leader
/// of a term knows which leases were renewed in it.
fn names_its_term(command: &Command) -> Result<(), String> {
    let is_own = command.actor.as_ref().is_some_and(|actor| actor.internal);
    match &command.kind {
        Some(Kind::LeaseRevoke(revoke)) if is_own && revoke.expired_in_term == 0 => {
            Err(format!("lease {:x} has expired in no term", revoke.id))
        }
        _ => Ok(()),
    }
}

/// Decodes the command in a log entry, with its timestamp and author.
pub(super) fn content_of(entry: &Entry) -> Result<almadia_command::Entry, String> {
    let proposal = Proposal::from_parts(entry.data.clone(), entry.checksum);
    let proposal = proposal.map_err(|error| format!("entry {}: {error}", entry.index))?;
    almadia_command::Entry::decode_bytes(proposal.command())
        .map_err(|error| format!("entry {}: {error}", entry.index))
}

/// Converts a store record to etcd's `KeyValue`.
pub(super) fn key_value(record: &Record) -> KeyValue {
    KeyValue::decode(record.encoded()).expect("a record's bytes are an encoded KeyValue")
}

fn event(record: &Record) -> Event {
    let kind = match record.is_tombstone() {
        true => EventType::Delete,
        false => EventType::Put,
    };
    Event {
        r#type: kind.into(),
        kv: Some(key_value(record)),
        prev_kv: None,
    }
}

fn sums_of(view: &View) -> (StateDigest, MemberDigest) {
    let mut sections = view.sections_without_journal();
    let cluster_table = sections.remove(CLUSTER_TABLE).unwrap_or_default();
    let tables = sections.iter().fold(0, |sum, (name, bytes)| {
        let parts = [crc32c::crc32c(name.as_bytes()), crc32c::crc32c(bytes)];
        parts.iter().fold(sum, |sum, part| mix(sum ^ u64::from(*part)))
    });
    let counters = view
        .quotas()
        .iter()
        .flat_map(|status| [status.used_keys, status.used_bytes]);
    let sum = StateDigest {
        revision: view.revision().0,
        compacted: view.compacted().0,
        history: view
            .hash_at(Revision(view.revision().0))
            .map_or(0, |hash| hash.get()),
        tables,
        version: view.cluster_version(),
        time_ms: view.time_ms(),
        quota_usage: counters.fold(0, |sum, counter| mix(sum ^ counter)),
    };
    let own = MemberDigest {
        membership: crc32c::crc32c(view.membership()),
        cluster_table: crc32c::crc32c(&cluster_table),
        last_event: view.journal().last_sequence(),
    };
    (sum, own)
}
