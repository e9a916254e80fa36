//! Returns the log position of a write, to clients that ask for it.
//!
//! If a client sends the request metadata `almadia-position: 1`, the response to each call that was committed to the
//! log (which excludes reads and rejected requests) has this metadata:
//!
//! | key | value |
//! |---|---|
//! | `almadia-log-index` | the entry's log index, decimal |
//! | `almadia-term` | the entry's term, decimal |
//! | `almadia-leader` | the leader ID known to the responding member, hexadecimal; absent if there is no leader |
//! | `almadia-leader-name` | the leader's name, if it is a valid header value |
//!
//! This is an opt-in extension of etcd's API.

use crate::backend::Status;
use almadia_command::{LogIndex, Term};
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue};

/// Metadata key with which a client requests the log position.
pub const ASKED: HeaderName = HeaderName::from_static("almadia-position");
/// The entry's log index.
pub const LOG_INDEX: HeaderName = HeaderName::from_static("almadia-log-index");
/// The entry's term.
pub const TERM: HeaderName = HeaderName::from_static("almadia-term");
/// The leader's member ID.
pub const LEADER: HeaderName = HeaderName::from_static("almadia-leader");
/// The leader's name.
pub const LEADER_NAME: HeaderName = HeaderName::from_static("almadia-leader-name");

/// The position of a command in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The entry's log index.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
}

/// Returns whether a request asks for its position.
pub fn is_asked_for(headers: &HeaderMap) -> bool {
    headers.get(ASKED).is_some_and(|value| value == "1")
}

impl Position {
    /// Adds the position and the leader to a response's headers.
    pub fn write(self, status: &Status, headers: &mut HeaderMap) {
        headers.insert(LOG_INDEX, HeaderValue::from(self.index.get()));
        headers.insert(TERM, HeaderValue::from(self.term.get()));
        let Some(leader) = status.leader else {
            return;
        };
        if let Ok(id) = HeaderValue::from_str(&leader.to_string()) {
            headers.insert(LEADER, id);
        }
        let name = status
            .members
            .iter()
            .find(|member| member.id == leader)
            .map(|member| &member.info.name);
        if let Some(Ok(name)) = name.map(|name| HeaderValue::from_str(name)) {
            headers.insert(LEADER_NAME, name);
        }
    }
}
