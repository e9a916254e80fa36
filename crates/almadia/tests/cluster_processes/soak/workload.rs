//! Generates client load: puts, reads, deletes, transactions, leases, locks and compactions.
//!
//! There are few keys, to cause contention, and values are unique, to identify each write. Each client sends sequential
//! calls to one member.

use super::recorder::Recorder;
use almadia_client::error_class::{ErrorClass, classify};
use almadia_sim::clients::call::call;
use almadia_sim::history::compare::{CompareResult, TargetUnion};
use almadia_sim::history::request_op::Request::{RequestPut, RequestRange};
use almadia_sim::history::*;
use almadia_test_support::TestRng;
use bytes::Bytes;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// A client's workload.
#[derive(Clone, Copy, Debug)]
pub enum WorkloadKind {
    /// Puts, reads, deletes, transactions.
    Keys,
    /// Leases with keys, which are renewed, revoked or left to expire.
    Leases,
    /// Acquires and releases a lock.
    Locks,
    /// Compacts revisions that all members' watchers have observed.
    Compacts,
}

/// The workloads of each member.
pub const KINDS: &[WorkloadKind] = &[
    WorkloadKind::Keys,
    WorkloadKind::Keys,
    WorkloadKind::Leases,
    WorkloadKind::Locks,
    WorkloadKind::Compacts,
];

/// Request timeout, which exceeds an election so that most calls complete.
const LIMIT: Duration = Duration::from_millis(2500);
const CONNECT_MAX: Duration = Duration::from_millis(500);
/// Maximum delay between calls. The test targets faults rather than load.
const PAUSE_MS_MAX: u64 = 20;
const KEYS: u64 = 8;
/// Number of revisions that a compaction retains.
const KEPT_REVISIONS: i64 = 60;
const LEASE_TTL_S: i64 = 3;

/// Returns a randomly seeded generator, because a run of real processes cannot be reproduced anyway.
pub fn new_rng() -> TestRng {
    TestRng::new(RandomState::new().hash_one(0))
}

/// Creates a lazily connected channel.
pub fn channel(url: &str) -> Channel {
    let endpoint = Endpoint::from_shared(url.to_owned()).unwrap();
    endpoint
        .connect_timeout(CONNECT_MAX)
        .tcp_nodelay(true)
        .connect_lazy()
}

