//! Opens the recovered log or creates a new one.
//!
//! Opening an existing log needs no free space, so that a member can start on a full disk.

use std::sync::Arc;

use almadia_disk::Disk;

use crate::commit_file;
use crate::format::{FRAME_HEADER_BYTES, HEADER_BYTES, SegmentHeader};
use crate::log::{LogState, SharedLog};
use crate::recover::{self, RecoveredLog};
use crate::segment::{self, Segment};
use crate::types::LogMetadata;
use crate::writer::{self, SMALL_ITEM_BYTES, Writer};
use crate::{Options, WalError};

pub(crate) fn open(
    disk: Arc<dyn Disk>,
    mut options: Options,
) -> Result<(Arc<SharedLog>, Writer, RecoveredLog), WalError> {
    check(&options);
    let files = recover::list(&*disk, &options)?;
    let scan = recover::scan(&*disk, &files)?;
    let mut state = LogState::new(files.spares, files.next_spare, options.segment_bytes_min);
    let (mut offset, mut crc, mut torn, mut repaired) = (HEADER_BYTES, 0, None, None);
    if let Some(scan) = scan {
        (state.metadata, state.terms, state.positions) = (scan.metadata, scan.terms, scan.positions);
        state.segments = scan.segments;
        (offset, crc, torn, repaired) = (scan.end, scan.crc, scan.torn, scan.repaired);
    } else {
        let first = begin_log(&*disk, &mut state, (options.life)())?;
        state.segments.push_back(Arc::new(first));
    }
    let current = Arc::clone(state.segments.back().expect("there is always a segment"));
    state.spare_bytes = current
        .bytes
        .clamp(options.segment_bytes_min, options.segment_bytes_max);
    // The writer continues with the metadata of the frames alone: the next header must match it.
    let metadata = state.metadata;
    if let Some(committed) = commit_file::read(&*disk, &state) {
        state.metadata.commit(committed);
    }
    let recovered = RecoveredLog {
        vote: metadata.vote,
        committed: state.metadata.committed,
        purged: metadata.purged,
        last: metadata.last,
        segments: state.segments.len(),
        torn,
        mended: repaired,
    };
    let shared = Arc::new(SharedLog::new(disk, state, &options));
    let writer = Writer::new(Arc::clone(&shared), current, offset, crc, metadata, options);
    Ok((shared, writer, recovered))
}

fn check(options: &Options) {
    let (min, max) = (options.segment_bytes_min, options.segment_bytes_max);
    assert!(
        min >= 2 * HEADER_BYTES && min.is_multiple_of(HEADER_BYTES),
        "a segment is at least two whole blocks"
    );
    assert!(
        max >= min && max.is_multiple_of(HEADER_BYTES),
        "the largest segment is not below the smallest"
    );
    assert!(
        options.frame_bytes_max >= FRAME_HEADER_BYTES + SMALL_ITEM_BYTES,
        "a frame can hold at least one item"
    );
}

fn begin_log(disk: &dyn Disk, state: &mut LogState, salt: u64) -> Result<Segment, WalError> {
    let spare = match state.spares.pop_front() {
        Some(spare) => spare,
        None => {
            let name = segment::spare_name(state.next_spare);
            state.next_spare += 1;
            segment::make_spare(disk, name, state.spare_bytes)?
        }
    };
    let header = SegmentHeader {
        sequence: 1,
        salt,
        previous_crc: 0,
        metadata: LogMetadata::default(),
    };
    Ok(writer::begin_segment(disk, spare, &header)?)
}
