//! Checks that leases expire neither early nor late, and never reappear.
//!
//! The linearizability check covers the attached keys.
//!
//! An acknowledged renewal guarantees a full TTL from the time of the request, because it took effect later. The lease
//! must expire within one TTL of the response, plus the documented allowance (`docs/internals/leases.md`, "The bound").

use super::linear::Order;
use super::{Findings, Invariant};
use crate::history::{Call, Disturbance, History, Lease, Outcome, Refusal, Request, Response};
use std::collections::BTreeMap;

/// Timing tolerances for the lease checks.
#[derive(Clone, Copy, Debug)]
pub struct LeaseBounds {
    /// How early a lease may expire on the recorder's clock. Nonzero only if clocks advance in steps.
    pub early_us: u64,
    /// Additional tolerance for clock drift between members and the recorder, in parts per million of the TTL.
    pub early_ppm: u64,
    /// How late a lease may expire without faults: the time to detect the expiry and revoke the lease.
    pub late_us: u64,
}

impl Default for LeaseBounds {
    fn default() -> LeaseBounds {
        LeaseBounds {
            early_us: 0,
            early_ppm: 0,
            late_us: 2_000_000,
        }
    }
}

/// A time in microseconds.
type Time = u64;

/// The disturbance label that marks a clock jump in a history.
pub const CLOCK_LEAP: &str = "clock leap";

/// Maximum delay before a paused member notices a clock jump.
const LEAP_LASTS_US: Time = 10_000_000;

impl LeaseBounds {
    /// Returns how early a lease with this TTL may expire.
    pub(super) fn early_for(self, ttl_us: Time) -> Time {
        self.early_us + ttl_us / 1_000_000 * self.early_ppm
    }
}

/// Returns whether a clock jumped during this TTL, which may expire the lease early.
fn was_leapt_over(promised: &TtlGuarantee, disturbances: &[Disturbance]) -> bool {
    let mut leaps = disturbances.iter().filter(|one| one.what == CLOCK_LEAP);
    leaps.any(|leap| {
        leap.from_us <= promised.invoked_us + promised.ttl_us
            && promised.invoked_us <= leap.from_us + LEAP_LASTS_US
    })
}

/// An acknowledged grant or renewal, which guarantees a full TTL.
pub(super) struct TtlGuarantee {
    invoked_us: Time,
    returned_us: Time,
    ttl_us: Time,
}

/// All observations of one lease.
#[derive(Default)]
pub(super) struct LeaseHistory {
    promised: Vec<TtlGuarantee>,
    grants: usize,
    /// Times at which clients sent, and gave up on, renewals with an unknown outcome.
    perhaps_renewed: Vec<(Time, Time)>,
    /// Time of the first revoke request, regardless of its outcome.
    revoking: Option<Time>,
    /// Time of the first acknowledged revocation.
    revoked: Option<Time>,
    /// Return and invocation times of calls that found the lease missing.
    gone: Vec<(Time, Time)>,
    /// Like `gone`, for calls in which the leader reported the lease as expired. Its keys remain until the revocation
    /// is in the log, which may take a while.
    run_out: Vec<(Time, Time)>,
    /// Times at which the leader reported the lease as alive.
    there: Vec<Time>,
    /// Times at which attached keys were observed.
    keys_there: Vec<Time>,
}

impl LeaseHistory {
    /// Collects the observations of each lease from the calls alone.
    pub(super) fn all(history: &History) -> BTreeMap<Lease, LeaseHistory> {
        let mut lives: BTreeMap<Lease, LeaseHistory> = BTreeMap::new();
        for call in &history.calls {
            note(call, &mut lives);
        }
        lives
    }

    /// Returns the time until which clients may rely on the lease.
    pub(super) fn certain_until(&self, disturbances: &[Disturbance], bounds: LeaseBounds) -> Time {
        let certain = self
            .promised
            .iter()
            .filter(|promised| !was_leapt_over(promised, disturbances));
        let ends = certain.map(|promised| {
            (promised.invoked_us + promised.ttl_us).saturating_sub(bounds.early_for(promised.ttl_us))
        });
        ends.max().unwrap_or(0).min(self.revoking.unwrap_or(Time::MAX))
    }
}

