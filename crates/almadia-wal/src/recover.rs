//! Scans all segments at startup and finds the end of the log.
//!
//! A torn tail was never acknowledged and is truncated, whereas corruption of acknowledged data is an error. The only
//! corruption that is repaired is a single flipped bit in the last frame.

use almadia_command::planted::Mutant;
use std::collections::VecDeque;
use std::sync::Arc;

use almadia_disk::{Disk, DiskFile};
use bytes::Bytes;

use crate::format::{
    BLOCK_BYTES, FORMAT_VERSION, Frame, FrameItem, HEADER_BYTES, HeaderError, SegmentHeader,
};
use crate::log::TermIndex;
use crate::positions::{FramePosition, PositionChange, PositionIndex};
use crate::segment::{self, DIRECTORY, PreallocatedSegment, Segment};
use crate::types::{LogId, LogMetadata, Vote};
use crate::{Options, WalError};

/// The contents of the log after opening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredLog {
    /// The last vote.
    pub vote: Option<Vote>,
    /// Lower bound on the commit index. It may be older than the last hint, but never newer.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The newest entry; `purged` when there is none after it.
    pub last: Option<LogId>,
    /// The number of segments that were read.
    pub segments: usize,
    /// The incomplete last write that recovery truncated, if any. It was never acknowledged.
    pub torn: Option<TornTail>,
    /// A flipped bit in the last group, which was repaired.
    pub mended: Option<RepairedBit>,
}

impl RecoveredLog {
    /// Whether the log was never used: no entry, no vote and no purge.
    pub fn is_blank(&self) -> bool {
        self.last.is_none() && self.vote.is_none()
    }
}

/// The position at which a torn write was truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// Path of the segment.
    pub file: String,
    /// The end of the valid data.
    pub offset: u64,
}

/// The position of a flipped bit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairedBit {
    /// Path of the segment.
    pub file: String,
    /// Byte offset in the segment.
    pub offset: u64,
    /// The bit in that byte, 0 for the lowest.
    pub bit: u8,
}

/// The state of recovery.
pub(crate) struct LogScan {
    pub metadata: LogMetadata,
    pub terms: TermIndex,
    pub positions: PositionIndex,
    pub segments: VecDeque<Arc<Segment>>,
    /// Offset of the next frame.
    pub end: u64,
    /// The checksum of the last frame, in any segment.
    pub crc: u32,
    pub torn: Option<TornTail>,
    pub repaired: Option<RepairedBit>,
    /// Whether no entry precedes the oldest segment.
    is_empty_before: bool,
    effects: Vec<PositionChange>,
    /// The last frame of the segment that is being read, and its position.
    last_frame: Option<(u64, Bytes)>,
}

/// The log's files.
pub(crate) struct LogFiles {
    sequences: Vec<u64>,
    pub spares: VecDeque<PreallocatedSegment>,
    pub next_spare: u64,
}

/// Lists the log's directory, creates it if necessary, and opens the spares.
pub(crate) fn list(disk: &dyn Disk, options: &Options) -> Result<LogFiles, WalError> {
    disk.create_dir(DIRECTORY)?;
    disk.sync_dir("")?;
    let mut files = LogFiles {
        sequences: Vec::new(),
        spares: VecDeque::new(),
        next_spare: 1,
    };
    for plain in disk.list(DIRECTORY)? {
        if let Some(sequence) = segment::parse_segment(&plain) {
            files.sequences.push(sequence);
        } else if let Some(number) = segment::parse_spare(&plain) {
            files.next_spare = files.next_spare.max(number.saturating_add(1));
            let name = segment::spare_name(number);
            let file: Arc<dyn DiskFile> = Arc::from(disk.open_for_log(&name)?);
            let bytes = file.len()?;
            if bytes >= options.segment_bytes_min && bytes.is_multiple_of(HEADER_BYTES) {
                files.spares.push_back(PreallocatedSegment { name, bytes, file });
            } else {
                // The spare is incomplete.
                disk.remove(&name)?;
            }
        }
    }
    files.sequences.sort_unstable();
    Ok(files)
}

