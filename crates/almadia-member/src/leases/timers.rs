//! Tracks when each lease expires and when its remaining TTL must be checkpointed.
//!
//! This data structure takes the time as an argument, and reads no clock and does no I/O. A renewal costs one map
//! lookup, because timers are rescheduled only when they fire.

use almadia_command::planted::Mutant;
use almadia_command::{LeaseId, LeaseRemaining, LogIndex, Term};
use almadia_store::{Lease, LeaseChange, LeaseTable};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The minimum interval between two checkpoints of a lease.
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Maximum grace period for a lease holder to reconnect after outages, also capped at the lease's TTL. The limit
/// applies to the total between two renewals, so that repeated outages cannot keep an abandoned lease alive.
const GRACE_MAX: Duration = Duration::from_secs(3);

/// Fallback duration for deadlines that would overflow.
const FAR_FUTURE: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The timers of all leases, maintained by the leader for one term.
#[derive(Debug)]
pub struct LeaseTimers {
    term: Term,
    /// The lease table of the latest view.
    table: LeaseTable,
    running: BTreeMap<LeaseId, LeaseTimer>,
    /// One timer per unexpired lease, set no later than its next checkpoint or deadline.
    timers: BTreeSet<(Instant, LeaseId)>,
    /// Expired leases to revoke.
    expired: VecDeque<LeaseId>,
    /// Leases whose remaining TTL must be checkpointed.
    to_checkpoint: VecDeque<LeaseId>,
    /// Leases whose checkpoint must be cleared, because they were renewed.
    to_clear: BTreeSet<LeaseId>,
}

#[derive(Debug)]
struct LeaseTimer {
    /// The index of the entry that granted the lease.
    granted: LogIndex,
    ttl: Duration,
    ttl_s: i64,
    /// The earliest time at which the lease may be revoked.
    deadline: Instant,
    /// The total extension for outages since the last renewal.
    grace_used: Duration,
    /// The time of the next TTL checkpoint.
    checkpoint_at: Instant,
    /// The time of this lease's entry in `timers`.
    timer: Instant,
    /// Whether the checkpointed TTL is less than the full TTL.
    reduced: bool,
    /// Whether the lease is queued for a checkpoint and has not been renewed since.
    queued: bool,
    /// Whether a checkpoint is in flight, which makes the TTL in the log uncertain.
    is_checkpointing: bool,
    /// Whether the lease has expired and awaits revocation.
    expired: bool,
}

/// The result of renewing a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewalOutcome {
    /// The lease was renewed for this TTL in seconds, which a leader change cannot shorten.
    Renewed(i64),
    /// There is no such lease.
    Unknown,
    /// The result is pending until the lease's checkpoint is cleared or the lease is revoked.
    Pending,
}

impl LeaseTimers {
    /// Creates the timers for a new term. Each lease starts with its last checkpointed TTL.
    pub fn begin(term: Term, table: &LeaseTable, now: Instant) -> Self {
        let mut timers = Self {
            term,
            table: table.without_keys(),
            running: BTreeMap::new(),
            timers: BTreeSet::new(),
            expired: VecDeque::new(),
            to_checkpoint: VecDeque::new(),
            to_clear: BTreeSet::new(),
        };
        for (id, lease) in table.iter() {
            let left = match lease.remaining_ms {
                0 => full_ttl(&lease),
                left => Duration::from_millis(left.max(0).unsigned_abs()),
            };
            let checkpoint_at = after(now, checkpoint_interval(full_ttl(&lease)));
            timers.insert(id, &lease, after(now, left), checkpoint_at);
        }
        timers
    }

    /// Returns the term that these timers belong to.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Updates the timers for the leases that were granted, checkpointed or revoked.
    pub fn catch_up(&mut self, table: &LeaseTable, now: Instant) {
        if table.is_same(&self.table) {
            return;
        }
        let changes: Vec<LeaseChange> = table.changes_since(&self.table).collect();
        self.table = table.without_keys();
        for change in changes {
            match change {
                LeaseChange::Granted(id, lease) => {
                    self.remove(id);
                    let ttl = full_ttl(&lease);
                    self.insert(id, &lease, after(now, ttl), after(now, ttl / 2));
                }
                LeaseChange::Noted(id, lease) => {
                    if let Some(running) = self.running.get_mut(&id) {
                        running.reduced = lease.remaining_ms != 0;
                    }
                }
                LeaseChange::Ended(id) => self.remove(id),
            }
        }
    }

