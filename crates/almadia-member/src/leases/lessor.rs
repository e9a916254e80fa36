//! Revokes expired leases and checkpoints remaining TTLs on the leader.
//!
//! Timers start once all entries of earlier terms are applied. Before a revocation, the leader confirms its leadership,
//! and the entry carries the term in which the lease expired. A paused or partitioned leader therefore cannot revoke a
//! lease that its successor renews. Renewals and TTL queries use the leader lease while it is valid.

use super::clock::{CONFIRM_INTERVAL, LeaseClock, UNCONFIRMED_MAX};
use super::timers::{LeaseTimers, RenewalOutcome};
use crate::leader::{KeepAliveResults, RENEWAL_DECLINED, RENEWAL_PENDING, Renewal};
use crate::proposer::ProposalQueue;
use crate::reads::{ApplyWaitResult, wait_until_applied};
use crate::request_error::RequestError;
use almadia_command::planted::Mutant;
use almadia_command::{
    Actor, Command, Kind, LeaseCheckpoint, LeaseId, LeaseRemaining, LeaseRevoke, LogIndex, Term,
};
use almadia_consensus::internal::renewal_proof;
use almadia_consensus::{Consensus, LeaderState};
use almadia_store::LeaseTable;
use almadia_store::Refusal;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Maximum number of revocations in flight, so that a mass expiry does not starve clients.
const REVOKING_MAX: usize = 512;

/// Maximum number of leases in one checkpoint.
const CHECKPOINT_LEASES_MAX: usize = 1000;

/// Delay before retrying a failed revocation or checkpoint.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The dependencies of the lessor task.
pub(crate) struct LessorContext {
    /// Provides the leadership state and the store's views.
    pub consensus: Consensus,
    /// Proposes commands.
    pub proposals: ProposalQueue,
    /// The applied index. It is updated after the corresponding view is published.
    pub applied: watch::Receiver<LogIndex>,
    /// Signals changes of the leases, after their view is published.
    pub leases: watch::Receiver<LeaseTable>,
}

/// The result of asking for a lease's remaining TTL.
pub(crate) enum TtlLookup {
    Found {
        granted_s: i64,
        remaining: Duration,
    },
    /// The lease does not exist.
    NotFound,
    /// This member cannot confirm that it leads.
    NotLeader,
}

/// The leader's lease state. Cheap to clone, and empty on followers.
#[derive(Clone)]
pub(crate) struct Lessor {
    inner: Arc<LessorState>,
}

struct LessorState {
    runtime: Handle,
    consensus: Consensus,
    applied: watch::Receiver<LogIndex>,
    timers: Mutex<Option<(LeaseTimers, LeaseClock)>>,
    /// Signals that a checkpoint or revocation may be due.
    work_due: Notify,
}

impl Lessor {
    /// Spawns the lessor task on the current runtime. The task exits when consensus stops.
    pub(crate) fn start(parts: LessorContext) -> Self {
        let lessor = Self {
            inner: Arc::new(LessorState {
                runtime: Handle::current(),
                consensus: parts.consensus.clone(),
                applied: parts.applied.clone(),
                timers: Mutex::new(None),
                work_due: Notify::new(),
            }),
        };
        let task = LessorTask {
            lessor: lessor.clone(),
            standing: parts.consensus.standing(),
            parts,
        };
        if Mutant::FollowerExpires.is_planted() {
            let parts = &task.parts;
            tokio::spawn(expire_on_follower(
                parts.consensus.clone(),
                parts.proposals.clone(),
            ));
        }
        tokio::spawn(task.run());
        lessor
    }

    /// Renews leases. Returns `None` if leadership is unconfirmed.
    pub(crate) async fn keep_alive(&self, renewals: &[Renewal]) -> Option<KeepAliveResults> {
        let leases = Vec::from_iter(renewals.iter().map(|renewal| LeaseId(renewal.lease)));
        if !self.is_confirmed(&leases) && !Mutant::KeepAliveUnconfirmed.is_planted() {
            // An authorized holder has done its part, even if it gives up before the response. Extending a lease is always safe.
            if !Mutant::LeaseTimePassesInOutage.is_planted() {
                self.renew(renewals.iter().filter(|renewal| renewal.condition.is_none()));
            }
            let mut confirming = pin!(self.confirm(Some(&leases)));
            let prompt = timeout(UNCONFIRMED_MAX, &mut confirming).await;
            if prompt != Ok(Some(())) {
                // In an outage, the permissions that this member knows are the newest available.
                self.renew(renewals.iter().filter(|renewal| renewal.condition.is_some()));
            }
            match prompt {
                Ok(confirmed) => confirmed?,
                Err(_) => confirming.await?,
            }
        }
        self.renew(renewals.iter()).map(|ttls| KeepAliveResults { ttls })
    }

