//! Records the latest response from each peer and its time.

use super::floor::LatencyFloor;
use super::health::PeerHealth;
use super::quorum::is_majority;
use crate::raft::RaftVote;
use almadia_command::planted::Mutant;
use almadia_command::{ClusterVersion, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// A peer's response to one heartbeat that accepts this member as leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatResponse {
    pub(crate) term: Term,
    pub(crate) sent_at: Instant,
    pub(crate) received_at: Instant,
    /// Whether the peer promises not to vote for at least one lease duration after `sent_at`.
    pub(crate) grants_lease: bool,
    /// The peer's health, or `None` if its release does not report it.
    pub(crate) health: Option<PeerHealth>,
    /// Lower bound on the peer's clock skew from this member. It is negative if the peer is behind.
    pub(crate) clock_skew_ms: Option<i64>,
    /// The peer's wall clock at a moment between `sent_at` and `received_at`.
    pub(crate) wall_clock_ms: Option<u64>,
    /// The highest cluster version that the peer accepts; `None` from a release that does not report it.
    pub(crate) version_max: Option<ClusterVersion>,
}

impl HeartbeatResponse {
    pub(crate) fn round_trip(&self) -> Duration {
        self.received_at - self.sent_at
    }
}

#[derive(Debug, Default)]
struct PeerContact {
    /// Time of the last response of any kind.
    reachable_at: Option<Instant>,
    /// Time of the first request since then.
    unanswered_since: Option<Instant>,
    heartbeat: Option<HeartbeatResponse>,
    round_trips: LatencyFloor<8>,
    /// The term and the send time of the newest heartbeat for which the peer granted the lease.
    lease_granted: Option<(Term, Instant)>,
    /// The vote with which the peer last rejected a heartbeat.
    higher_vote: Option<RaftVote>,
}

/// The latest responses from all peers.
#[derive(Debug, Default)]
pub(crate) struct PeerContacts(Mutex<BTreeMap<u64, PeerContact>>);

impl PeerContacts {
    pub(crate) fn record_reachable(&self, peer: u64) {
        let mut contacts = self.lock();
        let contact = contacts.entry(peer).or_default();
        (contact.reachable_at, contact.unanswered_since) = (Some(Instant::now()), None);
    }

    pub(crate) fn record_request(&self, peer: u64) {
        self.lock()
            .entry(peer)
            .or_default()
            .unanswered_since
            .get_or_insert_with(Instant::now);
    }

    pub(crate) fn unanswered_since(&self, peer: u64) -> Option<Instant> {
        self.lock().get(&peer)?.unanswered_since
    }

    /// Records a response, even a late one. The lease that it grants starts at the heartbeat's send time.
    pub(crate) fn record_heartbeat(&self, peer: u64, response: HeartbeatResponse) {
        let mut contacts = self.lock();
        let contact = contacts.entry(peer).or_default();
        contact.round_trips.record(response.round_trip());
        if response.grants_lease {
            let at = if Mutant::LeaseDatedAtResponse.is_planted() {
                response.received_at
            } else {
                response.sent_at
            };
            contact.lease_granted = contact.lease_granted.max(Some((response.term, at)));
        }
        if contact.heartbeat.is_none_or(|last| last.term <= response.term) {
            contact.heartbeat = Some(response);
        }
    }

    pub(crate) fn record_higher_vote(&self, peer: u64, vote: RaftVote) {
        self.lock().entry(peer).or_default().higher_vote = Some(vote);
    }

    /// Returns the peer's vote if it is higher than `own`.
    pub(crate) fn higher_vote(&self, peer: u64, own: &RaftVote) -> Option<RaftVote> {
        self.lock().get(&peer)?.higher_vote.filter(|vote| vote > own)
    }

    /// The peer's last response to a heartbeat, if it is no older than `age_max`.
    pub(crate) fn heartbeat(&self, peer: u64, age_max: Duration) -> Option<HeartbeatResponse> {
        let last = self.lock().get(&peer)?.heartbeat;
        last.filter(|response| response.received_at.elapsed() <= age_max)
    }

    /// The shortest round trip of about the last second's heartbeats, or zero if there were too few.
    pub(crate) fn round_trip_min(&self, peer: u64) -> Duration {
        let floor = self.lock().get(&peer).map(|contact| contact.round_trips.get());
        floor.unwrap_or_default()
    }

    pub(crate) fn is_reachable(&self, peer: u64, age_max: Duration) -> bool {
        let at = self.lock().get(&peer).and_then(|contact| contact.reachable_at);
        at.is_some_and(|at| at.elapsed() <= age_max)
    }

    /// Returns whether a majority, including `leader`, granted the lease for heartbeats sent in `term` within
    /// `age_max`.
    pub(crate) fn confirmed_since(
        &self,
        voters: &[BTreeSet<u64>],
        (leader, term): (u64, Term),
        age_max: Duration,
    ) -> bool {
        let (contacts, now) = (self.lock(), Instant::now());
        is_majority(voters, |id| {
            let granted = contacts.get(&id).and_then(|contact| contact.lease_granted);
            id == leader || granted.is_some_and(|(of, sent_at)| of == term && now < sent_at + age_max)
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, PeerContact>> {
        self.0.lock().expect("no panic while the contacts are locked")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_millis(300);

    #[tokio::test(start_paused = true)]
    async fn lease_requires_recent_grant_in_same_term() {
        let voters = [BTreeSet::from([1, 2, 3])];
        for (term, round_trip, grants_lease, expected) in [
            (5, SPAN / 2, true, true),
            (5, SPAN, true, false),
            (5, SPAN / 2, false, false),
            (4, SPAN / 2, true, false),
        ] {
            let (contacts, sent_at) = (PeerContacts::default(), Instant::now());
            tokio::time::advance(round_trip).await;
            let response = HeartbeatResponse {
                term: Term(term),
                sent_at,
                received_at: Instant::now(),
                grants_lease,
                health: None,
                clock_skew_ms: None,
                wall_clock_ms: None,
                version_max: None,
            };
            contacts.record_heartbeat(2, response);
            assert_eq!(contacts.confirmed_since(&voters, (1, Term(5)), SPAN), expected);
            assert!(contacts.heartbeat(2, SPAN).is_some(), "the peer is alive");
        }
    }
}
