//! Encodes each object's timeline and position range in its name.
//!
//! Resuming, pruning and listing read only names, so they need no private key. A name never reveals a key or a value.
//!
//! ```text
//! TIMELINE_START_END_WITNESS_CLOCK.chunk[.age]
//! TIMELINE_MARK_WRITTEN_CLOCK.db[.age]
//! ```

use std::fmt;

use crate::encryption::SUFFIX;

/// The prefix of every object name.
pub(crate) const NAME_PREFIX: &str = "t";

/// Exclusive upper bound on the revisions, sequence numbers and times in a name, to prevent arithmetic overflow.
const NUMBER_LIMIT: u64 = 1 << 62;

/// One uninterrupted history of one cluster, archived with the same settings.
///
/// Jobs that start at the same time derive the same timeline, so they need no coordination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// The timeline's number within the archive, starting at 1.
    pub number: u32,
    /// The archived cluster.
    pub cluster_id: u64,
    /// An identifier shared by a cluster and all clusters restored from it.
    pub lineage: u64,
    /// A checksum of the excluded prefixes and the recipients.
    pub settings: u32,
    /// Whether its objects are encrypted with age.
    pub is_encrypted: bool,
}

/// A position between two changes. Within a timeline, later positions compare as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelinePosition {
    /// The last complete revision.
    pub revision: i64,
    /// The sequence number of the last journal event.
    pub sequence: u64,
    /// If `revision + 1` is split across chunks, the sub-revision of its next change.
    pub sub: u32,
}

/// A position, and a cluster time at which it was current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimedPosition {
    /// The position within the timeline.
    pub position: TimelinePosition,
    /// The cluster time.
    pub time_ms: u64,
}

/// Identifies the last archived revision or event, in order to detect a cluster whose history has diverged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryFingerprint {
    /// The revision number. For an event, this is the revision that follows the event.
    pub revision: i64,
    /// The cluster time of that revision or event. For etcd, a salted digest of the revision's changes.
    pub time_ms: u64,
}

/// An archive object that contains the changes in `(start, end]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chunk {
    /// The timeline that contains the chunk.
    pub timeline: Timeline,
    /// The start of the chunk (exclusive).
    pub start: TimedPosition,
    /// The end of the chunk (inclusive).
    pub end: TimedPosition,
    /// The last revision or event up to `end`.
    pub witness: HistoryFingerprint,
    /// The retention clock at `end`: the total cluster time archived so far, excluding clock jumps.
    pub clock_ms: u64,
    /// The size of the object; not part of the name.
    pub bytes: u64,
}

/// An archive object that contains a snapshot, in the format of `almadia snapshot save`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Snapshot {
    /// The timeline that contains the snapshot.
    pub timeline: Timeline,
    /// The position and time at which the snapshot was taken.
    pub mark: TimedPosition,
    /// The time of the snapshot's revision, or 0 if unknown. Distinguishes equal revision numbers in different
    /// timelines.
    pub written_ms: u64,
    /// The retention clock. See [`Chunk::clock_ms`].
    pub clock_ms: u64,
    /// The size of the object; not part of the name.
    pub bytes: u64,
}

impl Chunk {
    /// The object name, which encodes all fields except the size.
    pub fn name(&self) -> String {
        let HistoryFingerprint { revision, time_ms } = self.witness;
        let fields = format!(
            "{}_{}_{revision}-{time_ms}_{}",
            self.start, self.end, self.clock_ms
        );
        self.timeline.name(&fields, "chunk")
    }

    /// Parses a name in exactly the form that [`Chunk::name`] produces.
    pub fn parse(name: &str, bytes: u64) -> Option<Self> {
        let (timeline, mut fields) = NameFieldParser::after_timeline(name)?;
        let chunk = Self {
            timeline,
            start: fields.mark()?,
            end: fields.mark()?,
            witness: HistoryFingerprint {
                revision: fields.decimal()?,
                time_ms: fields.decimal()?,
            },
            clock_ms: fields.decimal()?,
            bytes,
        };
        (chunk.start <= chunk.end && chunk.name() == name).then_some(chunk)
    }
}

