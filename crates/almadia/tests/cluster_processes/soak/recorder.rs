//! Records the observations of clients and watchers, timestamped by a single clock.

use almadia_sim::history::{
    Call, Change, Disturbance, Event, EventExt, History, Outcome, Request, Revision, Watch, WatchMessage,
};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// Records the client calls, watch responses and faults of a run.
pub struct Recorder {
    members: usize,
    begun: Instant,
    next: AtomicU64,
    seen: Mutex<Observations>,
}

#[derive(Default)]
struct Observations {
    history: History,
    /// The highest revision that each member's watcher has observed, by ordinal.
    delivered: BTreeMap<usize, Revision>,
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

    /// Records a watch response's events, grouped by revision, and advances the member's observed revision.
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
        let delivered = seen.delivered.entry(member).or_default();
        *delivered = (*delivered).max(last);
    }

    /// Returns the highest revision that the member's watcher has observed.
    pub fn delivered(&self, member: usize) -> Revision {
        self.seen
            .lock()
            .unwrap()
            .delivered
            .get(&member)
            .copied()
            .unwrap_or(1)
    }

    /// Returns the highest revision that all members' watchers have observed.
    pub fn delivered_by_all(&self) -> Revision {
        let seen = self.seen.lock().unwrap();
        if seen.delivered.len() < self.members {
            return 1;
        }
        seen.delivered.values().min().copied().unwrap_or(1)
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
