//! Executes recorded requests on the reference model and converts the results to etcd messages.

use super::witness::Witness;
use crate::history::{
    DeleteRangeResponse, Event, EventExt, EventType, KeyValue, PutResponse, RangeResponse, Request, Response,
    ResponseOp, Revision, TxnResponse, response_op,
};
use almadia_command::OperationKind;
use almadia_etcd::translate;
use almadia_model::{KeyValue as Known, Model, ModelResponse};
use bytes::Bytes;

/// The result of executing a request.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ExecutionResult {
    /// The response, or `None` if the key-value state does not determine it.
    pub(super) response: Option<Response>,
    /// The resulting events, in order.
    pub(super) events: Vec<Event>,
}

/// Executes a request on the state at revision `at`. Writes get the next revision.
pub(super) fn execute(request: &Request, model: &Model, at: Revision) -> ExecutionResult {
    let operation = match request.clone() {
        Request::Put(put) => OperationKind::Put(translate::put(put)),
        Request::Range(range) => OperationKind::Range(translate::range(range)),
        Request::DeleteRange(delete) => OperationKind::DeleteRange(translate::delete_range(delete)),
        Request::Txn(txn) => OperationKind::Txn(translate::txn(txn)),
        Request::LeaseRevoke(revoke) => {
            return ExecutionResult {
                response: Some(request.empty_response()),
                events: events(model.revoke(revoke.id, at)),
            };
        }
        _ => return ExecutionResult::default(),
    };
    // A request that etcd would reject has no effect and no valid response.
    let effect = model.carry_out(&operation, at);
    effect.map_or_else(ExecutionResult::default, |effect| ExecutionResult {
        response: Some(response(effect.answer).into()),
        events: events(effect.changes),
    })
}

/// Returns the lock key for a lease, as in etcd's concurrency package.
pub(super) fn lock_key(name: &[u8], lease: i64) -> Bytes {
    [name, format!("/{lease:x}").as_bytes()].concat().into()
}

/// Builds a model of every key at every revision from the witness.
pub(super) fn model_of(witness: &Witness) -> Model {
    let mut model = Model::default();
    for event in witness.iter().flat_map(|(_, events)| events) {
        let kv = event.changed();
        model.record(match event.is_put() {
            true => known(kv),
            false => Known::deletion(kv.key.clone(), kv.mod_revision),
        });
    }
    model
}

fn known(kv: &KeyValue) -> Known {
    let kv = kv.clone();
    Known {
        key: kv.key,
        value: kv.value,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
    }
}

/// Converts a model key to etcd's `KeyValue`.
pub(super) fn key_value(known: Known) -> KeyValue {
    KeyValue {
        key: known.key,
        value: known.value,
        create_revision: known.create_revision,
        mod_revision: known.mod_revision,
        version: known.version,
        lease: known.lease,
    }
}

fn events(changes: Vec<Known>) -> Vec<Event> {
    let event = |change: Known| Event {
        r#type: match change.is_deletion() {
            true => EventType::Delete.into(),
            false => EventType::Put.into(),
        },
        kv: Some(key_value(change)),
        prev_kv: None,
    };
    changes.into_iter().map(event).collect()
}

fn response(answer: ModelResponse) -> response_op::Response {
    use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange, ResponseTxn};
    let key_values = |known: Vec<Known>| known.into_iter().map(key_value).collect();
    let header = None;
    match answer {
        ModelResponse::Put { prev_kv } => ResponsePut(PutResponse {
            header,
            prev_kv: prev_kv.map(key_value),
        }),
        ModelResponse::Range { kvs, count, more } => ResponseRange(RangeResponse {
            header,
            kvs: key_values(kvs),
            more,
            count,
        }),
        ModelResponse::DeleteRange { deleted, prev_kvs } => ResponseDeleteRange(DeleteRangeResponse {
            header,
            deleted,
            prev_kvs: key_values(prev_kvs),
        }),
        ModelResponse::Txn { succeeded, responses } => {
            let responses = responses.into_iter().map(|(_, answer)| ResponseOp {
                response: Some(response(answer)),
            });
            ResponseTxn(TxnResponse {
                header,
                succeeded,
                responses: responses.collect(),
            })
        }
    }
}
