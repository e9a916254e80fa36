//! Checks that a lock has at most one holder with a valid lease.
//!
//! A client holds the lock from the response until it unlocks, its lease is revoked, or its last acknowledged TTL ends.
//! Nothing is guaranteed after that, which is why a lock comes with a fencing token.

use super::leases::{LeaseBounds, LeaseHistory};
use super::{Findings, Invariant};
use crate::history::{History, Lease, Outcome, Request, Response, shown};
use bytes::Bytes;
use std::collections::BTreeMap;

struct LockInterval<'a> {
    key: &'a Bytes,
    from_us: u64,
    until_us: u64,
}

/// Checks every lock.
pub(super) fn check(history: &History, bounds: LeaseBounds, findings: &mut Findings) {
    let lives = LeaseHistory::all(history);
    let certain_until = |lease: Lease| {
        let life = lives.get(&lease);
        life.map_or(0, |life| life.certain_until(&history.disturbances, bounds))
    };
    let mut given_back: BTreeMap<&Bytes, Vec<u64>> = BTreeMap::new();
    for call in &history.calls {
        if let Request::Unlock(unlock) = &call.request {
            given_back.entry(&unlock.key).or_default().push(call.invoked_us);
        }
    }
    let mut locks: BTreeMap<&Bytes, Vec<LockInterval>> = BTreeMap::new();
    for call in &history.calls {
        let (Request::Lock(lock), Outcome::Done(answer)) = (&call.request, &call.outcome) else {
            continue;
        };
        let Response::Lock(locked) = &answer.response else {
            continue;
        };
        let key = &locked.key;
        let back = given_back.get(key).into_iter().flatten().copied();
        let back = back.filter(|at| *at >= call.returned_us).min();
        let lease_us = certain_until(lock.lease);
        locks.entry(&lock.name).or_default().push(LockInterval {
            key,
            from_us: call.returned_us,
            until_us: lease_us.min(back.unwrap_or(u64::MAX)),
        });
    }
    for hold in &history.holds {
        locks.entry(&hold.name).or_default().push(LockInterval {
            key: &hold.key,
            from_us: hold.from_us,
            until_us: certain_until(hold.lease).min(hold.until_us),
        });
    }
    for (name, mut holdings) in locks {
        holdings.retain(|holding| holding.from_us < holding.until_us);
        holdings.sort_by_key(|holding| holding.from_us);
        let mut longest: Option<&LockInterval> = None;
        for holding in &holdings {
            if let Some(other) = longest
                && other.key != holding.key
                && holding.from_us < other.until_us
            {
                findings.add(Invariant::Locks, || {
                    format!(
                        "{} was held by {} from {} to {} us and by {} from {} us on",
                        shown(name),
                        shown(other.key),
                        other.from_us,
                        other.until_us,
                        shown(holding.key),
                        holding.from_us
                    )
                });
            }
            if longest.is_none_or(|other| holding.until_us > other.until_us) {
                longest = Some(holding);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{done, found, grant as granted, revoke};
    use crate::history::{Call, LockHold, LockRequest, LockResponse, UnlockRequest, UnlockResponse};

    const SECOND: u64 = 1_000_000;

    fn grant(lease: Lease, at: u64) -> Call {
        granted(lease, at * SECOND, at * SECOND + 1)
    }

    fn lock(lease: Lease, at: u64) -> Call {
        let request = LockRequest {
            name: "l".into(),
            lease,
        };
        let locked = LockResponse {
            key: key(lease),
            header: None,
        };
        done(request, 0, at * SECOND, 9, locked)
    }

    fn unlock(lease: Lease, at: u64) -> Call {
        let request = UnlockRequest { key: key(lease) };
        done(
            request,
            at * SECOND,
            at * SECOND + 1,
            9,
            UnlockResponse::default(),
        )
    }

    fn key(lease: Lease) -> Bytes {
        format!("l/{lease:x}").into()
    }

    #[track_caller]
    fn check_calls(calls: Vec<Call>, expected: usize) {
        let history = History {
            calls,
            ..History::default()
        };
        assert_eq!(
            found(|findings| check(&history, LeaseBounds::default(), findings)),
            expected
        );
    }

    #[test]
    fn accepts_sequential_holders() {
        check_calls(
            vec![grant(1, 0), grant(2, 0), lock(1, 1), unlock(1, 3), lock(2, 4)],
            0,
        );
        check_calls(vec![grant(1, 0), grant(2, 5), lock(1, 1), lock(2, 11)], 0);
        let revoke = revoke(1, 2 * SECOND, 3 * SECOND, 9);
        check_calls(vec![grant(1, 0), grant(2, 0), lock(1, 1), revoke, lock(2, 4)], 0);
    }

    #[test]
    fn checks_client_side_locks() {
        let hold = |lease: Lease, from: u64, until_us| LockHold {
            name: "l".into(),
            key: key(lease),
            lease,
            from_us: from * SECOND,
            until_us,
        };
        let found_in = |holds: Vec<LockHold>| {
            let history = History {
                calls: vec![grant(1, 0), grant(2, 0)],
                holds,
                ..History::default()
            };
            found(|findings| check(&history, LeaseBounds::default(), findings))
        };
        assert_eq!(found_in(vec![hold(1, 1, 3 * SECOND), hold(2, 4, u64::MAX)]), 0);
        assert_eq!(found_in(vec![hold(1, 1, u64::MAX), hold(2, 4, u64::MAX)]), 1);
        // The first holder's lease has expired by then, even if the holder has not noticed.
        assert_eq!(found_in(vec![hold(1, 1, u64::MAX), hold(2, 11, u64::MAX)]), 0);
    }

    #[test]
    fn detects_concurrent_holders() {
        check_calls(vec![grant(1, 0), grant(2, 0), lock(1, 1), lock(2, 4)], 1);
        check_calls(
            vec![grant(1, 0), grant(2, 0), lock(1, 1), unlock(1, 5), lock(2, 4)],
            1,
        );
        check_calls(
            vec![grant(1, 0), grant(2, 0), lock(2, 1), lock(1, 2), unlock(2, 3)],
            1,
        );
    }
}
