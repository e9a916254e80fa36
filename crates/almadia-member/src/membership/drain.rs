//! Drains client requests before a scale-down removes the member.
//!
//! The member serves clients until draining is the last step before its removal. It then rejects new requests, finishes
//! those in flight, and notifies the leader, which removes it. No request is interrupted.
//!
//! This module implements the sequence and the timeout. The client services perform the drain.

use super::request::{Change, Leave};
use crate::member::Member;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Interval for checking whether this member is beyond the target size.
const TICK: Duration = Duration::from_millis(100);

/// Interval between leave requests to the leader.
const REPEAT: Duration = Duration::from_millis(500);

/// Timeout of the drain, after which the leader is notified regardless.
const FINISH_MAX: Duration = Duration::from_secs(5);

/// The progress of the client drain. Only a restart resets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DrainState {
    /// Clients are served.
    #[default]
    Serving,
    /// The drain started at the given time, and the leader is waiting for it.
    Draining(Instant),
    /// No requests are in flight, and new ones are rejected.
    Drained,
}

/// The shared drain state, which tasks can wait on.
#[derive(Debug, Default)]
pub(super) struct ClientDrain(watch::Sender<DrainState>);

impl ClientDrain {
    fn are_served(&self) -> bool {
        match *self.0.borrow() {
            DrainState::Serving => true,
            DrainState::Draining(since) => since.elapsed() < FINISH_MAX,
            DrainState::Drained => false,
        }
    }

    fn begin_to_part(&self) {
        self.0.send_if_modified(|drain_state| {
            let is_new = *drain_state == DrainState::Serving;
            if is_new {
                *drain_state = DrainState::Draining(Instant::now());
            }
            is_new
        });
    }

    async fn reach(&self, is_reached: impl FnMut(&DrainState) -> bool) {
        // The sender lives as long as this member.
        let _ = self.0.subscribe().wait_for(is_reached).await;
    }
}

impl Member {
    /// Waits until this member is the next to be removed and must drain its clients. The client services must then
    /// reject new requests, finish those in flight, and call [`Member::serves_nobody`].
    pub async fn is_next_to_leave(&self) {
        let begun = |drain_state: &DrainState| *drain_state != DrainState::Serving;
        self.inner.membership.clients().reach(begun).await;
    }

    /// Marks the client drain as complete, so that a scale-down can remove this member.
    pub fn serves_nobody(&self) {
        self.inner
            .membership
            .clients()
            .0
            .send_replace(DrainState::Drained);
    }

    /// Waits until the target size includes this member.
    pub async fn is_wanted(&self) {
        let reconciling = self.inner.membership.reconciler_state().reconciling();
        let of_voters = reconciling.map(|reconciling| &reconciling.wished);
        let of_replicas = self.read_replica().map(|replica| &replica.target_size);
        let Some(mut target_size) = of_replicas.or(of_voters).cloned() else {
            return;
        };
        while self.is_surplus() {
            if target_size.changed().await.is_err() {
                // No task is left that could change it.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Sends leave requests while this member is beyond the target size, and immediately after the drain completes. The
/// leader never removes a running member that has not acknowledged the new size.
pub(super) async fn leave(member: &Member) {
    let clients = member.inner.membership.clients();
    let mut ticks = member.consensus().ticks(TICK);
    loop {
        ticks.tick().await;
        if !member.is_surplus() {
            continue;
        }
        if member.read_replica().is_some() {
            leave_as_replica(member, clients).await;
            continue;
        }
        let serves_clients = clients.are_served();
        let leave = Leave {
            member: member.id().0,
            serves_clients,
        };
        // The request is repeated if there is no response, or if another member leaves first.
        if member
            .ask_for(bytes::Bytes::new(), Change::Leave(leave))
            .await
            .is_ok()
        {
            clients.begin_to_part();
        }
        tokio::select! {
            () = sleep(REPEAT) => {}
            () = clients.reach(|drain_state| *drain_state == DrainState::Drained), if serves_clients => {}
        }
    }
}

/// Drains a read replica and requests its removal. It does not wait for other members, as it is in no quorum.
async fn leave_as_replica(member: &Member, clients: &ClientDrain) {
    clients.begin_to_part();
    let removal = Change::Remove(member.id().0);
    if !clients.are_served() && member.ask_for(bytes::Bytes::new(), removal).await.is_ok() {
        member.note_removed();
    }
}
