//! Acquires a lock with the recipe that etcd's clients use.
//!
//! The client grants a lease, creates its queue key in a transaction, and watches the preceding key until it is
//! deleted. It then verifies that its own key still exists, because the lease may have expired while it waited.

use super::holder::is_gone;
use super::{SharedClientState, watcher};
use crate::history::compare::{CompareResult, TargetUnion};
use crate::history::request_op::Request::{RequestPut, RequestRange};
use crate::history::{
    DeleteRangeRequest, KeyValue, Lease, LeaseGrantRequest, LeaseKeepAliveRequest, LockHold, Outcome,
    PutRequest, Request, Response, TxnRequest, comparing, operation, range_of,
};
use crate::rng::SeededRng;
use bytes::Bytes;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Client ID of the first locker.
const FIRST: u64 = 300;

/// Key prefix of the contended lock.
const NAME: &str = "lock/";

/// Range end of the lock's prefix.
const NAME_END: &str = "lock0";

/// Maximum number of queue reads before the client gives up.
const LOOKS_MAX: usize = 40;

struct LockContender {
    common: SharedClientState,
    client: u64,
    machine: usize,
    rng: SeededRng,
}

/// The client's position in the lock queue.
enum QueuePosition {
    /// The client holds the lock.
    Held,
    /// The client is waiting behind this key.
    Behind(KeyValue),
    /// The client's key was deleted.
    Lost,
    /// The read failed.
    Unknown,
}

/// Acquires and releases the lock until the run ends.
pub(super) async fn lock_on(common: SharedClientState, number: u64, mut rng: SeededRng) {
    let machine = rng.below(common.machines as u64) as usize;
    let client = FIRST + number;
    let mut locker = LockContender {
        common,
        client,
        machine,
        rng,
    };
    while !locker.common.stops() {
        locker.once().await;
        let pause_ms = locker.rng.between(20, 600);
        sleep(Duration::from_millis(pause_ms)).await;
    }
}

impl LockContender {
    async fn call(&mut self, request: impl Into<Request>) -> Outcome {
        let outcome = self.common.call(self.client, self.machine, request).await;
        if !matches!(outcome, Outcome::Done(_)) {
            self.machine = self.rng.below(self.common.machines as u64) as usize;
        }
        outcome
    }

    async fn once(&mut self) {
        let lease = self.common.ids.fetch_add(1, Ordering::Relaxed) as Lease;
        let ttl = self.rng.between(2, 5) as i64;
        let granted = self.call(LeaseGrantRequest { id: lease, ttl }).await;
        if !matches!(granted, Outcome::Done(_)) {
            return;
        }
        let key = Bytes::from(format!("{NAME}{lease:08x}"));
        if !matches!(self.call(stand_in_line(&key, lease)).await, Outcome::Done(_)) {
            return;
        }
        for _ in 0..LOOKS_MAX {
            if self.common.stops() {
                return;
            }
            match self.look(&key).await {
                QueuePosition::Held => return self.hold(key, lease).await,
                QueuePosition::Behind(before) => {
                    let alive = self.call(LeaseKeepAliveRequest { id: lease }).await;
                    if matches!(&alive, Outcome::Done(answer) if is_gone(&answer.response)) {
                        return;
                    }
                    let from = before.mod_revision + 1;
                    let limit = Duration::from_millis(self.rng.between(200, 900));
                    watcher::wait_for_end(&self.common, self.machine, before.key, from, limit).await;
                }
                QueuePosition::Lost => return,
                QueuePosition::Unknown => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    async fn look(&mut self, own: &Bytes) -> QueuePosition {
        let Outcome::Done(answer) = self.call(range_of(NAME, NAME_END)).await else {
            return QueuePosition::Unknown;
        };
        let Response::Range(queue) = answer.response else {
            return QueuePosition::Unknown;
        };
        let kvs = queue.kvs;
        let Some(place) = kvs.iter().find(|kv| kv.key == *own).map(|kv| kv.create_revision) else {
            return QueuePosition::Lost;
        };
        let before = kvs.into_iter().filter(|kv| kv.create_revision < place);
        match before.max_by_key(|kv| kv.create_revision) {
            Some(before) => QueuePosition::Behind(before),
            None => QueuePosition::Held,
        }
    }

    /// Holds the lock for a random time, and then releases it or lets the lease expire.
    async fn hold(&mut self, key: Bytes, lease: Lease) {
        let from_us = self.common.now_us();
        sleep(Duration::from_millis(self.rng.between(10, 1_500))).await;
        let until_us = self.common.now_us();
        let gives_back = self.rng.per_mille(700);
        self.common.recorder.hold(LockHold {
            name: NAME.into(),
            key: key.clone(),
            lease,
            from_us,
            until_us: if gives_back { until_us } else { u64::MAX },
        });
        if gives_back {
            let delete = DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            };
            self.call(delete).await;
        }
    }
}

/// Returns a transaction that creates the client's queue key unless it exists.
fn stand_in_line(key: &Bytes, lease: Lease) -> TxnRequest {
    let put = PutRequest {
        key: key.clone(),
        value: key.clone(),
        lease,
        ..PutRequest::default()
    };
    TxnRequest {
        compare: vec![comparing(
            key.clone(),
            CompareResult::Equal,
            TargetUnion::CreateRevision(0),
        )],
        success: vec![operation(RequestPut(put))],
        failure: vec![operation(RequestRange(range_of(key.clone(), "")))],
    }
}