    /// Resets a lease to its full TTL, unless it has expired.
    pub fn renew(&mut self, id: LeaseId, now: Instant) -> RenewalOutcome {
        let Some(running) = self.running.get_mut(&id) else {
            return RenewalOutcome::Unknown;
        };
        if running.expired {
            return RenewalOutcome::Pending;
        }
        // Both times only move later, so the timer stays where it is.
        running.deadline = after(now, running.ttl);
        running.grace_used = Duration::ZERO;
        running.checkpoint_at = after(now, running.ttl / 2).max(running.timer);
        running.queued = false;
        if running.reduced || running.is_checkpointing {
            self.to_clear.insert(id);
            return RenewalOutcome::Pending;
        }
        RenewalOutcome::Renewed(running.ttl_s)
    }

    /// Returns the granted TTL in seconds and the remaining TTL. An expired lease exists until its revocation is
    /// applied, because the next leader resumes from the last checkpoint if that entry is lost.
    pub fn time_left(&self, id: LeaseId, now: Instant) -> Option<(i64, Duration)> {
        let running = self.running.get(&id)?;
        let left = running.deadline.saturating_duration_since(now);
        // On the wire, 0 ms means that the lease does not exist.
        Some((running.ttl_s, left.max(Duration::from_millis(1))))
    }

    /// Returns all leases with their deadlines, sorted by lease ID.
    pub fn deadlines(&self) -> Vec<(Instant, LeaseId)> {
        let each = self.running.iter().map(|(id, running)| (running.deadline, *id));
        each.collect()
    }

    /// Extends the leases that would expire before their holders can reconnect after an outage. With backoff, a
    /// client's retry delay is roughly the duration of the outage.
    pub fn extend_after(&mut self, outage: Duration, now: Instant) {
        let until = now + outage.min(GRACE_MAX);
        for (_, id) in self.timers.iter().take_while(|(timer, _)| *timer < until) {
            let running = self.running.get_mut(id).expect("each timer is for a lease");
            let missing = until
                .min(after(now, running.ttl))
                .saturating_duration_since(running.deadline);
            let extension = missing.min(running.ttl.min(GRACE_MAX) - running.grace_used);
            running.deadline += extension;
            running.grace_used += extension;
        }
    }

    /// Finds the leases that have expired and those that must be checkpointed.
    pub fn advance(&mut self, now: Instant) {
        while let Some((_, id)) = self.timers.first().copied().filter(|(timer, _)| *timer <= now) {
            self.timers.pop_first();
            let running = self.running.get_mut(&id).expect("each timer is for a lease");
            if running.deadline <= now {
                running.expired = true;
                self.expired.push_back(id);
                continue;
            }
            if running.checkpoint_at <= now {
                running.queued = true;
                self.to_checkpoint.push_back(id);
                running.checkpoint_at = after(now, checkpoint_interval(running.ttl));
            }
            running.timer = running.deadline.min(running.checkpoint_at);
            self.timers.insert((running.timer, id));
        }
    }

    /// Dequeues up to `count_max` expired leases in expiry order, each with the log index of its grant.
    pub fn take_expired(&mut self, count_max: usize) -> Vec<(LeaseId, LogIndex)> {
        let mut taken = Vec::new();
        while taken.len() < count_max
            && let Some(id) = self.expired.pop_front()
        {
            if let Some(running) = self.running.get(&id).filter(|running| running.expired) {
                taken.push((id, running.granted));
            }
        }
        taken
    }

    /// Requeues leases whose revocation failed.
    pub fn requeue_expired(&mut self, ids: impl IntoIterator<Item = LeaseId>) {
        self.expired.extend(ids);
    }

