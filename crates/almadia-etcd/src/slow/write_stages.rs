//! Breaks a write's duration down by the processing stages of its log entry.

use almadia_member::Stages;
use std::time::Duration;
use tokio::time::Instant;

/// The stage names, in chronological order.
pub(crate) const WRITE_STAGES: [&str; 6] = ["queue", "forward", "sync", "replication", "apply", "response"];

/// Returns the duration of each of [`WRITE_STAGES`]. A stage with no end timestamp is merged into an adjacent one.
pub(crate) fn stage_times(begun: Instant, stages: &Stages, ended: Instant) -> [Duration; WRITE_STAGES.len()] {
    let applied = stages.applied.unwrap_or(ended).min(ended);
    let committed = match (stages.committed, stages.applied) {
        (Some(committed), _) => committed.min(applied),
        // So many commits followed while the entry waited to be applied that its own is forgotten.
        (None, Some(_)) => begun,
        (None, None) => ended,
    };
    // This member's own disk may be later than the majority.
    let [entered, received, persisted] =
        [stages.entered, stages.received, stages.persisted].map(|end| end.unwrap_or(begun).min(committed));
    let mut start = begun;
    [entered, received, persisted, committed, applied, ended].map(|end| {
        let time = end.saturating_duration_since(start);
        start += time;
        time
    })
}
