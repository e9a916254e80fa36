//! Tracks this member's own role and state in the cluster.

use super::change_service::ChangeService;
use super::drain::ClientDrain;
use super::maintenance::PublishedInfo;
use super::read_replica::ReadReplica;
use super::reconcile::{ReconcileCounters, ReconcileOptions, ReconcilerState};
use super::request::ChangeRules;
use crate::member::Member;
use almadia_command::{ClusterId, MemberId};
use almadia_identity::draw_id;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Polling interval for a starting member's entry in the membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A member's identity, and its state from joining to leaving.
pub(crate) struct OwnMembership {
    cluster: ClusterId,
    own: MemberId,
    pub(super) info: PublishedInfo,
    /// The timeout of a membership change.
    request_limit: Duration,
    /// The RNG for new member IDs.
    random: Mutex<Box<dyn FnMut() -> u64 + Send>>,
    /// Caches that this member is no longer a learner. Never reset; see [`Member::is_learner`].
    has_vote: AtomicBool,
    /// Caches that this member's promotion is complete. Never reset; see [`Member::awaits_vote`].
    is_full_voter: AtomicBool,
    rules: Mutex<ChangeRules>,
    is_stopping: AtomicBool,
    removed: watch::Sender<bool>,
    reconciler_state: Arc<ReconcilerState>,
    clients: ClientDrain,
    read_replica: OnceLock<ReadReplica>,
}

impl OwnMembership {
    pub(crate) fn new(
        cluster: ClusterId,
        own: MemberId,
        info: PublishedInfo,
        request_limit: Duration,
        random: Box<dyn FnMut() -> u64 + Send>,
        changes: &ChangeService,
    ) -> Self {
        Self {
            cluster,
            own,
            info,
            request_limit,
            random: Mutex::new(random),
            has_vote: AtomicBool::new(false),
            is_full_voter: AtomicBool::new(false),
            rules: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            removed: watch::Sender::new(false),
            reconciler_state: changes.reconciler().reconciler_state().clone(),
            clients: ClientDrain::default(),
            read_replica: OnceLock::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.info.name
    }

    pub(crate) fn is_removed(&self) -> bool {
        *self.removed.borrow()
    }

    pub(crate) fn reconcile_counters(&self) -> ReconcileCounters {
        self.reconciler_state.numbers()
    }

    pub(super) fn reconciler_state(&self) -> &ReconcilerState {
        &self.reconciler_state
    }

    pub(super) fn clients(&self) -> &ClientDrain {
        &self.clients
    }
}

impl Member {
    /// Returns the cluster ID.
    pub fn cluster(&self) -> ClusterId {
        self.inner.membership.cluster
    }

    /// Returns the member ID.
    pub fn id(&self) -> MemberId {
        self.inner.membership.own
    }

