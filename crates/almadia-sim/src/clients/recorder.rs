//! Records the requests and responses of clients.

use super::serve::AcknowledgedCommand;
use crate::history::{Call, Change, Event, EventExt, History, LockHold, Watch, WatchMessage};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

#[doc(hidden)]
pub use self::{AcknowledgedCall as Acknowledged, RunRecording as Recorded};

/// A call that was acknowledged after going through the log.
#[derive(Clone, Debug)]
pub struct AcknowledgedCall {
    /// Time at which the request was sent.
    pub invoked_us: u64,
    /// Time at which the response arrived.
    pub returned_us: u64,
    /// The log entry of the call.
    pub applied: AcknowledgedCommand,
}

/// The data recorded during a run.
#[derive(Default)]
pub struct RunRecording {
    /// The client-visible history.
    pub history: History,
    /// The acknowledged writes.
    pub acknowledged: Vec<AcknowledgedCall>,
    /// Commands that were retried and may therefore have been executed more than once.
    pub retried: BTreeSet<Bytes>,
    /// Contents of the completed backups.
    pub backups: Vec<Vec<u8>>,
    /// The revision that each watcher is waiting for at the end of the run, by watcher index.
    pub waiting: BTreeMap<usize, i64>,
}

impl RunRecording {
    /// Returns the changes that members have reported to unfiltered watchers of all keys.
    pub(crate) fn watched_changes(&self) -> Vec<Change> {
        let sees_all = |Watch { request, .. }: &&Watch| {
            request.key == "\0" && request.range_end == "\0" && request.filters.is_empty()
        };
        let revision = |event: &Event| event.changed().mod_revision;
        let mut changes = Vec::new();
        for watch in self.history.watches.iter().filter(sees_all) {
            for message in &watch.responses {
                let revisions = message
                    .response
                    .events
                    .chunk_by(|one, next| revision(one) == revision(next));
                changes.extend(revisions.map(|events| Change {
                    member: watch.member.unwrap_or_default(),
                    revision: revision(&events[0]),
                    events: events.to_vec(),
                }));
            }
        }
        changes
    }
}

/// Records the calls of all clients. Clones share their state.
#[derive(Clone, Default)]
pub struct Recorder {
    inner: Arc<Mutex<RunRecording>>,
}

impl Recorder {
    /// Locks and returns the recorded data.
    pub fn lock(&self) -> MutexGuard<'_, RunRecording> {
        self.inner.lock().expect("no client panics while it records")
    }

    /// Records a finished call.
    pub fn call(&self, call: Call, applied: Option<AcknowledgedCommand>) {
        if let Some(applied) = applied {
            self.applied(call.invoked_us, call.returned_us, applied);
        }
        self.lock().history.calls.push(call);
    }

    /// Records an acknowledged write.
    pub fn applied(&self, invoked_us: u64, returned_us: u64, applied: AcknowledgedCommand) {
        self.lock().acknowledged.push(AcknowledgedCall {
            invoked_us,
            returned_us,
            applied,
        });
    }

    /// Records that a command is about to be retried.
    pub fn retry(&self, command: Bytes) {
        self.lock().retried.insert(command);
    }

    /// Records an interval in which a client held a lock.
    pub fn hold(&self, hold: LockHold) {
        self.lock().history.holds.push(hold);
    }

    /// Records a completed backup.
    pub fn backup(&self, bytes: Vec<u8>) {
        self.lock().backups.push(bytes);
    }

    /// Records a new watcher and returns its index.
    pub fn watch(&self, watch: Watch) -> usize {
        let mut recorded = self.lock();
        recorded.history.watches.push(watch);
        recorded.history.watches.len() - 1
    }

    /// Records a watch response.
    pub fn response(&self, place: usize, response: WatchMessage) {
        self.lock().history.watches[place].responses.push(response);
    }

    /// Records that a watcher is waiting for all events up to a revision.
    pub fn waits(&self, place: usize, revision: i64) {
        self.lock().waiting.insert(place, revision);
    }

    /// Records that a watcher has caught up or that its stream has ended.
    pub fn waits_no_more(&self, place: usize) {
        self.lock().waiting.remove(&place);
    }

    /// Describes the watchers that are still waiting, if any.
    pub fn silence(&self) -> Option<String> {
        let recorded = self.lock();
        let words = recorded.waiting.iter().map(|(place, revision)| {
            let watch = &recorded.history.watches[*place];
            format!(
                "watcher {} at m{} waits for revision {revision}, {:?}, and was sent last: {:?}",
                watch.id,
                watch.member.unwrap_or_default(),
                watch.request,
                watch.responses.last()
            )
        });
        (!recorded.waiting.is_empty()).then(|| words.collect::<Vec<_>>().join("; "))
    }
}
