//! Records the observations of clients and watchers, timestamped by a single clock.

use almadia_sim::history::{
    Call, Change, Disturbance, Event, EventExt, History, Outcome, Request, Revision, Watch, WatchMessage,
};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Records the observations of a run.
pub struct Recorder {
    members: usize,
    begun: Instant,
    next: AtomicU64,
    seen: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    history: History,
    /// The revision up to which each member has reported, by ordinal.
    told: BTreeMap<usize, Revision>,
}

impl Recorder {
    /// Creates an empty recorder for this many members.
    pub fn new(members: usize) -> Recorder {
        Recorder {
            members,
            begun: Instant::now(),
            next: AtomicU64::new(1),
            seen: Mutex::default(),
        }
    }

    /// Returns the time since the start of the run.
    pub fn now_us(&self) -> u64 {
        self.begun.elapsed().as_micros() as u64
    }

    /// Returns a unique number.
    pub fn unique(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Records a call that has just completed.
    pub fn call(&self, client: u64, member: usize, invoked_us: u64, request: Request, outcome: Outcome) {
        let call = Call {
            client,
            member: Some(member as u64),
            invoked_us,
            returned_us: self.now_us(),
            request,
            outcome,
        };
        self.seen.lock().unwrap().history.calls.push(call);
    }

    /// Records a watcher that has ended.
    pub fn watch(&self, watch: Watch) {
        self.seen.lock().unwrap().history.watches.push(watch);
    }

    /// Records the changes that a member reports, by events or progress: whole revisions.
    pub fn changes(&self, member: usize, received: &WatchMessage) {
        let revision = |event: &Event| event.changed().mod_revision;
        let events = &received.response.events;
        let mut seen = self.seen.lock().unwrap();
        for one in events.chunk_by(|left, right| revision(left) == revision(right)) {
            seen.history.changes.push(Change {
                member: member as u64,
                revision: revision(&one[0]),
                events: one.to_vec(),
            });
        }
        let last = events.last().map_or(received.revision, revision);
        let told = seen.told.entry(member).or_default();
        *told = (*told).max(last);
    }

    /// Returns the revision up to which a member has reported.
    pub fn told(&self, member: usize) -> Revision {
        self.seen.lock().unwrap().told.get(&member).copied().unwrap_or(1)
    }

    /// Returns the revision up to which all members have reported.
    pub fn told_by_all(&self) -> Revision {
        let seen = self.seen.lock().unwrap();
        if seen.told.len() < self.members {
            return 1;
        }
        seen.told.values().min().copied().unwrap_or(1)
    }

    /// Records a fault that has just ended.
    pub fn disturbed(&self, from_us: u64, what: String) {
        let until_us = self.now_us();
        self.seen.lock().unwrap().history.disturbances.push(Disturbance {
            from_us,
            until_us,
            what,
        });
    }

    /// Takes the recorded history.
    pub fn take(&self) -> History {
        std::mem::take(&mut self.seen.lock().unwrap().history)
    }
}
