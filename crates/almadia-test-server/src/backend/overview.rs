//! Fakes the console backend, with a responsive leader and an unreachable member.

use super::{FakeBackend, MEMBER, TERM};
use almadia_etcd::{
    Backend, ClusterMonitor, EventKind, MemberObservation, OverviewBackend, OverviewFuture, Report,
    ReportedEvent, Status,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Counts cluster state polls and open monitors.
#[derive(Debug, Default)]
pub struct MonitorCounts {
    /// The number of polls of the cluster state.
    pub looks: AtomicU64,
    /// The number of open monitors.
    pub open: AtomicU64,
}

struct FakeMonitor {
    counts: Arc<MonitorCounts>,
    status: Status,
    events: Vec<ReportedEvent>,
}

impl OverviewBackend for FakeBackend {
    fn cluster_monitor(&self) -> Box<dyn ClusterMonitor> {
        self.monitors.open.fetch_add(1, Ordering::SeqCst);
        Box::new(FakeMonitor {
            counts: self.monitors.clone(),
            status: self.status(),
            events: vec![elected()],
        })
    }
}

/// Returns a sample election event for the fake event log.
fn elected() -> ReportedEvent {
    ReportedEvent {
        number: 1,
        age_ms: 5,
        kind: EventKind::Leader as i32,
        term: TERM.get(),
        ..ReportedEvent::default()
    }
}

impl ClusterMonitor for FakeMonitor {
    fn look(&mut self) -> OverviewFuture<'_> {
        self.counts.looks.fetch_add(1, Ordering::SeqCst);
        let events = std::mem::take(&mut self.events);
        let status = &self.status;
        let others = status.members.iter().map(|member| member.id.get());
        let others: Vec<u64> = others.filter(|id| *id != MEMBER.get()).collect();
        let sightings = status.members.iter().map(|member| MemberObservation {
            member: member.clone(),
            report: (member.id == MEMBER).then(|| Report {
                life: 1,
                term: status.term.get(),
                role: 3,
                leader: MEMBER.get(),
                last: status.last_log.get(),
                committed: status.committed.get(),
                events: events.clone(),
                cut_from: others.clone(),
                hears_leader: Some(true),
                ..Report::default()
            }),
            round_trip: None,
            silent_for: (member.id == MEMBER).then_some(Duration::ZERO),
        });
        let sightings: Vec<MemberObservation> = sightings.collect();
        Box::pin(std::future::ready(sightings))
    }
}

impl Drop for FakeMonitor {
    fn drop(&mut self) {
        self.counts.open.fetch_sub(1, Ordering::SeqCst);
    }
}
