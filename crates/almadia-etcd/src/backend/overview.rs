//! Defines how the console and the Diagnosis service observe the members.

use super::{Member, OverviewFuture};
use almadia_member::overview::MemberInspector;

/// Provides the state of all members to the console.
pub trait OverviewBackend {
    /// Returns a monitor for the members' states, which is idle until it is polled.
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor>;

    /// Adds the API layer's statistics to this member's reports.
    fn add_to_reports(&self, _figures: almadia_member::overview::ProcessStatsSource) {}

    /// Returns the diagnostic operations; `None` for a backend without peers or a disk.
    fn inspector(&self) -> Option<MemberInspector> {
        None
    }
}

/// Polls the state of all members.
pub trait ClusterMonitor: Send {
    /// Polls each member once. A member that does not respond in time is listed without a state.
    fn look(&mut self) -> OverviewFuture<'_>;
}

impl ClusterMonitor for almadia_member::overview::ClusterMonitor {
    fn look(&mut self) -> OverviewFuture<'_> {
        Box::pin(Self::look(self))
    }
}

impl OverviewBackend for Member {
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor> {
        Box::new(Self::cluster_monitor(self))
    }

    fn add_to_reports(&self, figures: almadia_member::overview::ProcessStatsSource) {
        Self::add_to_reports(self, figures);
    }

    fn inspector(&self) -> Option<MemberInspector> {
        Some(Self::inspector(self))
    }
}