    fn renew<'a>(&self, renewals: impl Iterator<Item = &'a Renewal>) -> Option<Vec<i64>> {
        let view = self.inner.consensus.view();
        let ttls = self.with_timers(|timers, now| {
            Vec::from_iter(renewals.map(|Renewal { lease, condition }| {
                let lease = LeaseId(*lease);
                if condition
                    .as_ref()
                    .is_some_and(|condition| !condition.holds(&view, lease))
                {
                    return RENEWAL_DECLINED;
                }
                match timers.renew(lease, now) {
                    RenewalOutcome::Renewed(ttl) => ttl,
                    RenewalOutcome::Unknown => 0,
                    RenewalOutcome::Pending => RENEWAL_PENDING,
                }
            }))
        })?;
        if ttls.contains(&RENEWAL_PENDING) {
            self.inner.work_due.notify_one();
        }
        Some(ttls)
    }

    /// Renews one lease locally and returns its TTL in seconds, or 0 if it does not exist. Returns `None` if leadership
    /// is unconfirmed or a log entry is needed first.
    pub(crate) fn renew_at_once(&self, lease: LeaseId) -> Option<i64> {
        let leads = renewal_proof(&self.inner.consensus, Some(&[lease]))?;
        let mut guard = self.timers();
        let (timers, clock) = guard.as_mut().filter(|(timers, _)| timers.term() == leads.term)?;
        // Loaded under the lock, so that no older view comes after a newer one.
        let view = self.inner.consensus.view();
        if view.applied().0 < leads.committed {
            return None;
        }
        let now = clock.now(Instant::now());
        timers.catch_up(view.leases(), now);
        match timers.renew(lease, now) {
            RenewalOutcome::Renewed(ttl) => Some(ttl),
            RenewalOutcome::Unknown => Some(0),
            RenewalOutcome::Pending => None,
        }
    }

    pub(crate) async fn time_left(&self, lease: LeaseId) -> TtlLookup {
        if self.confirm(Some(&[lease])).await.is_none() {
            return TtlLookup::NotLeader;
        }
        let lookup = self.with_timers(|timers, now| match timers.time_left(lease, now) {
            Some((granted_s, remaining)) => TtlLookup::Found { granted_s, remaining },
            None => TtlLookup::NotFound,
        });
        lookup.unwrap_or(TtlLookup::NotLeader)
    }

    /// Returns all leases in order of expiry.
    pub(crate) async fn by_expiry(&self) -> Option<Vec<LeaseId>> {
        self.confirm(None).await?;
        let lessor = self.clone();
        // A follower's request arrives on the Raft thread, which must not sort a million leases.
        let sorted = self.inner.runtime.spawn(async move {
            let mut deadlines = lessor.with_timers(|timers, _| timers.deadlines())?;
            deadlines.sort_unstable();
            Some(deadlines.into_iter().map(|(_, lease)| lease).collect())
        });
        sorted.await.ok()?
    }

    /// Confirms leadership and waits until the acknowledged writes that affect `leases`, or any lease, are applied, so that a
    /// grant through another member is visible. Uses the leader lease if possible, and a quorum round trip otherwise.
    async fn confirm(&self, leases: Option<&[LeaseId]>) -> Option<()> {
        let inner = &self.inner;
        let mut standing = inner.consensus.standing();
        standing.borrow_and_update();
        let read_index = || async { inner.consensus.read_index().await.ok() };
        let index = match renewal_proof(&inner.consensus, leases) {
            Some(proof) => proof.committed,
            None => read_index().await?,
        };
        let waited = wait_until_applied(index, &inner.applied, &mut standing, read_index).await;
        (waited == ApplyWaitResult::Applied).then_some(())
    }

    /// Returns true if [`Lessor::confirm`] would return immediately.
    fn is_confirmed(&self, leases: &[LeaseId]) -> bool {
        let leads = renewal_proof(&self.inner.consensus, Some(leases));
        leads.is_some_and(|leads| *self.inner.applied.borrow() >= leads.committed)
    }

    /// Advances the lease clock while renewals can be served. Leases expire only here. Never returns.
    async fn count_time(&self) {
        loop {
            tokio::time::sleep(CONFIRM_INTERVAL).await;
            let has_leases = !self.inner.consensus.view().leases().is_empty();
            let skips_confirmation =
                Mutant::RevokeUnconfirmed.is_planted() || Mutant::LeaseTimePassesInOutage.is_planted();
            if has_leases && !skips_confirmation && self.confirm(None).await.is_none() {
                continue;
            }
            if let Some((timers, clock)) = self.timers().as_mut() {
                let real = Instant::now();
                if let Some(outage) = clock.confirm(real) {
                    timers.extend_after(outage, clock.now(real));
                }
                timers.advance(clock.now(real));
            }
            if has_leases {
                self.inner.work_due.notify_one();
            }
        }
    }

    /// Updates the current term's timers from the latest view, and calls `work` with them and the lease clock's time.
    /// Returns `None` if no timers are running.
    fn with_timers<T>(&self, work: impl FnOnce(&mut LeaseTimers, Instant) -> T) -> Option<T> {
        let mut guard = self.timers();
        let standing = *self.inner.consensus.standing().borrow();
        let (timers, clock) = guard
            .as_mut()
            .filter(|(timers, _)| standing.leading && timers.term() == standing.term)?;
        // Loaded under the lock, so that no older view comes after a newer one.
        let view = self.inner.consensus.view();
        let now = clock.now(Instant::now());
        timers.catch_up(view.leases(), now);
        Some(work(timers, now))
    }

    fn timers(&self) -> MutexGuard<'_, Option<(LeaseTimers, LeaseClock)>> {
        let timers = self.inner.timers.lock();
        timers.expect("no task panics while holding the lease timers")
    }
}

