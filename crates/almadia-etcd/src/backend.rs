//! Defines what the services need from a member, and the types that they exchange.

pub(crate) mod api_backend;
pub(crate) mod member_backend;

use almadia_command::{AlarmKind, ClusterId, MemberId};
use almadia_store::{Alarm, View};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

pub use crate::released::backend::*;
pub use almadia_member::backup::Backup;
pub use almadia_member::overview::{EventKind, FollowerProgress, MemberObservation, Report, ReportedEvent};
pub use almadia_member::{
    AppliedCommand, ClusterMember, Health, HealthProblem, LeaderRequestError, Member, MemberInfo, ReadError,
    Stages, Status, TimeLeft,
};
pub(crate) use api_backend::ApiBackend;

/// The ids in the header of every response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member ID.
    pub member: MemberId,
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

/// A future that resolves to the states of all members.
pub type OverviewFuture<'a> = Pin<Box<dyn Future<Output = Vec<MemberObservation>> + Send + 'a>>;

/// The peers that a member is isolated from, for fault injection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum IsolatedPeers {
    /// No peers.
    #[default]
    Nobody,
    /// The listed peers.
    Some(BTreeSet<MemberId>),
    /// All peers.
    All,
}

/// Injects faults into this process.
pub trait FaultSwitch: Debug + Send + Sync {
    /// Isolates the member in both directions, including open connections, until `heal_after` if it is set. Replaces
    /// any earlier isolation.
    fn cut(&self, from: IsolatedPeers, heal_after: Option<Duration>);

    /// Returns the peers that the member is isolated from.
    fn cut_off(&self) -> IsolatedPeers;

    /// Terminates the process shortly, without cleanup.
    fn crash(&self);
}

/// Returns the replicated alarms and the local, self-clearing ones (low disk space, repair in progress).
pub(crate) fn active_alarms(status: &Status, view: &View) -> Vec<Alarm> {
    let mut alarms: Vec<Alarm> = view.alarms().raised().collect();
    for kind in own_alarms(status) {
        let alarm = Alarm {
            kind: kind as i32,
            member: status.member,
        };
        if !alarms.contains(&alarm) {
            alarms.push(alarm);
        }
    }
    alarms
}

/// Returns this member's local alarms, which clear automatically.
pub(crate) fn own_alarms(status: &Status) -> impl Iterator<Item = AlarmKind> {
    let own = [
        (status.no_space, AlarmKind::NoSpace),
        (status.corrupt, AlarmKind::Corrupt),
    ];
    own.into_iter().filter(|(is_so, _)| *is_so).map(|(_, kind)| kind)
}
