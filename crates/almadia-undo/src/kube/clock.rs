//! Estimates when revisions of etcd were written, from the times in the objects.

use almadia_kube::{Layout, decode};
use almadia_proto::mvccpb::KeyValue;

use crate::history::parse_time;
use crate::undo::kubernetes::content::items;

/// Revisions and their times in whole seconds, both ascending.
#[derive(Default)]
pub(super) struct InferredClock(Vec<(i64, u64)>);

impl InferredClock {
    /// Takes the time from `managedFields`, which the API server sets, because the clock of a node may be wrong.
    pub(super) fn observe(&mut self, layout: &Layout, pair: &KeyValue) {
        let resource = layout.parse(&pair.key).map(|object| object.resource);
        // Another write may leave all times as they were, so it counts only if it advances the clock.
        let is_fresh = pair.version == 1 || resource == Some("leases");
        if !is_fresh && (self.0.is_empty() || resource == Some("pods")) {
            return;
        }
        let object = decode(&pair.value).unwrap_or_default();
        let entries = items(&object["metadata"]["managedFields"]).iter();
        let newest = parse_time("time", entries.filter_map(|entry| entry["time"].as_str()).max());
        if let Some(time_ms) = newest.ok().flatten().and_then(|time| time.time_ms(0))
            && time_ms >= self.earliest_ms(pair.mod_revision) + u64::from(!is_fresh)
        {
            // Only the first and the last revision of a second matter.
            if matches!(self.0[..], [.., (_, first_ms), _] if first_ms == time_ms) {
                self.0.pop();
            }
            self.0.push((pair.mod_revision, time_ms));
        }
    }

    /// A time that is not after that of the revision, or 0.
    pub(super) fn earliest_ms(&self, revision: i64) -> u64 {
        let before = &self.0[..self.0.partition_point(|tick| tick.0 <= revision)];
        before.last().map_or(0, |tick| tick.1)
    }

    /// The time that is known to have passed between two revisions, to the second.
    pub(super) fn elapsed_ms(&self, from: i64, to: i64) -> u64 {
        let after = self.0.get(self.0.partition_point(|tick| tick.0 < from));
        after.map_or(0, |tick| self.earliest_ms(to).saturating_sub(tick.1))
    }
}
