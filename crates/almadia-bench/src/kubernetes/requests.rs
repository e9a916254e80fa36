//! Encodes requests as kube-apiserver does, and interprets their responses.
//!
//! Each value starts with a timestamp: the scheduled time of its write, in Unix nanoseconds. It is used to measure
//! watch lag, and to determine whether a write with an unknown outcome was applied.

use std::time::Duration;

use super::KubernetesArguments;
use super::check::fingerprint;
use super::measurements::RequestKind;
use super::objects::{Resource, RevisionCache, fill_value, stamp_of};
use crate::engine::method::Method;
use crate::message;
use crate::workload::values::SplitMix64;

/// kube-apiserver attaches this many events to one lease, and then grants another.
const LEASE_EVENTS_MAX: u64 = 1000;

/// The operation of a request. Objects are identified by resource and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOperation {
    Put(Resource, u64),
    Delete(Resource, u64),
    Get(Resource, u64),
    GrantLease,
    Compact { revision: u64 },
}

/// The state of a request, which is preserved across retries.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub action: RequestOperation,
    pub due: Duration,
    /// The expected mod revision, set on the first attempt. Retries reuse it, so the write is applied at most once.
    guard: Option<u64>,
}

impl Request {
    /// Creates a request that has not been sent yet.
    pub fn new(action: RequestOperation, due: Duration) -> Self {
        Self {
            action,
            due,
            guard: None,
        }
    }

    /// Returns the request's row in the report. A pod put counts as an update until its guard is known.
    pub fn kind(&self) -> RequestKind {
        match self.action {
            RequestOperation::Put(Resource::NodeLease, _) => RequestKind::NodeLeaseUpdate,
            RequestOperation::Put(Resource::Event, _) => RequestKind::EventCreate,
            RequestOperation::Put(..) if self.guard == Some(0) => RequestKind::PodCreate,
            RequestOperation::Put(..) => RequestKind::PodUpdate,
            RequestOperation::Delete(..) => RequestKind::PodDelete,
            RequestOperation::Get(..) => RequestKind::Get,
            RequestOperation::GrantLease => RequestKind::LeaseGrant,
            RequestOperation::Compact { .. } => RequestKind::Compaction,
        }
    }
}

/// The outcome of a request that received a successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// Every watch must deliver an event with this revision and fingerprint.
    Written { revision: u64, fingerprint: u32 },
    /// The request is complete, and no event is known to result from it.
    Done,
    /// Another write changed the object. The request has a new guard and must be sent again.
    Conflict,
}

