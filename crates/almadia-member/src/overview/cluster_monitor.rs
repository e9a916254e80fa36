//! Polls the status of all members over persistent pipes.

use super::report::{Report, ReportOptions};
use crate::forward::wire;
use crate::leader::{LeaderRequestKind, LeaderResponseKind};
use crate::member::Member;
use almadia_command::{LogIndex, MemberId};
use almadia_consensus::{ClusterMember, Lane, PeerAddress, PeerNetwork, Pipe};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Timeout of a status request, so that a dead member does not delay the others.
const ANSWER_MAX: Duration = Duration::from_millis(400);

/// Number of log tail entries requested from each member.
const TAIL_ENTRIES: u32 = 40;

/// A member's status in one round.
#[derive(Clone, Debug)]
pub struct MemberObservation {
    /// The observed member.
    pub member: ClusterMember,
    /// The member's report, or `None` if it did not respond in this round.
    pub report: Option<Report>,
    /// The response time, or `None` for the local member or if there was no response.
    pub round_trip: Option<Duration>,
    /// The time since the last response, or `None` if the member has never responded.
    pub silent_for: Option<Duration>,
}

/// Polling interval for a peer's applied index.
const APPLIED_PAUSE: Duration = Duration::from_millis(5);

/// Monitors all members until it is dropped, which closes its pipes.
pub struct ClusterMonitor {
    member: Member,
    lines: BTreeMap<MemberId, MonitorConnection>,
}

/// The pipe to one member, and its last report.
#[derive(Default)]
struct MonitorConnection {
    pipe: Option<Pipe>,
    /// Set for a console, which must not use up the connections that a failover needs.
    is_observer: bool,
    number: u64,
    known: ReportOptions,
    heard: Option<Instant>,
    newest: Option<(Report, Option<Duration>)>,
}

impl Member {
    /// Creates a monitor for all members.
    pub fn cluster_monitor(&self) -> ClusterMonitor {
        ClusterMonitor {
            member: self.clone(),
            lines: BTreeMap::new(),
        }
    }

    /// Waits until another member reports that it has applied the log up to `index`.
    pub(crate) async fn has_applied(&self, id: MemberId, index: LogIndex) {
        if id == self.id() {
            return;
        }
        let mut line = MonitorConnection::default();
        loop {
            let members = self.inner.consensus.members();
            let Some(peer) = members.iter().find(|one| one.id == id) else {
                return;
            };
            line = line.ask(self.inner.overview.network(), address_of(peer)).await;
            let applied = line.newest.take().map_or(0, |(report, _)| report.applied);
            if applied >= index.0 {
                return;
            }
            sleep(APPLIED_PAUSE).await;
        }
    }
}

pub(crate) fn address_of(member: &ClusterMember) -> PeerAddress {
    PeerAddress {
        member: member.id,
        name: member.info.name.clone(),
        urls: member.info.peer_urls.clone(),
    }
}

impl ClusterMonitor {
    /// Polls every member of the latest membership once. The results are sorted by member ID.
    pub async fn look(&mut self) -> Vec<MemberObservation> {
        let members = self.member.inner.consensus.members();
        let mut lines = std::mem::take(&mut self.lines);
        let mut asked = JoinSet::new();
        for membered in &members {
            let mut line = lines.remove(&membered.id).unwrap_or_default();
            line.known.tail = TAIL_ENTRIES;
            line.is_observer = true;
            if membered.id == self.member.id() {
                line.take(self.member.report(line.known), None);
                self.lines.insert(membered.id, line);
                continue;
            }
            let network = self.member.inner.overview.network();
            let address = address_of(membered);
            asked.spawn(async move { (address.member, line.ask(network, address).await) });
        }
        while let Some(answered) = asked.join_next().await {
            // The runtime reports a task that panicked, and its connection state is recreated.
            if let Ok((id, line)) = answered {
                self.lines.insert(id, line);
            }
        }
        members
            .into_iter()
            .map(|membered| self.observation(membered))
            .collect()
    }

    fn observation(&mut self, member: ClusterMember) -> MemberObservation {
        let line = self.lines.entry(member.id).or_default();
        let (report, round_trip) = line.newest.take().unzip();
        MemberObservation {
            member,
            report,
            round_trip: round_trip.flatten(),
            silent_for: line.heard.map(|heard| heard.elapsed()),
        }
    }
}

impl MonitorConnection {
    /// Sends a status request and records the response, if any.
    async fn ask(mut self, network: Arc<dyn PeerNetwork>, address: PeerAddress) -> Self {
        let began = Instant::now();
        match timeout(ANSWER_MAX, self.answer(network, address)).await {
            Ok(Some(report)) => self.take(report, Some(began.elapsed())),
            // Drop the pipe, so that a late response is not matched to the next request.
            Ok(None) | Err(_) => self.pipe = None,
        }
        self
    }

    async fn answer(&mut self, network: Arc<dyn PeerNetwork>, address: PeerAddress) -> Option<Report> {
        if self.pipe.is_none() {
            let dialed = match self.is_observer {
                true => network.dial_new(address, Lane::Forward),
                false => network.dial(address, Lane::Forward),
            };
            self.pipe = dialed.await.ok();
        }
        let pipe = self.pipe.as_mut()?;
        self.number += 1;
        let question = LeaderRequestKind::StatusQuery(self.known);
        match wire::ask(pipe, self.number, question).await? {
            LeaderResponseKind::StatusReport(report) => Some(*report),
            _ => None,
        }
    }

    fn take(&mut self, report: Report, round_trip: Option<Duration>) {
        if report.life != self.known.life {
            self.known.after = 0;
        }
        self.known.life = report.life;
        let newest = report.events.last().map(|event| event.number);
        self.known.after = newest.unwrap_or(self.known.after);
        self.heard = Some(Instant::now());
        self.newest = Some((report, round_trip));
    }
}
