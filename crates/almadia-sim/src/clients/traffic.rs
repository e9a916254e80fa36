//! Generates ordinary client traffic: puts, reads, deletes, transactions, compactions and leases.

use super::holder::is_gone;
use super::{SharedClientState, serve};
use crate::history::compare::{CompareResult, TargetUnion};
use crate::history::request_op::Request::{RequestPut, RequestRange};
use crate::history::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, Outcome, PutRequest, RangeRequest, Refusal, Request, Response, TxnRequest,
    comparing, operation, range_of,
};
use crate::rng::SeededRng;
use bytes::Bytes;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Number of keys, kept small so that they are always contended.
const KEYS: u64 = 10;

/// Minimum and maximum size of a large value.
const LARGE_BYTES: (u64, u64) = (600, 4_000);

/// A lease that a client holds.
#[derive(Clone, Copy)]
struct HeldLease {
    lease: i64,
    ttl_s: i64,
    /// Number of renewals left before the lease may expire.
    renewals: u64,
}

struct WorkloadClient {
    common: SharedClientState,
    number: u64,
    rng: SeededRng,
    /// The machine in use, which rarely changes.
    machine: usize,
    values: u64,
    held: Option<HeldLease>,
    /// A key and the revision at which this client saw it.
    seen: Option<(Bytes, i64)>,
}

/// Sends requests until the run ends.
pub async fn call_on(common: SharedClientState, number: u64, mut rng: SeededRng) {
    let machine = rng.below(common.machines as u64) as usize;
    let mut caller = WorkloadClient {
        common,
        number,
        rng,
        machine,
        values: 0,
        held: None,
        seen: None,
    };
    while !caller.common.stops() {
        let pause_ms = caller.rng.between(1, caller.common.manner.think_ms_max);
        sleep(Duration::from_millis(pause_ms)).await;
        if caller.common.stops() {
            return;
        }
        caller.once().await;
    }
}