/// Checks every lease that was granted once.
pub(super) fn check(history: &History, order: &Order, bounds: LeaseBounds, findings: &mut Findings) {
    let mut lives = LeaseHistory::all(history);
    for (revision, lease) in order.lease_ends() {
        let life = lives.entry(lease).or_default();
        let latest_us = order.latest_us(revision);
        if latest_us < Time::MAX {
            life.gone.push((latest_us, Time::MAX));
        }
        life.keys_there.push(order.earliest_us(revision));
    }
    for (lease, life) in &lives {
        // Responses cannot distinguish two leases that were granted with the same ID.
        if life.grants > 1 {
            continue;
        }
        let mut add = |what: String| findings.add(Invariant::Leases, || format!("lease {lease:x}: {what}"));
        never_early(life, &history.disturbances, bounds, &mut add);
        stays_ended(life, &mut add);
        never_late(life, &history.disturbances, bounds, &mut add);
    }
}

fn note(call: &Call, lives: &mut BTreeMap<Lease, LeaseHistory>) {
    let (invoked_us, returned_us) = (call.invoked_us, call.returned_us);
    match (&call.request, &call.outcome) {
        (Request::LeaseGrant(grant), outcome) => {
            let life = lives.entry(grant.id).or_default();
            if !matches!(outcome, Outcome::Refused(_)) {
                life.grants += 1;
            }
            life.promise(call);
        }
        (Request::LeaseKeepAlive(keep_alive), outcome) => {
            let life = lives.entry(keep_alive.id).or_default();
            match outcome {
                Outcome::Done(answer) if granted_s(&answer.response).is_some_and(|ttl_s| ttl_s > 0) => {
                    life.there.push(invoked_us);
                    life.promise(call);
                }
                Outcome::Done(_) | Outcome::Refused(Refusal::LeaseNotFound) => {
                    life.gone.push((returned_us, invoked_us));
                }
                Outcome::Unknown => life.perhaps_renewed.push((invoked_us, returned_us)),
                Outcome::Refused(_) => {}
            }
        }
        (Request::LeaseRevoke(revoke), outcome) => {
            let life = lives.entry(revoke.id).or_default();
            match outcome {
                Outcome::Refused(Refusal::LeaseNotFound) => life.gone.push((returned_us, invoked_us)),
                Outcome::Refused(_) => return,
                Outcome::Unknown => {}
                Outcome::Done(_) => {
                    life.revoked = Some(life.revoked.map_or(returned_us, |at| at.min(returned_us)))
                }
            }
            life.revoking = Some(life.revoking.map_or(invoked_us, |at| at.min(invoked_us)));
        }
        (Request::LeaseTimeToLive(request), Outcome::Done(answer)) => {
            let life = lives.entry(request.id).or_default();
            match &answer.response {
                Response::LeaseTimeToLive(left) if left.ttl < 0 => {
                    life.run_out.push((returned_us, invoked_us));
                }
                _ => life.there.push(invoked_us),
            }
        }
        (Request::Put(put), Outcome::Refused(Refusal::LeaseNotFound)) => {
            let life = lives.entry(put.lease).or_default();
            life.gone.push((returned_us, invoked_us));
        }
        (Request::Range(range), Outcome::Done(answer)) if !range.serializable && range.revision == 0 => {
            if let Response::Range(range) = &answer.response {
                for kv in range.kvs.iter().filter(|kv| kv.lease != 0) {
                    lives.entry(kv.lease).or_default().keys_there.push(invoked_us);
                }
            }
        }
        _ => {}
    }
}

/// Returns the TTL in seconds that a response grants.
fn granted_s(response: &Response) -> Option<i64> {
    match response {
        Response::LeaseGrant(granted) => Some(granted.ttl),
        Response::LeaseKeepAlive(renewed) => Some(renewed.ttl),
        _ => None,
    }
}

impl LeaseHistory {
    fn promise(&mut self, call: &Call) {
        if let Outcome::Done(answer) = &call.outcome
            && let Some(ttl_s) = granted_s(&answer.response)
        {
            self.promised.push(TtlGuarantee {
                invoked_us: call.invoked_us,
                returned_us: call.returned_us,
                ttl_us: ttl_s.max(0) as Time * 1_000_000,
            });
        }
    }
}