/// Reads all segments. Returns `None` for a new log, which has none.
pub(crate) fn scan(disk: &dyn Disk, files: &LogFiles) -> Result<Option<LogScan>, WalError> {
    let mut scan: Option<LogScan> = None;
    for sequence in &files.sequences {
        let (segment, header) = open_segment(disk, *sequence)?;
        let scan = match &mut scan {
            None => scan.insert(LogScan::begin(&header)),
            Some(scan) => {
                scan.expect_follows(&segment, &header)?;
                scan
            }
        };
        scan.read(Arc::new(segment))?;
    }
    if let Some(scan) = &mut scan {
        scan.read_end()?;
        scan.expect_complete()?;
        scan.make_durable(disk)?;
    }
    Ok(scan)
}

pub(crate) fn open_segment(disk: &dyn Disk, sequence: u64) -> Result<(Segment, SegmentHeader), WalError> {
    let name = segment::segment_name(sequence);
    let file: Arc<dyn DiskFile> = Arc::from(disk.open_for_log(&name)?);
    // A header is synced before its file gets a segment's name, so an invalid header is never torn.
    let bytes = file.len()? / HEADER_BYTES * HEADER_BYTES;
    let damaged = |what| WalError::Damaged {
        file: name.clone(),
        offset: 0,
        what,
    };
    if bytes < HEADER_BYTES {
        return Err(damaged("the segment is shorter than its header"));
    }
    let mut block = vec![0; BLOCK_BYTES];
    file.read_at(0, &mut block)?;
    let header = SegmentHeader::decode(&block).map_err(|error| match error {
        HeaderError::Damaged => damaged("the segment header is invalid"),
        HeaderError::Newer(version) => WalError::NewerFormat {
            file: name.clone(),
            version,
            known: FORMAT_VERSION,
        },
    })?;
    if header.sequence != sequence {
        return Err(damaged(
            "the sequence number in the segment header does not match the file name",
        ));
    }
    Ok((
        Segment {
            sequence,
            name,
            bytes,
            salt: header.salt,
            file,
        },
        header,
    ))
}

impl LogScan {
    fn begin(header: &SegmentHeader) -> Self {
        let metadata = header.metadata;
        Self {
            metadata,
            terms: TermIndex::default(),
            positions: PositionIndex::beginning_after(metadata.last_index(), metadata.purged_index()),
            segments: VecDeque::new(),
            end: HEADER_BYTES,
            crc: header.previous_crc,
            torn: None,
            repaired: None,
            is_empty_before: metadata.last.is_none(),
            effects: Vec::new(),
            last_frame: None,
        }
    }

    /// Checks that a segment's header matches the end of the previous segment, which was fully synced before it.
    fn expect_follows(&self, segment: &Segment, header: &SegmentHeader) -> Result<(), WalError> {
        let previous = self.segments.back().expect("the scan has read a segment");
        if previous.sequence + 1 != segment.sequence {
            return Err(previous.damaged(previous.bytes, "the next segment is missing"));
        }
        if self.crc != header.previous_crc || self.metadata != header.metadata {
            return Err(previous.damaged(
                self.end,
                "the segment is truncated: the next segment refers to later records",
            ));
        }
        Ok(())
    }

    fn read(&mut self, segment: Arc<Segment>) -> Result<(), WalError> {
        self.segments.push_back(Arc::clone(&segment));
        self.end = HEADER_BYTES;
        self.last_frame = None;
        while let Some(frame) = segment.read_frame(self.end)? {
            self.accept_frame(&segment, &frame)?;
        }
        // At most one frame is unsynced, so a valid frame after an invalid one means that the invalid one was acknowledged.
        if !Mutant::DamageIsTorn.is_planted() && segment.find_frame(self.end + BLOCK_BYTES as u64)?.is_some()
        {
            return Err(segment.damaged(self.end, "checksum mismatch in the middle of the log"));
        }
        Ok(())
    }

