//! Records journal events, encodes them, and replays them onto the tables of a backup.

use crate::import::NUMBER_MAX;
use crate::outcome::Refusal;
use crate::provenance::Provenance;
use crate::view::View;
use crate::{auth, cluster, lease};
use almadia_command::{
    AuthChange, Control, ControlKind, Kind, LeaseGrant, LeaseRevoke, LogIndex, Revision, Term,
};
use bytes::Bytes;
use prost::Message;
use std::fmt;

/// A state change that created no revision, or a lease revocation.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalEvent {
    /// The sequence number, which starts at 1 and has no gaps.
    pub sequence: u64,
    /// The store's revision after the event.
    pub revision: Revision,
    /// The event's time and author.
    pub provenance: Provenance,
    /// The event's category.
    pub kind: EventKind,
    /// Whether the event created `revision` by revoking a lease with keys, and so is part of that revision.
    pub made_revision: bool,
    /// The encoding of the whole event. It may contain password hashes and the token secret.
    pub payload: Bytes,
    pub(super) content: EventContent,
    index: LogIndex,
}

/// The category of a [`JournalEvent`], numbered as in `almadia.v1.EventKind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// Users or roles changed, or auth was enabled or disabled.
    Auth = 1,
    /// The cluster membership changed.
    Membership = 2,
    /// A lease was granted or revoked, or it expired.
    Lease = 3,
    /// The history was compacted.
    Compaction = 4,
    /// A quota was set or deleted.
    Quota = 5,
    /// The cluster version was raised.
    Version = 6,
    /// An import began or ended.
    Import = 7,
    /// The retention policy changed, or the retained history was erased.
    Retention = 8,
}

#[derive(Clone, PartialEq, Message)]
struct WireEvent {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(int64, tag = "2")]
    revision: i64,
    /// The log index, which identifies a granted lease.
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    provenance: Bytes,
    #[prost(bool, tag = "5")]
    made_revision: bool,
    #[prost(oneof = "EventContent", tags = "6, 7, 8, 9, 10, 11, 12")]
    content: Option<EventContent>,
}

/// The change that an event records.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum EventContent {
    #[prost(message, tag = "6")]
    Auth(AuthChange),
    #[prost(message, tag = "7")]
    Membership(MembershipEvent),
    #[prost(message, tag = "8")]
    LeaseGrant(LeaseGrant),
    /// The ID of the lease.
    #[prost(sfixed64, tag = "9")]
    LeaseRevoke(i64),
    /// The compacted revision.
    #[prost(int64, tag = "10")]
    Compact(i64),
    #[prost(message, tag = "11")]
    Control(Control),
    /// Whether the import is finished.
    #[prost(bool, tag = "12")]
    Import(bool),
}

/// A membership change for one member, as described by the consensus layer.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MembershipEvent {
    #[prost(fixed64, tag = "1")]
    pub(crate) member: u64,
    #[prost(string, tag = "2")]
    pub(crate) description: String,
}

impl EventContent {
    /// Returns the event for a successful command, if commands of this kind always produce one.
    pub(crate) fn of(kind: &Kind) -> Option<Self> {
        match kind {
            Kind::Auth(change) => Some(Self::Auth(change.clone())),
            Kind::LeaseGrant(grant) => Some(Self::LeaseGrant(*grant)),
            Kind::LeaseRevoke(revoke) => Some(Self::LeaseRevoke(revoke.id)),
            Kind::Compact(compact) => Some(Self::Compact(compact.revision)),
            Kind::Put(_)
            | Kind::DeleteRange(_)
            | Kind::Txn(_)
            | Kind::LeaseCheckpoint(_)
            | Kind::Alarm(_)
            | Kind::Downgrade(_)
            | Kind::Import(_) => None,
        }
    }

