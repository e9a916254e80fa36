//! Drains client requests before a scale-down removes the member.
//!
//! The member serves clients for as long as the leader keeps it. Once only its clients prevent the removal, the calls under way finish, new
//! ones are rejected, and the leader receives a report; only then it removes the member. So no call is cut off.
//!
//! This module has the order and the time limit; the client services do the rest.

use super::request::{Change, Leave};
use crate::member::Member;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Between two checks whether this member is beyond the target size.
const TICK: Duration = Duration::from_millis(100);

/// Between two reports to the leader that this member must leave.
const REPEAT: Duration = Duration::from_millis(500);

/// The client services get this long to finish; after that, the leader receives the report in any case.
const FINISH_MAX: Duration = Duration::from_secs(5);

/// The progress of draining this member's clients. Only a restart of the process goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DrainState {
    /// Clients are served.
    #[default]
    Serving,
    /// Their calls must finish, since this moment; the leader waits.
    Draining(Instant),
    /// No calls are under way, and new ones are rejected.
    Drained,
}

/// The drain's state, for the tasks that wait for it.
#[derive(Debug, Default)]
pub(super) struct Clients(watch::Sender<DrainState>);

impl Clients {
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
    /// Returns once this member is the next to leave for good and only its clients prevent it: the client services must finish their calls,
    /// reject new ones, and then call [`Member::serves_nobody`].
    pub async fn is_next_to_leave(&self) {
        let begun = |drain_state: &DrainState| *drain_state != DrainState::Serving;
        self.inner.membership.clients().reach(begun).await;
    }

    /// Reports that no client call is under way on this member and none can begin: a scale-down may remove it now.
    pub fn serves_nobody(&self) {
        self.inner
            .membership
            .clients()
            .0
            .send_replace(DrainState::Drained);
    }

    /// Returns once the target size includes this member.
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

/// Reports to the leader that this member is beyond the target size, for as long as it is: the leader removes no running member that does
/// not know the new size. Reports again at once when the clients are drained.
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
        // Without an answer, or when it is not this member's turn, the report is repeated.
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

/// No quorum needs a read replica, so it waits for no turn: it drains its clients and requests its own removal.
async fn leave_as_replica(member: &Member, clients: &Clients) {
    clients.begin_to_part();
    let removal = Change::Remove(member.id().0);
    if !clients.are_served() && member.ask_for(bytes::Bytes::new(), removal).await.is_ok() {
        member.note_removed();
    }
}
