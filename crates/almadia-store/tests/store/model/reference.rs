//! Computes the expected outcome of each command.
//!
//! This module models rejections, leases and compactions, and delegates the rest to the reference model.

use almadia_command::{Command, DeleteRange, Kind, LeaseId, LeaseRevoke, OperationKind, Put, Range, Txn};
use almadia_model::{KeyValue, Model};
use almadia_store::{CommandResponse, Record, Refusal};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The term of every entry.
pub const MODEL_TERM: u64 = 1;

/// A comparable response, with records in the model's representation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NormalizedResponse {
    /// The response to a key-value operation.
    Keys(almadia_model::ModelResponse),
    /// Any other response.
    Other(CommandResponse),
}

impl From<&CommandResponse> for NormalizedResponse {
    fn from(answer: &CommandResponse) -> Self {
        keys_answer(answer).map_or_else(|| Self::Other(answer.clone()), Self::Keys)
    }
}

fn keys_answer(answer: &CommandResponse) -> Option<almadia_model::ModelResponse> {
    use almadia_model::ModelResponse as Keys;
    let key_values = |records: &[Record]| records.iter().map(key_value).collect();
    Some(match answer {
        CommandResponse::Put { prev } => Keys::Put {
            prev_kv: prev.as_ref().map(key_value),
        },
        CommandResponse::DeleteRange { deleted, prev } => Keys::DeleteRange {
            deleted: *deleted,
            prev_kvs: key_values(prev),
        },
        CommandResponse::Range(range) => Keys::Range {
            kvs: key_values(&range.records),
            count: range.count,
            more: range.more,
        },
        CommandResponse::Txn(txn) => {
            let responses = txn.responses.iter();
            let responses = responses.map(|one| Some((one.revision.0, keys_answer(&one.answer)?)));
            Keys::Txn {
                succeeded: txn.succeeded,
                responses: responses.collect::<Option<_>>()?,
            }
        }
        _ => return None,
    })
}

/// Converts a record to the model's representation.
pub fn key_value(record: &Record) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(record.key()),
        value: Bytes::copy_from_slice(record.value()),
        create_revision: record.create_revision().0,
        mod_revision: record.mod_revision().0,
        version: record.version(),
        lease: record.lease().0,
    }
}

/// The expected state of the store.
#[derive(Clone, Debug)]
pub struct ReferenceStore {
    pub model: Model,
    pub revision: i64,
    pub compacted: i64,
    /// The granted TTL in seconds and the checkpointed remaining milliseconds, by lease ID.
    pub leases: BTreeMap<i64, (i64, i64)>,
}

impl ReferenceStore {
    /// Creates an empty model at revision 1.
    pub fn new() -> Self {
        Self {
            model: Model::default(),
            revision: 1,
            compacted: 0,
            leases: BTreeMap::new(),
        }
    }

    /// The changes after a revision, in order.
    pub fn changes_after(&self, revision: i64) -> Vec<KeyValue> {
        let changes = self.model.changes().iter();
        changes
            .filter(|change| change.mod_revision > revision)
            .cloned()
            .collect()
    }

    /// The keys that are attached to a lease, in order.
    pub fn keys_on(&self, lease: i64) -> Vec<Bytes> {
        let attached = self.model.attached(lease, self.revision);
        attached.map(|kv| kv.key.clone()).collect()
    }

    /// Applies a command. A rejected command has no effect.
    pub fn apply(&mut self, command: &Command) -> Result<NormalizedResponse, Refusal> {
        let answer = match command.kind.clone().ok_or(Refusal::EmptyOperation)? {
            Kind::Put(put) => return self.write(&OperationKind::Put(put)),
            Kind::DeleteRange(delete) => return self.write(&OperationKind::DeleteRange(delete)),
            Kind::Txn(txn) => return self.write(&OperationKind::Txn(txn)),
            Kind::Compact(compact) if compact.revision <= self.compacted => return Err(Refusal::Compacted),
            Kind::Compact(compact) if compact.revision > self.revision => {
                return Err(Refusal::FutureRevision);
            }
            Kind::Compact(compact) => {
                self.compacted = compact.revision;
                CommandResponse::Compact
            }
            Kind::LeaseGrant(grant) if grant.id == 0 => return Err(Refusal::LeaseNotFound),
            Kind::LeaseGrant(grant) if self.leases.contains_key(&grant.id) => {
                return Err(Refusal::LeaseExists);
            }
            Kind::LeaseGrant(grant) => {
                self.leases.insert(grant.id, (grant.ttl, 0));
                CommandResponse::LeaseGrant {
                    id: LeaseId(grant.id),
                    ttl: grant.ttl,
                }
            }
            Kind::LeaseRevoke(revoke) => self.revoke(revoke)?,
            Kind::LeaseCheckpoint(noted) if noted.term != MODEL_TERM => return Err(Refusal::StaleTerm),
            Kind::LeaseCheckpoint(noted) => {
                for noted in &noted.leases {
                    if let Some(lease) = self.leases.get_mut(&noted.id) {
                        lease.1 = noted.remaining_ms;
                    }
                }
                CommandResponse::LeaseCheckpoint
            }
            other => unreachable!("this test makes no {other:?}"),
        };
        Ok(NormalizedResponse::Other(answer))
    }

