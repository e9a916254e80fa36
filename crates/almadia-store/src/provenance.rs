//! Describes the time and author of a change, and encodes them for storage.
//!
//! The stored form is the time as a varint, followed by the encoded [`Author`]. It is empty if both are unknown.

use almadia_command::{Author, Cause, Command, Kind};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

/// Maximum author size before truncation. It is stored with every revision, and a user name can be as long as a
/// request.
const AUTHOR_BYTES_MAX: usize = 1024;

/// Length to which each name in an oversized author is truncated.
const NAME_BYTES_MAX: usize = 256;

/// The time and the author of a revision or a journal event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Provenance {
    /// Milliseconds since the Unix epoch on the cluster clock; 0 if unknown.
    pub time_ms: u64,
    /// An encoded [`Author`]; empty if unknown.
    pub author: Bytes,
}

impl Provenance {
    /// Creates a provenance. Both the time and the author may be unknown.
    pub fn new(time_ms: u64, author: Bytes) -> Self {
        Self { time_ms, author }
    }

    /// Decodes the stored form; `None` if it is empty or malformed.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let time_ms = decode_varint(&mut bytes).ok()?;
        Some(Self::new(time_ms, Bytes::copy_from_slice(bytes)))
    }
}

/// Extracts the timestamp from encoded provenance, or 0 if it is unknown.
pub(crate) fn time_ms(mut bytes: &[u8]) -> u64 {
    decode_varint(&mut bytes).unwrap_or(0)
}

/// Encodes provenance into `into`, replacing its contents. If set, `cause` overrides the author's cause.
pub(crate) fn encode(time_ms: u64, author: &[u8], cause: Option<Cause>, into: &mut Vec<u8>) {
    into.clear();
    if time_ms == 0 && author.is_empty() && cause.is_none() {
        return;
    }
    encode_varint(time_ms, into);
    if author.len() <= AUTHOR_BYTES_MAX {
        into.extend_from_slice(author);
    } else if let Ok(mut author) = Author::decode(author) {
        for name in [&mut author.user, &mut author.certificate, &mut author.address] {
            name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        }
        into.extend(author.encode_to_vec());
    }
    // In protobuf, the last occurrence of a field wins.
    if let Some(cause) = cause {
        into.extend(Author::from(cause).encode_to_vec());
    }
}

/// The cause of a command that is not an ordinary request.
pub(crate) fn cause_of(command: &Command, has_author: bool) -> Option<Cause> {
    match &command.kind {
        Some(Kind::Import(_)) => Some(Cause::Import),
        _ if has_author => None,
        Some(Kind::LeaseRevoke(revoke)) if revoke.expired_in_term != 0 => Some(Cause::LeaseExpiry),
        _ => (command.actor.as_ref())
            .is_some_and(|actor| actor.internal)
            .then_some(Cause::Cluster),
    }
}
