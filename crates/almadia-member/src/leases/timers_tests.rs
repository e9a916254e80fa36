//! Tests the lease timers with a manual clock.

use super::timers::{LeaseTimers, RenewalOutcome};
use almadia_command::{
    Command, Kind, LeaseCheckpoint, LeaseGrant, LeaseId, LeaseRemaining, LeaseRevoke, Term,
};
use almadia_store::{LeaseTable, Store};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const TERM: Term = Term(2);

/// A store with its lease timers, and a clock.
struct TimerFixture {
    store: Store,
    timers: LeaseTimers,
    now: Instant,
}

impl TimerFixture {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            store: Store::empty(),
            timers: LeaseTimers::begin(TERM, &LeaseTable::default(), now),
            now,
        }
    }

    fn apply(&mut self, kind: Kind) {
        let index = self.store.publish().applied().0.next();
        let result = self.store.apply(index, TERM, &kind.into()).result;
        assert!(result.is_ok(), "{result:?}");
        let view = self.store.publish();
        self.timers.catch_up(view.leases(), self.now);
        self.timers.check();
    }

    fn grant(&mut self, id: i64, ttl: i64) {
        self.apply(Kind::LeaseGrant(LeaseGrant { id, ttl }));
    }

    fn revoke(&mut self, id: i64) {
        self.apply(Kind::LeaseRevoke(LeaseRevoke {
            id,
            expired_in_term: TERM.0,
            granted: 0,
        }));
    }

    /// The leases to revoke.
    fn ending(&mut self) -> Vec<LeaseId> {
        let ending = self.timers.take_expired(9).into_iter();
        ending.map(|(lease, _)| lease).collect()
    }

    fn note(&mut self, leases: Vec<LeaseRemaining>) {
        self.apply(Kind::LeaseCheckpoint(LeaseCheckpoint {
            leases: leases.clone(),
            term: TERM.0,
        }));
        self.timers.finish_checkpoints(&leases);
    }

    fn pass(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        self.timers.advance(self.now);
        self.timers.check();
    }

    fn renew(&mut self, id: i64) -> RenewalOutcome {
        self.timers.renew(LeaseId(id), self.now)
    }

    fn left_ms(&self, id: i64) -> Option<u128> {
        let left = self.timers.time_left(LeaseId(id), self.now);
        left.map(|(_, left)| left.as_millis())
    }

    /// Simulates a leader change by creating new timers for the same store.
    fn change_leader(&mut self) {
        let view = self.store.publish();
        self.timers = LeaseTimers::begin(TERM, view.leases(), self.now);
        self.timers.check();
    }
}

/// Leases expire exactly at their deadlines, in deadline order.
#[test]
fn lease_expires_at_its_deadline() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 10);
    scene.grant(2, 5);
    scene.pass(4999);
    assert_eq!(scene.ending(), []);
    assert_eq!(scene.left_ms(2), Some(1));
    scene.pass(1);
    assert_eq!(scene.left_ms(2), Some(1), "it exists until it is revoked");
    assert_eq!(scene.renew(2), RenewalOutcome::Pending, "but is renewed no more");
    scene.pass(5000);
    assert_eq!(scene.ending(), [LeaseId(2), LeaseId(1)]);
    scene.revoke(2);
    assert_eq!(scene.renew(2), RenewalOutcome::Unknown);
    assert_eq!(scene.left_ms(2), None);
    scene.timers.requeue_expired([LeaseId(2), LeaseId(1)]);
    assert_eq!(
        scene.ending(),
        [LeaseId(1)],
        "the one that is gone is not revoked twice"
    );
}

/// A lease that is renewed every third of its TTL never needs a log entry.
#[test]
fn regular_renewals_need_no_log_entries() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 9);
    for _ in 0..100 {
        scene.pass(3000);
        assert_eq!(scene.renew(1), RenewalOutcome::Renewed(9));
        assert_eq!(scene.timers.take_checkpoints(9, scene.now), []);
    }
    assert_eq!(scene.left_ms(1), Some(9000));
}

