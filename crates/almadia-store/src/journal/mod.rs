//! Records recent changes that create no revision, for auditing and continuous backups.
//!
//! The journal is replicated state: its bounds and its encoding may change only with the cluster version. Compaction
//! does not affect it. Leases and compactions use a separate ring buffer, so that they never displace audit events.

mod description;
mod event;

pub(crate) use event::{EventContent, MembershipEvent};
pub use event::{EventKind, JournalEvent};

use crate::table::{MetadataTable, TableError};
use crate::view::View;
use bytes::Bytes;
use imbl::OrdMap;
use prost::Message;
use std::fmt;
use std::sync::Arc;

/// Size limits of the ring buffers: about 3,000 audit events and 10,000 others. The oldest events are dropped first.
/// Every manifest contains both buffers.
const AUDIT_BYTES_MAX: usize = 256 << 10;
const ROUTINE_BYTES_MAX: usize = 512 << 10;

/// The newest events, numbered from 1 without gaps. Cheap to clone.
#[derive(Clone, Default)]
pub struct Journal {
    rings: Arc<JournalBuffers>,
}

#[derive(Clone, Default)]
struct JournalBuffers {
    audit: EventRingBuffer,
    routine: EventRingBuffer,
    last: u64,
    /// The highest sequence number of a dropped event.
    dropped: u64,
}

#[derive(Clone, Default)]
struct EventRingBuffer {
    /// The encoded events, keyed by sequence number.
    payloads: OrdMap<u64, Bytes>,
    bytes: usize,
}

impl Journal {
    /// The sequence number of the newest event; 0 if there is none.
    pub fn last_sequence(&self) -> u64 {
        self.rings.last
    }

    /// Returns the sequence number from which no events have been dropped.
    pub fn complete_from(&self) -> u64 {
        self.rings.dropped + 1
    }

    /// Iterates over the retained events starting at `sequence`. There may be gaps before [`Journal::complete_from`].
    pub fn events_from(&self, sequence: u64) -> impl Iterator<Item = JournalEvent> {
        let decode = |payload: &Bytes| JournalEvent::decode(payload.clone());
        (self.payloads_from(sequence))
            .map(move |payload| decode(payload).expect("events are checked when they enter the journal"))
    }

    fn payloads_from(&self, sequence: u64) -> impl Iterator<Item = &Bytes> {
        let mut audit = self.rings.audit.payloads.range(sequence..).peekable();
        let mut routine = self.rings.routine.payloads.range(sequence..).peekable();
        std::iter::from_fn(move || {
            let first_routine = routine.peek().map_or(u64::MAX, |(sequence, _)| **sequence);
            let next = audit.next_if(|(sequence, _)| **sequence < first_routine);
            next.or_else(|| routine.next()).map(|(_, payload)| payload)
        })
    }

    /// Appends an event. The newest event in a ring buffer is always retained, regardless of its size.
    fn push(&mut self, event: JournalEvent) {
        let rings = Arc::make_mut(&mut self.rings);
        let (ring, bytes_max) = match event.kind {
            EventKind::Lease | EventKind::Compaction => (&mut rings.routine, ROUTINE_BYTES_MAX),
            _ => (&mut rings.audit, AUDIT_BYTES_MAX),
        };
        rings.last = event.sequence;
        ring.bytes += event.payload.len();
        while ring.bytes > bytes_max
            && let Some(oldest) = ring.payloads.get_min().map(|(sequence, _)| *sequence)
        {
            ring.bytes -= ring.payloads.remove(&oldest).map_or(0, |payload| payload.len());
            rings.dropped = rings.dropped.max(oldest);
        }
        ring.payloads.insert(event.sequence, event.payload);
    }
}

/// Implemented manually, because events contain password hashes.
impl fmt::Debug for Journal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Journal")
            .field("last_sequence", &self.last_sequence())
            .finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct WireJournal {
    #[prost(uint64, tag = "1")]
    dropped: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    events: Vec<Bytes>,
}

impl MetadataTable for Journal {
    const SECTION: &'static str = "journal";

    fn encode(&self) -> Bytes {
        let wire = WireJournal {
            dropped: self.rings.dropped,
            events: self.payloads_from(0).cloned().collect(),
        };
        wire.encode_to_vec().into()
    }

    fn decode(bytes: Bytes) -> Result<Self, TableError> {
        let wire = WireJournal::decode(bytes).map_err(|error| TableError::new(Self::SECTION, error))?;
        let invalid = || TableError::new(Self::SECTION, "an event is malformed or out of order");
        let mut journal = Self::default();
        for payload in wire.events {
            let event = JournalEvent::decode(payload).filter(|event| event.sequence > journal.rings.last);
            journal.push(event.ok_or_else(invalid)?);
        }
        if wire.dropped > journal.rings.last {
            return Err(invalid());
        }
        let rings = Arc::make_mut(&mut journal.rings);
        rings.dropped = rings.dropped.max(wire.dropped);
        Ok(journal)
    }
}

impl View {
    /// Returns the event journal. Empty below [`ClusterVersion::HISTORY`](almadia_command::ClusterVersion).
    pub fn journal(&self) -> &Journal {
        &self.journal
    }
}
