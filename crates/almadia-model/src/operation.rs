//! Executes an operation, including nested ones, and returns its response and changes.

use crate::{KeyValue, Model, covers};
use almadia_command::{
    Compare, CompareResult, CompareTarget, DeleteRange, OperationKind, Put, Range, SortOrder, SortTarget, Txn,
};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The response to an operation, without headers. The fields match etcd's responses.
#[allow(missing_docs, reason = "they are etcd's")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModelResponse {
    Put {
        prev_kv: Option<KeyValue>,
    },
    Range {
        kvs: Vec<KeyValue>,
        count: i64,
        more: bool,
    },
    DeleteRange {
        deleted: i64,
        prev_kvs: Vec<KeyValue>,
    },
    Txn {
        succeeded: bool,
        /// The responses with their header revisions. A nested transaction has 0, because its header is empty.
        responses: Vec<(i64, ModelResponse)>,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The response.
    pub answer: ModelResponse,
    /// The changes, in order, all at the same new revision.
    pub changes: Vec<KeyValue>,
}

impl Model {
    /// Executes an operation on the state at `revision`. Changes get the next revision and are not recorded.
    ///
    /// Returns `None` if etcd rejects it: an empty operation, or a put that keeps the value or lease of a missing key.
    pub fn carry_out(&self, operation: &OperationKind, revision: i64) -> Option<Effect> {
        let mut running = Execution {
            model: self,
            revision,
            changes: Vec::new(),
        };
        let answer = running.operation(operation)?;
        Some(Effect {
            answer,
            changes: running.changes,
        })
    }

    /// Returns the deletions that revoking a lease would cause.
    pub fn revoke(&self, lease: i64, revision: i64) -> Vec<KeyValue> {
        let attached = self.attached(lease, revision);
        attached
            .map(|kv| KeyValue::deletion(kv.key.clone(), revision + 1))
            .collect()
    }
}

/// An operation in progress: the state at a revision, overlaid with the changes so far.
struct Execution<'a> {
    model: &'a Model,
    revision: i64,
    changes: Vec<KeyValue>,
}

impl Execution<'_> {
    fn operation(&mut self, operation: &OperationKind) -> Option<ModelResponse> {
        match operation {
            OperationKind::Range(range) => Some(self.range(range)),
            OperationKind::Put(put) => self.put(put),
            OperationKind::DeleteRange(delete) => Some(self.delete(delete)),
            OperationKind::Txn(txn) => self.txn(txn),
        }
    }

    /// Returns the keys in a range, including pending changes.
    fn present(&self, key: &[u8], range_end: &[u8]) -> Vec<KeyValue> {
        let before = self.model.range(key, range_end, self.revision).cloned();
        if self.changes.is_empty() {
            return before.collect();
        }
        let mut present: BTreeMap<Bytes, KeyValue> = before.map(|kv| (kv.key.clone(), kv)).collect();
        let own = self
            .changes
            .iter()
            .filter(|change| covers(key, range_end, &change.key));
        present.extend(own.map(|change| (change.key.clone(), change.clone())));
        present.into_values().filter(|kv| !kv.is_deletion()).collect()
    }

    fn put(&mut self, put: &Put) -> Option<ModelResponse> {
        let prev_kv = self.present(&put.key, &[]).pop();
        if (put.ignore_value || put.ignore_lease) && prev_kv.is_none() {
            return None;
        }
        let mod_revision = self.revision + 1;
        let create_revision = prev_kv.as_ref().map_or(mod_revision, |kv| kv.create_revision);
        let old = prev_kv.clone().unwrap_or_default();
        self.changes.push(KeyValue {
            key: put.key.clone(),
            value: if put.ignore_value {
                old.value
            } else {
                put.value.clone()
            },
            create_revision,
            mod_revision,
            version: old.version + 1,
            lease: if put.ignore_lease { old.lease } else { put.lease },
        });
        Some(ModelResponse::Put {
            prev_kv: prev_kv.filter(|_| put.prev_kv),
        })
    }

    fn delete(&mut self, delete: &DeleteRange) -> ModelResponse {
        let gone = self.present(&delete.key, &delete.range_end);
        let deletions = gone
            .iter()
            .map(|kv| KeyValue::deletion(kv.key.clone(), self.revision + 1));
        self.changes.extend(deletions);
        ModelResponse::DeleteRange {
            deleted: gone.len() as i64,
            prev_kvs: if delete.prev_kv { gone } else { Vec::new() },
        }
    }

    fn txn(&mut self, txn: &Txn) -> Option<ModelResponse> {
        // Inner transactions compare with the state before the outermost one, too, as in etcd.
        let succeeded = self.model.all_hold(&txn.compares, self.revision);
        let operations = if succeeded { &txn.success } else { &txn.failure };
        let mut responses = Vec::with_capacity(operations.len());
        for operation in operations {
            let kind = operation.kind.as_ref()?;
            let answer = self.operation(kind)?;
            let revision = match kind {
                OperationKind::Txn(_) => 0,
                _ => self.revision + i64::from(!self.changes.is_empty()),
            };
            responses.push((revision, answer));
        }
        Some(ModelResponse::Txn { succeeded, responses })
    }

    /// Executes a range request by following etcd's algorithm.
    fn range(&self, range: &Range) -> ModelResponse {
        let mut kvs = if range.revision <= 0 || range.revision > self.revision {
            self.present(&range.key, &range.range_end)
        } else {
            let then = self.model.range(&range.key, &range.range_end, range.revision);
            then.cloned().collect()
        };
        let count = kvs.len() as i64;
        if range.count_only {
            return ModelResponse::Range {
                kvs: Vec::new(),
                count,
                more: false,
            };
        }
        let filters = [
            range.min_mod_revision,
            range.max_mod_revision,
            range.min_create_revision,
            range.max_create_revision,
        ];
        let limit = usize::try_from(range.limit).unwrap_or(0);
        if range.sort_order == 0 && filters == [0; 4] && limit > 0 {
            kvs.truncate(limit + 1);
        }
        let [min_mod, max_mod, min_create, max_create] = filters;
        kvs.retain(|kv| max_mod == 0 || kv.mod_revision <= max_mod);
        kvs.retain(|kv| min_mod == 0 || kv.mod_revision >= min_mod);
        kvs.retain(|kv| max_create == 0 || kv.create_revision <= max_create);
        kvs.retain(|kv| min_create == 0 || kv.create_revision >= min_create);
        sort(&mut kvs, range);
        let more = limit > 0 && kvs.len() > limit;
        if more {
            kvs.truncate(limit);
        }
        if range.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        ModelResponse::Range { kvs, count, more }
    }
}

