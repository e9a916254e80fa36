//! Defines a member's lifecycle phases for metrics and status output.

use almadia_metrics::MetricsWriter;

/// Error message prefix used while the member is starting. Released clients match on it, so it must not change.
pub const NOT_YET: &str = "this member does not serve yet: ";

/// The lifecycle phase of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The member is waiting to bootstrap a cluster with its peers.
    Founding,
    /// The member is waiting to be admitted to a cluster.
    Admission,
    /// The member belongs to a cluster and is loading its log and store.
    Starting,
    /// The member replicates the log but does not vote yet.
    Learner,
    /// The member is a voter.
    Member,
    /// A stop was requested.
    Stopping,
    /// A stop was requested during a scale-down, so the member leaves the cluster first.
    Leaving,
    /// The member was removed or replaced.
    Removed,
}

impl Phase {
    /// All phases, in their usual order.
    pub const ALL: [Self; 8] = [
        Self::Founding,
        Self::Admission,
        Self::Starting,
        Self::Learner,
        Self::Member,
        Self::Stopping,
        Self::Leaving,
        Self::Removed,
    ];

    /// The metric that shows the phase: one series for each name, 1 for the current phase and 0 for the others.
    pub const METRIC: &'static str = "almadia_member_state";

    /// The metric's help text.
    pub const METRIC_HELP: &'static str =
        "Lifecycle state of this member: 1 for the current state and 0 for all others.";

    /// Writes the metric of this phase.
    pub fn write(self, writer: &mut MetricsWriter) {
        for phase in Self::ALL {
            let labels = [("state", phase.name())];
            writer.gauge_of(Self::METRIC, Self::METRIC_HELP, &labels, phase == self);
        }
    }

    /// Returns the phase's name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Founding => "founding",
            Self::Admission => "admission",
            Self::Starting => "starting",
            Self::Learner => "learner",
            Self::Member => "member",
            Self::Stopping => "stopping",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_names_are_unique() {
        let names: std::collections::BTreeSet<_> = Phase::ALL.into_iter().map(Phase::name).collect();
        assert_eq!(names.len(), Phase::ALL.len());
    }
}
