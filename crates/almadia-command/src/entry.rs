//! Defines a complete log entry: a command or a control command, with time and author.
//!
//! The timestamp and author are extra protobuf fields after those of the [`Command`], so earlier releases ignore them
//! and decode the same command. Only a [`Control`] requires [`ClusterVersion::HISTORY`].

use crate::command::{Command, DecodeError};
use crate::control::{ClusterVersion, Control, ControlKind};
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{self, DecodeContext, WireType};

const TIME_TAG: u32 = 12;
const AUTHOR_TAG: u32 = 13;
const CONTROL_TAG: u32 = 14;

/// The content of one log entry.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Entry {
    /// The command and its actor. It has no kind if the entry is a control command.
    pub command: Command,
    /// A command that has no counterpart in etcd.
    pub control: Option<Control>,
    /// The cluster time at the proposer, in milliseconds since the Unix epoch, or 0 if unavailable.
    pub time_ms: u64,
    /// An encoded [`Author`]; empty if unknown. It stays encoded because the store copies it to the revision.
    pub author: Bytes,
}

impl Entry {
    /// Sets the encoded [`Author`].
    #[must_use]
    pub fn with_author(self, author: Bytes) -> Self {
        Self { author, ..self }
    }

    /// Encodes the entry for the log.
    pub fn encode_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes an entry of this or an earlier release. Keys and values are slices of `bytes`, not copies.
    ///
    /// # Errors
    /// [`DecodeError`] for corrupt bytes or a command from a newer release. Never panics.
    pub fn decode_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        let entry = Self::decode(bytes)?;
        let is_control = match entry.control.as_ref().and_then(|control| control.kind.as_ref()) {
            Some(ControlKind::RaiseVersion(version)) => *version <= ClusterVersion::LATEST.0,
            kind => kind.is_some(),
        };
        if entry.command.kind.is_none() && !is_control {
            return Err(DecodeError::Unknown);
        }
        Ok(entry)
    }

    /// Encodes the timestamp field, to be appended to an encoded entry.
    pub(crate) fn time_field(time_ms: u64) -> [u8; 9] {
        let mut field = [0; 9];
        encoding::fixed64::encode(TIME_TAG, &time_ms, &mut &mut field[..]);
        field
    }
}

impl From<Command> for Entry {
    fn from(command: Command) -> Self {
        Self {
            command,
            ..Self::default()
        }
    }
}

impl From<Control> for Entry {
    fn from(control: Control) -> Self {
        Self {
            control: Some(control),
            ..Self::default()
        }
    }
}

/// Implemented manually, because the command's fields are not nested.
impl Message for Entry {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.command.encode_raw(buf);
        if self.time_ms != 0 {
            encoding::fixed64::encode(TIME_TAG, &self.time_ms, buf);
        }
        if !self.author.is_empty() {
            encoding::bytes::encode(AUTHOR_TAG, &self.author, buf);
        }
        if let Some(control) = &self.control {
            encoding::message::encode(CONTROL_TAG, control, buf);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        match tag {
            TIME_TAG => encoding::fixed64::merge(wire_type, &mut self.time_ms, buf, context),
            AUTHOR_TAG => encoding::bytes::merge(wire_type, &mut self.author, buf, context),
            CONTROL_TAG => {
                encoding::message::merge(wire_type, self.control.get_or_insert_default(), buf, context)
            }
            _ => self.command.merge_field(tag, wire_type, buf, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let time = (self.time_ms != 0).then(|| encoding::fixed64::encoded_len(TIME_TAG, &self.time_ms));
        let author =
            (!self.author.is_empty()).then(|| encoding::bytes::encoded_len(AUTHOR_TAG, &self.author));
        let control =
            (self.control.as_ref()).map(|control| encoding::message::encoded_len(CONTROL_TAG, control));
        self.command.encoded_len() + [time, author, control].into_iter().flatten().sum::<usize>()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The client or internal cause that made a change. Wire-compatible with `almadia.v1.Author`.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Author {
    /// The authenticated user; empty if there is none.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The common name of the client's certificate, if the request had no user.
    #[prost(string, tag = "2")]
    pub certificate: String,
    /// The remote address and port of the client's connection.
    #[prost(string, tag = "3")]
    pub address: String,
    /// A [`Cause`].
    #[prost(enumeration = "Cause", tag = "4")]
    pub cause: i32,
}

impl Author {
    /// Creates the author of a client request. Any argument may be empty.
    pub fn client(user: &str, certificate: &str, address: &str) -> Self {
        Self {
            user: user.to_owned(),
            certificate: certificate.to_owned(),
            address: address.to_owned(),
            cause: Cause::Request as i32,
        }
    }

    /// Encodes the author for [`Entry::author`].
    pub fn encode_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

impl From<Cause> for Author {
    fn from(cause: Cause) -> Self {
        Self {
            cause: cause as i32,
            ..Self::default()
        }
    }
}

/// Why a change was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum Cause {
    /// A client requested it.
    Request = 0,
    /// A lease expired.
    LeaseExpiry = 1,
    /// The change was imported from another cluster.
    Import = 2,
    /// The cluster initiated the change, as in an automatic compaction.
    Cluster = 3,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Compact, Kind, MemberId, Proposal, Ticket};

    fn compact() -> Command {
        Kind::Compact(Compact {
            revision: 7,
            physical: false,
        })
        .into()
    }

    #[test]
    fn timestamped_command_is_stable_and_backward_compatible() {
        let author = Author::client("al", "", "h:1").encode_bytes();
        let entry = Entry::from(compact()).with_author(author);
        let proposal = Proposal::with_time(MemberId(1), Ticket(2), &entry.encode_bytes(), 0x0102);
        let golden = b"\x22\x02\x08\x07\x6a\x09\x0a\x02al\x1a\x03h:1\x61\x02\x01\0\0\0\0\0\0";
        assert_eq!(proposal.command().as_ref(), golden);
        assert_eq!(Command::decode_bytes(proposal.command()).unwrap(), compact());
        let decoded = Entry::decode_bytes(proposal.command()).unwrap();
        assert_eq!(decoded.encoded_len(), golden.len());
        let expected = Entry {
            time_ms: 0x0102,
            ..entry
        };
        assert_eq!(decoded, expected);
    }

    #[test]
    fn earlier_releases_reject_control_command() {
        let entry = Entry::from(Control::from(ControlKind::RaiseVersion(
            ClusterVersion::HISTORY.0,
        )));
        assert_eq!(Entry::decode_bytes(entry.encode_bytes()).unwrap(), entry);
        let old = Command::decode_bytes(entry.encode_bytes());
        assert!(matches!(old, Err(DecodeError::Unknown)));
    }

    #[test]
    fn rejects_control_command_from_newer_release() {
        let newer = Entry::decode_bytes(Bytes::from_static(b"\x72\x02\x78\x01"));
        assert!(matches!(newer, Err(DecodeError::Unknown)));
        let raise = Control::from(ControlKind::RaiseVersion(ClusterVersion::LATEST.0 + 1));
        let newer = Entry::decode_bytes(Entry::from(raise).encode_bytes());
        assert!(matches!(newer, Err(DecodeError::Unknown)));
    }
}