fn sort(kvs: &mut [KeyValue], range: &Range) {
    let by: fn(&KeyValue, &KeyValue) -> Ordering = match SortTarget::try_from(range.sort_target) {
        Ok(SortTarget::Version) => |a, b| a.version.cmp(&b.version),
        Ok(SortTarget::Create) => |a, b| a.create_revision.cmp(&b.create_revision),
        Ok(SortTarget::Mod) => |a, b| a.mod_revision.cmp(&b.mod_revision),
        Ok(SortTarget::Value) => |a, b| a.value.cmp(&b.value),
        // Without a sort order, the keys are already in key order.
        _ => |a, b| a.key.cmp(&b.key),
    };
    let is_by_key = range.sort_target == SortTarget::Key as i32;
    match SortOrder::try_from(range.sort_order) {
        Ok(SortOrder::Descend) => kvs.sort_by(|a, b| by(b, a)),
        Ok(SortOrder::None) if is_by_key => {}
        Ok(SortOrder::None | SortOrder::Ascend) => kvs.sort_by(by),
        Err(_) => {}
    }
}

/// Evaluates a compare on an existing key.
pub(crate) fn holds(compare: &Compare, kv: &KeyValue) -> bool {
    let found = match &compare.target {
        Some(CompareTarget::Version(version)) => kv.version.cmp(version),
        Some(CompareTarget::CreateRevision(revision)) => kv.create_revision.cmp(revision),
        Some(CompareTarget::ModRevision(revision)) => kv.mod_revision.cmp(revision),
        Some(CompareTarget::Lease(lease)) => kv.lease.cmp(lease),
        Some(CompareTarget::Value(value)) => kv.value.cmp(value),
        None => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => found.is_eq(),
        Ok(CompareResult::Greater) => found.is_gt(),
        Ok(CompareResult::Less) => found.is_lt(),
        Ok(CompareResult::NotEqual) => found.is_ne(),
        Err(_) => true,
    }
}

/// Evaluates a compare on a missing key, whose numeric fields are 0 and which has no value.
pub(crate) fn holds_without_key(compare: &Compare) -> bool {
    !matches!(compare.target, Some(CompareTarget::Value(_))) && holds(compare, &KeyValue::default())
}
