//! Broadcasts updates to all open consoles from one task, which runs only while needed.
//!
//! Each message is encoded once and sent to every subscriber without blocking.

use bytes::Bytes;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::broadcast;

/// Maximum number of subscribers; further ones are rejected.
pub(super) const SUBSCRIBERS_MAX: usize = 16;

/// Maximum number of queued messages per subscriber. A slower subscriber is dropped and reconnects.
const WAITING_MAX: usize = 8;

/// Maximum number of past events replayed to a new subscriber.
const EVENTS_MAX: usize = 512;

/// State shared by all subscribers. It uses no resources while there are none.
#[derive(Debug, Default)]
pub(crate) struct Broadcaster(Mutex<BroadcasterState>);

#[derive(Debug, Default)]
struct BroadcasterState {
    /// The broadcast sender, or `None` if there are no subscribers.
    sender: Option<broadcast::WeakSender<Bytes>>,
    /// Past events, replayed to new subscribers.
    events: VecDeque<Value>,
    newest: Option<Bytes>,
}

/// An open console's initial message and its receiver for later ones.
pub(super) struct Subscriber {
    pub(super) welcome: Vec<Bytes>,
    pub(super) messages: broadcast::Receiver<Bytes>,
}

impl Broadcaster {
    fn state(&self) -> MutexGuard<'_, BroadcasterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a subscriber and replays past events to it; `None` at the limit. For the first subscriber, `begin` starts
    /// the sending task.
    pub(super) fn subscribe(
        &self,
        greet: impl FnOnce(&VecDeque<Value>) -> Bytes,
        begin: impl FnOnce(broadcast::Sender<Bytes>),
    ) -> Option<Subscriber> {
        let mut state = self.state();
        let running = state.sender.as_ref().and_then(broadcast::WeakSender::upgrade);
        let messages = match running {
            Some(sender) if sender.receiver_count() >= SUBSCRIBERS_MAX => return None,
            Some(sender) => sender.subscribe(),
            None => {
                // The members remember the events of an earlier task, and this one reports them again.
                *state = BroadcasterState::default();
                let (sender, messages) = broadcast::channel(WAITING_MAX);
                state.sender = Some(sender.downgrade());
                begin(sender);
                messages
            }
        };
        let mut welcome = vec![greet(&state.events)];
        welcome.extend(state.newest.clone());
        Some(Subscriber { welcome, messages })
    }

    /// Broadcasts a message and stores its events for replay. Returns false if there are no subscribers.
    pub(super) fn send(&self, sender: &broadcast::Sender<Bytes>, message: Bytes, events: Vec<Value>) -> bool {
        let mut state = self.state();
        // Under the lock: a new subscriber is either counted here or begins another task.
        if sender.receiver_count() == 0 {
            *state = BroadcasterState::default();
            return false;
        }
        state.events.extend(events);
        let surplus = state.events.len().saturating_sub(EVENTS_MAX);
        state.events.drain(..surplus);
        state.newest = Some(message.clone());
        // If the last subscriber has just left, the next call detects it.
        let _ = sender.send(message);
        true
    }
}