/// The remaining TTL is checkpointed half a TTL after a renewal, and then every tenth of the TTL.
#[test]
fn remaining_ttl_is_checkpointed() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 100);
    scene.pass(49_999);
    assert_eq!(scene.timers.take_checkpoints(9, scene.now), []);
    let mut noted = Vec::new();
    while scene.ending().is_empty() {
        scene.pass(1);
        let notes = scene.timers.take_checkpoints(9, scene.now);
        if !notes.is_empty() {
            noted.push(notes[0].remaining_ms);
            scene.note(notes);
        }
        scene.pass(4999);
    }
    assert_eq!(noted, [50_000, 40_000, 30_000, 20_000, 10_000]);
}

/// Each leader change extends a lease by at most a tenth of its TTL.
#[test]
fn remaining_ttl_survives_leader_changes() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 100);
    scene.pass(50_000);
    let notes = scene.timers.take_checkpoints(9, scene.now);
    scene.note(notes);
    for leader in 1..=4 {
        scene.change_leader();
        assert_eq!(scene.left_ms(1), Some(60_000 - leader * 10_000));
        scene.pass(10_000);
        let notes = scene.timers.take_checkpoints(9, scene.now);
        scene.note(notes);
        // Almost another tenth passes without a checkpoint.
        scene.pass(9_999);
        assert_eq!(scene.timers.take_checkpoints(9, scene.now), []);
    }
    scene.change_leader();
    scene.pass(10_000);
    assert_eq!(scene.ending(), [LeaseId(1)]);
}

/// A renewal is acknowledged only after the reduced TTL has been cleared from the log.
#[test]
fn renewal_waits_for_checkpoint_to_be_cleared() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 10);
    scene.pass(5000);
    let notes = scene.timers.take_checkpoints(9, scene.now);
    // The entry is in flight, so the TTL in the log is uncertain.
    assert_eq!(scene.renew(1), RenewalOutcome::Pending);
    scene.note(notes);
    assert_eq!(scene.renew(1), RenewalOutcome::Pending);
    let clear = scene.timers.take_checkpoints(9, scene.now);
    assert_eq!(
        clear,
        [LeaseRemaining {
            id: 1,
            remaining_ms: 0,
            granted: 1,
        }]
    );
    assert_eq!(scene.renew(1), RenewalOutcome::Pending);
    scene.note(clear);
    // The client has repeated its renewal, as it does every few milliseconds: that needs no further entry.
    assert_eq!(scene.timers.take_checkpoints(9, scene.now), []);
    assert_eq!(scene.renew(1), RenewalOutcome::Renewed(10));
    scene.change_leader();
    assert_eq!(scene.left_ms(1), Some(10_000));
}

/// A lease does not expire while its renewal is waiting for a log entry to be applied.
#[test]
fn pending_renewal_extends_the_deadline() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 10);
    scene.pass(9000);
    let notes = scene.timers.take_checkpoints(9, scene.now);
    scene.note(notes);
    scene.pass(999);
    assert_eq!(scene.renew(1), RenewalOutcome::Pending);
    scene.pass(5000);
    assert_eq!(scene.ending(), []);
}

/// Extreme TTLs neither overflow nor expire immediately.
#[test]
fn extreme_ttls_do_not_overflow() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 9_000_000_000);
    scene.grant(2, i64::MAX);
    scene.grant(3, -5);
    scene.pass(60 * 60 * 1000);
    assert_eq!(scene.ending(), [LeaseId(3)]);
    assert!(scene.left_ms(1) > Some(8_999_000_000_000));
    assert!(scene.left_ms(2).is_some());
    assert_eq!(scene.renew(1), RenewalOutcome::Renewed(9_000_000_000));
    scene.change_leader();
    assert!(scene.left_ms(2).is_some());
}

