//! Reports the status of this member and collects that of the others.
//!
//! For people only; nothing decides by it. The others are asked over the forward lane, by the ids and addresses of the newest membership
//! entry, like any peer: this needs no client address, certificate or token, and it shows which member is cut off from its peers. Members
//! are asked only while a person looks. docs/decisions/0011-a-console-that-asks-peers.md has the reasons.

mod cluster_monitor;
mod report;

pub(crate) use cluster_monitor::address_of;
pub use cluster_monitor::{ClusterMonitor, MemberObservation};
pub use report::{EventKind, FollowerProgress, Report, ReportOptions, ReportedEvent};

#[doc(hidden)]
pub use crate::released::overview::*;

use crate::event_log::{EventLog, Isolation};
use crate::leader::{LeaderResponse, LeaderResponseKind};
use crate::member::{Inner, Member};
use almadia_consensus::PeerNetwork;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// Returns figures of the process around a member, as text that the member only passes on.
pub type Figures = Box<dyn Fn() -> String + Send + Sync>;

/// The state behind a member's reports and its questions to the others.
pub(crate) struct OverviewState {
    event_log: EventLog,
    /// The peers from which this member was isolated on purpose, as last reported.
    isolation: Mutex<Isolation>,
    network: Arc<dyn PeerNetwork>,
    /// The number drawn for this start of the process.
    drawn: u32,
    figures: OnceLock<Figures>,
}

impl OverviewState {
    pub(crate) fn new(network: Arc<dyn PeerNetwork>, drawn: u32) -> Self {
        Self {
            event_log: EventLog::default(),
            isolation: Mutex::new(Isolation::Over),
            network,
            drawn,
            figures: OnceLock::new(),
        }
    }

    pub(crate) fn event_log(&self) -> &EventLog {
        &self.event_log
    }

    pub(crate) fn network(&self) -> Arc<dyn PeerNetwork> {
        self.network.clone()
    }

    pub(crate) fn set_isolation(&self, now: &Isolation) {
        let mut isolation = self.isolation.lock().expect("no panic while it is held");
        isolation.clone_from(now);
    }
}

/// Answers a status question for this member; `None` once the member is gone.
pub(crate) fn answer(member: &Weak<Inner>, options: ReportOptions) -> Option<LeaderResponse> {
    let member = Member {
        inner: member.upgrade()?,
    };
    let kind = Some(LeaderResponseKind::StatusReport(Box::new(member.report(options))));
    Some(LeaderResponse { kind })
}
