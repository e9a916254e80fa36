//! Checks that the whole history is linearizable.
//!
//! Revisions determine the order of calls, so no search is needed. Each response is compared with the state at its
//! revision, and the revision order is then compared with real time. The cost is almost linear in the number of calls.
//!
//! The order respects real time if and only if no call returned before a call that precedes it was invoked. A
//! serializable read may be stale, but never from the future.

use super::explain::{self, RevisionCause};
use super::linearization_point::{self, LinearizationPoint};
use super::witness::Witness;
use super::{Findings, Invariant};
use crate::history::{Call, History, Lease, Revision};
use almadia_model::Model;
use std::collections::BTreeMap;

/// The ordering information derived by the check.
#[derive(Debug, Default)]
pub struct Order {
    /// The latest revision in the witness.
    pub last: Revision,
    /// The cause of each revision.
    pub(super) writers: BTreeMap<Revision, RevisionCause>,
    timeline: RevisionTimeline,
}

impl Order {
    /// Returns the revisions that only a lease expiry explains.
    pub(super) fn lease_ends(&self) -> impl Iterator<Item = (Revision, Lease)> {
        self.writers.iter().filter_map(|(revision, writer)| match writer {
            RevisionCause::LeaseEnd(lease) => Some((*revision, *lease)),
            _ => None,
        })
    }

    /// Returns the earliest time at which a revision can have been created.
    pub(super) fn earliest_us(&self, revision: Revision) -> u64 {
        self.timeline.at(revision).map_or(0, |moment| moment.earliest_us)
    }

    /// Returns the latest time at which a revision can have been created.
    pub(super) fn latest_us(&self, revision: Revision) -> u64 {
        self.timeline
            .at(revision)
            .map_or(u64::MAX, |moment| moment.latest_us)
    }
}

/// Bounds on the creation time of each revision.
#[derive(Debug, Default)]
pub(super) struct RevisionTimeline {
    /// Indexed by revision, starting at 0.
    moments: Vec<TimeBounds>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TimeBounds {
    pub(super) earliest_us: u64,
    /// The call invoked at `earliest_us`, which took effect at or before this revision.
    pub(super) because: Option<usize>,
    pub(super) latest_us: u64,
}

impl RevisionTimeline {
    pub(super) fn at(&self, revision: Revision) -> Option<TimeBounds> {
        let place = usize::try_from(revision).ok()?;
        self.moments.get(place).copied()
    }

    /// Builds the timeline from the positions of all calls.
    fn of(calls: &[Call], places: &[LinearizationPoint], last: Revision) -> RevisionTimeline {
        let count = usize::try_from(last).unwrap_or(0) + 1;
        let nothing = TimeBounds {
            earliest_us: 0,
            because: None,
            latest_us: u64::MAX,
        };
        let mut moments = vec![nothing; count];
        for (number, (call, place)) in calls.iter().zip(places).enumerate() {
            let (revision, pushes) = match place {
                LinearizationPoint::Nowhere => continue,
                // A read at a revision gives a lower bound for the time of the next revision.
                LinearizationPoint::Read(revision) => (*revision, Some(*revision + 1)),
                LinearizationPoint::Write(revision) => (*revision, Some(*revision)),
                LinearizationPoint::Stale(revision) => (*revision, None),
            };
            let moment = &mut moments[revision as usize];
            moment.latest_us = moment.latest_us.min(place.until_us(call));
            let pushed = pushes.and_then(|pushed| moments.get_mut(pushed as usize));
            if let Some(pushed) = pushed
                && pushed.earliest_us <= call.invoked_us
            {
                pushed.earliest_us = call.invoked_us;
                pushed.because = Some(number);
            }
        }
        for place in 1..count {
            if moments[place].earliest_us < moments[place - 1].earliest_us {
                moments[place].earliest_us = moments[place - 1].earliest_us;
                moments[place].because = moments[place - 1].because;
            }
            let back = count - 1 - place;
            moments[back].latest_us = moments[back].latest_us.min(moments[back + 1].latest_us);
        }
        RevisionTimeline { moments }
    }
}

/// Orders the calls, finds the cause of every revision, and compares the order with real time.
pub(super) fn check(history: &History, witness: &Witness, model: &Model, findings: &mut Findings) -> Order {
    let mut writers = BTreeMap::new();
    let mut places = linearization_point::all(history, witness, model, &mut writers, findings);
    let timeline = RevisionTimeline::of(&history.calls, &places, witness.last());
    explain::rest(history, witness, model, &timeline, &mut writers, findings);
    for (revision, writer) in &writers {
        // A matched call with an unknown outcome now has a position too.
        if let RevisionCause::Call(number) = writer
            && places[*number] == LinearizationPoint::Nowhere
        {
            places[*number] = LinearizationPoint::Write(*revision);
        }
    }
    let timeline = RevisionTimeline::of(&history.calls, &places, witness.last());
    compare_with_time(&history.calls, &places, &timeline, findings);
    Order {
        last: witness.last(),
        writers,
        timeline,
    }
}

fn compare_with_time(
    calls: &[Call],
    places: &[LinearizationPoint],
    timeline: &RevisionTimeline,
    findings: &mut Findings,
) {
    for (call, place) in calls.iter().zip(places) {
        let Some(moment) = place.revision().and_then(|revision| timeline.at(revision)) else {
            continue;
        };
        if place.until_us(call) >= moment.earliest_us {
            continue;
        }
        findings.add(Invariant::Linear, || {
            let before = moment.because.map(|number| &calls[number]);
            format!("{call:?} returned before {before:?} was invoked, but stands behind it ({place:?})")
        });
    }
}

#[cfg(test)]
#[path = "linear_tests.rs"]
mod tests;