impl WorkloadClient {
    async fn once(&mut self) {
        if self.rng.per_mille(100) {
            self.machine = self.rng.below(self.common.machines as u64) as usize;
        }
        let request = self.next();
        let mut outcome = self.common.call(self.number, self.machine, request.clone()).await;
        self.learn(&outcome);
        // Like a naive client, retry a write with an unknown outcome on another machine.
        let can_retry = matches!(
            request,
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_)
        );
        while can_retry && matches!(outcome, Outcome::Unknown) && !self.common.stops() {
            if !self.rng.per_mille(self.common.manner.retries_per_mille) {
                return;
            }
            self.common
                .recorder
                .retry(serve::command_of(&request).encode_bytes());
            outcome = self.common.call(self.number, self.machine, request.clone()).await;
            self.learn(&outcome);
        }
    }

    fn learn(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Done(answer) => match &answer.response {
                Response::Range(range) => {
                    if let Some(kv) = range.kvs.first() {
                        self.seen = Some((kv.key.clone(), kv.mod_revision));
                    }
                }
                response if is_gone(response) => self.held = None,
                _ => {}
            },
            // Fail over to a random machine.
            Outcome::Unknown | Outcome::Refused(Refusal::Other(_)) => {
                self.machine = self.rng.below(self.common.machines as u64) as usize;
            }
            Outcome::Refused(Refusal::LeaseNotFound) => self.held = None,
            Outcome::Refused(_) => {}
        }
    }

    fn key(&mut self) -> Bytes {
        format!("k{}", self.rng.below(KEYS)).into()
    }

    /// Generates a unique value.
    fn value(&mut self) -> Bytes {
        self.values += 1;
        let mut value = format!("{}-{}", self.number, self.values);
        if self.rng.per_mille(self.common.manner.large_per_mille) {
            // Span several sectors, so that a power loss can tear the write.
            let bytes = self.rng.between(LARGE_BYTES.0, LARGE_BYTES.1);
            value.extend(std::iter::repeat_n('.', bytes as usize));
        }
        value.into()
    }

    /// Returns a read of one key or a range at the latest revision.
    fn range(&mut self) -> RangeRequest {
        match self.rng.below(4) {
            0 => range_of("k", "l"),
            1 => range_of(format!("k{}", self.rng.below(5)), "k7"),
            _ => range_of(self.key(), ""),
        }
    }

    /// Picks the lease for a put, or 0 for none.
    fn lease_of_put(&mut self) -> i64 {
        match self.held {
            Some(held) if self.rng.per_mille(300) => held.lease,
            _ => 0,
        }
    }

    fn next(&mut self) -> Request {
        match self.rng.below(100) {
            0..=34 => self.put().into(),
            35..=59 => self.read().into(),
            60..=67 => self.delete().into(),
            68..=82 => self.txn().into(),
            83..=86 => CompactionRequest {
                revision: (self.old_revision(40) - 150 * i64::from(self.common.manner.reads_back)).max(1),
                physical: false,
            }
            .into(),
            _ => self.lease(),
        }
    }

    /// Picks a recent revision.
    fn old_revision(&mut self, back_max: u64) -> i64 {
        (self.common.newest() - self.rng.between(0, back_max) as i64).max(1)
    }

    fn put(&mut self) -> PutRequest {
        PutRequest {
            lease: self.lease_of_put(),
            key: self.key(),
            value: self.value(),
            prev_kv: self.rng.per_mille(200),
            ..PutRequest::default()
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let RangeRequest { key, range_end, .. } = match self.rng.per_mille(100) {
            true => self.range(),
            false => range_of(self.key(), ""),
        };
        DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.rng.per_mille(200),
        }
    }

    fn read(&mut self) -> RangeRequest {
        RangeRequest {
            revision: if self.rng.per_mille(150) {
                self.old_revision(30)
            } else {
                0
            },
            limit: *self.rng.pick(&[0, 0, 0, 2]),
            serializable: self.rng.per_mille(200),
            keys_only: self.rng.per_mille(50),
            ..self.range()
        }
    }

    fn txn(&mut self) -> TxnRequest {
        let (key, revision) = match self.seen.take() {
            Some(seen) => seen,
            None => (self.key(), 0),
        };
        let operand = match self.rng.below(4) {
            0 => TargetUnion::Version(i64::from(revision > 0)),
            // No value is empty, but a member must read the value to know.
            1 | 2 if self.common.manner.reads_back => TargetUnion::Value(Bytes::new()),
            _ => TargetUnion::ModRevision(revision),
        };
        let result = match self.rng.below(4) {
            _ if matches!(operand, TargetUnion::Value(_)) => CompareResult::Greater,
            3 => CompareResult::NotEqual,
            _ => CompareResult::Equal,
        };
        let mut success = vec![operation(RequestPut(PutRequest {
            lease: self.lease_of_put(),
            key: key.clone(),
            value: self.value(),
            ..PutRequest::default()
        }))];
        if self.rng.per_mille(400) {
            // Write two different keys in one revision, which must never be split.
            let under_same_quota = self.common.has_quotas.then(|| self.key());
            success.push(operation(RequestPut(PutRequest {
                key: (under_same_quota.filter(|other| *other != key)).unwrap_or_else(|| "multi".into()),
                value: self.value(),
                ..PutRequest::default()
            })));
        }
        let old = self.old_revision(30);
        let read = RangeRequest {
            revision: if self.rng.per_mille(200) { old } else { 0 },
            ..self.range()
        };
        TxnRequest {
            compare: vec![comparing(key, result, operand)],
            success,
            failure: vec![operation(RequestRange(read))],
        }
    }

    fn lease(&mut self) -> Request {
        match &mut self.held {
            None => {
                let held = HeldLease {
                    lease: self.common.ids.fetch_add(1, Ordering::Relaxed) as i64,
                    ttl_s: self.rng.between(2, 8) as i64,
                    renewals: self.rng.below(12),
                };
                self.held = Some(held);
                let (id, ttl) = (held.lease, held.ttl_s);
                LeaseGrantRequest { id, ttl }.into()
            }
            Some(held) if held.renewals > 0 => {
                held.renewals -= 1;
                LeaseKeepAliveRequest { id: held.lease }.into()
            }
            Some(held) => {
                let id = held.lease;
                if self.rng.per_mille(300) {
                    self.held = None;
                    return LeaseRevokeRequest { id }.into();
                }
                if self.rng.per_mille(500) {
                    // Let the lease expire.
                    self.held = None;
                }
                LeaseTimeToLiveRequest { id, keys: false }.into()
            }
        }
    }
}