struct LessorTask {
    lessor: Lessor,
    parts: LessorContext,
    standing: watch::Receiver<LeaderState>,
}

/// The revocations and checkpoints that are due.
struct DueWork {
    revoke: Vec<(LeaseId, LogIndex)>,
    checkpoint: Vec<LeaseRemaining>,
}

impl LessorTask {
    async fn run(mut self) {
        // A term has one leader and one set of timers: entries of earlier timers in the same term may still be applied.
        let mut last = Term(0);
        loop {
            let begins = |standing: &LeaderState| standing.leading && standing.term > last;
            // Ends with an error when consensus has ended.
            let Ok(term) = self.standing.wait_for(begins).await.map(|standing| standing.term) else {
                return;
            };
            if self.wait_for_own_entry(term).await {
                last = term;
                let _pinned = Mutant::LeaderPinsView
                    .is_planted()
                    .then(|| self.parts.consensus.view());
                let (lessor, now) = (self.lessor.clone(), Instant::now());
                let timers = LeaseTimers::begin(term, self.parts.consensus.view().leases(), now);
                *lessor.timers() = Some((timers, LeaseClock::start(now)));
                tokio::select! {
                    biased;
                    () = lessor.count_time() => {}
                    () = self.lead(term) => {}
                }
                *self.lessor.timers() = None;
            }
        }
    }

    /// Waits until an entry of `term` is applied, which implies that the lease table is up to date. Returns false if
    /// this member is no longer the leader of that term.
    async fn wait_for_own_entry(&mut self, term: Term) -> bool {
        loop {
            if !self.leads(term) {
                return false;
            }
            if self.parts.consensus.view().applied().1 >= term {
                return true;
            }
            let is_running = tokio::select! {
                changed = self.standing.changed() => changed.is_ok(),
                changed = self.parts.applied.changed() => changed.is_ok(),
            };
            if !is_running {
                return false;
            }
        }
    }

    fn leads(&self, term: Term) -> bool {
        let standing = *self.standing.borrow();
        standing.leading && standing.term == term
    }

    /// Runs until the term ends. Proposals that are still in flight are then dropped, because the log rejects them.
    async fn lead(&mut self, term: Term) {
        let mut revoking: JoinSet<Vec<LeaseId>> = JoinSet::new();
        let mut checkpointing: JoinSet<Vec<LeaseRemaining>> = JoinSet::new();
        let mut not_before = Instant::now();
        while let Some(due) = self.due(
            revoking.is_empty() && not_before <= Instant::now(),
            checkpointing.is_empty(),
        ) {
            if !due.revoke.is_empty() {
                let (consensus, proposals) = (self.parts.consensus.clone(), self.parts.proposals.clone());
                revoking.spawn(revoke(consensus, proposals, term, due.revoke));
            }
            if !due.checkpoint.is_empty() {
                checkpointing.spawn(checkpoint(self.parts.proposals.clone(), term, due.checkpoint));
            }

            let is_running = tokio::select! {
                changed = self.standing.changed() => changed.is_ok(),
                // The time of a new lease starts when its grant is applied.
                changed = self.parts.leases.changed() => changed.is_ok(),
                () = self.lessor.inner.work_due.notified() => true,
                Some(left) = revoking.join_next() => {
                    let left = left.expect("revoking does not panic");
                    if !left.is_empty() {
                        not_before = Instant::now() + RETRY_DELAY;
                        self.lessor.with_timers(|timers, _| timers.requeue_expired(left));
                    }
                    true
                }
                Some(checkpointed) = checkpointing.join_next() => {
                    let checkpointed = checkpointed.expect("checkpointing does not panic");
                    self.lessor.with_timers(|timers, _| timers.finish_checkpoints(&checkpointed));
                    true
                }
            };
            if !is_running || !self.leads(term) {
                return;
            }
        }
    }