fn never_early(
    life: &LeaseHistory,
    disturbances: &[Disturbance],
    bounds: LeaseBounds,
    add: &mut impl FnMut(String),
) {
    let Some(first_answer) = life.promised.iter().map(|promised| promised.returned_us).min() else {
        return;
    };
    for (gone_us, asked_us) in life.gone.iter().chain(&life.run_out) {
        let before_it_was = *asked_us < first_answer;
        let was_revoked = life.revoking.is_some_and(|revoking| revoking <= *gone_us);
        if before_it_was || was_revoked {
            continue;
        }
        for promised in &life.promised {
            let due_us = promised.invoked_us + promised.ttl_us;
            let is_early = gone_us + bounds.early_for(promised.ttl_us) < due_us;
            if is_early && !was_leapt_over(promised, disturbances) {
                add(format!(
                    "gone at {gone_us} us, though it was promised at {} us for {} us",
                    promised.invoked_us, promised.ttl_us
                ));
                return;
            }
        }
    }
}

fn stays_ended(life: &LeaseHistory, add: &mut impl FnMut(String)) {
    let first_answer = life.promised.iter().map(|promised| promised.returned_us).min();
    let since = |said: &[(Time, Time)]| {
        let after = said
            .iter()
            .filter(|(_, asked_us)| first_answer.is_some_and(|first| *asked_us >= first));
        after.map(|(gone_us, _)| *gone_us).min()
    };
    let revoked = since(&life.gone).into_iter().chain(life.revoked).min();
    let ended = since(&life.run_out).into_iter().chain(revoked).min();
    let last = |times: &[Time]| times.iter().max().copied();
    for (ended, last) in [(revoked, last(&life.keys_there)), (ended, last(&life.there))] {
        if let (Some(ended), Some(last)) = (ended, last)
            && last > ended
        {
            add(format!("gone at {ended} us, but there again at {last} us"));
            return;
        }
    }
}