    fn accept_frame(&mut self, segment: &Segment, frame: &Frame) -> Result<(), WalError> {
        self.apply(segment, frame)?;
        let bytes = frame.padded_bytes();
        self.last_frame = Some((self.end, bytes.clone()));
        self.crc = frame.crc;
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Checks for a repairable or torn frame after the last valid frame of the newest segment.
    fn read_end(&mut self) -> Result<(), WalError> {
        let segment = Arc::clone(self.segments.back().expect("the scan has read a segment"));
        if let Some((frame, bit)) = segment.repair_frame(self.end)? {
            self.repaired = Some(RepairedBit {
                file: segment.name.clone(),
                offset: self.end + bit as u64 / 8,
                bit: (bit % 8) as u8,
            });
            self.accept_frame(&segment, &frame)?;
        }
        self.torn = self.find_torn(&segment)?;
        if Mutant::TornIsDamage.is_planted() && self.torn.is_some() {
            return Err(segment.damaged(self.end, "checksum mismatch"));
        }
        Ok(())
    }

    /// Detects a partially written frame at the end of the log, provided that its first block reached the disk.
    fn find_torn(&self, segment: &Segment) -> Result<Option<TornTail>, WalError> {
        let Some(block) = segment.read_block(self.end)? else {
            return Ok(None);
        };
        let is_started = Frame::claimed_bytes(&block, segment.salt).is_some();
        Ok(is_started.then(|| TornTail {
            file: segment.name.clone(),
            offset: self.end,
        }))
    }

    fn apply(&mut self, segment: &Segment, frame: &Frame) -> Result<(), WalError> {
        self.effects.clear();
        let damaged = |what| segment.damaged(self.end, what);
        for item in frame.items() {
            match item.map_err(|_| damaged("a record has a valid checksum but an unknown format"))? {
                FrameItem::Entry(entry) => {
                    if !self.metadata.accepts(entry.index) {
                        return Err(damaged("log entry indexes are not consecutive"));
                    }
                    self.metadata.last = Some(entry.log_id());
                    self.terms.push(entry.log_id());
                    PositionChange::add_entry(&mut self.effects, entry.index);
                }
                FrameItem::Vote(vote) => self.metadata.vote = Some(vote),
                FrameItem::Committed(id) => self.metadata.commit(id),
                FrameItem::Truncate(keep) => {
                    self.metadata.truncate(keep);
                    self.terms.truncate(self.metadata.last_index());
                    self.effects.push(PositionChange::Truncate(keep));
                }
                FrameItem::Purge(upto) => {
                    self.terms.purge(upto.index, self.metadata.last_index());
                    self.metadata.purge(upto);
                    self.effects.push(PositionChange::Purge(upto));
                }
            }
        }
        let frame_bytes = frame.padded_bytes().len() as u32;
        let position = FramePosition {
            sequence: segment.sequence,
            offset: self.end,
            frame_bytes,
        };
        self.positions.apply(position, &self.effects);
        Ok(())
    }

    /// Checks that the remaining segments contain every entry after the purge index.
    fn expect_complete(&self) -> Result<(), WalError> {
        let first = self.segments.front().expect("the scan has read a segment");
        let purged = self.metadata.purged_index();
        let is_complete = self.metadata.last_index() <= purged
            || self.is_empty_before
            || self
                .positions
                .first_run()
                .is_some_and(|run| run.first <= purged.next());
        if is_complete {
            Ok(())
        } else {
            Err(first.damaged(0, "an older segment is missing"))
        }
    }

    /// Rewrites and syncs the last frame, the only one that can be unsynced. It may exist only in the page cache after
    /// a crash, or after a failed sync that marked its pages clean. Rewriting marks them dirty again.
    fn make_durable(&self, disk: &dyn Disk) -> Result<(), WalError> {
        let segment = self.segments.back().expect("the scan has read a segment");
        if let Some((offset, bytes)) = &self.last_frame {
            segment.file.write_at(*offset, bytes)?;
        }
        segment.file.sync_all()?;
        Ok(disk.sync_dir(DIRECTORY)?)
    }
}
