//! Reports the status of the witness.

use crate::member::Member;
use almadia_metrics::MetricsWriter;
use almadia_witness::{WitnessState, WitnessStatus};

impl Member {
    /// Returns the status of the witness, or `None` without `--witness`.
    pub fn witness_status(&self) -> Option<WitnessStatus> {
        self.consensus().witness_status()
    }

    #[rustfmt::skip] // One metric a line.
    pub(crate) fn write_witness(&self, writer: &mut MetricsWriter) {
        let Some(status) = self.witness_status() else { return };
        for name in WitnessState::NAMES {
            writer.gauge_of("almadia_witness_state", "Whether the pair is in the given state, as this member sees it (1 or 0).", &[("state", name)], status.state.name() == *name);
        }
        writer.gauge("almadia_witness_reachable", "Whether the witness's store has passed its self-test and served this member's latest requests (1 or 0).", status.is_reachable);
        writer.counter("almadia_witness_takeovers_total", "Number of times that this member has become the sole voter.", status.takeovers);
    }
}
