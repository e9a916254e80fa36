//! Applies the planted bugs that change the events of a watch response.

use super::event::{Event, EventBatch};
use crate::record::Record;
use almadia_command::planted::Mutant;
use std::sync::Arc;

/// Returns the batch unchanged, unless such a bug is planted.
pub(super) fn distort(batch: Arc<EventBatch>) -> Arc<EventBatch> {
    let change: fn(&mut Vec<Event>) = if Mutant::WatchSortsByKey.is_planted() {
        |events| events.sort_by(|one, other| one.record.key().cmp(other.record.key()))
    } else if Mutant::WatchOmitsKeys.is_planted() {
        |events| events.dedup_by_key(|event| event.record.mod_revision())
    } else if Mutant::WatchUpdateAsCreate.is_planted() {
        |events| events.iter_mut().for_each(mark_as_creation)
    } else {
        return batch;
    };
    let mut events = batch.events.clone();
    change(&mut events);
    EventBatch::new(events)
}

fn mark_as_creation(event: &mut Event) {
    let mut parts = event.record.parts();
    (parts.create_revision, parts.value) = (parts.main, event.record.value());
    event.record = Record::stamped(parts, &[]);
}
