//! Tests the Lock service.

use super::*;
use almadia_etcd::ProposeError;
use almadia_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use almadia_test_server::BackendFaults;
use std::sync::atomic::Ordering;
use tokio::task::JoinHandle;

fn lock_request(name: &str, lease: i64) -> LockRequest {
    LockRequest {
        name: name.to_owned().into(),
        lease,
    }
}

fn locked(locked: Result<Response<LockResponse>, Status>) -> String {
    let words = told(locked, |locked| {
        format!("{}, revision {}", text(&locked.key), revision(&locked.header))
    });
    format!("lock: {words}")
}

impl ScenarioContext {
    async fn lock(&mut self, name: &str, lease: i64) {
        let words = locked(self.lock.lock(lock_request(name, lease)).await);
        self.hear(words);
    }

    /// Requests a lock that another client holds, and returns when the request is in the queue.
    async fn queue_up(&mut self, name: &str, lease: i64) -> JoinHandle<String> {
        let mut lock = self.lock.clone();
        let request = lock_request(name, lease);
        let waiting = tokio::spawn(async move { locked(lock.lock(request).await) });
        self.wait_for(&format!("{name}/{lease:x}"), true).await;
        waiting
    }

    async fn unlock(&mut self, key: &str) {
        let unlocked = self.lock.unlock(UnlockRequest {
            key: key.to_owned().into(),
        });
        let words = told(unlocked.await, |unlocked| {
            format!("revision {}", revision(&unlocked.header))
        });
        self.hear(format!("unlock: {words}"));
    }
}

async fn outcome(waiting: JoinHandle<String>) -> String {
    let waited = tokio::time::timeout(PATIENCE, waiting).await;
    waited
        .expect("the lock comes in time")
        .expect("it does not panic")
}

/// Also checks the error messages, and that locking twice with one lease gives the same lock.
#[tokio::test]
async fn lock_creates_key_and_unlock_deletes_it() {
    let scenario = async |stage: &mut ScenarioContext| {
        stage.lock("l", 5).await;
        for (id, ttl) in [(5, 100), (-3, 100), (0x1f, 100)] {
            stage.grant(id, ttl).await;
        }
        stage.lock("l", 5).await;
        stage.lock("l", 5).await;
        stage.lock("", 5).await;
        stage.lock("m/n", -3).await;
        stage.lock("h", 0x1f).await;
        stage.unlock("l/5").await;
        stage.unlock("l/5").await;
        stage.unlock("").await;
        stage.keys().await;
        stage.revoke(5).await;
        stage.keys().await;
    };
    let expected = [
        "lock: Unknown etcdserver: requested lease not found",
        "grant: lease 5 for 100 s",
        "grant: lease fffffffffffffffd for 100 s",
        "grant: lease 1f for 100 s",
        "lock: l/5, revision 2",
        "lock: l/5, revision 2",
        "lock: /5, revision 3",
        "lock: m/n/-3, revision 4",
        "lock: h/1f, revision 5",
        "unlock: revision 6",
        "unlock: revision 6",
        "unlock: Unknown etcdserver: key is not provided",
        "revision 6: /5 h/1f m/n/-3",
        "revoke: revision 7",
        "revision 7: h/1f m/n/-3",
    ];
    play("lock_creates_key_and_unlock_deletes_it", scenario, &expected).await;
}

#[tokio::test]
async fn lock_is_granted_in_arrival_order() {
    let scenario = async |stage: &mut ScenarioContext| {
        for lease in [5, 6, 7] {
            stage.grant(lease, 100).await;
        }
        stage.lock("l", 6).await;
        let second = stage.queue_up("l", 5).await;
        let third = stage.queue_up("l", 7).await;
        stage.put("other", 0).await;
        stage.unlock("l/6").await;
        let words = outcome(second).await;
        stage.hear(words);
        // The lease ends, and the lock with it.
        stage.revoke(5).await;
        let words = outcome(third).await;
        stage.hear(words);
    };
    let expected = [
        "grant: lease 5 for 100 s",
        "grant: lease 6 for 100 s",
        "grant: lease 7 for 100 s",
        "lock: l/6, revision 2",
        "put: revision 5",
        "unlock: revision 6",
        "lock: l/5, revision 6",
        "revoke: revision 7",
        "lock: l/7, revision 7",
    ];
    play("lock_is_granted_in_arrival_order", scenario, &expected).await;
}

