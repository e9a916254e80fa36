//! Simulates kube-apiserver traffic: reads, paginated lists, guarded updates and leased events.
//!
//! Each client is the only writer of its objects and events, like a kubelet for its node and pods, so a failed guard
//! indicates a server bug. Revisions are initially unknown, as with a stale apiserver cache, and are learned from the
//! transaction's failure branch.

use std::time::Instant;

use super::plain::{PendingCall as Read, SimpleWorkload, judge_read};
use super::{KEY_PREFIX, KEY_PREFIX_END, WorkloadSpec, WriteTrackingWorkload, key};
use crate::engine::load::{ResponseClass, Workload};
use crate::engine::method::Method;
use crate::message;
use crate::revision_digest::RevisionDigest;

/// The prefix of events, which are created and deleted. It is separate so that the object count stays constant.
pub const EVENT_PREFIX: &[u8] = b"almadia-bench-kube/";
/// The exclusive end of the event prefix range.
pub const EVENT_PREFIX_END: &[u8] = b"almadia-bench-kube0";
/// The watched ranges: objects, and events.
pub const WATCHED: [(&[u8], &[u8]); 2] = [(KEY_PREFIX, KEY_PREFIX_END), (EVENT_PREFIX, EVENT_PREFIX_END)];
/// Number of objects that each client writes.
pub const OBJECTS_EACH: usize = 16;
/// Number of event keys per client, including deleted ones.
const EVENTS_EACH: usize = 8;
/// The lifetime of events, as in Kubernetes.
const EVENT_TTL_SECONDS: u64 = 3600;
/// Percentages of single-key reads, list pages and updates. The remaining calls create or delete an event.
const GETS: u64 = 45;
const PAGES: u64 = 10;
const UPDATES: u64 = 35;

/// The Kubernetes workload for all clients on one thread.
pub struct KubeWorkload {
    plain: SimpleWorkload,
    first_client: usize,
    clients: Vec<KubeClientState>,
    /// Acknowledged writes to objects and to events.
    written: [RevisionDigest; 2],
}

/// A client's cached mod revisions. 0 means unknown for an object, and deleted for an event.
#[derive(Clone, Debug)]
struct KubeClientState {
    pending: PendingKubeCall,
    lease: u64,
    objects: [u64; OBJECTS_EACH],
    events: [u64; EVENTS_EACH],
}

/// A client's outstanding call.
#[derive(Clone, Copy, Debug)]
enum PendingKubeCall {
    Grant,
    Read(Read),
    Update { object: usize },
    Create { event: usize },
    Delete { event: usize },
}

impl KubeWorkload {
    /// Creates the workload for `clients` clients, numbered from `first_client`.
    pub fn new(spec: WorkloadSpec, first_client: usize, clients: usize, seed: u64) -> Self {
        let client = KubeClientState {
            pending: PendingKubeCall::Grant,
            lease: 0,
            objects: [0; OBJECTS_EACH],
            events: [0; EVENTS_EACH],
        };
        Self {
            plain: SimpleWorkload::new(spec, first_client, clients, seed),
            first_client,
            clients: vec![client; clients],
            written: [RevisionDigest::default(); 2],
        }
    }

    /// Returns the key number of one of the client's objects or events. Each client owns `each` keys.
    fn own_key(&mut self, prefix: &[u8], client: usize, each: usize, at: usize) {
        let number = ((self.first_client + client) * each + at) as u64;
        self.plain.key.clear();
        key(&mut self.plain.key, prefix, number % self.plain.spec.keys);
    }

    fn new_value(&mut self, began: Instant) {
        let SimpleWorkload {
            spec, random, value, ..
        } = &mut self.plain;
        spec.stamped_value(random, began, value);
    }

