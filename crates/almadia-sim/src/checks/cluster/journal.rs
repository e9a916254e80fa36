//! Checks that all members have the same journal, numbered without gaps.
//!
//! The reference store cannot produce the journal, because only the consensus layer describes membership changes. Each
//! event is therefore compared with the first one observed at its sequence number.

use almadia_store::Journal;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The payloads of all events observed on any member.
#[derive(Default)]
pub(super) struct KnownEvents(BTreeMap<u64, Bytes>);

impl KnownEvents {
    /// Compares the events after sequence number `checked`, and advances `checked`.
    pub(super) fn check(&mut self, journal: &Journal, checked: &mut u64) -> Result<(), String> {
        if journal.last_sequence() == *checked {
            return Ok(());
        }
        for event in journal.events_from(*checked + 1) {
            let sequence = event.sequence;
            if sequence > journal.complete_from().max(*checked + 1) {
                return Err(format!("its journal goes from event {checked} to {sequence}"));
            }
            if *self.0.entry(sequence).or_insert_with(|| event.payload.clone()) != event.payload {
                let (what, provenance) = (event.description(), &event.provenance);
                return Err(format!(
                    "its event {sequence} is not that of others: {what}, {provenance:?}"
                ));
            }
            *checked = sequence;
        }
        Ok(())
    }
}
