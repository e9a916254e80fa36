//! Shares one task among all open consoles; it runs while at least one is open.
//!
//! Each message is encoded once and sent to every subscriber. None is waited for.

use bytes::Bytes;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::broadcast;

/// Subscribers at the same time; one more is refused.
pub(super) const SUBSCRIBERS_MAX: usize = 16;

/// Messages that wait for a subscriber; one that is farther behind is dropped, and connects again.
const WAITING_MAX: usize = 8;

/// Events that a new subscriber gets at once; older ones are forgotten.
const EVENTS_MAX: usize = 512;

/// The state shared by the subscribers. Costs nothing without one.
#[derive(Debug, Default)]
pub(crate) struct Broadcaster(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// None without subscribers.
    sender: Option<broadcast::WeakSender<Bytes>>,
    /// The events of earlier messages.
    events: VecDeque<Value>,
    newest: Option<Bytes>,
}

/// One open console: what it gets at once, and what comes.
pub(super) struct Subscriber {
    pub(super) welcome: Vec<Bytes>,
    pub(super) messages: broadcast::Receiver<Bytes>,
}

impl Broadcaster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One more subscriber, greeted with the events so far; `None` at the bound. For the first of them `begin` starts the task that
    /// sends.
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
                *state = State::default();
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

    /// Sends a message with these new events in it to all subscribers; false when there are none left.
    pub(super) fn send(&self, sender: &broadcast::Sender<Bytes>, message: Bytes, events: Vec<Value>) -> bool {
        let mut state = self.state();
        // Under the lock: a new subscriber is either counted here or begins another task.
        if sender.receiver_count() == 0 {
            *state = State::default();
            return false;
        }
        state.events.extend(events);
        let surplus = state.events.len().saturating_sub(EVENTS_MAX);
        state.events.drain(..surplus);
        state.newest = Some(message.clone());
        // That the last subscriber has left meanwhile shows at the next message.
        let _ = sender.send(message);
        true
    }
}