    /// Returns the event category, or `None` if this content is not journaled.
    pub(crate) fn kind(&self) -> Option<EventKind> {
        Some(match self {
            Self::Auth(change) => change.kind.as_ref().map(|_| EventKind::Auth)?,
            Self::Membership(_) => EventKind::Membership,
            Self::LeaseGrant(_) | Self::LeaseRevoke(_) => EventKind::Lease,
            Self::Compact(_) => EventKind::Compaction,
            Self::Control(control) => match control.kind.as_ref()? {
                ControlKind::RaiseVersion(_) => EventKind::Version,
                ControlKind::SetQuota(_) | ControlKind::DeleteQuota(_) => EventKind::Quota,
                ControlKind::Retention(_) => EventKind::Retention,
                _ => return None,
            },
            Self::Import(_) => EventKind::Import,
        })
    }
}

impl JournalEvent {
    /// Decodes a [`JournalEvent::payload`]; `None` if it is malformed or from a newer release. Never panics.
    pub fn decode(payload: Bytes) -> Option<Self> {
        let wire = WireEvent::decode(payload.clone()).ok()?;
        let is_possible = (1..NUMBER_MAX.cast_unsigned()).contains(&wire.sequence) && wire.revision > 0;
        is_possible.then(|| Self::new(wire, payload))?
    }

    fn new(wire: WireEvent, payload: Bytes) -> Option<Self> {
        let content = wire.content?;
        Some(Self {
            sequence: wire.sequence,
            revision: Revision(wire.revision),
            provenance: Provenance::decode(&wire.provenance).unwrap_or_default(),
            kind: content.kind()?,
            made_revision: wire.made_revision,
            payload,
            content,
            index: LogIndex(wire.index),
        })
    }

    /// Replays the event on a view that has tables but no keys, and appends it to that view's journal.
    pub(crate) fn replay(self, tables: &mut View) -> Result<(), String> {
        if !tables.cluster.has_history() && self.kind != EventKind::Version {
            return Err("it precedes the start of the journal".to_owned());
        }
        (tables.applied.0, tables.revision) = (self.index, self.revision);
        let replayed = match &self.content {
            EventContent::Auth(change) => auth::apply_change(tables, change).map(drop),
            EventContent::Membership(_) => Ok(()),
            EventContent::LeaseGrant(grant) => lease::apply_grant(tables, grant).map(drop),
            EventContent::LeaseRevoke(id) => {
                let revoke = LeaseRevoke {
                    id: *id,
                    ..LeaseRevoke::default()
                };
                lease::apply_revoke(tables, Term(0), &revoke, &[]).map(drop)
            }
            EventContent::Compact(revision) if *revision > self.revision.0 => Err(Refusal::FutureRevision),
            EventContent::Compact(revision) => {
                tables.compacted = tables.compacted.max(Revision(*revision));
                Ok(())
            }
            EventContent::Control(control) => {
                let mut time = Vec::new();
                crate::provenance::encode(self.provenance.time_ms, &[], None, &mut time);
                cluster::execute(tables, control, &time)
            }
            EventContent::Import(_) => {
                return Err("an import cannot be replayed; use a later snapshot".to_owned());
            }
        };
        replayed.map_err(|refusal| refusal.to_string())?;
        if !tables.cluster.has_history() {
            return Err("it names an invalid cluster version".to_owned());
        }
        tables.cluster.advance(self.provenance.time_ms);
        tables.journal.push(self);
        Ok(())
    }
}

/// Implemented manually to keep the payload out of logs.
impl fmt::Debug for JournalEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JournalEvent")
            .field("sequence", &self.sequence)
            .field("revision", &self.revision)
            .field("provenance", &self.provenance)
            .field("description", &self.description())
            .finish_non_exhaustive()
    }
}

impl View {
    /// Records an event for the last applied entry, if the cluster version supports the journal.
    pub(crate) fn record_event(&mut self, content: EventContent, provenance: &[u8], made_revision: bool) {
        if !self.cluster.has_history() {
            return;
        }
        let wire = WireEvent {
            sequence: self.journal.last_sequence() + 1,
            revision: self.revision.0,
            index: self.applied.0.0,
            provenance: Bytes::copy_from_slice(provenance),
            made_revision,
            content: Some(content),
        };
        let payload = wire.encode_to_vec().into();
        if let Some(event) = JournalEvent::new(wire, payload) {
            self.journal.push(event);
        }
    }
}