#[tokio::test]
async fn lock_fails_if_lease_ends_while_waiting() {
    let scenario = async |stage: &mut ScenarioContext| {
        stage.grant(5, 100).await;
        stage.grant(6, 100).await;
        stage.lock("l", 5).await;
        let second = stage.queue_up("l", 6).await;
        stage.revoke(6).await;
        stage.unlock("l/5").await;
        let words = outcome(second).await;
        stage.hear(words);
        stage.keys().await;
    };
    let expected = [
        "grant: lease 5 for 100 s",
        "grant: lease 6 for 100 s",
        "lock: l/5, revision 2",
        "revoke: revision 4",
        "unlock: revision 5",
        "lock: Unknown mutex: session is expired",
        "revision 5: ",
    ];
    play("lock_fails_if_lease_ends_while_waiting", scenario, &expected).await;
}

#[tokio::test]
async fn grant_keeps_value_and_lease_of_a_later_put() {
    let scenario = async |stage: &mut ScenarioContext| {
        for lease in [5, 6, 7] {
            stage.grant(lease, 100).await;
        }
        stage.lock("l", 5).await;
        let waiting = stage.queue_up("l", 6).await;
        stage.put("l/6", 7).await;
        stage.unlock("l/5").await;
        assert!(outcome(waiting).await.starts_with("lock: l/6,"));
        let request = pb::RangeRequest {
            key: "l/6".into(),
            ..Default::default()
        };
        let kv = stage
            .kv
            .range(request)
            .await
            .expect("the key is read")
            .into_inner()
            .kvs
            .remove(0);
        stage.heard = vec![format!("{} with lease {}", text(&kv.value), kv.lease)];
    };
    play(
        "grant_keeps_value_and_lease_of_a_later_put",
        scenario,
        &["v with lease 7"],
    )
    .await;
}

/// The deletion creates a revision, and other clients keep waiting.
#[tokio::test]
async fn disconnected_waiter_key_is_deleted() {
    let scenario = async |stage: &mut ScenarioContext| {
        for lease in [5, 6, 7] {
            stage.grant(lease, 100).await;
        }
        stage.lock("l", 5).await;
        let second = stage.queue_up("l", 6).await;
        let third = stage.queue_up("l", 7).await;
        second.abort();
        stage.wait_for("l/6", false).await;
        stage.keys().await;
        stage.unlock("l/5").await;
        let words = outcome(third).await;
        stage.hear(words);
    };
    let expected = [
        "grant: lease 5 for 100 s",
        "grant: lease 6 for 100 s",
        "grant: lease 7 for 100 s",
        "lock: l/5, revision 2",
        "revision 5: l/5 l/7",
        "unlock: revision 6",
        "lock: l/7, revision 6",
    ];
    play("disconnected_waiter_key_is_deleted", scenario, &expected).await;
}