    /// Dequeues up to `count_max` checkpoints. The logged TTLs are unknown until [`LeaseTimers::finish_checkpoints`].
    pub fn take_checkpoints(&mut self, count_max: usize, now: Instant) -> Vec<LeaseRemaining> {
        let mut checkpoints = Vec::new();
        while checkpoints.len() < count_max
            && let Some(id) = self.to_clear.pop_first()
        {
            // The lease was renewed again while an entry was in flight: once that is applied, the log may already have the full TTL. Another
            // entry would leave the renewal pending until it is applied, and meanwhile the client's renewal is repeated.
            let wanted =
                |running: &&mut LeaseTimer| !running.expired && (running.reduced || running.is_checkpointing);
            if let Some(running) = self.running.get_mut(&id).filter(wanted) {
                running.is_checkpointing = true;
                checkpoints.push(LeaseRemaining {
                    id: id.0,
                    granted: running.granted.0,
                    remaining_ms: 0,
                });
            }
        }
        while checkpoints.len() < count_max
            && let Some(id) = self.to_checkpoint.pop_front()
        {
            let wanted =
                |running: &&mut LeaseTimer| running.queued && !running.expired && !running.is_checkpointing;
            if let Some(running) = self.running.get_mut(&id).filter(wanted) {
                running.queued = false;
                running.is_checkpointing = true;
                let left = running.deadline.saturating_duration_since(now).as_millis();
                checkpoints.push(LeaseRemaining {
                    id: id.0,
                    granted: running.granted.0,
                    // 0 would mean its full TTL.
                    remaining_ms: i64::try_from(left).unwrap_or(i64::MAX).max(1),
                });
            }
        }
        checkpoints
    }

    /// Marks the checkpoints as applied.
    pub fn finish_checkpoints(&mut self, checkpoints: &[LeaseRemaining]) {
        for checkpoint in checkpoints {
            if let Some(running) = self.running.get_mut(&LeaseId(checkpoint.id)) {
                running.is_checkpointing = false;
            }
        }
    }

    fn insert(&mut self, id: LeaseId, lease: &Lease, deadline: Instant, checkpoint_at: Instant) {
        let timer = deadline.min(checkpoint_at);
        let running = LeaseTimer {
            granted: lease.granted,
            ttl: full_ttl(lease),
            ttl_s: lease.ttl,
            deadline,
            grace_used: Duration::ZERO,
            checkpoint_at,
            timer,
            reduced: lease.remaining_ms != 0,
            queued: false,
            is_checkpointing: false,
            expired: false,
        };
        self.timers.insert((timer, id));
        let before = self.running.insert(id, running);
        assert!(before.is_none(), "a lease is removed before its id is used again");
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(running) = self.running.remove(&id) {
            self.timers.remove(&(running.timer, id));
            self.to_clear.remove(&id);
        }
    }

    /// Checks all invariants by traversing the whole structure.
    #[cfg(test)]
    pub fn check(&self) {
        assert_eq!(self.running.len(), self.table.len());
        for (id, lease) in self.table.iter() {
            let running = &self.running[&id];
            assert_eq!(running.ttl_s, lease.ttl);
            assert_eq!(running.reduced, lease.remaining_ms != 0);
            assert!(running.timer <= running.deadline.min(running.checkpoint_at));
            assert_ne!(self.timers.contains(&(running.timer, id)), running.expired);
        }
        assert!(self.timers.len() <= self.running.len());
    }
}

fn full_ttl(lease: &Lease) -> Duration {
    let ttl = Duration::from_secs(lease.ttl.max(0).unsigned_abs());
    if Mutant::LeaseTooShort.is_planted() {
        return ttl / 2;
    }
    if Mutant::LeaseTooLong.is_planted() {
        return ttl * 3;
    }
    ttl
}

/// Returns an unrenewed lease's checkpoint interval: a tenth of its TTL. This bounds the extension on failover.
fn checkpoint_interval(ttl: Duration) -> Duration {
    (ttl / 10).max(CHECKPOINT_INTERVAL_MIN)
}

fn after(now: Instant, time: Duration) -> Instant {
    now.checked_add(time).unwrap_or_else(|| now + FAR_FUTURE)
}
