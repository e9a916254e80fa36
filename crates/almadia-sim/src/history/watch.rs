//! Records watch requests and their responses.

use super::{Event, EventType, KeyValue, Revision, WatchCreateRequest, WatchResponse};
use bytes::Bytes;

/// The request and responses of one watcher. A client that resumes after a broken connection counts as a new watcher
/// with its own start revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Watch {
    /// Watcher ID, unique within the history.
    pub id: u64,
    /// The target member, if known.
    pub member: Option<u64>,
    /// Time at which the request was sent.
    pub invoked_us: u64,
    /// The create request.
    pub request: WatchCreateRequest,
    /// The responses, in arrival order.
    pub responses: Vec<WatchMessage>,
}

/// A watch response without its header.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchMessage {
    /// Arrival time.
    pub at_us: u64,
    /// The header's revision.
    pub revision: Revision,
    /// The response body.
    pub response: WatchResponse,
}

impl WatchMessage {
    /// Strips the header from a response.
    pub fn of(at_us: u64, mut response: WatchResponse) -> WatchMessage {
        let header = response.header.take();
        WatchMessage {
            at_us,
            revision: header.map_or(0, |header| header.revision),
            response,
        }
    }

    /// Returns whether this is a progress notification.
    pub fn is_progress(&self) -> bool {
        let response = &self.response;
        !response.created && !response.canceled && response.events.is_empty()
    }
}

/// Helper methods on etcd events for the checks.
pub trait EventExt {
    /// Returns true for a put and false for a delete.
    fn is_put(&self) -> bool;

    /// Returns the key-value pair after the event. A delete has only the key and revision.
    fn changed(&self) -> &KeyValue;

    /// Returns a copy without `prev_kv`.
    fn bare(&self) -> Event;
}

/// Placeholder for an event without a key, which no server sends.
static NO_KEY: KeyValue = KeyValue {
    key: Bytes::new(),
    create_revision: 0,
    mod_revision: 0,
    version: 0,
    value: Bytes::new(),
    lease: 0,
};

impl EventExt for Event {
    fn is_put(&self) -> bool {
        self.r#type == i32::from(EventType::Put)
    }

    fn changed(&self) -> &KeyValue {
        self.kv.as_ref().unwrap_or(&NO_KEY)
    }

    fn bare(&self) -> Event {
        Event {
            r#type: self.r#type,
            kv: self.kv.clone(),
            prev_kv: None,
        }
    }
}
