//! Reports the status of this member and collects the status of its peers.
//!
//! The data is only informational. Peers are polled over the forward lane, using the IDs and addresses in the latest
//! membership entry. This needs no client address, certificate or token, and shows which members are partitioned.
//! Polling runs only while a user is watching. See docs/decisions/0011-a-console-that-asks-peers.md.

mod cluster_monitor;
pub(crate) mod inspection;
mod report;

pub(crate) use cluster_monitor::address_of;
pub use cluster_monitor::{ClusterMonitor, MemberObservation};
pub(crate) use inspection::handle_query;
pub use inspection::{HostInspector, InspectionFuture, MemberInspector, QueryHandler};
pub use report::{EventKind, FollowerProgress, Report, ReportOptions, ReportedEvent};

#[doc(hidden)]
pub use crate::released::overview::*;

use crate::event_log::{EventLog, Isolation};
use crate::leader::{LeaderResponse, LeaderResponseKind};
use crate::member::{Inner, Member};
use almadia_command::MemberId;
use almadia_consensus::PeerNetwork;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, Weak};

#[doc(hidden)]
pub use self::ProcessStatsSource as Figures;

/// Returns process-level statistics as text that is opaque to the member.
pub type ProcessStatsSource = Box<dyn Fn() -> String + Send + Sync>;

/// The state needed to build status reports and to poll peers.
pub(crate) struct OverviewState {
    event_log: EventLog,
    /// The last reported set of peers from which this member is deliberately isolated.
    isolation: Mutex<Isolation>,
    /// The members that were reported to have lost their data. It grows by at most one ID for each added member.
    lost_data: Mutex<BTreeSet<MemberId>>,
    network: Arc<dyn PeerNetwork>,
    /// The random incarnation number of this process.
    drawn: u32,
    figures: OnceLock<ProcessStatsSource>,
    query_handler: OnceLock<QueryHandler>,
    host_inspector: OnceLock<HostInspector>,
}

impl OverviewState {
    pub(crate) fn new(network: Arc<dyn PeerNetwork>, drawn: u32) -> Self {
        Self {
            event_log: EventLog::default(),
            isolation: Mutex::new(Isolation::Over),
            lost_data: Mutex::default(),
            network,
            drawn,
            figures: OnceLock::new(),
            query_handler: OnceLock::new(),
            host_inspector: OnceLock::new(),
        }
    }

    pub(crate) fn event_log(&self) -> &EventLog {
        &self.event_log
    }

    pub(crate) fn network(&self) -> Arc<dyn PeerNetwork> {
        self.network.clone()
    }

    /// Returns true the first time that it is called for a member.
    pub(crate) fn note_lost_data(&self, member: MemberId) -> bool {
        self.lost_data
            .lock()
            .expect("no panic while it is held")
            .insert(member)
    }

    pub(crate) fn set_isolation(&self, now: &Isolation) {
        let mut isolation = self.isolation.lock().expect("no panic while it is held");
        isolation.clone_from(now);
    }
}

/// Handles a status request. Returns `None` if the member has stopped.
pub(crate) fn answer(member: &Weak<Inner>, options: ReportOptions) -> Option<LeaderResponse> {
    let member = Member {
        inner: member.upgrade()?,
    };
    let kind = Some(LeaderResponseKind::StatusReport(Box::new(member.report(options))));
    Some(LeaderResponse { kind })
}