    /// Returns a bounded batch of due revocations and checkpoints, or `None` if the term has ended.
    fn due(&self, may_revoke: bool, may_checkpoint: bool) -> Option<DueWork> {
        self.lessor.with_timers(|timers, now| {
            let revoke = if may_revoke {
                timers.take_expired(REVOKING_MAX)
            } else {
                Vec::new()
            };
            let checkpoint = if may_checkpoint {
                timers.take_checkpoints(CHECKPOINT_LEASES_MAX, now)
            } else {
                Vec::new()
            };
            DueWork { revoke, checkpoint }
        })
    }
}

/// Revokes expired leases in parallel; returns those that failed.
async fn revoke(
    consensus: Consensus,
    proposals: ProposalQueue,
    term: Term,
    leases: Vec<(LeaseId, LogIndex)>,
) -> Vec<LeaseId> {
    let expired_in_term = if Mutant::RevokeUnconfirmed.is_planted() {
        0
    } else {
        if consensus.read_index().await.is_err() {
            return leases.into_iter().map(|(lease, _)| lease).collect();
        }
        term.0
    };
    let mut in_flight = JoinSet::new();
    for (lease, granted) in leases {
        let revoke = LeaseRevoke {
            id: lease.0,
            expired_in_term,
            granted: granted.0,
        };
        let (proposals, command) = (proposals.clone(), internal(Kind::LeaseRevoke(revoke)));
        in_flight.spawn(async move { (!propose(&proposals, &command).await).then_some(lease) });
    }
    in_flight.join_all().await.into_iter().flatten().collect()
}

/// Planted bug: a follower, which sees no renewals, expires leases based on when it first saw them.
async fn expire_on_follower(consensus: Consensus, proposals: ProposalQueue) {
    let mut seen: std::collections::BTreeMap<LeaseId, Instant> = std::collections::BTreeMap::new();
    loop {
        tokio::time::sleep(RETRY_DELAY).await;
        let (view, now) = (consensus.view(), Instant::now());
        for (id, lease) in view.leases().iter() {
            let since = *seen.entry(id).or_insert(now);
            if now - since > Duration::from_secs(lease.ttl.unsigned_abs()) {
                let revoke = LeaseRevoke {
                    id: id.0,
                    expired_in_term: 0,
                    granted: 0,
                };
                propose(&proposals, &internal(Kind::LeaseRevoke(revoke))).await;
            }
        }
    }
}

/// Checkpoints remaining TTLs. Retries until the entry is applied, because the logged TTLs are unknown until then.
async fn checkpoint(
    proposals: ProposalQueue,
    term: Term,
    leases: Vec<LeaseRemaining>,
) -> Vec<LeaseRemaining> {
    let checkpoint = LeaseCheckpoint {
        leases: leases.clone(),
        term: term.0,
    };
    let command = internal(Kind::LeaseCheckpoint(checkpoint));
    while !propose(&proposals, &command).await {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    leases
}

fn internal(kind: Kind) -> Command {
    Command {
        kind: Some(kind),
        actor: Some(Actor::internal()),
    }
}

/// Proposes a command, and returns false if it should be retried. A rejection for an ended lease or term is final.
async fn propose(proposals: &ProposalQueue, command: &Command) -> bool {
    match proposals.propose(command).await {
        Ok(applied) => match applied.outcome.result {
            Ok(_) | Err(Refusal::LeaseNotFound | Refusal::StaleTerm) => true,
            Err(refusal) => {
                tracing::warn!(%refusal, "failed to checkpoint lease TTL or revoke expired lease; retrying");
                false
            }
        },
        // The member has stopped, so don't retry.
        Err(RequestError::Stopped) => true,
        Err(_) => false,
    }
}