fn never_late(
    life: &LeaseHistory,
    disturbances: &[Disturbance],
    bounds: LeaseBounds,
    add: &mut impl FnMut(String),
) {
    let Some(ttl_us) = life.promised.iter().map(|promised| promised.ttl_us).max() else {
        return;
    };
    for there_us in life.there.iter().chain(&life.keys_there) {
        let answered = life
            .promised
            .iter()
            .filter(|promised| promised.invoked_us <= *there_us);
        let perhaps = life
            .perhaps_renewed
            .iter()
            .filter(|(sent_us, _)| sent_us <= there_us);
        // A paused or isolated member may forward such a renewal even later, but only a live lease can be renewed.
        let delayed_us = perhaps.clone().count() as Time * ttl_us;
        let renewed = answered
            .map(|promised| promised.returned_us)
            .chain(perhaps.map(|(_, gave_up_us)| *gave_up_us))
            .max();
        let Some(renewed_us) = renewed else {
            continue;
        };
        let mut due_us = renewed_us + delayed_us + ttl_us + bounds.late_us;
        let met = disturbances
            .iter()
            .filter(|disturbance| disturbance.until_us >= renewed_us && disturbance.from_us <= *there_us);
        let mut is_first = true;
        for disturbance in met {
            // A leader change may extend the lease by half its TTL the first time and by a tenth afterwards. The TTL
            // does not run while there is no leader.
            due_us +=
                disturbance.until_us - disturbance.from_us.max(renewed_us) + (ttl_us / 10).max(1_000_000);
            if is_first {
                due_us += ttl_us / 2;
            }
            is_first = false;
        }
        if *there_us > due_us {
            add(format!(
                "there at {there_us} us, though last renewed at {renewed_us} us for {ttl_us} us and due by {due_us} us"
            ));
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sample::{done, found, grant as granted, revoke as revoked};
    use crate::history::{
        LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    };

    const SECOND: Time = 1_000_000;

    fn grant(from: Time, to: Time) -> Call {
        granted(7, from * SECOND, to * SECOND)
    }

    fn keep(from: Time, to: Time, ttl: i64) -> Call {
        let renewed = LeaseKeepAliveResponse {
            ttl,
            ..LeaseKeepAliveResponse::default()
        };
        done(
            LeaseKeepAliveRequest { id: 7 },
            from * SECOND,
            to * SECOND,
            1,
            renewed,
        )
    }

    fn left(from: Time, to: Time, ttl: i64) -> Call {
        let request = LeaseTimeToLiveRequest { id: 7, keys: false };
        let left = LeaseTimeToLiveResponse {
            ttl,
            granted_ttl: 10,
            ..LeaseTimeToLiveResponse::default()
        };
        done(request, from * SECOND, to * SECOND, 1, left)
    }

    fn revoke(from: Time, to: Time) -> Call {
        revoked(7, from * SECOND, to * SECOND, 1)
    }

    #[track_caller]
    fn check_calls(calls: Vec<Call>, expected: usize) {
        check_disturbed(calls, vec![], expected);
    }

    #[track_caller]
    fn check_disturbed(calls: Vec<Call>, disturbances: Vec<Disturbance>, expected: usize) {
        let history = History {
            calls,
            disturbances,
            ..History::default()
        };
        let found = found(|findings| check(&history, &Order::default(), LeaseBounds::default(), findings));
        assert_eq!(found, expected);
    }

    #[test]
    fn accepts_leases_that_expire_on_time() {
        check_calls(vec![grant(0, 1), left(5, 6, 5), left(9, 10, -1)], 0);
        check_calls(
            vec![grant(0, 1), keep(8, 9, 10), left(15, 16, 3), keep(18, 19, 0)],
            0,
        );
        check_calls(vec![grant(0, 1), revoke(2, 3), left(4, 5, -1)], 0);
        check_calls(vec![left(0, 1, -1), grant(2, 3), left(4, 5, 8)], 0);
        check_calls(vec![grant(0, 1), left(13, 14, 0)], 0);
    }

    #[test]
    fn detects_early_expiry() {
        check_calls(vec![grant(0, 1), left(4, 5, -1)], 1);
        check_calls(vec![grant(0, 1), keep(8, 9, 10), keep(16, 17, 0)], 1);
        check_calls(vec![grant(0, 1), left(4, 5, -1), revoke(6, 7)], 1);
    }

    #[test]
    fn clock_drift_and_jumps_permit_early_expiry() {
        let history = |gone, what: &str| History {
            calls: vec![grant(0, 1), left(gone - 1, gone, -1)],
            disturbances: vec![Disturbance {
                from_us: 3 * SECOND,
                until_us: 4 * SECOND,
                what: what.into(),
            }],
            ..History::default()
        };
        let found_in = |history: History, early_ppm| {
            let bounds = LeaseBounds {
                early_ppm,
                ..LeaseBounds::default()
            };
            found(|findings| check(&history, &Order::default(), bounds, findings))
        };
        assert_eq!(found_in(history(8, "pause"), 0), 1);
        assert_eq!(found_in(history(8, "pause"), 200_000), 0);
        assert_eq!(found_in(history(7, "pause"), 200_000), 1);
        assert_eq!(found_in(history(5, CLOCK_LEAP), 0), 0);
        let renewed = History {
            calls: vec![grant(0, 1), keep(14, 15, 10), left(19, 20, -1)],
            ..history(5, CLOCK_LEAP)
        };
        assert_eq!(found_in(renewed, 0), 1, "the leap was over");
    }

    #[test]
    fn detects_late_expiry_beyond_fault_allowance() {
        let late = vec![grant(0, 1), left(14, 15, 0)];
        check_calls(late.clone(), 1);
        let killed = Disturbance {
            from_us: 4 * SECOND,
            until_us: 6 * SECOND,
            what: "leader killed".into(),
        };
        check_disturbed(late, vec![killed.clone()], 0);
        check_disturbed(vec![grant(0, 1), left(60, 61, 0)], vec![killed], 1);
    }

    #[test]
    fn outage_before_the_renewal_excuses_nothing() {
        for (seen, expected) in [(119, 0), (120, 1)] {
            let outage = Disturbance {
                from_us: 0,
                until_us: 101 * SECOND,
                what: "election".into(),
            };
            check_disturbed(vec![grant(99, 100), left(seen, seen, 0)], vec![outage], expected);
        }
    }

    #[test]
    fn unanswered_renewal_may_arrive_while_the_lease_lives() {
        for (gave_up, seen, expected) in [(16, 15, 0), (3, 20, 0), (3, 26, 1)] {
            let unanswered = Call {
                outcome: Outcome::Unknown,
                ..keep(2, gave_up, 10)
            };
            check_calls(vec![grant(0, 1), unanswered, left(seen, seen, 0)], expected);
        }
    }

    #[test]
    fn detects_lease_that_reappears() {
        check_calls(vec![grant(0, 1), revoke(2, 3), keep(4, 5, 10)], 1);
        check_calls(vec![grant(0, 1), left(11, 12, -1), left(13, 13, 5)], 1);
    }
}