/// The state of the API servers' storage layer.
pub struct StorageClient<'a> {
    arguments: &'a KubernetesArguments,
    cache: RevisionCache,
    first_stamp: u64,
    random: SplitMix64,
    event_lease: u64,
    /// The number of events since the last lease was requested.
    events_count: u64,
    next_grant: Duration,
    next_compaction: Duration,
    /// The revision at the time of the last compaction.
    compaction_revision: u64,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> StorageClient<'a> {
    /// Creates a client. `cache` was listed at `revision`, and `first_stamp` is the start time of the load.
    pub fn new(
        arguments: &'a KubernetesArguments,
        cache: RevisionCache,
        revision: u64,
        first_stamp: u64,
    ) -> Self {
        Self {
            arguments,
            cache,
            first_stamp,
            random: SplitMix64(!first_stamp),
            event_lease: 0,
            events_count: 0,
            next_grant: Duration::ZERO,
            next_compaction: arguments.compaction_interval,
            compaction_revision: revision,
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Returns a lease grant or a compaction if one is due. `revision` is the newest known one.
    pub fn maintenance(&mut self, now: Duration, revision: u64) -> Option<Request> {
        if now >= self.next_grant || self.events_count >= LEASE_EVENTS_MAX {
            self.next_grant = now + Duration::from_secs(self.lease_reuse_seconds());
            self.events_count = 0;
            return Some(Request::new(RequestOperation::GrantLease, now));
        }
        (now >= self.next_compaction).then(|| {
            self.next_compaction = now + self.arguments.compaction_interval;
            let revision = std::mem::replace(&mut self.compaction_revision, revision);
            Request::new(RequestOperation::Compact { revision }, now)
        })
    }

    /// Appends the message of a request's next attempt. Returns `None` for an event before the first lease is granted.
    pub fn encode(&mut self, request: &mut Request, out: &mut Vec<u8>) -> Option<Method> {
        Some(match request.action {
            RequestOperation::Put(Resource::Event, _) if self.event_lease == 0 => return None,
            RequestOperation::Put(resource, number) => {
                self.encode_put(request, resource, number, out);
                message::TXN
            }
            RequestOperation::Delete(resource, number) => {
                resource.write_key(number, &mut self.key);
                let guard = request.guard.get_or_insert(self.cache.get(resource, number));
                message::guarded_delete(out, &self.key, *guard);
                message::TXN
            }
            RequestOperation::Get(resource, number) => {
                resource.write_key(number, &mut self.key);
                message::range(
                    out,
                    &message::Range {
                        key: &self.key,
                        limit: 1,
                        ..message::Range::default()
                    },
                );
                message::RANGE
            }
            RequestOperation::GrantLease => {
                let ttl_seconds = self.arguments.event_ttl.as_secs().max(1) + self.lease_reuse_seconds();
                message::lease_grant(out, 0, ttl_seconds);
                message::LEASE_GRANT
            }
            RequestOperation::Compact { revision } => {
                message::compact(out, revision);
                message::COMPACT
            }
        })
    }

    /// Interprets a response, and updates the cache.
    pub fn interpret(&mut self, request: &mut Request, response: &[u8]) -> RequestOutcome {
        let (resource, number, stamp) = match request.action {
            RequestOperation::Put(resource, number) => (resource, number, Some(self.stamp(request))),
            RequestOperation::Delete(resource, number) => (resource, number, None),
            RequestOperation::GrantLease => {
                self.event_lease = message::find_number(response, 2);
                return RequestOutcome::Done;
            }
            RequestOperation::Get(..) | RequestOperation::Compact { .. } => return RequestOutcome::Done,
        };
        let guard = request.guard.expect("a write that was sent has a guard");
        let has_succeeded = message::find_number(response, 2) == 1;
        let found = message::found_pair(response);
        let revision = match stamp {
            None if has_succeeded && guard == 0 => return RequestOutcome::Done,
            _ if has_succeeded => message::revision(response),
            // An earlier attempt was applied.
            Some(stamp) if stamp == stamp_of(found.value) => found.mod_revision,
            None if found.mod_revision == 0 => {
                self.cache.set(resource, number, 0);
                return RequestOutcome::Done;
            }
            _ => {
                request.guard = Some(found.mod_revision);
                return RequestOutcome::Conflict;
            }
        };
        self.cache.set(resource, number, stamp.map_or(0, |_| revision));
        resource.write_key(number, &mut self.key);
        RequestOutcome::Written {
            revision,
            fingerprint: fingerprint(&self.key, stamp, guard),
        }
    }

    fn encode_put(&mut self, request: &mut Request, resource: Resource, number: u64, out: &mut Vec<u8>) {
        let stamp = self.stamp(request);
        resource.write_key(number, &mut self.key);
        self.value.resize(resource.value_bytes(self.arguments), 0);
        fill_value(
            &mut self.value,
            stamp,
            self.arguments.compressible,
            &mut self.random,
        );
        let is_event = resource == Resource::Event;
        let lease = if is_event { self.event_lease } else { 0 };
        let is_first_attempt = request.guard.is_none();
        self.events_count += u64::from(is_event && is_first_attempt);
        match *request.guard.get_or_insert(self.cache.get(resource, number)) {
            // kube-apiserver's creation reads nothing. Only a retry needs to know which write has created the key.
            0 if is_first_attempt => message::put_if(out, &self.key, 0, &self.value, lease),
            guard => message::guarded_put(out, &self.key, guard, &self.value, lease),
        }
    }

    fn stamp(&self, request: &Request) -> u64 {
        self.first_stamp + request.due.as_nanos() as u64
    }

    /// kube-apiserver reuses a lease for 5 % of the TTL, but at most for a minute.
    fn lease_reuse_seconds(&self) -> u64 {
        (self.arguments.event_ttl.as_secs() / 20).clamp(1, 60)
    }
}

#[cfg(test)]
mod tests {
    use almadia_proto::etcdserverpb::compare::TargetUnion;
    use almadia_proto::etcdserverpb::{RangeResponse, ResponseOp, TxnRequest, TxnResponse, response_op};
    use almadia_proto::mvccpb::KeyValue;
    use prost::Message;

    use super::*;

    /// Returns the guard of the next attempt, and the number of operations in its failure branch.
    fn attempt(client: &mut StorageClient<'_>, request: &mut Request) -> (i64, usize) {
        let mut out = Vec::new();
        assert_eq!(client.encode(request, &mut out), Some(message::TXN));
        let txn = TxnRequest::decode(&out[..]).unwrap();
        let Some(TargetUnion::ModRevision(guard)) = txn.compare[0].target_union else {
            panic!("{txn:?}")
        };
        (guard, txn.failure.len())
    }

    fn failed_guard(mod_revision: i64, stamp: u64) -> Vec<u8> {
        let value = stamp.to_le_bytes().to_vec().into();
        let kvs = vec![KeyValue {
            mod_revision,
            value,
            ..KeyValue::default()
        }];
        let response = Some(response_op::Response::ResponseRange(RangeResponse {
            kvs,
            ..RangeResponse::default()
        }));
        TxnResponse {
            responses: vec![ResponseOp { response }],
            ..TxnResponse::default()
        }
        .encode_to_vec()
    }

    #[test]
    fn retry_distinguishes_own_write_from_conflict() {
        let arguments = KubernetesArguments::with_nodes(1);
        let mut client = StorageClient::new(&arguments, RevisionCache::new(&arguments), 1, 100);
        let put = |due_ns| {
            Request::new(
                RequestOperation::Put(Resource::Pod, 1),
                Duration::from_nanos(due_ns),
            )
        };

        let mut creation = put(1);
        assert_eq!(attempt(&mut client, &mut creation), (0, 0));
        assert_eq!(attempt(&mut client, &mut creation), (0, 1));
        let outcome = client.interpret(&mut creation, &failed_guard(7, 101));
        assert!(matches!(outcome, RequestOutcome::Written { revision: 7, .. }));

        let mut update = put(2);
        assert_eq!(attempt(&mut client, &mut update), (7, 1));
        assert_eq!(
            client.interpret(&mut update, &failed_guard(9, 103)),
            RequestOutcome::Conflict
        );
        assert_eq!(attempt(&mut client, &mut update), (9, 1));
    }
}