/// Sends calls until the run stops it.
pub async fn run(
    kind: WorkloadKind,
    recorder: Arc<Recorder>,
    member: usize,
    url: String,
    stopped: watch::Receiver<bool>,
) {
    let mut client = Client {
        number: recorder.unique(),
        channel: channel(&url),
        rng: new_rng(),
        newest: 1,
        recorder,
        member,
    };
    while !*stopped.borrow() {
        match kind {
            WorkloadKind::Keys => client.keys().await,
            WorkloadKind::Leases => client.leases().await,
            WorkloadKind::Locks => client.locks().await,
            WorkloadKind::Compacts => client.compacts().await,
        }
        let pause = client.rng.below(PAUSE_MS_MAX);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}

/// Returns the outcome of a call that ended with this error.
fn outcome(status: &Status) -> Outcome {
    match Refusal::of(status.message()) {
        Refusal::Other(_) if classify(status) == ErrorClass::Unknown => Outcome::Unknown,
        Refusal::Other(text) => Outcome::Refused(Refusal::Other(format!("{:?}: {text}", status.code()))),
        known => Outcome::Refused(known),
    }
}

struct Client {
    number: u64,
    recorder: Arc<Recorder>,
    member: usize,
    channel: Channel,
    rng: TestRng,
    /// The highest revision that this client has seen.
    newest: Revision,
}

impl Client {
    async fn ask(&mut self, request: impl Into<Request>) -> Outcome {
        let request = request.into();
        let invoked_us = self.recorder.now_us();
        let called = tokio::time::timeout(LIMIT, call(self.channel.clone(), &request));
        let outcome = match called.await {
            Err(_) => Outcome::Unknown,
            Ok(Ok(answered)) => Outcome::Done(answered.answer),
            Ok(Err(status)) => outcome(&status),
        };
        if let Outcome::Done(answer) = &outcome {
            self.newest = self.newest.max(answer.revision);
        }
        self.recorder
            .call(self.number, self.member, invoked_us, request, outcome.clone());
        outcome
    }

    fn key(&mut self) -> Bytes {
        format!("k{}", self.rng.below(KEYS)).into()
    }

    fn put(&mut self, lease: Lease) -> PutRequest {
        PutRequest {
            key: self.key(),
            value: format!("v{}", self.recorder.unique()).into(),
            lease,
            prev_kv: self.rng.below(2) == 0,
            ..PutRequest::default()
        }
    }

    fn range(&mut self) -> RangeRequest {
        match self.rng.below(4) {
            0 => range_of("k", "l"),
            _ => range_of(self.key(), ""),
        }
    }

    async fn keys(&mut self) {
        let request: Request = match self.rng.below(12) {
            0..=3 => self.put(0).into(),
            4..=5 => self.range().into(),
            6 => RangeRequest {
                serializable: true,
                ..self.range()
            }
            .into(),
            7 => RangeRequest {
                revision: (self.newest - self.rng.below(100) as i64).max(1),
                ..self.range()
            }
            .into(),
            8 => DeleteRangeRequest {
                key: self.key(),
                prev_kv: true,
                ..DeleteRangeRequest::default()
            }
            .into(),
            9 if self.rng.below(10) == 0 => DeleteRangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                prev_kv: false,
            }
            .into(),
            _ => self.txn().await.into(),
        };
        self.ask(request).await;
    }

    /// Builds a compare-and-swap transaction that reads the key on failure.
    async fn txn(&mut self) -> TxnRequest {
        let key = self.key();
        let revision = match self.ask(range_of(key.clone(), "")).await {
            Outcome::Done(NormalizedResponse {
                response: Response::Range(range),
                ..
            }) => range.kvs.first().map_or(0, |kv| kv.mod_revision),
            _ => 0,
        };
        let put = PutRequest {
            key: key.clone(),
            value: format!("t{}", self.recorder.unique()).into(),
            prev_kv: true,
            ..PutRequest::default()
        };
        let read = operation(RequestRange(range_of("k", "l")));
        let is_untouched = comparing(key, CompareResult::Equal, TargetUnion::ModRevision(revision));
        TxnRequest {
            compare: vec![is_untouched],
            success: vec![operation(RequestPut(put)), read.clone()],
            failure: vec![read],
        }
    }

    async fn grant(&mut self) -> Option<Lease> {
        let id = 0x7000_0000 + self.recorder.unique() as Lease;
        let granted = self.ask(LeaseGrantRequest { id, ttl: LEASE_TTL_S }).await;
        matches!(granted, Outcome::Done(_)).then_some(id)
    }

    async fn leases(&mut self) {
        let Some(id) = self.grant().await else {
            return;
        };
        for _ in 0..1 + self.rng.below(2) {
            let put = self.put(id);
            self.ask(put).await;
        }
        for _ in 0..self.rng.below(4) {
            let nap = self.rng.below(1000);
            tokio::time::sleep(Duration::from_millis(nap)).await;
            self.ask(LeaseKeepAliveRequest { id }).await;
        }
        self.ask(LeaseTimeToLiveRequest { id, keys: false }).await;
        if self.rng.below(2) == 0 {
            self.ask(LeaseRevokeRequest { id }).await;
        }
    }

    async fn locks(&mut self) {
        let Some(lease) = self.grant().await else {
            return;
        };
        let name = "lock".into();
        if let Outcome::Done(NormalizedResponse {
            response: Response::Lock(locked),
            ..
        }) = self.ask(LockRequest { name, lease }).await
        {
            let hold = self.rng.below(50);
            tokio::time::sleep(Duration::from_millis(hold)).await;
            if self.rng.below(4) > 0 {
                self.ask(UnlockRequest { key: locked.key }).await;
            }
        }
        self.ask(LeaseRevokeRequest { id: lease }).await;
    }

    async fn compacts(&mut self) {
        let nap = self.rng.below(400);
        tokio::time::sleep(Duration::from_millis(nap)).await;
        let revision = self.recorder.delivered_by_all() - KEPT_REVISIONS;
        if revision > 1 {
            let physical = false;
            self.ask(CompactionRequest { revision, physical }).await;
        }
    }
}