impl Snapshot {
    /// The object name, which encodes all fields except the size.
    pub fn name(&self) -> String {
        let fields = format!("{}_{}_{}", self.mark, self.written_ms, self.clock_ms);
        self.timeline.name(&fields, "db")
    }

    /// Parses a name in exactly the form that [`Snapshot::name`] produces.
    pub fn parse(name: &str, bytes: u64) -> Option<Self> {
        let (timeline, mut fields) = NameFieldParser::after_timeline(name)?;
        let snapshot = Self {
            timeline,
            mark: fields.mark()?,
            written_ms: fields.decimal()?,
            clock_ms: fields.decimal()?,
            bytes,
        };
        (snapshot.name() == name).then_some(snapshot)
    }
}

impl Timeline {
    /// The lineage of every timeline of etcd, which has none. A real lineage is a time, and therefore far larger.
    pub const ETCD_LINEAGE: u64 = 0xe7cd;

    /// Whether the archived cluster is etcd. Its times are those of arrival, and it has no authors and no events.
    pub fn is_etcd(self) -> bool {
        self.lineage == Self::ETCD_LINEAGE
    }

    /// Returns true if the timeline belongs to this cluster, or to one related to it by a restore.
    pub fn is_related(self, cluster_id: u64, lineage: u64) -> bool {
        self.cluster_id == cluster_id || (lineage != 0 && !self.is_etcd() && self.lineage == lineage)
    }

    fn name(self, fields: &str, extension: &str) -> String {
        let suffix = if self.is_encrypted { SUFFIX } else { "" };
        format!(
            "{NAME_PREFIX}{:04}-{:016x}-{:x}-{:08x}_{fields}.{extension}{suffix}",
            self.number, self.cluster_id, self.lineage, self.settings
        )
    }
}

impl TimelinePosition {
    /// The position after this revision and this journal event.
    pub fn new(revision: i64, sequence: u64) -> Self {
        Self {
            revision,
            sequence,
            sub: 0,
        }
    }

    /// Returns the last revision that has at least one change before this position.
    pub fn last_started(self) -> i64 {
        self.revision + i64::from(self.sub > 0)
    }

    /// Returns true if this position precedes the change with the given revision and sub-revision.
    pub fn precedes(self, revision: i64, sub: u32) -> bool {
        (revision, sub) >= (self.revision + 1, self.sub)
    }
}

impl fmt::Display for TimedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { position, time_ms } = self;
        write!(
            f,
            "{:012}-{}-{}-{time_ms}",
            position.revision, position.sequence, position.sub
        )
    }
}

/// A parser for the numeric fields of a name.
struct NameFieldParser<'a>(std::str::Split<'a, [char; 3]>);

impl<'a> NameFieldParser<'a> {
    fn after_timeline(name: &'a str) -> Option<(Timeline, Self)> {
        let mut fields = Self(name.strip_prefix(NAME_PREFIX)?.split(['-', '_', '.']));
        let timeline = Timeline {
            number: fields.decimal()?,
            cluster_id: fields.hexadecimal()?,
            lineage: fields.hexadecimal()?,
            settings: fields.hexadecimal()?.try_into().ok()?,
            is_encrypted: name.ends_with(SUFFIX),
        };
        Some((timeline, fields))
    }

    fn mark(&mut self) -> Option<TimedPosition> {
        Some(TimedPosition {
            position: TimelinePosition {
                revision: self.decimal()?,
                sequence: self.decimal()?,
                sub: self.decimal()?,
            },
            time_ms: self.decimal()?,
        })
    }

    fn decimal<N: TryFrom<u64>>(&mut self) -> Option<N> {
        let number = self.0.next()?.parse::<u64>().ok();
        number.filter(|number| *number < NUMBER_LIMIT)?.try_into().ok()
    }

    fn hexadecimal(&mut self) -> Option<u64> {
        u64::from_str_radix(self.0.next()?, 16).ok()
    }
}
