//! Takes the vote of a peer that is stopping, with or without the witness.
//!
//! A takeover is preferred, because the pair keeps its record and never lacks failover. It pauses writes for one request
//! to the witness, so a witness that is distant or failing is detached instead.

use super::local::LocalState;
use super::{TICK, Witness};
use crate::change;
use crate::error::to_text;
use crate::liveness::WitnessReport;
use crate::transfer::transfer_to;
use almadia_command::MemberId;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Time within which the witness must serve a read and a write to be used.
const PROBE_MAX: Duration = Duration::from_millis(400);

/// Maximum time for which a handover may delay the stop of a member.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

impl Witness {
    /// Stops this member from taking over, and asks its peer to. Returns false if it has asked before.
    pub(crate) fn announce_stop(&self) -> bool {
        let is_new = !self.is_stopping.swap(true, Ordering::Relaxed);
        self.publish_report(&self.local());
        is_new
    }

    /// Waits until the peer has taken this member's vote, which spares clients the time to detect the stop.
    pub(crate) async fn wait_for_handover(&self) {
        let (handle, deadline) = (&self.parts.handle, Instant::now() + HANDOVER_MAX);
        let mut transferred_vote = None;
        while Instant::now() < deadline {
            let local = self.local();
            // A peer that has been silent for a moment may return, and cannot serve alone if the witness is down.
            let report = handle.liveness.witness.of(local.peer(), HANDOVER_MAX);
            if !local.is_one_of_two() || report.is_none_or(|report| report.is_stopping) {
                return;
            }
            // This member may win the election that follows a lost transfer.
            if local.is_leader() && transferred_vote.replace(local.vote) != Some(local.vote) {
                drop(timeout_at(deadline, transfer_to(handle, MemberId(local.peer()))).await);
            }
            sleep(TICK / 10).await;
        }
    }

    pub(super) fn owes_handover(&self, local: &LocalState) -> bool {
        local.is_leader()
            && local.is_one_of_two()
            && self.is_peer_stopping(local)
            && self.impediment().is_none()
    }

    pub(super) async fn accept_handover(&self) -> Result<(), String> {
        let local = self.local();
        if let Some(id) = local.claimant.role.witness()
            && self.check_own(&local).is_ok()
            && let Ok(true) = timeout(PROBE_MAX, self.probe_record(id, true)).await
        {
            return self.take_over().await;
        }
        let (parts, local) = (&self.parts, self.local());
        if !self.owes_handover(&local) {
            return Err("the peer has stopped".to_owned());
        }
        let (term, seen) = (parts.saved_term.get(), change::membership_view(&parts.handle));
        let demoted = change::demote(&parts.handle, term, &parts.versions.changing, &seen, local.peer());
        demoted.await.map_err(to_text)?;
        self.takeovers.fetch_add(1, Ordering::Relaxed);
        let peer = local.name_of(local.peer());
        tracing::warn!(
            peer,
            "became the sole voter without the witness, because the peer is stopping"
        );
        Ok(())
    }

    pub(super) fn is_peer_stopping(&self, local: &LocalState) -> bool {
        self.peer_report(local).is_some_and(|report| report.is_stopping)
    }

    pub(super) fn peer_report(&self, local: &LocalState) -> Option<WitnessReport> {
        let liveness = &self.parts.handle.liveness;
        liveness.witness.of(local.peer(), liveness.lease)
    }
}
