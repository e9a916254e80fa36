//! Checks election safety, leader completeness and vote durability.
//!
//! Each term has at most one leader, which has all previously committed entries. A member that has persisted a vote
//! never votes for another candidate in that term, regardless of disk faults.

use super::Observation;
use super::commit::CommittedTerms;
use super::log_matching::ObservedLog;
use almadia_command::MemberId;
use std::collections::BTreeMap;

/// The leader of each term.
#[derive(Default)]
pub struct ElectionChecker {
    of: BTreeMap<u64, MemberId>,
}

impl ElectionChecker {
    /// The number of terms with a leader.
    pub fn count(&self) -> u64 {
        self.of.len() as u64
    }

    /// The highest term that has had a leader.
    pub fn newest_term(&self) -> u64 {
        self.of.last_key_value().map_or(0, |(term, _)| *term)
    }

    /// Checks a member after its role or term has changed.
    pub fn check(
        &mut self,
        observation: &Observation,
        log: &ObservedLog,
        committed: &CommittedTerms,
    ) -> Result<(), String> {
        if !observation.standing.leading {
            return Ok(());
        }
        let term = observation.standing.term.0;
        let leader = *self.of.entry(term).or_insert(observation.id);
        if leader != observation.id {
            return Err(format!(
                "term {term} has two leaders: {leader} and {}",
                observation.id
            ));
        }
        is_complete(term, observation.view.applied().0.0, log, committed)
    }
}

fn is_complete(term: u64, applied: u64, log: &ObservedLog, committed: &CommittedTerms) -> Result<(), String> {
    let newest = committed.len();
    if committed.term_at(newest).is_none_or(|newest| newest > term) {
        // An old leader that does not know of the new one yet.
        return Ok(());
    }
    let Some((first, last)) = log.bounds() else {
        // The whole log is purged, so the checkpoint must cover every committed entry.
        return match applied >= newest {
            true => Ok(()),
            false => Err(format!(
                "the leader of term {term} has no log and has applied {applied} of {newest} committed entries"
            )),
        };
    };
    for index in first..=newest {
        let wanted = committed.term_at(index);
        if log.term_at(index) != wanted {
            return Err(format!(
                "the leader of term {term} has entries {first} to {last} and term {:?} at {index}, committed is {wanted:?}",
                log.term_at(index)
            ));
        }
    }
    Ok(())
}

/// The durable vote of each member, and the winner of each term.
#[derive(Default)]
pub struct VoteChecker {
    of: BTreeMap<(MemberId, u64), MemberId>,
    won: BTreeMap<u64, MemberId>,
    newest: BTreeMap<MemberId, (u64, bool)>,
}

impl VoteChecker {
    /// Checks the vote of a member whose log is fully synced. Returns the term and candidate if the vote is new.
    pub fn check(&mut self, observation: &Observation) -> Result<Option<(u64, MemberId)>, String> {
        let Some(vote) = observation.wal.vote() else {
            return Ok(None);
        };
        let term = vote.term.0;
        let now = (term, vote.committed);
        let newest = self.newest.entry(observation.id).or_insert(now);
        if now < *newest {
            return Err(format!("it knew term {newest:?} and now knows term {now:?}"));
        }
        *newest = now;
        let is_new = !vote.committed && !self.of.contains_key(&(observation.id, term));
        // A member that voted for itself later accepts the winner of the term.
        let (kind, first) = if vote.committed {
            ("has won", *self.won.entry(term).or_insert(vote.member))
        } else {
            let name = (observation.id, term);
            ("got the vote", *self.of.entry(name).or_insert(vote.member))
        };
        if first != vote.member {
            return Err(format!(
                "as member {} has it, {first} {kind} of term {term}, and so did {}",
                observation.id, vote.member
            ));
        }
        Ok(is_new.then_some((term, vote.member)))
    }
}