    /// Marks the member as stopping. It reports not ready, but continues to serve clients.
    pub fn begin_to_stop(&self) {
        self.inner.membership.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Returns true once a stop was requested.
    pub fn is_stopping(&self) -> bool {
        self.inner.membership.is_stopping.load(Ordering::Relaxed)
    }

    /// Returns true if this member is a learner in the locally applied membership. Cheap for voters.
    pub fn is_learner(&self) -> bool {
        // A vote is permanent: a voter never becomes a learner again.
        if self.inner.membership.has_vote.load(Ordering::Relaxed) {
            return false;
        }
        let own = self.members().into_iter().find(|one| one.id == self.id());
        let has_vote = own.as_ref().is_some_and(|own| !own.is_learner);
        self.inner.membership.has_vote.store(has_vote, Ordering::Relaxed);
        own.is_some_and(|own| own.is_learner)
    }

    /// Returns true if this member was added as a voter, but cannot yet stand in for a failed voter in the quorum.
    /// Returns false for learners and read replicas. Cheap for voters.
    pub fn awaits_vote(&self) -> bool {
        let is_full_voter = &self.inner.membership.is_full_voter;
        if is_full_voter.load(Ordering::Relaxed) || self.read_replica().is_some() {
            return false;
        }
        if self.consensus().is_full_voter(self.id()) {
            // One of a pair loses its vote when its peer takes over.
            is_full_voter.store(!self.consensus().has_witness(), Ordering::Relaxed);
            return false;
        }
        !self.is_learner() && !self.is_removed(self.id())
    }

    /// Waits until [`Member::awaits_vote`] is false, or the member is stopping.
    pub async fn wait_for_vote(&self) {
        while self.awaits_vote() && !self.is_stopping() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns true if the applied membership has an outdated name or client URLs for this member.
    pub(super) fn must_publish(&self) -> bool {
        let info = &self.inner.membership.info;
        let listed = self.members().into_iter().find(|one| one.id == self.id());
        listed.is_some_and(|listed| {
            listed.info.name != info.name || listed.info.client_urls != info.client_urls
        })
    }

    /// Waits until the member list has this member's name and client URLs. The member must have caught up. Gives up
    /// after the request timeout, because a cluster that cannot write may still serve reads.
    pub async fn wait_until_published(&self) {
        let deadline = Instant::now() + self.inner.membership.request_limit;
        while self.must_publish() && Instant::now() < deadline {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Sets the rules for membership changes that clients request from this member.
    pub fn check_changes_by(&self, rules: ChangeRules) {
        *self.lock_rules() = rules;
    }

    pub(super) fn change_rules(&self) -> ChangeRules {
        *self.lock_rules()
    }

    fn lock_rules(&self) -> MutexGuard<'_, ChangeRules> {
        let rules = self.inner.membership.rules.lock();
        rules.expect("no task panics while copying a value")
    }

    /// Waits until this member learns of its removal from its own log.
    pub async fn removed(&self) {
        let mut removed = self.inner.membership.removed.subscribe();
        // The sender lives as long as this member.
        let _ = removed.wait_for(|removed| *removed).await;
    }

    /// Enables membership reconciliation while this member is the leader, and accepts join requests.
    ///
    /// # Panics
    /// When called twice.
    pub fn reconcile(&self, reconciling: ReconcileOptions) {
        self.inner.membership.reconciler_state.open(reconciling);
    }

    /// Makes this member a read replica. Called once, before it serves clients.
    pub(crate) fn serve_as(&self, replica: ReadReplica) {
        let is_new = self.inner.membership.read_replica.set(replica).is_ok();
        assert!(is_new, "a member becomes a read replica once");
    }

    pub(super) fn read_replica(&self) -> Option<&ReadReplica> {
        self.inner.membership.read_replica.get()
    }

    /// Returns true if this member is beyond the target size and must leave the cluster.
    pub fn is_surplus(&self) -> bool {
        if let Some(replica) = self.read_replica() {
            return replica.is_surplus();
        }
        let Some(reconciling) = self.inner.membership.reconciler_state.reconciling() else {
            return false;
        };
        let rank = reconciling.roll.rank(&self.inner.membership.info.name, &[]);
        let target_size = *reconciling.wished.borrow();
        rank.zip(target_size)
            .is_some_and(|(rank, target_size)| target_size > 0 && rank >= target_size)
    }

    /// Returns the last known target size of the cluster.
    pub fn wished_size(&self) -> Option<u32> {
        self.inner
            .membership
            .reconciler_state
            .reconciling()
            .and_then(|reconciling| *reconciling.wished.borrow())
    }

    /// Returns true if new members are admitted automatically.
    pub fn is_unattended(&self) -> bool {
        self.inner.membership.reconciler_state.reconciling().is_some()
    }

    pub(super) fn note_removed(&self) {
        self.inner.membership.removed.send_replace(true);
    }

    /// Returns the timeout of proposals and read confirmations.
    pub fn request_limit(&self) -> Duration {
        self.inner.membership.request_limit
    }

    /// Generates an ID for a new member.
    pub(super) fn draw_new_id(&self) -> MemberId {
        let mut random = self
            .inner
            .membership
            .random
            .lock()
            .expect("no task panics while drawing a number");
        MemberId(draw_id(&mut **random))
    }
}