    fn update(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> PendingKubeCall {
        let object = self.plain.random.below(OBJECTS_EACH as u64) as usize;
        self.own_key(KEY_PREFIX, client, OBJECTS_EACH, object);
        self.new_value(began);
        let revision = self.clients[client].objects[object];
        message::guarded_put(message, &self.plain.key, revision, &self.plain.value, 0);
        PendingKubeCall::Update { object }
    }

    /// Creates a missing event, or deletes an existing one.
    fn event(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> PendingKubeCall {
        let event = self.plain.random.below(EVENTS_EACH as u64) as usize;
        self.own_key(EVENT_PREFIX, client, EVENTS_EACH, event);
        let KubeClientState { lease, events, .. } = &self.clients[client];
        let (lease, revision) = (*lease, events[event]);
        if revision != 0 {
            message::guarded_delete(message, &self.plain.key, revision);
            return PendingKubeCall::Delete { event };
        }
        self.new_value(began);
        message::guarded_put(message, &self.plain.key, 0, &self.plain.value, lease);
        PendingKubeCall::Create { event }
    }

    fn judge_update(&mut self, client: usize, object: usize, answer: &[u8]) -> ResponseClass {
        let known = &mut self.clients[client].objects[object];
        if has_succeeded(answer) {
            *known = message::revision(answer);
            self.written[0].add(*known);
            return ResponseClass::Counted;
        }
        let before = std::mem::replace(known, message::found_revision(answer));
        match (before, *known) {
            (_, 0) => ResponseClass::Wrong("an object is unexpectedly missing"),
            (0, _) => ResponseClass::Prepared,
            _ => ResponseClass::Wrong("another client wrote this client's object"),
        }
    }

    fn judge_create(&mut self, client: usize, event: usize, answer: &[u8]) -> ResponseClass {
        let known = &mut self.clients[client].events[event];
        if has_succeeded(answer) {
            *known = message::revision(answer);
            self.written[1].add(*known);
            return ResponseClass::Counted;
        }
        // Left from an earlier run: no error.
        *known = message::found_revision(answer);
        match *known {
            0 => ResponseClass::Wrong("failed to create an event that does not exist"),
            _ => ResponseClass::Prepared,
        }
    }

    fn judge_delete(&mut self, client: usize, event: usize, answer: &[u8]) -> ResponseClass {
        let known = &mut self.clients[client].events[event];
        if has_succeeded(answer) {
            *known = 0;
            self.written[1].add(message::revision(answer));
            return ResponseClass::Counted;
        }
        *known = message::found_revision(answer);
        ResponseClass::Wrong("another client wrote this client's event")
    }
}

impl Workload for KubeWorkload {
    fn request(&mut self, client: usize, began: Instant, message: &mut Vec<u8>) -> Option<Method> {
        let (pending, method) = if self.clients[client].lease == 0 {
            message::lease_grant(message, 0, EVENT_TTL_SECONDS);
            (PendingKubeCall::Grant, message::LEASE_GRANT)
        } else {
            let roll = self.plain.random.below(100);
            if roll < GETS {
                (
                    PendingKubeCall::Read(self.plain.get(false, message)),
                    message::RANGE,
                )
            } else if roll < GETS + PAGES {
                (
                    PendingKubeCall::Read(self.plain.page(true, message)),
                    message::RANGE,
                )
            } else if roll < GETS + PAGES + UPDATES {
                (self.update(client, began, message), message::TXN)
            } else {
                (self.event(client, began, message), message::TXN)
            }
        };
        self.clients[client].pending = pending;
        Some(method)
    }

    fn answer(&mut self, client: usize, answer: &[u8]) -> ResponseClass {
        match self.clients[client].pending {
            PendingKubeCall::Grant => {
                self.clients[client].lease = message::find_number(answer, 2);
                match self.clients[client].lease {
                    0 => ResponseClass::Wrong("a lease was not granted"),
                    _ => ResponseClass::Prepared,
                }
            }
            PendingKubeCall::Read(Read::Read { pairs_min }) => judge_read(pairs_min, answer),
            PendingKubeCall::Read(_) => unreachable!("only gets and pages are asked for"),
            PendingKubeCall::Update { object } => self.judge_update(client, object, answer),
            PendingKubeCall::Create { event } => self.judge_create(client, event, answer),
            PendingKubeCall::Delete { event } => self.judge_delete(client, event, answer),
        }
    }

    fn message_bytes_max(&self) -> usize {
        self.plain.message_bytes_max()
    }
}

impl WriteTrackingWorkload for KubeWorkload {
    fn written(&self) -> Vec<RevisionDigest> {
        self.written.to_vec()
    }
}

fn has_succeeded(answer: &[u8]) -> bool {
    message::find_number(answer, 2) == 1
}

#[cfg(test)]
mod tests {
    use super::super::{kind::WorkloadKind, test_spec};
    use super::*;
    use almadia_proto::etcdserverpb::{
        LeaseGrantResponse, RangeResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse, compare,
        request_op, response_op,
    };
    use almadia_proto::mvccpb::KeyValue;
    use prost::Message;

    /// A fake store that tracks only mod revisions.
    #[derive(Default)]
    struct Store {
        revision: i64,
        keys: std::collections::BTreeMap<Vec<u8>, i64>,
        leased: usize,
        deleted: usize,
    }

    impl Store {
        fn txn(&mut self, request: &[u8]) -> Vec<u8> {
            let request = TxnRequest::decode(request).expect("valid");
            let guard = &request.compare[0];
            let found = self.keys.get(&guard.key[..]).copied().unwrap_or(0);
            let succeeded = guard.target_union == Some(compare::TargetUnion::ModRevision(found));
            let mut responses = Vec::new();
            if succeeded {
                self.revision += 1;
                match request.success[0].request.clone().expect("an operation") {
                    request_op::Request::RequestPut(put) => {
                        self.leased += usize::from(put.lease == 77);
                        self.keys.insert(put.key.to_vec(), self.revision);
                    }
                    request_op::Request::RequestDeleteRange(delete) => {
                        self.deleted += 1;
                        self.keys.remove(&delete.key[..]);
                    }
                    other => panic!("{other:?}"),
                }
            } else if found != 0 {
                let pair = KeyValue {
                    mod_revision: found,
                    ..KeyValue::default()
                };
                let read = RangeResponse {
                    kvs: vec![pair],
                    ..RangeResponse::default()
                };
                responses.push(ResponseOp {
                    response: Some(response_op::Response::ResponseRange(read)),
                });
            }
            let header = Some(ResponseHeader {
                revision: self.revision,
                ..ResponseHeader::default()
            });
            TxnResponse {
                header,
                succeeded,
                responses,
            }
            .encode_to_vec()
        }
    }

    fn run(kube: &mut KubeWorkload, store: &mut Store, calls: usize) -> Vec<ResponseClass> {
        let mut verdicts = Vec::new();
        for _ in 0..calls {
            let mut request = Vec::new();
            let method = kube.request(0, Instant::now(), &mut request).expect("endless");
            let answer = match method {
                message::TXN => store.txn(&request),
                message::LEASE_GRANT => LeaseGrantResponse {
                    id: 77,
                    ..LeaseGrantResponse::default()
                }
                .encode_to_vec(),
                _ => continue,
            };
            verdicts.push(kube.answer(0, &answer));
        }
        verdicts
    }

    /// The client learns the revisions of existing objects and events. After that, every guarded write succeeds and is
    /// recorded for the watchers.
    #[test]
    fn guarded_writes_succeed_once_revisions_are_known() {
        let mut store = Store {
            revision: 500,
            ..Store::default()
        };
        for (prefix, each) in [(KEY_PREFIX, OBJECTS_EACH), (EVENT_PREFIX, EVENTS_EACH / 2)] {
            for number in 0..each as u64 {
                let mut name = Vec::new();
                key(&mut name, prefix, number);
                store.keys.insert(name, 100);
            }
        }
        let mut kube = KubeWorkload::new(test_spec(WorkloadKind::Kube, 2_000), 0, 1, 1);
        let first = run(&mut kube, &mut store, 1_000);
        assert!(
            first
                .iter()
                .all(|verdict| !matches!(verdict, ResponseClass::Wrong(_))),
            "{first:?}"
        );
        let later = run(&mut kube, &mut store, 1_000);
        assert!(
            later.iter().all(|verdict| *verdict == ResponseClass::Counted),
            "{later:?}"
        );
        let written: u64 = kube.written().iter().map(|digest| digest.count).sum();
        assert_eq!(written, store.revision as u64 - 500);
        assert!(store.leased > 20 && store.deleted > 20);
    }

    #[test]
    fn conflicting_write_is_reported() {
        let mut store = Store::default();
        let mut kube = KubeWorkload::new(test_spec(WorkloadKind::Kube, 2_000), 0, 1, 1);
        run(&mut kube, &mut store, 1_000);
        store
            .keys
            .values_mut()
            .for_each(|revision| *revision += 1_000_000);
        let verdicts = run(&mut kube, &mut store, 1_000);
        let wrong = verdicts
            .iter()
            .filter(|verdict| matches!(verdict, ResponseClass::Wrong(_)))
            .count();
        assert!(
            (OBJECTS_EACH..=OBJECTS_EACH + EVENTS_EACH).contains(&wrong),
            "{wrong}"
        );
    }
}