/// An abandoned key does not block the lock, even if the cluster is at first too busy to delete it.
#[tokio::test]
async fn abandoned_key_is_deleted_after_overload() {
    let server = TestServer::new().await;
    let mut stage = ScenarioContext::new(server.channel().await);
    for lease in [5, 6, 7] {
        stage.grant(lease, 9000).await;
    }
    stage.lock("l", 5).await;
    let second = stage.queue_up("l", 6).await;
    let third = stage.queue_up("l", 7).await;
    server.backend.set_faults(BackendFaults {
        propose: Some(ProposeError::Busy),
        ..BackendFaults::default()
    });
    server.backend.proposals.store(0, Ordering::Relaxed);
    second.abort();
    let rejections = tokio::time::timeout(PATIENCE, async {
        while server.backend.proposals.load(Ordering::Relaxed) < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    rejections.await.expect("the deletion is retried");
    server.backend.set_faults(BackendFaults::default());
    stage.unlock("l/5").await;
    assert_eq!(outcome(third).await, "lock: l/7, revision 6");
}

/// The lease has a TTL of 60 s, and its ID is part of the key.
#[tokio::test]
async fn lock_without_lease_grants_one() {
    let scenario = async |stage: &mut ScenarioContext| {
        let answer = stage.lock.lock(lock_request("l", 0)).await;
        let key = text(&answer.expect("the lock is free").into_inner().key);
        let id = key.strip_prefix("l/").expect("the name is in the key");
        let id = i64::from_str_radix(id, 16).expect("the rest is a lease");
        let asked = pb::LeaseTimeToLiveRequest { id, keys: true };
        let left = stage.lease.lease_time_to_live(asked).await;
        let words = told(left, |left| {
            format!("for {} s, {} key", left.granted_ttl, left.keys.len())
        });
        stage.hear(words);
    };
    play("lock_without_lease_grants_one", scenario, &["for 60 s, 1 key"]).await;
}

/// After the response, the server stops renewing the lease, which expires after its 60 s as in etcd.
#[tokio::test]
async fn implicit_lease_is_renewed_while_waiting() {
    use almadia_command::LeaseId;
    use almadia_etcd::{Backend, LeaseBackend};
    let server = TestServer::new().await;
    let mut stage = ScenarioContext::new(server.channel().await);
    stage.grant(5, 9000).await;
    stage.lock("l", 5).await;
    let campaign = almadia_etcd::proto::v3electionpb::CampaignRequest {
        name: "l".into(),
        lease: 0,
        value: "v".into(),
    };
    let (mut lock, mut election) = (stage.lock.clone(), stage.election.clone());
    let waiting = tokio::spawn(async move { lock.lock(lock_request("l", 0)).await.map(drop) });
    let standing = tokio::spawn(async move { election.campaign(campaign).await.map(drop) });
    let leases = || {
        let view = server.backend.view();
        let ids = view.leases().iter().map(|(id, _)| id);
        ids.filter(|id| *id != LeaseId(5)).collect::<Vec<_>>()
    };
    while leases().len() < 2 || server.backend.view().sizes().keys < 3 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::pause();
    for _ in 0..30 {
        tokio::time::advance(Duration::from_secs(10)).await;
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
        for lease in leases() {
            let left = server.backend.lease_time_left(lease).await.unwrap().unwrap();
            assert!(left.left > Duration::from_secs(30), "{lease:?} has {left:?}");
        }
    }
    tokio::time::resume();
    assert!(!waiting.is_finished() && !standing.is_finished());
    stage.unlock("l/5").await;
    // One after the other: each is either first now, or behind the other.
    let first = tokio::select! {
        locked = waiting => { locked.unwrap().unwrap(); "lock" }
        won = standing => { won.unwrap().unwrap(); "election" }
    };
    tokio::time::pause();
    for _ in 0..7 {
        tokio::time::advance(Duration::from_secs(10)).await;
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }
    let mut over = 0;
    for lease in leases() {
        let left = server.backend.lease_time_left(lease).await.unwrap().unwrap();
        over += usize::from(left.left.is_zero());
    }
    assert_eq!(
        over, 1,
        "the lease of the {first} that was answered is kept no more"
    );
}

/// Keys outside the lock's prefix are ignored.
#[tokio::test]
async fn lock_queue_is_shared_with_client_side_recipe() {
    let scenario = async |stage: &mut ScenarioContext| {
        stage.grant(5, 100).await;
        stage.put("l/somebody", 0).await;
        stage.put("l", 0).await;
        stage.put("l0", 0).await;
        let waiting = stage.queue_up("l", 5).await;
        let gone = pb::DeleteRangeRequest {
            key: "l/somebody".into(),
            ..Default::default()
        };
        stage.kv.delete_range(gone).await.expect("it is deleted");
        let words = outcome(waiting).await;
        stage.hear(words);
    };
    let expected = [
        "grant: lease 5 for 100 s",
        "put: revision 2",
        "put: revision 3",
        "put: revision 4",
        "lock: l/5, revision 6",
    ];
    play(
        "lock_queue_is_shared_with_client_side_recipe",
        scenario,
        &expected,
    )
    .await;
}
