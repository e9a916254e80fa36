//! Checks that the committed log contains each acknowledged write once, in real-time order.
//!
//! Each write must be at the revision that its client received.

use super::commit::CommittedTerms;
use super::log_matching::ObservedEntries;
use super::state::{Reference, content_of};
use crate::clients::authentication::as_if_disabled;
use crate::clients::recorder::{AcknowledgedCall, RunRecording};
use almadia_command::{Kind, MemberId, Proposal};
use almadia_wal::EntryKind;
use std::collections::BTreeMap;

/// Checks all acknowledged writes against the committed log.
pub fn check(
    recorded: &RunRecording,
    committed: &CommittedTerms,
    slots: &ObservedEntries,
    reference: &Reference,
) -> Result<(), String> {
    for one in &recorded.acknowledged {
        is_there(one, committed, slots, reference)?;
    }
    are_in_order(&recorded.acknowledged)
}

fn is_there(
    one: &AcknowledgedCall,
    committed: &CommittedTerms,
    slots: &ObservedEntries,
    reference: &Reference,
) -> Result<(), String> {
    let applied = &one.applied;
    let (index, term) = (applied.index.0, applied.term.0);
    if committed.term_at(index) != Some(term) {
        return Err(format!(
            "acknowledged at {index} in term {term}; committed there is term {:?}",
            committed.term_at(index)
        ));
    }
    let entry = slots.entry(index, term);
    let entry = entry.ok_or_else(|| format!("entry {index} of term {term} was never seen"))?;
    let mut content = as_if_disabled(content_of(entry)?);
    content.time_ms = 0;
    if content.encode_bytes() != applied.command {
        return Err(format!(
            "acknowledged at {index}, but another command or author stands there: {content:?}"
        ));
    }
    // The rest of the response is compared with the reference model.
    let wanted = reference.revision_after(index);
    if wanted != Some(applied.revision) {
        return Err(format!(
            "at {index} the client was told revision {}, wanted {wanted:?}",
            applied.revision
        ));
    }
    Ok(())
}

/// Checks that a request sent after another was acknowledged has a higher log index.
fn are_in_order(acknowledged: &[AcknowledgedCall]) -> Result<(), String> {
    let mut by_return: Vec<&AcknowledgedCall> = acknowledged.iter().collect();
    by_return.sort_by_key(|one| one.returned_us);
    let mut by_invocation = by_return.clone();
    by_invocation.sort_by_key(|one| one.invoked_us);
    let mut returned = by_return.into_iter().peekable();
    let mut highest = 0;
    for one in by_invocation {
        while let Some(earlier) = returned.next_if(|earlier| earlier.returned_us < one.invoked_us) {
            highest = highest.max(earlier.applied.index.0);
        }
        if one.applied.index.0 <= highest {
            return Err(format!(
                "asked at {} us and put at {}, when {highest} was acknowledged already",
                one.invoked_us, one.applied.index
            ));
        }
    }
    Ok(())
}

/// Checks that no proposal is committed twice, and that no request is committed through two proposals.
pub fn once(
    recorded: &RunRecording,
    committed: &CommittedTerms,
    slots: &ObservedEntries,
) -> Result<(), String> {
    let (mut tickets, mut commands) = (BTreeMap::new(), BTreeMap::new());
    for index in 1..=committed.len() {
        let term = committed.term_at(index).unwrap_or_default();
        let Some(entry) = slots.entry(index, term) else {
            continue;
        };
        if entry.kind != EntryKind::Command {
            continue;
        }
        let Ok(proposal) = Proposal::from_parts(entry.data.clone(), entry.checksum) else {
            return Err(format!("entry {index} is damaged"));
        };
        // The leader's own entries have no origin and no ticket.
        if proposal.origin() == MemberId(0) {
            continue;
        }
        let ticket = (proposal.origin(), proposal.ticket());
        if let Some(first) = tickets.insert(ticket, index) {
            return Err(format!(
                "the ticket of a proposal of {} stands at {first} and at {index}",
                proposal.origin()
            ));
        }
        // Values are unique unless a client retries, so a duplicate command was executed twice. A command that was
        // rejected because authentication had just been enabled is proposed again with an actor.
        let mut command = content_of(entry)?.command;
        let actor = command.actor.take().map(|actor| actor.user);
        let bytes = command.encode_bytes();
        if matches!(command.kind, Some(Kind::Put(_) | Kind::Txn(_)))
            && !recorded.retried.contains(&bytes)
            && let Some(first) = commands.insert((bytes, actor), index)
        {
            return Err(format!("a command stands at {first} and at {index}"));
        }
    }
    Ok(())
}