#[test]
fn outage_extension_is_bounded_between_renewals() {
    let (mut scene, outage) = (TimerFixture::new(), Duration::from_secs(60));
    scene.grant(1, 10);
    scene.grant(2, 100);
    for _ in 0..2 {
        scene.renew(1);
        scene.renew(2);
        for (passed_ms, left_ms) in [(9000, 3000), (2500, 1500), (1000, 500)] {
            scene.pass(passed_ms);
            scene.timers.extend_after(outage, scene.now);
            assert_eq!(scene.left_ms(1), Some(left_ms));
        }
        assert_eq!(scene.left_ms(2), Some(87_500), "its holder has time enough");
    }
}

#[test]
fn reused_lease_id_gets_full_ttl() {
    let mut scene = TimerFixture::new();
    scene.grant(1, 10);
    scene.pass(9000);
    // Both in one batch: the timers see only the result.
    for kind in [
        Kind::LeaseRevoke(LeaseRevoke {
            id: 1,
            expired_in_term: 0,
            granted: 0,
        }),
        Kind::LeaseGrant(LeaseGrant { id: 1, ttl: 10 }),
    ] {
        let index = scene.store.publish().applied().0.next();
        let command: Command = kind.into();
        scene.store.apply(index, TERM, &command).result.expect("it fits");
    }
    let view = scene.store.publish();
    scene.timers.catch_up(view.leases(), scene.now);
    scene.timers.check();
    assert_eq!(scene.left_ms(1), Some(10_000));
}

#[derive(Clone, Debug)]
enum TimerAction {
    Grant(i64, i64),
    Revoke(i64),
    Renew(i64),
    Pass(u64),
    Note,
    ChangeLeader,
}

fn step() -> impl Strategy<Value = TimerAction> {
    prop_oneof![
        3 => (1..6_i64, 2..40_i64).prop_map(|(id, ttl)| TimerAction::Grant(id, ttl)),
        1 => (1..6_i64).prop_map(TimerAction::Revoke),
        6 => (1..6_i64).prop_map(TimerAction::Renew),
        8 => (1..9000_u64).prop_map(TimerAction::Pass),
        6 => Just(TimerAction::Note),
        1 => Just(TimerAction::ChangeLeader),
    ]
}

proptest! {
    /// No lease expires within its TTL after an acknowledged renewal, and every lease expires eventually.
    #[test]
    fn acknowledged_renewal_guarantees_full_ttl(steps in proptest::collection::vec(step(), 1..120)) {
        let mut scene = TimerFixture::new();
        // The earliest allowed expiry of each lease.
        let mut promised: BTreeMap<i64, Instant> = BTreeMap::new();
        let mut ttls: BTreeMap<i64, i64> = BTreeMap::new();
        for step in steps {
            match step {
                TimerAction::Grant(id, ttl) if !ttls.contains_key(&id) => {
                    scene.grant(id, ttl);
                    ttls.insert(id, ttl);
                    promised.insert(id, scene.now + Duration::from_secs(ttl as u64));
                }
                TimerAction::Revoke(id) if ttls.remove(&id).is_some() => scene.revoke(id),
                TimerAction::Grant(..) | TimerAction::Revoke(_) => {}
                TimerAction::Renew(id) => if let RenewalOutcome::Renewed(ttl) = scene.renew(id) {
                    prop_assert_eq!(Some(&ttl), ttls.get(&id));
                    promised.insert(id, scene.now + Duration::from_secs(ttl as u64));
                },
                TimerAction::Pass(ms) => scene.pass(ms),
                TimerAction::Note => {
                    let notes = scene.timers.take_checkpoints(3, scene.now);
                    scene.note(notes);
                }
                TimerAction::ChangeLeader => scene.change_leader(),
            }
            for LeaseId(id) in scene.ending() {
                prop_assert!(promised[&id] <= scene.now, "lease {} ended too early", id);
                ttls.remove(&id);
                scene.revoke(id);
            }
        }
        scene.pass(40_000);
        prop_assert_eq!(scene.ending().len(), ttls.len());
    }
}
