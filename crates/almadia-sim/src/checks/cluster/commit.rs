//! Checks that all members commit the same entries and that commit indexes never decrease.

use super::Observation;
use super::log_matching::{ObservedEntries, ObservedLog};
use crate::waivers::{Waiver, WaiverTimes};
use crate::world::STEP_MS;

/// The terms of all committed entries, in order.
#[derive(Default)]
pub struct CommittedTerms {
    terms: Vec<u64>,
}

impl CommittedTerms {
    /// The number of committed entries.
    pub fn len(&self) -> u64 {
        self.terms.len() as u64
    }

    /// The term at an index.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.terms.get(index.checked_sub(1)? as usize).copied()
    }

    /// Compares a member's committed entries with the known ones; `checked` is the last index compared so far.
    pub fn check(
        &mut self,
        checked: &mut u64,
        observation: &Observation,
        log: &ObservedLog,
        slots: &ObservedEntries,
        waivers: &mut WaiverTimes,
    ) -> Result<(), String> {
        let until = observation.committed;
        if until < *checked {
            return Err(format!("committed went from {checked} back to {until}"));
        }
        // While a snapshot is installed, the commit index is the snapshot's. The shorter log that it replaces may end in
        // entries that were never committed. They are compared again later, and must be gone before the log catches up.
        let is_superseded = log.bounds().is_some_and(|(_, last)| last < until);
        for index in *checked + 1..=until {
            let here = log.term_at(index);
            match (here, self.term_at(index)) {
                (Some(here), Some(known)) if here != known && is_superseded => {
                    waivers.waive(Waiver::SupersededLog, STEP_MS);
                    return Ok(());
                }
                (Some(here), Some(known)) if here != known => {
                    return Err(format!(
                        "entry {index} is committed with term {known} and, here, with term {here}"
                    ));
                }
                (Some(here), None) => {
                    if index != self.len() + 1 {
                        // No member seen so far has a log that goes that far back.
                        return Ok(());
                    }
                    if slots.entry(index, here).is_none() {
                        return Err(format!("entry {index} of term {here} was never seen"));
                    }
                    self.terms.push(here);
                }
                (None, None) => return Ok(()),
                // The entry may be covered by a snapshot, in which case the state is compared instead.
                (Some(_) | None, Some(_)) => {}
            }
            *checked = index;
        }
        Ok(())
    }
}
