//! Loads and verifies a store from a manifest's segments in bounded memory.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;

use almadia_command::Revision;
use almadia_disk::Disk;

use super::error::{Damage, StorageError};
use super::key_file;
use super::lookup::{OpenSegment, SegmentSet};
use super::manifest::Manifest;
use super::names;
use super::segment_reader::SegmentReader;
use crate::paging::{Pager, PagingBudget};
use crate::record::{Record, RecordError};
use crate::restore::{RecordBatch, Restorer};
use crate::{RestoreError, RestoredState, Store};

/// Records are sorted and inserted in batches, two of which are in memory at a time. A batch is 1/N of the total file
/// size, clamped to the bounds below, because the sweep after each batch visits all frequently written keys.
const RUN_SHARE: u64 = 128;
const RUN_BYTES_MIN: u64 = 8 << 20;
const RUN_BYTES_MAX: u64 = 64 << 20;

/// Loads the store from `manifest`. If `threads` exceeds 1, reading and inserting overlap, with the same result.
pub(super) fn load(
    disk: &dyn Disk,
    manifest: &Manifest,
    threads: usize,
    paging: Option<&Arc<PagingBudget>>,
) -> Result<Store, StorageError> {
    let damaged = |error: RestoreError| {
        StorageError::from(Damage::new(&names::manifest(manifest.number), error.to_string()))
    };
    let revision = Revision(manifest.revision);
    let mut restorer = Restorer::new(&RestoredState {
        applied: manifest.applied,
        membership: manifest.membership.clone(),
        revision,
        compacted: Revision(manifest.compacted),
        sections: manifest.sections.clone(),
        records: Vec::new(),
    })
    .map_err(damaged)?;
    let pager = paging.cloned().map(Pager::new);
    if let Some(pager) = &pager {
        let raw_bytes = manifest.segments.iter().map(|segment| segment.counts.raw_bytes);
        restorer.page(pager.clone(), raw_bytes.fold(0, u64::saturating_add));
    }
    let read = |take: &mut dyn FnMut(RecordBatch) -> Result<(), StorageError>| {
        read_runs(disk, manifest, paging, take)
    };
    let mut insert = |run| restorer.add(run).map_err(damaged);
    let open = if threads > 1 {
        // Neither is the caller's thread: the allocator returns freed memory to the thread that allocated it, unless that has ended.
        thread::scope(|scope| {
            let (sender, runs) = sync_channel(0);
            let gone =
                |_| StorageError::Transfer("loading was aborted because of invalid records".to_owned());
            let reader = scope.spawn(move || read(&mut |run| sender.send(run).map_err(gone)));
            let inserter = scope.spawn(move || runs.into_iter().try_for_each(insert));
            inserter.join().expect("inserting does not panic")?;
            reader.join().expect("reading does not panic")
        })
    } else {
        read(&mut insert)
    }?;
    if let Some(pager) = pager {
        pager.newest.store(Arc::new(SegmentSet { revision, open }));
    }
    Ok(Store::with_state(restorer.finish()))
}

/// Passes all records to `take`. With `paging` it returns the segments, which stay open.
fn read_runs(
    disk: &dyn Disk,
    manifest: &Manifest,
    paging: Option<&Arc<PagingBudget>>,
    take: &mut dyn FnMut(RecordBatch) -> Result<(), StorageError>,
) -> Result<Vec<Arc<OpenSegment>>, StorageError> {
    let file_bytes = (manifest.segments.iter()).fold(0, |sum, segment| segment.bytes.saturating_add(sum));
    let run_bytes = (file_bytes / RUN_SHARE).clamp(RUN_BYTES_MIN, RUN_BYTES_MAX);
    let bytes_max = paging.map_or(run_bytes, |paging| {
        paging.revlog_bytes_max(file_bytes).min(run_bytes)
    });
    let (mut open, mut records, mut bytes) = (Vec::new(), Vec::new(), 0);
    let mut add = |record: Record| {
        bytes += record.memory_bytes();
        records.push(record);
        if bytes < bytes_max {
            return Ok(());
        }
        bytes = 0;
        take(RecordBatch::new(std::mem::take(&mut records)))
    };
    let cold = paging.map_or(0, |paging| key_file::cold(&manifest.segments, paging).len());
    for (at, info) in manifest.segments.iter().enumerate() {
        if at < cold
            && let Some(segment) = key_file::read(disk, info, &mut add)?
        {
            open.push(segment);
            continue;
        }
        let mut reader = SegmentReader::open(disk, info)?;
        let damaged = |error: RecordError| Damage::new(&info.name(), error.to_string());
        while reader.read_next(|stored| add(Record::try_from(stored).map_err(damaged)?))? {}
        open.extend(paging.map(|_| reader.into_open()));
    }
    take(RecordBatch::new(records))?;
    Ok(open)
}