    fn write(&mut self, operation: &OperationKind) -> Result<NormalizedResponse, Refusal> {
        self.check(operation)?;
        let effect = self.model.carry_out(operation, self.revision);
        let effect = effect.ok_or(Refusal::KeyNotFound)?;
        self.record(effect.changes);
        Ok(NormalizedResponse::Keys(effect.answer))
    }

    fn record(&mut self, changes: Vec<KeyValue>) {
        self.revision += i64::from(!changes.is_empty());
        changes.into_iter().for_each(|change| self.model.record(change));
    }

    fn revoke(&mut self, revoke: LeaseRevoke) -> Result<CommandResponse, Refusal> {
        if revoke.expired_in_term != 0 && revoke.expired_in_term != MODEL_TERM {
            return Err(Refusal::StaleTerm);
        }
        self.leases.remove(&revoke.id).ok_or(Refusal::LeaseNotFound)?;
        self.record(self.model.revoke(revoke.id, self.revision));
        Ok(CommandResponse::LeaseRevoke)
    }

    /// Reads a range outside transactions.
    pub fn read(&self, range: &Range) -> Result<NormalizedResponse, Refusal> {
        self.read_only(&OperationKind::Range(Range {
            // A negative revision means the current one only outside transactions.
            revision: range.revision.max(0),
            ..range.clone()
        }))
    }

    /// Executes a read-only transaction.
    pub fn read_txn(&self, txn: &Txn) -> Result<NormalizedResponse, Refusal> {
        self.read_only(&OperationKind::Txn(txn.clone()))
    }

    fn read_only(&self, operation: &OperationKind) -> Result<NormalizedResponse, Refusal> {
        let steps = self.check(operation)?;
        if steps
            .iter()
            .any(|step| matches!(step, OperationKind::Put(_) | OperationKind::DeleteRange(_)))
        {
            return Err(Refusal::NotReadOnly);
        }
        let effect = self.model.carry_out(operation, self.revision);
        Ok(NormalizedResponse::Keys(
            effect.expect("only puts are refused").answer,
        ))
    }

    /// Validates an operation as the store does, and returns the steps that will be executed, in order.
    fn check<'a>(&self, operation: &'a OperationKind) -> Result<Vec<&'a OperationKind>, Refusal> {
        let mut steps = Vec::new();
        self.flatten(Some(operation), &mut steps)?;
        let steps = steps.into_iter().map(|step| {
            let step = step.ok_or(Refusal::EmptyOperation)?;
            check_form(step).map(|()| step)
        });
        let steps = steps.collect::<Result<Vec<_>, _>>()?;
        steps.iter().try_for_each(|step| self.check_content(step))?;
        Ok(steps)
    }

    fn flatten<'a>(
        &self,
        operation: Option<&'a OperationKind>,
        into: &mut Vec<Option<&'a OperationKind>>,
    ) -> Result<(), Refusal> {
        let Some(OperationKind::Txn(txn)) = operation else {
            into.push(operation);
            return Ok(());
        };
        if txn.compares.iter().any(|compare| compare.key.is_empty()) {
            return Err(Refusal::EmptyKey);
        }
        let taken = match self.model.all_hold(&txn.compares, self.revision) {
            true => &txn.success,
            false => &txn.failure,
        };
        taken
            .iter()
            .try_for_each(|step| self.flatten(step.kind.as_ref(), into))
    }

    fn check_content(&self, step: &OperationKind) -> Result<(), Refusal> {
        match step {
            OperationKind::Put(put) if put.lease != 0 && !self.leases.contains_key(&put.lease) => {
                Err(Refusal::LeaseNotFound)
            }
            OperationKind::Put(put)
                if (put.ignore_value || put.ignore_lease)
                    && self.model.get(&put.key, self.revision).is_none() =>
            {
                Err(Refusal::KeyNotFound)
            }
            OperationKind::Range(range) if range.revision > self.revision => Err(Refusal::FutureRevision),
            OperationKind::Range(range)
                if range.revision < 0 || (range.revision > 0 && range.revision < self.compacted) =>
            {
                Err(Refusal::Compacted)
            }
            _ => Ok(()),
        }
    }
}

fn check_form(step: &OperationKind) -> Result<(), Refusal> {
    match step {
        OperationKind::Range(Range { key, .. })
        | OperationKind::Put(Put { key, .. })
        | OperationKind::DeleteRange(DeleteRange { key, .. })
            if key.is_empty() =>
        {
            Err(Refusal::EmptyKey)
        }
        OperationKind::Range(range) if !(0..=4).contains(&range.sort_target) => Err(Refusal::InvalidSort),
        _ => Ok(()),
    }
}
